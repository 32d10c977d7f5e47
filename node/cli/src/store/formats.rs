//! The files of `wattle store import` and `wattle store export`. Nodes know only SQLite files and backups, and the command line
//! converts all others.

pub(super) mod csv;
pub(super) mod dump;
pub(super) mod sqlite_file;
#[cfg(test)]
mod tests;

use std::ffi::OsStr;
use std::fs::File;
use std::io::{BufRead, BufReader, Read as _};
use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use clap::{Args, ValueEnum};
use encoding_rs::{Encoding, WINDOWS_1252};
use encoding_rs_io::DecodeReaderBytesBuilder;
use serde_json::{Value, json};
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::SqlRequest;
use wattle_contracts::record::ProviderKind;

use super::backup::{is_backup, unit_of};
use crate::output::{counted, progress_bar};
use crate::site::sheet::encoding;

/// The first bytes of files from gzip, zstd and xz.
const COMPRESSED: [&[u8]; 3] = [b"\x1f\x8b", b"\x28\xb5\x2f\xfd", b"\xfd7zXZ"];

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Format {
    /// An SQLite database.
    Sqlite,
    /// An SQL dump, like that of sqlite3's `.dump`.
    Sql,
    /// One table, or the keys of a key-value store.
    Csv,
    /// The backup of a store of any kind.
    Backup,
}

/// The flags that say what a file contains.
#[derive(Args)]
pub(super) struct ContentArgs {
    /// The table of a CSV file.
    #[arg(long, value_name = "NAME")]
    pub(super) table: Option<String>,
    /// The database, as components name it [default: default, or the only one].
    #[arg(long, value_name = "NAME")]
    pub(super) database: Option<String>,
    /// The format, if the file does not show it.
    #[arg(long)]
    format: Option<Format>,
    /// CSV with exact values, for programs: no apostrophe marks a text for spreadsheets.
    #[arg(long)]
    pub(super) raw: bool,
}

/// A file of text in any encoding that spreadsheets and shells write.
pub(super) struct TextFile<'a> {
    path: &'a Path,
    encoding: &'static Encoding,
}

impl ContentArgs {
    pub(super) fn database(&self) -> &str {
        self.database.as_deref().unwrap_or(SqlRequest::DEFAULT)
    }

    /// The format that the flags or the name of the file state.
    pub(super) fn stated_format(&self, path: &Path) -> Option<Format> {
        let extension = extension(path).unwrap_or_default().to_ascii_lowercase();
        self.format.or(match extension.to_str() {
            Some("sqlite" | "sqlite3" | "db" | "db3") => Some(Format::Sqlite),
            Some("sql" | "dump") => Some(Format::Sql),
            Some("csv") => Some(Format::Csv),
            Some("backup" | "bak") => Some(Format::Backup),
            _ => self.table.as_ref().map(|_| Format::Csv),
        })
    }

    /// The format of an existing file.
    pub(super) fn format_of(&self, path: &Path) -> Result<Format> {
        ensure!(path.metadata()?.is_file(), "it is not a regular file");
        let file = File::open(path)?;
        let mut start = Vec::new();
        (&file).take(sqlite_file::MAGIC.len() as u64).read_to_end(&mut start)?;
        ensure!(!start.is_empty(), "it is empty");
        ensure!(
            !COMPRESSED.iter().any(|it| start.starts_with(it)),
            "it is compressed: unpack it first"
        );

        if start == sqlite_file::MAGIC {
            return Ok(Format::Sqlite);
        }
        if is_backup(&file) {
            return Ok(Format::Backup);
        }
        match self.stated_format(path) {
            Some(Format::Sqlite) => bail!("it is not an SQLite database, or it is encrypted"),
            stated => {
                stated.context("its format is unknown: add --format sql, or for CSV --table NAME")
            }
        }
    }

    /// Refuses a format or a flag that does not fit the store.
    pub(super) fn check(
        &self,
        format: Format,
        store: &ComponentId,
        kind: &ProviderKind,
    ) -> Result<()> {
        SqlRequest::check_name(self.database())?;
        ensure!(
            format == Format::Csv || !(self.raw || self.table.is_some()),
            "--table and --raw are only for CSV"
        );
        ensure!(
            kind.is_sql() || (self.table.is_none() && self.database.is_none()),
            "`{store}` provides {}, so it has no tables or databases",
            kind.contract()
        );
        match format {
            Format::Backup => {
                ensure!(self.database.is_none(), "a backup has all databases: remove --database")
            }
            Format::Csv if kind.is_key_value() => {}
            _ if !kind.is_sql() => bail!(
                "`{store}` provides {}, so its file must be a backup{}",
                kind.contract(),
                if kind.is_key_value() { " or CSV" } else { "" }
            ),
            _ if !kind.is_stateful() => {
                bail!("`{store}` is not embedded: use the tools of its backend")
            }
            Format::Csv => {
                ensure!(self.table.is_some(), "CSV has one table: name it with --table NAME")
            }
            Format::Sqlite | Format::Sql => {}
        }
        Ok(())
    }
}

/// The number of entries in the `outcome` of a backup or a restore, as JSON and as text.
pub(super) fn entries_of(outcome: &Value, kind: &ProviderKind) -> (Value, String) {
    let count = outcome.get("entries").and_then(Value::as_u64).unwrap_or_default();
    let unit = unit_of(kind);
    (json!({ format!("{unit}s"): count }), counted(count, unit))
}

impl<'a> TextFile<'a> {
    pub(super) fn open(path: &'a Path) -> Result<Self> {
        let encoding = encoding::detect(BufReader::new(File::open(path)?))?;
        if encoding == WINDOWS_1252 {
            eprintln!(
                "wattle: note: {} is not UTF-8, so it is read as Windows-1252",
                path.display()
            );
        }
        Ok(Self { path, encoding })
    }

    /// Its text in UTF-8, from the start. A terminal shows how much has been read.
    fn read(&self) -> Result<Box<dyn BufRead>> {
        let file = File::open(self.path)?;
        let bar = progress_bar("read".into(), Some(file.metadata()?.len()));
        let mut decoder = DecodeReaderBytesBuilder::new();
        decoder.encoding(Some(self.encoding)).strip_bom(true);
        Ok(Box::new(BufReader::new(decoder.build(bar.wrap_read(file)))))
    }
}

/// `bytes` in hexadecimal.
fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}

/// The shortest text that reads as `real`, and not as an integer.
fn real_text(real: f64) -> String {
    format!("{real:?}").replace("inf", "9e999")
}

/// The ending that tells the format of a file: `csv` for both `a.csv` and `a.csv.age`.
pub(super) fn extension(path: &Path) -> Option<&OsStr> {
    match path.extension()? {
        last if last == "age" => Path::new(path.file_stem()?).extension(),
        last => Some(last),
    }
}
