//! The invitations whose keys a stolen machine may have.

use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::record::Revoked;
use wattle_contracts::trust::InvitationBody;

use super::Rights;

impl Rights {
    /// Whether `invitation` is for a site of a hardened mesh, and a node that joined with it was revoked. A machine that
    /// is set up from a stick keeps the invitation's key, so its thief could otherwise come back under a new id.
    pub(super) fn is_exposed(&self, invitation: &InvitationBody) -> bool {
        let is_revoked = |node: NodeId| self.revoked(&Revoked::Node(self.present(node)));
        self.is_hardened()
            && invitation.labels.contains_key(CellName::LABEL)
            && self.invited_by(invitation.key).any(is_revoked)
    }
}
