//! The peers that refuse this node, and their reasons, for diagnosing an isolated node.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use libp2p::{Multiaddr, PeerId};
use wattle_contracts::id::NodeId;

use super::discovery::{node_of, without_peer};

/// A refusal expires unless it is repeated within this time. Peers are dialled more often than that.
const RETENTION: Duration = Duration::from_secs(5 * 60);

/// Maximum number of refusals kept. Other meshes on the same network may have many nodes.
const MAX_REFUSALS: usize = 64;

/// A peer's refusal to admit this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdmissionRefusal {
    /// The peer.
    pub peer: NodeId,
    /// The address at which this node dialled it, if it did.
    pub address: Option<Multiaddr>,
    /// Whether the peer proved that it knows the mesh. If not, it belongs to another mesh and its
    /// reason is untrusted.
    pub knows_mesh: bool,
    /// The reason, in one line.
    pub reason: String,
}

/// The current refusals.
#[derive(Debug, Default)]
pub(super) struct Refusals(Mutex<Vec<(AdmissionRefusal, Instant)>>);

impl Refusals {
    /// Records that `peer` refused this node. `address` is set if this node dialled.
    pub(super) fn refused(
        &self,
        peer: &PeerId,
        address: Option<&Multiaddr>,
        knows_mesh: bool,
        reason: &str,
    ) {
        let Some(peer) = node_of(peer) else { return };
        let (address, reason) = (address.map(without_peer), reason.to_owned());
        let mut kept = self.kept();
        kept.retain(|(old, _)| (old.peer, &old.address) != (peer, &address));
        if kept.len() < MAX_REFUSALS {
            kept.push((AdmissionRefusal { peer, address, knows_mesh, reason }, Instant::now()));
        }
    }

    /// `peer` has admitted this node.
    pub(super) fn admitted(&self, peer: &PeerId) {
        let peer = node_of(peer);
        self.kept().retain(|(old, _)| Some(old.peer) != peer);
    }

    /// All refusals, oldest first.
    pub(super) fn all(&self) -> Vec<AdmissionRefusal> {
        self.kept().iter().map(|(refusal, _)| refusal.clone()).collect()
    }

    fn kept(&self) -> MutexGuard<'_, Vec<(AdmissionRefusal, Instant)>> {
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        kept.retain(|(_, at)| at.elapsed() < RETENTION);
        kept
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::discovery::peer_id;

    #[test]
    fn a_refusal_holds_until_the_peer_changes_its_response() {
        let refusals = Refusals::default();
        let peers = [1, 2].map(|number| {
            let key = wattle_contracts::key::SigningKey::from_seed([number; 32]).unwrap();
            peer_id(NodeId::from_bytes(key.public())).unwrap()
        });
        let address: Multiaddr = "/ip4/192.0.2.1/udp/4747/quic-v1".parse().unwrap();
        let dialled = address.clone().with_p2p(peers[0]).unwrap();
        refusals.refused(&peers[0], Some(&dialled), true, "no");
        refusals.refused(&peers[0], Some(&address), true, "not yet");
        refusals.refused(&peers[1], None, false, "no");
        let said: Vec<_> = refusals.all().into_iter().map(|r| (r.address, r.reason)).collect();
        assert_eq!(said, [(Some(address), "not yet".into()), (None, "no".into())]);
        refusals.admitted(&peers[0]);
        assert_eq!(refusals.all().len(), 1);
        for port in 1..=2 * MAX_REFUSALS {
            let address = format!("/ip4/192.0.2.1/udp/{port}/quic-v1").parse().unwrap();
            refusals.refused(&peers[0], Some(&address), false, "no");
        }
        assert_eq!(refusals.all().len(), MAX_REFUSALS);
    }
}
