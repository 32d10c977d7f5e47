//! chitchat's configuration, and the encoding of statements as chitchat values.

use std::net::{Ipv6Addr, SocketAddr};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use chitchat::{ChitchatConfig, ChitchatId, FailureDetectorConfig};
use wattle_contracts::id::{Digest, NodeId};
use wattle_contracts::signed_statement::SignedStatement;
use wattle_contracts::trust::UnixMillis;
use wattle_contracts::wire;
use wattle_mesh_core::gossip::IDLE_ROUNDS;

/// Maximum length of an encoded statement. chitchat limits both values and messages to 64 KiB.
pub(super) const MAX_STATEMENT_BYTES: usize = 24 * 1024;

/// Samples of the failure detector per node. Its default of 1,000 costs 8 KB each.
const PHI_SAMPLES: usize = 50;

/// The failure detector's threshold, in usual intervals of silence. It only decides when chitchat
/// forgets an id.
const PHI: f64 = 8.0;

/// Number of idle intervals after which a dead id is forgotten. It stays in the digest for half of them.
const DEAD_INTERVALS: u32 = 24;

/// The chitchat configuration of a node that starts at the wall-clock time `start`, and whose busy
/// rounds take `round`. chitchat's own rounds only update its failure detector.
pub fn chitchat_config(
    node: NodeId,
    mesh: &str,
    start: UnixMillis,
    round: Duration,
) -> ChitchatConfig {
    let (address, idle) = (synthetic(node), round * IDLE_ROUNDS);
    let grace_period = idle * DEAD_INTERVALS;
    ChitchatConfig {
        // A restarted node must have a new generation in chitchat.
        chitchat_id: ChitchatId::new(node.to_string(), start.0, address),
        cluster_id: mesh.to_owned(),
        gossip_interval: idle,
        listen_addr: address,
        seed_nodes: Vec::new(),
        failure_detector_config: FailureDetectorConfig::new(
            PHI,
            PHI_SAMPLES,
            grace_period / 2,
            idle,
            grace_period,
        ),
        marked_for_deletion_grace_period: grace_period,
        catchup_callback: None,
        extra_liveness_predicate: None,
    }
}

/// A node's address in chitchat. It is derived from the node id, lies in the unique local range
/// (RFC 4193), and never appears on a network.
pub fn synthetic(node: NodeId) -> SocketAddr {
    let hash = Digest::of(node.as_bytes());
    let mut bytes = hash.as_bytes().iter().copied();
    let mut octets = [0u8; 16];
    octets.iter_mut().zip(bytes.by_ref()).for_each(|(to, from)| *to = from);
    if let Some(first) = octets.first_mut() {
        *first = 0xfd;
    }
    let port = u16::from_le_bytes([bytes.next().unwrap_or(0), bytes.next().unwrap_or(0)]);
    SocketAddr::new(Ipv6Addr::from(octets).into(), port.max(1))
}

/// The node of a chitchat id, if the id is consistent.
pub fn node_of(id: &ChitchatId) -> Option<NodeId> {
    let node = id.node_id.parse().ok()?;
    (id.gossip_advertise_addr == synthetic(node)).then_some(node)
}

/// Encodes a statement as the chitchat value of its topic. The error is its length in bytes, if it
/// is too long.
pub fn text_of(statement: &SignedStatement) -> Result<String, usize> {
    let text = BASE64.encode(wire::encode(statement).map_err(|_| usize::MAX)?);
    if text.len() > MAX_STATEMENT_BYTES { Err(text.len()) } else { Ok(text) }
}

/// Decodes the statement in a value, if it matches this node and topic. The state machine that
/// stores it verifies its signature.
pub fn parse(node: NodeId, topic: &str, text: &str) -> Option<SignedStatement> {
    if text.len() > MAX_STATEMENT_BYTES {
        return None;
    }
    let statement: SignedStatement = wire::decode(&BASE64.decode(text).ok()?).ok()?;
    (statement.node == node && statement.topic == topic).then_some(statement)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_node_has_a_unique_synthetic_address() {
        let addresses: std::collections::BTreeSet<_> =
            (0..=255).map(|byte| synthetic(NodeId::from_bytes([byte; 32]))).collect();
        assert_eq!(addresses.len(), 256);
        assert!(addresses.iter().all(|address| address.to_string().starts_with("[fd")));
    }
}
