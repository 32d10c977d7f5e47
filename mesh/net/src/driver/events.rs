//! Handles swarm events.

use std::sync::Arc;

use libp2p::core::ConnectedPoint;
use libp2p::multiaddr::Protocol;
use libp2p::swarm::{ConnectionId, DialError, SwarmEvent};
use libp2p::{PeerId, Stream, identify, mdns};
use tokio::sync::{Semaphore, mpsc};
use wattle_contracts::audit::AuditEvent;
use wattle_contracts::control::Control;
use wattle_contracts::id::NodeId;
use wattle_mesh_core::line::Transport;
use wattle_mesh_core::node::Dialled;
use wattle_mesh_core::redial::{DialTarget, HintSource};

use super::Driver;
use super::connections::{HostState, OpenConnection, StreamEnd};
use super::dialling::{admitted, texts};
use crate::artifact;
use crate::behaviour::BehaviourEvent;
use crate::calls::PeerLink;
use crate::control;
use crate::discovery::{first_of_each, for_others, transport_of};
use crate::streams::{self, Kind};

/// Maximum number of addresses accepted from one identify message, for each transport.
const MAX_IDENTIFIED: usize = 16;

/// Maximum number of concurrent streams on which a peer is told that it has too many fetches.
const MAX_REFUSALS: usize = 32;

impl Driver {
    pub(super) fn on_swarm_event(&mut self, event: SwarmEvent<BehaviourEvent>) {
        match event {
            SwarmEvent::Behaviour(event) => self.on_behaviour_event(event),
            SwarmEvent::ConnectionEstablished { peer_id, connection_id, endpoint, .. } => {
                self.on_connected(peer_id, connection_id, &endpoint);
            }
            SwarmEvent::ConnectionClosed { connection_id, cause, .. } => {
                let cause = cause.map_or("closed".to_owned(), |cause| cause.to_string());
                self.on_disconnected(connection_id, &cause);
            }
            SwarmEvent::OutgoingConnectionError { connection_id, error, .. } => {
                self.on_dial_failed(connection_id, &error);
            }
            SwarmEvent::IncomingConnectionError { send_back_addr, error, .. } => {
                tracing::debug!(from = %send_back_addr, %error, "an inbound connection failed");
                self.on_own_key_accepted(&error);
                let from = texts([&send_back_addr]);
                if let Some(node) = from.first().and_then(|at| self.machine.addresses().node_at(at))
                {
                    self.machine.handle_unfinished_handshake(self.now(), node);
                }
            }
            SwarmEvent::NewListenAddr { address, .. } => {
                tracing::info!(%address, "listening");
                self.listening.send_modify(|known| {
                    if !known.contains(&address) {
                        known.push(address);
                        known.sort_by_key(transport_of);
                    }
                });
                self.on_addresses();
            }
            SwarmEvent::ExpiredListenAddr { address, .. } => {
                tracing::info!(%address, "no longer listening");
                self.listening.send_modify(|known| known.retain(|other| *other != address));
                self.on_addresses();
            }
            SwarmEvent::ListenerClosed { addresses, reason, .. } => {
                tracing::warn!(?addresses, ?reason, "a listener closed");
                self.listening.send_modify(|known| known.retain(|one| !addresses.contains(one)));
                self.on_addresses();
            }
            SwarmEvent::ListenerError { error, .. } => {
                tracing::warn!(%error, "a listener reported an error");
            }
            _ => {}
        }
    }

