//! A node's statement that some dates in the future belong to records that were written in the past.

use serde::{Deserialize, Serialize};

use super::{Hlc, Record, RecordBody, RecordKey, ReportKind};
use crate::id::NodeId;
use crate::trust::UnixMillis;

const KIND: ReportKind = ReportKind::ClockCorrection;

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
        (KIND.key(node), KIND.body(&self))
    }

    /// The correction in `record`, if it is one under its writer's own name.
    pub fn of(record: &Record) -> Option<Self> {
        KIND.read(record).filter(|_| record.version.at.millis <= Self::LATEST.0)
    }
}
