//! The verified copy of a bundle on this node's disk, from which it is taken.
//!
//! Renaming its folder commits it: from then on, neither a pulled stick nor a crash can stop it halfway.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write as _};
use std::path::{Path, PathBuf};

use wattle_contracts::bundle::{Index, IndexError, Section};
use wattle_contracts::id::Digest;
use wattle_node_bundle::{PartReader, Parts};
use wattle_node_local::data_dir::make_private_folder;

use super::BundleError;

/// The folders before and after the commit. Backups skip names that begin with `.tmp`.
const INCOMING: &str = ".tmp-incoming";
const COMMITTED: &str = ".tmp-committed";
const INDEX: &str = "index";
/// Space that stays free besides the copy and the data that it becomes, in bytes.
const SPARE_BYTES: u64 = 16 * MIB;
const MIB: u64 = 1 << 20;

/// A bundle in a folder of this node. The folder is deleted with it, unless it is committed.
pub(super) struct Staged {
    pub(super) index: Index,
    /// The digest of the index's file.
    pub(super) digest: Digest,
    pub(super) parts: Parts,
    file: Vec<u8>,
}

impl Staged {
    /// Reads the index at the start of an upload. `root` is the node's folder for bundles.
    pub(super) fn begin(root: &Path, upload: &mut impl Read) -> Result<Self, BundleError> {
        let mut length = [0; 4];
        upload.read_exact(&mut length).map_err(|_| BundleError::ClientGone)?;
        let length = u32::from_le_bytes(length) as usize;
        if length > Index::MAX_BYTES {
            return Err(IndexError::Damaged.into());
        }
        let mut file = vec![0; length];
        upload.read_exact(&mut file).map_err(|_| BundleError::ClientGone)?;
        let staged = Self::new(root.join(INCOMING), file)?;
        remove(&staged.parts.0)?;
        make_private_folder(&staged.parts.0)?;
        Ok(staged)
    }

    /// The bundle that was committed and not finished, if there is one. An incomplete upload is deleted.
    pub(super) fn committed(root: &Path) -> Result<Option<Self>, BundleError> {
        remove(&root.join(INCOMING))?;
        let folder = root.join(COMMITTED);
        match fs::read(folder.join(INDEX)).map(|file| Self::new(folder.clone(), file)) {
            Ok(Ok(staged)) => Ok(Some(staged)),
            Err(why) if why.kind() != ErrorKind::NotFound => Err(why.into()),
            _ => Ok(remove(&folder).map(|()| None)?),
        }
    }

    fn new(folder: PathBuf, file: Vec<u8>) -> Result<Self, BundleError> {
        Ok(Self {
            index: Index::read(&file)?,
            digest: Digest::of(&file),
            parts: Parts(folder),
            file,
        })
    }

    /// Checks that the disk has room for the whole bundle.
    pub(super) fn check_room(&self) -> Result<(), BundleError> {
        let disk = rustix::fs::statvfs(&self.parts.0).map_err(io::Error::from)?;
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        let needed = self.index.size().saturating_mul(2).saturating_add(SPARE_BYTES);
        if needed <= free {
            return Ok(());
        }

        let remedy = if free > SPARE_BYTES {
            "make room, or have it packed with --max-size"
        } else {
            "make room there"
        };
        let needed = needed.div_ceil(MIB).saturating_mul(MIB);
        Err(BundleError::NoRoom { needed, free: free / MIB * MIB, remedy })
    }

    /// Copies and verifies the parts of the sections that `is_next` selects, which follow in `upload`.
    pub(super) fn receive(
        &self,
        upload: &mut impl Read,
        is_next: impl Fn(&Section) -> bool,
    ) -> Result<(), BundleError> {
        for part in self.index.sections.iter().filter(|one| is_next(one)).flat_map(|one| &one.parts)
        {
            let mut file = File::create(self.parts.path(part.digest))?;
            for chunk in PartReader::new(&mut *upload, *part) {
                file.write_all(&chunk?)?;
            }
        }
        Ok(())
    }

    /// Makes the copy durable, so that it is taken even after a crash.
    pub(super) fn commit(&mut self, root: &Path) -> io::Result<()> {
        let (index, committed) = (self.parts.0.join(INDEX), root.join(COMMITTED));
        fs::write(&index, &self.file)?;
        let parts = self.index.parts().map(|part| self.parts.path(part.digest));
        parts
            .chain([index, self.parts.0.clone()])
            .try_for_each(|path| File::open(path)?.sync_all())?;
        fs::rename(&self.parts.0, &committed)?;
        self.parts = Parts(committed);
        File::open(root)?.sync_all()
    }

    /// Deletes the copy of a bundle that was taken.
    pub(super) fn finish(self) -> io::Result<()> {
        fs::remove_file(self.parts.0.join(INDEX))?;
        remove(&self.parts.0)
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        if self.parts.0.ends_with(INCOMING) {
            // The next upload deletes what stays.
            let _ = remove(&self.parts.0);
        }
    }
}

fn remove(folder: &Path) -> io::Result<()> {
    match fs::remove_dir_all(folder) {
        Err(why) if why.kind() == ErrorKind::NotFound => Ok(()),
        other => other,
    }
}
