//! The table of connected peers. The driver writes it, and all other tasks read it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use wattle_contracts::control::Control;
use wattle_contracts::id::NodeId;
use wattle_mesh_core::rights::Rights;
use wattle_mesh_core::routing::relay::may_relay;

use super::calls::PeerLink;
use super::gossip::synthetic;
use super::line::Line;
use super::metrics::Metrics;

/// The connection to a peer that new traffic uses.
#[derive(Debug, Clone)]
pub(super) struct Peer {
    pub(super) link: Arc<PeerLink>,
    pub(super) line: Arc<Line>,
    pub(super) control: mpsc::Sender<Control>,
    /// Whether it is in this node's cell.
    pub(super) near: bool,
}

/// All connected peers.
#[derive(Debug)]
pub(super) struct Peers {
    table: RwLock<Table>,
    changes: watch::Sender<u64>,
    metrics: Arc<Metrics>,
}

#[derive(Debug, Default)]
struct Table {
    peers: BTreeMap<NodeId, Peer>,
    gossip: BTreeMap<SocketAddr, NodeId>,
    /// Nodes with a pending dial.
    dialling: BTreeSet<NodeId>,
    /// The relay for each node that is not directly reachable.
    detours: BTreeMap<NodeId, NodeId>,
    /// Nodes of other cells, which are connected on demand. The flag is set if a caller has needed
    /// the node since the driver last checked.
    far: BTreeMap<NodeId, AtomicBool>,
    /// Nodes of other cells with which records are exchanged.
    remote_peers: BTreeSet<NodeId>,
}

/// The route to a node.
#[derive(Debug)]
pub(super) enum PeerRoute {
    /// Over a direct connection.
    Direct(Arc<PeerLink>),
    /// Over the connection to a relay.
    Through(Arc<PeerLink>),
}

impl Table {
    fn want(&self, node: NodeId) {
        if let Some(called) = self.far.get(&node) {
            called.store(true, Ordering::Relaxed);
        }
    }

    fn route(&self, node: NodeId) -> Option<PeerRoute> {
        let link = |node| self.peers.get(&node).map(|peer| peer.link.clone());
        // Usually there are no relayed routes.
        if !self.detours.is_empty()
            && let Some(link) = self.detours.get(&node).and_then(|relay| link(*relay))
        {
            return Some(PeerRoute::Through(link));
        }
        link(node).map(PeerRoute::Direct)
    }
}

impl Peers {
    pub(super) fn new(metrics: Arc<Metrics>) -> Self {
        Self { table: RwLock::default(), changes: watch::channel(0).0, metrics }
    }

    pub(super) fn link(&self, node: NodeId) -> Option<Arc<PeerLink>> {
        self.read().peers.get(&node).map(|peer| peer.link.clone())
    }

    /// The line of the connection to `node` that new traffic uses.
    pub(super) fn line(&self, node: NodeId) -> Option<Arc<Line>> {
        self.read().peers.get(&node).map(|peer| peer.line.clone())
    }

    /// Whether traffic to `node` leaves over a metered connection.
    pub(super) fn is_metered(&self, node: NodeId) -> bool {
        match self.route(node) {
            Some(PeerRoute::Direct(link) | PeerRoute::Through(link)) => link.line.is_metered(),
            None => false,
        }
    }

    /// The current route to `node`.
    pub(super) fn route(&self, node: NodeId) -> Option<PeerRoute> {
        self.read().route(node)
    }

    /// The route for an outgoing call. A call to another cell also requests a direct connection.
    pub(super) fn route_for_call(&self, node: NodeId) -> Option<PeerRoute> {
        let table = self.read();
        // Usually there is only one cell.
        if !table.far.is_empty() {
            table.want(node);
        }
        table.route(node)
    }

    /// `route`, unless its relay may not carry a call from `origin` to `node`. It is then replaced with a direct connection,
    /// or with a central relay.
    pub(super) fn trusted(
        &self,
        route: PeerRoute,
        rights: &Rights,
        [origin, node]: [NodeId; 2],
    ) -> Option<PeerRoute> {
        let PeerRoute::Through(link) = &route else { return Some(route) };
        if may_relay(rights, link.peer(), [origin, node]) {
            return Some(route);
        }

        let table = self.read();
        table.want(node);
        if let Some(peer) = table.peers.get(&node) {
            return Some(PeerRoute::Direct(peer.link.clone()));
        }
        let central = table.peers.iter().find(|(id, peer)| !peer.near && rights.is_central(**id));
        central.map(|(_, peer)| PeerRoute::Through(peer.link.clone()))
    }

    /// A connection to `node`, if one comes up within `patience`.
    pub(super) async fn link_soon(
        &self,
        node: NodeId,
        patience: Duration,
    ) -> Option<Arc<PeerLink>> {
        let look = || {
            self.read().want(node);
            self.link(node)
        };
        self.wait_for_peer(node, patience, look).await
    }

    /// Whether a connection to `node` may be established shortly.
    fn may_connect(&self, node: NodeId) -> bool {
        let table = self.read();
        table.dialling.contains(&node) || table.far.contains_key(&node)
    }

