//! A node's proof of its membership.

mod check;

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{
    AuthoritySigner, Delegation, DelegationError, Invitation, InvitationBody, InvitationError,
    KeyRotationChain, KeyRotationError, NodeKeyRotation, NodeKeyRotationError, Renewal, UnixMillis,
    ValidityPeriod,
};
use crate::id::{Digest, Fingerprint, InviteKey, MeshId, NodeId};
use crate::key::{Purpose, Signature, SigningKey};
use crate::wire;
use crate::wire::reasons::Reason;

/// The signed contents of a certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeCertificateBody {
    /// The mesh that the node belongs to.
    pub mesh: MeshId,
    /// The node.
    pub node: NodeId,
    /// Valid from.
    pub issued: UnixMillis,
    /// Valid until; `None` means that it does not expire.
    pub expires: Option<UnixMillis>,
    /// The invitation with which the node originally joined. The node stays bound by it, and this
    /// certificate is not the one that it joined with.
    #[serde(rename = "guest_of")]
    pub invited_by: Option<InviteKey>,
}

/// A node's proof that it is a member of a mesh.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeCertificate {
    /// The signed contents of a certificate.
    pub body: NodeCertificateBody,
    /// The invitation with which the node joined, whose key signed this certificate; `None` if the
    /// authority signed it directly.
    pub invitation: Option<Box<Invitation>>,
    /// The node's own signature, if it joined with an invitation. Without it, a holder of the
    /// invitation's key could issue certificates that replace those of other nodes.
    pub(super) accepted: Option<Signature>,
    /// The rotation chain that leads to the authority's signing key, if the authority signed directly.
    #[serde(rename = "handovers")]
    pub key_rotations: KeyRotationChain,
    /// The renewal that extends its validity, signed by a renewer.
    pub renewal: Option<Box<Renewal>>,
    /// The rotations that lead from the named node's key to its current one, oldest first.
    #[serde(rename = "successions")]
    pub node_key_rotations: Vec<NodeKeyRotation>,
    pub(super) signature: Signature,
}

