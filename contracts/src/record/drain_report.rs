//! The statement of a node in a closed site about what it has not handed over yet.

use serde::{Deserialize, Serialize};

use super::{Record, RecordBody, RecordKey, ReportKind};
use crate::id::{CellName, NodeId};

const KIND: ReportKind = ReportKind::Drain;

/// The progress of one node after the closing of its site. It is a record so that a bundle carries it too.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainReport {
    /// The closed site.
    pub site: CellName,
    /// The reason why it must not be revoked yet; `None` once that loses nothing.
    pub remaining: Option<String>,
}

impl DrainReport {
    /// The key of the report of `node`.
    pub fn key(node: NodeId) -> RecordKey {
        KIND.key(node)
    }

    /// Whether nothing remains.
    pub fn is_drained(&self) -> bool {
        self.remaining.is_none()
    }

    /// The body of its record.
    pub fn to_body(&self) -> RecordBody {
        KIND.body(self)
    }

    /// The report in `record`, if its writer has made it about itself at `site`. A machine that was moved out of a
    /// closing site still has that report, which says nothing about its sales since.
    pub fn of(record: &Record, site: &CellName) -> Option<Self> {
        Self::of_any_site(record).filter(|report| report.site == *site)
    }

    /// The report in `record`, if its writer has made it about itself.
    pub fn of_any_site(record: &Record) -> Option<Self> {
        KIND.read(record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::SigningKey;
    use crate::record::Hlc;

    #[test]
    fn a_report_counts_only_for_the_site_at_which_it_was_made() {
        let key = SigningKey::from_seed([1; 32]).unwrap();
        let about = DrainReport::key(NodeId::from_bytes(key.public()));
        let report = DrainReport { site: "north".parse().unwrap(), remaining: None };
        let record = Record::sign(&key, about, Hlc::default(), report.to_body()).unwrap();

        assert_eq!(DrainReport::of(&record, &"south".parse().unwrap()), None);
        assert_eq!(DrainReport::of(&record, &report.site), Some(report));
    }
}
