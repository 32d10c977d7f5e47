//! Wattle's own tables in a database that is imported or exported.
//!
//! The migrations and the inbox describe the data, so they travel with it. The outbox stays with its store: its messages would
//! otherwise be sent by two stores, or by none.

use rusqlite::{Connection, OptionalExtension as _, Result};
use wattle_contracts::message::OutboxTag;
use wattle_contracts::record::Migration;
use wattle_mesh_core::outbox::{mark_restored_outbox, store_name_query};

use super::{bind_row, has_rows};
use crate::sql::migrator::{CREATE_TABLE, INSERT};
use crate::sql::{UNDELIVERED_TABLES, quoted};

/// The outbox's tables, and then their indexes.
const OUTBOX: &str = "SELECT name, sql, type = 'table' FROM sqlite_schema \
    WHERE tbl_name GLOB 'wattle_outbox*' AND type IN ('table', 'index') AND sql NOT NULL ORDER BY type DESC";

/// The migrations that the database in `file` has recorded.
pub fn recorded_migrations(file: &Connection) -> Result<Vec<Migration>> {
    if !file.table_exists(None, "wattle_migrations")? {
        return Ok(Vec::new());
    }
    let list =
        "SELECT number, file, checksum FROM wattle_migrations GROUP BY number ORDER BY number";
    file.prepare(list)?
        .query_map([], |row| {
            Ok(Migration { number: row.get(0)?, path: row.get(1)?, checksum: row.get(2)? })
        })?
        .collect()
}

/// Records that the database in `file` has exactly these migrations. The import fills in their provider.
pub fn record_migrations(file: &Connection, applied: &[Migration]) -> Result<()> {
    file.execute_batch("DROP TABLE IF EXISTS wattle_migrations")?;
    file.execute_batch(CREATE_TABLE)?;
    for Migration { number, path, checksum } in applied {
        file.execute(INSERT, ("", number, path, checksum))?;
    }
    Ok(())
}

/// Removes the outbox from `file`, and returns the number of its undelivered messages.
pub fn drop_outbox(file: &Connection) -> Result<u64> {
    let mut undelivered = 0;
    for (name, _, _) in outbox_of(file)?.into_iter().filter(|(_, _, is_table)| *is_table) {
        if UNDELIVERED_TABLES.contains(&name.as_str()) {
            let count = format!("SELECT count(*) FROM {name}");
            undelivered += file.query_row(&count, [], |row| row.get::<_, i64>(0))?.unsigned_abs();
        }
        file.execute_batch(&format!("DROP TABLE {}", quoted(&name)))?;
    }
    Ok(undelivered)
}

/// Records that the outbox in `file`, if it has one, is from the store `source`.
pub(super) fn mark_outbox(file: &Connection, source: OutboxTag) -> Result<()> {
    if outbox_of(file)?.is_empty() {
        return Ok(());
    }
    mark_restored_outbox(source).iter().try_for_each(|it| file.execute_batch(&it.text))
}

/// Whether messages wait in `file`, and no log has written the name of their store into it.
pub(super) fn has_unnamed_messages(file: &Connection) -> Result<bool> {
    let is_named = file.table_exists(None, "wattle_outbox_state")?
        && file.prepare(&store_name_query())?.exists([])?;
    Ok(!is_named && file.table_exists(None, "wattle_outbox")? && has_rows(file, "wattle_outbox")?)
}

/// Gives `file` the outbox of `database` in place of its own.
pub(super) fn keep_outbox(database: &Connection, file: &Connection) -> Result<()> {
    file.execute_batch("BEGIN")?;
    drop_outbox(file)?;
    for (name, create, is_table) in outbox_of(database)? {
        file.execute(&create, [])?;
        if is_table {
            copy_rows(database, file, &quoted(&name))?;
        }
    }

    // The position of a delivered message must not be used again.
    if database.table_exists(None, "wattle_outbox")? {
        let last = "SELECT seq FROM sqlite_sequence WHERE name = 'wattle_outbox'";
        let last: Option<i64> = database.query_row(last, [], |row| row.get(0)).optional()?;
        file.execute("DELETE FROM sqlite_sequence WHERE name = 'wattle_outbox'", [])?;
        file.execute(
            "INSERT INTO sqlite_sequence VALUES ('wattle_outbox', ?1)",
            [last.unwrap_or(0)],
        )?;
    }
    file.execute_batch("COMMIT")
}

fn outbox_of(database: &Connection) -> Result<Vec<(String, String, bool)>> {
    database.prepare(OUTBOX)?.query_map([], |row| row.try_into())?.collect()
}

fn copy_rows(from: &Connection, to: &Connection, table: &str) -> Result<()> {
    let mut select = from.prepare(&format!("SELECT * FROM {table}"))?;
    let places = vec!["?"; select.column_count()].join(", ");
    let mut insert = to.prepare(&format!("INSERT INTO {table} VALUES ({places})"))?;
    let mut rows = select.raw_query();
    while let Some(row) = rows.next()? {
        bind_row(&mut insert, row)?;
        insert.raw_execute()?;
    }
    Ok(())
}
