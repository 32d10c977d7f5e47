//! One simulated node: the state machines of `mesh::core`, wired together as by the drivers of a real node.
//!
//! `mesh::core` makes all decisions. This module mirrors the glue around it in `mesh::net` and the daemon,
//! which passes inputs to the state machines and executes their outputs. A machine does no I/O: it takes a
//! time and an input, and returns effects.

mod authorize;
mod backlog;
mod brokers;
mod bundles;
mod calls;
mod connections;
mod frame;
mod guests;
mod homes;
mod later;
mod load;
mod messages;
mod migrations;
mod outcomes;
mod outputs;
mod pace;
mod receive;
mod record_replicator;
mod relays;
mod replicas;
mod requests;
mod scheduler;
mod serve;
mod services;
mod settings;
mod shutdown;
mod stores;
mod streams;
mod timers;
mod updates;
mod versions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wattle_contracts::id::{CellName, ComponentId, Labels, NodeId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::message::{Group, MessageId};
use wattle_contracts::record::{RecordBody, RecordKey, StoreInstance};
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::grants::Meters;
use wattle_mesh_core::line::Transport;
use wattle_mesh_core::membership::sequence::Sequence;
use wattle_mesh_core::node::{Config, MeshNode};
use wattle_mesh_core::outbox;
use wattle_mesh_core::redial::{DialTarget, HintSource};
use wattle_mesh_core::replicator::Replicator;
use wattle_mesh_core::time::Time;
use wattle_mesh_core::timers::TimerNotes;

use crate::mutant::Mutant;
use crate::outside::Caller;
use crate::rng::Seeded;
use crate::simulated_mesh::disk::{DiskContents, Op};
use crate::simulated_mesh::event::SimEvent;
use crate::simulated_mesh::gossip::{GossipTransport, StandInMessage};
use crate::simulated_mesh::observation::Observation;
use crate::simulated_mesh::ticks::Ticks;
use crate::wasm::{Guests, StoreServer};
pub(crate) use authorize::spend;
pub(crate) use calls::Calling;
pub(crate) use frame::{SimFrame, answer_size};
pub(crate) use homes::WitnessMessage;
pub(crate) use replicas::{CopiedState, Lineages, ReplicaFrame, StoreChanges};
pub(crate) use requests::Asking;
pub use settings::{Behaviour, Fidelity, GossipBy, Settings};

/// The context that a machine receives with each input.
pub(crate) struct Cx<'a> {
    /// The node's monotonic clock.
    pub(crate) now: Time,
    /// The node's wall clock.
    pub(crate) wall: UnixMillis,
    /// The clock of its outbox.
    pub(crate) age: outbox::OutboxTime,
    /// The durable contents of its disk.
    pub(crate) disk: &'a DiskContents,
    /// The node and the true time, for the scripts of the outside.
    pub(crate) caller: Caller,
    pub(crate) rng: &'a mut Seeded,
    pub(crate) out: &'a mut Vec<Effect>,
}

impl Cx<'_> {
    pub(crate) fn happens(&mut self, what: SimEvent) {
        self.out.push(Effect::Happens(what));
    }

    pub(crate) fn observes(&mut self, what: Observation) {
        self.happens(SimEvent::Observed(Box::new(what)));
    }

    /// Reports an attempt of `component` that can't be simulated.
    fn lacks(&mut self, component: &ComponentId, what: impl Into<String>) {
        self.observes(Observation::Unsimulated { component: component.clone(), what: what.into() });
    }

    pub(crate) fn wake(&mut self, at: Time, what: Wake) {
        self.out.push(Effect::Wake { at, what });
    }
}

/// An action that a machine requests from the simulator.
#[derive(Debug)]
pub(crate) enum Effect {
    Send {
        connection: u64,
        payload: Payload,
    },
    /// Sends a keep-alive, or the response to a probe.
    Probe {
        connection: u64,
        probe: wattle_contracts::control::Probe,
    },
    Dial {
        target: DialTarget,
        over: Option<Transport>,
        addresses: Vec<String>,
    },
    /// Dials a node that dials this one at the same moment.
    DialTogether {
        node: NodeId,
    },
    Close {
        connection: u64,
    },
    Write {
        ops: Vec<Op>,
        then: Then,
    },
    Reload,
    /// Ends the node's process, and starts another if it `restarts`.
    Stop {
        restarts: bool,
    },
    Wake {
        at: Time,
        what: Wake,
    },
    Happens(SimEvent),
}

/// A message sent over a connection.
#[derive(Debug, Clone)]
pub(crate) enum Payload {
    Control(wattle_contracts::control::Control),
    Gossip(Arc<StandInMessage>),
    Call(Box<SimFrame>),
    Witness(Box<WitnessMessage>),
    Replica(Box<ReplicaFrame>),
}

