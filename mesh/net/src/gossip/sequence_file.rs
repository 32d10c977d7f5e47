//! Persists the upper bound of this node's statement numbers in its data folder.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::membership::sequence::Sequence;

use crate::replace_file::replace_file;

/// Skips the statement numbers that a node may have used since the backup from which its folder `data` was restored.
pub fn skip_statement_numbers(data: &Path, wall: UnixMillis) -> io::Result<()> {
    let file = SequenceFile::new(data);
    file.write(Sequence::reserved_after_restore(file.read(), wall))
}

/// Whether a release before 0.4 was the last to run on the folder `data`. Every release replaces the file when it starts,
/// and only later ones end it with a line break.
pub fn was_run_before_0_4(data: &Path) -> bool {
    fs::read(SequenceFile::new(data).path).is_ok_and(|text| !text.ends_with(b"\n"))
}

/// `said` in the node's data folder: one number, as text.
#[derive(Debug)]
pub(super) struct SequenceFile {
    path: PathBuf,
}

impl SequenceFile {
    pub(super) fn new(data: &Path) -> Self {
        Self { path: data.join("said") }
    }

    /// Reads the last saved number, or 0 on failure. Without it, peers ignore a node whose clock
    /// was set back until the clock has caught up. That is no reason to refuse to start.
    pub(super) fn read(&self) -> u64 {
        let text = match fs::read_to_string(&self.path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return 0,
            Err(error) => {
                let path = self.path.display();
                tracing::warn!(%path, %error, "failed to read the statement number; using the clock");
                return 0;
            }
        };
        text.trim().parse().unwrap_or_else(|_| {
            tracing::warn!(path = %self.path.display(), "the statement number is damaged; using the clock");
            0
        })
    }

    pub(super) fn write(&self, number: u64) -> io::Result<()> {
        replace_file(&self.path, format!("{number}\n").as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_tells_whether_an_earlier_release_has_run_last() {
        let folder = tempfile::tempdir().unwrap();
        let file = SequenceFile::new(folder.path());
        file.write(7).unwrap();
        assert!(!was_run_before_0_4(folder.path()));
        fs::write(&file.path, "8").unwrap();
        assert!(was_run_before_0_4(folder.path()));
    }

    #[test]
    fn the_file_round_trips_and_a_damaged_one_is_ignored() {
        let folder = tempfile::tempdir().unwrap();
        let file = SequenceFile::new(folder.path());
        assert_eq!(file.read(), 0);
        file.write(7).unwrap();
        file.write(1_800_000_000_000).unwrap();
        assert_eq!(file.read(), 1_800_000_000_000);
        fs::write(folder.path().join("said"), b"\xFF").unwrap();
        assert_eq!(file.read(), 0);
    }
}
