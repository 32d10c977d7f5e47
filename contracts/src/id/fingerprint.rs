//! Short identifiers for the items that a revocation retains.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::Digest;

/// The first half of a SHA-256. Identifies a record, member or renewal in a list of retained items.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Fingerprint(pub [u8; 16]);

impl Fingerprint {
    /// The fingerprint of the item with this digest.
    pub fn of(digest: &Digest) -> Self {
        Self(digest.as_bytes().first_chunk().copied().unwrap_or_default())
    }

    /// The fingerprint of a node's or an operator's public key.
    pub fn of_member(key: &[u8; 32]) -> Self {
        Self::of(&Digest::of(key))
    }
}

impl fmt::Debug for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}
