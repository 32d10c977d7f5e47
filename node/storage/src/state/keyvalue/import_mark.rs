//! Tells, at almost no cost, whether a store has the journal of an unfinished import.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Result;
use redb::ReadableTable as _;
use wattle_contracts::id::ComponentId;

use super::KeyValueTables;
use crate::state::Database;

/// The bucket or container with the journal of an import. In a bucket, the key of this name is written first and deleted last.
pub const IMPORT_JOURNAL: &str = ".wattle-import";

/// Whether any store of the node may have a journal. On most nodes none ever has, and requests need no further read.
#[derive(Default)]
pub(super) struct ImportMarks {
    was_found_at_start: OnceLock<bool>,
    was_written: AtomicBool,
}

impl ImportMarks {
    /// Call this before a key is written to `bucket`.
    pub(super) fn note_write(&self, bucket: &str) {
        if bucket == IMPORT_JOURNAL {
            self.was_written.store(true, Ordering::Release);
        }
    }
}

impl KeyValueTables {
    /// Whether this node's keys of `store` include a journal. Damage is left for the request to report.
    pub fn has_import_journal(&self, store: &ComponentId) -> bool {
        let marks = &self.guard.imports;
        let find_any = || {
            let Ok(stores) = Database::read_again(|| self.stores_with_rows()) else { return true };
            stores.iter().any(|store| self.is_marked(store).unwrap_or(true))
        };

        (marks.was_written.load(Ordering::Acquire)
            || *marks.was_found_at_start.get_or_init(find_any))
            && self.is_marked(&store.to_string()).unwrap_or(false)
    }

    fn is_marked(&self, store: &str) -> Result<bool> {
        Database::read_again(|| {
            let Some(values) = self.all_values()? else { return Ok(false) };
            Ok(values.get((store, IMPORT_JOURNAL, IMPORT_JOURNAL))?.is_some())
        })
    }
}
