//! The fingerprint of an app's data in a database, and the differences between two exported ones. Everything here blocks.
//!
//! Wattle's own tables change without the app, for example when a message is delivered, so they are left out.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Result;
use rusqlite::types::ValueRef;
use rusqlite::{Connection, Params, Row};
use wattle_contracts::id::Digest;
use xxhash_rust::xxh3::Xxh3Default;

use super::copy;
use crate::sql::exported::{Changes, DatabaseSummary, Differences};
use crate::sql::quoted;

/// The app's part of the schema.
const SCHEMA: &str = "SELECT type, name, sql FROM main.sqlite_schema \
     WHERE tbl_name NOT GLOB 'sqlite_*' AND tbl_name NOT GLOB 'wattle_*'";

/// The tables of one schema that are plain or of one other type.
const TABLES: &str =
    "SELECT name FROM pragma_table_list WHERE schema = ?1 AND type IN ('table', ?2)";

/// The tables that show a transaction which has only sent or scheduled a message.
const WRITTEN_FOR_THE_APP: [&str; 2] = ["sqlite_sequence", "wattle_outbox_later"];

/// The tables of messages, with their names in a preview.
const OUTBOXES: [(&str, &str); 2] =
    [("wattle_outbox", "outbox"), ("wattle_outbox_later", "scheduled messages")];

/// The fingerprint of the data that `connection` sees.
pub(super) fn fingerprint(connection: &Connection) -> rusqlite::Result<Digest> {
    let schema = hash_of_rows(connection, &format!("{SCHEMA} ORDER BY 1, 2"))?;
    let mut parts = Vec::from_iter(schema.map(|hash| hash.to_string()));
    // The rows of a virtual table are in its shadow tables.
    for table in names(connection, TABLES, ["main", "shadow"])? {
        if is_of_app(&table) || WRITTEN_FOR_THE_APP.contains(&table.as_str()) {
            let query = format!("SELECT * FROM main.{} NOT INDEXED", quoted(&table));
            if let Some(rows) = hash_of_rows(connection, &query)? {
                parts.push(format!("{} {rows}", quoted(&table)));
            }
        }
    }
    Ok(Digest::of(parts.join("\n").as_bytes()))
}

/// The fingerprint and the migrations of an exported `file`.
pub(crate) fn summary(file: &Path, known: Option<Digest>) -> Result<DatabaseSummary> {
    let connection = copy::open(file)?;
    let mut migrations = Vec::new();
    if connection.table_exists(None, "wattle_migrations")? {
        let mut list = connection.prepare("SELECT file, checksum FROM wattle_migrations")?;
        migrations = list.query_map([], |row| row.try_into())?.collect::<Result<_, _>>()?;
    }
    let fingerprint = known.map_or_else(|| fingerprint(&connection), Ok)?;
    Ok(DatabaseSummary { fingerprint, migrations })
}

/// Describes the changes from the exported file `old` to `new`. A missing one counts as empty.
pub(crate) fn differences(old: Option<&Path>, new: Option<&Path>) -> Result<Differences> {
    let empty = Path::new(":memory:");
    let connection = copy::open(new.unwrap_or(empty))?;
    connection.execute("ATTACH ?1 AS old", [old.unwrap_or(empty).to_string_lossy()])?;
    let before = names(&connection, TABLES, ["old", "virtual"])?;
    let after = names(&connection, TABLES, ["main", "virtual"])?;

    let mut lines = Vec::new();
    let mut resends = false;
    for table in before.union(&after) {
        let outbox = OUTBOXES.iter().find(|(name, _)| name == table);
        if outbox.is_none() && !is_of_app(table) {
            continue;
        }
        let rows = |schema| count(&connection, &format!("{schema}.{}", quoted(table)));
        let found = if !before.contains(table) {
            rows("main")
                .map(|added| (Changes { added, ..Changes::default() }, vec!["created".into()]))
        } else if !after.contains(table) {
            rows("old")
                .map(|deleted| (Changes { deleted, ..Changes::default() }, vec!["dropped".into()]))
        } else {
            compare(&connection, table)
        };

        match (found, outbox) {
            (Ok((changes, _)), Some(_)) if changes == Changes::default() => {}
            (Ok((Changes { added, changed, deleted }, _)), Some((_, name))) => {
                resends |= deleted + changed > 0;
                lines.push(format!(
                    "{name}: {} will not be sent, and {} will be sent again",
                    added + changed,
                    deleted + changed
                ));
            }
            (Ok((changes, mut notes)), None) => {
                notes.extend(changes.describe("row"));
                if !notes.is_empty() {
                    lines.push(format!("table {table}: {}", notes.join(", ")));
                }
            }
            // Some virtual tables can't be scanned, and a rebuilt table may have no key in common with its former self.
            (Err(error), _) => {
                lines.push(format!("table {table}: any changes; it can't be compared ({error})"));
            }
        }
    }

    let old_schema = SCHEMA.replace("main.", "old.");
    let others = format!(
        "SELECT type || ' ' || name || ': definition changed' FROM ({SCHEMA} UNION ALL {old_schema}) \
         WHERE type != 'table' GROUP BY type, name, sql HAVING count(*) = 1"
    );
    lines.extend(names(&connection, &others, [])?);
    Ok(Differences { lines, resends })
}

