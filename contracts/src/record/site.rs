//! The records that make a site an object: its name, and its closing.
//!
//! They are keyed by the site's id, which is the value of the label `cell` and never changes. They are separate records,
//! so that a rename on one side of a partition can't undo a closing on the other. A site needs neither: one that only a
//! label has created is open, and is called by its id.

use std::collections::BTreeSet;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{Kept, Open, OtherKey, Record, RecordBody, RecordKey, Right};
use crate::id::{CellName, LocalName, NodeId, SiteName};
use crate::trust::UnixMillis;

/// A kind of record of which each site has at most one, under its id.
pub trait SiteRecord: Serialize + DeserializeOwned {
    /// The name of the kind.
    const KIND: &'static str;
    /// The right needed to write it.
    const RIGHT: Right;
    /// The retention policy.
    const KEPT: Kept;

    /// The key of the record about the site `id`.
    fn key(id: &CellName) -> RecordKey {
        RecordKey::Other(Box::new(OtherKey {
            kind: LocalName::fixed(Self::KIND),
            right: Self::RIGHT,
            kept: Self::KEPT,
            name: id.to_string(),
        }))
    }

    /// The site that `key` is about, if it is of this kind.
    fn site_of(key: &RecordKey) -> Option<CellName> {
        let RecordKey::Other(key) = key else { return None };
        // The key states its own right, so any other would let weaker writers in.
        let is_it =
            key.kind.as_str() == Self::KIND && key.right == Self::RIGHT && key.kept == Self::KEPT;
        is_it.then(|| key.name.parse().ok())?
    }

    /// The body of its record.
    fn to_body(&self) -> RecordBody {
        RecordBody::Open(Box::new(Open::new(LocalName::fixed(Self::KIND), self)))
    }

    /// The site and the contents, if `record` is of this kind and is not a deletion.
    fn of(record: &Record) -> Option<(CellName, Self)> {
        let id = Self::site_of(&record.key)?;
        let RecordBody::Open(open) = &record.body else { return None };
        Some((id, serde_json::from_slice(&open.bytes).ok()?))
    }
}

/// A site that an operator has added or renamed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Site {
    /// Its name for people and commands.
    pub name: SiteName,
}

impl SiteRecord for Site {
    const KIND: &'static str = "site";
    const RIGHT: Right = Right::Mesh;
    const KEPT: Kept = Kept::History;
}

/// The permanent end of a site. Its name becomes free, and its id is never used again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteClosing {
    /// The time at which it was closed.
    pub at: UnixMillis,
}

impl SiteRecord for SiteClosing {
    const KIND: &'static str = "site-closing";
    const RIGHT: Right = Right::Admin;
    const KEPT: Kept = Kept::ForGood;
}

/// An admin's finding that a closed site had handed everything over, written just before the first revocation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteHandover {
    /// The members at that time, each of which had reported that nothing remained.
    pub drained: BTreeSet<NodeId>,
}

impl SiteRecord for SiteHandover {
    const KIND: &'static str = "site-handover";
    const RIGHT: Right = Right::Admin;
    const KEPT: Kept = Kept::History;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::SigningKey;
    use crate::record::Hlc;

    fn sign(key: RecordKey, body: RecordBody) -> Record {
        Record::sign(&SigningKey::from_seed([6; 32]).unwrap(), key, Hlc::default(), body).unwrap()
    }

    #[test]
    fn a_site_is_stored_under_its_id_in_a_fixed_format() {
        let id: CellName = "munchen".parse().unwrap();
        let site = Site { name: "München".parse().unwrap() };
        let record = sign(Site::key(&id), site.to_body());

        assert_eq!(record.key.to_string(), "other/site/mesh/history/munchen");
        let RecordBody::Open(open) = &record.body else { panic!("not an open record") };
        assert_eq!(open.bytes, r#"{"name":"München"}"#.as_bytes());
        assert_eq!(Site::of(&record), Some((id, site)));
    }

    #[test]
    fn a_closing_under_a_key_that_any_member_may_write_is_ignored() {
        let closing = SiteClosing { at: UnixMillis(5) };
        let forged = "other/site-closing/member/for-good/north".parse().unwrap();
        assert_eq!(SiteClosing::of(&sign(forged, closing.to_body())), None);

        let key = SiteClosing::key(&"north".parse().unwrap());
        assert!(key.is_for_good());
        assert!(SiteClosing::of(&sign(key, closing.to_body())).is_some());
    }
}
