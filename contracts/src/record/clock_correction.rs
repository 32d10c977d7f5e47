//! A node's statement that some dates in the future belong to records that were written in the past.

use serde::{Deserialize, Serialize};

use super::{Hlc, Kept, Open, OtherKey, Record, RecordBody, RecordKey, Right};
use crate::id::{LocalName, NodeId};
use crate::trust::UnixMillis;

/// The name of this kind of record.
const KIND: &str = "clock-correction";

/// The range of future dates among the records that a node holds. Other nodes accept records with these dates at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockCorrection {
    /// The earliest date.
    pub from: UnixMillis,
    /// The latest date.
    pub until: UnixMillis,
}

impl ClockCorrection {
    /// The start of the year 10000. No later date is covered, so that every accepted version has successors.
    pub const LATEST: UnixMillis = UnixMillis(253_402_300_800_000);

    /// Whether `at` is in the range.
    pub fn covers(self, at: Hlc) -> bool {
        (self.from..=self.until.min(Self::LATEST)).contains(&UnixMillis(at.millis))
    }

    /// The key and body of the record in which `node` states it.
    pub fn to_record(self, node: NodeId) -> (RecordKey, RecordBody) {
        let key = OtherKey {
            kind: LocalName::fixed(KIND),
            right: Right::Member,
            kept: Kept::Latest,
            name: node.to_string(),
        };
        let body = Open::new(LocalName::fixed(KIND), &self);
        (RecordKey::Other(Box::new(key)), RecordBody::Open(Box::new(body)))
    }

    /// The correction in `record`, if it is one under its writer's own name.
    pub fn of(record: &Record) -> Option<Self> {
        let (RecordKey::Other(key), RecordBody::Open(open)) = (&record.key, &record.body) else {
            return None;
        };
        let is_own = key.kind.as_str() == KIND
            && open.kind.as_str() == KIND
            && (&key.right, key.kept) == (&Right::Member, Kept::Latest)
            && key.name == record.version.writer.to_string()
            && record.version.at.millis <= Self::LATEST.0;
        is_own.then(|| serde_json::from_slice(&open.bytes).ok())?
    }
}
