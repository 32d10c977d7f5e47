//! The import of a file into one SQL database. The command line converts each format into an SQLite file, and uploads that
//! with [`RestoreStep::Part`](crate::RestoreStep::Part).

use serde::{Deserialize, Serialize};
use wattle_contracts::id::Digest;

/// The question whose arguments are an [`ImportRequest`].
pub const IMPORT_STORE_QUESTION: &str = "import-store";

/// The question for the databases that have tables, without arguments. They arrive as [`DataLine::Keys`](crate::DataLine::Keys).
pub const DATABASES_QUESTION: &str = "list-databases";

/// The first or the last request of an import.
#[derive(Debug, Serialize, Deserialize)]
pub struct ImportRequest {
    /// The name of the database.
    pub database: String,
    /// The table that gets the rows of the file's table of that name. Without one, the file becomes the database.
    pub table: Option<String>,
    /// Whether data that the file lacks is deleted.
    pub replace: bool,
    /// Whether the rows have not passed through a spreadsheet, which drops leading zeros.
    pub is_raw: bool,
    /// The step.
    pub step: ImportStep,
}

/// The step of an [`ImportRequest`].
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ImportStep {
    /// Announces the file. The response has a [`DataLine::Upload`](crate::DataLine::Upload).
    Begin {
        /// The size of the file, in bytes.
        size: u64,
    },
    /// Verifies the file, and imports it. For a table, the response has a [`DataLine::Imported`](crate::DataLine::Imported).
    Finish {
        /// The id of the upload.
        upload: u64,
        /// The digest of all its bytes.
        digest: Digest,
    },
}

/// The effect of an import on a table, in rows.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct ImportedRows {
    /// The rows that only the file had.
    pub added: u64,
    /// The rows that differed.
    pub changed: u64,
    /// The rows that only the table had.
    pub deleted: u64,
    /// The rows that were equal, and were not written.
    pub unchanged: u64,
}
