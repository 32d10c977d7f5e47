//! `last_insert_rowid()`, `changes()` and `total_changes()` of each connection, although all share one of SQLite.

use rusqlite::Connection;
use rusqlite::functions::FunctionFlags;

/// SQLite has no statement that sets its counters, so this replaces one row as often as `changes()` is to report.
const SET: &str =
    "WITH RECURSIVE times (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM times WHERE n < ?2)
     REPLACE INTO temp.wattle_counters (rowid) SELECT ?1 FROM times";

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Counters {
    row_id: i64,
    pub(super) changes: u64,
    pub(super) total_changes: u64,
}

impl Counters {
    /// Lets the next statement see these values. Returns the number of changes that others have made.
    pub(super) fn lend_to(self, shared: &Connection) -> rusqlite::Result<u64> {
        if (shared.last_insert_rowid(), shared.changes()) != (self.row_id, self.changes) {
            shared.execute_batch("CREATE TEMP TABLE IF NOT EXISTS wattle_counters (unused)")?;
            shared.execute(SET, [self.row_id, self.changes.cast_signed()])?;
            if self.changes == 0 {
                shared.execute_batch("DELETE FROM temp.wattle_counters WHERE 0")?;
            }
        }
        let total = self.total_changes.cast_signed();
        let flags = FunctionFlags::SQLITE_INNOCUOUS | FunctionFlags::SQLITE_UTF8;
        shared.create_scalar_function("total_changes", 0, flags, move |_| Ok(total))?;
        Ok(shared.total_changes() - self.total_changes)
    }

    /// The values after a statement, without the changes `of_others`.
    pub(super) fn read(shared: &Connection, of_others: u64) -> Self {
        Self {
            row_id: shared.last_insert_rowid(),
            changes: shared.changes(),
            total_changes: shared.total_changes() - of_others,
        }
    }
}
