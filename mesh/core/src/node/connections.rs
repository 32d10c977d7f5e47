//! The open connections, and the choice among several to one peer.
//!
//! A peer that is busy is silent on all transports, so silence alone never moves traffic to TCP. A QUIC connection counts as
//! blocked only if the peer has responded over TCP, and QUIC has stayed silent for [`BLOCKED_AFTER`] since.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::Rng;
use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::trust::UnixMillis;

use super::{Dialled, MeshNode, Output};
use crate::cells::CellPlan;
use crate::keepalive::ONE_WAY;
use crate::line::Transport;
use crate::membership::Evidence;
use crate::redial::{DialTarget, DuplicateConnection, by_preference, superfluous};
use crate::time::Time;

/// Time to wait for the last responses of a peer that has said goodbye.
const LAST_ANSWERS_TIMEOUT: Duration = Duration::from_secs(2);

/// Time after a drain request in which calls may still arrive that the peer sent before it read the
/// request.
const DRAIN_DELAY: Duration = Duration::from_secs(1);

/// Time after which a draining connection is closed even if calls are still in flight.
const MAX_DRAIN_TIME: Duration = Duration::from_secs(30);

/// The same for a TCP connection that gives way to QUIC. It works, so long calls may finish on it.
const MAX_TCP_DRAIN_TIME: Duration = Duration::from_secs(3600);

/// Extra wait of the node with the higher id before it drains a connection. If the two nodes
/// consider different connections superfluous, it has learned the other's choice by then, and
/// follows it.
const FOLLOW_DELAY: Duration = Duration::from_millis(500);

/// Time for which QUIC may lag behind TCP on a local network. It covers a delayed acknowledgement.
const BLOCKED_AFTER: Duration = Duration::from_millis(50);

/// The facts that only the driver knows, and the operations on its connections.
pub trait Host<C> {
    /// Whether no call is under way on a connection.
    fn is_idle(&self, connection: C) -> bool;

    /// Whether calls can still begin on it.
    fn accepts_calls(&self, connection: C) -> bool;

    /// Asks the peer to make no more calls on it.
    fn ask_to_drain(&self, connection: C);

    /// Stops this node from beginning new calls on it.
    fn stop_calls(&self, connection: C);

    /// Stops new calls on it if none is in flight. Returns whether it was idle.
    fn close_if_idle(&self, connection: C) -> bool;

    /// Whether a node belongs to the mesh, as far as this one can tell.
    fn is_member(&self, node: NodeId) -> bool;

    /// Whether a node was admitted and is not revoked, although its certificate may have expired.
    fn is_on_roster(&self, _: NodeId) -> bool {
        false
    }

    /// Whether other nodes accept records from this node.
    fn may_write_records(&self) -> bool;

    /// Whether a node is known to run a release before 0.3.
    fn is_older(&self, _: NodeId) -> bool {
        false
    }

    /// The time at which a node joined the mesh, if that is known. The oldest cells stay hubs.
    fn joined_at(&self, _: NodeId) -> Option<UnixMillis> {
        None
    }
}

/// One connection.
#[derive(Debug)]
struct Connection {
    peer: NodeId,
    /// Whether it is to a node of this one's cell.
    is_near: bool,
    dialler: NodeId,
    transport: Transport,
    /// The peer's observed address.
    remote: String,
    since: Time,
    /// When something was last heard on it.
    heard: Time,
    /// Whether a response is overdue.
    is_stalled: bool,
    /// For QUIC, the time at which the peer first responded over TCP during its present silence.
    outrun: Option<Time>,
    /// Whether that silence has lasted long enough to blame UDP.
    is_blocked: bool,
    /// Whether it is fully set up and can carry traffic.
    is_usable: bool,
    /// The time at which the peer announced that it will close it.
    closing: Option<Time>,
}

/// The connection to a peer that is used for new traffic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Used<C> {
    connection: C,
    is_near: bool,
}

/// All open connections.
#[derive(Debug)]
pub(super) struct Connections<C> {
    all: BTreeMap<C, Connection>,
    /// The keys of `all`, by peer.
    by_peer: BTreeMap<NodeId, BTreeSet<C>>,
    used: BTreeMap<NodeId, Used<C>>,
    /// Whether the peer is about to close one of them.
    has_closing: bool,
    /// The connections that are drained in favour of another, each with the time at which that
    /// began.
    draining: BTreeMap<C, Time>,
}

impl<C> Default for Connections<C> {
    fn default() -> Self {
        Self {
            all: BTreeMap::new(),
            by_peer: BTreeMap::new(),
            used: BTreeMap::new(),
            has_closing: false,
            draining: BTreeMap::new(),
        }
    }
}

