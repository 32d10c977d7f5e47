//! Listing, hashing and copying files.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, Read as _, Seek as _, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use wattle_contracts::id::Digest;
use wattle_node_local::data_dir::{
    BACKUP, DATABASE_TAIL, DOWNLOADS, NEEDS_TAIL, PROCESSES, PROGRAM, make_private_folder,
    open_private,
};

use crate::data_access::RestorePoints;

/// Names in a data folder that belong to a running node, are regenerated, are damaged, or can't be copied consistently.
const LEFT_OUT: [&str; 11] = [
    DATABASE_TAIL,
    "state.redb.damaged",
    "lock.next",
    "api.sock",
    "code",
    DOWNLOADS,
    PROCESSES,
    PROGRAM,
    BACKUP,
    crate::followers::FOLDER,
    RestorePoints::FOLDER,
];

/// Names that file systems and desktops create on an empty disk.
const SYSTEM_NAMES: [&str; 6] = [
    "lost+found",
    "System Volume Information",
    "$RECYCLE.BIN",
    ".Spotlight-V100",
    ".Trashes",
    ".fseventsd",
];

/// Size of one read, in bytes.
const PART_BYTES: u64 = 256 << 10;

/// Maximum wait for a folder's lock: a node needs a moment to notice that its backup was cancelled.
const LOCK_TIMEOUT: Duration = Duration::from_secs(3);

/// Whether a name is that of a temporary file, or is created by the system.
fn is_ignored(name: &std::ffi::OsStr) -> bool {
    name.as_encoded_bytes().starts_with(b".tmp") || SYSTEM_NAMES.iter().any(|own| name == *own)
}

/// Any entry of `folder` that keeps it from counting as empty.
pub(super) fn first_in(folder: &Path) -> Result<Option<PathBuf>> {
    let names = names_in(folder).with_context(|| format!("can't read {}", folder.display()))?;
    Ok(names.into_iter().next())
}

/// The names in a folder, in descending order: the audit log's signed `head` must be read before the entries it covers.
fn names_in(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(folder)? {
        let name = entry?.file_name();
        if !is_ignored(&name) {
            names.push(PathBuf::from(name));
        }
    }
    names.sort_unstable_by(|one, other| other.cmp(one));
    Ok(names)
}

/// The files of the data folder or backup `root`, relative to it, without what `skip` accepts. Follows symbolic links, and
/// fails on one that leads nowhere or into a loop.
pub(super) fn list(root: &Path, skip: &dyn Fn(&Path) -> bool) -> Result<Vec<PathBuf>> {
    let mut walk = Walk { root, skip, ancestors: Vec::new(), files: Vec::new() };
    walk.visit(Path::new(""))?;
    // As a folder, it names the version that the data needs. A backup has no tail.
    let lock = Path::new("lock");
    walk.files.retain(|file| file != lock && *file != lock.join(NEEDS_TAIL));
    Ok(walk.files)
}

struct Walk<'a> {
    root: &'a Path,
    skip: &'a dyn Fn(&Path) -> bool,
    /// Device and inode of the folders being visited.
    ancestors: Vec<(u64, u64)>,
    files: Vec<PathBuf>,
}

impl Walk<'_> {
    fn visit(&mut self, relative: &Path) -> Result<()> {
        if LEFT_OUT.iter().any(|name| relative == Path::new(name)) || (self.skip)(relative) {
            return Ok(());
        }
        let path = self.root.join(relative);
        let failed = || format!("can't read {}", path.display());
        let Some(metadata) = unless_missing(fs::metadata(&path)).with_context(failed)? else {
            if let Ok(target) = fs::read_link(&path) {
                bail!(
                    "{} is a symbolic link to {}, which does not exist: mount its disk, or remove the link",
                    path.display(),
                    target.display()
                );
            }
            return Ok(());
        };
        if metadata.is_file() {
            self.files.push(relative.to_owned());
        } else if metadata.is_dir() {
            let id = (metadata.dev(), metadata.ino());
            let shown = path.display();
            ensure!(
                !self.ancestors.contains(&id),
                "{shown} is a symbolic link in a loop: remove it"
            );
            let names = unless_missing(names_in(&path)).with_context(failed)?.unwrap_or_default();
            let is_backup = || path.join(BACKUP).is_file();
            ensure!(
                self.ancestors.is_empty() || !is_backup(),
                "{shown} is a backup inside the folder to be copied: move it, or remove the link to it"
            );
            self.ancestors.push(id);
            names.iter().try_for_each(|name| self.visit(&relative.join(name)))?;
            self.ancestors.pop();
        }
        Ok(())
    }
}

