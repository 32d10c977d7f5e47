//! Takes one database out of a backup while that arrives, so that the backup needs no file.

use std::collections::BTreeSet;
use std::io::{self, BufRead as _, Write};

use anyhow::{Result, bail, ensure};

use super::{BackupRecord, check_backup_head};

/// Maximum length of the head or of a record's line, in bytes.
const MAX_LINE_BYTES: usize = 64 << 10;

/// A writer of a backup that passes the bytes of one database on to `out`.
pub(super) struct DatabaseExtractor<'a, W> {
    wanted: &'a str,
    out: W,
    names: BTreeSet<String>,
    has_head: bool,
    /// The beginning of the next line.
    line: Vec<u8>,
    /// The bytes that the current database still lacks, and whether it is the wanted one.
    left: u64,
    is_wanted: bool,
}

impl<'a, W: Write> DatabaseExtractor<'a, W> {
    pub(super) fn new(wanted: &'a str, out: W) -> Self {
        Self {
            wanted,
            out,
            names: BTreeSet::new(),
            has_head: false,
            line: Vec::new(),
            left: 0,
            is_wanted: false,
        }
    }

    /// Returns the names of all databases in the backup.
    pub(super) fn finish(self) -> Result<BTreeSet<String>> {
        ensure!(self.left == 0 && self.line.is_empty(), "the backup ends within a record");
        Ok(self.names)
    }

    /// Interprets the line, if it is complete.
    fn take_line(&mut self) -> Result<()> {
        ensure!(self.line.len() <= MAX_LINE_BYTES, "the backup has an invalid record");
        if !self.line.ends_with(b"\n") {
            return Ok(());
        }

        let line = std::mem::take(&mut self.line);
        if !std::mem::replace(&mut self.has_head, true) {
            return check_backup_head(&line);
        }
        let Ok((BackupRecord::Database(name), size)) = serde_json::from_slice(&line) else {
            bail!(
                "that state of the store has other data than SQL databases; use: wattle store backup"
            );
        };
        self.left = size;
        self.is_wanted = name == self.wanted;
        ensure!(self.names.insert(name), "the backup has a database twice");
        Ok(())
    }
}

impl<W: Write> Write for DatabaseExtractor<'_, W> {
    fn write(&mut self, mut bytes: &[u8]) -> io::Result<usize> {
        if self.left == 0 {
            let count = bytes.read_until(b'\n', &mut self.line)?;
            return self.take_line().map(|()| count).map_err(io::Error::other);
        }

        let (part, _) = bytes.split_at(self.left.min(bytes.len() as u64) as usize);
        if self.is_wanted {
            self.out.write_all(part)?;
        }
        self.left -= part.len() as u64;
        Ok(part.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const HEAD: &str =
        r#"{"wattle-store-backup":1,"contract":"wattle:sql","store":"a/b","taken_at":""}"#;

    proptest! {
        #[test]
        fn a_database_is_extracted_wherever_its_backup_is_split_unless_that_is_cut(
            files in any::<[Vec<u8>; 3]>(),
            size in 1..300_usize,
        ) {
            let mut backup = format!("{HEAD}\n").into_bytes();
            for (name, file) in files.iter().enumerate() {
                writeln!(backup, r#"[{{"database":"{name}"}},{}]"#, file.len()).unwrap();
                backup.extend(file);
            }
            let extract = |backup: &[u8]| {
                let mut out = Vec::new();
                let mut extractor = DatabaseExtractor::new("1", &mut out);
                backup.chunks(size).for_each(|part| extractor.write_all(part).unwrap());
                let names = extractor.finish().ok()?;
                Some((names.len(), out))
            };

            prop_assert_eq!(extract(&backup), Some((3, files[1].clone())));
            prop_assert_eq!(extract(&backup[..backup.len() - 1]), None);
        }
    }
}
