//! The folder `wattle` on a stick, which holds one bundle for each sender and receiver.
//!
//! It needs only what FAT has: short lower-case names, no links and no permissions. Other files in it are ignored. A
//! new bundle's parts are synced before its index replaces the old one, so a stick that is pulled out has one of the two.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use wattle_contracts::bundle::{Index, IndexError};
use wattle_contracts::id::{CellName, Digest};

use crate::reader::{PART_SUFFIX, open_regular};
use crate::{PackEvent, Parts};

const FOLDER: &str = "wattle";
const PARTS: &str = "parts";
const INDEX_SUFFIX: &str = ".index";
/// The file that is being written.
const DRAFT: &str = "incomplete.tmp";
/// Size of the file that shows whether a stick can be written, in bytes.
const PROBE_BYTES: usize = 64 << 10;

/// A failure to use a stick.
#[derive(Debug, thiserror::Error)]
pub enum StickError {
    /// The folder does not exist.
    #[error("{} is not a folder; is the stick plugged in and mounted?", .0.display())]
    NoFolder(PathBuf),
    /// A folder of the bundles is a link or a file.
    #[error("{} is a link or a file, where a folder is expected: delete it", .0.display())]
    NotAFolder(PathBuf),
    /// There is no room.
    #[error("{} is full: make room, or pack less with --max-size", .0.display())]
    Full(PathBuf),
    /// It can't be written.
    #[error("{} is read-only: check the stick's write protection and your permissions", .0.display())]
    ReadOnly(PathBuf),
    /// Another process writes to it.
    #[error("another command is writing to {}: wait until it has finished", .0.display())]
    Busy(PathBuf),
    /// An index is invalid.
    #[error(transparent)]
    Index(#[from] IndexError),
    /// Any other failure of the medium.
    #[error("can't use {}: {why}", .path.display())]
    Io {
        /// The file or folder.
        path: PathBuf,
        /// The cause.
        why: io::Error,
    },
}

/// A mounted stick, or any other folder.
#[derive(Debug, Clone)]
pub struct Stick {
    root: PathBuf,
}

/// A file that is named like an index.
#[derive(Debug)]
pub struct FoundIndex {
    /// The file.
    pub path: PathBuf,
    /// The cell that its name says it is for.
    pub named_receiver: Option<CellName>,
    /// Its bytes, and the index in them.
    pub read: Result<(Bytes, Index), StickError>,
}

impl Stick {
    /// The stick at `path`, which may also name the folder of the bundles on it.
    pub fn open(path: &Path) -> Result<Self, StickError> {
        if !path.is_dir() {
            return Err(StickError::NoFolder(path.into()));
        }
        let is_inner = path.ends_with(FOLDER) && path.join(PARTS).is_dir();
        let stick = Self { root: path.parent().filter(|_| is_inner).unwrap_or(path).into() };
        for folder in [stick.folder(), stick.parts().0] {
            if fs::symlink_metadata(&folder).is_ok_and(|about| !about.is_dir()) {
                return Err(StickError::NotAFolder(folder));
            }
        }
        Ok(stick)
    }

    /// The folder that holds the bundles.
    pub fn folder(&self) -> PathBuf {
        self.root.join(FOLDER)
    }

    /// The parts of all bundles.
    pub fn parts(&self) -> Parts {
        Parts(self.folder().join(PARTS))
    }

    /// The folder that holds the parts. Every stick that has had a bundle has it.
    pub fn parts_folder(&self) -> PathBuf {
        self.parts().0
    }

    /// The cell that has packed the index with this lower-case file name, if it is the name of one.
    pub fn named_sender(name: &str) -> Option<CellName> {
        name.strip_suffix(INDEX_SUFFIX)?.split('.').next()?.parse().ok()
    }

    /// The indexes, by name.
    pub fn indexes(&self) -> Result<Vec<FoundIndex>, StickError> {
        let mut files = self.files_in(&self.folder(), INDEX_SUFFIX)?;
        files.sort();
        let found = |(name, path): (String, PathBuf)| FoundIndex {
            named_receiver: name.split('.').nth(1).and_then(|cell| cell.parse().ok()),
            read: self.read_index(&path),
            path,
        };
        Ok(files.into_iter().map(found).collect())
    }

    /// Checks that the stick can be written and is not full, and locks it until the writer is dropped.
    pub fn writer(&self) -> Result<StickWriter, StickError> {
        let folder = self.folder();
        let opened = fs::create_dir_all(self.parts().0).and_then(|()| File::open(&folder));
        let lock = opened.map_err(|why| self.error(&folder, why))?;
        // Some file systems have no locks.
        if matches!(lock.try_lock(), Err(fs::TryLockError::WouldBlock)) {
            return Err(StickError::Busy(self.root.clone()));
        }
        let mut writer =
            StickWriter { stick: self.clone(), draft: None, created: BTreeSet::new(), lock };
        let probed = writer.drop_draft().and_then(|()| writer.append(&vec![0; PROBE_BYTES]));
        probed.and_then(|()| writer.drop_draft()).map_err(|why| self.error(&folder, why))?;
        Ok(writer)
    }

    fn read_index(&self, path: &Path) -> Result<(Bytes, Index), StickError> {
        let mut bytes = Vec::new();
        let limit = Index::MAX_BYTES as u64 + 1;
        let read =
            open_regular(path).and_then(|(file, _)| file.take(limit).read_to_end(&mut bytes));
        read.map_err(|why| StickError::Io { path: path.into(), why })?;
        let index = Index::read(&bytes)?;
        Ok((bytes.into(), index))
    }

