//! One node's state machine, which combines connections, membership, redial, cells and hole
//! punching.
//!
//! The network (`wattle_mesh_net`) and the simulator drive this same machine. A driver passes in
//! each event with its time, drains [`MeshNode::poll_output`] after each input, and calls
//! [`MeshNode::handle_timeout`] no later than at [`MeshNode::next_deadline`]. The machine queries [`Host`]
//! for facts that only the driver knows.
//!
//! Its bounds are those of the state machines that it contains.

mod cells;
mod connections;
mod contact;
mod dialling;
mod fallback;
mod gossip;
mod hole_punching;
mod keepalive;
mod liveness;
mod metered;
mod offline;
mod own_summary;
mod remote_members;
mod roles;
mod statements;
#[cfg(test)]
mod tests;
mod view;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use rand::Rng;
use wattle_contracts::control::{Control, Probe};
use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::record::Summary;
use wattle_contracts::trust::UnixMillis;

use super::keepalive::{Config as KeepAliveConfig, KeepAlive};
use super::line::Transport;
use super::local_health::{self, LocalHealth};
use super::membership::contacts::Contacts;
use super::membership::reach::ReachReport;
use super::membership::{Membership, MembershipChange};
use super::redial::Dial;
use super::time::Time;
use cells::RemoteCells;
use connections::Connections;
pub use connections::Host;
pub use dialling::Dialled;
use dialling::Dialling;
use fallback::Fallback;
use gossip::Gossip;
pub use gossip::MAX_PUSHED;
use hole_punching::HolePunching;
use liveness::Liveness;
use metered::Outages;
use own_summary::OwnSummary;
pub use remote_members::{RemoteMember, SplitCell};
use roles::Roles;
pub use statements::Statements;

/// The configuration of a node.
#[derive(Debug, Clone)]
pub struct Config {
    /// Its id.
    pub id: NodeId,
    /// The cell that it is in.
    pub cell: CellName,
    /// The timing of keep-alives.
    pub keep_alive: KeepAliveConfig,
    /// Time after which it is decided which of several connections to a peer stays.
    pub settle_time: Duration,
    /// Interval at which peers are sent the nodes that this one knows.
    pub peer_exchange_interval: Duration,
    /// Whether this node's observed address may be given to others. A node that advertises
    /// addresses is reached only at those.
    pub punches_holes: bool,
}

/// An action for the driver.
#[derive(Debug)]
pub enum Output<C> {
    /// Send a message to a connected peer. A lost message is repeated later.
    Send {
        /// The peer.
        to: NodeId,
        /// The message.
        message: Control,
    },
    /// Send a keep-alive, or the response to a probe, on this connection.
    Probe {
        /// The connection.
        connection: C,
        /// The message.
        probe: Probe,
    },
    /// Try to connect over QUIC, and report how that ends.
    Dial(Dial),
    /// Try to connect over this transport, even if there is a connection. Report a failure with
    /// [`MeshNode::handle_dial_over_failed`].
    DialOver(Transport, Dial),
    /// Dial a node that dials this one at the same moment. Report only a successful connection.
    DialTogether {
        /// The node.
        node: NodeId,
        /// Its addresses, as a common neighbour observes them.
        addresses: Vec<String>,
    },
    /// Close a connection.
    Close(C),
    /// Close a connection that no longer responds, and report it as disconnected at once.
    TimedOut(C),
    /// Use this connection for new traffic to the peer; `None` if no connection is left.
    Use {
        /// The peer.
        peer: NodeId,
        /// The connection.
        connection: Option<C>,
    },
    /// Start a chitchat exchange with this peer of the node's cell.
    Gossip(NodeId),
    /// Sign this reachability report, hand it back ([`MeshNode::handle_statement`]) and gossip it.
    Publish(ReachReport),
    /// Keep these nodes and addresses for the next start.
    Remember(Vec<(NodeId, Vec<String>)>),
    /// Sign this summary of the node's cell, and put it among the records.
    WriteSummary(Summary),
    /// A node's status or statements have changed.
    Member(MembershipChange),
    /// A cell's summary was rejected, because its writer is not in that cell.
    SummaryRefused {
        /// The cell.
        cell: CellName,
        /// The node that wrote it.
        writer: NodeId,
    },
    /// The peers with which records are exchanged have changed ([`MeshNode::record_peers`]).
    RecordPeers,
    /// The view of the mesh may have changed: its nodes, their statements or the routes to them.
    Changed,
}

/// The route to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Route<C> {
    /// The connection that leads there.
    pub connection: C,
    /// Whether the peer at the other end has to relay the traffic to the node.
    pub is_relayed: bool,
}

/// The state machine. `C` is the driver's id of a connection.
#[derive(Debug)]
pub struct MeshNode<C> {
    config: Config,
    out: VecDeque<Output<C>>,
    connections: Connections<C>,
    dialling: Dialling,
    outages: Outages,
    fallback: Fallback,
    membership: Membership,
    keepalive: KeepAlive<C>,
    liveness: Liveness,
    health: LocalHealth,
    /// `None` until [`MeshNode::start_gossip`].
    gossip: Option<Gossip>,
    cells: RemoteCells,
    own_summary: OwnSummary,
    contacts: Contacts,
    /// The nodes whose status may have changed since the contacts were updated.
    unobserved: BTreeSet<NodeId>,
    /// The wall clock at the last timeout.
    wall: UnixMillis,
    roles: Roles,
    hole_punching: HolePunching,
    /// The relay for each node of this cell that is not reached directly.
    detours: BTreeMap<NodeId, NodeId>,
    /// The relay for each node of another cell, used while there is no connection to it.
    gateways: Arc<BTreeMap<NodeId, NodeId>>,
    has_changed: bool,
}