impl<C: Copy + Ord> Connections<C> {
    /// The peers with a usable connection.
    pub(super) fn peers(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.used.keys().copied()
    }

    /// Polls continuously while a connection is waiting to be closed.
    pub(super) fn wake_at(&self) -> Time {
        if self.has_closing || !self.draining.is_empty() || self.all.len() > self.used.len() {
            Time::ZERO
        } else {
            Time::NEVER
        }
    }

    /// Whether this node has dialled one of its connections to a peer.
    pub(super) fn has_dialled(&self, peer: NodeId) -> bool {
        self.of(peer).any(|(_, one)| one.dialler != peer)
    }

    /// Whether all connections to a peer are over QUIC, and have stalled.
    pub(super) fn are_all_stalled_quic(&self, peer: NodeId) -> bool {
        let is_stalled = |one: &Connection| one.is_stalled && one.closing.is_none();
        self.of(peer).all(|(_, one)| one.transport == Transport::Quic && is_stalled(one))
    }

    /// The connections to a peer, usable or not.
    pub(super) fn ids(&self, peer: NodeId) -> impl Iterator<Item = C> + '_ {
        self.by_peer.get(&peer).into_iter().flatten().copied()
    }

    /// Whether a connection is over QUIC, and has stalled.
    pub(super) fn is_stalled_quic(&self, id: C) -> bool {
        self.all.get(&id).is_some_and(|one| one.transport == Transport::Quic && one.is_stalled)
    }

    /// Records a sign of life on a connection.
    pub(super) fn heard(&mut self, now: Time, id: C) {
        let Some(one) = self.all.get_mut(&id) else { return };
        one.heard = now;
        one.is_stalled = false;
        one.outrun = None;
        one.is_blocked = false;

        if one.transport == Transport::Tcp && one.is_usable {
            let peer = one.peer;
            self.change_quic(peer, |quic| {
                quic.outrun = quic.outrun.or(quic.is_stalled.then_some(now));
            });
        }
    }

    /// Extends the time that QUIC has to catch up with TCP.
    pub(super) fn postpone(&mut self, by: Duration) {
        for since in self.all.values_mut().filter_map(|one| one.outrun.as_mut()) {
            *since = since.plus(by);
        }
    }

    fn change_quic(&mut self, peer: NodeId, change: impl Fn(&mut Connection)) {
        for id in self.by_peer.get(&peer).into_iter().flatten() {
            if let Some(one) = self.all.get_mut(id).filter(|one| one.transport == Transport::Quic) {
                change(one);
            }
        }
    }

    fn ids_over(&self, peer: NodeId, transport: Transport) -> impl Iterator<Item = C> + '_ {
        self.of(peer).filter(move |(_, one)| one.transport == transport).map(|(id, _)| id)
    }

    fn best_transport(&self, peer: NodeId) -> Option<Transport> {
        self.of(peer).map(|(_, one)| one.transport).min()
    }

    fn of(&self, peer: NodeId) -> impl Iterator<Item = (C, &Connection)> + '_ {
        let ids = self.by_peer.get(&peer).into_iter().flatten();
        ids.filter_map(|id| Some((*id, self.all.get(id)?)))
    }

    fn remove(&mut self, id: C) -> Option<Connection> {
        let one = self.all.remove(&id)?;
        let ids = self.by_peer.get_mut(&one.peer)?;
        ids.remove(&id);
        if ids.is_empty() {
            self.by_peer.remove(&one.peer);
        }
        Some(one)
    }

    /// The connections to a peer, for the decision which one stays.
    fn candidates(&self, peer: NodeId, host: &impl Host<C>) -> Vec<DuplicateConnection<C>> {
        let candidate = |(id, one): (C, &Connection)| DuplicateConnection {
            id,
            dialler: one.dialler,
            transport: one.transport,
            since: one.since,
            heard: one.heard,
            is_stalled: one.is_stalled,
            is_blocked: one.is_blocked,
            is_drained: self.draining.contains_key(&id)
                || (one.is_usable && !host.accepts_calls(id)),
        };
        self.of(peer).map(candidate).collect()
    }

    /// The connection to use for new traffic.
    fn best(
        &self,
        peer: NodeId,
        now: Time,
        grace: Duration,
        host: &impl Host<C>,
    ) -> Option<Used<C>> {
        let all = by_preference(&self.candidates(peer, host), now, grace);
        let usable = || {
            let used = |id: &C| {
                let one = self.all.get(id).filter(|one| one.is_usable && one.closing.is_none())?;
                Some(Used { connection: *id, is_near: one.is_near })
            };
            all.iter().filter_map(used)
        };
        usable().find(|used| host.accepts_calls(used.connection)).or_else(|| usable().next())
    }

    /// Peers to which there is more than one connection.
    fn peers_with_several(&self) -> BTreeSet<NodeId> {
        if self.all.len() <= self.used.len() {
            return BTreeSet::new();
        }
        self.by_peer.iter().filter(|(_, ids)| ids.len() > 1).map(|(peer, _)| *peer).collect()
    }

    /// The closing connections whose peer has sent its last responses, or has timed out.
    fn finished_closing(
        &self,
        now: Time,
        host: &impl Host<C>,
        timeout: impl Fn(NodeId, Duration) -> Duration,
    ) -> Vec<C> {
        if !self.has_closing {
            return Vec::new();
        }
        let is_over = |(id, one): &(&C, &Connection)| {
            let is_late = |since: Time| now >= since.plus(timeout(one.peer, LAST_ANSWERS_TIMEOUT));
            one.closing.is_some_and(|since| host.is_idle(**id) || is_late(since))
        };
        self.all.iter().filter(is_over).map(|(id, _)| *id).collect()
    }

    /// Asks the peer to make no more calls on a connection, once.
    fn drain(&mut self, id: C, now: Time, host: &impl Host<C>) {
        self.draining.entry(id).or_insert_with(|| {
            host.ask_to_drain(id);
            now
        });
    }

    /// The connections that have finished draining: the peer has had time to read the request, and
    /// no call is in flight. This includes the last connection to a peer if the preferred one was
    /// lost, since the peer would never call on it again. A new one is then dialled.
    fn drained(
        &self,
        now: Time,
        host: &impl Host<C>,
        timeout: impl Fn(NodeId, Duration) -> Duration,
    ) -> Vec<C> {
        let is_over = |(id, since): &(&C, &Time)| {
            let one = self.all.get(id);
            let used = one.and_then(|one| self.used.get(&one.peer));
            let is_used = used.is_some_and(|used| used.connection == **id);
            if is_used {
                host.stop_calls(**id);
            }
            let is_replaced = !is_used && one.is_some_and(|one| one.transport == Transport::Tcp);
            let is_past = |base| now >= since.plus(one.map_or(base, |one| timeout(one.peer, base)));
            is_past(if is_replaced { MAX_TCP_DRAIN_TIME } else { MAX_DRAIN_TIME })
                || (is_past(DRAIN_DELAY) && host.close_if_idle(**id))
        };
        self.draining.iter().filter(is_over).map(|(id, _)| *id).collect()
    }
}

