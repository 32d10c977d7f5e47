//! The import of an operator's file into an embedded database.

use std::path::PathBuf;

use wattle_contracts::id::ComponentId;

/// An SQLite file, and the way in which it enters a database.
#[derive(Debug, Clone)]
pub struct FileImport {
    /// The file, which the import may change.
    pub file: PathBuf,
    /// The provider of the database.
    pub provider: ComponentId,
    /// The table that gets the rows of the file's table of that name, in which [`LINE_COLUMN`] comes first. Without one, the
    /// file becomes the database, which keeps only its outbox.
    pub table: Option<String>,
    /// Whether data that the file lacks is deleted.
    pub replace: bool,
    /// Whether a new key is taken even if it is an existing one without its leading zeros.
    pub is_raw: bool,
}

/// Lists the tables of an app. Those of Wattle have rows as soon as it is deployed.
pub const APP_TABLES: &str = "SELECT name FROM pragma_table_list WHERE schema = 'main' AND type IN ('table', 'virtual') \
                      AND name NOT GLOB 'sqlite_*' AND name NOT GLOB 'wattle_*'";

/// The tables of the outbox whose messages are yet to be delivered.
pub const UNDELIVERED_TABLES: [&str; 2] = ["wattle_outbox", "wattle_outbox_later"];

/// The column with the line of each row in the operator's file.
pub const LINE_COLUMN: &str = "wattle_line";

/// The effect of a [`FileImport`] on its table.
#[derive(Debug, Clone, Copy, Default)]
pub struct RowCounts {
    /// The number of inserted rows.
    pub added: u64,
    /// The number of updated rows.
    pub changed: u64,
    /// The number of deleted rows.
    pub deleted: u64,
    /// The number of rows that were equal.
    pub unchanged: u64,
}

/// `name` as an SQL identifier.
pub fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}
