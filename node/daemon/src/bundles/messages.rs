//! Durable messages as cargo. The outbox of each node decides what is sent, new and confirmed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _};
use tokio::time::{Instant, sleep};
use wattle_contracts::bundle::{CargoKind, Section};
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::NodeId;
use wattle_mesh_core::backlog::{END_DELAY, count, has_same_gaps};
use wattle_mesh_core::bundles::{Route, Senders};
use wattle_mesh_core::outbox::{GroupStatus, IntakeProblem};
use wattle_mesh_net::{CarryError, Messenger, NodeStatus};
use wattle_node_base::state::NodeState;

use super::cargo::{Cargo, Frame, Frames, Source, Taken, Turn, Work};

/// Maximum time for which an answer waits for the handlers of the messages that have just come. Those that are handled
/// later are confirmed by the next bundle.
const MAX_HANDLING_WAIT: Duration = Duration::from_secs(20);
/// Time without a handled message after which the answer waits no longer.
const MAX_HANDLING_PAUSE: Duration = Duration::from_secs(3);
/// Interval at which the handlers' progress is checked.
const HANDLING_CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// Interval at which a node checks whether it has announced its gaps.
const ANNOUNCEMENT_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum number of warnings about one section.
const MAX_WARNINGS: usize = 20;

/// Carries the queues of the outboxes on this side of a gap.
pub(crate) struct MessageCargo {
    state: Arc<NodeState>,
    /// Whether new messages have come since the last inventory.
    has_news: AtomicBool,
}

impl MessageCargo {
    pub(crate) fn new(state: Arc<NodeState>) -> Self {
        Self { state, has_news: AtomicBool::new(false) }
    }

    fn messenger(&self) -> Result<&Messenger, CallError> {
        let starting = || CallError::new(ErrorKind::Unreachable, "this node is still starting");
        self.state.messenger().ok_or_else(starting)
    }

    /// Whether this node's announced backlog has exactly the gaps that its logs report.
    fn has_announced_gaps(&self) -> Result<bool, CallError> {
        let backlog = count(&self.messenger()?.status());
        let view = self.state.view()?;
        Ok(view.node(self.state.id()).is_none_or(|own| has_same_gaps(&own.backlog, &backlog)))
    }
}

/// Waits while the handlers make progress.
async fn await_handlers(messenger: &Messenger) {
    let (begun, mut progressed, mut left) = (Instant::now(), Instant::now(), usize::MAX);
    while begun.elapsed() < MAX_HANDLING_WAIT && progressed.elapsed() < MAX_HANDLING_PAUSE {
        match messenger.undelivered() {
            0 => return,
            now if now < left => (left, progressed) = (now, Instant::now()),
            _ => {}
        }
        sleep(HANDLING_CHECK_INTERVAL).await;
    }
}

fn failed(error: CarryError) -> CallError {
    let is_refused = matches!(error, CarryError::Refused(_));
    let kind = if is_refused { ErrorKind::NotAllowed } else { ErrorKind::Internal };
    CallError::new(kind, error.to_string())
}

impl Cargo for MessageCargo {
    fn kind(&self) -> CargoKind {
        CargoKind::MESSAGES
    }

    fn senders(&self) -> Senders {
        Senders::EitherSide
    }

