//! Copies a database to a file and back through one of its own connections, so that a replica's log sees a restore as
//! one transaction. Everything here blocks.

use std::path::Path;

use rusqlite::Connection;
use rusqlite::backup::{Backup, StepResult};
use rusqlite::config::DbConfig;
use wattle_contracts::provider::{SqlError, SqlErrorKind};
use wattle_node_storage::state::StoreWrite;

use super::connection::Guarded;
use super::copy::{self, PAGES_PER_STEP};
use super::statement::explain;

/// Writes a snapshot to the new file `to`.
pub(super) fn export(connection: &Guarded, to: &Path) -> Result<(), SqlError> {
    // The first read fixes the snapshot. Returning the connection ends the transaction.
    connection
        .run("BEGIN")
        .and_then(|()| connection.number("PRAGMA schema_version"))
        .map_err(explain)?;
    copy::copy(connection.of_component(), to, &mut || Ok(()))
        .map_err(|error| SqlError::new(SqlErrorKind::Other, format!("{error:#}")))
}

/// Replaces the database of `provider` with the file `from`.
pub(super) fn import(
    connection: &mut Guarded,
    from: &Path,
    provider: &str,
) -> Result<(), SqlError> {
    let source = prepare(from, provider).map_err(|error| {
        SqlError::new(SqlErrorKind::Other, format!("its file is unusable: {error:#}"))
    })?;
    connection.leave_room().map_err(explain)?;
    // See `Guarded::hold_backups`.
    let holds_backups = !connection.is_view();
    let backup = Backup::new(&source, connection.exclusive()).map_err(explain)?;
    // This step waits for other writers. Each of the others may commit.
    let mut progress = backup.step(0);
    while matches!(progress, Ok(StepResult::More)) {
        let _write = holds_backups.then(StoreWrite::begin);
        progress = backup.step(PAGES_PER_STEP);
    }
    match progress.map_err(explain)? {
        StepResult::Done => Ok(()),
        _ => Err(SqlError::new(SqlErrorKind::Busy, "a long transaction is writing to it")),
    }
}

/// Checks `file`, and gives its applied migrations to `provider`, which would otherwise run them again.
fn prepare(file: &Path, provider: &str) -> anyhow::Result<Connection> {
    if file.metadata()?.len() > 0 {
        copy::check_sql_copy(file)?;
    }
    let source = copy::open(file)?;
    source.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_TRIGGER, false)?;
    let is_migrated = "SELECT count(*) > 0 FROM sqlite_schema WHERE type = 'table' AND name = 'wattle_migrations'";
    if source.query_row(is_migrated, [], |row| row.get::<_, bool>(0))? {
        source.execute("UPDATE OR REPLACE wattle_migrations SET provider = ?1", [provider])?;
    }
    Ok(source)
}
