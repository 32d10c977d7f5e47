//! Builds the view of all nodes for the layers above.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use libp2p::swarm::ConnectionId;
use wattle_contracts::id::NodeId;
use wattle_contracts::trust::UnixMillis;
use wattle_contracts::wire::VERSION;
use wattle_mesh_core::cells::{listing, metered};
use wattle_mesh_core::line::Transport;
use wattle_mesh_core::membership::clones;
use wattle_mesh_core::node::{MeshNode, RemoteMember};
use wattle_mesh_core::problems::Conditions;
use wattle_mesh_core::redial::{DialTarget, HintSource};
use wattle_mesh_core::time::Time;
use wattle_mesh_core::versions::Versions;
use wattle_mesh_core::{backlog, names, outcomes};

use super::Driver;
use super::dialling::parse;
use crate::view::{FoundBy, NodeStatus, NodeView, NodeViews, View};

/// Round-trip changes smaller than this are ignored.
const ROUND_TRIP_NOISE: Duration = Duration::from_micros(500);

/// Time after which an unchanged entry is rebuilt, since certificates expire and addresses are
/// learned.
const ENTRY_LIFETIME: Duration = Duration::from_secs(60);

/// The inputs of the last view's entries for the nodes of other cells. An entry is reused while its
/// inputs are the same.
pub(super) type RemoteViews = BTreeMap<NodeId, (RemoteInputs, Time)>;

