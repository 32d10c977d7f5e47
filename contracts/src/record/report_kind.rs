//! The kinds of records that members write about themselves.
//!
//! Every key with [`Right::Member`] is built here, and begins with the id of its node. The mesh matches on [`ReportKind`]
//! to decide what a report may speak of, so a new kind does not compile without such a rule.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Kept, Open, OtherKey, Record, RecordBody, RecordKey, Right};
use crate::id::{LocalName, NodeId};

/// Declares the enum together with its list and its names, so that none of them can lack a kind.
macro_rules! report_kinds {
    ($($(#[$doc:meta])* $kind:ident = $name:literal,)*) => {
        /// A kind of report.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum ReportKind {
            $($(#[$doc])* $kind,)*
        }

        impl ReportKind {
            /// All kinds.
            pub const ALL: &[Self] = &[$(Self::$kind),*];

            /// Its name in keys and bodies.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$kind => $name,)*
                }
            }
        }
    };
}

report_kinds! {
    /// A [`ClockCorrection`](super::ClockCorrection).
    ClockCorrection = "clock-correction",
    /// A [`DrainReport`](super::DrainReport).
    Drain = "site-drain",
    /// [`HomeClaims`](super::HomeClaims).
    Homes = "store-homes",
    /// The same of a node that has changed its labels.
    RelabelledHomes = "relabelled-store-homes",
    /// [`PilotVerdicts`](super::PilotVerdicts).
    PilotVerdicts = "pilot-verdict",
    /// [`ResealedKeys`](super::ResealedKeys).
    ResealedKeys = "resealed-keys",
    /// [`RestoreReports`](super::RestoreReports).
    Restores = "restore-report",
    /// [`StoreEpochs`](super::StoreEpochs).
    StoreEpochs = "store-epochs",
    /// [`TimerRuns`](super::TimerRuns).
    TimerRuns = "timer-runs",
    /// [`UpdateVerdicts`](super::UpdateVerdicts).
    UpdateVerdicts = "update-verdicts",
    /// An [`UpgradeReport`](super::UpgradeReport).
    Upgrade = "upgrade-report",
    /// An [`UpgradeOutcome`](super::UpgradeOutcome).
    UpgradeOutcome = "upgrade-outcome",
}

impl ReportKind {
    /// The kind of the reports with this key; `None` for other records, and for the kinds of later versions.
    pub fn of(key: &RecordKey) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.is_key(key))
    }

    /// Whether records of `key` are of this kind.
    pub fn is_key(self, key: &RecordKey) -> bool {
        matches!(key, RecordKey::Other(key) if key.right == Right::Member && key.kind.as_str() == self.name())
    }

    /// Whether every node needs these reports, wherever they are written.
    pub fn is_global(self) -> bool {
        matches!(self, Self::ClockCorrection | Self::RelabelledHomes | Self::PilotVerdicts)
    }

    /// Whether these reports may quote an app's data: an error of a component or a database, or the differences of a restore.
    pub fn is_private(self) -> bool {
        match self {
            Self::Drain
            | Self::Restores
            | Self::TimerRuns
            | Self::UpdateVerdicts
            | Self::Upgrade => true,
            Self::ClockCorrection
            | Self::Homes
            | Self::RelabelledHomes
            | Self::PilotVerdicts
            | Self::ResealedKeys
            | Self::StoreEpochs
            | Self::UpgradeOutcome => false,
        }
    }

    /// The key of the report of `node`.
    pub fn key(self, node: NodeId) -> RecordKey {
        self.key_named(node.to_string())
    }

    /// Whether the key of `record` is one of its writer's own. A second key would be a second vote, so only two kinds have
    /// several. A kind of a later version may have them too.
    pub fn has_own_key(record: &Record) -> bool {
        let RecordKey::Other(key) = &record.key else { return false };
        let has_parts =
            matches!(Self::of(&record.key), Some(Self::StoreEpochs | Self::TimerRuns) | None);
        let node = match key.name.split_once('/') {
            Some((node, _)) if has_parts => node,
            _ => key.name.as_str(),
        };
        key.kept == Kept::Latest && node == record.version.writer.to_string()
    }

    /// The key of one of several reports of `node`.
    pub(super) fn key_of_part(self, node: NodeId, part: impl std::fmt::Display) -> RecordKey {
        self.key_named(format!("{node}/{part}"))
    }

    pub(super) fn payload(self, report: &impl Serialize) -> Open {
        Open::new(LocalName::fixed(self.name()), report)
    }

    pub(super) fn body(self, report: &impl Serialize) -> RecordBody {
        RecordBody::Open(Box::new(self.payload(report)))
    }

    /// Parses `record`, if it is of this kind and under its writer's own key.
    pub(super) fn read<T: DeserializeOwned>(self, record: &Record) -> Option<T> {
        let RecordBody::Open(open) = &record.body else { return None };
        let is_own = self.is_key(&record.key)
            && open.kind.as_str() == self.name()
            && Self::has_own_key(record);
        is_own.then(|| serde_json::from_slice(&open.bytes).ok())?
    }

    fn key_named(self, name: String) -> RecordKey {
        let kind = LocalName::fixed(self.name());
        RecordKey::Other(Box::new(OtherKey {
            kind,
            right: Right::Member,
            kept: Kept::Latest,
            name,
        }))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    #[test]
    fn no_other_file_builds_a_key_that_members_may_write() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/record");
        for path in std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
            let text = std::fs::read_to_string(&path).unwrap_or_default();
            let builds_key = text.contains("right: Right::Member");
            assert_eq!(builds_key, path.ends_with("report_kind.rs"), "{}", path.display());
        }
    }
}
