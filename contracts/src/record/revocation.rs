//! Permanent revocations.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::BoundsError;
use crate::id::{Fingerprint, IdError, InviteKey, NodeId, OperatorKey, PublisherKey};

/// The subject of a revocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Revoked {
    /// A node.
    Node(NodeId),
    /// An invitation: it admits no new node.
    Invitation(InviteKey),
    /// A publisher.
    Publisher(PublisherKey),
    /// An operator of some apps.
    Operator(OperatorKey),
    /// An admin; only the authority revokes one.
    Admin(OperatorKey),
    /// The right of a node to renew certificates; the node stays.
    Renewer(NodeId),
}

impl fmt::Display for Revoked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Revoked::Node(node) => node.fmt(f),
            Revoked::Invitation(key) => key.fmt(f),
            Revoked::Publisher(key) => key.fmt(f),
            Revoked::Operator(key) => key.fmt(f),
            Revoked::Admin(key) => write!(f, "admin/{key}"),
            Revoked::Renewer(node) => write!(f, "renewer/{node}"),
        }
    }
}

impl FromStr for Revoked {
    type Err = IdError;

    /// The prefix determines the kind. Text without a prefix is a node id.
    fn from_str(text: &str) -> Result<Self, IdError> {
        if let Some(key) = text.strip_prefix("admin/") {
            return key.parse().map(Self::Admin);
        }
        if let Some(node) = text.strip_prefix("renewer/") {
            return node.parse().map(Self::Renewer);
        }
        match text.split_once(':') {
            Some(("invite", _)) => text.parse().map(Self::Invitation),
            Some(("publisher", _)) => text.parse().map(Self::Publisher),
            Some(("operator", _)) => text.parse().map(Self::Operator),
            _ => text.parse().map(Self::Node),
        }
    }
}

/// A key is no longer valid. That is permanent: a member that returns needs another key.
///
/// Earlier signatures stay valid only if they are listed. The writer chooses a record's version, so
/// a thief could backdate one; an explicit list can't be forged afterwards.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Revocation {
    /// The reason, for operators.
    pub reason: String,
    /// The retained items: records that a node or operator wrote, members that joined with an
    /// invitation, or certificates that a renewer renewed.
    #[serde(rename = "kept")]
    pub retained: BTreeSet<Fingerprint>,
}

impl Revocation {
    /// The longest reason, in bytes.
    pub const MAX_REASON: usize = 200;

    pub(super) fn check(&self) -> Result<(), BoundsError> {
        if self.reason.len() > Self::MAX_REASON || self.reason.chars().any(char::is_control) {
            Err(BoundsError::RevocationReason)
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revocation_target_round_trips_through_text() {
        for revoked in [
            Revoked::Node(NodeId::from_bytes([1; 32])),
            Revoked::Invitation(InviteKey::from_bytes([2; 32])),
            Revoked::Publisher(PublisherKey::from_bytes([3; 32])),
            Revoked::Operator(OperatorKey::from_bytes([4; 32])),
            Revoked::Admin(OperatorKey::from_bytes([5; 32])),
            Revoked::Renewer(NodeId::from_bytes([6; 32])),
        ] {
            assert_eq!(revoked.to_string().parse(), Ok(revoked));
        }
        for text in ["", "invite:", "operator:abc", "mesh:abc"] {
            assert!(text.parse::<Revoked>().is_err(), "{text}");
        }
    }
}
