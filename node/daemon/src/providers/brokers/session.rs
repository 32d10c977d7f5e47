//! The connection of one provider to its broker, which is opened again whenever it ends.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use wattle_contracts::id::{ComponentId, Digest, LabelSelector, SubjectPattern};
use wattle_contracts::message::GroupSite;
use wattle_contracts::record::Backend;
use wattle_mesh_core::outbox::{MessageOrigin, PublishedFrom, PublishedThrough};
use wattle_mesh_net::{Mesh, Messenger, WallClock};
use wattle_node_base::state::NodeState;
use wattle_node_providers::backends::{BackendSource as _, Service};
use wattle_node_providers::error::BackendError;
use wattle_node_providers::messaging::{Broker, Incoming, MAX_INCOMING, Session, SessionReporter};

use super::history::History;
use super::intake::Intake;
use super::live::LiveQueue;
use super::{removal, turns};
use crate::providers::ProviderHost;

/// Delay before reconnecting: at first, and at most.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(500);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);
/// A connection that has lasted this long resets the delay.
const STABLE_TIME: Duration = Duration::from_secs(60);
/// Interval between checks for a rotated secret that is a value of this node.
const SECRET_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Time limit for writing and acknowledging the messages that were taken when a session is ended.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for the backend to send the last acknowledgements.
const FLUSH_TIME: Duration = Duration::from_millis(100);
/// Number of characters of a mesh's digest in a session's name.
const DIGEST_LENGTH: usize = 12;

/// The parts of a manifest whose change needs a new session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Purpose {
    pub(super) backend: Backend,
    pub(super) on: LabelSelector,
    /// This node's site, if each site has its own session.
    pub(super) site: Option<GroupSite>,
    pub(super) patterns: BTreeSet<SubjectPattern>,
}

/// Keeps this node connected for one provider and purpose.
pub(super) struct Keeper {
    pub(super) providers: Arc<ProviderHost>,
    pub(super) mesh: Mesh,
    pub(super) messenger: Messenger,
    pub(super) provider: ComponentId,
    pub(super) purpose: Purpose,
    /// Patterns that were or are subscribed, and that the version history may lack.
    pub(super) remembered: BTreeSet<SubjectPattern>,
    /// Ends the session in an orderly way.
    pub(super) end: CancellationToken,
}

/// The name by which a broker knows `provider`. Sites that share a broker don't share a session.
pub(super) fn session_name(
    mesh: &Mesh,
    provider: &ComponentId,
    site: Option<&GroupSite>,
) -> String {
    let site = site.map(ToString::to_string).unwrap_or_default();
    let digest = Digest::of(&[&mesh.mesh_id().as_bytes()[..], site.as_bytes()].concat()).hex();
    let digest: String = digest.chars().take(DIGEST_LENGTH).collect();
    format!("wattle_{digest}_{}_{}", provider.app, provider.name)
}

/// Notifies the other nodes, and this node's outbox, that a connection has changed.
fn announce(state: &NodeState, messenger: &Messenger) {
    state.wake_scheduler();
    messenger.wake();
}

impl Keeper {
    /// Connects again and again, until the end.
    pub(super) async fn run(self) {
        let (provider, report) = (&self.provider, self.providers.brokers.report(&self.provider));
        let intake = Intake {
            messenger: self.messenger.clone(),
            tracer: self.providers.tracer.clone(),
            provider: provider.clone(),
            patterns: self.purpose.patterns.clone(),
            from: PublishedFrom {
                origin: MessageOrigin::Broker { provider: provider.clone(), is_own: false },
                site: self.purpose.site.clone(),
                to: None,
                // The messenger fills in the declared limits.
                through: Some(PublishedThrough {
                    provider: provider.clone(),
                    limits: Default::default(),
                    relayed: None,
                }),
            },
            mark: self.mesh.mesh_id().to_string(),
            live: LiveQueue::start(
                Arc::clone(&self.providers),
                self.messenger.clone(),
                report.clone(),
            ),
            report,
        };
        let mut delay = FIRST_RETRY_DELAY;
        while let Some(broker) = self.end.run_until_cancelled(self.open_in_turn()).await {
            let begun = Instant::now();
            let Err(error) = async { self.serve(broker?, &intake).await }.await else { continue };
            let why = error.to_string();
            if self.providers.brokers.note_away(provider, WallClock::default().now(), why.clone()) {
                tracing::warn!(%provider, why, "not connected to a broker; trying again");
            }
            announce(&self.providers.state, &self.messenger);
            if begun.elapsed() >= STABLE_TIME {
                delay = FIRST_RETRY_DELAY;
            }
            // Jitter keeps nodes that were disconnected together from reconnecting together.
            let pause = delay.mul_f64(rand::random_range(0.5..1.0));
            self.end.run_until_cancelled(sleep(pause)).await;
            delay = (delay * 2).min(MAX_RETRY_DELAY);
        }
        self.withdraw();
    }

    async fn open(&self) -> Result<Arc<dyn Broker>, BackendError> {
        match self.providers.open_backend(&self.provider, &self.purpose.backend).await? {
            Service::Messaging(broker) => Ok(broker),
            _ => Err(BackendError::other(format!("`{}` is not a message broker", self.provider))),
        }
    }

