//! Offline verification of a certificate.

use std::time::Duration;

use super::{NodeCertificate, NodeCertificateError, accepted_bytes, signed_bytes};
use crate::id::{MeshId, NodeId};
use crate::key::{Purpose, Signature};
use crate::trust::{InvitationBody, Invited, UnixMillis};

impl NodeCertificate {
    /// Checks that this certificate makes `bearer` a member of `mesh` at `now`. Only the mesh's
    /// records show whether its invitation is used up or revoked.
    pub fn verify(
        &self,
        mesh: MeshId,
        bearer: NodeId,
        now: UnixMillis,
    ) -> Result<(), NodeCertificateError> {
        self.prove(mesh, bearer)?;
        self.check_time(now)
    }

    /// The checks of [`NodeCertificate::verify`] that don't depend on the clock.
    pub fn prove(&self, mesh: MeshId, bearer: NodeId) -> Result<(), NodeCertificateError> {
        let body = &self.body;
        if body.mesh != mesh {
            return Err(NodeCertificateError::OtherMesh { theirs: body.mesh, ours: mesh });
        }
        if self.node() != bearer {
            return Err(NodeCertificateError::OtherNode { named: self.node(), bearer });
        }
        self.prove_node_key_rotations()?;
        let signer = match &self.invitation {
            None if self.accepted.is_some() => {
                return Err(NodeCertificateError::BeyondInvitation(
                    "it has an acceptance, but nothing to accept",
                ));
            }
            None => *self.key_rotations.authority(mesh)?.as_bytes(),
            Some(_) if !self.key_rotations.is_empty() => {
                return Err(NodeCertificateError::BeyondInvitation(
                    "it also names a key of the authority",
                ));
            }
            Some(invitation) => {
                invitation.verify(mesh)?;
                self.check_bounds(&invitation.body)?;
                self.check_accepted(&invitation.body)?;
                *invitation.body.key.as_bytes()
            }
        };
        if self.signature.verifies(&signer, Purpose::NodeCertificate, &signed_bytes(body)?) {
            self.prove_renewal()
        } else {
            Err(NodeCertificateError::BadSignature(mesh))
        }
    }

    /// Checks that each key followed the one before.
    fn prove_node_key_rotations(&self) -> Result<(), NodeCertificateError> {
        if self.node_key_rotations.len() > Self::MAX_NODE_KEY_ROTATIONS {
            return Err(NodeCertificateError::TooManyKeyRotations);
        }
        let mut node = self.body.node;
        for rotation in &self.node_key_rotations {
            let body = &rotation.body;
            if body.former != node {
                return Err(NodeCertificateError::OtherNode { named: node, bearer: body.former });
            }
            rotation.verify(self.body.mesh)?;
            node = body.successor;
        }
        Ok(())
    }

    /// Checks the rest of the chain: authority, renewer, renewal.
    fn prove_renewal(&self) -> Result<(), NodeCertificateError> {
        let Some(renewal) = &self.renewal else { return Ok(()) };
        let (body, beyond) = (&renewal.delegation.body, NodeCertificateError::BeyondDelegation);
        renewal.delegation.verify(self.body.mesh)?;
        // Otherwise a holder of an old authority key could extend certificates issued by the new
        // one, and a renewer with an old delegation would invalidate them.
        if renewal.delegation.key_rotations.len() < self.chain().len() {
            return Err(beyond(
                "that right was signed by an older authority key than the certificate",
            ));
        }
        if renewal.issued > body.expires.plus(Self::CLOCK_TOLERANCE) {
            return Err(beyond("it was renewed after the renewer's right had expired"));
        }
        if renewal.issued.plus(Self::CLOCK_TOLERANCE) < body.issued {
            return Err(beyond("it was renewed before the renewer had that right"));
        }
        let bytes = self.renewal_bytes(&renewal.delegation, renewal.issued)?;
        if renewal.signature.verifies(body.renewer.as_bytes(), Purpose::Renewal, &bytes) {
            Ok(())
        } else {
            Err(beyond("the renewer that it names did not sign it"))
        }
    }

    /// Checks that the node itself accepted this invitation.
    fn check_accepted(&self, invitation: &InvitationBody) -> Result<(), NodeCertificateError> {
        let (node, bytes) = (self.body.node, accepted_bytes(&self.body, invitation)?);
        let by_node =
            |accepted: &Signature| accepted.verifies(node.as_bytes(), Purpose::Acceptance, &bytes);
        if self.accepted.as_ref().is_some_and(by_node) {
            Ok(())
        } else {
            Err(NodeCertificateError::NotAccepted(node))
        }
    }

    fn check_bounds(&self, invitation: &InvitationBody) -> Result<(), NodeCertificateError> {
        let (issued, beyond) = (self.body.issued, NodeCertificateError::BeyondInvitation);
        if self.body.invited_by.is_some() {
            return Err(beyond("it claims that its node had already joined"));
        }
        if invitation.invited != Invited::Node {
            return Err(beyond("it is for an operator, not for a node"));
        }
        if issued > invitation.expires.plus(Self::CLOCK_TOLERANCE) {
            return Err(beyond("it was signed after the invitation had expired"));
        }
        if issued.plus(Self::CLOCK_TOLERANCE) < invitation.issued {
            return Err(beyond("it was signed before the invitation was created"));
        }
        if self.body.expires
            == invitation.certificate_lifetime.map(|lifetime| issued.plus(lifetime))
        {
            Ok(())
        } else {
            Err(beyond("its expiry differs from the one that the invitation sets"))
        }
    }

    /// Whether it is valid at `now`, by itself or by its renewal, within
    /// [`NodeCertificate::CLOCK_TOLERANCE`].
    pub fn check_time(&self, now: UnixMillis) -> Result<(), NodeCertificateError> {
        let own = check_validity(self.body.issued, self.body.expires, now);
        match &self.renewal {
            Some(renewal) if own.is_err() => {
                check_validity(renewal.issued, Some(renewal.expires()), now)
            }
            _ => own,
        }
    }
}

fn check_validity(
    issued: UnixMillis,
    expires: Option<UnixMillis>,
    now: UnixMillis,
) -> Result<(), NodeCertificateError> {
    if issued > now.plus(NodeCertificate::CLOCK_TOLERANCE) {
        return Err(NodeCertificateError::NotYet(Duration::from_millis(issued.0 - now.0)));
    }
    match expires {
        Some(expires) if expires.plus(NodeCertificate::CLOCK_TOLERANCE) < now => {
            Err(NodeCertificateError::Expired(Duration::from_millis(now.0 - expires.0)))
        }
        _ => Ok(()),
    }
}