/// The continuation of a disk write.
#[derive(Debug)]
pub(crate) enum Then {
    Nothing,
    Records,
    Kept {
        sequence: u64,
        groups: Vec<Group>,
    },
    /// A frame of messages from a bundle.
    Carried(Box<outbox::Stream>),
    Settled(Vec<messages::Settling>),
    Handled {
        delivery: u64,
        message: MessageId,
    },
    Stored(u64),
    /// Messages for which no publisher waits.
    Written(Vec<u64>),
    /// A write of a log on the node, with the results of copies that it stores.
    NodeLog(outbox::LogId, outbox::NodeReply, Vec<messages::Settling>),
    /// A reservation of the sequences below this one.
    Reserved(u64),
    /// A write of a replica's log, with the number of the replica's load and its own.
    Logged(Box<StoreInstance>, u64, u64),
    /// This node's notes on its timers.
    Noted(TimerNotes),
    /// A new state of a read-only copy.
    Copied(Box<StoreInstance>),
}

/// The reason for a wake-up.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Wake {
    Tick(u64),
    RecordReplicator,
    Reconcile,
    Compiled(u64),
    Messages,
    Call(u64),
    Attempt(u64),
    Admit(u64),
    Shutdown,
    Serve(u64),
    Handle(u64),
    /// A delivery that has waited gets its turn.
    Turn(u64),
    Settle,
    Guest(u64),
    Store(u64),
    Timers,
    Timer(u64),
    Updates,
    Measure,
    Backlog,
    Outcomes,
    Homes,
    Replica(Box<StoreInstance>),
    /// The relays of outboxes in databases are due.
    Relays,
    /// A scheduled message may be due.
    Later,
}

/// The volatile part of a node.
#[derive(Debug)]
pub(crate) struct Machine {
    pub(crate) me: NodeId,
    key: Arc<SigningKey>,
    settings: Arc<Settings>,
    /// The peers that this node may know, or `None` for all.
    known_peers: Option<Arc<BTreeSet<NodeId>>>,
    /// The node's state machine, as in a real node.
    pub(crate) node: MeshNode<u64>,
    /// All members of the mesh, which a real node recognises by their certificates.
    members: Arc<BTreeSet<NodeId>>,
    labels: Arc<Labels>,
    cell: CellName,
    /// The sequence numbers of this node's statements.
    sequence: Sequence,
    /// The targets dialled so far, if redialling is disabled.
    dialled: BTreeSet<DialTarget>,
    gossip: GossipTransport,
    is_bridge: bool,
    /// Number of times that it has become a bridge of its cell.
    pub(crate) bridge_terms: u64,
    replicator: Replicator<(), ()>,
    /// The time of the replicator's next wake-up.
    replicator_wakes: Time,
    pub(crate) desired: Arc<DesiredState>,
    subscriptions: outbox::Subscriptions,
    meters: Meters,
    scheduler: scheduler::SimScheduler,
    load: load::SimLoad,
    calls: calls::Calls,
    streams: streams::Streams,
    serving: serve::Serving,
    shutdown: Option<shutdown::Shutdown>,
    messages: messages::Messages,
    /// The providers to whose brokers it is connected.
    brokers: BTreeSet<ComponentId>,
    backlog: backlog::SimBacklog,
    outcomes: outcomes::SimOutcomes,
    receiving: receive::Receiving,
    relays: relays::SimRelays,
    later: later::SimLater,
    timers: timers::TimerRunner,
    updates: updates::Updates,
    homes: homes::Homes,
    /// The peers' wire versions, in a mesh that began with several versions.
    mixed: Option<versions::Mixed>,
    stores: StoreServer,
    replicas: replicas::SimReplicas,
    guests: Option<Box<Guests<guests::Ends>>>,
    /// Whether state that other parts depend on has changed since the last check.
    changed: bool,
    pace: pace::SimPace,
    ticks: Ticks,
}

/// The identity of a node.
pub(crate) struct Identity {
    pub(crate) id: NodeId,
    pub(crate) key: Arc<SigningKey>,
    pub(crate) members: Arc<BTreeSet<NodeId>>,
    /// The number of each member.
    pub(crate) numbers: Arc<BTreeMap<NodeId, usize>>,
    pub(crate) labels: Arc<Labels>,
    pub(crate) cell: CellName,
    pub(crate) known_peers: Option<Arc<BTreeSet<NodeId>>>,
    /// Its wire version, in a mesh that began with several versions.
    pub(crate) reads: Option<u16>,
    pub(crate) lineages: Lineages,
}

