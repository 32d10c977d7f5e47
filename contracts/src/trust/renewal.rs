//! Certificate renewal without the authority, which delegates to some nodes the right to renew
//! members' certificates. That right does not let them admit new nodes.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{AuthoritySigner, KeyRotationChain, KeyRotationError, UnixMillis};
use crate::id::{MeshId, NodeId};
use crate::key::{Purpose, Signature};
use crate::wire;

/// The signed contents of a delegation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelegationBody {
    /// The mesh.
    pub mesh: MeshId,
    /// The node that renews.
    pub renewer: NodeId,
    /// The lifetime of a certificate from the time of its renewal.
    #[serde(rename = "papers")]
    pub certificate_lifetime: Duration,
    /// Valid from.
    pub issued: UnixMillis,
    /// The time after which its renewals are invalid.
    pub expires: UnixMillis,
}

/// The right of one node to renew certificates, signed by a mesh's authority.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delegation {
    /// The signed contents of a delegation.
    pub body: DelegationBody,
    /// The rotation chain that leads to the authority's signing key.
    #[serde(rename = "handovers")]
    pub key_rotations: KeyRotationChain,
    signature: Signature,
}

/// The reason that a delegation is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DelegationError {
    /// It is for another mesh.
    #[error("it is for {theirs}, but this mesh is {ours}")]
    OtherMesh {
        /// The mesh that it is for.
        theirs: MeshId,
        /// This node's mesh.
        ours: MeshId,
    },
    /// The mesh's authority did not sign it.
    #[error("it is not signed by the authority of {0}")]
    BadSignature(MeshId),
    /// The key that signed it is not the authority's.
    #[error(transparent)]
    KeyRotation(#[from] KeyRotationError),
    /// The certificate lifetime is less than a second.
    #[error("its certificate lifetime is less than a second")]
    NoTime,
    /// It can't be encoded.
    #[error("it can't be encoded: {0}")]
    Malformed(String),
}

impl Delegation {
    /// Signs a delegation with the authority's key. The mesh in `body` must be the authority's.
    pub fn sign(
        authority: &impl AuthoritySigner,
        body: DelegationBody,
    ) -> Result<Self, DelegationError> {
        let mesh = authority.mesh();
        if body.mesh != mesh {
            return Err(DelegationError::OtherMesh { theirs: body.mesh, ours: mesh });
        }
        body.check()?;
        let signature = authority.key().sign(Purpose::Delegation, &body.signed_bytes()?);
        Ok(Self { body, key_rotations: authority.key_rotations().clone(), signature })
    }

    /// Checks that it is for `mesh`, and that its authority signed it.
    pub fn verify(&self, mesh: MeshId) -> Result<(), DelegationError> {
        if self.body.mesh != mesh {
            return Err(DelegationError::OtherMesh { theirs: self.body.mesh, ours: mesh });
        }
        self.body.check()?;
        let bytes = self.body.signed_bytes()?;
        let authority = self.key_rotations.authority(mesh)?;
        if self.signature.verifies(authority.as_bytes(), Purpose::Delegation, &bytes) {
            Ok(())
        } else {
            Err(DelegationError::BadSignature(mesh))
        }
    }
}

impl DelegationBody {
    fn check(&self) -> Result<(), DelegationError> {
        if self.certificate_lifetime < Duration::from_secs(1) {
            Err(DelegationError::NoTime)
        } else {
            Ok(())
        }
    }

    fn signed_bytes(&self) -> Result<Vec<u8>, DelegationError> {
        wire::encode(self).map_err(|error| DelegationError::Malformed(error.to_string()))
    }
}

/// A renewal of a certificate, which makes it valid for the delegation's certificate lifetime from then on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renewal {
    /// The renewer's right.
    pub delegation: Delegation,
    /// The time of the renewal.
    pub issued: UnixMillis,
    /// The renewer's signature, which also covers the certificate.
    pub(super) signature: Signature,
}

impl Renewal {
    /// The expiry of the renewed certificate.
    pub fn expires(&self) -> UnixMillis {
        self.issued.plus(self.delegation.body.certificate_lifetime)
    }

    /// The node that signed it.
    pub fn renewer(&self) -> NodeId {
        self.delegation.body.renewer
    }
}
