//! Finds the tables and columns that migrations drop.
//!
//! Comparing two schemas would not do: a renamed column loses no data, while a table that is dropped and created again
//! loses all of it. So this follows the data of each existing column through copies and renames. It reads the statements
//! and runs nothing, so it also works for PostgreSQL, and for tables that no migration has created.

mod schema;
mod statement;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

use self::schema::TrackedSchema;
use super::MigrationSet;
use crate::record::{Migration, Migrations};

/// A statement that drops existing data.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct MigrationDrop {
    /// The path of the migration.
    pub file: String,
    /// The line on which the statement begins.
    pub line: usize,
    /// The dropped object.
    #[serde(flatten)]
    pub object: DroppedObject,
}

/// Something that a migration drops, under the name that it had before.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum DroppedObject {
    /// A table that is not rebuilt with its rows.
    Table {
        /// Its name.
        table: String,
    },
    /// A column that is dropped, or that a rebuild leaves out.
    Column {
        /// Its table.
        table: String,
        /// Its name.
        column: String,
    },
    /// Any columns that a rebuild leaves out, of a table that no migration defines.
    UnknownColumns {
        /// The table.
        table: String,
    },
    /// The tables and columns that depend on a schema, type, domain or extension of PostgreSQL.
    Cascade {
        /// The name of that object.
        name: String,
    },
}

impl MigrationSet {
    /// The drops in databases that have the `applied` migrations, and get the others of this set.
    pub fn drops(&self, applied: Option<&Migrations>) -> Vec<MigrationDrop> {
        let applied = applied.map(Migrations::by_database).unwrap_or_default();
        let mut databases = BTreeMap::<&str, BTreeMap<i64, &str>>::new();
        for path in self.files.keys() {
            if let Some((database, number)) = Migration::place(path) {
                databases.entry(database).or_default().insert(number, path);
            }
        }

        let mut drops = Vec::new();
        for (database, files) in databases {
            let last = applied.get(database).and_then(|all| all.last()).map(|last| last.number);
            let mut schema = TrackedSchema::default();
            for (number, path) in files {
                for one in self.statements(path).unwrap_or_default() {
                    for change in statement::changes(one.text, self.dialect) {
                        schema.apply(change, (path, one.line));
                    }
                }
                schema.finish_rebuilds();
                if Some(number) <= last {
                    schema.mark_as_existing();
                }
            }
            drops.extend(schema.into_drops());
        }
        drops.sort_by_cached_key(|one| {
            (Migration::place(&one.file).map(|(_, number)| number), one.clone())
        });
        drops
    }
}

impl fmt::Display for MigrationDrop {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{} ", self.file, self.line)?;
        match &self.object {
            DroppedObject::Table { table } => write!(out, "drops the table `{table}`"),
            DroppedObject::Column { table, column } => {
                write!(out, "drops the column `{column}` of `{table}`")
            }
            DroppedObject::UnknownColumns { table } => write!(
                out,
                "rebuilds `{table}`, which no migration defines: check that it copies every column"
            ),
            DroppedObject::Cascade { name } => {
                write!(out, "drops `{name}` with every table and column that depends on it")
            }
        }
    }
}
