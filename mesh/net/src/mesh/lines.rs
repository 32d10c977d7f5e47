//! The mesh handle's measurements of the lines to peers.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::oneshot;
use wattle_contracts::control::{Control, Probe};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_mesh_core::line;

use super::Mesh;
use crate::discovery::JoinTarget;
use crate::driver::Command;
use crate::line::Traffic;
use crate::peers::PeerRoute;

/// The wait of [`Mesh::responds`] on a local network, and the interval at which it looks for a response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_POLL: Duration = Duration::from_millis(50);

impl Mesh {
    /// Whether traffic to `node` leaves over a metered connection.
    pub fn is_metered(&self, node: NodeId) -> bool {
        self.inner.peers.is_metered(node)
    }

    /// The timeout of one exchange with `node`, which is `base` on a local network.
    pub fn timeout(&self, node: NodeId, base: Duration) -> Duration {
        let known = self.view().node(node).and_then(|node| node.rtt);
        let first_hop = match self.inner.peers.route(node) {
            Some(PeerRoute::Through(link)) => link.peer(),
            _ => node,
        };
        let direct = self.inner.peers.line(first_hop).map(|line| line.read().round_trip);
        line::timeout(base, known.max(direct).unwrap_or_default())
    }

    /// The timeout of one exchange with the most distant of the connected peers.
    pub fn longest_timeout(&self, base: Duration) -> Duration {
        let view = self.view();
        let peers = view.others().filter(|node| node.connected);
        peers.map(|node| self.timeout(node.id, base)).max().unwrap_or(base)
    }

    /// The round trip to the last node that responded to a dial, which is known before admission.
    pub fn handshake_round_trip(&self) -> Option<Duration> {
        self.inner.lines.handshake_round_trip().max(self.inner.dialler.round_trip())
    }

    /// Pings `node` on its connection, and returns whether anything arrives. A dead connection can stay open for a minute.
    pub async fn responds(&self, node: NodeId) -> bool {
        let Some(line) = self.inner.peers.line(node) else { return false };
        let before = line.read().received_bytes;
        self.inner.peers.tell(node, Control::Probe(Probe::Ping { nonce: 0 }));
        let response = async {
            while line.read().received_bytes == before {
                tokio::time::sleep(RESPONSE_POLL).await;
            }
        };
        tokio::time::timeout(self.timeout(node, RESPONSE_TIMEOUT), response).await.is_ok()
    }

    /// The size of the largest IP packet that is known to reach `node`, if it is connected.
    pub fn mtu(&self, node: NodeId) -> Option<u16> {
        self.inner.peers.line(node).map(|line| line.read().mtu).filter(|mtu| *mtu > 0)
    }

    /// The bootstrap nodes.
    pub fn join_targets(&self) -> &[JoinTarget] {
        &self.inner.join
    }

    /// The number of milliseconds by which each connected peer's clock is ahead of this node's.
    pub async fn clock_offsets(&self) -> BTreeMap<NodeId, i64> {
        let (answer, offsets) = oneshot::channel();
        let _ = self.inner.commands.send(Command::ClockOffsets(answer)).await;
        offsets.await.unwrap_or_default()
    }

    /// The traffic with each peer since this node started.
    pub fn traffic(&self) -> BTreeMap<NodeId, Traffic> {
        self.inner.lines.traffic()
    }

    /// The bytes of the IP packets to and from other cells since this node started.
    pub fn line_bytes(&self) -> u64 {
        self.inner.lines.far_bytes()
    }

    /// The bytes of the calls to and from other cells since the last call of this, by their targets.
    pub fn take_line_charges(&self) -> BTreeMap<ComponentId, u64> {
        self.inner.lines.charges().take()
    }
}
