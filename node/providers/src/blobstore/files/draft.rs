//! Files that are not whole yet. They stand beside the containers until they are, and are gone if that is never.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use tempfile::{Builder, TempDir, TempPath};
use wattle_node_local::data_dir::make_private_folder;
use wattle_node_storage::state::StoreWrite;

use super::checksums::Hasher;
use super::header::Header;

/// A file on its way to its name. Dropped, it is deleted.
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
        // Nobody else takes it for abandoned as long as it is open.
        file.lock()?;
        file.write_all(&header.encode())?;
        Ok((file, Self { path, target, hasher: Hasher::new(header) }))
    }

    /// Adds data that is written to the file to its checksums.
    pub(super) fn hash(&mut self, data: &[u8]) {
        self.hasher.update(data);
    }

    /// Where it is to be.
    pub(super) fn folder(&self) -> &Path {
        self.target.parent().unwrap_or(&self.target)
    }

    /// Puts the file where it belongs, in the place of one that may be there, once all of it is on the disk.
    pub(super) fn keep(self, file: &File) -> io::Result<()> {
        let Self { path, target, hasher } = self;
        hasher.store(file)?;
        file.sync_all()?;
        let write = StoreWrite::begin();
        write.preserve(&target, path.parent().unwrap_or(&path));
        path.persist(&target).map_err(|error| error.error)?;
        drop(write);
        sync_folder_of(&target)
    }
}

/// Waits until it is on the disk what a folder has.
pub(super) fn sync_folder_of(path: &Path) -> io::Result<()> {
    File::open(path.parent().unwrap_or(path))?.sync_all()
}

/// A place for what is being deleted.
pub(super) fn deleted(drafts: &Path) -> io::Result<TempDir> {
    make_private_folder(drafts)?;
    Builder::new().prefix("old").tempdir_in(drafts)
}

/// Deletes those of `names` that nobody works on any more: what a crash has left.
pub(super) fn delete_abandoned(drafts: &Path, names: Vec<OsString>) {
    for name in names {
        let path = drafts.join(name);
        let deleted = match path.is_dir() {
            true => fs::remove_dir_all(&path),
            false => match File::open(&path) {
                Ok(file) if file.try_lock().is_ok() => fs::remove_file(&path),
                _ => continue,
            },
        };
        if let Err(error) = deleted
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(file = %path.display(), %error, "can't delete what a crash has left");
        }
    }
}
