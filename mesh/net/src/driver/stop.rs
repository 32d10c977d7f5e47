//! Graceful shutdown: sends the leave message, then closes the connections.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt as _;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};
use wattle_contracts::control::{Control, RecordMessage};
use wattle_contracts::id::NodeId;
use wattle_contracts::record::{RecordBody, RecordKey};
use wattle_contracts::signed_statement::SignedStatement;
use wattle_mesh_core::drain::GOODBYE_TIMEOUT;
use wattle_mesh_core::time::Time;

use super::Driver;
use super::connections::HostState;
use crate::records::Put;
use crate::statement::Topic;

/// Maximum time to wait for new or pending connections to become ready for the leave message.
const OPENING_GRACE_TIME: Duration = Duration::from_millis(500);

/// Timeout for writing the last summary.
const FAREWELL_TIMEOUT: Duration = Duration::from_secs(1);

/// Time for the last summary of a neighbour that leaves at the same moment to arrive.
const FAREWELL_CROSSING_TIME: Duration = Duration::from_millis(50);

impl Driver {
    /// Refuses all further calls on the open call streams.
    pub(super) fn seal_links(&self) {
        for link in self.connections.values().filter_map(|one| one.link.as_ref()) {
            link.seal(self.node);
        }
    }

    /// Writes a last summary, so that other cells don't take this node for unreachable. It is
    /// written again if that of a neighbour has replaced it.
    pub(super) async fn write_farewell(&mut self) {
        for _ in 0..2 {
            self.read_summaries();
            let (now, wall) = (self.now(), self.config.clock.now());
            let host = HostState { connections: &self.connections, registry: &self.registry, wall };
            let Some(summary) = self.machine.farewell_summary(now, wall, &host) else { return };
            let (answer, written) = oneshot::channel();
            let key = RecordKey::Cell(self.cell_directory.own().clone());
            self.put(Put::Sign { key, body: RecordBody::Cell(summary), answer });
            let Ok(Ok(Ok(record))) = timeout(FAREWELL_TIMEOUT, written).await else { return };
            // Summaries are usually offered, but this node will not be there to serve a request.
            for (peer, _) in self.machine.record_peers() {
                let push = RecordMessage::Push { current: vec![record.clone()], lost: Vec::new() };
                self.peers.tell(peer, Control::Records(push));
            }
            sleep(FAREWELL_CROSSING_TIME).await;
        }
    }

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
        if timeout(GOODBYE_TIMEOUT, self.until_closed()).await.is_err() {
            for id in self.connections.keys() {
                self.swarm.close_connection(*id);
            }
            let _ = timeout(GOODBYE_TIMEOUT, self.until_closed()).await;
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
