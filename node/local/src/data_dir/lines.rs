//! Small files in a data folder with lines of the form `NAME VALUE`.

use std::fmt::Display;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context as _, Result};

/// The text of such a file; empty if it is missing.
pub fn read_lines(path: &Path) -> Result<String> {
    match fs::read_to_string(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
        text => text.with_context(|| format!("can't read {}", path.display())),
    }
}

/// The names and values in `text`. Lines without a value are left out.
pub fn pairs(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.lines().filter_map(|line| line.split_once(' '))
}

/// The text of a file with these names and values.
pub fn text_of_pairs<N: Display, V: Display>(pairs: impl IntoIterator<Item = (N, V)>) -> String {
    pairs.into_iter().map(|(name, value)| format!("{name} {value}\n")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_round_trip_and_a_missing_file_is_empty() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("some");
        assert_eq!(read_lines(&path).unwrap(), "");
        fs::write(&path, text_of_pairs([("a", 1), ("b", 2)])).unwrap();
        let text = read_lines(&path).unwrap();
        assert_eq!(pairs(&text).collect::<Vec<_>>(), [("a", "1"), ("b", "2")]);
        assert_eq!(pairs("lonely\nc 3").collect::<Vec<_>>(), [("c", "3")]);
    }
}
