//! The integrity check of one database, its repair, and its number of rows.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rusqlite::{Connection, Error, ErrorCode, ffi};
use wattle_contracts::provider::{SqlError, SqlErrorKind};
use wattle_node_local::data_dir::make_private_folder;
use wattle_node_local::store_report::Damage;
use wattle_node_storage::state::{IsCancelled, note_damage};

use super::checksums::PageChecksums;
use super::connection::size_of_database;
use super::replica::Source;
use super::{CHECKSUMS, FILE, vfs};
use crate::replication::DAMAGED_FOLDER;

/// The wait for another connection's recovery of the log.
const BUSY_TIMEOUT: Duration = Duration::from_secs(20);

/// SQLite instructions between two polls for cancellation.
const POLL_INTERVAL: i32 = 10_000;

/// A replica can't apply a commit, because its staged file is damaged.
#[derive(Debug, thiserror::Error)]
#[error("a large transaction was damaged on the disk before it reached the SQL database")]
struct DamagedTransaction;

/// The error of a statement that meets damage.
pub(super) fn damaged() -> SqlError {
    note_damage();
    SqlError::new(
        SqlErrorKind::Other,
        "the database is damaged on the disk; see: wattle store check",
    )
}

pub(super) fn is_damage(error: &Error) -> bool {
    let (Error::SqliteFailure(error, _) | Error::SqlInputError { error, .. }) = error else {
        return false;
    };
    error.extended_code.get() == ffi::SQLITE_IOERR_DATA
        || matches!(error.code, ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase)
}

pub(crate) fn is_database(folder: &Path) -> bool {
    [FILE, CHECKSUMS].iter().any(|file| folder.join(file).is_file())
}

fn connect(source: &Source) -> Result<Connection> {
    let connection = vfs::connect(source.path())?;
    connection.busy_timeout(BUSY_TIMEOUT)?;
    // A restored database has no log yet, and a long read would keep apps from switching to one.
    if size_of_database(source.path())? > 0 {
        connection.execute_batch("PRAGMA journal_mode = WAL")?;
    }
    Ok(connection)
}

fn is_sound(folder: &Path, is_cancelled: &IsCancelled) -> Result<bool> {
    let source = Source::of(&folder.join(FILE))?;
    if source.has_damaged_transaction() {
        return Err(DamagedTransaction.into());
    }

    let outcome = scan(&source, is_cancelled);
    if !matches!(outcome, Ok(true)) {
        source.check_settled()?;
    }
    outcome
}

fn scan(source: &Source, is_cancelled: &IsCancelled) -> Result<bool> {
    let (mut connection, poll) = (connect(source)?, Arc::clone(is_cancelled));
    connection.progress_handler(POLL_INTERVAL, Some(move || poll()))?;
    connection.execute_batch("PRAGMA ignore_check_constraints = ON")?;
    let free_pages: i64 = connection.query_row("PRAGMA freelist_count", [], |row| row.get(0))?;
    let mut mismatches = None;
    match source {
        _ if free_pages == 0 => {}
        Source::Replica(view) => view.verify(&**is_cancelled)?,
        Source::Direct { file, .. } => {
            let checksums = PageChecksums::open(file)?.context("the database was deleted")?;
            mismatches = Some((checksums.mismatches(file, &**is_cancelled)?, checksums));
        }
    }
    let verdict: String = connection.query_row("PRAGMA quick_check(1)", [], |row| row.get(0))?;
    if let Some((mismatches, checksums)) = mismatches.filter(|_| verdict == "ok") {
        // These pages are not in use. They would fail every backup, which copies free pages too.
        checksums.forget(&mismatches)?;
    }
    Ok(verdict == "ok")
}

