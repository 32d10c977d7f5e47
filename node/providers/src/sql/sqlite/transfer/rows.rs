//! Merges the rows of a file into a table, in one transaction.
//!
//! Only values that differ are written, since every changed byte travels to each replica and copy. In all statements, the
//! parameter `?N` is the Nth column of the file, and the first of those is the row's line.

use rusqlite::{Connection, ErrorCode, OptionalExtension as _, Row};
use wattle_contracts::provider::{SqlError, SqlErrorKind};

use super::{bind_row, has_rows, refused};
use crate::sql::sqlite::connection::Guarded;
use crate::sql::sqlite::statement::{self, explain};
use crate::sql::{FileImport, LINE_COLUMN, RowCounts, quoted};

/// The columns of the table's unique keys with their collations, the primary key first. A rowid has no index.
const UNIQUE_KEYS: &str = "SELECT -2, name, 'BINARY' FROM pragma_table_info(?1) \
      WHERE pk AND NOT EXISTS (SELECT 1 FROM pragma_index_list(?1) WHERE origin = 'pk') \
    UNION ALL SELECT iif(list.origin = 'pk', -1, list.seq), part.name, part.coll \
      FROM pragma_index_list(?1) AS list, pragma_index_xinfo(list.name) AS part \
      WHERE list.\"unique\" AND NOT list.partial AND part.key ORDER BY 1";

/// The tables with a foreign key to a table.
const CHILDREN: &str = "SELECT DISTINCT child.name FROM sqlite_schema AS child, pragma_foreign_key_list(child.name) AS key \
    WHERE child.type = 'table' AND key.\"table\" = ?1 COLLATE NOCASE";

/// The temporary table with the keys of the file.
const KEYS: &str = "wattle_import_keys";

struct Merge<'a> {
    database: &'a Connection,
    file: &'a Connection,
    /// The quoted name of the table, in both.
    table: String,
    columns: Vec<Column>,
    /// The columns that identify a row. It is empty if the file has no unique key of the table.
    key: Vec<Column>,
    /// The tables that refer to it.
    children: Vec<String>,
}

#[derive(Clone)]
struct Column {
    /// Its quoted name.
    name: String,
    /// Its position in the file, from 1.
    number: usize,
    declared_type: String,
    collation: String,
}

/// Merges `table` of `file` into that of the database, and creates that if it is missing. After an error, returning the
/// connection rolls everything back.
pub(super) fn merge(
    connection: &Guarded,
    file: &Connection,
    table: &str,
    import: &FileImport,
) -> Result<RowCounts, SqlError> {
    statement::begin(connection)?;
    connection.counters().note_transaction();
    let merge = Merge::new(connection.of_component(), file, table).map_err(explain)?;
    let before = merge.count("1")?;

    if !merge.key.is_empty() {
        merge.collect_keys()?;
        if !import.is_raw {
            merge.check_leading_zeros()?;
        }
    } else if before > 0 && !(import.replace && merge.children.is_empty()) {
        let other_way =
            if merge.children.is_empty() { ", or replace all rows with --replace" } else { "" };
        return Err(refused(format!(
            "`{table}` has rows, and the file has no primary or unique key of it by which to match them: add the \
             key's columns{other_way}"
        )));
    }

    let mut counts = RowCounts::default();
    // First, since a new row may take a unique value from a deleted one.
    if import.replace {
        counts.deleted = before - merge.delete_absent()?;
    }
    merge.write_rows(&mut counts)?;
    if merge.count("1")? < before - counts.deleted + counts.added {
        return Err(refused("a trigger or an ON CONFLICT clause of the table would delete rows: look for a repeated unique value".into()));
    }
    statement::end(connection, true).map_err(|error| merge.name_orphan(error))?;
    Ok(counts)
}

impl<'a> Merge<'a> {
    fn new(database: &'a Connection, file: &'a Connection, name: &str) -> rusqlite::Result<Self> {
        let table = quoted(name);
        let select = file.prepare(&format!("SELECT * FROM {table}"))?;
        let columns = select.columns().zip(1..).skip(1).map(|(column, number)| Column {
            name: quoted(column.name()),
            number,
            declared_type: column.decl_type().unwrap_or_default().to_owned(),
            collation: "BINARY".into(),
        });
        let columns: Vec<Column> = columns.collect();

        let definitions = list(&columns, ", ", |it| format!("{} {}", it.name, it.declared_type));
        database.execute(&format!("CREATE TABLE IF NOT EXISTS {table} ({definitions})"), [])?;
        // A row may refer to one further down.
        database.execute_batch("PRAGMA defer_foreign_keys = ON")?;

        let key = find_key(database, name, &columns)?;
        let mut children = database.prepare(CHILDREN)?;
        let children = children.query_map([name], |row| row.get(0))?.collect::<Result<_, _>>()?;
        Ok(Self { database, file, table, columns, key, children })
    }