impl<C: Copy + Ord> MeshNode<C> {
    /// A node that starts at `now`, with the peers that it has `remembered` from earlier runs.
    pub fn new(config: Config, now: Time, remembered: &[(NodeId, Vec<String>)]) -> Self {
        let known = remembered.iter().map(|(node, _)| *node);
        let membership = Membership::new(config.id, Default::default(), now, known);
        Self {
            out: VecDeque::new(),
            connections: Connections::default(),
            dialling: Dialling::new(&config, now, remembered),
            fallback: Fallback::default(),
            outages: Outages::default(),
            membership,
            gossip: None,
            keepalive: KeepAlive::new(config.keep_alive),
            liveness: Liveness::new(),
            health: LocalHealth::default(),
            cells: RemoteCells::new(config.id, config.cell.clone()),
            own_summary: OwnSummary::new(config.id, now),
            contacts: Contacts::default(),
            unobserved: BTreeSet::new(),
            wall: UnixMillis(0),
            roles: Roles::default(),
            hole_punching: HolePunching::default(),
            detours: BTreeMap::new(),
            gateways: Arc::default(),
            has_changed: true,
            config,
        }
    }

    /// This node.
    pub fn id(&self) -> NodeId {
        self.config.id
    }

    /// Returns the next action, if there is one.
    pub fn poll_output(&mut self) -> Option<Output<C>> {
        if self.out.is_empty() && std::mem::take(&mut self.has_changed) {
            self.update_routes();
            self.observe_contacts();
            self.remember();
            self.out.push_back(Output::Changed);
        }
        self.out.pop_front()
    }

    /// Handles the delay with which the driver's timer has fired, even if that is zero. Call it before
    /// [`MeshNode::handle_timeout`].
    ///
    /// Responses may have been waiting in the sockets for that long, so it is nobody's silence.
    pub fn handle_late(&mut self, now: Time, by: Duration) {
        self.health.record(now, by);
        self.dialling.late(by);
        self.keepalive.postpone(by, self.health);
        self.liveness.postpone(by, self.health);

        // These timeouts are not worth a pass over all nodes at each tick.
        if by > local_health::TOLERANCE {
            self.connections.postpone(by);
            self.membership.postpone(by);
            self.gossip.iter_mut().for_each(|gossip| gossip.postpone(by));
        }
    }

    /// Does the work that is due at `now`.
    pub fn handle_timeout(
        &mut self,
        now: Time,
        wall: UnixMillis,
        rng: &mut impl Rng,
        host: &impl Host<C>,
    ) {
        self.wall = wall;
        self.close_superfluous(now, host);
        self.update_cells(now, wall, rng, host);
        self.dial_due(now, rng);
        self.exchange_peers(now);
        self.keep_alive(now, rng, host);
        self.check_liveness(now, rng);
        self.dial_fallbacks(now, rng);
        self.check_gossip(now, rng);
        self.find_rendezvous(now, rng);
    }

    /// Whether [`MeshNode::poll_output`] has anything.
    pub fn has_output(&self) -> bool {
        self.has_changed || !self.out.is_empty()
    }

    /// The next time at which [`MeshNode::handle_timeout`] has work, unless an input arrives first.
    pub fn next_deadline(&self) -> Time {
        let gossip = self.gossip.as_ref().map_or(Time::NEVER, Gossip::wake_at);
        let others = self.cells.wake_at().min(self.hole_punching.wake_at()).min(gossip);
        let own = self.dialling.wake_at().min(self.fallback.wake_at()).min(self.liveness.wake_at());
        self.connections.wake_at().min(self.keepalive.wake_at()).min(own).min(others)
    }

    /// Everything that is known of the members of this node's cell, and of connected ones.
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// The relay for calls to `node`, if it is not reached directly.
    pub fn via(&self, node: NodeId) -> Option<NodeId> {
        let gateway = || self.gateways.get(&node).filter(|_| !self.is_connected(node));
        self.detours.get(&node).or_else(gateway).copied()
    }

    /// The current route to a node: through a relay if one is known, and otherwise over its
    /// connection.
    pub fn route(&self, node: NodeId) -> Option<Route<C>> {
        let relay = self.via(node).and_then(|relay| self.connection(relay));
        let relayed = relay.map(|connection| Route { connection, is_relayed: true });
        relayed.or_else(|| Some(Route { connection: self.connection(node)?, is_relayed: false }))
    }

    /// All nodes that are reached through a relay, each with its relay.
    pub fn routes(&self) -> BTreeMap<NodeId, NodeId> {
        let gateways = self.gateways.iter().filter(|(node, _)| !self.is_connected(**node));
        let gateways = gateways.map(|(node, gateway)| (*node, *gateway));
        gateways.chain(self.detours.iter().map(|(node, relay)| (*node, *relay))).collect()
    }

    /// Whether calls can be sent to it: over a connection, or through another node.
    pub fn is_reachable(&self, node: NodeId) -> bool {
        self.is_connected(node) || self.via(node).is_some()
    }

    /// The round trip to a node, along the route that calls take.
    pub fn round_trip(&self, node: NodeId) -> Option<Duration> {
        match self.via(node) {
            Some(relay) => self.membership.round_trip_through(relay, node),
            None => self.membership.node(node)?.round_trip(),
        }
    }

    fn update_routes(&mut self) {
        self.detours = self.membership.detours();
        self.gateways = Arc::clone(self.cells.gateways());
    }

    fn send(&mut self, to: NodeId, message: Control) {
        self.out.push_back(Output::Send { to, message });
    }
}
