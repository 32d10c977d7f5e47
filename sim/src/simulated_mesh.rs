//! The simulated mesh: nodes with every state machine of `mesh::core`, on a network, disks and clocks that are
//! simulated from a seed.
//!
//! It has one thread, one event queue and one random source. Events are recorded in a [`trace`](crate::trace),
//! whose hash is the same for the same seed, and as [`TimedEvent`]s for the oracles and the report.

mod apart;
mod bundles;
pub mod clock;
mod dialling;
pub mod disk;
pub mod event;
pub mod fabric;
mod faults;
pub(crate) mod gossip;
mod health;
mod hostile;
pub mod nodes;
pub mod observation;
mod pauses;
mod pipes;
mod plan;
mod quic;
mod record_traffic;
mod refusal;
mod request;
mod scopes;
mod slots;
pub(crate) mod ticks;
mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt as _;
use wattle_contracts::id::{CellName, ComponentId, Digest, Labels, NodeId, Subject};
use wattle_contracts::key::SigningKey;
use wattle_contracts::key::remembered::Remembered;
use wattle_contracts::message::MessageId;
use wattle_contracts::record::{App, RecordBody, RecordKey, UpdatePolicy};
use wattle_contracts::wire;
use wattle_mesh_core::line::Transport;
use wattle_mesh_core::redial::DialTarget;
use wattle_mesh_core::time::Time;

pub use self::apart::NotApart;
pub(crate) use self::bundles::Bundle;
use self::clock::Clocks;
use self::disk::Disk;
use self::event::{SimEvent, TimedEvent};
use self::fabric::{Fabric, Quality};
use self::pipes::{Pipe, Side};
pub use self::plan::{CallPlan, NodePlan};
pub use self::refusal::StepRefusal;
pub use self::request::RequestPlan;
use self::slots::Slots;
use crate::machine::{
    Calling, Cx, Effect, Fidelity, Identity, Lineages, Machine, Payload, Settings, Then, Wake,
};
use crate::mutant::Mutant;
use crate::outside::Caller;
use crate::queue::Queue;
use crate::rng::Seeded;
use crate::trace::{Trace, micros};
use crate::wasm::Input;

/// A simulated mesh. Nodes are numbered from zero, and are down at first.
#[derive(Debug)]
pub struct SimulatedMesh {
    now: Time,
    rng: Seeded,
    fabric: Fabric,
    settings: Arc<Settings>,
    nodes: Vec<SimulatedNode>,
    /// Whether the nodes began with several versions.
    is_mixed: bool,
    numbers: Arc<BTreeMap<NodeId, usize>>,
    by_address: BTreeMap<String, usize>,
    pipes: Slots<Pipe>,
    /// The QUIC connections, if they are used instead of pipes.
    quic: Option<quic::Net>,
    next_pipe: u64,
    /// The time of the last hole punching attempt between two nodes, which opens a NAT.
    unfinished_handshakes: BTreeMap<(usize, usize), Time>,
    next_call: u64,
    queue: Queue<Event>,
    trace: Trace,
    seen: Vec<TimedEvent>,
    traffic: Traffic,
    /// The share of messages about records that are dropped, in millionths.
    record_loss_ppm: u32,
    /// Number of messages with a record that was not yet on the sender's disk.
    premature_sends: u64,
    /// A reusable buffer for the machines' effects.
    effects: Vec<Effect>,
    /// Signatures verified by one node, so that the others need not verify them again.
    checked: Remembered,
}

/// The traffic of all nodes so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Traffic {
    /// Number of messages, except handshakes and keep-alives without a response.
    pub messages: u64,
    /// Number of those messages that were about records.
    pub record_messages: u64,
    /// Number of keep-alives and their acknowledgements.
    pub pings: u64,
    /// Number of handshake packets: four from each side that takes part.
    pub dials: u64,
    /// Bytes of records.
    pub records: u64,
    /// Bytes of records that crossed between cells.
    pub records_between_cells: u64,
    /// Bytes of gossip.
    pub gossip: u64,
    /// Bytes of calls and of messages for components.
    pub calls: u64,
    /// Bytes of everything else between nodes.
    pub other: u64,
}

