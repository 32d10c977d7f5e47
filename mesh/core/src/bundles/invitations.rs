//! The invitations whose keys stand in for the unknown nodes of an offline site.

use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::record::{OfflineSite, Revoked, SiteInvitation};
use wattle_contracts::trust::UnixMillis;

use super::recipients;
use crate::rights::Rights;

/// The invitations of the site `cell` to which bundles and secrets are sealed: those that a machine may still use, and
/// all as long as no node of the site is known. Every node that joined has the private key, so revoking one closes it.
pub fn open_invitations<'a>(
    cell: &CellName,
    site: &'a OfflineSite,
    rights: &Rights,
    now: UnixMillis,
) -> Vec<&'a SiteInvitation> {
    let is_unknown = recipients(cell, None, [], rights).is_empty();
    let is_open = |invitation: &&SiteInvitation| {
        let joined: Vec<NodeId> = rights.invited_by(invitation.key).collect();
        let is_revoked = rights.revoked(&Revoked::Invitation(invitation.key))
            || joined.iter().any(|node| rights.is_revoked(rights.present(*node)));
        let is_usable = joined.len() < invitation.uses as usize && now <= invitation.expires;
        !is_revoked && (is_usable || is_unknown)
    };
    site.invitations.iter().filter(is_open).collect()
}
