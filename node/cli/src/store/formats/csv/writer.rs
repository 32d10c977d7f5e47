//! Writes rows as a CSV file.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write as _};
use std::path::Path;

use anyhow::{Context as _, Result};
use rusqlite::types::ValueRef;

use super::Column;
use super::value::{self, Kind, NULL};

pub(super) struct Writer<'a> {
    path: &'a Path,
    out: BufWriter<File>,
    columns: &'a [Column],
    is_raw: bool,
    is_ascii: bool,
    rows: u64,
}

impl<'a> Writer<'a> {
    /// Creates the file, with the headings.
    pub(super) fn create(path: &'a Path, columns: &'a [Column], is_raw: bool) -> Result<Self> {
        let heading = |Column { name, .. }: &Column| {
            if name.chars().all(|c| c.is_alphanumeric() || c == '_') {
                Ok(name.clone())
            } else {
                value::write(name.as_str().into(), Kind::Text, is_raw)
            }
        };
        let line = columns.iter().map(heading).collect::<Result<Vec<_>>>()?.join(",");
        let mut out = BufWriter::new(File::create(path)?);
        writeln!(out, "{line}")?;
        Ok(Self { path, out, columns, is_raw, is_ascii: line.is_ascii(), rows: 0 })
    }

    pub(super) fn write(&mut self, values: &[ValueRef<'_>]) -> Result<()> {
        self.rows += 1;
        let fields = self.columns.iter().zip(values).map(|(column, value)| {
            value::write(*value, column.kind, self.is_raw)
                .with_context(|| format!("row {}, column `{}`", self.rows, column.name))
        });
        let fields = fields.collect::<Result<Vec<_>>>()?;
        // An import leaves empty rows out.
        let start = if fields.iter().all(String::is_empty) { NULL } else { "" };
        let line = fields.join(",");
        self.is_ascii &= line.is_ascii();
        Ok(writeln!(self.out, "{start}{line}")?)
    }

    /// Completes the file, and returns its number of rows.
    pub(super) fn finish(mut self) -> Result<u64> {
        self.out.flush()?;
        // Without a byte order mark, Excel takes the file for Windows-1252.
        if !self.is_ascii && !self.is_raw {
            let mut text = File::open(self.path)?;
            fs::remove_file(self.path)?;
            let mut marked = File::create(self.path)?;
            marked.write_all("\u{feff}".as_bytes())?;
            io::copy(&mut text, &mut marked)?;
        }
        Ok(self.rows)
    }
}