impl<C: Copy + Ord> MeshNode<C> {
    /// Handles a new admitted connection to a node that has announced its cell.
    pub fn handle_connected(
        &mut self,
        now: Time,
        connection: C,
        (peer, cell, remote): (NodeId, &CellName, String),
        dialled: Option<Dialled<'_>>,
    ) {
        self.cells.announced(peer, cell);
        let is_first = self.connections.of(peer).next().is_none();
        let transport = Transport::of_address(&remote);
        let one = Connection {
            peer,
            is_near: self.cells.is_near(peer),
            dialler: if dialled.is_some() { self.config.id } else { peer },
            transport,
            remote,
            since: now,
            heard: now,
            is_stalled: false,
            outrun: None,
            is_blocked: false,
            is_usable: false,
            closing: None,
        };
        self.connections.all.insert(connection, one);
        self.connections.by_peer.entry(peer).or_default().insert(connection);
        self.outages.end(&DialTarget::Node(peer));
        dialled.and_then(|one| one.target).into_iter().for_each(|target| self.outages.end(target));
        self.keepalive.watch(now, connection, transport, dialled.is_some());
        self.dialling.connected(now, peer, dialled);
        if let Some(Dialled { target, .. }) = dialled {
            self.fallback.end(transport, target.cloned().unwrap_or(DialTarget::Node(peer)));
        }
        let best = self.connections.best_transport(peer);
        self.fallback.connected_over(now, self.config.id, peer, best);
        if is_first {
            self.evidence(now, Evidence::Linked(peer));
        }
        self.has_changed = true;
    }

