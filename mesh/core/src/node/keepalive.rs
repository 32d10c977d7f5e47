//! Connects the keep-alives to the connections and the probes, and derives timeouts from the round trips.

use std::time::Duration;

use rand::Rng;
use wattle_contracts::id::NodeId;

use super::{Host, MeshNode, Output};
use crate::keepalive::Action;
use crate::line;
use crate::local_health::LocalHealth;
use crate::time::Time;

impl<C: Copy + Ord> MeshNode<C> {
    /// Handles the arrival of bytes on a connection, acknowledgements included. `round_trip` is the
    /// transport's estimate.
    pub fn handle_received(&mut self, now: Time, connection: C, bytes: u64, round_trip: Duration) {
        let Some(peer) = self.peer_of(connection) else { return };
        if self.connections.is_stalled_quic(connection) {
            self.fallback.note_false_alarm(now, peer);
        }

        self.connections.heard(now, connection);
        self.keepalive.received(now, connection, bytes, round_trip);
        self.heard_from(now, peer);
    }

    /// Handles the notice that one end of a connection pays for each byte.
    pub fn handle_metered(&mut self, connection: C) {
        self.keepalive.set_metered(connection);
    }

    /// Whether the connection to a peer is metered.
    pub fn is_metered(&self, peer: NodeId) -> bool {
        self.connection(peer).is_some_and(|connection| self.keepalive.is_metered(connection))
    }

    /// The timeout of one exchange with `node`, which is `base` on a local network.
    pub fn timeout(&self, node: NodeId, base: Duration) -> Duration {
        line::timeout(base, self.longest_round_trip(node))
    }

    /// The longest estimate of the round trip to a node, directly or through its relay.
    pub(super) fn longest_round_trip(&self, node: NodeId) -> Duration {
        let open = self.connections.ids(node).map(|id| self.keepalive.round_trip(id));
        let last = self.membership.node(node).and_then(|known| known.round_trip());
        open.chain(last).chain(self.round_trip(node)).max().unwrap_or_default()
    }

    /// The worst health that `node` has announced on any connection.
    pub(super) fn announced_health(&self, node: NodeId) -> LocalHealth {
        let announced = self.connections.ids(node).map(|id| self.keepalive.peer_health(id));
        announced.fold(LocalHealth::default(), LocalHealth::or_worse)
    }

    /// The health by which the silence of `node` is judged: that of the end which is later.
    pub(super) fn health_with(&self, node: NodeId) -> LocalHealth {
        self.health.or_worse(self.announced_health(node))
    }

    /// Whether no connection to a peer responds in time.
    pub(super) fn is_overdue(&self, peer: NodeId) -> bool {
        self.connections.ids(peer).all(|id| self.keepalive.is_overdue(id))
    }

    pub(super) fn keep_alive(&mut self, now: Time, rng: &mut impl Rng, host: &impl Host<C>) {
        let mut actions = Vec::new();
        self.keepalive.tick(now, |connection| !host.is_idle(connection), rng, &mut actions);
        for action in actions {
            match action {
                Action::Send(connection, probe) => {
                    self.out.push_back(Output::Probe { connection, probe });
                }
                Action::Overdue(connection) => {
                    self.liveness.probe_soon();
                    self.handle_stalled(now, connection);
                }
                Action::Dead(connection) => self.out.push_back(Output::TimedOut(connection)),
            }
        }
    }
}
