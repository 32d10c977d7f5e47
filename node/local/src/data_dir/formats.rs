//! The format version of each kind of data in a data folder. A release that can't read a format fails before it opens
//! anything, and one that changes a format knows which it finds.
//!
//! The file `formats` has a line `NAME NUMBER` for each. Without the file, as in a folder of version 0.1, all formats
//! are the first.

use std::fs::{self, File};
use std::path::Path;

use anyhow::{Context as _, Result, bail};

use super::{PROVIDERS, read_lines, replace_file};

const FILE: &str = "formats";

/// The first line. Version 0.2 keeps it, but after its own lines, which shows that it has used the folder.
const CHECKSUMS: &str = "checksums";

/// The file beside an SQL database with the checksums of its pages, which version 0.2 leaves outdated.
const SQL_CHECKSUMS: &str = "checksums";

/// The formats that this release writes, which are also the newest that it reads.
const OWN: [(&str, u32); 15] = [
    (CHECKSUMS, 1),
    ("artifacts", 1),
    ("audit", 1),
    ("contacts", 1),
    ("handoffs", 1),
    ("homes", 1),
    ("keyvalue", 1),
    ("logs", 1),
    ("messages", 1),
    ("peers", 1),
    ("providers", 1),
    ("records", 1),
    ("rollouts", 1),
    ("settings", 1),
    ("versions", 1),
];

/// Checks that all formats in the folder can be read, and records the formats in use.
pub(super) fn check(root: &Path) -> Result<()> {
    let (text, others) = read(root)?;
    if !text.starts_with(CHECKSUMS) {
        drop_sql_checksums(&root.join(PROVIDERS), 3)
            .context("can't delete outdated checksums of SQL databases")?;
    }
    let own: String = OWN.iter().map(|(name, number)| format!("{name} {number}\n")).collect();
    let now = own + &others;
    if now == text { Ok(()) } else { replace_file(&root.join(FILE), now.as_bytes()) }
}

/// Checks that all formats in the folder can be read. Returns the text of the file, and its lines about other data.
pub(super) fn read(root: &Path) -> Result<(String, String)> {
    let text = read_lines(&root.join(FILE))?;
    let mut others = String::new();
    for line in text.lines() {
        let own = line.split_once(' ').and_then(|(name, number)| {
            let (_, own) = OWN.iter().find(|(own, _)| *own == name)?;
            Some((name, number, *own))
        });
        match own {
            Some((_, number, own)) if number.parse().is_ok_and(|number: u32| number <= own) => {}
            Some((name, number, own)) => bail!(
                "the data folder {} holds {name} in format {number}, and this version of Wattle, {}, reads formats up \
                 to {own}: start it with a later version",
                root.display(),
                env!("CARGO_PKG_VERSION")
            ),
            // Data of a later version, which this one does not touch.
            None => others.extend([line, "\n"]),
        }
    }
    Ok((text, others))
}

/// Deletes the checksum files `depth` folders below `folder`. Version 0.2 writes to databases without updating them.
fn drop_sql_checksums(folder: &Path, depth: usize) -> std::io::Result<()> {
    let file = folder.join(SQL_CHECKSUMS);
    if depth == 0 && file.is_file() {
        fs::remove_file(file)?;
        File::open(folder)?.sync_all()?;
    } else if depth > 0 && folder.is_dir() {
        fs::read_dir(folder)?
            .try_for_each(|entry| drop_sql_checksums(&entry?.path(), depth - 1))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksums_of_sql_databases_are_dropped_only_after_version_0_2_has_run() {
        let folder = tempfile::tempdir().unwrap();
        let (path, database) =
            (folder.path().join(FILE), folder.path().join("providers/shop/orders/default"));
        check(folder.path()).unwrap();
        fs::create_dir_all(&database).unwrap();
        fs::write(database.join(SQL_CHECKSUMS), [1; 8]).unwrap();
        check(folder.path()).unwrap();
        assert!(database.join(SQL_CHECKSUMS).exists());
        let text = fs::read_to_string(&path).unwrap();
        let (first, rest) = text.split_once('\n').unwrap();
        fs::write(&path, format!("{rest}{first}\n")).unwrap();
        check(folder.path()).unwrap();
        assert!(!database.join(SQL_CHECKSUMS).exists());
        assert_eq!(fs::read_to_string(&path).unwrap(), text);
    }

    #[test]
    fn formats_are_recorded_and_newer_ones_are_refused_by_name() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(FILE);
        check(folder.path()).unwrap();
        let text = fs::read_to_string(&path).unwrap();
        assert!(text.contains("records 1\n"), "{text}");
        fs::write(&path, format!("{text}blobs 3\n")).unwrap();
        check(folder.path()).unwrap();
        assert!(fs::read_to_string(&path).unwrap().ends_with("blobs 3\n"));
        for newer in ["records 2", "records two"] {
            fs::write(&path, text.replace("records 1", newer)).unwrap();
            let error = check(folder.path()).unwrap_err().to_string();
            assert!(error.contains("records in format") && error.contains("later"), "{error}");
        }
    }
}