    /// Handles a connection that has become usable.
    pub fn handle_usable(&mut self, now: Time, connection: C, host: &impl Host<C>) {
        let Some(one) = self.connections.all.get_mut(&connection) else { return };
        one.is_usable = true;
        let Connection { peer, is_near, transport, .. } = *one;
        self.connections.heard(now, connection);
        if transport == Transport::Tcp {
            self.challenge_quic(now, peer);
        }

        // The choice among several connections depends on which ones respond.
        self.connections.ids(peer).for_each(|id| self.keepalive.check(now, id));
        let was_connected = self.is_connected(peer);
        self.choose_connection(now, peer, host);
        if !was_connected && self.is_connected(peer) && is_near {
            self.send_all_hints(peer);
        } else if !was_connected && self.is_connected(peer) {
            self.introduce_neighbours(peer);
        }
    }

    /// Handles the peer's notice that a connection is about to close. This side closes it once it
    /// has all responses: closing discards responses, so the side that waits for them does it.
    pub fn handle_closing(&mut self, now: Time, connection: C, host: &impl Host<C>) {
        if let Some(one) = self.connections.all.get_mut(&connection) {
            one.closing.get_or_insert(now);
            self.connections.has_closing = true;
            self.close_superfluous(now, host);
        }
    }

    /// Marks all connections to a peer as closing.
    pub(super) fn handle_leaving(&mut self, now: Time, peer: NodeId) {
        for one in self.connections.all.values_mut().filter(|one| one.peer == peer) {
            one.closing.get_or_insert(now);
            self.connections.has_closing = true;
        }
    }

    /// Handles a closed or lost connection.
    pub fn handle_disconnected(
        &mut self,
        now: Time,
        connection: C,
        rng: &mut impl Rng,
        host: &impl Host<C>,
    ) {
        let Some(one) = self.connections.remove(connection) else { return };
        let was_overdue = self.keepalive.is_overdue(connection);
        self.keepalive.forget(connection);
        self.liveness.probe_soon();
        self.connections.draining.remove(&connection);
        let is_closing = |one: &Connection| one.closing.is_some();
        self.connections.has_closing = self.connections.all.values().any(is_closing);
        self.choose_connection(now, one.peer, host);
        let best = self.connections.best_transport(one.peer);
        self.fallback.connected_over(now, self.config.id, one.peer, best);
        if self.connections.of(one.peer).next().is_none() {
            self.dialling.disconnected(now, one.peer, rng);
            self.unlink(now, one.peer, was_overdue);
        }
        self.has_changed = true;
    }

    /// Handles an overdue response on a connection.
    pub(super) fn handle_stalled(&mut self, now: Time, connection: C) {
        let Some(one) = self.connections.all.get_mut(&connection) else { return };
        one.is_stalled = true;
        let Connection { peer, transport, .. } = *one;
        if transport == Transport::Quic {
            // A response over TCP would show that the peer itself is not the cause.
            let others = self.connections.ids_over(peer, Transport::Tcp);
            others.for_each(|id| self.keepalive.check(now, id));
        }
        self.fall_back(now, peer);
    }

    /// Asks for a sign of life over QUIC from a peer that has just responded over TCP. The earlier keep-alives may have been
    /// dropped while it was busy.
    fn challenge_quic(&mut self, now: Time, peer: NodeId) {
        self.connections.change_quic(peer, |quic| quic.outrun = quic.outrun.or(Some(now)));
        let quic = self.connections.ids_over(peer, Transport::Quic);
        self.out.extend(quic.map(|connection| Output::Probe { connection, probe: ONE_WAY }));
    }

    /// Marks the QUIC connections to a peer that have not caught up with TCP in time.
    fn judge_quic(&mut self, now: Time, peer: NodeId) {
        let wait = self.timeout(peer, self.health_with(peer).stretch(BLOCKED_AFTER));
        self.connections.change_quic(peer, |quic| {
            quic.is_blocked |= quic.outrun.is_some_and(|since| now >= since.plus(wait));
        });
    }

    /// Whether there is a usable connection to a peer.
    pub fn is_connected(&self, peer: NodeId) -> bool {
        self.connections.used.contains_key(&peer)
    }

    /// The connection to a peer that is used for new traffic.
    pub fn connection(&self, peer: NodeId) -> Option<C> {
        self.connections.used.get(&peer).map(|used| used.connection)
    }

    /// The transport of that connection.
    pub fn transport(&self, peer: NodeId) -> Option<Transport> {
        self.connections.all.get(&self.connection(peer)?).map(|one| one.transport)
    }

    /// The connections to a peer, usable or not.
    pub fn connections_to(&self, peer: NodeId) -> Vec<C> {
        self.connections.ids(peer).collect()
    }

    /// The peer of a connection.
    pub fn peer_of(&self, connection: C) -> Option<NodeId> {
        self.connections.all.get(&connection).map(|one| one.peer)
    }

