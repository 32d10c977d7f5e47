//! Notices commits that are missing from a write-ahead log. SQLite takes a cut or a damaged frame for the log's end.

mod frames;

use std::fs::File;
use std::path::Path;

use anyhow::Result;
use rusqlite::Connection;

use self::frames::Log;
use super::beside;

/// Moves the log into the `database` at `path`, and returns whether there is no sign of further commits.
///
/// The database must have an exclusive lock, with which SQLite leaves the `-shm` as it is.
pub(super) fn is_complete(database: &Connection, path: &Path) -> Result<bool> {
    let log = File::open(beside(path, "-wal")).ok();
    let length = log.as_ref().map(File::metadata).transpose()?.map_or(0, |log| log.len());
    let log = Log::new(log.as_ref(), length);

    // It is -1 in other journal modes.
    let recovered: i64 = database.query_row("PRAGMA wal_checkpoint", [], |row| row.get(1))?;
    let Ok(recovered) = u32::try_from(recovered) else { return Ok(true) };
    let page_size: u32 = database.query_row("PRAGMA page_size", [], |row| row.get(0))?;

    let index = File::open(beside(path, "-shm")).ok();
    Ok(log.ends_after(recovered, page_size, index.as_ref()))
}
