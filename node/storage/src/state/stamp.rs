//! Ties the files of a `majority` replica to its log, which is in another file and may be on another disk.
//!
//! Each flush of the files ends by writing a newer stamp beside them. Only then does the log record that stamp, together
//! with its progress. After any crash, the files' stamp is therefore the log's or a newer one. Anything else means that
//! the files were lost or replaced.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use wattle_node_local::data_dir::{make_private_folder, open_private};

/// The stamp's folder within the store's. No release takes a name with a leading dot for a database or container.
const FOLDER: &str = ".replica";
const FILE: &str = "stamp";

/// The folders whose entries lead to a new stamp: its own, the store's, the app's, that of all apps, and the data folder.
const FOLDER_DEPTH: usize = 5;

/// The state of a replica's files after a flush.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// A random id of this copy of the store.
    copy: u64,
    /// The number of its earlier flushes.
    flushes: u64,
    /// The files that must exist, relative to the store's folder. Only the log has this list.
    files: Vec<String>,
}

/// The reason why a replica's files don't belong to its log.
#[derive(Debug, Clone, thiserror::Error)]
pub enum StampMismatch {
    /// The folder, or a file in it, is gone.
    #[error("the replica's data in {} is missing", .0.display())]
    Missing(PathBuf),
    /// Only the stamp is gone, as after a copy that skips hidden files.
    #[error("the hidden folder {} is missing", .0.join(FOLDER).display())]
    Unstamped(PathBuf),
    /// The folder comes from another node or store.
    #[error("the files in {} belong to another replica", .0.display())]
    Foreign(PathBuf),
    /// The folder has gone back in time.
    #[error("the files in {} are older than the replica's log", .0.display())]
    Older(PathBuf),
}

impl Stamp {
    /// Writes the stamp that follows `last` into the store's `folder`, durably. Blocks.
    pub fn write(folder: &Path, last: Option<&Self>, files: Vec<String>) -> io::Result<Self> {
        let _meter = crate::cost::DiskMeter::of_folder(folder);
        let own = folder.join(FOLDER);
        // Only the first stamp creates the folder. A later one would vouch for a store that was deleted meanwhile.
        let stamp = match last {
            Some(last) => Self { copy: last.copy, flushes: last.flushes + 1, files },
            None => {
                make_private_folder(&own)?;
                Self { copy: rand::random(), flushes: 0, files }
            }
        };

        // Overwriting part of one sector is atomic, and needs no new space.
        let file = open_private(&own.join(FILE))?;
        file.write_all_at([stamp.copy, stamp.flushes].map(u64::to_be_bytes).as_flattened(), 0)?;
        file.sync_data()?;
        if last.is_none() {
            own.ancestors().take(FOLDER_DEPTH).try_for_each(|it| File::open(it)?.sync_all())?;
        }
        Ok(stamp)
    }

    /// Deletes the stamp in the store's `folder`, durably, so that its files belong to no log. Blocks.
    pub fn remove(folder: &Path) -> io::Result<()> {
        let own = folder.join(FOLDER);
        fs::remove_file(own.join(FILE))?;
        File::open(own)?.sync_all()
    }

    /// The files that must exist, relative to the store's folder.
    pub fn files(&self) -> &[String] {
        &self.files
    }

    /// Whether the log continues those files in `folder` that are not missing. Blocks.
    pub fn is_continued_in(&self, folder: &Path) -> io::Result<bool> {
        let bare = Self { copy: self.copy, flushes: self.flushes, files: Vec::new() };
        Ok(bare.mismatch(folder)?.is_none())
    }

    /// Compares the store's `folder` with this stamp of the log; `None` if they belong together. Blocks.
    pub fn mismatch(&self, folder: &Path) -> io::Result<Option<StampMismatch>> {
        let files = self.files.iter().map(|file| folder.join(file));
        for path in [folder.to_owned()].into_iter().chain(files) {
            if !path.try_exists()? {
                return Ok(Some(StampMismatch::Missing(path)));
            }
        }
        let bytes = match fs::read(folder.join(FOLDER).join(FILE)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            bytes => bytes?,
        };
        let [copy, flushes] = bytes.as_chunks().0 else {
            return Ok(Some(StampMismatch::Unstamped(folder.into())));
        };
        if u64::from_be_bytes(*copy) != self.copy {
            return Ok(Some(StampMismatch::Foreign(folder.into())));
        }
        if u64::from_be_bytes(*flushes) < self.flushes {
            return Ok(Some(StampMismatch::Older(folder.into())));
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_match_their_own_log_unless_they_are_older_or_incomplete() {
        let root = tempfile::tempdir().unwrap();
        let [own, other] = ["a", "b"].map(|name| root.path().join("providers/shop").join(name));
        let first = Stamp::write(&own, None, Vec::new()).unwrap();
        fs::write(own.join("data"), "rows").unwrap();
        let second = Stamp::write(&own, Some(&first), vec!["data".into()]).unwrap();
        assert!(second.mismatch(&own).unwrap().is_none());
        assert!(first.mismatch(&own).unwrap().is_none(), "a crash came before the log's write");

        let third = Stamp { flushes: second.flushes + 1, ..second.clone() };
        assert!(matches!(third.mismatch(&own), Ok(Some(StampMismatch::Older(_)))));
        Stamp::write(&other, None, Vec::new()).unwrap();
        assert!(matches!(first.mismatch(&other), Ok(Some(StampMismatch::Foreign(_)))));
        fs::remove_file(own.join("data")).unwrap();
        assert!(matches!(second.mismatch(&own), Ok(Some(StampMismatch::Missing(_)))));

        fs::remove_dir_all(&own).unwrap();
        assert!(Stamp::write(&own, Some(&second), Vec::new()).is_err());
        assert!(matches!(first.mismatch(&own), Ok(Some(StampMismatch::Missing(_)))));
    }
}