#[derive(Debug)]
struct SimulatedNode {
    id: NodeId,
    key: Arc<SigningKey>,
    name: String,
    labels: Arc<Labels>,
    cell: CellName,
    hints: Vec<String>,
    known_peers: Option<Arc<BTreeSet<NodeId>>>,
    /// All nodes of the mesh.
    members: Arc<BTreeSet<NodeId>>,
    /// The newest wire version that the node reads from its next start.
    reads: u16,
    /// The data of the mesh's stores in `majority` mode.
    lineages: Lineages,
    clocks: Clocks,
    disk: Disk,
    /// The duration of a disk write.
    disk_takes: Duration,
    /// The start and end of the last flush, which may still be ahead.
    flush: (Time, Time),
    /// The extra delay of all its input.
    slow: Duration,
    /// Its process does not run before this time.
    paused_until: Time,
    is_hostile: bool,
    machine: Option<Box<Machine>>,
    /// Counts starts and stops, so that events for an earlier incarnation are dropped.
    life: u64,
    bytes: u64,
    /// The bytes that were sent to it.
    bytes_received: u64,
    /// Number of inputs that its machine has handled.
    steps: u64,
}

/// A scheduled event.
#[derive(Debug)]
enum Event {
    Node {
        to: usize,
        life: u64,
        what: ForNode,
    },
    Arrive {
        pipe: u64,
        side: Side,
        payload: Payload,
    },
    Resume {
        pipe: u64,
        side: Side,
    },
    Closed {
        pipe: u64,
        side: Side,
    },
    Quic(quic::Due),
    Established {
        from: (usize, u64),
        to: (usize, u64),
        target: DialTarget,
        over: Option<Transport>,
    },
}

/// A scheduled event for one node. It is dropped if the node has restarted since.
#[derive(Debug)]
enum ForNode {
    /// A requested wake-up, with its time on the node's clock.
    Wake(Time, Wake),
    Synced(u64),
    Written {
        then: Then,
        is_done: bool,
    },
    DialFailed(DialTarget, Option<Transport>),
    InboundHandshake(NodeId),
    /// A packet that a pause has held up, with its connection and the round trip.
    Heard(u64, Duration),
    Hostile,
    Stop {
        restarts: bool,
    },
}

/// The address of a node.
pub(crate) fn address(node: NodeId) -> String {
    let bytes: [u8; 8] = node.as_bytes().first_chunk().copied().unwrap_or_default();
    format!("sim/{:016x}", u64::from_be_bytes(bytes))
}

/// The TCP address of the node at `address`.
pub(crate) fn tcp_twin(address: &str) -> String {
    format!("/{address}/tcp")
}

impl SimulatedMesh {
    /// Creates a mesh of these nodes, all down, with `usual` as the quality of all links.
    pub fn new(seed: u64, plans: &[NodePlan], usual: Quality, settings: Settings) -> Self {
        let keys: Vec<Arc<SigningKey>> = Self::keys_of(plans.len()).map(Arc::new).collect();
        let ids: Vec<NodeId> = keys.iter().map(|key| NodeId::from_bytes(key.public())).collect();
        let id = |number: &usize| ids.get(*number).copied();
        let members: Arc<BTreeSet<NodeId>> = Arc::new(ids.iter().copied().collect());
        let lineages = Lineages::default();
        let node = |(plan, key): (&NodePlan, &Arc<SigningKey>)| {
            let known_peers =
                plan.known_peers.as_ref().map(|all| all.iter().filter_map(id).collect());
            SimulatedNode {
                id: NodeId::from_bytes(key.public()),
                key: Arc::clone(key),
                name: plan.name.clone(),
                labels: Arc::new(plan.labels.clone()),
                cell: plan.cell(),
                hints: plan.join.iter().filter_map(id).map(address).collect(),
                known_peers: known_peers.map(Arc::new),
                members: Arc::clone(&members),
                reads: plan.reads.unwrap_or(wire::NEWEST),
                lineages: lineages.clone(),
                clocks: Clocks::right(),
                disk: Disk::default(),
                disk_takes: Duration::from_millis(2),
                flush: (Time::ZERO, Time::ZERO),
                slow: Duration::ZERO,
                paused_until: Time::ZERO,
                is_hostile: false,
                machine: None,
                life: 0,
                bytes: 0,
                bytes_received: 0,
                steps: 0,
            }
        };
        let quic = (settings.fidelity == Fidelity::Quic)
            .then(|| quic::Net::new(keys.iter().map(|key| &**key)));
        Self {
            now: Time::ZERO,
            rng: Seeded::new(seed),
            fabric: Fabric::new(usual),
            settings: Arc::new(settings),
            nodes: plans.iter().zip(&keys).map(node).collect(),
            is_mixed: plans.iter().any(|plan| plan.reads.is_some()),
            numbers: Arc::new(ids.iter().enumerate().map(|(number, id)| (*id, number)).collect()),
            by_address: ids
                .iter()
                .enumerate()
                .flat_map(|(n, id)| [(address(*id), n), (tcp_twin(&address(*id)), n)])
                .collect(),
            pipes: Slots::default(),
            quic,
            next_pipe: 0,
            unfinished_handshakes: BTreeMap::new(),
            next_call: 0,
            queue: Queue::default(),
            trace: Trace::default(),
            seen: Vec::new(),
            traffic: Traffic::default(),
            record_loss_ppm: 0,
            premature_sends: 0,
            effects: Vec::new(),
            checked: Remembered::default(),
        }
    }

