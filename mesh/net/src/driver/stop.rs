//! Graceful shutdown: sends the leave message, then closes the connections.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt as _;
use tokio::time::Instant;
use wattle_contracts::control::Control;
use wattle_contracts::id::NodeId;
use wattle_contracts::signed_statement::SignedStatement;
use wattle_mesh_core::drain::GOODBYE_TIMEOUT;
use wattle_mesh_core::time::Time;

use super::Driver;
use crate::statement::Topic;

/// Maximum time to wait for new or pending connections to become ready for the leave message.
const OPENING_GRACE_TIME: Duration = Duration::from_millis(500);

impl Driver {
    /// Tells every peer that this node is leaving, including peers that have only just connected.
    pub(super) async fn say_goodbye(&mut self) {
        let statement = match self.publisher.sign(Topic::Left, &()) {
            Ok(said) => said.statement,
            Err(size) => return tracing::error!(size, "the leave message is too long"),
        };
        let mut told = BTreeSet::new();
        let until = Instant::now() + OPENING_GRACE_TIME;
        loop {
            let mut all = true;
            for (id, connection) in &self.connections {
                if self.machine.is_closing(*id) || told.contains(id) {
                    continue;
                }
                match &connection.control {
                    Some(queue) => {
                        let _ = queue.try_send(Control::Goodbye(Box::new(statement.clone())));
                        told.insert(*id);
                    }
                    None => all = false,
                }
            }
            if all && self.swarm.network_info().connection_counters().num_pending() == 0 {
                return;
            }
            tokio::select! {
                event = self.swarm.select_next_some() => self.on_swarm_event(event),
                Some(end) = self.streams.join_next() => self.on_stream_end(end),
                () = tokio::time::sleep_until(until) => return,
            }
            self.perform_outputs();
        }
    }

    /// Handles a leave message, sent by the node itself or relayed by a peer.
    pub(super) fn on_goodbye(&mut self, now: Time, from: NodeId, statement: SignedStatement) {
        let node = statement.node;
        if !self.machine.handle_goodbye(now, from, statement) {
            return tracing::debug!(peer = %from, "ignored an invalid leave message");
        }
        if node == from {
            tracing::info!(%node, "a node is leaving");
            for connection in self.machine.connections_to(node) {
                self.on_closing(connection);
            }
        }
    }

    /// Flushes the control streams and closes the connections.
    pub(super) async fn stop(&mut self) {
        // Once its queue is dropped, each control stream's writer flushes and exits. The peers
        // close the connection when they have received every response.
        self.peers.clear();
        for connection in self.connections.values_mut() {
            connection.control = None;
        }
        if tokio::time::timeout(GOODBYE_TIMEOUT, self.until_closed()).await.is_err() {
            for id in self.connections.keys() {
                self.swarm.close_connection(*id);
            }
            let _ = tokio::time::timeout(GOODBYE_TIMEOUT, self.until_closed()).await;
        }
    }

    async fn until_closed(&mut self) {
        while self.swarm.network_info().connection_counters().num_established() > 0 {
            tokio::select! {
                _ = self.swarm.select_next_some() => {}
                Some(_) = self.streams.join_next() => {}
            }
        }
    }
}
