//! Passes a node's connection events to its state machine.

use std::time::Duration;

use wattle_contracts::control::Control;
use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::signed_statement::SignedStatement;
use wattle_mesh_core::cells::metered;
use wattle_mesh_core::line::Transport;
use wattle_mesh_core::node::{Dialled, Host as _};
use wattle_mesh_core::redial::{DialTarget, HintSource};

use super::{Cx, Effect, Machine, Payload};
use crate::mutant::Mutant;
use crate::simulated_mesh::event::SimEvent;
use crate::simulated_mesh::{address, tcp_twin};

impl Machine {
    /// Handles the discovery of a node by multicast.
    pub(crate) fn discovered(&mut self, node: NodeId, cx: &mut Cx<'_>) {
        if self.may_know(node) {
            let addresses = self.with_tcp(address(node));
            self.node.add_hint(cx.now, DialTarget::Node(node), addresses, HintSource::Mdns);
            self.settle(cx);
        }
    }

    /// A node's address, and its TCP address if nodes have one.
    pub(super) fn with_tcp(&self, address: String) -> Vec<String> {
        let tcp = self.settings.tcp.then(|| tcp_twin(&address));
        [address].into_iter().chain(tcp).collect()
    }

    /// Whether there is a connection to a node.
    pub(crate) fn has_link(&self, node: NodeId) -> bool {
        self.node.is_connected(node)
    }

    /// Handles a new connection to a node of this cell.
    pub(crate) fn connected(
        &mut self,
        (connection, peer, cell): (u64, NodeId, &CellName),
        over: Transport,
        dialled: Option<&DialTarget>,
        cx: &mut Cx<'_>,
    ) {
        let place = if over == Transport::Tcp { tcp_twin(&address(peer)) } else { address(peer) };
        let dialled = dialled.map(|target| Dialled { target: Some(target), address: &place });
        if self.node.connections_to(peer).is_empty() {
            cx.happens(SimEvent::Linked(peer));
        }
        self.node.handle_connected(cx.now, connection, (peer, cell, place.clone()), dialled);
        // Stands in for libp2p's identify.
        if self.settings.tcp {
            let addresses = self.with_tcp(address(peer));
            self.node.add_hint(cx.now, DialTarget::Node(peer), addresses, HintSource::Told);
        }
        self.node.handle_usable(cx.now, connection, &self.streams);
        if metered::is_announced(&self.labels) && *cell != self.cell {
            self.node.handle_metered(connection);
            cx.out.push(Effect::Send { connection, payload: Payload::Control(Control::Metered) });
        }
        self.settle(cx);
    }

    /// Handles a closed connection.
    pub(crate) fn disconnected(&mut self, connection: u64, cx: &mut Cx<'_>) {
        let Some(peer) = self.node.peer_of(connection) else { return };
        self.node.handle_disconnected(cx.now, connection, cx.rng, &self.streams);
        if self.node.connections_to(peer).is_empty() {
            cx.happens(SimEvent::Unlinked(peer));
        }
        self.calls_lost(connection, cx);
        self.settle(cx);
    }

    /// Handles a failed dial attempt.
    pub(crate) fn dial_failed(
        &mut self,
        target: &DialTarget,
        over: Option<Transport>,
        cx: &mut Cx<'_>,
    ) {
        self.end_attempt(target, over, cx);
        self.settle(cx);
    }

    pub(super) fn end_attempt(
        &mut self,
        target: &DialTarget,
        over: Option<Transport>,
        cx: &mut Cx<'_>,
    ) {
        // Real QUIC does not keep track of the kind of an attempt.
        self.node.handle_dial_over_failed(over.unwrap_or(Transport::Quic), target);
        if over.is_none() {
            self.node.handle_dial_failed(cx.now, target, cx.rng);
        }
    }

    /// Handles an inbound handshake that failed because this node's replies don't arrive.
    pub(crate) fn unfinished_handshake(&mut self, by: NodeId, cx: &mut Cx<'_>) {
        self.node.handle_unfinished_handshake(cx.now, by);
        self.settle(cx);
    }

    /// Handles the arrival of a packet.
    pub(crate) fn heard(
        &mut self,
        connection: u64,
        bytes: u64,
        round_trip: Duration,
        cx: &mut Cx<'_>,
    ) {
        self.node.handle_received(cx.now, connection, bytes, round_trip);
        // This is the most frequent event, and usually changes nothing.
        if self.node.has_output() {
            self.settle(cx);
        }
    }

    /// Handles a lost keep-alive. A correct node waits for its retransmission.
    pub(crate) fn unanswered(&mut self, connection: u64, cx: &mut Cx<'_>) {
        if !self.is_broken(Mutant::SilenceIsDeath) {
            return;
        }
        if let Some(peer) = self.node.peer_of(connection) {
            cx.out.push(Effect::Close { connection });
            self.node.handle_verdicts(cx.now, [].into(), [peer].into());
        }
        self.settle(cx);
    }

    /// Sends a message to a peer. A message that can't be sent is repeated later.
    pub(super) fn tell(&self, peer: NodeId, message: Control, cx: &mut Cx<'_>) {
        if let Some(connection) = self.node.connection(peer) {
            cx.out.push(Effect::Send { connection, payload: Payload::Control(message) });
        }
    }

    /// A node leaves, or a peer reports that one did.
    pub(super) fn on_goodbye(&mut self, from: NodeId, statement: SignedStatement, cx: &Cx<'_>) {
        let is_own = statement.node == from;
        if self.node.handle_goodbye(cx.now, from, statement) && is_own {
            for connection in self.node.connections_to(from) {
                self.streams.stop_calls(connection);
                self.node.handle_closing(cx.now, connection, &self.streams);
            }
        }
    }

    /// Closes a connection that the state machine is done with.
    pub(super) fn close(&self, connection: u64, cx: &mut Cx<'_>) {
        let is_last = |peer| self.node.connections_to(peer).len() == 1;
        let stays = self.is_broken(Mutant::KeepDrained)
            && self.node.peer_of(connection).is_some_and(is_last)
            && !self.node.is_closing(connection);
        if !stays {
            cx.out.push(Effect::Close { connection });
        }
    }

    pub(super) fn may_know(&self, node: NodeId) -> bool {
        self.known_peers.as_ref().is_none_or(|known| known.contains(&node))
    }
}
