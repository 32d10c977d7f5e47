//! Per-connection state: the streams and their limits.

use std::collections::BTreeMap;
use std::sync::Arc;

use libp2p::PeerId;
use libp2p::swarm::ConnectionId;
use tokio::sync::{Semaphore, mpsc};
use wattle_contracts::control::Control;
use wattle_contracts::id::NodeId;
use wattle_contracts::trust::UnixMillis;
use wattle_contracts::wire::RELEASE_0_3;
use wattle_mesh_core::node::{Host, MeshNode};
use wattle_mesh_core::time::Time;

use crate::calls::{Ended as CallsEnded, PeerLink};
use crate::control::Ended as ControlEnded;
use crate::line::Line;
use crate::member_registry::MemberRegistry;
use crate::peers::Peer;

/// The outcome of one of a connection's streams.
#[derive(Debug)]
pub(super) enum StreamEnd {
    Control(ConnectionId, ControlEnded),
    Calls(ConnectionId, CallsEnded),
    Artifact,
}

/// One connection.
#[derive(Debug)]
pub(super) struct OpenConnection {
    pub(super) node: NodeId,
    pub(super) peer: PeerId,
    /// Whether the peer is in this node's cell.
    pub(super) near: bool,
    pub(super) line: Arc<Line>,
    /// The received bytes that the state machine knows of.
    pub(super) received_bytes: u64,
    pub(super) control: Option<mpsc::Sender<Control>>,
    pub(super) link: Option<Arc<PeerLink>>,
    pub(super) artifacts: Arc<Semaphore>,
    pub(super) refusals: Arc<Semaphore>,
}

impl OpenConnection {
    /// Tells the state machine of the bytes that have arrived since the last call.
    pub(super) fn report_received(
        &mut self,
        now: Time,
        id: ConnectionId,
        machine: &mut MeshNode<ConnectionId>,
    ) {
        let reading = self.line.read();
        let before = std::mem::replace(&mut self.received_bytes, reading.received_bytes);
        if reading.received_bytes > before {
            machine.handle_received(now, id, reading.received_bytes - before, reading.round_trip);
        }
    }

    /// The handles for talking to the peer, once all streams are open.
    pub(super) fn usable(&self) -> Option<Peer> {
        Some(Peer {
            link: self.link.clone()?,
            control: self.control.clone()?,
            near: self.near,
            line: self.line.clone(),
        })
    }
}

/// All established connections.
pub(super) type Connections = BTreeMap<ConnectionId, OpenConnection>;

/// The state that the state machine queries while it runs.
pub(super) struct HostState<'a> {
    pub(super) connections: &'a Connections,
    pub(super) registry: &'a MemberRegistry,
    pub(super) wall: UnixMillis,
}

impl HostState<'_> {
    pub(super) fn link(&self, connection: ConnectionId) -> Option<&PeerLink> {
        self.connections.get(&connection)?.link.as_deref()
    }
}

impl Host<ConnectionId> for HostState<'_> {
    fn is_idle(&self, connection: ConnectionId) -> bool {
        self.link(connection).is_none_or(PeerLink::is_idle)
    }

    fn accepts_calls(&self, connection: ConnectionId) -> bool {
        self.link(connection).is_some_and(|link| link.is_open() && link.accepts_calls())
    }

    fn ask_to_drain(&self, connection: ConnectionId) {
        if let Some(link) = self.link(connection) {
            link.drain();
        }
    }

    fn stop_calls(&self, connection: ConnectionId) {
        if let Some(link) = self.link(connection) {
            link.start_draining();
        }
    }

    fn close_if_idle(&self, connection: ConnectionId) -> bool {
        self.link(connection).is_none_or(PeerLink::drain_if_idle)
    }

    fn is_member(&self, node: NodeId) -> bool {
        self.registry.is_member(node, self.wall)
    }

    fn is_on_roster(&self, node: NodeId) -> bool {
        self.registry.rights().is_on_roster(node)
    }

    fn may_write_records(&self) -> bool {
        // Peers reject the records of a node that has no membership record.
        self.registry.rights().is_recorded(self.registry.me())
    }

    fn is_older(&self, node: NodeId) -> bool {
        self.registry.has_reported(node) && self.registry.reads(node) < RELEASE_0_3
    }

    fn joined_at(&self, node: NodeId) -> Option<UnixMillis> {
        self.registry.joined_at(node)
    }
}