    /// The keys of the first nodes of every mesh. They follow from the nodes' numbers, and are not secret.
    pub fn keys_of(count: usize) -> impl Iterator<Item = SigningKey> {
        (0..count).filter_map(|number| SigningKey::from_seed(seed_of(number)).ok())
    }

    /// The ids of the first nodes of every mesh.
    pub fn ids_of(count: usize) -> impl Iterator<Item = NodeId> {
        Self::keys_of(count).map(|key| NodeId::from_bytes(key.public()))
    }

    /// Advances time until `end`.
    pub fn run_until(&mut self, end: Time) {
        self.remembering(|mesh| {
            while let Some((at, event)) = mesh.queue.take(end) {
                mesh.now = at;
                mesh.happen(event);
            }
        });
        self.now = self.now.max(end);
    }

    /// Advances time by `time`.
    pub fn run_for(&mut self, time: Duration) {
        self.run_until(self.now.plus(time));
    }

    /// Advances time in steps until `is_done`. Returns the elapsed time, or `None` after `limit`.
    pub fn wait_for(
        &mut self,
        step: Duration,
        limit: Duration,
        mut is_done: impl FnMut(&mut Self) -> bool,
    ) -> Option<Duration> {
        let start = self.now;
        while !is_done(self) {
            if self.now.since(start) >= limit {
                return None;
            }
            self.run_for(step);
        }
        Some(self.now.since(start))
    }

    /// Runs `act` with the cache of verified signatures.
    fn remembering<T>(&mut self, act: impl FnOnce(&mut Self) -> T) -> T {
        let mut checked = std::mem::take(&mut self.checked);
        let done = checked.during(|| act(self));
        self.checked = checked;
        done
    }

    /// Changes a record at a node, as a user would. Returns false if the node is down.
    pub fn edit(&mut self, number: usize, key: RecordKey, body: RecordBody) -> bool {
        self.remembering(|mesh| mesh.with(number, |machine, cx| machine.edit(key, body, cx)))
    }

    /// Declares or updates an app at a node, as a user would. Returns false if the node is down.
    pub fn declare(&mut self, number: usize, app: &App, policy: &UpdatePolicy) -> bool {
        self.remembering(|mesh| mesh.with(number, |machine, cx| machine.declare(app, policy, cx)))
    }

    /// Publishes a durable message at a node, as an operator would or as it arrives from the `broker` of a provider. It
    /// has only a size, unless a real component reads its `body`. Returns the reason if nobody will get it.
    pub fn publish(
        &mut self,
        number: usize,
        (broker, subject): (Option<&ComponentId>, &Subject),
        size: usize,
        body: Option<Arc<[u8]>>,
    ) -> Result<MessageId, StepRefusal> {
        let mut published = Err(StepRefusal::NodesDown);
        self.with(number, |machine, cx| {
            published = machine.publish_from_outside((broker, subject), size, body, cx);
        });
        published
    }

