//! Why a record or a node is refused.

use std::collections::BTreeSet;

use wattle_contracts::id::{AppName, AuthorityKey, CellName, NodeId, OperatorKey};
use wattle_contracts::record::Revoked;
use wattle_contracts::trust::{
    DelegationError, InvitationError, KeyRotationError, NodeCertificateError, NodeKeyRotationError,
};
use wattle_contracts::wire::reasons::Reason;

/// The reason why a correctly signed record is unauthorized.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Unauthorized {
    /// Its writer was revoked, and the revocation does not retain it.
    #[error("{0} was revoked")]
    Revoked(Revoked),
    /// It names a version to roll back to that was checked against another mesh.
    #[error("its previous version was checked against the operators of another mesh")]
    ForeignRollback,
    /// Its writer's key was rotated, and the rotation does not retain it.
    #[error("{0} has another key now")]
    KeyReplaced(NodeId),
    /// The old key already has another successor, or the new key already succeeds another key.
    #[error("{successor} can't follow {former}: {why}")]
    NodeKeyRotation {
        /// The old key.
        former: NodeId,
        /// The new key.
        successor: NodeId,
        /// The reason.
        why: &'static str,
    },
    /// The key rotation in it is not valid.
    #[error(transparent)]
    BadNodeKeyRotation(#[from] NodeKeyRotationError),
    /// The authority's key was rotated, and the rotation does not retain this record.
    #[error("the mesh's authority has another key now, and {0} is no longer valid")]
    FormerAuthority(AuthorityKey),
    /// The authority's key has a different successor than the record claims.
    #[error("as far as is known here, the mesh's authority replaced {former} by {successor}")]
    RotatedKey {
        /// The old key.
        former: AuthorityKey,
        /// The new key.
        successor: AuthorityKey,
    },
    /// The key rotation in it is not valid.
    #[error(transparent)]
    BadKeyRotation(#[from] KeyRotationError),
    /// Only the authority may write this record.
    #[error("only the mesh's authority may write this record")]
    OnlyAuthority,
    /// Only an admin may write this record.
    #[error("only an admin may write this record, and {writer} is not an admin")]
    OnlyAdmin {
        /// The writer.
        writer: NodeId,
    },
    /// Only members may write this record, and no certificate of its writer is recorded.
    #[error("only members may write this record, and {writer} is not known here as a member")]
    NotAMember {
        /// The writer.
        writer: NodeId,
    },
    /// It has the key of another node's report.
    #[error("a node writes only its own reports, and this is not one of {writer}")]
    ForeignReport {
        /// The writer.
        writer: NodeId,
    },
    /// It is the summary of a site to which its writer does not belong.
    #[error("only the nodes of {site} write its summary, and {writer} is not one of them")]
    ForeignSummary {
        /// The writer.
        writer: NodeId,
        /// The site.
        site: CellName,
    },
    /// Its writer is an operator of other apps.
    #[error("{operator} is an operator of {}, and of nothing else", shown(apps))]
    OtherApps {
        /// The operator.
        operator: OperatorKey,
        /// The operator's apps.
        apps: BTreeSet<AppName>,
    },
    /// It links to an app of which its writer is not an operator.
    #[error(
        "only an admin or an operator of `{to}` may link to that app; {operator} is an operator \
         of {}",
        shown(apps)
    )]
    LinksElsewhere {
        /// The operator.
        operator: OperatorKey,
        /// The operator's apps.
        apps: BTreeSet<AppName>,
        /// The app of the link's target.
        to: AppName,
    },
    /// Its writer's right is limited to the data of one site.
    #[error("{operator} is the operator of one site, and can't declare anything")]
    SiteOperator {
        /// The operator.
        operator: OperatorKey,
    },
    /// Its writer has read-only access.
    #[error("{viewer} is a viewer, and can't declare anything")]
    ReadOnly {
        /// The viewer.
        viewer: OperatorKey,
    },
    /// A node may not declare anything in a mesh that has operators.
    #[error(
        "this mesh has operators, and {writer} is not one of them: specify the key to sign with \
         (--operator-key, or operator.key in the data folder)"
    )]
    NoOperator {
        /// The signer.
        writer: NodeId,
    },
    /// The invitation on which it is based does not cover it.
    #[error("the invitation does not cover it: {0}")]
    BeyondInvitation(&'static str),
    /// The certificate in it is not valid.
    #[error(transparent)]
    NodeCertificate(#[from] NodeCertificateError),
    /// Its date differs from that of the certificate in it.
    #[error("the record's date differs from the date of the certificate in it")]
    WrongDate,
    /// The named operator has not accepted the invitation.
    #[error("{operator} has not signed an acceptance of this invitation for this date")]
    NotAccepted {
        /// The operator.
        operator: OperatorKey,
    },
    /// The delegation in it is not valid.
    #[error("the renewer's right is not valid: {0}")]
    Delegation(#[from] DelegationError),
    /// The invitation in it is not valid.
    #[error("the operator's invitation is not valid: {0}")]
    Invitation(#[from] InvitationError),
}

fn shown(apps: &BTreeSet<AppName>) -> String {
    apps.iter().map(AppName::as_str).collect::<Vec<_>>().join(", ")
}

/// Why a node with a genuine certificate is not a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NotAMember {
    /// It was revoked.
    #[error("{}", Reason::NodeRevoked)]
    Revoked,
    /// It has another key now.
    #[error("the node has another key now, and is {0}")]
    KeyReplaced(NodeId),
    /// The node's old key has a different successor.
    #[error("the node's former key was already rotated to {0}: see wattle access revoke")]
    OtherKeyRotation(NodeId),
    /// Its certificate is based on a former key of the authority, whose transition period has
    /// ended.
    #[error(
        "its certificate is signed by a former key of the mesh's authority, and it has no other: \
         the holder of the mesh's key can issue a new one (wattle mesh renew, or wattle mesh \
         admit)"
    )]
    FormerAuthority,
    /// It is based on another rotation of the authority's key.
    #[error("its certificate is not signed by {0}, the current key of the mesh's authority")]
    OtherAuthority(AuthorityKey),
    /// Its invitation was revoked before it was known to have joined.
    #[error("the {} with which the node joined was revoked", Reason::Invitation)]
    InvitationRevoked,
    /// Its invitation has expired, and it is not known to have joined before that.
    #[error("the {} has expired; is the clock right?", Reason::Invitation)]
    InvitationExpired,
    /// Its invitation is for a site that was closed before it was known to have joined.
    #[error("the {} is for a site that is closed", Reason::Invitation)]
    SiteClosed,
    /// Its invitation is for a site of a hardened mesh, and a revoked machine may have kept its key.
    #[error(
        "the {} has ended, since a machine that joined with it was revoked; use a new one",
        Reason::Invitation
    )]
    InvitationExposed,
    /// Other nodes have used up its invitation.
    #[error("the {} is used up: {uses} already joined with it", Reason::Invitation)]
    InvitationUsedUp {
        /// Number of uses that the invitation allows.
        uses: u32,
    },
}