/// Reads every page in use of the database in `folder`, which verifies it, and checks the structure.
pub(crate) fn check(store: &str, folder: &Path, is_cancelled: &IsCancelled) -> Result<Vec<Damage>> {
    let name = folder.file_name().unwrap_or_default().display();
    let is_invalid = |error: &io::Error| error.kind() == ErrorKind::InvalidData;
    match folder.join(FILE).exists().then(|| is_sound(folder, is_cancelled)) {
        Some(Ok(true)) => return Ok(Vec::new()),
        Some(Err(error)) if error.is::<DamagedTransaction>() => {
            return Ok(vec![Damage::lost(store, format!("{error} `{name}`"))]);
        }
        Some(Err(error)) if error.downcast_ref().is_some_and(is_invalid) => {}
        Some(Err(error)) if !error.downcast_ref().is_some_and(is_damage) => return Err(error),
        _ => {}
    }
    let remedy = format!(
        "restore a backup (wattle node restore), or set that database aside and continue with an empty \
         one: wattle store repair {store}"
    );
    let problem = format!("the SQL database `{name}` differs from its checksums");
    Ok(vec![Damage { remedy, ..Damage::lost(store, problem) }])
}

/// Moves a damaged database out of the way. SQLite can't drop single pages, and its `.recover` command can't tell wrong
/// values from right ones, so that is left to the operator.
pub(crate) fn repair(store: &str, folder: &Path, is_cancelled: &IsCancelled) -> Result<()> {
    if check(store, folder, is_cancelled)?.is_empty() {
        return Ok(());
    }
    let source = Source::of(&folder.join(FILE))?;
    ensure!(
        matches!(source, Source::Direct { .. }),
        "the database belongs to a replica, which is repaired from the other replicas, or from a backup of the store"
    );
    Ok(set_aside(folder)?)
}

/// Moves the database in `folder` out of its store.
pub(super) fn set_aside(folder: &Path) -> io::Result<()> {
    let place = place_aside(folder)?;
    fs::rename(folder, &place)?;
    tracing::warn!(to = %place.display(), "a damaged database was set aside");
    File::open(folder.parent().unwrap_or(folder))?.sync_all()
}

/// Creates an empty folder in which the database in `folder` can be kept.
pub(super) fn place_aside(folder: &Path) -> io::Result<PathBuf> {
    let all = folder.with_file_name(DAMAGED_FOLDER);
    make_private_folder(&all)?;
    let name = folder.file_name().unwrap_or_default();
    Ok(tempfile::Builder::new().prefix(name).tempdir_in(all)?.keep())
}

/// The rows in all tables, without those of SQLite itself and of full-text indexes.
pub(crate) fn count_rows(folder: &Path) -> Result<u64> {
    let source = Source::of(&folder.join(FILE))?;
    count(&source).or_else(|error| source.check_settled().map_err(Into::into).and(Err(error)))
}

/// The messages in the outbox that are yet to be delivered.
pub(crate) fn count_undelivered(folder: &Path) -> Result<u64> {
    let connection = connect(&Source::of(&folder.join(FILE))?)?;
    let mut messages = 0;
    for table in crate::sql::UNDELIVERED_TABLES {
        if connection.table_exists(None, table)? {
            let count = format!("SELECT count(*) FROM {table}");
            messages +=
                connection.query_row(&count, [], |row| row.get::<_, i64>(0))?.unsigned_abs();
        }
    }
    Ok(messages)
}

fn count(source: &Source) -> Result<u64> {
    const TABLES: &str = "SELECT name FROM pragma_table_list \
                          WHERE schema = 'main' AND type IN ('table', 'virtual') AND name NOT GLOB 'sqlite_*'";
    let connection = connect(source)?;
    let snapshot = connection.unchecked_transaction()?;
    let mut tables = snapshot.prepare(TABLES)?;
    let mut rows = 0;
    for table in tables.query_map([], |row| row.get::<_, String>(0))? {
        let count = format!("SELECT count(*) FROM \"{}\"", table?.replace('"', "\"\""));
        match snapshot.query_row(&count, [], |row| row.get::<_, i64>(0)) {
            Ok(count) => rows += count.unsigned_abs(),
            // Some virtual tables can't be scanned.
            Err(error) if error.sqlite_error_code() == Some(ErrorCode::Unknown) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(rows)
}
