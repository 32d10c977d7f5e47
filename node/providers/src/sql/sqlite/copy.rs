//! Snapshots of databases that are in use, and the check of a copy.

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use rusqlite::backup::{Backup, StepResult};
use rusqlite::config::DbConfig;
use rusqlite::{Connection, OpenFlags};
use wattle_node_local::data_dir::open_private;

use super::check::{damaged, is_damage};
use super::checksums::PAGE_BYTES;
use super::replica::Source;
use super::shared_syncs::SharedSyncs;
use crate::sql::files::LOG;

/// Maximum wait for a database that nobody can read, for example during its recovery after a crash.
const BUSY_TIMEOUT: Duration = Duration::from_secs(5);

/// Number of pages copied between two reports of progress.
pub(super) const PAGES_PER_STEP: i32 = 4096;

/// An open read transaction. The database's log can't be truncated until it is dropped.
pub(crate) struct SqlSnapshot {
    connection: Connection,
    _source: Source,
}

impl SqlSnapshot {
    /// Opens the database `file` and begins a read transaction on it.
    pub(crate) fn begin(file: &Path) -> Result<Self> {
        let source = Source::of(file)?;
        // The copy could have half of a transaction.
        source.check_settled()?;
        // Verifies each page against its checksum.
        let connection = super::vfs::connect(source.path())?;
        connection.busy_timeout(BUSY_TIMEOUT)?;
        // In any other journal mode, as after a restore, a reader blocks writers.
        connection.execute_batch("PRAGMA journal_mode = WAL").map_err(explain)?;
        // An idle database would otherwise fail every backup after a failed sync.
        let syncs = SharedSyncs::of(source.path());
        syncs.mend(&connection)?;

        connection.execute_batch("BEGIN").map_err(explain)?;
        // The first read fixes the snapshot.
        connection.query_row("PRAGMA schema_version", [], |_| Ok(())).map_err(explain)?;
        // It may have commits whose callers are still waiting for the disk.
        syncs.block_until_durable()?;
        Ok(Self { connection, _source: source })
    }

    /// Copies the snapshot to the new file `to`. An error of `on_step` aborts the copy.
    pub(crate) fn copy_to(self, to: &Path, on_step: &mut dyn FnMut() -> Result<()>) -> Result<()> {
        copy(&self.connection, to, on_step)
    }
}

/// Copies the database that `from` has a read transaction on to the new file `to`. Most copies are temporary, so it is
/// not synced.
pub(super) fn copy(
    from: &Connection,
    to: &Path,
    on_step: &mut dyn FnMut() -> Result<()>,
) -> Result<()> {
    drop(open_private(to)?);
    // An exclusive lock needs no shared memory, which network file systems lack.
    let settings = "PRAGMA locking_mode = EXCLUSIVE; PRAGMA synchronous = OFF";
    let mut copy = open(to)?;
    copy.execute_batch(&format!("{settings}; PRAGMA journal_mode = OFF"))?;
    // `VACUUM INTO` can't run in a transaction.
    let backup = Backup::new(from, &mut copy)?;
    loop {
        match backup.step(PAGES_PER_STEP).map_err(explain)? {
            StepResult::Done => break,
            StepResult::More => on_step()?,
            _ => bail!("the database is locked"),
        }
    }
    drop(backup);
    drop(copy);
    // The copy has the source's journal mode. It must be readable without a log beside it.
    Ok(open(to)?.execute_batch(&format!("{settings}; PRAGMA journal_mode = DELETE"))?)
}

/// Copies the commits in the log of the database `file` into that file. If it `must_complete`, no writer is active, and it
/// fails if a reader holds any commit back.
pub(crate) fn checkpoint(file: &Path, must_complete: bool) -> Result<()> {
    let source = Source::of(file)?;
    let connection = super::vfs::connect(source.path())?;
    connection.busy_timeout(BUSY_TIMEOUT)?;
    // The first read opens the log.
    connection.query_row("PRAGMA schema_version", [], |_| Ok(())).map_err(explain)?;
    let pragma =
        format!("PRAGMA wal_checkpoint({})", if must_complete { "FULL" } else { "PASSIVE" });
    let (busy, logged, copied): (i64, i64, i64) =
        connection.query_row(&pragma, [], |row| row.try_into()).map_err(explain)?;
    ensure!(
        !must_complete || (busy == 0 && logged == copied),
        "a backup or a check is reading it; try again when that has ended"
    );
    Ok(())
}

/// Moves all commits into the database `file` and empties its log, durably, before a replica takes the file over.
/// Connections that are still closing then have nothing left to write.
pub(super) fn empty_log(file: &Path) -> Result<()> {
    let connection = super::vfs::connect(file)?;
    connection.busy_timeout(BUSY_TIMEOUT)?;
    connection.execute_batch("PRAGMA journal_mode = WAL")?;
    let page_size: i64 = connection.query_row("PRAGMA page_size", [], |row| row.get(0))?;
    ensure!(
        page_size == PAGE_BYTES as i64,
        "its pages have {page_size} bytes instead of {PAGE_BYTES}"
    );
    // The first read opens the log.
    connection.query_row("PRAGMA schema_version", [], |_| Ok(()))?;
    let is_busy: bool =
        connection.query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |row| row.get(0))?;
    ensure!(!is_busy, "it is still in use");
    Ok(File::open(file.with_file_name(LOG))?.sync_all()?)
}

/// Runs SQLite's integrity check on a database that is not in use.
pub(crate) fn check_sql_copy(file: &Path) -> Result<()> {
    // SQLite takes an empty file for an empty database. A copy has at least its first page.
    ensure!(file.metadata()?.len() > 0, "it is empty");
    let connection = open(file)?;
    // A row may violate a constraint that depends on the time; that is not damage.
    connection.execute_batch("PRAGMA ignore_check_constraints = ON")?;
    let verdict: String =
        connection.query_row("PRAGMA integrity_check(1)", [], |row| row.get(0))?;
    ensure!(verdict == "ok", "{}", verdict.replace('\n', " "));
    Ok(())
}

fn explain(error: rusqlite::Error) -> anyhow::Error {
    if is_damage(&error) { anyhow::Error::msg(damaged().why) } else { error.into() }
}

/// Opens a copy, which has no checksums beside it.
pub fn open(file: &Path) -> Result<Connection> {
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let connection = Connection::open_with_flags(file, flags)?;
    super::functions::install(&connection)?;
    // A component wrote the schema.
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_TRUSTED_SCHEMA, false)?;
    Ok(connection)
}
