//! Gossip: each node's statements about itself, carried by chitchat over the control streams.
//!
//! chitchat repairs what pushes have missed, in the exchanges that the state machine starts. It is not
//! trusted: every statement is signed by its author, and incoming messages are filtered before
//! chitchat sees them, because an unknown id in a digest creates state there.
//!
//! The parts that use neither sockets nor tasks are public, so that the simulator can run chitchat
//! with the same settings, filter and reader.

mod delta;
mod encoding;
mod error;
mod filter;
mod reader;
mod sequence_file;
mod transport;

use std::collections::{BTreeSet, HashMap};
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use chitchat::{ChitchatHandle, Deserializable as _, Heartbeat, NodeState};
use futures::FutureExt as _;
use tokio::sync::mpsc;
use wattle_contracts::id::NodeId;
use wattle_contracts::key::SigningKey;
use wattle_contracts::signed_statement::SignedStatement;
use wattle_mesh_core::membership::duplicates::DuplicateDetector;
use wattle_mesh_core::membership::sequence::Sequence;
use wattle_mesh_core::time::Time;

use super::cell_directory::CellDirectory;
use super::config::{MeshConfig, WallClock};
use super::error::MeshError;
use super::member_registry::MemberRegistry;
use super::metrics::Metrics;
use super::peers::Peers;
use super::statement::Topic;
pub use encoding::{chitchat_config, node_of, parse, synthetic, text_of};
pub use error::GossipError;
pub use filter::GossipFilter;
pub use reader::{GossipChanges, GossipReader};
use sequence_file::SequenceFile;
pub use sequence_file::{skip_statement_numbers, was_run_before_0_4};
use transport::Carrier;

/// Minimum lifetime of a generation, in rounds. A member that lies constantly then can't cause more
/// generations than other nodes have room for.
const MIN_GENERATION_ROUNDS: u32 = 30;

/// A request to the gossip task.
#[derive(Debug)]
pub(super) enum GossipCommand {
    /// Publish a statement.
    SignedStatement(PublishedStatement),
    /// Start an exchange with this peer.
    Exchange(NodeId),
}

/// Signs a node's own statements.
#[derive(Debug)]
pub(super) struct StatementPublisher {
    key: Arc<SigningKey>,
    clock: WallClock,
    sequence: std::sync::Mutex<Sequence>,
    /// The file that persists the highest reserved sequence number.
    file: Option<SequenceFile>,
}

impl StatementPublisher {
    pub(super) fn new(key: Arc<SigningKey>, clock: WallClock, data: Option<&Path>) -> Self {
        let file = data.map(SequenceFile::new);
        let said = file.as_ref().map_or(0, SequenceFile::read);
        Self { key, clock, sequence: std::sync::Mutex::new(Sequence::after(said)), file }
    }

    /// The node's key.
    pub(super) fn key(&self) -> &SigningKey {
        &self.key
    }

    /// Signs a statement. The error is the length of its text, if that is too long.
    pub(super) fn sign<T: serde::Serialize>(
        &self,
        topic: Topic,
        statement: &T,
    ) -> Result<PublishedStatement, usize> {
        let statement = SignedStatement::sign(&self.key, topic.name(), self.next(0), statement)
            .map_err(|_| usize::MAX)?;
        let text = text_of(&statement)?;
        Ok(PublishedStatement { topic, statement, text })
    }

    /// Signs `statement` again, with a higher number than that of `rival`.
    pub(super) fn renumber(
        &self,
        topic: Topic,
        statement: &SignedStatement,
        rival: &SignedStatement,
    ) -> Option<PublishedStatement> {
        let statement = statement.renumbered(&self.key, self.next(rival.sequence)).ok()?;
        let text = text_of(&statement).ok()?;
        Some(PublishedStatement { topic, statement, text })
    }

