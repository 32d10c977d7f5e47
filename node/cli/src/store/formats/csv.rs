//! One table as CSV, in the forms in which spreadsheets and programs write it.

pub(in crate::store) mod keys;
mod number;
mod reader;
mod records;
mod value;
mod writer;

use std::path::Path;

use anyhow::{Result, ensure};
use rusqlite::types::Value;
use rusqlite::{Connection, params_from_iter};
use wattle_node_providers::sql::{APP_TABLES, LINE_COLUMN, quoted};

pub(in crate::store) use self::number::DecimalMark;
use self::reader::Reader;
use self::value::Kind;
pub(in crate::store) use self::value::Style;
use self::writer::Writer;
use super::dump::literal;
use super::sqlite_file;
use crate::output::shown;

/// A column of a table.
#[derive(Debug, Clone)]
pub(in crate::store) struct Column {
    name: String,
    kind: Kind,
    /// Whether it is `NOT NULL`, and no part of the primary key.
    is_required: bool,
    /// Whether its type is `date` or `datetime`.
    is_date: bool,
}

impl Column {
    pub(in crate::store) fn new(name: &str, declared_type: &str, is_required: bool) -> Self {
        let is_date = declared_type.to_ascii_lowercase().starts_with("date");
        Self { name: name.to_owned(), kind: Kind::of(declared_type), is_required, is_date }
    }

    /// The query for the arguments of [`Self::new`], for each column of `table` that is not generated.
    pub(in crate::store) fn query(table: &str) -> String {
        format!(
            "SELECT name, type, \"notnull\" AND NOT pk FROM pragma_table_info({})",
            literal(table.into())
        )
    }

    fn takes_empty_text(&self) -> bool {
        self.is_required && self.kind == Kind::Text
    }
}

/// Converts the file `from` into `table` of the new database `to`, and returns the number of rows. The store's table has the
/// `known` columns, or none if the import is to create it.
pub(in crate::store) fn read(
    from: &Path,
    style: Style,
    table: &str,
    known: &[Column],
    to: &Path,
) -> Result<u64> {
    let reader = Reader::open(from, known, style)?;
    let definition = |column: &Column| {
        let declared_type = match column.kind {
            // Only the store's table converts values.
            _ if !known.is_empty() => "",
            Kind::Integer => "integer",
            Kind::Real => "real",
            _ => "text",
        };
        format!("{} {declared_type}", quoted(&column.name))
    };
    let definitions: Vec<String> = reader.columns().map(definition).collect();
    let places = ", ?".repeat(definitions.len());
    let definitions = definitions.join(", ");
    let table = quoted(table);

    let database = sqlite_file::create(to)?;
    database.execute_batch(&format!(
        "BEGIN; CREATE TABLE {table} ({LINE_COLUMN} integer PRIMARY KEY, {definitions})"
    ))?;
    let mut insert = database.prepare(&format!("INSERT INTO {table} VALUES (?{places})"))?;
    let count = reader.read(&mut |line, values| {
        insert.execute(params_from_iter([Value::Integer(line)].into_iter().chain(values)))?;
        Ok(())
    })?;
    database.execute_batch("COMMIT")?;

    if known.is_empty() {
        eprintln!("wattle: note: the table is new: {}", shown(&format!("{table} ({definitions})")));
    }
    Ok(count)
}

/// Writes a table or a view to the file `to`, and returns the number of rows.
pub(in crate::store) fn write(
    database: &Connection,
    table: &str,
    is_raw: bool,
    to: &Path,
) -> Result<u64> {
    let mut columns = Vec::new();
    for column in database.prepare(&Column::query(table))?.query_map([], |row| row.try_into())? {
        let (name, declared_type, is_required): (String, String, bool) = column?;
        columns.push(Column::new(&name, &declared_type, is_required));
    }
    ensure!(
        !columns.is_empty(),
        "the database has no table `{table}` (it has: {})",
        sqlite_file::texts(database, APP_TABLES)?.join(", ")
    );

    let names: Vec<String> = columns.iter().map(|column| quoted(&column.name)).collect();
    let mut select =
        database.prepare(&format!("SELECT {} FROM {}", names.join(", "), quoted(table)))?;
    let mut rows = select.raw_query();
    let mut writer = Writer::create(to, &columns, is_raw)?;
    while let Some(row) = rows.next()? {
        let values = (0..columns.len()).map(|place| row.get_ref(place));
        writer.write(&values.collect::<Result<Vec<_>, _>>()?)?;
    }
    writer.finish()
}
