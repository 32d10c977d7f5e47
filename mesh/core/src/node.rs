//! One node's part in the mesh: connections, membership, redial, cells and hole punching, joined once.
//!
//! The network (`wattle_mesh_net`) and the simulator drive this same machine. A driver hands in what happens, with the time
//! at which it does; takes out what is to be done with [`Node::poll_output`] after each input; and calls
//! [`Node::handle_timeout`] no later than at [`Node::next_deadline`]. What only a driver can know, the machine asks for through
//! [`Host`] while it decides.
//!
//! The bounds are those of the state machines that it is made of.

mod cells;
mod connections;
mod dialling;
mod hole_punching;
mod liveness;
mod statements;
#[cfg(test)]
mod tests;
mod view;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use rand::Rng;
use wattle_contracts::control::Control;
use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::record::Summary;
use wattle_contracts::trust::UnixMillis;

use super::membership::reach::Report;
use super::membership::{Change, Membership};
use super::redial::Dial;
use super::time::Time;
use cells::RemoteCells;
pub use cells::RemoteMember;
use connections::Connections;
pub use connections::Host;
pub use dialling::Dialled;
use dialling::Dialling;
use hole_punching::HolePunching;
use liveness::Liveness;
pub use statements::Statements;

/// What a node is told when it starts.
#[derive(Debug, Clone)]
pub struct Config {
    /// Its id.
    pub id: NodeId,
    /// The cell that it is in.
    pub cell: CellName,
    /// Between two pings of a connection.
    pub ping_interval: Duration,
    /// Which of several connections to a peer stays is decided after so long.
    pub settle_time: Duration,
    /// Between two times that peers are told which nodes this one knows.
    pub peer_exchange_interval: Duration,
    /// Whether others may be told where this node is seen. One that advertises addresses is reached at those alone.
    pub punches_holes: bool,
}

/// What a node wants done.
#[derive(Debug)]
pub enum Output<C> {
    /// Send this to a connected peer. What is lost is said again in time.
    Send {
        /// The peer.
        to: NodeId,
        /// What it is told.
        message: Control,
    },
    /// Try to connect, and report how that ends.
    Dial(Dial),
    /// Dial a node that dials this one at the same moment. Nothing is reported but a connection.
    DialTogether {
        /// The node.
        node: NodeId,
        /// Where a common neighbour sees it.
        addresses: Vec<String>,
    },
    /// Close a connection.
    Close(C),
    /// Use this connection for what is new to the peer; none if there is none left.
    Use {
        /// The peer.
        peer: NodeId,
        /// The connection.
        connection: Option<C>,
    },
    /// A peer of this node's cell can be talked to from now on: gossip with it at once.
    Greet(NodeId),
    /// Sign this report of who is reached, hand it back ([`Node::handle_statement`]) and gossip it.
    Publish(Report),
    /// Keep these nodes and addresses for the next start.
    Remember(Vec<(NodeId, Vec<String>)>),
    /// Sign this summary of the node's cell, and put it among the records.
    WriteSummary(Summary),
    /// What is known of a node has changed.
    Member(Change),
    /// A node that is not in that cell has written its summary, which is not believed.
    SummaryRefused {
        /// The cell.
        cell: CellName,
        /// Who wrote it.
        writer: NodeId,
    },
    /// Records are exchanged with others than before ([`Node::record_peers`]).
    RecordPeers,
    /// Something that others go by may be different: who is there, what they say, and how they are reached.
    Changed,
}

/// How a node is reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Route<C> {
    /// The connection that leads there.
    pub connection: C,
    /// Whether the peer at its other end is asked to pass on what is for the node.
    pub is_relayed: bool,
}

/// The machine. `C` is what its driver calls a connection.
#[derive(Debug)]
pub struct Node<C> {
    config: Config,
    out: VecDeque<Output<C>>,
    connections: Connections<C>,
    dialling: Dialling,
    membership: Membership,
    liveness: Liveness,
    cells: RemoteCells,
    hole_punching: HolePunching,
    /// Through whom nodes of this cell are reached that this node does not reach by itself.
    detours: BTreeMap<NodeId, NodeId>,
    /// Through whom nodes of other cells are, where there is no connection.
    gateways: Arc<BTreeMap<NodeId, NodeId>>,
    has_changed: bool,
}

impl<C: Copy + Ord> Node<C> {
    /// A node that starts now, and knows these from before.
    pub fn new(config: Config, now: Time, remembered: &[(NodeId, Vec<String>)]) -> Self {
        let known = remembered.iter().map(|(node, _)| *node);
        let membership = Membership::new(config.id, Default::default(), now, known);
        Self {
            out: VecDeque::new(),
            connections: Connections::default(),
            dialling: Dialling::new(&config, now, remembered),
            membership,
            liveness: Liveness::new(config.ping_interval),
            cells: RemoteCells::new(config.id, config.cell.clone(), now),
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

    /// What is to be done next, if there is anything.
    pub fn poll_output(&mut self) -> Option<Output<C>> {
        if self.out.is_empty() && std::mem::take(&mut self.has_changed) {
            self.update_routes();
            self.remember();
            self.out.push_back(Output::Changed);
        }
        self.out.pop_front()
    }

    /// Does what is due by the clock.
    pub fn handle_timeout(
        &mut self,
        now: Time,
        wall: UnixMillis,
        rng: &mut impl Rng,
        host: &impl Host<C>,
    ) {
        self.close_superfluous(now, host);
        self.update_cells(now, wall, host);
        self.dial_due(now, rng);
        self.exchange_peers(now);
        self.check_liveness(now, rng);
        self.find_rendezvous(now, rng);
    }

    /// Whether [`Node::poll_output`] has anything.
    pub fn has_output(&self) -> bool {
        self.has_changed || !self.out.is_empty()
    }

    /// Before this, [`Node::handle_timeout`] would find nothing to do, as long as nothing happens.
    pub fn next_deadline(&self) -> Time {
        let others = self.cells.wake_at().min(self.hole_punching.wake_at());
        let own = self.dialling.wake_at().min(self.liveness.wake_at());
        self.connections.wake_at().min(own).min(others)
    }

    /// Everything that is known of the members of this node's cell, and of connected ones.
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Through whom calls to `node` go, where this node does not reach it by itself.
    pub fn via(&self, node: NodeId) -> Option<NodeId> {
        let gateway = || self.gateways.get(&node).filter(|_| !self.is_connected(node));
        self.detours.get(&node).or_else(gateway).copied()
    }

    /// How to reach a node now: around, where a way around is known, else over its connection.
    pub fn route(&self, node: NodeId) -> Option<Route<C>> {
        let relay = self.via(node).and_then(|relay| self.connection(relay));
        let relayed = relay.map(|connection| Route { connection, is_relayed: true });
        relayed.or_else(|| Some(Route { connection: self.connection(node)?, is_relayed: false }))
    }

    /// All nodes that are reached through others, each with through whom.
    pub fn routes(&self) -> BTreeMap<NodeId, NodeId> {
        let gateways = self.gateways.iter().filter(|(node, _)| !self.is_connected(**node));
        let gateways = gateways.map(|(node, gateway)| (*node, *gateway));
        gateways.chain(self.detours.iter().map(|(node, relay)| (*node, *relay))).collect()
    }

    /// Whether calls can be sent to it: over a connection, or through another node.
    pub fn is_reachable(&self, node: NodeId) -> bool {
        self.is_connected(node) || self.via(node).is_some()
    }

    /// The round trip to a node, by the way that calls take.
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