    /// The entries with this suffix, in any case, each with the rest of its name. Hidden ones are left out.
    fn files_in(&self, folder: &Path, suffix: &str) -> Result<Vec<(String, PathBuf)>, StickError> {
        let entries = match fs::read_dir(folder).and_then(Iterator::collect::<io::Result<Vec<_>>>) {
            Err(why) if why.kind() == ErrorKind::NotFound => Vec::new(),
            other => other.map_err(|why| StickError::Io { path: folder.into(), why })?,
        };
        let named = entries.into_iter().filter_map(|entry| {
            let name = entry.file_name().to_str()?.to_ascii_lowercase();
            let stem = name.strip_suffix(suffix).filter(|_| !name.starts_with('.'))?;
            Some((stem.to_owned(), entry.path()))
        });
        Ok(named.collect())
    }

    fn error(&self, path: &Path, why: io::Error) -> StickError {
        match why.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
                StickError::Full(self.root.clone())
            }
            ErrorKind::ReadOnlyFilesystem | ErrorKind::PermissionDenied => {
                StickError::ReadOnly(self.root.clone())
            }
            _ => StickError::Io { path: path.into(), why },
        }
    }
}

/// Writes bundles. When it is dropped, the parts of an unfinished one are deleted.
#[derive(Debug)]
pub struct StickWriter {
    stick: Stick,
    draft: Option<File>,
    /// The parts that were not on the stick before the current bundle.
    created: BTreeSet<Digest>,
    lock: File,
}

impl StickWriter {
    /// Executes an event. After [`PackEvent::Index`], the bundle is on the medium.
    pub fn write(&mut self, event: &PackEvent) -> Result<(), StickError> {
        let written = match event {
            PackEvent::Data(bytes) => self.append(bytes),
            PackEvent::EndPart(digest) => {
                let path = self.stick.parts().path(*digest);
                self.created.extend((!path.exists()).then_some(*digest));
                self.rename_draft(&path)
            }
            PackEvent::Discard(digests) => self.discard(digests),
            PackEvent::Index(bytes) => return self.commit(bytes),
            PackEvent::End(_) => Ok(()),
        };
        written.map_err(|why| self.stick.error(&self.stick.folder(), why))
    }

    /// Deletes the parts of an unfinished bundle.
    pub fn abort(&mut self) {
        // The next bundle deletes what stays.
        let _ = self.discard(&Vec::from_iter(self.created.clone()));
    }

    fn commit(&mut self, bytes: &[u8]) -> Result<(), StickError> {
        let index = Index::read(bytes)?;
        let mesh: String = Digest::of(index.mesh().as_bytes()).hex().chars().take(8).collect();
        let name = format!("{}.{}.{mesh}{INDEX_SUFFIX}", index.from, index.to);
        let path = self.stick.folder().join(name);
        let written = File::open(self.stick.parts().0)
            .and_then(|parts| sync_folder(&parts))
            .and_then(|()| self.append(bytes))
            .and_then(|()| self.rename_draft(&path));
        written.map_err(|why| self.stick.error(&path, why))?;
        self.created.clear();
        sync_folder(&self.lock).map_err(|why| self.stick.error(&path, why))?;
        self.delete_unused_parts()
    }

    fn delete_unused_parts(&self) -> Result<(), StickError> {
        let mut used = BTreeSet::new();
        for found in self.stick.indexes()? {
            match found.read {
                Ok((_, index)) => used.extend(index.parts().map(|part| part.digest)),
                Err(StickError::Index(IndexError::Damaged | IndexError::NotAnIndex)) => {}
                // Any part may belong to it.
                Err(_) => return Ok(()),
            }
        }
        let folder = self.stick.parts().0;
        for (name, path) in self.stick.files_in(&folder, PART_SUFFIX)? {
            if format!("sha256:{name}").parse().is_ok_and(|digest| !used.contains(&digest)) {
                // It only takes room.
                let _ = fs::remove_file(path);
            }
        }
        let synced = File::open(&folder).and_then(|folder| sync_folder(&folder));
        synced.map_err(|why| self.stick.error(&folder, why))
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let draft = match self.draft.take() {
            Some(draft) => draft,
            None => File::create_new(self.stick.folder().join(DRAFT))?,
        };
        self.draft.insert(draft).write_all(bytes)
    }

    fn rename_draft(&mut self, to: &Path) -> io::Result<()> {
        self.draft.take().ok_or(ErrorKind::UnexpectedEof)?.sync_all()?;
        fs::rename(self.stick.folder().join(DRAFT), to)
    }

    fn drop_draft(&mut self) -> io::Result<()> {
        self.draft = None;
        match fs::remove_file(self.stick.folder().join(DRAFT)) {
            Err(why) if why.kind() == ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }

    fn discard(&mut self, digests: &[Digest]) -> io::Result<()> {
        self.drop_draft()?;
        let mut created = digests.iter().filter(|digest| self.created.remove(digest));
        created.try_for_each(|digest| fs::remove_file(self.stick.parts().path(*digest)))
    }
}

impl Drop for StickWriter {
    fn drop(&mut self) {
        self.abort();
    }
}

/// Syncs a folder's entries, on a file system that can.
fn sync_folder(folder: &File) -> io::Result<()> {
    match folder.sync_all() {
        Err(why) if matches!(why.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => {
            Ok(())
        }
        other => other,
    }
}