    /// Whether the peer is about to close a connection.
    pub fn is_closing(&self, connection: C) -> bool {
        self.connections.all.get(&connection).is_some_and(|one| one.closing.is_some())
    }

    /// All peers with a connection, usable or not.
    pub fn linked_peers(&self) -> BTreeSet<NodeId> {
        self.connections.by_peer.keys().copied().collect()
    }

    /// The peers with a usable connection, ordered by id.
    pub fn peers(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.connections.peers()
    }

    /// The connected peers in this node's cell.
    pub fn near_peers(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.connections.used.iter().filter(|(_, used)| used.is_near).map(|(peer, _)| *peer)
    }

    /// The connected peers in other cells.
    pub fn remote_peers(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.connections.used.iter().filter(|(_, used)| !used.is_near).map(|(peer, _)| *peer)
    }

    /// The peers with which records are exchanged, each with whether it is in this node's cell.
    pub fn record_peers(&self) -> impl Iterator<Item = (NodeId, bool)> + '_ {
        let all = self.connections.used.iter().map(|(peer, used)| (*peer, used.is_near));
        all.filter(|(peer, is_near)| *is_near || self.cells.exchanges_records_with(*peer))
    }

    /// The observed QUIC addresses of a peer, newest connection first.
    pub(super) fn seen_at(&self, peer: NodeId) -> Vec<String> {
        let mut seen: Vec<&Connection> = self
            .connections
            .of(peer)
            .map(|(_, one)| one)
            .filter(|one| one.closing.is_none() && one.transport == Transport::Quic)
            .collect();
        seen.sort_by_key(|one| Reverse(one.since));
        let mut addresses: Vec<String> = Vec::new();
        for one in seen {
            if !one.remote.is_empty() && !addresses.contains(&one.remote) {
                addresses.push(one.remote.clone());
            }
        }
        addresses
    }

    /// Closes the connections that are no longer needed once they are idle, and selects the best
    /// connection to each peer that has several.
    pub(super) fn close_superfluous(&mut self, now: Time, host: &impl Host<C>) {
        let timeout = |peer, base| self.timeout(peer, base);
        let mut close = self.connections.finished_closing(now, host, timeout);
        for peer in self.connections.peers_with_several() {
            self.judge_quic(now, peer);
            self.choose_connection(now, peer, host);
            let candidates = self.connections.candidates(peer, host);
            let mut grace = self.timeout(peer, self.config.settle_time);
            if self.config.id > peer {
                grace += self.timeout(peer, FOLLOW_DELAY);
            }
            for id in superfluous(&candidates, now, grace) {
                if self.connections.all.get(&id).is_some_and(|one| one.is_usable) {
                    self.connections.drain(id, now, host)
                } else {
                    close.push(id)
                }
            }
        }
        close.extend(self.connections.drained(now, host, |peer, base| self.timeout(peer, base)));
        self.out.extend(close.into_iter().map(Output::Close));
    }

    /// Closes the unneeded connections that this node opened to other cells. The other side closes
    /// those that it opened.
    pub(super) fn close_unwanted(&mut self, now: Time, host: &impl Host<C>, plan: &CellPlan) {
        let (me, grace) = (self.config.id, self.config.settle_time);
        let is_unwanted = |(_, one): &(&C, &Connection)| {
            let is_old = now >= one.since.plus(grace);
            let is_wanted = || plan.wanted.contains(&one.peer) || plan.kept.contains(&one.peer);
            !one.is_near && one.dialler == me && is_old && !is_wanted()
        };
        let unwanted = self.connections.all.iter().filter(is_unwanted).map(|(id, _)| *id);
        let close = unwanted.filter(|id| host.is_idle(*id) && host.close_if_idle(*id));
        self.out.extend(close.map(Output::Close));
    }

    fn choose_connection(&mut self, now: Time, peer: NodeId, host: &impl Host<C>) {
        let grace = self.timeout(peer, self.config.settle_time);
        let best = self.connections.best(peer, now, grace, host);
        let before = match best {
            Some(best) => self.connections.used.insert(peer, best),
            None => self.connections.used.remove(&peer),
        };
        if before == best {
            return;
        }
        let connection = best.map(|used| used.connection);
        self.out.push_back(Output::Use { peer, connection });
        if best.is_some_and(|used| used.is_near) {
            self.greet(peer);
        }
        if before.is_some() != best.is_some() {
            self.has_changed = true;
            self.unobserved.insert(peer);
            self.out.push_back(Output::RecordPeers);
        }
    }
}
