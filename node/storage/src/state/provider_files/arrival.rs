//! The files of a store that is moving to this node. They are kept aside until they are complete, where neither checks nor
//! backups find them. Everything here blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use rustix::fs::{XattrFlags, fremovexattr, fsetxattr};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use wattle_contracts::id::ComponentId;
use wattle_node_local::data_dir::{make_private_folder, open_private};
use wattle_node_local::system::NO_ATTRIBUTE;

use super::ProviderFiles;
use crate::state::{Reserve, StoreWrite};

/// The extended attribute with the checksums of a blob.
pub const CHECKSUM_ATTRIBUTE: &str = "user.wattle.xxh3";

/// A change to one file of a store. The pieces that are sent together can be applied in any order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilePiece {
    /// The names in the file's path below the store's folder.
    pub names: Vec<String>,
    /// The length of the whole file; `None` if it is deleted.
    pub length: Option<u64>,
    /// The position of `bytes` in the file.
    pub offset: u64,
    /// A part of the file.
    pub bytes: Vec<u8>,
    /// The value of the file's [`CHECKSUM_ATTRIBUTE`]. It counts in the piece at offset 0.
    pub checksums: Option<Vec<u8>>,
}

impl FilePiece {
    /// The path of its file in the folder `root`.
    pub(super) fn path_in(&self, root: &Path) -> Result<PathBuf> {
        let is_plain =
            |name: &String| !name.is_empty() && !name.starts_with('.') && !name.contains('/');
        ensure!(
            !self.names.is_empty() && self.names.iter().all(is_plain),
            "a file has an invalid name"
        );
        Ok(self.names.iter().fold(root.to_owned(), |path, name| path.join(name)))
    }
}

impl ProviderFiles {
    /// Applies `pieces` to the incomplete copy of `provider`. They are on the disk when this returns.
    pub fn write_arriving(&self, provider: &ComponentId, pieces: &[FilePiece]) -> Result<()> {
        let root = self.arriving(provider);
        make_private_folder(&root)?;
        Reserve::of(&root).check(pieces.iter().map(|piece| piece.bytes.len() as u64).sum())?;
        let (mut files, mut folders) = (BTreeMap::new(), BTreeSet::new());
        for piece in pieces {
            let path = piece.path_in(&root)?;
            let parents = || path.ancestors().skip(1).take(piece.names.len());
            let written = match piece.length {
                Some(length) => {
                    write(&path, length, piece).map(|file| drop(files.insert(path.clone(), file)))
                }
                None => unless_missing(fs::remove_file(&path)),
            };
            written.with_context(|| format!("can't write {}", path.display()))?;
            if piece.length.is_none() {
                // Fails for a folder that still has files.
                parents()
                    .filter(|folder| *folder != root)
                    .for_each(|folder| _ = fs::remove_dir(folder));
            }
            folders.extend(parents().map(Path::to_owned));
        }
        // After all writes, so that they share the commits of the file system's journal.
        files.values().try_for_each(File::sync_all)?;
        Ok(folders.iter().try_for_each(|folder| unless_missing(sync(folder)))?)
    }

    /// Puts the complete copy of `provider` in its place, if any file has arrived.
    pub fn complete_arrival(&self, provider: &ComponentId) -> io::Result<()> {
        self.delete_earlier(provider)?;
        let (from, to) = (self.arriving(provider), self.of(provider));
        if !from.exists() {
            return Ok(());
        }
        let write = StoreWrite::begin();
        fs::rename(from, &to)?;
        drop(write);
        to.ancestors().skip(1).take(3).try_for_each(sync)
    }

    /// Deletes the incomplete copy of `provider`, if there is one.
    pub(super) fn delete_arriving(&self, provider: &ComponentId) -> io::Result<()> {
        self.delete_earlier(provider)?;
        unless_missing(fs::remove_dir_all(self.arriving(provider)))
    }

    pub(super) fn arriving(&self, provider: &ComponentId) -> PathBuf {
        self.of(provider).with_file_name(format!(".tmp-arriving-{}", provider.name))
    }
}

fn write(path: &Path, length: u64, piece: &FilePiece) -> io::Result<File> {
    if piece.offset.saturating_add(piece.bytes.len() as u64) > length {
        return Err(io::Error::other("a piece lies beyond the end of its file"));
    }
    make_private_folder(path.parent().unwrap_or(path))?;
    let file = open_private(path)?;
    file.set_len(length)?;
    file.write_all_at(&piece.bytes, piece.offset)?;
    let set = match &piece.checksums {
        _ if piece.offset > 0 => Ok(()),
        Some(value) => fsetxattr(&file, CHECKSUM_ATTRIBUTE, value, XattrFlags::empty()),
        None => fremovexattr(&file, CHECKSUM_ATTRIBUTE),
    };
    match set {
        Ok(()) | Err(NO_ATTRIBUTE | Errno::NOTSUP) => Ok(file),
        Err(error) => Err(error.into()),
    }
}

pub(super) fn sync(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

pub(super) fn unless_missing(outcome: io::Result<()>) -> io::Result<()> {
    outcome.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
