//! Invitations: the middle link of the chain from a mesh's authority to a node or an operator. The
//! authority signs the invitation. Its private key travels in a token and signs on the authority's
//! behalf, within the invitation's limits.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{AuthoritySigner, KeyRotationChain, KeyRotationError, UnixMillis};
use crate::id::{AppName, CellName, InviteKey, Labels, MeshId};
use crate::key::{Purpose, Signature};
use crate::wire;

/// The role that an invitation gives.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Invited {
    /// A node.
    Node,
    /// An operator of these apps, or a viewer if there are none. Only the authority creates admins, by name.
    Operator(BTreeSet<AppName>),
}

/// The signed contents of an invitation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InvitationBody {
    /// The mesh to join.
    pub mesh: MeshId,
    /// The key that signs on the authority's behalf, within this invitation's limits.
    pub key: InviteKey,
    /// The role that it gives.
    pub invited: Invited,
    /// The labels bound to a node that joins with it, whatever the node itself reports. An operator's only label is
    /// [its site](Self::operator_site).
    pub labels: Labels,
    /// The number of times that it can be used.
    pub uses: u32,
    /// Valid from.
    pub issued: UnixMillis,
    /// The time after which nobody can join with it.
    pub expires: UnixMillis,
    /// The lifetime of the certificate of a node that joins with it; `None` for no expiry.
    #[serde(rename = "papers")]
    pub certificate_lifetime: Option<Duration>,
}

impl InvitationBody {
    /// The site to which the invited operator is limited. Without apps, such an operator has all of them.
    ///
    /// Wattle 0.3 refuses an operator's invitation that has a label, so it never mistakes this for a right at all sites.
    pub fn operator_site(&self) -> Option<CellName> {
        let is_limited = self.invited != Invited::Node && self.labels.len() == 1;
        self.labels.get(CellName::LABEL).filter(|_| is_limited)?.parse().ok()
    }
}

/// An invitation, signed by a mesh's authority.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invitation {
    /// The signed contents of an invitation.
    pub body: InvitationBody,
    /// The rotation chain that leads to the authority's signing key.
    #[serde(rename = "handovers")]
    pub key_rotations: KeyRotationChain,
    signature: Signature,
}

/// The reason that an invitation is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvitationError {
    /// It is for another mesh.
    #[error("it is for {theirs}, but this mesh is {ours}")]
    OtherMesh {
        /// The invitation's mesh.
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
    /// It exceeds a limit.
    #[error("{0}")]
    OutOfBounds(String),
    /// It can't be encoded.
    #[error("it can't be encoded: {0}")]
    Malformed(String),
}

impl Invitation {
    /// The maximum number of uses.
    pub const MAX_USES: u32 = 10_000;

    /// The maximum number of labels, and of apps, in one invitation.
    pub const MAX_NAMED: usize = 16;

    /// The longest key and the longest value of a label, in bytes.
    pub const MAX_LABEL: usize = 64;

    /// Signs an invitation with the authority's key. The mesh in `body` must be the authority's.
    pub fn sign(
        authority: &impl AuthoritySigner,
        body: InvitationBody,
    ) -> Result<Self, InvitationError> {
        let mesh = authority.mesh();
        if body.mesh != mesh {
            return Err(InvitationError::OtherMesh { theirs: body.mesh, ours: mesh });
        }
        check(&body)?;
        let signature = authority.key().sign(Purpose::Invitation, &signed_bytes(&body)?);
        Ok(Self { body, key_rotations: authority.key_rotations().clone(), signature })
    }

    /// Checks that it is for `mesh`, signed by its authority, and within the limits.
    pub fn verify(&self, mesh: MeshId) -> Result<(), InvitationError> {
        if self.body.mesh != mesh {
            return Err(InvitationError::OtherMesh { theirs: self.body.mesh, ours: mesh });
        }
        check(&self.body)?;
        let bytes = signed_bytes(&self.body)?;
        let authority = self.key_rotations.authority(mesh)?;
        if self.signature.verifies(authority.as_bytes(), Purpose::Invitation, &bytes) {
            Ok(())
        } else {
            Err(InvitationError::BadSignature(mesh))
        }
    }
}

fn check(body: &InvitationBody) -> Result<(), InvitationError> {
    let error = |why: String| Err(InvitationError::OutOfBounds(why));
    if body.uses == 0 || body.uses > Invitation::MAX_USES {
        return error(format!("an invitation must have 1 to {} uses", Invitation::MAX_USES));
    }
    let fits = |text: &String| !text.is_empty() && text.len() <= Invitation::MAX_LABEL;
    let max = Invitation::MAX_NAMED;
    if body.labels.len() > max || !body.labels.iter().all(|(key, value)| fits(key) && fits(value)) {
        let longest = Invitation::MAX_LABEL;
        return error(format!(
            "an invitation can have at most {max} labels of 1 to {longest} bytes"
        ));
    }
    match &body.invited {
        Invited::Operator(_) if !body.labels.is_empty() && body.operator_site().is_none() => {
            error("an operator can't have labels".into())
        }
        Invited::Operator(apps) if apps.len() > max => {
            error(format!("an operator can have at most {max} apps"))
        }
        _ => Ok(()),
    }
}

fn signed_bytes(body: &InvitationBody) -> Result<Vec<u8>, InvitationError> {
    wire::encode(body).map_err(|error| InvitationError::Malformed(error.to_string()))
}
