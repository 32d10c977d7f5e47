//! A node's audit log of admissions, refusals, changes and component runs. Entries form a hash
//! chain, so modifying, removing or inserting one is detectable.
//!
//! The node stores the file (`wattle audit`). The mesh carries [`Head`]s, which let other nodes
//! detect a truncated log.

mod chain;
mod event;

pub use chain::{Broken, Chain, Entry, Header, HeaderError, MAX_ENTRY_BYTES};
pub use event::{AccessOutcome, AuditEvent};

use serde::{Deserialize, Serialize};

use crate::id::{Digest, NodeId};
use crate::key::{Purpose, Signature, SigningKey};
use crate::wire;

/// The head of a log: the number and hash of its last entry. The hash covers all earlier entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// The number of the last entry, starting at 1; 0 for an empty log.
    pub number: u64,
    /// Its hash.
    pub hash: Digest,
}

impl Head {
    /// Signs the head with the key of the node that owns the log.
    pub fn sign(&self, key: &SigningKey) -> Option<Signature> {
        let node = NodeId::from_bytes(key.public());
        Some(key.sign(Purpose::Audit, &self.signed_bytes(node)?))
    }

    /// Whether `node` signed it.
    pub fn is_signed(&self, node: NodeId, signature: &Signature) -> bool {
        self.signed_bytes(node)
            .is_some_and(|bytes| signature.verifies(node.as_bytes(), Purpose::Audit, &bytes))
    }

    fn signed_bytes(&self, node: NodeId) -> Option<Vec<u8>> {
        wire::encode(&(node, self.number, self.hash)).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_node_itself_can_sign_its_log_head() {
        let key = SigningKey::from_seed([2; 32]).unwrap();
        let node = NodeId::from_bytes(key.public());
        let head = Head { number: 4, hash: Digest::of(b"x") };
        let signature = head.sign(&key).unwrap();
        assert!(head.is_signed(node, &signature));
        assert!(!Head { number: 5, ..head }.is_signed(node, &signature));
        assert!(!head.is_signed(NodeId::from_bytes([7; 32]), &signature));
    }
}
