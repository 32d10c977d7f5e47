//! The record by which an admin turns on the checks that scripts and manifests of earlier releases may not pass.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Kept, MemberBinding, Open, OtherKey, Record, RecordBody, RecordKey, Right};
use crate::id::{CellName, LocalName, NodeId};

const KIND: &str = "hardening";

const NAME: &str = "mesh";

/// The settings of a hardened mesh. An admin can change them, and nobody can delete them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hardening {
    /// The sites that may act for any other site.
    pub central: BTreeSet<CellName>,
    /// The number of sites, none of them a pilot, that together stop a rollout or an upgrade.
    pub stop_after: u32,
    /// The labels that members had only claimed until then, in the order of their ids. Records of their own could arrive
    /// later than this one, and the members would be without their labels meanwhile.
    #[serde(default)]
    pub confirmed: Vec<MemberBinding>,
}

impl Hardening {
    /// The default of [`Self::stop_after`].
    pub const STOP_AFTER: u32 = 3;

    /// The default settings, with these central sites.
    pub fn new(central: impl IntoIterator<Item = CellName>) -> Self {
        let central = central.into_iter().collect();
        Self { central, stop_after: Self::STOP_AFTER, confirmed: Vec::new() }
    }

    /// The confirmed labels of the member with the first id `member`.
    pub fn confirmed_of(&self, member: NodeId) -> Option<&MemberBinding> {
        let index = self.confirmed.binary_search_by_key(&member, |one| one.member).ok()?;
        self.confirmed.get(index)
    }

    /// The key of its record.
    pub fn key() -> RecordKey {
        RecordKey::Other(Box::new(OtherKey {
            kind: LocalName::fixed(KIND),
            right: Right::Admin,
            kept: Kept::ForGood,
            name: NAME.into(),
        }))
    }

    /// Whether `key` is that of its record.
    pub fn is_key(key: &RecordKey) -> bool {
        matches!(key, RecordKey::Other(other) if other.kind.as_str() == KIND) && *key == Self::key()
    }

    /// The body of its record.
    pub fn to_body(&self) -> RecordBody {
        RecordBody::Open(Box::new(Open::new(LocalName::fixed(KIND), self)))
    }

    /// The settings in `record`, if it has their key. Unreadable ones trust no site, since they must not end the checks.
    pub fn of(record: &Record) -> Option<Self> {
        let RecordBody::Open(open) = &record.body else { return None };
        if !Self::is_key(&record.key) {
            return None;
        }

        let mut hardening = serde_json::from_slice(&open.bytes).unwrap_or_else(|_| Self::new([]));
        hardening.confirmed.sort_by_key(|one| one.member);
        Some(hardening)
    }
}
