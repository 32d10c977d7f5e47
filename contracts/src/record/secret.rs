//! The record of a secret: one value of one component, sealed to the nodes that may run it
//! ([`crate::secret`]). Every node stores it, but the other nodes learn only its length.

use serde::{Deserialize, Serialize};

use super::BoundsError;
use crate::id::NodeId;

/// A sealed secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret {
    /// The value, encrypted, with its tag.
    pub sealed: Vec<u8>,
    /// The content key, sealed to each node that may open the secret.
    pub keys: Vec<SealedKey>,
}

/// A key, sealed to one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedKey {
    /// The node.
    pub node: NodeId,
    /// The sender's share of the exchange (32 bytes), and the encrypted key with its tag.
    pub sealed: Vec<u8>,
}

impl SealedKey {
    /// The length of [`Self::sealed`].
    pub const BYTES: usize = 80;
}

impl Secret {
    /// The longest value, in bytes.
    pub const MAX_VALUE: usize = 32 * 1024;
    /// The longest value with its authentication tag.
    pub(super) const MAX_SEALED: usize = Self::MAX_VALUE + 16;
    /// The most nodes that it can be sealed to.
    pub const MAX_NODES: usize = 1000;

    /// Checks the sizes of the value and the keys.
    pub fn check(&self) -> Result<(), BoundsError> {
        if self.sealed.len() > Self::MAX_SEALED {
            return Err(BoundsError::SecretTooLong(self.sealed.len()));
        }
        if self.keys.len() > Self::MAX_NODES
            || self.keys.iter().any(|key| key.sealed.len() != SealedKey::BYTES)
        {
            return Err(BoundsError::SecretKeys);
        }
        Ok(())
    }

    /// Whether `node` can open it.
    pub fn is_for(&self, node: NodeId) -> bool {
        self.keys.iter().any(|key| key.node == node)
    }
}
