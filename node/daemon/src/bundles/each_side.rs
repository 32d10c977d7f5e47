//! The changes of each-side stores. A bundle is a pull whose request is the last inventory.
//!
//! A section has differences of `wattle_mesh_core::merge`, which the receiving replica stages and merges like those of a
//! peer. It keeps the parts of one that was cut, and the next bundle continues there.

mod pack;
mod spool;
mod take;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use wattle_contracts::bundle::{CargoKind, Holding, Section};
use wattle_contracts::id::{CellName, ComponentId, Labels, NodeId};
use wattle_contracts::wire;
use wattle_mesh_core::bundles::{Route, Senders};
use wattle_mesh_core::merge::{Admission, Difference, Stage, Vector};
use wattle_mesh_core::routing::carries;
use wattle_mesh_core::stores::{Refusal, Writers};
use wattle_mesh_net::NodeView;
use wattle_node_base::lock;
use wattle_node_base::state::NodeState;
use wattle_node_providers::each_side::Stored;
use wattle_node_stores::each_side::{EachSideHost, LocalReplica};

use self::spool::Spools;
use super::cargo::{Cargo, Frames, Known, Source, Taken, Turn, Work};
use super::store_frames::{produce, work};

/// Maximum wait for a replica to be created, or to finish a merge, and the interval of the checks.
const READY_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Maximum number of lost blobs that one inventory asks for.
const MAX_MISSING: usize = 256;

/// The state of one replica in an inventory.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Position {
    /// The writes that it has seen; `None` if it waits for the data.
    vector: Option<Vector>,
    /// The difference of which it has the first parts, and the cursor of the next one.
    receiving: Option<(u64, String)>,
    /// Some blobs whose bytes it lacks.
    missing: Vec<Stored>,
}

/// The start of a frame. Its bytes follow.
#[derive(Debug, Serialize, Deserialize)]
enum Piece {
    /// Begins a difference, or continues it from an earlier bundle.
    Difference(Difference),
    /// Begins a blob, which precedes the part with its name.
    Blob(Stored),
    /// More bytes of that blob.
    Bytes,
    /// Rows of the next part.
    Rows,
    /// Ends that part.
    Part { from: String, next: Option<String> },
}

/// Carries the changes of the each-side stores that have replicas at both ends.
pub(crate) struct EachSideCargo {
    pub(crate) state: Arc<NodeState>,
    pub(crate) host: Arc<EachSideHost>,
    /// The folder of all bundles' state.
    pub(crate) folder: PathBuf,
}

/// A frame, for those who must read a bundle.
pub(super) fn describe(frame: &[u8]) -> Option<Value> {
    let (piece, bytes): (Piece, _) = wire::decode_first(frame).ok()?;
    Some(json!({ "piece": piece, "bytes": bytes.escape_ascii().to_string() }))
}

/// The positions of the replicas of `store`.
fn positions<'a>(all: &'a [Holding], store: &'a str) -> impl Iterator<Item = (NodeId, Position)> {
    let all = all.iter().filter(move |one| one.kind == CargoKind::EACH_SIDE && one.name == store);
    all.filter_map(|one| Some((one.node, wire::decode_first(&one.position).ok()?.0)))
}

/// The peer's position in the store, once its replicas have merged. Nodes that are away may never return, so they count
/// only if there is no other.
fn position_of_peer(
    known: &Known,
    replica: &LocalReplica,
    is_writer: impl Fn(NodeId) -> bool,
) -> Result<Position> {
    let store = replica.instance.store.to_string();
    let mut all: Vec<_> = positions(&known.theirs, &store).collect();
    if all.iter().any(|(node, _)| !known.away.contains(node)) {
        all.retain(|(node, _)| !known.away.contains(node));
    }
    Writers::keep_recipients(&mut all, |(node, _)| is_writer(*node));

    let mut joined = Position::default();
    for (node, Position { vector, receiving, missing }) in all {
        if let Some(Err(error)) = vector.as_ref().map(|seen| replica.check_receiver(node, seen)) {
            // The bundle's records make that node set its data aside, so it needs everything. Wattle 0.3 would merge the two.
            let is_deleted = error.downcast_ref::<Refusal>() == Some(&Refusal::Deleted);
            if is_deleted && !Admission::ignores_deletions(replica.version_of(node)) {
                continue;
            }
            return Err(error.context(format!("`{store}` is not sent to node {}", node.short())));
        }
        vector.iter().for_each(|vector| joined.vector.get_or_insert_default().join(vector));
        joined.receiving = joined.receiving.or(receiving);
        joined.missing.extend(missing);
    }
    Ok(joined)
}