    /// Fills [`KEYS`], whose columns convert and compare values as those of the table do.
    fn collect_keys(&self) -> Result<(), SqlError> {
        let Self { database, table, key, .. } = self;
        let names = list(key, ", ", |it| it.name.clone());
        let indexed = list(key, ", ", |it| format!("{} COLLATE {}", it.name, it.collation));
        let create = format!(
            "CREATE TEMP TABLE {KEYS} AS SELECT 0 AS {LINE_COLUMN}, {names} FROM {table} LIMIT 0; \
             CREATE UNIQUE INDEX {KEYS}_index ON {KEYS} ({indexed})"
        );
        database.execute_batch(&create).map_err(explain)?;

        let values = list(key, ", ", Column::parameter);
        let is_complete = list(key, " AND ", |it| format!("?{} NOT NULL", it.number));
        let insert = format!("INSERT INTO {KEYS} SELECT ?1, {values} WHERE {is_complete}");
        let earlier = format!("SELECT {LINE_COLUMN} FROM {KEYS} WHERE {}", self.has_key());
        self.for_each_row(|row| match self.execute(&insert, row) {
            Ok(0) => Err(refused(format!("the key {names} is empty"))),
            Ok(_) => Ok(()),
            Err(error) if error.sqlite_error_code() == Some(ErrorCode::ConstraintViolation) => {
                let line = self.query(&earlier, row, |found| found.get::<_, i64>(0));
                let line = line.map_err(explain)?.unwrap_or_default();
                Err(refused(format!("line {line} has the same {names}: remove one of them")))
            }
            Err(error) => Err(explain(error)),
        })
    }

    /// Refuses a file that has `42` in place of the table's key `0042`, which would become a second row.
    fn check_leading_zeros(&self) -> Result<(), SqlError> {
        let table = &self.table;
        for Column { name, .. } in &self.key {
            let shortened = format!(
                "SELECT {name} FROM {table} WHERE typeof({name}) = 'text' AND {name} GLOB '0*' \
                 AND {name} NOT GLOB '*[^0-9]*' AND {name} NOT IN (SELECT {name} FROM {KEYS}) \
                 AND ltrim({name}, '0') IN (SELECT {name} FROM {KEYS} EXCEPT SELECT {name} FROM {table})"
            );
            let found = self.database.query_row(&shortened, [], |row| row.get::<_, String>(0));
            if let Some(key) = found.optional().map_err(explain)? {
                return Err(refused(format!(
                    "the file has the {name} {} where the table has {key}: a spreadsheet has probably dropped the \
                     leading zeros. Format the column as text, or add --raw if these are different rows",
                    key.trim_start_matches('0')
                )));
            }
        }
        Ok(())
    }

    /// Deletes the rows that the file lacks, and returns the number of the others.
    fn delete_absent(&self) -> Result<u64, SqlError> {
        let table = &self.table;
        let is_same = list(&self.key, " AND ", |Column { name, collation, .. }| {
            format!("{KEYS}.{name} = {table}.{name} COLLATE {collation}")
        });
        let is_kept = if self.key.is_empty() {
            "0".into()
        } else {
            format!("EXISTS (SELECT 1 FROM {KEYS} WHERE {is_same})")
        };
        let kept = self.count(&is_kept)?;
        if kept == self.count("1")? {
            return Ok(kept);
        }

        let orphans = self.count_orphans()?;
        self.database
            .execute(&format!("DELETE FROM {table} WHERE NOT {is_kept}"), [])
            .map_err(explain)?;
        // The commit would be too late: a new row may get the rowid of a deleted one, and with it its references.
        let mut counts = self.children.iter().zip(orphans).zip(self.count_orphans()?);
        if let Some(((child, _), _)) = counts.find(|((_, before), after)| after > before) {
            return Err(refused(format!(
                "a row of `{child}` would refer to a missing row of {table}: keep that row in the file, or import without --replace"
            )));
        }
        if self.count("1")? != kept {
            return Err(refused("an ON DELETE action or a trigger would change which rows are deleted: import without --replace first".into()));
        }
        Ok(kept)
    }

    /// The number of the table's rows that meet `condition`.
    fn count(&self, condition: &str) -> Result<u64, SqlError> {
        let count = format!("SELECT count(*) FROM {} WHERE {condition}", self.table);
        self.database
            .query_row(&count, [], |row| row.get(0))
            .map(i64::unsigned_abs)
            .map_err(explain)
    }

    /// The number of violated foreign keys in each of the children.
    fn count_orphans(&self) -> Result<Vec<i64>, SqlError> {
        let count = "SELECT count(*) FROM pragma_foreign_key_check(?1)";
        let count =
            |child| self.database.query_row(count, [child], |row| row.get(0)).map_err(explain);
        self.children.iter().map(count).collect()
    }

