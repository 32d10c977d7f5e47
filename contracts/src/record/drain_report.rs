//! The statement of a node in a closed site about what it has not handed over yet.

use serde::{Deserialize, Serialize};

use super::{Kept, Open, OtherKey, Record, RecordBody, RecordKey, Right};
use crate::id::{LocalName, NodeId};

/// The name of this kind of record.
const KIND: &str = "site-drain";

/// The progress of one node after the closing of its site. It is a record so that a bundle carries it too.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainReport {
    /// The reason why it must not be revoked yet; `None` once that loses nothing.
    pub remaining: Option<String>,
}

impl DrainReport {
    /// The key of the report of `node`.
    pub fn key(node: NodeId) -> RecordKey {
        RecordKey::Other(Box::new(OtherKey {
            kind: LocalName::fixed(KIND),
            right: Right::Member,
            kept: Kept::Latest,
            name: node.to_string(),
        }))
    }

    /// Whether nothing remains.
    pub fn is_drained(&self) -> bool {
        self.remaining.is_none()
    }

    /// The body of its record.
    pub fn to_body(&self) -> RecordBody {
        RecordBody::Open(Box::new(Open::new(LocalName::fixed(KIND), self)))
    }

    /// The report in `record`, if its writer has made it about itself.
    pub fn of(record: &Record) -> Option<Self> {
        let RecordBody::Open(open) = &record.body else { return None };
        let is_own = record.key == Self::key(record.version.writer);
        is_own.then(|| serde_json::from_slice(&open.bytes).ok())?
    }
}