/// Repeats `check` until it finds something, for at most [`READY_TIMEOUT`].
async fn wait_for<T>(mut check: impl FnMut() -> Result<Option<T>>) -> Result<Option<T>> {
    let until = Instant::now() + READY_TIMEOUT;
    loop {
        match check()? {
            None if Instant::now() < until => sleep(POLL_INTERVAL).await,
            found => return Ok(found),
        }
    }
}

impl EachSideCargo {
    /// Whether the store's `on` and `per` select a node on this side, and one at the other end, which may then read and
    /// write its data.
    fn crosses(&self, route: &Route, replica: &LocalReplica) -> bool {
        let (view, plan) = (self.state.view().unwrap_or_default(), replica.plan());
        let known = view.nodes.values().filter(|node| node.cell == *route.peer());
        let mut labels: Vec<&Labels> = known.map(|node| &node.about.labels).collect();
        if labels.is_empty() && !route.is_at_site {
            labels.extend(route.declared.invitations.iter().map(|one| &one.labels));
        }
        let cell = Labels::from([(CellName::LABEL.into(), route.peer().to_string())]);
        labels.extend(labels.is_empty().then_some(&cell));
        !plan.eligible.is_empty() && labels.into_iter().any(|labels| carries(labels, &plan.on))
    }

    /// The replica of the store `name`, whose declaration may have arrived a moment ago.
    async fn replica(&self, route: &Route, name: &str) -> Result<Arc<LocalReplica>> {
        let store: ComponentId = name.parse()?;
        let found = || {
            let current = self.host.replica(&store).filter(|one| !one.is_deleted());
            Ok(current.filter(|one| self.crosses(route, one)))
        };
        wait_for(found).await?.with_context(|| {
            format!(
                "`{store}` is not an each-side store with replicas in both {} and {}",
                route.near(),
                route.peer()
            )
        })
    }

    fn is_writer(&self, replica: &LocalReplica, node: NodeId) -> bool {
        self.state.check_writer(&self.state.published(), &replica.instance.store, node).is_ok()
    }

    /// The warning about changes of the store that its `writers` keep from crossing, if there are any.
    fn unmerged_warning(&self, turn: &Turn, replica: &LocalReplica) -> Option<String> {
        let name = replica.instance.store.to_string();
        let ours: Vec<_> = positions(&turn.known.ours, &name).collect();
        let theirs: Vec<_> = positions(&turn.known.theirs, &name).collect();
        let has_writer =
            |all: &[(NodeId, Position)]| all.iter().any(|(node, _)| self.is_writer(replica, *node));
        if theirs.is_empty() || has_writer(&theirs) {
            return None;
        }

        let peer = turn.route.peer();
        if !has_writer(&ours) {
            return Some(format!(
                "`{name}` does not travel: neither {peer} nor this site has a replica on one of its `writers`"
            ));
        }

        let mut merged = Vector::default();
        ours.iter().filter_map(|(_, it)| it.vector.as_ref()).for_each(|seen| merged.join(seen));
        let count =
            theirs.iter().filter_map(|(_, it)| Some(merged.lacks(it.vector.as_ref()?))).max()?;
        (count > 0).then(|| format!("{peer} has writes to `{name}` that its `writers` lack ({count}); see the manual: reference/writers"))
    }

    /// The live nodes of this end, in the order of their ids.
    fn live_nodes(&self, route: &Route, is_wanted: impl Fn(&NodeView) -> bool) -> Vec<NodeId> {
        let view = self.state.view().unwrap_or_default();
        let near = view.alive().filter(|node| node.cell == *route.near() && is_wanted(node));
        near.map(|node| node.id).collect()
    }
}

impl Cargo for EachSideCargo {
    fn kind(&self) -> CargoKind {
        CargoKind::EACH_SIDE
    }

    fn senders(&self) -> Senders {
        Senders::EitherEnd
    }

    fn is_divisible(&self, _: &str) -> bool {
        true
    }

    fn holdings<'a>(&'a self, route: &'a Route) -> Work<'a, Vec<(String, Vec<u8>)>> {
        work(async move {
            let mut holdings = Vec::new();
            for replica in self.host.all() {
                let is_chosen = replica.plan().layout.as_ref().is_some_and(|it| it.is_chosen);
                if !(is_chosen || replica.serves()) || !self.crosses(route, &replica) {
                    continue;
                }
                let missing = lock(&replica.missing).iter().take(MAX_MISSING).copied().collect();
                let position = replica.snapshot().and_then(|snapshot| {
                    snapshot.read(|step| {
                        let head = step.head();
                        let vector = (head.stage == Stage::Ready).then(|| head.vector.clone());
                        Ok(Position { vector, receiving: step.receiving()?, missing })
                    })
                });
                // A damaged replica needs everything again.
                let position = wire::encode(&position.unwrap_or_default())?;
                holdings.push((replica.instance.store.to_string(), position));
            }
            Ok(holdings)
        })
    }

