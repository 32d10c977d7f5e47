//! A transaction for one change that may fail halfway. In a batch, its first half would be committed with the others.

use anyhow::{Context as _, Result};
use redb::WriteTransaction;

use super::writer::recover;
use super::{Database, catch_damage};

/// The failure of a commit, which may be on the disk all the same.
#[derive(Debug, thiserror::Error)]
#[error("can't commit to the database")]
pub struct UncertainCommit;

impl Database {
    /// Commits `change` unless it fails. Blocks, and all other writes wait meanwhile.
    pub(crate) fn write_or_abort<T>(
        &self,
        change: impl FnOnce(&WriteTransaction) -> Result<T>,
    ) -> Result<T> {
        let file = &self.inner.file;
        let writing = file.lock_writes();
        let mut is_committing = false;
        let write = || {
            let mut transaction = file.begin_write()?;
            let outcome = change(&transaction);
            is_committing = outcome.is_ok();
            if is_committing {
                // The writer thread saves the allocator state only after its own commits.
                transaction.set_quick_repair(true);
                transaction.commit()?;
            } else if transaction.abort().is_err() {
                file.close();
            }
            Ok(outcome)
        };

        let written = catch_damage(write).inspect_err(|error| recover(file, &writing, error));
        if is_committing { written.context(UncertainCommit)? } else { written? }
    }
}