    /// An upsert would not do: it needs all required columns, and rewrites the index entries of equal values.
    fn write_rows(&self, counts: &mut RowCounts) -> Result<(), SqlError> {
        let Self { table, columns, .. } = self;
        let has_key = self.has_key();
        let names = list(columns, ", ", |it| it.name.clone());
        let values = list(columns, ", ", Column::parameter);
        let insert = format!("INSERT INTO {table} ({names}) VALUES ({values})");
        let differs =
            list(columns, ", ", |it| format!("{} IS NOT ?{} COLLATE BINARY", it.name, it.number));
        let compare = format!("SELECT {differs} FROM {table} WHERE {has_key}");

        self.for_each_row(|row| {
            let assignments =
                self.query(&compare, row, |differences| self.assignments(differences));
            let (written, count) = match assignments.map_err(explain)? {
                None => (self.execute(&insert, row), &mut counts.added),
                Some(assignments) if assignments.is_empty() => (Ok(1), &mut counts.unchanged),
                Some(assignments) => {
                    let update = format!("UPDATE {table} SET {assignments} WHERE {has_key}");
                    (self.execute(&update, row), &mut counts.changed)
                }
            };
            if written.map_err(explain)? == 0 {
                return Err(refused(
                    "a trigger or an ON CONFLICT clause of the table ignores it".into(),
                ));
            }
            *count += 1;
            Ok(())
        })
    }

    /// The `SET` clause for the columns that are true in `differences`.
    fn assignments(&self, differences: &Row<'_>) -> rusqlite::Result<String> {
        let mut assignments = Vec::new();
        for (place, column) in self.columns.iter().enumerate() {
            if differences.get::<_, bool>(place)? {
                assignments.push(format!("{} = ?{}", column.name, column.number));
            }
        }
        Ok(assignments.join(", "))
    }

    /// The condition for the row with the key of the file's row.
    fn has_key(&self) -> String {
        if self.key.is_empty() {
            return "0".into();
        }
        list(&self.key, " AND ", |it| {
            format!("{} = ?{} COLLATE {}", it.name, it.number, it.collation)
        })
    }

    /// Adds the tables to the `error` of a commit that a foreign key has refused.
    fn name_orphan(&self, error: SqlError) -> SqlError {
        if error.kind != SqlErrorKind::Constraint {
            return error;
        }
        let orphan = "SELECT \"table\", parent FROM pragma_foreign_key_check";
        match self.database.query_row(orphan, [], |row| <(String, String)>::try_from(row)) {
            Ok((child, parent)) => refused(format!(
                "{error}: a row of `{child}` would refer to a missing row of `{parent}`"
            )),
            Err(_) => error,
        }
    }

    fn for_each_row(
        &self,
        mut work: impl FnMut(&Row<'_>) -> Result<(), SqlError>,
    ) -> Result<(), SqlError> {
        let mut select =
            self.file.prepare(&format!("SELECT * FROM {}", self.table)).map_err(explain)?;
        let mut rows = select.raw_query();
        while let Some(row) = rows.next().map_err(explain)? {
            let line: i64 = row.get(0).map_err(explain)?;
            work(row)
                .map_err(|error| SqlError::new(error.kind, format!("line {line}: {error}")))?;
        }
        Ok(())
    }

    fn execute(&self, text: &str, row: &Row<'_>) -> rusqlite::Result<usize> {
        let mut statement = self.database.prepare_cached(text)?;
        bind_row(&mut statement, row)?;
        statement.raw_execute()
    }

    fn query<T>(
        &self,
        text: &str,
        row: &Row<'_>,
        read: impl FnOnce(&Row<'_>) -> rusqlite::Result<T>,
    ) -> rusqlite::Result<Option<T>> {
        let mut statement = self.database.prepare_cached(text)?;
        bind_row(&mut statement, row)?;
        statement.raw_query().next()?.map(read).transpose()
    }
}

impl Column {
    fn parameter(&self) -> String {
        format!("?{}", self.number)
    }
}

/// The first unique key of `table` that consists of `columns`.
fn find_key(
    database: &Connection,
    table: &str,
    columns: &[Column],
) -> rusqlite::Result<Vec<Column>> {
    let mut parts = database.prepare(UNIQUE_KEYS)?;
    let parts: Vec<(i64, Option<String>, String)> =
        parts.query_map([table], |row| row.try_into())?.collect::<Result<_, _>>()?;
    let in_file = |(_, name, collation): &(i64, Option<String>, String)| {
        let name = quoted(name.as_deref()?);
        let column = columns.iter().find(|column| column.name == name)?;
        Some(Column { collation: quoted(collation), ..column.clone() })
    };
    // Other keys than the primary one may be NULL, and an empty table does not need them.
    let has_rows = has_rows(database, table)?;
    let is_needed = |key: &&[(i64, _, _)]| has_rows || key.iter().all(|(rank, _, _)| *rank < 0);
    let mut keys = parts.chunk_by(|one, next| one.0 == next.0).filter(is_needed);
    Ok(keys.find_map(|key| key.iter().map(in_file).collect()).unwrap_or_default())
}

fn list(columns: &[Column], separator: &str, item: impl Fn(&Column) -> String) -> String {
    columns.iter().map(item).collect::<Vec<_>>().join(separator)
}