impl Machine {
    /// Starts a node from its disk and its configured addresses.
    pub(crate) fn start(
        identity: Identity,
        settings: Arc<Settings>,
        hints: &[String],
        cx: &mut Cx<'_>,
    ) -> Self {
        let Identity { id, key, members, numbers, labels, cell, known_peers, reads, lineages } =
            identity;
        let (kept, tick) = (cx.disk, settings.timing.tick);
        let first = cx.now.plus(cx.rng.up_to(tick));
        let node = MeshNode::new(
            Config {
                id,
                cell: cell.clone(),
                keep_alive: settings.timing.of_keep_alives(),
                settle_time: settings.timing.settle,
                peer_exchange_interval: settings.timing.peers,
                punches_holes: true,
            },
            cx.now,
            kept.remembered(),
        );
        let replicator = Replicator::new(Arc::clone(&key));
        let mut machine = Self {
            me: id,
            key,
            known_peers,
            node,
            members,
            labels,
            cell,
            sequence: Sequence::after(kept.said()),
            dialled: BTreeSet::new(),
            // chitchat treats a new generation as a new node, so it must increase even if the clock was set back.
            gossip: GossipTransport::new(id, UnixMillis(cx.wall.0.max(kept.said())), &settings),
            is_bridge: false,
            bridge_terms: 0,
            replicator,
            replicator_wakes: Time::NEVER,
            desired: Arc::default(),
            subscriptions: outbox::Subscriptions::default(),
            meters: Meters::default(),
            scheduler: scheduler::SimScheduler::default(),
            load: load::SimLoad::default(),
            calls: calls::Calls::default(),
            streams: streams::Streams::new(settings.broken, numbers),
            serving: serve::Serving::default(),
            shutdown: None,
            messages: messages::Messages::load(kept, settings.outbox.clone(), cx.wall),
            brokers: BTreeSet::new(),
            backlog: backlog::SimBacklog::default(),
            outcomes: outcomes::SimOutcomes::default(),
            receiving: receive::Receiving::load(kept),
            relays: relays::SimRelays::default(),
            later: later::SimLater::default(),
            timers: timers::TimerRunner::new(id),
            updates: updates::Updates::load(id, kept),
            homes: homes::Homes::new(id),
            mixed: reads.map(|reads| versions::Mixed::load(reads, kept)),
            stores: StoreServer::start(kept.stores()),
            replicas: replicas::SimReplicas::new(lineages),
            guests: None,
            changed: true,
            pace: pace::SimPace::default(),
            ticks: Ticks::new(first, tick),
            settings,
        };
        machine.load_timer_notes(cx);
        machine.load_records(cx);
        machine.load_groups(cx);
        for hint in hints {
            for address in machine.with_tcp(hint.clone()) {
                machine.node.add_hint(cx.now, DialTarget::Address(address), [], HintSource::Flag);
            }
        }
        machine.publish_about(cx);
        cx.wake(first, Wake::Tick(0));
        if machine.settings.gossip {
            machine.node.start_gossip(cx.now, machine.settings.timing.gossip);
        }
        machine.settle(cx);
        machine
    }

    /// Handles a wake-up that the machine requested.
    pub(crate) fn wake(&mut self, what: Wake, cx: &mut Cx<'_>) {
        match what {
            Wake::Tick(number) if self.ticks.is_current(number) => {
                self.tick(cx);
                self.settle(cx);
                return self.ticks.plan(self.node.next_deadline(), cx);
            }
            Wake::Tick(_) => return,
            Wake::RecordReplicator => self.replicator_due(cx),
            Wake::Reconcile => self.changed = true,
            Wake::Compiled(number) => self.compiled(number, cx),
            Wake::Messages => self.step_changed_queues(cx),
            Wake::Call(id) => self.advance_call(id, cx),
            Wake::Attempt(id) => self.attempt_late(id, cx),
            Wake::Admit(id) => self.advance_arrived(id, cx),
            Wake::Shutdown => self.step_shutdown(cx),
            Wake::Serve(id) => self.executed(id, cx),
            Wake::Handle(id) => self.handle_next(id, cx),
            Wake::Turn(id) => self.begin_turn(id, cx),
            Wake::Settle => self.settle_again(cx),
            Wake::Guest(id) => self.guest_due(id, cx),
            Wake::Store(id) => self.resume_store(id, false, cx),
            Wake::Timers => self.step_timers(cx),
            Wake::Timer(id) => self.timer_due(id, cx),
            Wake::Updates => self.step_updates(cx),
            Wake::Measure => self.measure(cx),
            Wake::Backlog => self.sample_backlog(cx),
            Wake::Outcomes => self.sample_outcomes(cx),
            Wake::Relays => self.step_relays(false, cx),
            Wake::Later => self.step_later(cx),
            Wake::Homes => self.step_homes(cx),
            Wake::Replica(instance) => self.replica_due(&instance, cx),
        }
        self.settle(cx);
    }

