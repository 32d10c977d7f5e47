//! A snapshot of what a node knows about the nodes of its mesh.

mod nodes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use libp2p::Multiaddr;
use wattle_contracts::audit::Head;
use wattle_contracts::id::{AppName, CellName, ComponentId, Labels, NodeId};
use wattle_contracts::record::Declaration;
use wattle_contracts::trust::UnixMillis;
use wattle_contracts::wire::VERSION;
use wattle_mesh_core::line::Transport;
use wattle_mesh_core::live_nodes::{LiveNode, LiveNodes};
use wattle_mesh_core::outcomes::FailingHandlers;
use wattle_mesh_core::problems::Conditions;
use wattle_mesh_core::rights::Rights;
use wattle_mesh_core::roster::ClosedSites;
use wattle_mesh_core::routing::{KnownNode, MeshView, RouteCandidate};
use wattle_mesh_core::statement::Backlog;
use wattle_mesh_core::timers::TimerNotes;

use super::statement::{About, Load, Runs};
pub use nodes::NodeViews;
pub use wattle_mesh_core::membership::NodeStatus;
pub use wattle_mesh_core::membership::reach::{ReachReport, Seen};

/// Every known node, this one included.
#[derive(Debug, Clone, Default)]
pub struct View {
    /// The nodes, by id.
    pub nodes: NodeViews,
    /// The members in other cells that left a while ago. They are not among `nodes`.
    pub departed: NodeViews,
    /// Whether this node is in a leaf, and so knows only its own cell and the hubs.
    pub is_partial: bool,
    /// The other cells that are known to be leaves.
    pub leaves: BTreeSet<CellName>,
    /// The known cells that an air gap separates from this node.
    pub across_gap: BTreeSet<CellName>,
    /// Those of them that a line reaches now.
    pub in_port: BTreeSet<CellName>,
    /// The nodes across an air gap that the last summary of their cell lists as running.
    pub up_across_gap: BTreeSet<NodeId>,
}

impl NodeView {
    /// Whether its version is known. Until then, [`Self::reads`] is that of the oldest release.
    pub fn has_known_version(&self) -> bool {
        self.is_self || self.reads > VERSION || self.is_described
    }

    /// Whether calls can be sent to it: directly, or through another node.
    pub fn is_reachable(&self) -> bool {
        self.connected || self.via.is_some()
    }
}

impl KnownNode for &NodeView {
    fn id(&self) -> NodeId {
        self.id
    }

    fn is_reachable(&self) -> bool {
        NodeView::is_reachable(self)
    }

    fn status(&self) -> NodeStatus {
        self.status
    }

    fn labels(&self) -> &Labels {
        &self.about.labels
    }

    fn serves(&self, target: &ComponentId) -> Option<&Declaration> {
        self.runs.components.get(target)
    }

    fn fails(&self, target: &ComponentId) -> Option<&Declaration> {
        self.runs.failing.get(target).map(|failure| &failure.declaration)
    }

    fn candidate(&self, target: &ComponentId) -> RouteCandidate {
        RouteCandidate {
            node: self.id,
            rtt: self.rtt,
            detour: self.via.is_some(),
            in_other_cell: self.from_summary,
            busy: self.load.of(target).calls.into(),
        }
    }
}

impl MeshView for View {
    fn known_nodes(&self) -> impl Iterator<Item = impl KnownNode> {
        self.nodes.values()
    }

    fn known_node(&self, id: NodeId) -> Option<impl KnownNode> {
        self.node(id)
    }

    fn is_out_of_port(&self, id: NodeId) -> bool {
        self.node(id).is_some_and(|it| self.is_across_gap(it) && !self.in_port.contains(&it.cell))
    }
}

impl View {
    /// The entry for `node`.
    pub fn node(&self, node: NodeId) -> Option<&NodeView> {
        self.nodes.get(&node)
    }

    /// This view without the other nodes of `closed` sites, which raise no warning and hold nothing up.
    pub fn without_closed_sites(mut self: Arc<Self>, closed: &ClosedSites) -> Arc<Self> {
        if !closed.is_empty() {
            self.remove(|node| closed.contains(&node.cell));
        }
        self
    }

    /// Removes the other nodes that `rights` revoke. Returns whether there were any.
    pub(super) fn remove_revoked(self: &mut Arc<Self>, rights: &Rights) -> bool {
        self.remove(|node| rights.is_revoked(node.id))
    }

    fn remove(self: &mut Arc<Self>, is_excluded: impl Fn(&NodeView) -> bool) -> bool {
        let is_removed = |node: &NodeView| !node.is_self && is_excluded(node);
        let has_any = self.nodes.values().chain(self.departed.values()).any(is_removed);
        if has_any {
            let view = Arc::make_mut(self);
            view.nodes.0.retain(|_, node| !is_removed(node));
            view.departed.0.retain(|_, node| !is_removed(node));
        }
        has_any
    }

    /// Whether the contact with `node` has ended. That of a node which is just joining has not begun.
    pub fn has_lost(&self, node: NodeId) -> bool {
        let known = self.node(node).or_else(|| self.departed.get(&node));
        known.is_some_and(|known| known.last_contact.is_some())
    }

