//! The declaration that a cell has no network, and exchanges [bundles](crate::bundle) instead.

use serde::{Deserialize, Serialize};

use super::{Kept, Open, OtherKey, Record, RecordBody, RecordKey, Right};
use crate::id::{CellName, InviteKey, Labels, LocalName, NodeId};
use crate::trust::{InvitationBody, UnixMillis};

/// The name of this kind of record.
const KIND: &str = "offline-site";

/// The settings of an offline site. The record's key names its cell.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfflineSite {
    /// The connected cell that exchanges bundles with it, on behalf of all others.
    pub via: CellName,
    /// The expected maximum time between two bundles, in seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expect_seconds: Option<u64>,
    /// The invitations with which machines are set up there, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub invitations: Vec<SiteInvitation>,
}

/// The public part of an invitation to an offline site. Its key stands in for nodes that the office doesn't know yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteInvitation {
    /// Its key.
    pub key: InviteKey,
    /// The labels that it binds, including `cell`.
    pub labels: Labels,
    /// The number of nodes that may join with it.
    pub uses: u32,
    /// The time after which no node can join with it.
    pub expires: UnixMillis,
}

impl SiteInvitation {
    /// The public part of `invitation`.
    pub fn of(invitation: &InvitationBody) -> Self {
        let InvitationBody { key, uses, expires, .. } = *invitation;
        Self { key, labels: invitation.labels.clone(), uses, expires }
    }

    /// Its key, in the form to which bundles and secrets are sealed.
    pub fn recipient(&self) -> NodeId {
        NodeId::from_bytes(*self.key.as_bytes())
    }
}

impl OfflineSite {
    /// A site that exchanges bundles with the cell `via`, at no particular interval.
    pub fn new(via: CellName) -> Self {
        Self { via, expect_seconds: None, invitations: Vec::new() }
    }

    /// The key of the record about `cell`.
    pub fn key(cell: &CellName) -> RecordKey {
        let (kind, name) = (LocalName::fixed(KIND), cell.to_string());
        RecordKey::Other(Box::new(OtherKey { kind, right: Right::Mesh, kept: Kept::History, name }))
    }

    /// The cell that `key` is about, if it is of this kind.
    pub fn cell_of(key: &RecordKey) -> Option<CellName> {
        let RecordKey::Other(key) = key else { return None };
        let is_it =
            key.kind.as_str() == KIND && key.right == Right::Mesh && key.kept == Kept::History;
        is_it.then(|| key.name.parse().ok())?
    }

    /// The body of its record.
    pub fn to_body(&self) -> RecordBody {
        RecordBody::Open(Box::new(Open::new(LocalName::fixed(KIND), self)))
    }

    /// The cell and its settings, if `record` declares an offline site.
    pub fn of(record: &Record) -> Option<(CellName, Self)> {
        let (cell, RecordBody::Open(open)) = (Self::cell_of(&record.key)?, &record.body) else {
            return None;
        };
        let site: Self = serde_json::from_slice(&open.bytes).ok()?;
        (site.via != cell).then_some((cell, site))
    }
}