    /// The origin of each message is checked against the route when it is taken.
    fn check_signer<'a>(&'a self, _: &'a Turn, _: &'a Section, _: NodeId) -> Work<'a, ()> {
        Box::pin(std::future::ready(Ok(())))
    }

    fn is_divisible(&self, _: &str) -> bool {
        true
    }

    fn holdings<'a>(&'a self, route: &'a Route) -> Work<'a, Vec<(String, Vec<u8>)>> {
        Box::pin(async move {
            let messenger = self.messenger()?;
            if self.has_news.swap(false, Ordering::Relaxed) {
                await_handlers(messenger).await;
            }
            Ok(messenger.holdings(&route.site))
        })
    }

    /// Every node on this side. Of other cells, an unreachable one counts only if it has reported waiting messages.
    fn sources<'a>(&'a self, turn: &'a Turn) -> Work<'a, Vec<Source>> {
        Box::pin(async move {
            let (view, route) = (self.state.view()?, &turn.route);
            let subscriptions = self.messenger()?.subscriptions();
            let others = view.others().filter(|node| {
                let is_connected = !route.is_at_site
                    && node.cell != route.site
                    && !subscriptions.offline_sites().contains_key(&node.cell);
                let may_have_any =
                    node.is_reachable() || node.backlog.values().any(|held| held.has_messages());
                node.status != NodeStatus::Left
                    && (node.cell == *route.near() || (is_connected && may_have_any))
            });
            let nodes = [self.state.id()].into_iter().chain(others.map(|node| node.id));
            Ok(nodes.map(|node| Source { node, name: String::new() }).collect())
        })
    }

    fn warnings(&self, turn: &Turn) -> Vec<String> {
        let queues = self.state.messenger().map(Messenger::status).unwrap_or_default().into_iter();
        let crossing =
            queues.filter(|one| one.gap.as_ref().is_some_and(|gap| gap.cell == *turn.route.peer()));
        let warning =
            |one: GroupStatus| Some(format!("messages for `{}`: {}", one.group, one.problem?));
        crossing.filter_map(warning).take(MAX_WARNINGS).collect()
    }

    fn pack<'a>(&'a self, turn: &'a Turn, _: &'a str) -> Work<'a, Frames> {
        Box::pin(async move {
            let Turn { route, known } = turn;
            let packing = self.messenger()?.pack(&route.site, &known.theirs, known.one_way);
            let frame = |(count, bytes): (usize, Vec<u8>)| Frame {
                items: u32::try_from(count).unwrap_or(u32::MAX),
                bytes: bytes.into(),
            };
            Ok(packing.await.map_err(failed)?.map_ok(frame).map_err(failed).boxed())
        })
    }

    /// The node that has taken messages before, since the sender leaves those out.
    fn destination<'a>(&'a self, turn: &'a Turn, _: &'a Section) -> Work<'a, Option<NodeId>> {
        Box::pin(async move {
            let view = self.state.view()?;
            let is_up = |node: &NodeId| {
                view.node(*node).is_some_and(|node| {
                    node.is_self || (node.is_reachable() && node.status != NodeStatus::Left)
                })
            };
            Ok(turn.known.ours.iter().map(|holding| holding.node).filter(is_up).min())
        })
    }

    fn take<'a>(&'a self, turn: &'a Turn, _: &'a Section, mut frames: Frames) -> Work<'a, Taken> {
        Box::pin(async move {
            let (messenger, mut taken) = (self.messenger()?, Taken::default());
            while let Some(frame) = frames.try_next().await? {
                let new = messenger.take(&turn.route.site, &frame.bytes).await.map_err(failed)?;
                taken.items += new.count as u64;
                for problem in new.problems {
                    let is_past = matches!(problem, IntakeProblem::Lost { .. });
                    let (list, text) = (
                        if is_past { &mut taken.warnings } else { &mut taken.failures },
                        problem.to_string(),
                    );
                    if list.len() < MAX_WARNINGS && !list.contains(&text) {
                        list.push(text);
                    }
                }
            }
            self.has_news.fetch_or(taken.items > 0, Ordering::Relaxed);
            Ok(taken)
        })
    }

    fn confirm<'a>(&'a self, turn: &'a Turn) -> Work<'a, ()> {
        Box::pin(async move {
            self.messenger()?
                .confirm(&turn.route.site, &turn.known.theirs)
                .await
                .map_err(failed)?;

            // The office learns of a gap, or of its dismissal, from the answer. The next one may be a month away.
            let until = Instant::now() + END_DELAY;
            while turn.route.is_at_site && !self.has_announced_gaps()? && Instant::now() < until {
                sleep(ANNOUNCEMENT_CHECK_INTERVAL).await;
            }
            Ok(())
        })
    }
}
