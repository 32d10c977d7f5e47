//! Copies a file into a database through one of its own connections, so that a replica's log sees a restore as
//! one transaction. Everything here blocks.

mod own_tables;
mod rows;

use std::path::Path;

use rusqlite::backup::{Backup, StepResult};
use rusqlite::config::DbConfig;
use rusqlite::{Connection, Row, Statement};
use wattle_contracts::message::OutboxTag;
use wattle_contracts::provider::{SqlError, SqlErrorKind};
use wattle_node_storage::state::StoreWrite;

pub use self::own_tables::{drop_outbox, record_migrations, recorded_migrations};
use super::connection::Guarded;
use super::copy::{self, PAGES_PER_STEP};
use super::statement::explain;
use crate::sql::{APP_TABLES, FileImport, RowCounts, quoted};

/// Replaces the database of `provider` with the file `from`.
pub(super) fn import(
    connection: &mut Guarded,
    from: &Path,
    provider: &str,
) -> Result<(), SqlError> {
    overwrite(connection, &open_source(from, provider)?)
}

/// See [`crate::sql::mark_source`].
pub(in crate::sql) fn mark_source(
    file: &Path,
    source: OutboxTag,
    provider: &str,
) -> Result<(), SqlError> {
    own_tables::mark_outbox(&open_source(file, provider)?, source).map_err(explain)
}

/// See [`crate::sql::has_unnamed_messages`].
pub(in crate::sql) fn has_unnamed_messages(file: &Path, provider: &str) -> Result<bool, SqlError> {
    own_tables::has_unnamed_messages(&open_source(file, provider)?).map_err(explain)
}

/// Opens a file that is to enter a database of `provider`.
pub(super) fn open_source(file: &Path, provider: &str) -> Result<Connection, SqlError> {
    prepare(file, provider).map_err(unusable)
}

/// Executes `import`, whose file is open as `source`. The connection must have the turn to write, so that no app adds a row or a
/// message between the steps.
pub(super) fn import_file(
    connection: &mut Guarded,
    source: &Connection,
    import: &FileImport,
) -> Result<RowCounts, SqlError> {
    if let Some(table) = &import.table {
        return rows::merge(connection, source, table, import);
    }

    let database = connection.of_component();
    if !import.replace && has_data(database).map_err(explain)? {
        return Err(refused("the database has data: to delete that, add --replace".into()));
    }
    own_tables::keep_outbox(database, source).map_err(explain)?;
    overwrite(connection, source).map(|()| RowCounts::default())
}

fn overwrite(connection: &mut Guarded, source: &Connection) -> Result<(), SqlError> {
    connection.leave_room().map_err(explain)?;
    // See `Guarded::hold_backups`.
    let holds_backups = !connection.is_view();
    let backup = Backup::new(source, connection.exclusive()).map_err(explain)?;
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
    // The file is temporary.
    source.execute_batch("PRAGMA synchronous = OFF")?;
    source.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_TRIGGER, false)?;
    let is_migrated = "SELECT count(*) > 0 FROM sqlite_schema WHERE type = 'table' AND name = 'wattle_migrations'";
    if source.query_row(is_migrated, [], |row| row.get::<_, bool>(0))? {
        source.execute("UPDATE OR REPLACE wattle_migrations SET provider = ?1", [provider])?;
    }
    Ok(source)
}

fn has_data(database: &Connection) -> rusqlite::Result<bool> {
    for table in database.prepare(APP_TABLES)?.query_map([], |row| row.get::<_, String>(0))? {
        if has_rows(database, &table?)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn has_rows(database: &Connection, table: &str) -> rusqlite::Result<bool> {
    database.prepare(&format!("SELECT 1 FROM {}", quoted(table)))?.exists([])
}

/// Gives each parameter of `statement` the value at its position in `row`.
fn bind_row(statement: &mut Statement<'_>, row: &Row<'_>) -> rusqlite::Result<()> {
    for place in 0..statement.parameter_count() {
        statement.raw_bind_parameter(place + 1, row.get_ref(place)?)?;
    }
    Ok(())
}

fn unusable(error: anyhow::Error) -> SqlError {
    SqlError::new(SqlErrorKind::Other, format!("the SQLite file is unusable: {error:#}"))
}

fn refused(why: String) -> SqlError {
    SqlError::new(SqlErrorKind::Refused, why)
}