    /// Opens the backend, once this node may connect.
    async fn open_in_turn(&self) -> Result<Arc<dyn Broker>, BackendError> {
        let broker = self.open().await?;
        if !broker.is_exclusive() {
            return Ok(broker);
        }
        turns::wait(&self.mesh, &self.provider, &self.purpose, || self.withdraw()).await;
        // A standby may have waited for months, through rotations of its secrets.
        self.open().await
    }

    /// Serves one connection, until it fails or this node ends it.
    async fn serve(&self, broker: Arc<dyn Broker>, intake: &Intake) -> Result<(), BackendError> {
        let (incoming, mut received) = mpsc::channel(MAX_INCOMING);
        let session = self.session(&broker, incoming, &intake.report);
        // A stopping node takes no more messages, and still publishes.
        let (stop, drained) =
            (self.providers.state.stopping().child_token(), CancellationToken::new());
        let take_in = async {
            intake.run(&mut received, &stop).await.map_err(BackendError::other)?;
            drained.cancel();
            pending().await
        };
        // A message that is on the disk and not acknowledged would be handled twice.
        let hand_over = async {
            self.end.run_until_cancelled(self.replaced(&broker, &intake.report)).await;
            self.withdraw();
            stop.cancel();
            _ = timeout(DRAIN_TIMEOUT, drained.cancelled()).await;
            sleep(FLUSH_TIME).await;
        };
        let outcome = tokio::select! {
            ended = broker.serve(session) => Err(ended),
            failed = take_in => failed,
            () = hand_over => {
                // It may have connected meanwhile.
                self.withdraw();
                Ok(())
            }
            never = self.announce_problems(&intake.report) => match never {},
        };
        intake.drain(received);
        outcome
    }

    fn session(
        &self,
        broker: &Arc<dyn Broker>,
        incoming: mpsc::Sender<Incoming>,
        report: &SessionReporter,
    ) -> Session {
        let History { patterns: mut former, backends } =
            History::of(&self.mesh.records(), &self.provider);
        former.extend(self.remembered.iter().cloned());
        for backend in backends.iter().filter(|backend| backend.name == self.purpose.backend.name) {
            broker.note_former_settings(&backend.settings);
        }
        report.set_problem(None);
        report.set_left_at_broker(None);
        let (providers, messenger) = (Arc::clone(&self.providers), self.messenger.clone());
        let (provider, broker) = (self.provider.clone(), Arc::clone(broker));
        Session {
            name: session_name(&self.mesh, &self.provider, self.purpose.site.as_ref()),
            patterns: self.purpose.patterns.clone(),
            former,
            incoming,
            connected: Box::new(move || {
                tracing::info!(%provider, "connected to a broker");
                providers.brokers.note_connected(&provider, broker);
                announce(&providers.state, &messenger);
            }),
            report: report.clone(),
        }
    }

    /// Logs and announces each change of the session's problems.
    async fn announce_problems(&self, report: &SessionReporter) -> Infallible {
        let (provider, mut problem) = (&self.provider, report.problem());
        let mut left_at_broker = report.left_at_broker();
        let mut known = None;
        loop {
            let now = problem.borrow_and_update().clone();
            if now != known {
                match &now {
                    Some(why) => {
                        tracing::warn!(%provider, why, "a broker refuses part of a session")
                    }
                    None => tracing::info!(%provider, "the session with a broker works again"),
                }
                self.providers.state.wake_scheduler();
                known = now;
            }
            tokio::select! {
                Ok(()) = problem.changed() => {}
                Ok(()) = left_at_broker.changed() => self.providers.state.wake_scheduler(),
                else => pending::<!>().await,
            }
        }
    }

    /// Ends when a secret of the provider was rotated, so that `broker` is no longer its backend.
    async fn replaced(&self, broker: &Arc<dyn Broker>, report: &SessionReporter) {
        let mut records = self.mesh.watch_records();
        let has_node_values = !self.purpose.backend.secrets.is_empty();
        loop {
            records.mark_unchanged();
            if self.is_declared() {
                // A secret that can't be used now is no reason to end a working connection.
                let opened = self.open().await;
                let problem = opened.as_ref().err().map(|why| {
                    format!("it is still connected with its previous secrets, and can't reconnect: {why}")
                });
                if report.set_secrets_problem(problem) {
                    self.providers.state.wake_scheduler();
                }
                if opened.is_ok_and(|now| !Arc::ptr_eq(&now, broker)) {
                    return;
                }
            }
            tokio::select! {
                Ok(()) = records.changed() => {}
                () = sleep(SECRET_CHECK_INTERVAL), if has_node_values => {}
                else => pending().await,
            }
        }
    }

    /// Whether the backend is still declared. Opening one that is not would start its process again.
    fn is_declared(&self) -> bool {
        let desired = self.providers.refresher.fresh_desired_state();
        let declared =
            desired.app(&self.provider.app).and_then(|app| removal::backend(app, &self.provider));
        declared == Some(&self.purpose.backend)
    }

    /// Stops reporting this node as connected or failing.
    fn withdraw(&self) {
        if self.providers.brokers.forget(&self.provider) {
            announce(&self.providers.state, &self.messenger);
        }
    }
}