    /// Like [`Peers::route`], but waits up to `patience` for a pending dial.
    pub(super) async fn route_soon(&self, node: NodeId, patience: Duration) -> Option<PeerRoute> {
        self.wait_for_peer(node, patience, || self.route(node)).await
    }

    /// Waits until `look` returns a value, for as long as a connection to `node` may still be established.
    async fn wait_for_peer<T>(
        &self,
        node: NodeId,
        patience: Duration,
        look: impl Fn() -> Option<T>,
    ) -> Option<T> {
        let mut changes = self.changes.subscribe();
        let wait = async {
            loop {
                changes.borrow_and_update();
                if let Some(found) = look() {
                    return Some(found);
                }
                if !self.may_connect(node) || changes.changed().await.is_err() {
                    return None;
                }
            }
        };
        tokio::time::timeout(patience, wait).await.ok().flatten()
    }

    /// Changes whenever a peer connects or disconnects.
    pub(super) fn watch(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// The number of changes so far.
    pub(super) fn changes(&self) -> u64 {
        *self.changes.borrow()
    }

    /// The connected peers.
    pub(super) fn connected(&self) -> Vec<NodeId> {
        self.read().peers.keys().copied().collect()
    }

    /// The peers in this node's cell.
    pub(super) fn near(&self) -> Vec<NodeId> {
        self.read().peers.iter().filter(|(_, peer)| peer.near).map(|(node, _)| *node).collect()
    }

    /// The peers with which records are exchanged, each with whether it is in this node's cell.
    pub(super) fn for_records(&self) -> BTreeSet<(NodeId, bool)> {
        let table = self.read();
        let all = table.peers.iter().map(|(node, peer)| (*node, peer.near));
        all.filter(|(node, near)| *near || table.remote_peers.contains(node)).collect()
    }

    /// The nodes of other cells that callers have needed since the last call.
    pub(super) fn take_called(&self) -> Vec<NodeId> {
        let table = self.read();
        let called = table.far.iter().filter(|(_, called)| called.swap(false, Ordering::Relaxed));
        called.map(|(node, _)| *node).collect()
    }

    /// Sets the nodes of other cells, and the subset with which records are exchanged.
    pub(super) fn set_far(&self, far: &BTreeSet<NodeId>, remote_peers: &BTreeSet<NodeId>) {
        let table = self.read();
        if table.far.keys().eq(far) && table.remote_peers == *remote_peers {
            return;
        }
        drop(table);
        let mut table = self.table.write().unwrap_or_else(PoisonError::into_inner);
        table.far.retain(|node, _| far.contains(node));
        for node in far {
            table.far.entry(*node).or_default();
        }
        table.remote_peers.clone_from(remote_peers);
        drop(table);
        self.changed();
    }

    /// The connected node that gossip knows under this address.
    pub(super) fn by_gossip_address(&self, address: SocketAddr) -> Option<NodeId> {
        self.read().gossip.get(&address).copied()
    }

    /// Puts a message into the peer's queue. False if it is not connected or its queue is full.
    pub(super) fn tell(&self, node: NodeId, message: Control) -> bool {
        let queue = self.read().peers.get(&node).map(|peer| peer.control.clone());
        let told = queue.map(|queue| queue.try_send(message).is_ok());
        if told == Some(false) {
            self.metrics.control_dropped.one();
        }
        told.unwrap_or(false)
    }

    /// Sets the connection for new traffic to `node`. `None` if there is none left.
    pub(super) fn set(&self, node: NodeId, peer: Option<Peer>) {
        let mut table = self.table.write().unwrap_or_else(PoisonError::into_inner);
        match peer {
            Some(peer) => {
                if peer.near {
                    table.gossip.insert(synthetic(node), node);
                } else {
                    table.gossip.remove(&synthetic(node));
                }
                table.peers.insert(node, peer);
            }
            None => {
                table.peers.remove(&node);
                table.gossip.remove(&synthetic(node));
            }
        }
        drop(table);
        self.changed();
    }

    /// Sets the relayed routes, as a map from target to relay. They take precedence over direct connections.
    pub(super) fn set_detours(&self, detours: BTreeMap<NodeId, NodeId>) {
        if self.read().detours == detours {
            return;
        }
        self.table.write().unwrap_or_else(PoisonError::into_inner).detours = detours;
        self.changed();
    }

    pub(super) fn set_dialling(&self, node: NodeId, dialling: bool) {
        let mut table = self.table.write().unwrap_or_else(PoisonError::into_inner);
        if dialling {
            table.dialling.insert(node);
        } else {
            table.dialling.remove(&node);
        }
        drop(table);
        self.changed();
    }

    /// Removes all peers.
    pub(super) fn clear(&self) {
        *self.table.write().unwrap_or_else(PoisonError::into_inner) = Table::default();
        self.changed();
    }

    fn changed(&self) {
        self.changes.send_modify(|count| *count = count.wrapping_add(1));
    }

    fn read(&self) -> RwLockReadGuard<'_, Table> {
        self.table.read().unwrap_or_else(PoisonError::into_inner)
    }
}
