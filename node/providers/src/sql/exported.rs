//! Compares the files that a [`DatabasesSnapshot`](super::DatabasesSnapshot) has written. Everything here blocks.

use std::path::Path;

use anyhow::Result;
use wattle_contracts::id::Digest;

/// The state of one database.
pub struct DatabaseSummary {
    /// The fingerprint of the app's schema and rows; the digest of no bytes if it has none.
    pub fingerprint: Digest,
    /// The path and the checksum of each applied migration.
    pub migrations: Vec<(String, String)>,
}

/// The changes since an earlier state.
#[derive(Default)]
pub struct Differences {
    /// A line for each table, bucket or container.
    pub lines: Vec<String>,
    /// Whether the earlier state has messages that have left the outbox since.
    pub resends: bool,
}

/// The numbers of entries that differ from an earlier state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Changes {
    /// The new ones.
    pub added: u64,
    /// Those with other contents.
    pub changed: u64,
    /// The missing ones.
    pub deleted: u64,
}

impl Changes {
    /// A phrase such as `2 rows added` for each number but zero.
    pub fn describe(self, unit: &str) -> Vec<String> {
        let all = [(self.added, "added"), (self.changed, "changed"), (self.deleted, "deleted")];
        let phrase = |(count, verb)| match count {
            0 => None,
            1 => Some(format!("1 {unit} {verb}")),
            _ => Some(format!("{count} {unit}s {verb}")),
        };
        all.into_iter().filter_map(phrase).collect()
    }
}

/// Reads all of `file`, unless its fingerprint is `known`.
pub fn summary(file: &Path, known: Option<Digest>) -> Result<DatabaseSummary> {
    #[cfg(feature = "sqlite")]
    return super::sqlite::compare::summary(file, known);
    #[cfg(not(feature = "sqlite"))]
    {
        _ = (file, known);
        anyhow::bail!("this build of Wattle has no SQLite")
    }
}

/// Describes the changes from `old` to `new`, one line for each table. A missing file counts as empty.
pub fn differences(old: Option<&Path>, new: Option<&Path>) -> Result<Differences> {
    #[cfg(feature = "sqlite")]
    return super::sqlite::compare::differences(old, new);
    #[cfg(not(feature = "sqlite"))]
    {
        _ = (old, new);
        anyhow::bail!("this build of Wattle has no SQLite")
    }
}