    fn on_behaviour_event(&mut self, event: BehaviourEvent) {
        let now = self.now();
        match event {
            BehaviourEvent::Streams(event) => self.on_stream(event),
            BehaviourEvent::Identify(identify::Event::Received { peer_id, info, .. }) => {
                if let Some(node) = admitted(&peer_id) {
                    // The source port of a TCP connection leads nowhere.
                    let observed = Some(&info.observed_addr);
                    for address in texts(observed.filter(|at| transport_of(at) == Transport::Quic))
                    {
                        self.machine.handle_seen_at(now, node, address);
                    }
                    let addresses = first_of_each(&info.listen_addrs, MAX_IDENTIFIED);
                    let addresses = texts(&for_others(addresses));
                    self.machine.add_hint(now, DialTarget::Node(node), addresses, HintSource::Told);
                }
            }
            BehaviourEvent::Mdns(mdns::Event::Discovered(found))
            | BehaviourEvent::MdnsIpv6(mdns::Event::Discovered(found)) => {
                for (peer, address) in found {
                    // Anybody can send these, so they never cause a DNS lookup.
                    let is_name = address.iter().any(|part| matches!(part, Protocol::Dns(_)));
                    if let Some(node) = admitted(&peer).filter(|_| !is_name) {
                        let target = DialTarget::Node(node);
                        self.machine.add_hint(now, target, texts([&address]), HintSource::Mdns);
                    }
                }
                self.machine.dial_due(now, &mut self.rng);
            }
            _ => {}
        }
    }