    /// Whether only bundles tell of `node`.
    pub fn is_offline(&self, node: &NodeView) -> bool {
        self.is_across_gap(node) && !node.connected && !self.in_port.contains(&node.cell)
    }

    /// Whether an air gap lies between this node and `node`, even if a line crosses it now.
    pub fn is_across_gap(&self, node: &NodeView) -> bool {
        self.across_gap.contains(&node.cell)
    }

    /// The nodes other than this one.
    pub fn others(&self) -> impl Iterator<Item = &NodeView> {
        self.nodes.values().filter(|node| !node.is_self)
    }

    /// The nodes that are alive, this one included.
    pub fn alive(&self) -> impl Iterator<Item = &NodeView> {
        self.nodes.values().filter(|node| node.status == NodeStatus::Alive)
    }

    /// The nodes that something may be placed on: those that are alive on this side of any air gap.
    pub fn placeable(&self) -> impl Iterator<Item = &NodeView> {
        self.alive().filter(|node| !self.is_across_gap(node))
    }

    /// The same nodes, in the form that the state machines of the node `me` take.
    pub fn live_nodes(&self, me: NodeId) -> LiveNodes<'_> {
        let nodes = self.placeable().map(|node| LiveNode {
            id: node.id,
            labels: &node.about.labels,
            runs: &node.runs,
            load: Some(&node.load),
            from_summary: node.from_summary,
        });
        LiveNodes::new(me, nodes)
    }

    /// The number of other nodes that this one is connected to.
    pub fn connected(&self) -> usize {
        self.nodes.values().filter(|node| node.connected).count()
    }
}

/// The known state of one node.
#[derive(Debug, Clone)]
pub struct NodeView {
    /// The node.
    pub id: NodeId,
    /// Its self-reported name, which need not be unique.
    pub name: Option<String>,
    /// Whether it is this node itself.
    pub is_self: bool,
    /// The cell that it is in.
    pub cell: CellName,
    /// Whether it is in another cell, and known mostly from that cell's summary.
    pub from_summary: bool,
    /// Whether it is a bridge of its cell.
    pub bridge: bool,
    /// Its status, as seen from this node.
    pub status: NodeStatus,
    /// Whether this node has a connection to it now.
    pub connected: bool,
    /// The transport of that connection.
    pub transport: Option<Transport>,
    /// Whether that connection is metered.
    pub is_metered: bool,
    /// Whether it was started with the setting for metered links.
    pub has_metered_link: bool,
    /// Whether it is in this node's cell, but behind a slow link.
    pub has_slow_link: bool,
    /// The common neighbour that relays calls to it, if it is not directly reachable.
    pub via: Option<NodeId>,
    /// Whether its packets arrive here while it does not receive the replies.
    pub one_way: bool,
    /// Whether another node runs with the same key, because a disk image or a data folder was copied.
    pub duplicate_key: bool,
    /// Its own report of which nodes it reaches.
    pub sees: Option<Arc<ReachReport>>,
    /// Its addresses.
    pub addresses: Vec<Multiaddr>,
    /// The newest protocol version that it reports to support.
    pub reads: u16,
    /// The way in which this node discovered it.
    pub found_by: FoundBy,
    /// The measured round-trip time, if there is a connection.
    pub rtt: Option<Duration>,
    /// Its description of itself. The default until it has published one.
    pub about: About,
    /// Whether that description has arrived. The labels that the mesh binds to it are there earlier.
    pub is_described: bool,
    /// Its report of what it runs and holds.
    pub runs: Runs,
    /// Its reported load.
    pub load: Load,
    /// The durable messages in its outbox, by the app that is to receive them.
    pub backlog: BTreeMap<AppName, Backlog>,
    /// The handlers whose calls fail on it.
    pub failing_handlers: FailingHandlers,
    /// The conditions that it has noticed about itself.
    pub conditions: Conditions,
    /// The time of the last contact, by this node's clock; `None` while it is alive, or if that is unknown.
    pub last_contact: Option<UnixMillis>,
    /// The reported head of its audit log.
    pub audit: Option<Head>,
    /// The notes on its timers, if it is in this cell.
    pub timers: Option<TimerNotes>,
}

/// The way in which a node was discovered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum FoundBy {
    /// It is this node.
    Itself,
    /// Its address was given at startup.
    Join,
    /// In the host-local directory.
    HostDirectory,
    /// By multicast DNS.
    Mdns,
    /// It was remembered from an earlier run.
    Remembered,
    /// Another node reported it.
    Peer,
    /// It connected to this node.
    InboundHandshake,
    /// By the summary of its cell.
    Summary,
}

impl FoundBy {
    /// The name used in output.
    pub fn name(self) -> &'static str {
        match self {
            FoundBy::Itself => "itself",
            FoundBy::Join => "join",
            FoundBy::HostDirectory => "host-directory",
            FoundBy::Mdns => "mdns",
            FoundBy::Remembered => "remembered",
            FoundBy::Peer => "peer",
            FoundBy::InboundHandshake => "knocked",
            FoundBy::Summary => "summary",
        }
    }
}