/// The reason that a certificate is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NodeCertificateError {
    /// It is for another mesh.
    #[error("the certificate is for {theirs}, this node belongs to {ours}")]
    OtherMesh {
        /// The mesh of the certificate.
        theirs: MeshId,
        /// The mesh of this node.
        ours: MeshId,
    },
    /// Its bearer is not the node it names.
    #[error("the certificate belongs to node {named}, but was presented by {bearer}")]
    OtherNode {
        /// The node that the certificate names.
        named: NodeId,
        /// The node that presented it.
        bearer: NodeId,
    },
    /// The mesh's authority did not sign it.
    #[error("the certificate is not signed by the authority of {0}, or by one of its invite keys")]
    BadSignature(MeshId),
    /// It has expired, or this node's clock is ahead.
    #[error(
        "the certificate expired {0:?} ago by this node's clock; if the clock is right, the \
         holder of the mesh's key can issue a new one: wattle mesh admit, or wattle mesh renew"
    )]
    Expired(Duration),
    /// It is not valid yet, or this node's clock is behind.
    #[error("the certificate is only valid in {0:?} by this node's clock; is the clock right?")]
    NotYet(Duration),
    /// The key that signed it is not the authority's.
    #[error(transparent)]
    KeyRotation(#[from] KeyRotationError),
    /// The invitation in it is not valid.
    #[error("the certificate is based on an invalid {word}: {0}", word = Reason::Invitation)]
    Invitation(#[from] InvitationError),
    /// It exceeds what its invitation allows.
    #[error("the certificate goes beyond its {word}: {0}", word = Reason::Invitation)]
    BeyondInvitation(&'static str),
    /// The node that it names has not accepted the invitation.
    #[error("node {0} has not signed its acceptance of this {word}", word = Reason::Invitation)]
    NotAccepted(NodeId),
    /// A rotation of the node's key is invalid.
    #[error("the certificate has an invalid rotation of the node's key: {0}")]
    NodeKeyRotation(#[from] NodeKeyRotationError),
    /// The node has changed its key too often.
    #[error(
        "a certificate allows at most {max} rotations of a node's key; after that, the node needs \
         a new one: wattle mesh admit, or wattle mesh renew",
        max = NodeCertificate::MAX_NODE_KEY_ROTATIONS
    )]
    TooManyKeyRotations,
    /// The renewer's delegation is invalid.
    #[error("the certificate was renewed by an invalid delegation: {0}")]
    Delegation(#[from] DelegationError),
    /// The renewal exceeds what the delegation allows.
    #[error("the certificate's renewal goes beyond its renewer's right: {0}")]
    BeyondDelegation(&'static str),
    /// It can't be encoded or decoded.
    #[error("the certificate can't be read: {0}")]
    Malformed(String),
}

impl NodeCertificate {
    /// The tolerated clock skew between the authority and a node.
    pub const CLOCK_TOLERANCE: Duration = Duration::from_secs(15 * 60);

    /// The maximum number of node key rotations on one certificate.
    pub const MAX_NODE_KEY_ROTATIONS: usize = 4;

    /// Issues a certificate for the authority's mesh.
    pub fn issue(
        authority: &impl AuthoritySigner,
        node: NodeId,
        issued: UnixMillis,
        expires: Option<UnixMillis>,
    ) -> Result<Self, NodeCertificateError> {
        let mesh = authority.mesh();
        Self::signed(
            authority,
            NodeCertificateBody { mesh, node, issued, expires, invited_by: None },
        )
    }

    /// Issues a new certificate for the node of an earlier one. An invited node stays bound by its invitation.
    pub fn issue_again(
        authority: &impl AuthoritySigner,
        earlier: &Self,
        issued: UnixMillis,
        expires: Option<UnixMillis>,
    ) -> Result<Self, NodeCertificateError> {
        let (mesh, node, invited_by) = (authority.mesh(), earlier.node(), earlier.invite_key());
        Self::signed(authority, NodeCertificateBody { mesh, node, issued, expires, invited_by })
    }

    fn signed(
        authority: &impl AuthoritySigner,
        body: NodeCertificateBody,
    ) -> Result<Self, NodeCertificateError> {
        let signature = authority.key().sign(Purpose::NodeCertificate, &signed_bytes(&body)?);
        Ok(Self {
            body,
            invitation: None,
            accepted: None,
            key_rotations: authority.key_rotations().clone(),
            renewal: None,
            node_key_rotations: Vec::new(),
            signature,
        })
    }

    /// Re-signs the certificate with the authority's current key, keeping its node, expiry and invitation. The
    /// invitation is closed to new nodes, because a holder of the old key may also have the invitation's key.
    /// Signatures by the node's own keys are unchanged. A renewal is kept only if its renewer passes `may_renew`.
    pub fn resigned(
        &self,
        authority: &impl AuthoritySigner,
        now: UnixMillis,
        may_renew: impl Fn(NodeId) -> bool,
    ) -> Result<Self, NodeCertificateError> {
        let is_known = self.renewal.as_ref().is_none_or(|renewal| may_renew(renewal.renewer()));
        let mut certificate = if is_known { self.clone() } else { self.unrenewed() };
        let Some(invitation) = &self.invitation else {
            // The renewal is bound to the old signature.
            let issued = if certificate.renewal.is_some() { now } else { self.body.issued };
            let expires = certificate.validity().map(|validity| validity.until);
            let body = NodeCertificateBody {
                mesh: authority.mesh(),
                issued,
                expires,
                ..self.body.clone()
            };
            let signed = Self::signed(authority, body)?;
            return Ok(Self { node_key_rotations: certificate.node_key_rotations, ..signed });
        };
        let expires = invitation.body.expires.min(now);
        let body = InvitationBody { expires, ..invitation.body.clone() };
        certificate.invitation = Some(Box::new(Invitation::sign(authority, body)?));
        if let Some(renewal) = &mut certificate.renewal {
            renewal.delegation = Delegation::sign(authority, renewal.delegation.body.clone())?;
        }
        Ok(certificate)
    }

    /// The rotation chains of the authority keys that it depends on: its own or its invitation's,
    /// and that of its renewer's delegation.
    pub fn chains(&self) -> impl Iterator<Item = &KeyRotationChain> {
        let renewal = self.renewal.as_ref().map(|renewal| &renewal.delegation.key_rotations);
        std::iter::once(self.chain()).chain(renewal)
    }

    fn chain(&self) -> &KeyRotationChain {
        self.invitation.as_ref().map_or(&self.key_rotations, |invitation| &invitation.key_rotations)
    }

    /// Issues a certificate for the node with the key `node`, signed with the invitation's key from
    /// its token. The invitation determines the expiry.
    pub fn by_invitation(
        invitation: Invitation,
        key: &SigningKey,
        node: &SigningKey,
        issued: UnixMillis,
    ) -> Result<Self, NodeCertificateError> {
        let body = NodeCertificateBody {
            mesh: invitation.body.mesh,
            node: NodeId::from_bytes(node.public()),
            issued,
            expires: invitation.body.certificate_lifetime.map(|lifetime| issued.plus(lifetime)),
            invited_by: None,
        };
        let accepted = node.sign(Purpose::Acceptance, &accepted_bytes(&body, &invitation.body)?);
        let signature = key.sign(Purpose::NodeCertificate, &signed_bytes(&body)?);
        Ok(Self {
            body,
            invitation: Some(Box::new(invitation)),
            accepted: Some(accepted),
            key_rotations: KeyRotationChain::default(),
            renewal: None,
            node_key_rotations: Vec::new(),
            signature,
        })
    }

    /// The invitation with which the node joined, even if the authority has since reissued the
    /// certificate; `None` if it joined with a certificate from the authority.
    pub fn invite_key(&self) -> Option<InviteKey> {
        let invitation = self.invitation.as_ref().map(|invitation| invitation.body.key);
        invitation.or(self.body.invited_by)
    }

    /// Appends a rotation of the node's key.
    pub fn with_rotation(&self, rotation: NodeKeyRotation) -> Result<Self, NodeCertificateError> {
        let mut node_key_rotations = self.node_key_rotations.clone();
        node_key_rotations.push(rotation);
        if node_key_rotations.len() > Self::MAX_NODE_KEY_ROTATIONS {
            Err(NodeCertificateError::TooManyKeyRotations)
        } else {
            Ok(Self { node_key_rotations, ..self.clone() })
        }
    }

    /// A copy without key rotations, which names the node that it was originally issued for.
    pub fn without_rotations(&self) -> Self {
        Self { node_key_rotations: Vec::new(), ..self.clone() }
    }

    /// The current id of the certificate's node.
    pub fn node(&self) -> NodeId {
        self.node_key_rotations.last().map_or(self.body.node, |last| last.body.successor)
    }

    /// Renews the certificate with the renewer's key and delegation, replacing any earlier renewal.
    pub fn renew(
        &self,
        delegation: Delegation,
        renewer: &SigningKey,
        issued: UnixMillis,
    ) -> Result<Self, NodeCertificateError> {
        let bytes = self.renewal_bytes(&delegation, issued)?;
        let signature = renewer.sign(Purpose::Renewal, &bytes);
        let renewal = Some(Box::new(Renewal { delegation, issued, signature }));
        Ok(Self { renewal, ..self.clone() })
    }

    /// A copy without the renewal.
    pub fn unrenewed(&self) -> Self {
        Self { renewal: None, ..self.clone() }
    }

    /// The fingerprint that uniquely identifies the renewal, if there is one.
    pub fn renewal_fingerprint(&self) -> Result<Option<Fingerprint>, NodeCertificateError> {
        let Some(renewal) = self.renewal.as_deref() else { return Ok(None) };
        let signed = self.renewal_bytes(&renewal.delegation, renewal.issued)?;
        Ok(Some(Fingerprint::of(&Digest::of(&signed))))
    }

    /// The time of the latest statement in it: its issue, its renewal, or a rotation of an
    /// authority key that it depends on.
    pub fn dated(&self) -> UnixMillis {
        let renewed = self.renewal.iter().map(|renewal| renewal.issued);
        let rotated = self.chains().filter_map(KeyRotationChain::last).map(|last| last.body.issued);
        renewed.chain(rotated).fold(self.body.issued, Ord::max)
    }

    /// The validity period with the latest end, its own or the renewal's; `None` if it never expires.
    pub fn validity(&self) -> Option<ValidityPeriod> {
        let own = ValidityPeriod { from: self.body.issued, until: self.body.expires? };
        let renewed = self.renewal.as_ref();
        let renewed = renewed.map(|by| ValidityPeriod { from: by.issued, until: by.expires() });
        Some(renewed.filter(|renewed| renewed.until > own.until).unwrap_or(own))
    }

    /// Whether this certificate takes precedence over `other` for the same node: it has a later authority key, or
    /// else was issued later, or else is valid for longer. A renewal never shortens the validity.
    pub fn supersedes(&self, other: &Self) -> bool {
        let rank = |certificate: &Self| {
            let until =
                certificate.validity().map_or(UnixMillis(u64::MAX), |validity| validity.until);
            (certificate.chain().len(), certificate.body.issued, until)
        };
        rank(self) > rank(other)
    }

    /// Includes the certificate's signature, so that a renewal applies only to the certificate that it was made for.
    fn renewal_bytes(
        &self,
        delegation: &Delegation,
        issued: UnixMillis,
    ) -> Result<Vec<u8>, NodeCertificateError> {
        encoded(&(&self.body, &self.signature, &delegation.body, issued))
    }

    /// The text form, one line, for a file.
    pub fn to_text(&self) -> Result<String, NodeCertificateError> {
        let bytes = encoded(self)?;
        Ok(format!("wattle-paper:{}\n", bs58::encode(bytes).with_check().into_string()))
    }

    /// Parses the output of [`NodeCertificate::to_text`].
    pub fn from_text(text: &str) -> Result<Self, NodeCertificateError> {
        let malformed = |why: String| NodeCertificateError::Malformed(why);
        let body = text
            .trim()
            .strip_prefix("wattle-paper:")
            .ok_or_else(|| malformed("expected text that starts with `wattle-paper:`".into()))?;
        let bytes = bs58::decode(body)
            .with_check(None)
            .into_vec()
            .map_err(|error| malformed(format!("bad base58: {error}")))?;
        wire::decode(&bytes).map_err(|error| malformed(error.to_string()))
    }
}

pub(super) fn signed_bytes(body: &NodeCertificateBody) -> Result<Vec<u8>, NodeCertificateError> {
    encoded(body)
}

/// Identifies the invitation by its key, because the authority may re-sign it ([`NodeCertificate::resigned`]).
fn accepted_bytes(
    body: &NodeCertificateBody,
    invitation: &InvitationBody,
) -> Result<Vec<u8>, NodeCertificateError> {
    encoded(&("node", &invitation.key, body))
}

fn encoded(value: &impl Serialize) -> Result<Vec<u8>, NodeCertificateError> {
    wire::encode(value).map_err(|error| NodeCertificateError::Malformed(error.to_string()))
}