    fn on_connected(&mut self, peer: PeerId, id: ConnectionId, endpoint: &ConnectedPoint) {
        let Some(node) = admitted(&peer) else { return };
        let near = self.cell_directory.is_near(node);
        let Some(line) = self.lines.open((node, peer), endpoint, near) else {
            self.swarm.close_connection(id);
            return self.on_dial_failed(id, &DialError::Aborted);
        };
        let now = self.now();
        let is_first = self.machine.connections_to(node).is_empty();
        let connection = OpenConnection {
            node,
            peer,
            near,
            line,
            received_bytes: 0,
            control: None,
            link: None,
            artifacts: Arc::new(Semaphore::new(self.config.limits.artifacts_out)),
            refusals: Arc::new(Semaphore::new(MAX_REFUSALS)),
        };
        self.connections.insert(id, connection);
        self.metrics.connections_opened.one();
        let remote = endpoint.get_remote_address();
        let address = texts([remote]).pop().unwrap_or_default();
        let target = self.dialling.connected(id, node);
        let dialled = matches!(endpoint, ConnectedPoint::Dialer { .. })
            .then(|| Dialled { target: target.as_ref(), address: &address });
        let cell = self.cell_directory.of(node);
        // The state machine takes the transport from the address, even from one that can't be dialled.
        let is_tcp = transport_of(remote) == Transport::Tcp;
        let observed = if is_tcp { remote.to_string() } else { address.clone() };
        self.machine.handle_connected(now, id, (node, &cell, observed), dialled);
        self.settle_waiting(id, node, transport_of(remote));
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.report_received(now, id, &mut self.machine);
        }
        if is_first {
            let is_dialler = endpoint.is_dialer();
            tracing::info!(%node, address = %remote, is_dialler, "connected");
            let address = remote.to_string();
            self.config.audit.note(AuditEvent::Admitted { node, address });
        }
    }

    pub(super) fn on_disconnected(&mut self, id: ConnectionId, cause: &str) {
        let Some(connection) = self.connections.remove(&id) else { return };
        let (now, wall, node) = (self.now(), self.config.clock.now(), connection.node);
        self.metrics.connections_closed.one();
        self.lines.close(node, &connection.line);
        if let Some(link) = &connection.link {
            link.disconnect(cause);
        }
        let host = HostState { connections: &self.connections, registry: &self.registry, wall };
        self.machine.handle_disconnected(now, id, &mut self.rng, &host);
        if self.machine.connections_to(node).is_empty() {
            tracing::info!(%node, cause, "disconnected");
        }
    }

    fn on_stream(&mut self, event: streams::Event) {
        match event {
            streams::Event::Opened { connection, kind, version, stream } => {
                self.on_stream_opened(connection, (kind, version), stream);
            }
            streams::Event::Failed { peer, connection, kind, why } => {
                tracing::warn!(%peer, ?kind, why, "failed to open a stream; closing the connection");
                self.swarm.close_connection(connection);
            }
        }
    }

    fn on_stream_opened(&mut self, id: ConnectionId, (kind, version): (Kind, u16), stream: Stream) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let node = connection.node;
        let mut is_metered = false;
        match kind {
            Kind::Control if connection.control.is_none() => {
                let (queue, messages) = mpsc::channel(control::QUEUE);
                let (near, line) = (connection.near, connection.line.clone());
                is_metered = self.config.metered && !near;
                if is_metered {
                    let _ = queue.try_send(Control::Metered);
                }
                connection.control = Some(queue);
                let inbound = self.inbound.clone();
                let peer = control::ControlPeer { node, connection: id, near, version, line };
                self.streams.spawn(async move {
                    StreamEnd::Control(id, control::run(peer, stream, messages, inbound).await)
                });
            }
            Kind::Calls if connection.link.is_none() => {
                let line = connection.line.clone();
                let link = PeerLink::new(node, stream, version, line, self.link_config.clone());
                connection.link = Some(link.clone());
                self.streams.spawn(async move { StreamEnd::Calls(id, link.run().await) });
            }
            Kind::Control | Kind::Calls => {
                self.metrics.malformed_streams.one();
                tracing::warn!(%node, ?kind, "the peer opened a duplicate stream; closing the connection");
                self.swarm.close_connection(id);
                return;
            }
            Kind::Artifact => return self.serve_artifact(id, node, version, stream),
        }
        if connection.usable().is_some() {
            let (now, wall) = (self.now(), self.config.clock.now());
            let host = HostState { connections: &self.connections, registry: &self.registry, wall };
            self.machine.handle_usable(now, id, &host);
        }
        if is_metered {
            self.on_metered(id);
        }
    }

    /// One of the two ends pays for each byte of this connection.
    pub(super) fn on_metered(&mut self, id: ConnectionId) {
        let Some(connection) = self.connections.get(&id).filter(|one| !one.near) else { return };
        connection.line.set_metered();
        self.machine.handle_metered(id);
        self.is_view_stale = true;
    }

    fn serve_artifact(&mut self, id: ConnectionId, node: NodeId, version: u16, stream: Stream) {
        let Some(connection) = self.connections.get(&id) else { return };
        let stream = artifact::ArtifactStream::new(stream, version, connection.line.clone());
        let exchange = self.artifacts.clone();
        match connection.artifacts.clone().try_acquire_owned() {
            Ok(permit) => {
                self.streams.spawn(async move {
                    exchange.serve(node, stream).await;
                    drop(permit);
                    StreamEnd::Artifact
                });
            }
            // If there is no permit even for the rejection, the stream is reset.
            Err(_) => {
                if let Ok(permit) = connection.refusals.clone().try_acquire_owned() {
                    self.streams.spawn(async move {
                        artifact::serve_busy(stream).await;
                        drop(permit);
                        StreamEnd::Artifact
                    });
                }
            }
        }
    }

    pub(super) fn on_stream_end(&mut self, end: Result<StreamEnd, tokio::task::JoinError>) {
        if let Ok(StreamEnd::Control(id, control::Ended::Closed)) = end {
            // The peer is leaving, or considers this connection redundant. Data on the other stream
            // may still be in flight.
            return self.on_closing(id);
        }
        let (id, kind, why, is_fault) = match end {
            Ok(StreamEnd::Artifact) => return,
            Ok(StreamEnd::Control(id, end)) => (id, "control", end.to_string(), end.is_fault()),
            Ok(StreamEnd::Calls(id, end)) => (id, "call", end.to_string(), end.is_fault()),
            Err(error) => {
                tracing::error!(%error, "a stream's task failed");
                return;
            }
        };
        let Some(connection) = self.connections.get(&id) else { return };
        let node = connection.node;
        if is_fault {
            self.metrics.malformed_streams.one();
            tracing::warn!(%node, kind, why, "closed a stream after malformed input");
        } else {
            tracing::debug!(%node, kind, why, "a stream ended");
        }
        // A connection needs both streams. The redial loop reconnects, with backoff.
        self.swarm.close_connection(id);
    }

    /// The peer is about to close a connection.
    pub(super) fn on_closing(&mut self, id: ConnectionId) {
        let (now, wall) = (self.now(), self.config.clock.now());
        let host = HostState { connections: &self.connections, registry: &self.registry, wall };
        // No new calls are made on it.
        if let Some(link) = host.link(id) {
            link.start_draining();
        }
        self.machine.handle_closing(now, id, &host);
    }
}
