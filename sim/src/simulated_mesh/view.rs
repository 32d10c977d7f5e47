//! Queries on a simulated mesh.

use wattle_contracts::id::{CellName, ComponentId, Digest, Labels, NodeId};
use wattle_contracts::message::{Group, MessageId};
use wattle_contracts::record::{Record, RecordKey};
use wattle_mesh_core::membership::NodeStatus;
use wattle_mesh_core::records::Records;
use wattle_mesh_core::time::Time;

use super::event::TimedEvent;
use super::{SimulatedMesh, SimulatedNode, Traffic};
use crate::machine::Machine;
use crate::rng::Seeded;

impl SimulatedMesh {
    /// Number of nodes, up or down.
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// The true time since the run began.
    pub fn now(&self) -> Time {
        self.now
    }

    /// The random source, for generating workloads.
    pub fn rng(&mut self) -> &mut Seeded {
        &mut self.rng
    }

    /// The hash of all events so far.
    pub fn trace(&self) -> Digest {
        self.trace.hash()
    }

    /// Number of events.
    pub fn events(&self) -> u64 {
        self.trace.events()
    }

    /// The traffic so far.
    pub fn traffic(&self) -> Traffic {
        self.traffic
    }

    /// The bytes that a node has sent so far.
    pub fn bytes_of(&self, number: usize) -> u64 {
        self.nodes.get(number).map_or(0, |node| node.bytes)
    }

    /// The bytes that were sent to a node so far, over pipes.
    pub fn bytes_to(&self, number: usize) -> u64 {
        self.nodes.get(number).map_or(0, |node| node.bytes_received)
    }

    /// Number of inputs that a node has handled so far: packets, timers, and the ends of writes and handlers.
    pub fn steps_of(&self, number: usize) -> u64 {
        self.nodes.get(number).map_or(0, |node| node.steps)
    }

    /// Takes the events since the last call.
    pub fn take_seen(&mut self) -> Vec<TimedEvent> {
        std::mem::take(&mut self.seen)
    }

    /// The id of a node.
    pub fn id_of(&self, number: usize) -> Option<NodeId> {
        self.nodes.get(number).map(|node| node.id)
    }

    /// The ids of all nodes, by number.
    pub fn ids(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.nodes.iter().map(|node| node.id)
    }

    /// The number of a node.
    pub fn number_of(&self, id: NodeId) -> Option<usize> {
        self.numbers.get(&id).copied()
    }

    /// The display name of a node.
    pub fn name_of(&self, number: usize) -> &str {
        self.nodes.get(number).map_or("nobody", |node| &node.name)
    }

    /// The cell that a node is in.
    pub fn cell_of(&self, number: usize) -> Option<CellName> {
        self.nodes.get(number).map(|node| node.cell.clone())
    }

    /// The labels of a node.
    pub fn labels_of(&self, number: usize) -> Option<&Labels> {
        self.nodes.get(number).map(|node| &*node.labels)
    }

    /// Whether a node is up.
    pub fn is_up(&self, number: usize) -> bool {
        self.machine(number).is_some()
    }

    /// Whether a node is up, and has not begun to stop.
    pub fn accepts_requests(&self, number: usize) -> bool {
        self.machine(number).is_some_and(|machine| !machine.is_stopping())
    }

    /// Whether a node is hostile.
    pub fn is_hostile(&self, number: usize) -> bool {
        self.nodes.get(number).is_some_and(|node| node.is_hostile)
    }

    pub(crate) fn machine(&self, number: usize) -> Option<&Machine> {
        self.nodes.get(number).and_then(|node| node.machine.as_deref())
    }

    /// The hash of all records of a node that is up.
    pub fn root_of(&mut self, number: usize) -> Option<[u8; 32]> {
        let machine =
            |node: &mut SimulatedNode| node.machine.as_mut().and_then(|m| m.records_root());
        self.nodes.get_mut(number).and_then(machine)
    }

    /// Whether all nodes that are up hold the same records, each as far as its scope goes.
    pub fn records_agree(&mut self) -> bool {
        self.disagreements((0..self.len()).collect()).is_empty()
    }

    /// The records of a node that is up and has a working disk.
    pub fn records(&self, number: usize) -> Option<&Records> {
        self.machine(number)?.records()
    }