    /// Lets a node notice that a broker has become available or unavailable.
    pub(crate) fn review_brokers(&mut self, number: usize) {
        self.with(number, |machine, cx| machine.wake(Wake::Reconcile, cx));
    }

    /// Makes a call at a node, to `to` or along a link of `from`. Returns false if the node is down or
    /// stopping, or if `from` does not run there.
    pub fn call(&mut self, number: usize, what: &CallPlan) -> bool {
        self.next_call += 1;
        let calling = Calling {
            call: self.next_call,
            from: what.from.clone(),
            to: what.to.clone(),
            contract: what.contract.clone(),
            function: what.function.clone(),
            bytes: what.bytes,
            time: what.time,
            input: what.arguments.clone().map_or(Input::Nothing, Input::Text),
            asked_by: None,
        };
        let runs = |machine: &Machine| what.from.as_ref().is_none_or(|from| machine.runs(from));
        if !self.accepts_requests(number) || !self.machine(number).is_some_and(runs) {
            return false;
        }
        self.with(number, |machine, cx| machine.call(calling, cx))
    }

    fn happen(&mut self, event: Event) {
        if let Some(at) = self.held_until(&event) {
            return self.queue.put(at, event);
        }

        match event {
            Event::Node { to, life, what } => {
                if self.nodes.get(to).is_some_and(|node| node.life == life) {
                    self.happen_to(to, what);
                }
            }
            Event::Arrive { pipe, side, payload } => self.arrive(pipe, side, payload),
            Event::Resume { pipe, side } => self.resume(pipe, side),
            Event::Closed { pipe, side } => self.close_side(pipe, side),
            Event::Quic(due) => self.quic_due(due),
            Event::Established { from, to, target, over } => {
                self.established(from, to, (&target, over))
            }
        }
    }

    /// The node that handles an event first.
    fn node_of(&self, event: &Event) -> Option<usize> {
        match event {
            Event::Node { to, .. } => Some(*to),
            Event::Arrive { pipe, side, .. } | Event::Resume { pipe, side } => {
                Some(self.pipes.get(pipe)?.way(*side).1)
            }
            Event::Closed { pipe, side } => Some(self.pipes.get(pipe)?.way(*side).0),
            Event::Established { from: (from, _), .. } => Some(*from),
            Event::Quic(_) => None,
        }
    }

    fn happen_to(&mut self, to: usize, what: ForNode) {
        match what {
            ForNode::Wake(at, wake) => self.wake(to, at, wake),
            ForNode::Synced(write) => {
                if let Some(node) = self.nodes.get_mut(to) {
                    node.disk.done(write);
                }
            }
            ForNode::Written { then, is_done } => {
                self.with(to, |machine, cx| machine.written(then, is_done, cx));
            }
            ForNode::DialFailed(target, over) => {
                self.with(to, |machine, cx| machine.dial_failed(&target, over, cx));
            }
            ForNode::InboundHandshake(by) => {
                _ = self.with(to, |machine, cx| machine.unfinished_handshake(by, cx))
            }
            ForNode::Heard(id, round_trip) => {
                self.with(to, |machine, cx| machine.heard(id, 0, round_trip, cx));
            }
            ForNode::Hostile => self.be_hostile(to),
            ForNode::Stop { restarts } => {
                self.stop_now(to);
                if restarts {
                    self.start_now(to);
                }
            }
        }
    }

    /// Wakes a node, or reschedules the wake-up if its clock has slowed down since.
    fn wake(&mut self, number: usize, at: Time, what: Wake) {
        let Some(node) = self.nodes.get(number) else { return };
        if node.clocks.local(self.now) < at {
            let when = node.clocks.when(self.now, at);
            return self.plan(when, number, ForNode::Wake(at, what));
        }
        self.with(number, |machine, cx| machine.wake(what, cx));
    }

