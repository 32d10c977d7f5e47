//! One moment across all stores of a node, for backups; and the changes to the blobs of one store, for its move.
//!
//! A change of a backend's files becomes visible while a [`StoreWrite`] is held. [`BlobSnapshot::take`] pauses
//! those changes while the caller begins its read transactions. Blobs have no transactions, so from then on a writer
//! preserves the original of each file before it replaces or deletes it.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use tempfile::{Builder, TempPath};
use wattle_node_local::data_dir::make_private_folder;

/// The snapshots in progress. Backends know only their own folder, so the lock belongs to the process.
static SNAPSHOTS: RwLock<Vec<Arc<Originals>>> = RwLock::new(Vec::new());

/// Permission to make a change visible. Hold it briefly, and never two on one thread.
pub struct StoreWrite(RwLockReadGuard<'static, Vec<Arc<Originals>>>);

/// The files below a folder as they were at one moment.
pub struct BlobSnapshot(Arc<Originals>);

/// The names of the blobs below a folder that were written or deleted.
pub struct FileChanges(BlobSnapshot);

/// Maximum number of changed blobs that are tracked between two rounds of a move.
const MAX_CHANGES: usize = 200_000;

/// The time for which new changes wait behind a pause that can't begin, and the number of such attempts.
const PAUSE_PATIENCE: Duration = Duration::from_millis(100);
const PAUSE_ATTEMPTS: usize = 150;

struct Originals {
    root: PathBuf,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The files that changed since the snapshot, each with its original, or `None` if it did not exist.
    changed: BTreeMap<PathBuf, Option<TempPath>>,
    /// The reason why the snapshot is no longer complete.
    failure: Option<String>,
    /// Whether only the names of the changed files are needed.
    is_tracking: bool,
}

impl StoreWrite {
    /// Waits while a snapshot is being taken.
    pub fn begin() -> Self {
        Self(SNAPSHOTS.read())
    }

    /// Whether a snapshot includes `path`.
    pub fn is_in_snapshot(&self, path: &Path) -> bool {
        self.snapshots_of(path).next().is_some()
    }

    /// Preserves `file`, which is about to be created, replaced or deleted, in the folder `drafts` on the same disk. A
    /// failure fails the backup, not the write.
    pub fn preserve(&self, file: &Path, drafts: &Path) {
        for mut state in self.snapshots_of(file) {
            if state.changed.contains_key(file) {
                continue;
            }
            if state.is_tracking {
                if state.changed.len() < MAX_CHANGES {
                    state.changed.insert(file.to_owned(), None);
                } else {
                    state.failure = Some("it is written to faster than it can be copied".into());
                }
                continue;
            }
            match link_into(drafts, file) {
                Ok(original) => _ = state.changed.insert(file.to_owned(), original),
                Err(error) => {
                    state.failure = Some(format!("can't preserve {}: {error}", file.display()));
                }
            }
        }
    }

    /// Fails the snapshots that include `folder`, which is about to be deleted.
    pub(crate) fn discard(&self, folder: &Path) {
        for mut state in self.snapshots_of(folder) {
            state.failure = Some(format!("the store in {} was deleted", folder.display()));
        }
    }

    fn snapshots_of(&self, path: &Path) -> impl Iterator<Item = MutexGuard<'_, State>> {
        self.0.iter().filter(move |one| path.starts_with(&one.root)).map(|one| one.state())
    }
}

/// Waits for the changes in progress. All stores wait meanwhile, so it backs off while one applies a large transaction.
fn pause_writes() -> RwLockWriteGuard<'static, Vec<Arc<Originals>>> {
    for _ in 0..PAUSE_ATTEMPTS {
        if let Some(paused) = SNAPSHOTS.try_write_for(PAUSE_PATIENCE) {
            return paused;
        }
        std::thread::sleep(PAUSE_PATIENCE);
    }
    SNAPSHOTS.write()
}

/// A hard link to `file` in `drafts`, or a copy if the file system has no links. `None` if there is no such file.
fn link_into(drafts: &Path, file: &Path) -> io::Result<Option<TempPath>> {
    if !file.try_exists()? {
        return Ok(None);
    }
    make_private_folder(drafts)?;
    let link = |to: &Path| match fs::hard_link(file, to) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => fs::copy(file, to).map(drop),
        linked => linked,
    };
    Ok(Some(Builder::new().prefix("kept").make_in(drafts, link)?.into_temp_path()))
}

impl Originals {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl BlobSnapshot {
    /// Takes a snapshot of the blobs below `root`. No backend's files change while `meanwhile` runs.
    pub fn take<T>(root: &Path, meanwhile: impl FnOnce() -> T) -> (Self, T) {
        let originals = Arc::new(Originals { root: root.to_owned(), state: Mutex::default() });
        let mut snapshots = pause_writes();
        let outcome = meanwhile();
        snapshots.push(Arc::clone(&originals));
        (Self(originals), outcome)
    }

    /// The files of the snapshot, given those that were `listed` at any time after it was taken.
    pub fn files(&self, mut listed: Vec<PathBuf>) -> io::Result<Vec<PathBuf>> {
        let state = self.intact()?;
        listed.retain(|file| !state.changed.contains_key(file));
        let preserved = state.changed.iter().filter(|(_, original)| original.is_some());
        listed.extend(preserved.map(|(file, _)| file.clone()));
        Ok(listed)
    }

    /// The names in `folder` in the snapshot, given those that were `listed` at any time after it was taken. A subfolder
    /// may be newer, and then has no files.
    pub fn names_in(&self, folder: &Path, listed: Vec<OsString>) -> io::Result<BTreeSet<OsString>> {
        let mut names = BTreeSet::from_iter(listed);
        let state = self.intact()?;
        for (file, original) in state.changed.range(folder.to_owned()..) {
            let Ok(below) = file.strip_prefix(folder) else { break };
            match original {
                Some(_) => names.extend(below.iter().next().map(OsString::from)),
                None => _ = names.remove(below.as_os_str()),
            }
        }
        Ok(names)
    }

    /// Opens one of [`Self::files`].
    pub fn open(&self, file: &Path) -> io::Result<File> {
        // Locked until the file is open, so that no writer replaces it in between.
        let state = self.intact()?;
        let original = state.changed.get(file).and_then(Option::as_deref);
        File::open(original.unwrap_or(file))
    }

    fn intact(&self) -> io::Result<MutexGuard<'_, State>> {
        let state = self.0.state();
        if let Some(why) = &state.failure {
            return Err(io::Error::other(format!("{why} during the backup; run it again")));
        }
        Ok(state)
    }
}

impl FileChanges {
    /// Starts tracking the blobs below `root`.
    pub fn track(root: &Path) -> Self {
        let (snapshot, ()) = BlobSnapshot::take(root, || ());
        snapshot.0.state().is_tracking = true;
        Self(snapshot)
    }

    /// The files that have changed since the last call. Later reads include those changes.
    pub fn take(&self) -> io::Result<Vec<PathBuf>> {
        // A writer names a file before it changes it.
        let _no_writer = pause_writes();
        let mut state = self.0.0.state();
        match &state.failure {
            Some(why) => Err(io::Error::other(why.clone())),
            None => Ok(std::mem::take(&mut state.changed).into_keys().collect()),
        }
    }
}

impl Drop for BlobSnapshot {
    fn drop(&mut self) {
        let mut snapshots = pause_writes();
        snapshots.retain(|other| !Arc::ptr_eq(other, &self.0));
    }
}