/// Turns "not found" into `None`.
pub(super) fn unless_missing<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        outcome => outcome.map(Some),
    }
}

/// The content of a file up to its present length; a log may grow meanwhile.
fn parts(mut file: &File) -> io::Result<impl Iterator<Item = io::Result<Vec<u8>>>> {
    file.rewind()?;
    let mut left = file.metadata()?.len();
    Ok(std::iter::from_fn(move || {
        let size = left.min(PART_BYTES);
        let mut part = Vec::with_capacity(usize::try_from(size).unwrap_or(0));
        left -= size;
        match file.take(size).read_to_end(&mut part) {
            Ok(0) => None,
            read => Some(read.map(|_| part)),
        }
    }))
}

pub(super) fn digest(file: &File) -> io::Result<Digest> {
    Digest::of_parts(parts(file)?)
}

/// Whether the file at `path` can be read and has this digest.
pub fn has_digest(path: &Path, expected: Digest) -> bool {
    File::open(path).and_then(|file| digest(&file)).is_ok_and(|found| found == expected)
}

/// A failed copy.
#[derive(Debug, thiserror::Error)]
pub(super) enum CopyError {
    #[error("can't read it: {0}")]
    Read(io::Error),
    #[error("can't write {}: {error}", .to.display())]
    Write { to: PathBuf, error: io::Error },
}

/// Copies a file to the private file `to`, syncs that, and returns its digest.
pub(super) fn copy(source: &File, to: &Path) -> Result<Digest, CopyError> {
    let failed = |error| CopyError::Write { to: to.to_owned(), error };
    let mut target = make_room_for(to).and_then(|()| open_private(to)).map_err(failed)?;
    let written = parts(source).map_err(CopyError::Read)?.map(|part| {
        let part = part.map_err(CopyError::Read)?;
        target.write_all(&part).map_err(failed)?;
        Ok(part)
    });
    let digest = Digest::of_parts::<CopyError>(written)?;
    target.sync_all().map_err(failed)?;
    Ok(digest)
}

/// Creates the folder of `file`, and removes the file if it exists.
pub(super) fn make_room_for(file: &Path) -> io::Result<()> {
    file.parent().map_or(Ok(()), make_private_folder)?;
    unless_missing(fs::remove_file(file)).map(drop)
}

/// The folders on the way to `files`, each once and after its contents. The last is the empty path.
pub(super) fn folders_of<'a>(files: impl IntoIterator<Item = &'a PathBuf>) -> Vec<&'a Path> {
    let folders = files.into_iter().flat_map(|file| file.ancestors().skip(1));
    folders.collect::<std::collections::BTreeSet<_>>().into_iter().rev().collect()
}

/// Makes the names of `files` below `root` durable.
pub(super) fn sync_folders<'a>(
    root: &Path,
    files: impl IntoIterator<Item = &'a PathBuf>,
) -> Result<()> {
    for folder in folders_of(files).into_iter().map(|folder| root.join(folder)) {
        let synced = File::open(&folder).and_then(|folder| folder.sync_all());
        unless_missing(synced).with_context(|| format!("can't write {}", folder.display()))?;
    }
    Ok(())
}

/// Locks a folder with `try_lock` until the result is dropped.
pub(super) fn lock(folder: &Path, try_lock: fn(&File) -> Result<(), TryLockError>) -> Result<File> {
    let file = File::open(folder).with_context(|| format!("can't open {}", folder.display()))?;
    let begun = Instant::now();
    // Some network file systems can't lock a folder at all. That must not prevent a backup.
    while matches!(try_lock(&file), Err(TryLockError::WouldBlock)) {
        ensure!(
            begun.elapsed() < LOCK_TIMEOUT,
            "another backup or restore is using {}: wait until it has finished",
            folder.display()
        );
        std::thread::sleep(Duration::from_millis(10));
    }
    Ok(file)
}
