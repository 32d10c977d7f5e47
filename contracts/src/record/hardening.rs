//! The record by which an admin turns on the checks that scripts and manifests of earlier releases may not pass.

use std::collections::BTreeSet;

use serde::{Deserialize, Deserializer, Serialize};

use super::{Kept, MemberBinding, Open, OtherKey, Record, RecordBody, RecordKey, Right, StoreSite};
use crate::id::{CellName, Labels, LocalName, NodeId};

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
    #[serde(default, deserialize_with = "sorted_by_member")]
    pub confirmed: Vec<MemberBinding>,
    /// The labels that were bound until then, each set with the first ids of its members. A member may take another site's
    /// invitation before it gets this record, and the stores that it has must then wait for it.
    #[serde(default)]
    pub bound: Vec<(Labels, BTreeSet<NodeId>)>,
}

impl Hardening {
    /// The default of [`Self::stop_after`].
    pub const STOP_AFTER: u32 = 3;

    /// The default settings, with these central sites.
    pub fn new(central: impl IntoIterator<Item = CellName>) -> Self {
        let central = central.into_iter().collect();
        Self { central, stop_after: Self::STOP_AFTER, confirmed: Vec::new(), bound: Vec::new() }
    }

    /// The confirmed labels of the member with the first id `member`.
    pub fn confirmed_of(&self, member: NodeId) -> Option<&MemberBinding> {
        let index = self.confirmed.binary_search_by_key(&member, |one| one.member).ok()?;
        self.confirmed.get(index)
    }

    /// Whether the member with the first id `member` belonged to `site` at the hardening.
    pub fn was_at(&self, member: NodeId, site: &StoreSite) -> bool {
        let bound = self.bound.iter().filter(|(_, members)| members.contains(&member));
        let confirmed = self.confirmed_of(member).map(|entry| &entry.labels);
        bound.map(|(labels, _)| labels).chain(confirmed).any(|labels| site.contains(labels))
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

        Some(serde_json::from_slice(&open.bytes).unwrap_or_else(|_| Self::new([])))
    }
}

fn sorted_by_member<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<MemberBinding>, D::Error> {
    let mut entries = Vec::<MemberBinding>::deserialize(from)?;
    entries.sort_by_key(|entry| entry.member);
    Ok(entries)
}
