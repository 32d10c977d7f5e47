//! The invitations whose keys a stolen machine may have.

use wattle_contracts::id::{CellName, InviteKey, NodeId};
use wattle_contracts::record::Revoked;
use wattle_contracts::trust::{InvitationBody, NodeCertificate, UnixMillis};

use super::Rights;

impl Rights {
    /// The invitation of `node`, if the node's thief could still join with it under a new id.
    ///
    /// In a hardened mesh, that is any that is not revoked. A site that is away may not know of its uses, and would record
    /// the thief, who can then backdate that record.
    pub fn open_invitation_of(&self, node: NodeId, now: UnixMillis) -> Option<InviteKey> {
        let admitted = self.admitted(self.first(node))?;
        let body = &admitted.first_certificate.invitation.as_ref()?.body;

        // The first bundle of a site counts even after its invitation has expired.
        let is_current = now <= body.expires.plus(NodeCertificate::CLOCK_TOLERANCE)
            || body.labels.contains_key(CellName::LABEL);
        let has_uses = self.invited_by(body.key).count() < body.uses as usize;
        let is_open = self.is_hardened() || (is_current && has_uses);
        (is_open && !self.revoked(&Revoked::Invitation(body.key))).then_some(body.key)
    }

    /// Whether the invitation of `node` names another site than the one that it belongs to now.
    pub fn was_invited_elsewhere(&self, node: NodeId) -> bool {
        let admitted = self.admitted(self.first(node));
        let invitation = admitted.and_then(|it| it.first_certificate.invitation.as_ref());
        let invited_to = invitation.and_then(|it| it.body.labels.get(CellName::LABEL));
        invited_to
            .zip(self.site_of(node))
            .is_some_and(|(invited_to, site)| invited_to != site.as_str())
    }

    /// Whether `invitation` is for a site of a hardened mesh, and a node that joined with it was revoked. A machine that
    /// is set up from a stick keeps the invitation's key, so its thief could otherwise come back under a new id.
    pub(super) fn is_exposed(&self, invitation: &InvitationBody) -> bool {
        let is_revoked = |node: NodeId| self.revoked(&Revoked::Node(self.present(node)));
        self.is_hardened()
            && invitation.labels.contains_key(CellName::LABEL)
            && self.invited_by(invitation.key).any(is_revoked)
    }
}
