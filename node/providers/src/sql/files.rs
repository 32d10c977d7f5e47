//! The files of an embedded database. A build without SQLite recognizes them too, and refuses to copy them.

#[cfg(feature = "sqlite")]
use super::sqlite;
use crate::backends::embedded::{DatabaseFormat, FileFormat, StoreFile};

/// The file in a database's folder. SQLite puts others beside it.
pub(crate) const FILE: &str = "data.sqlite";

/// The name of its write-ahead log.
#[cfg(feature = "sqlite")]
pub(super) const LOG: &str = "data.sqlite-wal";

/// The file beside a database with the checksums of its pages.
pub(super) const CHECKSUMS: &str = "checksums";

pub(crate) const FORMAT: FileFormat = FileFormat {
    classify: |names| match *names {
        [FILE] => Some(StoreFile::Database(&DATABASE)),
        [CHECKSUMS] => Some(StoreFile::Side(Some(&DATABASE))),
        [name] if name.starts_with("data.sqlite-") => Some(StoreFile::Side(None)),
        _ => None,
    },
    #[cfg(feature = "sqlite")]
    reader: Some(crate::backends::embedded::FolderReader {
        is_format_of: sqlite::is_database,
        check: sqlite::check,
        repair: sqlite::repair,
        count: sqlite::count_rows,
        count_undelivered: sqlite::count_undelivered,
    }),
    #[cfg(not(feature = "sqlite"))]
    reader: None,
};

#[cfg(feature = "sqlite")]
pub(super) const DATABASE: DatabaseFormat = DatabaseFormat {
    file: FILE,
    checksums: CHECKSUMS,
    checkpoint: sqlite::checkpoint,
    snapshot: |file| {
        let snapshot = sqlite::SqlSnapshot::begin(file)?;
        Ok(Box::new(move |to, on_step| snapshot.copy_to(to, on_step)))
    },
    check_copy: sqlite::check_sql_copy,
};

#[cfg(not(feature = "sqlite"))]
pub(super) const DATABASE: DatabaseFormat = {
    const MISSING: &str = "this build of Wattle has no SQLite: use one that has";
    DatabaseFormat {
        file: FILE,
        checksums: CHECKSUMS,
        checkpoint: |_, _| anyhow::bail!(MISSING),
        snapshot: |_| anyhow::bail!(MISSING),
        check_copy: |_| anyhow::bail!(MISSING),
    }
};