/// The changes of the rows and of the columns of a table that both databases have.
fn compare(connection: &Connection, table: &str) -> rusqlite::Result<(Changes, Vec<String>)> {
    let columns = |schema: &str, only_key: bool| {
        let query = "SELECT name FROM pragma_table_info(?1, ?2) WHERE pk >= ?3";
        names(connection, query, (table, schema, only_key))
    };
    let before = columns("old", false)?;
    let after = columns("main", false)?;
    let mut key = columns("main", true)?;
    if key.is_empty() || key != columns("old", true)? {
        key = BTreeSet::from(["_rowid_".to_owned()]);
    }

    let all_equal = |columns: &BTreeSet<String>, collation: &str| -> String {
        let equal = |name| format!(" AND a.{name} IS b.{name} {collation}");
        columns.iter().map(|name| quoted(name)).map(equal).collect()
    };
    let same_key = all_equal(&key, "");
    let same_row = same_key.clone() + &all_equal(&(&before & &after), "COLLATE BINARY");
    let table = quoted(table);
    let is_missing = |schema: &str, condition: &str| {
        format!("NOT EXISTS (SELECT 1 FROM {schema}.{table} a WHERE 1 {condition})")
    };
    let differing = format!(
        "SELECT count(*), count(*) FILTER (WHERE {}) FROM main.{table} b WHERE {}",
        is_missing("old", &same_key),
        is_missing("old", &same_row)
    );
    let (differing, added): (i64, i64) =
        connection.query_row(&differing, [], |row| row.try_into())?;
    let changes = Changes {
        added: added.unsigned_abs(),
        changed: differing.abs_diff(added),
        deleted: count(
            connection,
            &format!("old.{table} b WHERE {}", is_missing("main", &same_key)),
        )?,
    };

    let new = after.difference(&before).map(|name| format!("column {name} added"));
    let dropped = before.difference(&after).map(|name| format!("column {name} dropped"));
    Ok((changes, new.chain(dropped).collect()))
}

/// The hash of the rows of `query`, if it has any.
///
/// Writers wait while it is computed, so it is fast and not cryptographic. A forged collision needs the right to write,
/// with which the data can be deleted anyway.
fn hash_of_rows(connection: &Connection, query: &str) -> rusqlite::Result<Option<u128>> {
    let mut statement = connection.prepare(query)?;
    let columns = statement.column_count();
    let mut rows = statement.query([])?;

    let mut hasher = None;
    while let Some(row) = rows.next()? {
        hash_row(hasher.get_or_insert_with(Xxh3Default::new), row, columns)?;
    }
    Ok(hasher.map(|hasher| hasher.digest128()))
}

fn hash_row(hasher: &mut Xxh3Default, row: &Row<'_>, columns: usize) -> rusqlite::Result<()> {
    for column in 0..columns {
        let (kind, number, rest): (u8, u64, &[u8]) = match row.get_ref(column)? {
            ValueRef::Null => (0, 0, &[]),
            ValueRef::Integer(value) => (1, value.cast_unsigned(), &[]),
            ValueRef::Real(value) => (2, value.to_bits(), &[]),
            ValueRef::Text(text) => (3, text.len() as u64, text),
            ValueRef::Blob(blob) => (4, blob.len() as u64, blob),
        };
        hasher.update(&[kind]);
        hasher.update(&number.to_le_bytes());
        hasher.update(rest);
    }
    Ok(())
}

fn names(
    connection: &Connection,
    query: &str,
    parameters: impl Params,
) -> rusqlite::Result<BTreeSet<String>> {
    connection.prepare(query)?.query_map(parameters, |row| row.get(0))?.collect()
}

fn count(connection: &Connection, rows: &str) -> rusqlite::Result<u64> {
    let query = format!("SELECT count(*) FROM {rows}");
    connection.query_row(&query, [], |row| row.get(0)).map(i64::unsigned_abs)
}

fn is_of_app(table: &str) -> bool {
    !table.starts_with("sqlite_") && !table.starts_with("wattle_")
}
