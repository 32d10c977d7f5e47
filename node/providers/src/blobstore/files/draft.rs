//! Incomplete files. They are kept beside the containers until they are complete, and are deleted otherwise.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use tempfile::{Builder, TempDir, TempPath};
use wattle_node_local::data_dir::make_private_folder;
use wattle_node_storage::state::StoreWrite;

use super::checksums::Hasher;
use super::header::Header;

/// A temporary file that is renamed when it is complete. Dropping it deletes the file.
pub(super) struct Draft {
    path: TempPath,
    target: PathBuf,
    hasher: Hasher,
}

impl Draft {
    /// A new file in the folder `drafts`, which begins with `header`.
    pub(super) fn new(drafts: &Path, header: &Header, target: PathBuf) -> io::Result<(File, Self)> {
        make_private_folder(drafts)?;
        let (mut file, path) = Builder::new().prefix("new").tempfile_in(drafts)?.into_parts();
        // The lock keeps others from treating the file as abandoned while it is open.
        file.lock()?;
        file.write_all(&header.encode())?;
        Ok((file, Self { path, target, hasher: Hasher::new(header) }))
    }

    /// Adds data that is written to the file to its checksums.
    pub(super) fn hash(&mut self, data: &[u8]) {
        self.hasher.update(data);
    }

    /// The folder of the target path.
    pub(super) fn folder(&self) -> &Path {
        self.target.parent().unwrap_or(&self.target)
    }

    /// Syncs the file and renames it to its target, replacing any file there.
    pub(super) fn keep(self, file: &File) -> io::Result<()> {
        let target = self.target.clone();
        let path = self.finish(file)?;
        file.sync_all()?;
        publish(&path, &target, path.parent().unwrap_or(&path))?;
        path.keep().map_err(|error| error.error)?;
        sync_folder_of(&target)
    }

    /// Stores the checksums. Dropping the result deletes the file.
    pub(super) fn finish(self, file: &File) -> io::Result<TempPath> {
        self.hasher.store(file)?;
        Ok(self.path)
    }
}

/// Renames a complete file to `target`, replacing any file there.
pub(super) fn publish(file: &Path, target: &Path, drafts: &Path) -> io::Result<()> {
    let write = StoreWrite::begin();
    write.preserve(target, drafts);
    fs::rename(file, target)
}

/// Syncs the folder that contains `path`.
pub(super) fn sync_folder_of(path: &Path) -> io::Result<()> {
    File::open(path.parent().unwrap_or(path))?.sync_all()
}

/// Creates a temporary folder for data that is being deleted.
pub(super) fn deleted(drafts: &Path) -> io::Result<TempDir> {
    make_private_folder(drafts)?;
    Builder::new().prefix("old").tempdir_in(drafts)
}

/// Deletes those of `names` that are no longer in use: the leftovers of a crash.
pub(super) fn delete_abandoned(drafts: &Path, names: Vec<OsString>) {
    for name in names {
        let path = drafts.join(name);
        let deleted = if path.is_dir() {
            fs::remove_dir_all(&path)
        } else {
            match File::open(&path) {
                Ok(file) if file.try_lock().is_ok() => fs::remove_file(&path),
                _ => continue,
            }
        };
        if let Err(error) = deleted
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(file = %path.display(), %error, "failed to delete a file left by a crash");
        }
    }
}