    /// Runs `act` on a node's machine, and executes the effects. Returns false if the node is down.
    fn with(&mut self, number: usize, act: impl FnOnce(&mut Machine, &mut Cx<'_>)) -> bool {
        let Self { nodes, rng, now, effects, .. } = self;
        let Some(node) = nodes.get_mut(number) else { return false };
        let Some(machine) = node.machine.as_mut() else { return false };
        node.steps += 1;
        let mut out = std::mem::take(effects);
        let (local, wall) = (node.clocks.local(*now), node.clocks.wall(*now));
        act(
            machine,
            &mut Cx {
                now: local,
                wall,
                age: node.clocks.age(*now),
                disk: node.disk.kept(),
                caller: Caller { node: number, at: now.elapsed() },
                rng,
                out: &mut out,
            },
        );
        self.perform(number, &mut out);
        self.effects = out;
        true
    }

    fn perform(&mut self, number: usize, out: &mut Vec<Effect>) {
        for effect in out.drain(..) {
            match effect {
                Effect::Send { connection, payload } => {
                    if self.check_record_message(number, connection, &payload) {
                        self.send(number, connection, payload);
                    }
                }
                Effect::Probe { connection, probe } => self.probe(number, connection, probe),
                Effect::Dial { target, over, addresses } => {
                    self.dial(number, (target, over), &addresses)
                }
                Effect::DialTogether { node } => self.dial_together(number, node),
                Effect::Close { connection } => self.close(number, connection),
                Effect::Write { ops, then } => self.write(number, ops, then),
                Effect::Reload => _ = self.with(number, Machine::load_records),
                Effect::Stop { restarts } => {
                    self.plan(self.now, number, ForNode::Stop { restarts })
                }
                Effect::Happens(what) => self.note(number, what),
                Effect::Wake { at, what } => {
                    let Some(node) = self.nodes.get(number) else { continue };
                    let when = node.clocks.when(self.now, at);
                    if when != Time::NEVER {
                        self.plan(when, number, ForNode::Wake(at, what));
                    }
                }
            }
        }
    }

    fn write(&mut self, number: usize, ops: Vec<disk::Op>, then: Then) {
        let now = self.now;
        let jitter = Duration::from_micros(self.rng.random_range(0..2000));
        let Some(node) = self.nodes.get_mut(number) else { return };
        let takes = node.disk_takes + jitter;
        let (begins, ends) = &mut node.flush;
        // A write requested during a flush joins the next one.
        match () {
            () if now >= *ends => (*begins, *ends) = (now, now.plus(takes)),
            () if now >= *begins => (*begins, *ends) = (*ends, ends.plus(takes)),
            () => {}
        }
        let due = *ends;
        let Some(write) = node.disk.write(ops) else {
            return self.plan(due, number, ForNode::Written { then, is_done: false });
        };
        let told = if self.settings.broken == Some(Mutant::SkipSync) { now } else { due };
        let reached = if told == now { now.plus(Duration::from_secs(60)) } else { due };
        self.plan(reached, number, ForNode::Synced(write));
        self.plan(told, number, ForNode::Written { then, is_done: true });
    }

    fn plan(&mut self, at: Time, to: usize, what: ForNode) {
        let life = self.nodes.get(to).map_or(0, |node| node.life);
        self.queue.put(at, Event::Node { to, life, what });
    }

    fn note(&mut self, node: usize, what: SimEvent) {
        let (at, on) = (micros(self.now), node as u64);
        match &what {
            SimEvent::CallBegan { call, .. } => self.trace.note_numbers(&[at, on, 1, *call]),
            SimEvent::Executed { call } => self.trace.note_numbers(&[at, on, 2, *call]),
            SimEvent::CallEnded { call, outcome: Ok(()) } => {
                self.trace.note_numbers(&[at, on, 3, *call]);
            }
            SimEvent::Observed(_) => {}
            what => self.trace.note(format_args!("{at} {on} {what}"), &[]),
        }
        self.seen.push(TimedEvent { at: self.now, node, what });
    }

    fn identity(
        node: &SimulatedNode,
        numbers: &Arc<BTreeMap<NodeId, usize>>,
        is_mixed: bool,
    ) -> Identity {
        Identity {
            id: node.id,
            key: Arc::clone(&node.key),
            members: Arc::clone(&node.members),
            numbers: Arc::clone(numbers),
            labels: Arc::clone(&node.labels),
            cell: node.cell.clone(),
            known_peers: node.known_peers.clone(),
            reads: is_mixed.then_some(node.reads),
            lineages: node.lineages.clone(),
        }
    }
}

fn seed_of(number: usize) -> [u8; 32] {
    *Digest::of(&(number as u64).to_le_bytes()).as_bytes()
}
