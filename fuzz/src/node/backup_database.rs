//! The backup from which `wattle store export` takes one database.

#[path = "../../../node/cli/src/store/export/extractor.rs"]
mod extractor;

use std::collections::BTreeMap;
use std::io::Write as _;

use extractor::DatabaseExtractor;

const WANTED: &str = "a";

/// A stand-in for the node's type, whose decoder is derived too.
#[derive(serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
enum BackupRecord {
    Database(String),
}

/// A stand-in for the node's check.
fn check_backup_head(line: &[u8]) -> anyhow::Result<()> {
    anyhow::ensure!(line.starts_with(b"{"));
    Ok(())
}

/// The result is independent of chunking, and has exactly the bytes of the wanted record.
pub fn holds(data: &[u8]) {
    let Some((&size, backup)) = data.split_first() else { return };
    let whole = extract(backup, usize::MAX);
    assert_eq!(extract(backup, usize::from(size) + 1), whole);
    let Some((names, file)) = whole else { return };

    let mut files = BTreeMap::new();
    let mut rest = split_line(backup).1;
    while !rest.is_empty() {
        let (line, after) = split_line(rest);
        let (BackupRecord::Database(name), size): (_, usize) =
            serde_json::from_slice(line).unwrap();
        files.insert(name, &after[..size]);
        rest = &after[size..];
    }
    assert!(files.keys().eq(&names));
    assert_eq!(file, files.remove(WANTED).unwrap_or_default());
}

pub fn seeds() -> Vec<Vec<u8>> {
    let backup = |second| {
        format!("\x02{{}}\n[{{\"database\":\"a\"}},2]\n1\n[{{\"database\":\"{second}\"}},1]\n2")
    };
    vec![backup("a").into(), backup("b").into()]
}

fn extract(backup: &[u8], size: usize) -> Option<(Vec<String>, Vec<u8>)> {
    let mut file = Vec::new();
    let mut extractor = DatabaseExtractor::new(WANTED, &mut file);
    backup.chunks(size).try_for_each(|part| extractor.write_all(part)).ok()?;
    let names = extractor.finish().ok()?;
    Some((Vec::from_iter(names), file))
}

fn split_line(bytes: &[u8]) -> (&[u8], &[u8]) {
    bytes.split_at(bytes.iter().position(|byte| *byte == b'\n').map_or(0, |end| end + 1))
}
