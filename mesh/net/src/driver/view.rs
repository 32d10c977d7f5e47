//! Builds the view of all nodes for the layers above.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use libp2p::swarm::ConnectionId;
use wattle_contracts::id::NodeId;
use wattle_contracts::trust::UnixMillis;
use wattle_contracts::wire::VERSION;
use wattle_mesh_core::cells::{Config as CellConfig, ranked};
use wattle_mesh_core::names;
use wattle_mesh_core::node::MeshNode;
use wattle_mesh_core::redial::{DialTarget, HintSource};
use wattle_mesh_core::time::Time;
use wattle_mesh_core::versions::Versions;

use super::Driver;
use super::dialling::parse;
use crate::view::{FoundBy, NodeStatus, NodeView, View};

/// Round-trip changes smaller than this are ignored.
const ROUND_TRIP_NOISE: Duration = Duration::from_micros(500);

/// The parts of the last view that can change without an output from the state machine.
#[derive(Debug, Default)]
pub(super) struct Shown {
    round_trips: BTreeMap<NodeId, Duration>,
    /// Nodes behind a one-way partition. That state ends when their packets stop arriving.
    one_way: BTreeSet<NodeId>,
}

impl Shown {
    /// Whether the last view is outdated.
    pub(super) fn is_outdated(&self, now: Time, machine: &MeshNode<ConnectionId>) -> bool {
        !self.one_way.iter().all(|node| machine.membership().is_one_way(now, *node))
    }

    /// Whether a measured round trip differs significantly from the one in the view. Round trips
    /// are measured constantly and always vary, and every new view is processed by everything that
    /// selects nodes.
    pub(super) fn is_other_round_trip(&self, node: NodeId, measured: Option<Duration>) -> bool {
        let Some(measured) = measured else { return false };
        let is_like = |shown: &Duration| shown.abs_diff(measured) <= *shown / 4 + ROUND_TRIP_NOISE;
        !self.round_trips.get(&node).is_some_and(is_like)
    }

    fn of(view: &View) -> Self {
        let nodes = view.nodes.values();
        Self {
            round_trips: nodes
                .clone()
                .filter(|node| node.via.is_none())
                .filter_map(|node| Some((node.id, node.rtt?)))
                .collect(),
            one_way: nodes.filter(|node| node.one_way).map(|node| node.id).collect(),
        }
    }
}

impl Driver {
    /// Publishes a new view, if the current one is stale.
    pub(super) fn publish_view(&mut self) {
        if !std::mem::take(&mut self.is_view_stale) {
            return;
        }
        let (now, wall) = (self.now(), self.config.clock.now());
        let mut view = View { nodes: BTreeMap::new() };
        for node in self.machine.everybody() {
            view.nodes.insert(node, self.node_view(now, node));
        }
        self.mark_bridges(&mut view);
        self.shown = Shown::of(&view);
        self.read_labels(wall, &mut view);
        self.bind(&mut view);
        self.view.send_replace(Arc::new(view));
    }

    fn node_view(&self, now: Time, id: NodeId) -> NodeView {
        let (machine, is_self) = (&self.machine, id == self.node);
        let remote = machine.remote_member(id);
        let known = machine.membership().node(id);
        let said = machine.statements(id);
        let mut about = said.map(|said| said.about.about.clone()).unwrap_or_default();
        if remote.is_some() {
            about.labels.clone_from(machine.labels(id));
        }
        let runs = machine.runs(id).cloned().unwrap_or_default();
        let mut addresses =
            if is_self { self.reachable_at() } else { parse(&machine.addresses().addresses(id)) };
        if let Some(remote) = remote.filter(|_| addresses.is_empty()) {
            addresses = parse(remote.addresses());
        }
        NodeView {
            backlog: Default::default(),
            last_contact: None,
            id,
            name: None,
            is_self,
            cell: match remote {
                Some(remote) => remote.cell().clone(),
                None => self.cell_directory.of(id),
            },
            from_summary: remote.is_some(),
            bridge: false,
            status: machine.status(id).unwrap_or(NodeStatus::Unreachable),
            connected: !is_self && machine.is_connected(id),
            via: machine.via(id),
            one_way: machine.membership().is_one_way(now, id),
            duplicate_key: self.duplicates.contains(id),
            sees: if is_self {
                Some(Arc::new(machine.report(now)))
            } else {
                known.and_then(|known| known.report().cloned())
            },
            addresses,
            reads: VERSION,
            found_by: match (is_self, known) {
                (true, _) => FoundBy::Itself,
                (false, Some(_)) => found_by(machine.addresses().found_by(&DialTarget::Node(id))),
                (false, None) => FoundBy::Summary,
            },
            rtt: machine.round_trip(id),
            about,
            runs,
            load: said.and_then(|said| said.load.as_deref().cloned()).unwrap_or_default(),
            audit: said.and_then(|said| said.audit.as_deref().cloned()),
        }
    }

    /// Marks the bridge nodes: this cell's from the plan, other cells' by rank.
    fn mark_bridges(&self, view: &mut View) {
        let mut bridges = self.machine.cell_plan().bridges.clone();
        let mut others = BTreeMap::<_, Vec<NodeId>>::new();
        for node in view.nodes.values().filter(|node| node.from_summary) {
            others.entry(node.cell.clone()).or_default().push(node.id);
        }
        for (cell, nodes) in others {
            bridges.extend(ranked(&cell, nodes).into_iter().take(CellConfig::default().bridges));
        }
        for bridge in bridges {
            if let Some(node) = view.nodes.get_mut(&bridge) {
                node.bridge = true;
            }
        }
    }

    /// Extracts each node's name and protocol version from its labels, and saves the versions.
    fn read_labels(&self, wall: UnixMillis, view: &mut View) {
        let mut said = Vec::new();
        for node in view.nodes.values_mut() {
            node.name = names::take(&mut node.about.labels);
            let has_spoken = node.from_summary || !node.about.version.is_empty();
            let reads = Versions::take(&mut node.about.labels).or(has_spoken.then_some(VERSION));
            said.extend(reads.map(|reads| (node.id, reads)));
        }
        self.registry.hear_versions(said, wall);
        // For a node that has not reported since this node started, use its last saved version.
        for node in view.nodes.values_mut() {
            node.reads = self.registry.reads(node.id);
        }
    }
}

fn found_by(source: Option<HintSource>) -> FoundBy {
    match source {
        Some(HintSource::Flag) => FoundBy::Join,
        Some(HintSource::HostDirectory) => FoundBy::HostDirectory,
        Some(HintSource::Mdns) => FoundBy::Mdns,
        Some(HintSource::InboundHandshake) => FoundBy::InboundHandshake,
        Some(HintSource::Remembered) => FoundBy::Remembered,
        _ => FoundBy::Peer,
    }
}