    /// Handles a payload received over a connection.
    pub(crate) fn receive(&mut self, connection: u64, payload: Payload, cx: &mut Cx<'_>) {
        use wattle_contracts::control::Control;
        let Some(from) = self.node.peer_of(connection) else { return };
        match payload {
            Payload::Control(Control::Records(message)) => self.records_from(from, message, cx),
            Payload::Control(Control::Metered) => self.node.handle_metered(connection),
            Payload::Control(Control::Probe(probe)) => {
                self.node.handle_probe(cx.now, connection, probe, cx.rng);
            }
            Payload::Control(Control::Peers(hints)) => {
                self.node.handle_peer_hints(cx.now, from, hints, cx.rng);
            }
            Payload::Control(Control::HolePunch(message)) => {
                self.node.handle_hole_punch(cx.now, from, message, cx.rng);
            }
            Payload::Control(Control::Goodbye(statement)) => self.on_goodbye(from, *statement, cx),
            Payload::Control(Control::Statements(statements)) => {
                self.node.handle_pushed(cx.now, from, statements, cx.rng);
            }
            Payload::Control(Control::Gossip(_)) | Payload::Gossip(_) => {
                self.gossip.receive(from, payload, &mut self.node, cx);
            }
            Payload::Control(_) => {}
            Payload::Witness(message) => self.on_witness_message(from, *message, cx),
            Payload::Replica(frame) => self.on_replica_frame(frame, cx),
            Payload::Call(frame) => self.on_frame(from, connection, *frame, cx),
        }
        self.settle(cx);
    }

    /// Handles the completion of a disk write.
    pub(crate) fn written(&mut self, then: Then, is_done: bool, cx: &mut Cx<'_>) {
        match then {
            Then::Copied(instance) if is_done => self.copy_written(&instance, cx),
            Then::Noted(notes) if is_done => self.notes_written(&notes, cx),
            Then::Nothing | Then::Copied(_) | Then::Noted(_) => {}
            Then::Logged(instance, load, number) => {
                self.log_written(&instance, (load, number), is_done, cx)
            }
            Then::Records => self.records_written(is_done, cx),
            Then::Kept { sequence, groups } => self.message_kept(sequence, groups, is_done, cx),
            Then::Carried(stream) => self.frame_written(&stream, is_done, cx),
            Then::Settled(settled) => self.messages_settled(settled, is_done, cx),
            Then::Handled { delivery, message } => {
                self.handled_written(delivery, message, is_done, cx);
            }
            Then::Stored(id) => {
                self.resume_store(id, !is_done, cx);
                self.step_relays(true, cx);
            }
            Then::Written(sequences) => self.messages_written(&sequences, is_done, cx),
            Then::NodeLog(id, reply, settled) => {
                self.node_log_written(id, is_done.then_some((reply, settled)), cx);
            }
            Then::Reserved(below) => self.sequences_reserved(below, cx),
        }
        self.settle(cx);
    }

    /// Applies a user's change of a record.
    pub(crate) fn edit(&mut self, key: RecordKey, body: RecordBody, cx: &mut Cx<'_>) {
        self.put_record(key, body, cx);
        self.settle(cx);
    }

    /// Plans the next tick, whether or not anything is due.
    pub(crate) fn plan_next_tick(&mut self, cx: &mut Cx<'_>) {
        self.ticks.bring_forward(|| Time::ZERO, cx);
    }

    fn tick(&mut self, cx: &mut Cx<'_>) {
        self.node.handle_late(cx.now, self.ticks.lateness(cx.now));
        self.node.handle_timeout(cx.now, cx.wall, cx.rng, &self.streams);
    }

    /// Processes the consequences of an input. Runs after each one.
    fn settle(&mut self, cx: &mut Cx<'_>) {
        self.perform_outputs(cx);
        while self.may_reconcile(cx) {
            self.changed = false;
            self.step_replicas(cx);
            self.reconcile(cx);
            self.step_calls(cx);
            self.step_messages(cx);
            self.review_relays(cx);
            self.step_later(cx);
            self.step_timers(cx);
            self.step_updates(cx);
            self.step_homes(cx);
            self.perform_outputs(cx);
        }
        self.watch_backlog(cx);
        let was_bridge = self.is_bridge;
        self.is_bridge = self.node.cell_plan().bridges.contains(&self.me);
        self.bridge_terms += u64::from(self.is_bridge && !was_bridge);
        self.ticks.bring_forward(|| self.node.next_deadline(), cx);
    }

    fn is_broken(&self, rule: Mutant) -> bool {
        self.settings.broken == Some(rule)
    }
}
