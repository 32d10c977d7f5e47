//! The task that owns the swarm. It performs the I/O and runs the timers of the node's state
//! machine ([`MeshNode`]).

mod clocks;
mod connections;
mod contacts;
mod descriptions;
mod dialling;
mod duplicates;
mod events;
mod eviction;
mod listening;
mod outputs;
mod renewal;
mod slow_links;
mod start;
mod statements;
mod stop;
mod view;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use futures::StreamExt as _;
use libp2p::Multiaddr;
use libp2p::swarm::{ConnectionId, Swarm};
use rand::rngs::SmallRng;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use wattle_contracts::control::PeerHint;
use wattle_contracts::id::{Labels, NodeId};
use wattle_mesh_core::backlog::{self, Backlogs};
use wattle_mesh_core::cells::CellPlan;
use wattle_mesh_core::cells::metered;
use wattle_mesh_core::cells::vetting::VettedSummaries;
use wattle_mesh_core::clock::WrongClock;
use wattle_mesh_core::membership::clones;
use wattle_mesh_core::node::{MeshNode, SplitCell};
use wattle_mesh_core::outcomes::{self, FailingHandlers};
use wattle_mesh_core::problems::Conditions;
use wattle_mesh_core::redial::DialTarget;
use wattle_mesh_core::time::Time;
use wattle_mesh_core::versions::Versions;

use super::artifact::ArtifactExchange;
use super::behaviour::Behaviour;
use super::calls::{LinkConfig, PeerLink};
use super::cell_directory::CellDirectory;
use super::config::MeshConfig;
use super::control::{Inbound, PeerMessage};
use super::discovery::Hint;
use super::gossip::{GossipCommand, GossipUpdate, PublishedStatement, StatementPublisher};
use super::line::Lines;
use super::member_registry::MemberRegistry;
use super::metrics::Metrics;
use super::peers::Peers;
use super::records::{Put, RecordSnapshot};
use super::refusals::Refusals;
use super::statement::{AboutStatement, Topic};
use super::streams::{Opened, StreamError};
use super::tcp::Dialler;
use super::view::View;
use clocks::Clocks;
pub(crate) use clocks::PeerTimes;
use connections::{Connections, HostState, StreamEnd};
use contacts::ContactsFile;
use descriptions::DescriptionsFile;
use dialling::{Dialling, parse, texts};
use duplicates::Duplicates;
use eviction::EvictionState;
use renewal::Renewing;
use slow_links::SlowLinkWatch;
pub(super) use start::start;
use view::{RemoteViews, Shown};

/// A request from the mesh handle to the driver.
#[derive(Debug)]
pub(super) enum Command {
    /// Open an artifact stream to that node.
    OpenArtifact { node: NodeId, answer: oneshot::Sender<Opened> },
    /// Publish a statement of this node.
    Publish(Box<PublishedStatement>),
    /// Publish the backlog of this node's outbox.
    Backlog(Backlogs),
    /// Publish the handlers that fail on this node.
    Failing(FailingHandlers),
    /// Publish the conditions of this node.
    Conditions(Conditions),
    /// Announce the protocol version that the registry has for this node.
    ReadsChanged,
    /// Accept and make no more connections, and return the links of all open ones.
    Drain(oneshot::Sender<BTreeMap<ConnectionId, Arc<PeerLink>>>),
    /// Report when the view reflects the current records.
    CatchUp(oneshot::Sender<()>),
    /// Report the offsets of the peers' clocks.
    ClockOffsets(oneshot::Sender<BTreeMap<NodeId, i64>>),
    /// Close everything, and report completion.
    Stop(oneshot::Sender<()>),
}