    /// The state machine of a node that is up: its members, connections and cells.
    pub fn mesh_state(&self, number: usize) -> Option<&wattle_mesh_core::node::MeshNode<u64>> {
        self.machine(number).map(|machine| &machine.node)
    }

    /// Number of times that a node has become a bridge of its cell since it started.
    pub fn bridge_terms(&self, number: usize) -> u64 {
        self.machine(number).map_or(0, |machine| machine.bridge_terms)
    }

    /// Number of pairs of nodes in different cells that are connected.
    pub fn links_between_cells(&self) -> usize {
        let nodes = (0..self.len()).filter_map(|number| self.mesh_state(number));
        nodes.map(|node| node.remote_peers().count()).sum::<usize>().div_ceil(2)
    }

    /// The current record of a key at a node.
    pub fn record(&self, number: usize, key: &RecordKey) -> Option<&Record> {
        self.machine(number)?.records()?.get(key).map(|record| &**record)
    }

    /// The superseded writes of a key that a node has kept.
    pub fn lost(&self, number: usize, key: &RecordKey) -> Vec<&Record> {
        let records = self.machine(number).and_then(Machine::records);
        records.map(|set| set.lost_of(key).map(|record| &**record).collect()).unwrap_or_default()
    }

    /// Whether a node can read its records: it is up, and its disk works.
    pub fn has_records(&self, number: usize) -> bool {
        self.machine(number).is_some_and(|machine| machine.records().is_some())
    }

    /// The number and total size of a node's records.
    pub fn records_size(&self, number: usize) -> (usize, usize) {
        self.machine(number).and_then(Machine::records).map_or((0, 0), |set| set.size())
    }

    /// The components that run on a node.
    pub fn running(&self, number: usize) -> Vec<ComponentId> {
        self.machine(number).map(|m| m.running().cloned().collect()).unwrap_or_default()
    }

    /// The version in which a component runs on a node.
    pub fn version_of(&self, number: usize, component: &ComponentId) -> Option<Digest> {
        self.machine(number)?.version_of(component)
    }

    /// Whether a component or provider is declared in the version of its app that applies on a node.
    pub fn declares(&self, number: usize, id: &ComponentId) -> bool {
        self.machine(number).is_some_and(|machine| machine.desired.target(id).is_ok())
    }

    /// The node to which a node sends its calls of a store.
    pub fn home_of(&self, number: usize, store: &ComponentId) -> Option<usize> {
        let app = self.machine(number)?.desired.app(&store.app)?;
        self.number_of(app.providers.get(&store.name)?.node?)
    }

    /// Whether a node serves a store now: as its home, its leader, or a replica in `each-side` mode.
    pub fn serves_store(&self, number: usize, store: &ComponentId) -> bool {
        self.machine(number).is_some_and(|machine| machine.serves_store(store))
    }

    /// Whether a node can't start the version of a component that the others adopted while it was unreachable.
    pub fn is_left_behind(&self, number: usize, component: &ComponentId) -> bool {
        self.machine(number).is_some_and(|machine| machine.is_left_behind(component))
    }

    /// Number of messages waiting in a node's outbox.
    pub fn waiting_messages(&self, number: usize) -> usize {
        self.machine(number).map_or(0, Machine::waiting_messages)
    }

    /// Whether a message is on its publisher's disk, waiting for a group.
    pub fn is_kept(&self, id: MessageId, group: &Group) -> bool {
        let publisher = self.number_of(id.publisher).and_then(|number| self.nodes.get(number));
        publisher.is_some_and(|node| node.disk.kept().holds(id.sequence, group))
    }

    /// The status of `of` as seen by `by`, or `None` if `by` is down or does not know it.
    pub fn status(&self, by: usize, of: usize) -> Option<NodeStatus> {
        let (machine, of) = (self.machine(by)?, self.id_of(of)?);
        machine.node.membership().node(of).map(|node| node.status())
    }

    /// Whether a node has a connection to another.
    pub fn is_linked(&self, by: usize, to: usize) -> bool {
        let to = self.id_of(to);
        self.machine(by).is_some_and(|machine| to.is_some_and(|to| machine.has_link(to)))
    }

    /// Numbers of nodes that a node knows, and that it considers alive.
    pub fn membership_view(&self, number: usize) -> (usize, usize) {
        self.machine(number).map_or((0, 0), Machine::member_counts)
    }
}