    /// The next number, which is above `used`.
    fn next(&self, used: u64) -> u64 {
        let mut sequence = self.sequence.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        sequence.skip_past(used);
        let (number, reserved) = sequence.next(self.clock.now());
        if let (Some(file), Some(reserved)) = (&self.file, reserved)
            && let Err(error) = file.write(reserved)
        {
            tracing::warn!(
                %error,
                "failed to save this node's statement number: if its clock is set back before the \
                 next start, peers will ignore its statements until the clock catches up"
            );
        }
        number
    }
}

/// A statement of this node, signed.
#[derive(Debug, Clone)]
pub(super) struct PublishedStatement {
    pub(super) topic: Topic,
    pub(super) statement: SignedStatement,
    pub(super) text: String,
}

/// An update from gossip to the driver.
#[derive(Debug, Default)]
pub(super) struct GossipUpdate {
    /// New statements of nodes, not checked yet.
    pub(super) statements: Vec<SignedStatement>,
    /// The nodes whose key is used twice, if that set has changed.
    pub(super) duplicates: Option<BTreeSet<NodeId>>,
    /// Whether a key may be used twice.
    pub(super) is_in_doubt: bool,
}

/// The channels of the gossip task.
pub(super) struct Channels {
    /// Messages from peers.
    pub(super) inbox: mpsc::Receiver<(NodeId, Vec<u8>)>,
    /// Commands from the driver.
    pub(super) says: mpsc::Receiver<GossipCommand>,
    /// Updates to the driver.
    pub(super) heard: mpsc::Sender<GossipUpdate>,
}

/// The state of the gossip task.
pub(super) struct Gossip {
    node: NodeId,
    mesh: String,
    interval: Duration,
    clock: WallClock,
    carrier: Carrier,
    filter: Arc<GossipFilter>,
    metrics: Arc<Metrics>,
    own: HashMap<Topic, String>,
    started: Instant,
    duplicates: DuplicateDetector,
    says: mpsc::Receiver<GossipCommand>,
    heard: mpsc::Sender<GossipUpdate>,
}

/// The reason why a run of chitchat ended.
enum End {
    /// The mesh is gone.
    Over,
    /// chitchat has stopped.
    Stopped(Result<(), String>),
    /// Peers hold a forged version or heartbeat of this node, and would ignore its statements.
    LiedAbout,
}

impl Gossip {
    pub(super) fn new(
        config: &MeshConfig,
        cell_directory: Arc<CellDirectory>,
        registry: Arc<MemberRegistry>,
        peers: Arc<Peers>,
        metrics: Arc<Metrics>,
        channels: Channels,
    ) -> Self {
        let Channels { inbox, says, heard } = channels;
        let clock = config.clock;
        let filter = GossipFilter::new(config.node(), config.limits.nodes);
        let filter = Arc::new(filter.among(move |node| registry.is_member(node, clock.now())));
        let round = config.timing.gossip;
        let carrier = Carrier::new(peers, cell_directory, filter.clone(), metrics.clone(), inbox);
        Self {
            node: config.node(),
            mesh: config.mesh().to_string(),
            interval: round,
            clock: config.clock,
            carrier,
            filter,
            metrics,
            own: HashMap::new(),
            started: Instant::now(),
            duplicates: DuplicateDetector::new(round),
            says,
            heard,
        }
    }

    /// Starts chitchat.
    pub(super) async fn start(&self) -> Result<ChitchatHandle, MeshError> {
        let config = chitchat_config(self.node, &self.mesh, self.clock.now(), self.interval);
        let own = self.own.iter().map(|(topic, text)| (topic.name().to_owned(), text.clone()));
        chitchat::spawn_chitchat(config, own.collect(), &self.carrier)
            .await
            .map_err(|error| MeshError::Gossip(format!("{error:#}")))
    }