/// Owns the swarm.
pub(super) struct Driver {
    config: MeshConfig,
    node: NodeId,
    /// The state machine, which makes all decisions.
    machine: MeshNode<ConnectionId>,
    swarm: Swarm<Behaviour>,
    started: Instant,
    rng: SmallRng,
    peers: Arc<Peers>,
    lines: Arc<Lines>,
    metrics: Arc<Metrics>,
    link_config: LinkConfig,
    artifacts: Arc<ArtifactExchange>,
    inbound: Inbound,
    connections: Connections,
    dialling: Dialling,
    dialler: Arc<Dialler>,
    refusals: Arc<Refusals>,
    streams: JoinSet<StreamEnd>,
    says: mpsc::Sender<GossipCommand>,
    publisher: Arc<StatementPublisher>,
    about: Arc<watch::Sender<AboutStatement>>,
    /// The parts of this node's description that the driver adds to its labels.
    backlogs: Backlogs,
    failing_handlers: FailingHandlers,
    conditions: Conditions,
    labels_for_older_author: Labels,
    listening: watch::Sender<Vec<Multiaddr>>,
    /// The addresses advertised to other nodes.
    reachable: watch::Sender<Vec<Multiaddr>>,
    /// Shared with the task of the records, which removes revoked nodes.
    view: Arc<watch::Sender<Arc<View>>>,
    /// Whether the view needs to be rebuilt.
    is_view_stale: bool,
    /// The earliest time of the next view.
    next_view: Time,
    shown: Shown,
    remote_views: RemoteViews,
    split_cells: watch::Sender<Vec<SplitCell>>,
    contacts_file: ContactsFile,
    descriptions_file: DescriptionsFile,
    /// The cell plan that was logged last.
    logged_plan: CellPlan,
    /// The known peers, for the task that saves them.
    remember: watch::Sender<Vec<(NodeId, Vec<Multiaddr>)>>,
    /// Whether the node has stopped accepting and making connections.
    leaving: bool,
    /// The time of the last tick.
    ticked: Time,
    cell_directory: Arc<CellDirectory>,
    /// The records, and the channel for new ones. Set once the record replicator has started.
    records: Option<watch::Receiver<Arc<RecordSnapshot>>>,
    puts: Option<mpsc::Sender<Put>>,
    registry: Arc<MemberRegistry>,
    eviction: EvictionState,
    renewing: Renewing,
    slow_links: SlowLinkWatch,
    clocks: Clocks,
    summaries: VettedSummaries,
    duplicates: Duplicates,
    /// Whether this machine's clock differs from those of others.
    wrong_clock: watch::Sender<Option<WrongClock>>,
    peer_times: watch::Sender<PeerTimes>,
}

/// The driver's event sources besides the swarm.
pub(super) struct Inputs {
    commands: mpsc::Receiver<Command>,
    said: mpsc::Receiver<(NodeId, PeerMessage)>,
    hints: mpsc::Receiver<Hint>,
    heard: mpsc::Receiver<GossipUpdate>,
    about: watch::Receiver<AboutStatement>,
    _hints: mpsc::Sender<Hint>,
}

impl Driver {
    fn now(&self) -> Time {
        Time::since_start(self.started.elapsed())
    }

    async fn run(mut self, mut inputs: Inputs) {
        let mut tick = tokio::time::interval(self.config.timing.tick);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        self.machine.start_gossip(self.now(), self.config.timing.gossip);
        let mut catching_up = Vec::new();
        let stopped = loop {
            tokio::select! {
                event = self.swarm.select_next_some() => self.on_swarm_event(event),
                Some(end) = self.streams.join_next() => self.on_stream_end(end),
                Some(resolved) = self.dialling.resolved() => self.dial(resolved),
                Some((node, message)) = inputs.said.recv() => self.on_message(node, message),
                Some(hint) = inputs.hints.recv() => self.on_hint(hint),
                Some(heard) = inputs.heard.recv() => self.on_heard(heard),
                Ok(()) = inputs.about.changed() => {
                    inputs.about.mark_unchanged();
                    self.publish_about();
                }
                _ = tick.tick() => self.on_tick(),
                command = inputs.commands.recv() => match command {
                    Some(Command::OpenArtifact { node, answer }) => self.open_artifact(node, answer),
                    Some(Command::Publish(said)) => self.publish(*said),
                    Some(Command::Backlog(backlogs)) => {
                        self.backlogs = backlogs;
                        self.publish_about();
                    }
                    Some(Command::Failing(handlers)) => {
                        self.failing_handlers = handlers;
                        self.publish_about();
                    }
                    Some(Command::Conditions(conditions)) => {
                        self.conditions = conditions;
                        self.publish_about();
                    }
                    Some(Command::ReadsChanged) => {
                        self.is_view_stale = true;
                        self.publish_about();
                    }
                    Some(Command::Drain(answer)) => {
                        self.swarm.behaviour_mut().rate_limiter.close();
                        self.leaving = true;
                        self.machine.stop_dialling();
                        let links = self.connections.iter().filter_map(|(id, one)| Some((*id, one.link.clone()?)));
                        let _ = answer.send(links.collect());
                    }
                    Some(Command::CatchUp(answer)) => {
                        self.on_tick();
                        catching_up.push(answer);
                    }
                    Some(Command::ClockOffsets(answer)) => _ = answer.send(self.clock_offsets()),
                    Some(Command::Stop(done)) => {
                        self.seal_links();
                        self.save_contacts(Some(self.config.clock.now()));
                        self.save_descriptions();
                        self.write_farewell().await;
                        self.say_goodbye().await;
                        break Some(done);
                    }
                    None => break None,
                },
            }
            self.perform_outputs();
            if !self.is_view_stale {
                catching_up.drain(..).for_each(|answer| _ = answer.send(()));
            }
        };
        self.stop().await;
        self.contacts_file.flush();
        self.descriptions_file.flush();
        self.registry.flush_versions();
        if let Some(done) = stopped {
            let _ = done.send(());
        }
    }

