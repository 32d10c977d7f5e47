//! Rotation of a node's key. The old and the new key both sign the rotation.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::UnixMillis;
use crate::id::{Digest, Fingerprint, MeshId, NodeId};
use crate::key::{Purpose, Signature, SigningKey};
use crate::wire::{self, WireError};

/// The signed contents of a rotation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeKeyRotationBody {
    /// The node's old id, which is invalid from now on.
    pub former: NodeId,
    /// The node's new id.
    pub successor: NodeId,
    /// The time of the rotation.
    pub issued: UnixMillis,
    /// The digest of the list of retained items that the old key signed ([`retained_digest`]).
    #[serde(rename = "kept")]
    pub retained: Digest,
}

/// A self-certifying rotation of a node's key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeKeyRotation {
    /// The signed contents of a rotation.
    pub body: NodeKeyRotationBody,
    by_former: Signature,
    by_successor: Signature,
}

/// The reason that a rotation is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NodeKeyRotationError {
    /// One of the two keys did not sign the rotation for this mesh.
    #[error("{0} did not sign the key rotation from {2} to {1} for this mesh")]
    BadSignature(NodeId, NodeId, NodeId),
    /// The old and the new key are the same.
    #[error("{0} can't be rotated to the same key")]
    Itself(NodeId),
    /// It can't be encoded.
    #[error("it can't be encoded: {0}")]
    Malformed(#[from] WireError),
}

impl NodeKeyRotation {
    /// Signs the rotation from `former` to `successor`. Of the items that the old key signed, those
    /// in `retained` stay valid.
    pub fn sign(
        mesh: MeshId,
        former: &SigningKey,
        successor: &SigningKey,
        issued: UnixMillis,
        retained: &BTreeSet<Fingerprint>,
    ) -> Result<Self, NodeKeyRotationError> {
        let [old, new] = [former, successor].map(|key| NodeId::from_bytes(key.public()));
        if old == new {
            return Err(NodeKeyRotationError::Itself(old));
        }
        let retained = retained_digest(retained)?;
        let body = NodeKeyRotationBody { former: old, successor: new, issued, retained };
        let bytes = signed_bytes(mesh, &body)?;
        let [by_former, by_successor] =
            [former, successor].map(|key| key.sign(Purpose::NodeKeyRotation, &bytes));
        Ok(Self { body, by_former, by_successor })
    }

    /// Checks that both signed it for `mesh`.
    pub fn verify(&self, mesh: MeshId) -> Result<(), NodeKeyRotationError> {
        let NodeKeyRotationBody { former, successor, .. } = self.body;
        if former == successor {
            return Err(NodeKeyRotationError::Itself(former));
        }
        let bytes = signed_bytes(mesh, &self.body)?;
        for (who, signature) in [(former, &self.by_former), (successor, &self.by_successor)] {
            if !signature.verifies(who.as_bytes(), Purpose::NodeKeyRotation, &bytes) {
                return Err(NodeKeyRotationError::BadSignature(who, successor, former));
            }
        }
        Ok(())
    }
}

/// The digest of a retained list.
pub fn retained_digest(retained: &BTreeSet<Fingerprint>) -> Result<Digest, WireError> {
    Ok(Digest::of(&wire::encode(retained)?))
}

fn signed_bytes(mesh: MeshId, body: &NodeKeyRotationBody) -> Result<Vec<u8>, WireError> {
    wire::encode(&(mesh, body))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: u8) -> SigningKey {
        SigningKey::from_seed([number; 32]).unwrap()
    }

    #[test]
    fn a_rotation_is_signed_by_both_keys_for_one_mesh_and_one_retained_list() {
        let (mesh, now) = (MeshId::from_bytes([1; 32]), UnixMillis(5));
        let retained = BTreeSet::from([Fingerprint([3; 16])]);
        let made = NodeKeyRotation::sign(mesh, &key(1), &key(2), now, &retained).unwrap();
        made.verify(mesh).unwrap();
        assert_eq!(made.body.retained, retained_digest(&retained).unwrap());
        assert!(made.verify(MeshId::from_bytes([2; 32])).is_err());
        for change in [
            |made: &mut NodeKeyRotation| made.body.former = NodeId::from_bytes(key(3).public()),
            |made: &mut NodeKeyRotation| made.body.successor = NodeId::from_bytes(key(3).public()),
            |made: &mut NodeKeyRotation| made.body.retained = Digest::of(b"nothing"),
            |made: &mut NodeKeyRotation| made.by_former = made.by_successor,
            |made: &mut NodeKeyRotation| made.by_successor = made.by_former,
        ] {
            let mut forged = made.clone();
            change(&mut forged);
            assert!(matches!(forged.verify(mesh), Err(NodeKeyRotationError::BadSignature(..))));
        }
        assert!(NodeKeyRotation::sign(mesh, &key(1), &key(1), now, &retained).is_err());
    }
}