/// The inputs of the entry for a node of another cell.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct RemoteInputs {
    revision: u64,
    status: Option<NodeStatus>,
    line: Option<(Transport, bool)>,
    via: Option<NodeId>,
    rtt: Option<Duration>,
    one_way: bool,
    duplicate_key: bool,
    last_contact: Option<UnixMillis>,
}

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

    /// The round trip in the view, unless `measured` differs significantly.
    fn without_noise(&self, node: NodeId, measured: Duration) -> Duration {
        let shown = self.round_trips.get(&node).copied();
        shown.filter(|_| !self.is_other_round_trip(node, Some(measured))).unwrap_or(measured)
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
        self.duplicates.remote = self.machine.remote_clones();
        let before = Arc::clone(&self.view.borrow());
        let mut remote_views = std::mem::take(&mut self.remote_views);
        let (mut nodes, mut built) = (Vec::<(NodeId, Arc<NodeView>)>::new(), Vec::new());
        let gone: BTreeSet<NodeId> = self.machine.departed().collect();
        let present = self.machine.everybody().filter(|id| !gone.contains(id));
        for id in present.chain(gone.iter().copied()) {
            let remote = self.machine.remote_member(id);
            let inputs = remote.map(|remote| self.remote_inputs(now, id, remote));
            let is_same = remote_views
                .get(&id)
                .is_some_and(|(old, until)| Some(old) == inputs.as_ref() && now < *until);
            let entry = before.nodes.0.get(&id).or_else(|| before.departed.0.get(&id));
            if let Some(entry) = entry.filter(|_| is_same) {
                nodes.push((id, Arc::clone(entry)));
            } else if self.registry.is_member(id, wall) {
                // A node that never connected to this one appears once its membership record arrives.
                built.push(self.node_view(now, id));
                match inputs {
                    Some(inputs) => remote_views.insert(id, (inputs, now.plus(ENTRY_LIFETIME))),
                    None => remote_views.remove(&id),
                };
            }
        }
        self.read_labels(wall, &mut built);
        nodes.extend(built.into_iter().map(|node| (node.id, Arc::new(node))));
        let departed = NodeViews(nodes.extract_if(.., |(id, _)| gone.contains(id)).collect());
        let (nodes, plan) = (NodeViews(nodes.into_iter().collect()), self.machine.cell_plan());
        let across_gap = nodes.values().filter(|node| plan.across_gap.contains(&node.cell));
        let was_up =
            |id: &NodeId| self.machine.remote_member(*id).is_some_and(RemoteMember::was_up);
        let view = View {
            up_across_gap: across_gap.map(|node| node.id).filter(was_up).collect(),
            nodes,
            departed,
            is_partial: plan.is_leaf,
            leaves: plan.leaves.clone(),
            across_gap: plan.across_gap.clone(),
            in_port: plan.in_port.clone(),
        };
        self.remote_views = remote_views;
        self.shown = Shown::of(&view);
        self.view.send_modify(|published| {
            *published = Arc::new(view);
            // The rights are read under the view's lock. A revocation that they lack has yet to take that lock.
            published.remove_revoked(&self.registry.rights());
        });
        self.publish_split_cells();
    }

    fn remote_inputs(&self, now: Time, id: NodeId, remote: &RemoteMember) -> RemoteInputs {
        let machine = &self.machine;
        RemoteInputs {
            revision: remote.revision(),
            status: machine.status(id),
            line: self.line_to(id),
            via: machine.via(id),
            rtt: machine.round_trip(id).map(|rtt| self.shown.without_noise(id, rtt)),
            one_way: machine.membership().is_one_way(now, id),
            duplicate_key: self.duplicates.contains(id),
            last_contact: machine.last_contact(id),
        }
    }

    /// The transport of the connection to a node, and whether that is metered.
    fn line_to(&self, id: NodeId) -> Option<(Transport, bool)> {
        let line = &self.connections.get(&self.machine.connection(id)?)?.line;
        Some((line.transport(), line.is_metered()))
    }

    fn node_view(&self, now: Time, id: NodeId) -> NodeView {
        let (machine, is_self) = (&self.machine, id == self.node);
        let (remote, line) = (machine.remote_member(id), self.line_to(id));
        let known = machine.membership().node(id);
        let said = machine.statements(id);
        let status = machine.status(id).unwrap_or(NodeStatus::Unreachable);
        // After a restart, only the summary of this cell remembers a neighbour that is down.
        let is_silent = remote.is_none() && said.is_none() && status == NodeStatus::Unreachable;
        let neighbour = is_silent.then(|| machine.listed_neighbour(id)).flatten();
        let listed = remote.and_then(RemoteMember::member).or(neighbour.as_ref());
        let (about, runs) = match (listed, said) {
            (Some(listed), _) => (listing::about(listed), listing::runs(listed)),
            (None, Some(said)) => (said.about.about.clone(), said.runs.clone()),
            (None, None) => Default::default(),
        };
        let mut addresses =
            if is_self { self.reachable_at() } else { parse(&machine.addresses().addresses(id)) };
        if let Some(listed) = listed.filter(|_| addresses.is_empty()) {
            addresses = parse(&listing::addresses(listed));
        }
        NodeView {
            id,
            name: None,
            is_self,
            cell: match remote {
                Some(remote) => remote.cell().clone(),
                None => self.cell_directory.of(id),
            },
            from_summary: remote.is_some(),
            bridge: match remote {
                Some(remote) => remote.is_bridge(),
                None => machine.cell_plan().bridges.contains(&id),
            },
            status,
            connected: !is_self && machine.is_connected(id),
            transport: line.map(|(transport, _)| transport),
            is_metered: line.is_some_and(|(_, is_metered)| is_metered),
            has_metered_link: false,
            has_slow_link: self.slow_links.links.is_slow(id),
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
            is_described: false,
            runs,
            load: said.and_then(|said| said.load.as_deref().cloned()).unwrap_or_default(),
            backlog: BTreeMap::new(),
            failing_handlers: BTreeMap::new(),
            conditions: Conditions::default(),
            last_contact: machine.last_contact(id),
            audit: said.and_then(|said| said.audit.as_deref().cloned()),
            timers: said.and_then(|said| said.timers.clone()),
        }
    }

    /// Extracts each node's name, backlog and protocol version from its labels, and saves the versions.
    fn read_labels(&self, wall: UnixMillis, nodes: &mut [NodeView]) {
        let mut said = Vec::new();
        let rights = self.registry.rights();
        for node in nodes.iter_mut() {
            let labels = &mut node.about.labels;
            let mut descriptions = self.registry.descriptions();
            descriptions.hear(node.id, labels);
            descriptions.hear_of_absent(labels, |absent| rights.is_on_roster(absent));
            let last_name = descriptions.get(node.id).and_then(|it| it.name.clone());
            drop(descriptions);

            // A summary may list a new node before that has described itself.
            let has_spoken = !labels.is_empty() || !node.about.version.is_empty();
            // A live neighbour is about to describe itself.
            let is_awaited =
                node.status == NodeStatus::Alive && node.cell == *self.cell_directory.own();
            node.name = names::take(labels).or(last_name.filter(|_| !is_awaited));
            node.failing_handlers = outcomes::take(labels);
            node.conditions = Conditions::take(labels);
            node.backlog = backlog::take(labels);
            node.has_metered_link = metered::take(labels);
            listing::remove_details(labels);
            clones::remove(labels);
            let reads = Versions::take(labels).or(has_spoken.then_some(VERSION));
            said.extend(reads.map(|reads| (node.id, reads)));
            node.is_described = !labels.is_empty() || !node.about.version.is_empty();
            self.bind(node);
        }
        self.registry.hear_versions(said, wall);
        // For a node that has not reported since this node started, use its last saved version.
        for node in nodes {
            node.reads =
                if node.is_self { self.registry.own_reads() } else { self.registry.reads(node.id) };
        }
    }

    fn publish_split_cells(&self) {
        let cells: Vec<_> = self.machine.split_cells().collect();
        let before = self.split_cells.send_replace(cells.clone());
        for split in cells.iter().filter(|split| !before.contains(split)) {
            let [one, other] = split.writers;
            tracing::warn!(
                cell = %split.cell, %one, %other,
                "two nodes of another site don't reach each other; if they are in different \
                 places, give each place its own label `cell`"
            );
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