    /// Runs gossip until the mesh stops. Restarts chitchat if it or its driver stops, e.g. because
    /// a peer made it panic.
    pub(super) async fn run(mut self, mut chitchat: ChitchatHandle) {
        loop {
            let outcome = AssertUnwindSafe(self.round(&chitchat)).catch_unwind().await;
            match outcome {
                Ok(End::Over) => return chitchat.abort(),
                Ok(End::LiedAbout) => tracing::warn!(
                    "peers hold a forged version or heartbeat of this node, and would ignore it: \
                     restarting gossip with a new generation"
                ),
                Ok(End::Stopped(outcome)) => {
                    tracing::warn!(?outcome, "gossip stopped; restarting it");
                }
                Err(_) => tracing::error!("gossip panicked; restarting it"),
            }
            self.metrics.gossip_restarts.one();
            chitchat.abort();
            // Avoid a busy loop if the cause persists.
            tokio::time::sleep(self.interval).await;
            match self.start().await {
                Ok(restarted) => chitchat = restarted,
                Err(error) => return tracing::error!(%error, "failed to restart gossip"),
            }
            for peer in self.carrier.connected() {
                self.say(&chitchat, GossipCommand::Exchange(peer)).await;
            }
        }
    }

    /// Drives one run of chitchat until it ends.
    async fn round(&mut self, chitchat: &ChitchatHandle) -> End {
        let mut tick = tokio::time::interval(self.interval);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut reader = GossipReader::default();
        let begun = Instant::now();
        loop {
            let ended = chitchat.termination_watcher();
            tokio::select! {
                say = self.says.recv() => match say {
                    Some(say) => self.say(chitchat, say).await,
                    None => return End::Over,
                },
                _ = tick.tick() => {
                    let state = chitchat.chitchat();
                    let (news, heartbeats) = {
                        let state = state.lock().await;
                        (reader.read(&state, &self.filter), reader.heartbeats(&state))
                    };
                    let now = Time::since_start(self.started.elapsed());
                    let duplicates = self.duplicates.observe(now, heartbeats).cloned();
                    let is_in_doubt = self.duplicates.is_in_doubt(now);
                    if self.pass_on(news, duplicates, is_in_doubt).await.is_err() {
                        return End::Over;
                    }
                    if self.filter.take_lie() && begun.elapsed() >= self.interval * MIN_GENERATION_ROUNDS {
                        return End::LiedAbout;
                    }
                }
                outcome = ended => return End::Stopped(outcome.map_err(|error| error.to_string())),
            }
        }
    }

    async fn say(&mut self, chitchat: &ChitchatHandle, say: GossipCommand) {
        match say {
            GossipCommand::SignedStatement(PublishedStatement { topic, text, .. }) => {
                let state = chitchat.chitchat();
                state.lock().await.self_node_state().set(topic.name(), &text);
                self.own.insert(topic, text);
            }
            GossipCommand::Exchange(peer) => {
                beat(chitchat.chitchat().lock().await.self_node_state());
                self.carrier.allow(peer);
                let _ = chitchat.gossip(synthetic(peer));
            }
        }
    }

    /// Sends changes to the driver. Fails if the driver is gone.
    async fn pass_on(
        &self,
        news: Option<GossipChanges>,
        duplicates: Option<BTreeSet<NodeId>>,
        is_in_doubt: bool,
    ) -> Result<(), ()> {
        if news.is_none() && duplicates.is_none() && !is_in_doubt {
            return Ok(());
        }
        let GossipChanges { statements, refused } = news.unwrap_or_default();
        for (node, topic) in refused {
            self.metrics.facts_refused.one();
            tracing::debug!(%node, topic, "ignored a signed statement that can't be read");
        }
        self.heard.send(GossipUpdate { statements, duplicates, is_in_doubt }).await.map_err(|_| ())
    }
}

/// Advances this node's heartbeat. Between its own rounds, chitchat does that only when a message
/// arrives, and a node gets none while a copy with its key has displaced its connection.
fn beat(own: &mut NodeState) {
    let next = u64::from(own.heartbeat()).saturating_add(1).to_le_bytes();
    if let Ok(next) = Heartbeat::deserialize(&mut next.as_slice()) {
        own.try_set_heartbeat(next);
    }
}
