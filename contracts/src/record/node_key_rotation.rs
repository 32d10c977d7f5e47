//! The record of a rotation of a node's key.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::BoundsError;
use crate::id::{Digest, Fingerprint, NodeId};
use crate::trust::{NodeKeyRotation, retained_digest};

/// Replaces a node's old key with a new one. The record is written with the new key; both keys signed the rotation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeKeyRotationRecord {
    /// The signed rotation.
    #[serde(rename = "succession")]
    pub rotation: NodeKeyRotation,
    /// The retained items that the old key signed, as in a revocation. The old key can't add to this list.
    #[serde(rename = "kept")]
    pub retained: BTreeSet<Fingerprint>,
}

impl NodeKeyRotationRecord {
    pub(super) fn is_of(&self, former: NodeId, writer: NodeId) -> bool {
        let body = &self.rotation.body;
        body.former == former && body.successor == writer
    }

    pub(super) fn check(&self) -> Result<(), BoundsError> {
        check_retained(&self.retained, Some(self.rotation.body.retained))
    }
}

/// Checks that the retained list matches the signed digest.
pub(super) fn check_retained(
    retained: &BTreeSet<Fingerprint>,
    signed: Option<Digest>,
) -> Result<(), BoundsError> {
    match retained_digest(retained) {
        Ok(digest) if Some(digest) == signed => Ok(()),
        Ok(_) => Err(BoundsError::RetainedNotSigned),
        Err(error) => Err(error.into()),
    }
}