    fn on_tick(&mut self) {
        let (now, wall) = (self.now(), self.config.clock.now());
        let since = now.since(std::mem::replace(&mut self.ticked, now));
        self.machine.handle_late(now, since.saturating_sub(self.config.timing.tick));
        for (id, connection) in &mut self.connections {
            connection.report_received(now, *id, &mut self.machine);
        }
        self.update_members();
        self.renew_certificates(now);
        self.read_summaries();
        for node in self.peers.take_called() {
            self.machine.handle_called(node);
        }
        let host = HostState { connections: &self.connections, registry: &self.registry, wall };
        self.machine.handle_timeout(now, wall, &mut self.rng, &host);
        self.update_clocks(now);
        self.update_slow_links(now);
        self.update_duplicates(now);
        self.update_contacts(now);
        self.update_descriptions(now);
        if self.labels_for_older_author != *self.machine.labels_for_older_author() {
            self.labels_for_older_author = self.machine.labels_for_older_author().clone();
            self.publish_about();
        }
        self.is_view_stale |= self.shown.is_outdated(now, &self.machine);
    }

    /// Passes the cell summaries to the state machine, if the records have changed.
    fn read_summaries(&mut self) {
        let Some(records) = &mut self.records else { return };
        if records.has_changed().unwrap_or(false) {
            let records = records.borrow_and_update().clone();
            self.machine.handle_declarations(records.shared());
            let rights = self.registry.rights();
            let summaries = self.summaries.of(records.shared(), &rights, self.cell_directory.own());
            self.machine.handle_summaries(summaries.iter());
        }
    }

    fn on_hint(&mut self, Hint { node, addresses, source }: Hint) {
        let now = self.now();
        if node == self.node {
            return self.on_own_key_found(now);
        }
        self.machine.add_hint(now, DialTarget::Node(node), texts(&addresses), source);
        self.machine.dial_due(now, &mut self.rng);
    }

    fn on_message(&mut self, from: NodeId, message: PeerMessage) {
        let (now, rng) = (self.now(), &mut self.rng);
        match message {
            PeerMessage::Goodbye(statement) if statement.node == self.node => {
                self.on_returned(&statement);
            }
            PeerMessage::Goodbye(statement) => self.on_goodbye(now, from, *statement),
            PeerMessage::Statements(statements) => self.on_pushed(from, statements),
            PeerMessage::Probe(connection, probe) => {
                self.machine.handle_probe(now, connection, probe, rng);
                let measured = self.machine.membership().node(from).and_then(|n| n.round_trip());
                self.is_view_stale |= self.shown.is_other_round_trip(from, measured);
            }
            PeerMessage::HolePunch(message) => {
                self.machine.handle_hole_punch(now, from, message, rng);
            }
            PeerMessage::Metered(connection) => self.on_metered(connection),
            PeerMessage::Clock(theirs) => self.on_time(now, from, theirs),
            PeerMessage::Peers(hints) => {
                let hints = hints.into_iter().map(|PeerHint { node, addresses }| {
                    let addresses = texts(&parse(&addresses));
                    PeerHint { node, addresses }
                });
                self.machine.handle_peer_hints(now, from, hints.collect(), rng);
            }
        }
    }

    fn on_heard(&mut self, heard: GossipUpdate) {
        let GossipUpdate { mut statements, duplicates, is_in_doubt } = heard;
        if let Some(nodes) = duplicates {
            self.on_duplicates(nodes);
        }
        if is_in_doubt {
            self.machine.hurry_gossip();
        }
        statements.retain(|statement| !self.registry.is_revoked(statement.node));
        self.machine.handle_statements(self.now(), statements, &mut self.rng);
    }

    fn publish_about(&mut self) {
        let mut statement = self.about.borrow().clone();
        Versions::announce(&mut statement.about.labels, self.registry.own_reads());
        if self.config.metered {
            metered::announce(&mut statement.about.labels);
        }
        backlog::announce(&mut statement.about.labels, &self.backlogs);
        outcomes::announce(&mut statement.about.labels, &self.failing_handlers);
        self.conditions.announce(&mut statement.about.labels);
        clones::announce(&mut statement.about.labels, self.duplicates.near());
        statement.about.labels.extend(self.descriptions_file.told.clone());
        statement.about.labels.extend(self.labels_for_older_author.clone());
        match self.publisher.sign(Topic::About, &statement) {
            Ok(said) => self.publish(said),
            Err(size) => tracing::warn!(size, "this node's description is too long to publish"),
        }
    }

    fn open_artifact(&mut self, node: NodeId, answer: oneshot::Sender<Opened>) {
        let newest = || self.machine.connections_to(node).into_iter().max();
        match self
            .machine
            .connection(node)
            .or_else(newest)
            .and_then(|id| Some((id, self.connections.get(&id)?.peer)))
        {
            Some((connection, peer)) => {
                self.swarm.behaviour_mut().streams.open_artifact(peer, connection, answer);
            }
            None => {
                let _ = answer.send(Err(StreamError::NotConnected));
            }
        }
    }
}
