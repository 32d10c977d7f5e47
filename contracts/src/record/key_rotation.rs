//! The record of a rotation of the authority's key.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::BoundsError;
use super::node_key_rotation::check_retained;
use crate::id::{AuthorityKey, Fingerprint, NodeId};
use crate::trust::KeyRotationChain;

/// Replaces the authority's old key with a new one. The record is written with the new key; both
/// keys signed the rotation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRotationRecord {
    /// The chain from the mesh's first key to the new one.
    #[serde(rename = "handovers")]
    pub key_rotations: KeyRotationChain,
    /// The retained records of the old key and of the keys that it invited. The old key can't add to this list.
    #[serde(rename = "kept")]
    pub retained: BTreeSet<Fingerprint>,
}

impl KeyRotationRecord {
    pub(super) fn is_of(&self, former: AuthorityKey, writer: NodeId) -> bool {
        self.key_rotations.last().is_some_and(|last| {
            last.body.former == former && last.body.successor.as_bytes() == writer.as_bytes()
        })
    }

    pub(super) fn check(&self) -> Result<(), BoundsError> {
        check_retained(&self.retained, self.key_rotations.last().map(|last| last.body.retained))
    }
}
