//! The wait of a component that reads a read-only copy of its database: it needs the schema there.

use wattle_contracts::provider::MigrationStatus;

/// The state of a node's copy of a database, for one schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopySchema {
    /// The node has no complete copy, so its calls go to the store.
    NoCopy,
    /// The copy lacks some of the migrations.
    Behind,
    /// The copy has them all.
    Current,
}

impl CopySchema {
    /// The state of a complete copy.
    pub fn of_copy(has_migrations: bool) -> Self {
        if has_migrations { Self::Current } else { Self::Behind }
    }

    /// The status for a start, if the store need not be asked. That lets a component start during a partition.
    pub fn known_status(self) -> Option<MigrationStatus> {
        (self == Self::Current).then_some(MigrationStatus::Applied)
    }

    /// The status for a start, given that `of_store`.
    pub fn status(self, of_store: MigrationStatus) -> MigrationStatus {
        match of_store {
            MigrationStatus::Applied if self == Self::Behind => {
                MigrationStatus::Running("its copy on this node is catching up".into())
            }
            status => status,
        }
    }
}