    fn sources<'a>(&'a self, turn: &'a Turn) -> Work<'a, Vec<Source>> {
        work(async move {
            let (mut sources, live) = (Vec::new(), self.live_nodes(&turn.route, |_| true));
            let mut replicas = self.host.all();
            replicas.retain(|replica| self.crosses(&turn.route, replica));
            replicas.sort_by_key(|replica| replica.blobs.is_some());
            for replica in replicas {
                let name = replica.instance.store.to_string();
                let ours: Vec<_> = positions(&turn.known.ours, &name).collect();
                // Always the same node, since only that one can continue a difference.
                let ready = ours.iter().filter(|(node, position)| {
                    position.vector.is_some() && self.is_writer(&replica, *node)
                });
                let node =
                    ready.map(|(node, _)| *node).min_by_key(|node| (!live.contains(node), *node));
                // Without any replica here, `pack` explains why nothing travels.
                let node = node.or(ours.is_empty().then(|| self.state.id()));
                sources.extend(node.map(|node| Source { node, name }));
            }
            Ok(sources)
        })
    }

    fn warnings(&self, turn: &Turn) -> Vec<String> {
        self.host.all().iter().filter_map(|replica| self.unmerged_warning(turn, replica)).collect()
    }

    fn pack<'a>(&'a self, turn: &'a Turn, name: &'a str) -> Work<'a, Frames> {
        work(async move {
            let replica = self.replica(&turn.route, name).await?;
            let is_chosen = replica.plan().layout.as_ref().is_some_and(|it| it.is_chosen);
            ensure!(
                is_chosen || replica.serves(),
                "no reachable node of {} has a replica of `{name}`, so its changes can't travel: let `on` select one, \
                 and set replicas = \"all\"",
                turn.route.near()
            );
            let spools = Spools::of(&self.folder, turn.route.peer(), &replica.instance.store);
            let theirs =
                position_of_peer(&turn.known, &replica, |node| self.is_writer(&replica, node))?;
            Ok(produce(move |out| pack::pack(replica, spools, theirs, out)))
        })
    }

    fn check_signer<'a>(
        &'a self,
        turn: &'a Turn,
        section: &'a Section,
        signer: NodeId,
    ) -> Work<'a, ()> {
        work(async move {
            let replica = self.replica(&turn.route, &section.name).await?;
            let desired = self.host.fresh_desired_state();
            let writers = Writers::of(&desired, &replica.instance.store);
            let check = |node| self.state.with_labels_of(node, |labels| writers.check(labels));

            // The labels of a node that this bundle introduces take a moment to reach the view.
            let is_known = |node| self.state.view().is_ok_and(|view| view.node(node).is_some());
            let is_decided = |node| check(node).is_ok() || is_known(node);
            wait_for(|| Ok([section.node, signer].into_iter().all(is_decided).then_some(())))
                .await?;

            check(section.node).context("its changes are not merged, and stay at their site")?;
            if !turn.route.is_at_site {
                check(signer).context(
                    "its changes are merged only from a bundle that a writer has packed",
                )?;
            }
            Ok(())
        })
    }

    fn destination<'a>(&'a self, turn: &'a Turn, section: &'a Section) -> Work<'a, Option<NodeId>> {
        work(async move {
            let (route, name) = (&turn.route, &section.name);
            let replica = self.replica(route, name).await?;
            let (plan, store, me) = (replica.plan(), &replica.instance.store, self.state.id());
            let chosen = plan.layout.iter().flat_map(|layout| &layout.chosen);
            let chosen: Vec<NodeId> = chosen.copied().collect();
            let serving = self.live_nodes(route, |node| node.runs.components.contains_key(store));
            let receiving =
                positions(&turn.known.ours, name).filter(|(_, it)| it.receiving.is_some());
            let receiving: Vec<NodeId> = receiving.map(|(node, _)| node).collect();
            let mut nodes = self.live_nodes(route, |node| plan.eligible.contains(&node.id));
            // A node without a place can't tell which others have one.
            nodes.retain(|node| {
                chosen.is_empty() || chosen.contains(node) || serving.contains(node)
            });
            Writers::keep_recipients(&mut nodes, |node| self.is_writer(&replica, *node));
            let rank =
                |node: &NodeId| (!receiving.contains(node), !serving.contains(node), *node != me);
            match nodes.into_iter().min_by_key(rank) {
                Some(node) => Ok((node != me).then_some(node)),
                None => bail!("no reachable node of {} has a replica of `{name}`", route.near()),
            }
        })
    }

    fn take<'a>(&'a self, turn: &'a Turn, section: &'a Section, frames: Frames) -> Work<'a, Taken> {
        work(async move {
            take::take(self.replica(&turn.route, &section.name).await?, section.node, frames).await
        })
    }
}
