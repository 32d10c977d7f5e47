//! The lock on a data folder: one node at a time, and only a version of Wattle that can read all of it.
//!
//! `lock` is a file as long as version 0.1 can read the data folder. Before a newer format is written, the file is
//! replaced by a folder that contains a file named after the required version. Version 0.1 then stops before it opens
//! anything, with an error that names the path.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::ErrorKind;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use rustix::fs::{CWD, FlockOperation, RenameFlags, flock, renameat_with};

use super::{formats, make_private_folder, replace_file};

const LOCK: &str = "lock";

/// The temporary name of the folder that replaces the lock file.
const NEXT: &str = "lock.next";

/// The prefix of the file that names the required version: `needs-wattle-0.2`.
const NEEDS: &str = "needs-wattle-";

/// The first release that reads the database's tail.
const FIRST_WITH_TAIL: Release = (0, 4);

/// The file in `lock` that requires that release while there is a tail. The third number is never compared, and keeps it
/// apart from a requirement that lasts.
pub const NEEDS_TAIL: &str = "needs-wattle-0.4.0";

/// A version of Wattle, as far as formats depend on it: its first two numbers.
pub type Release = (u32, u32);

/// Maximum wait for the lock. A process holds it briefly after reporting that its node has stopped.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);

/// Held while a node runs on a folder. Two nodes on one folder would share an identity.
#[derive(Debug)]
pub struct DataDirLock {
    root: PathBuf,
    held: Mutex<Vec<File>>,
}

/// The locked folders whose program is on trial, each with the release that must still be able to open it.
static FALLBACKS: Mutex<BTreeMap<PathBuf, Release>> = Mutex::new(BTreeMap::new());

/// Whether a rollback may hand the file at `path`, in a locked folder, to a version before `release`.
pub fn may_roll_back_before(release: Release, path: &Path) -> bool {
    fallbacks().iter().any(|(root, fallback)| path.starts_with(root) && *fallback < release)
}

fn fallbacks() -> MutexGuard<'static, BTreeMap<PathBuf, Release>> {
    FALLBACKS.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Drop for DataDirLock {
    fn drop(&mut self) {
        fallbacks().remove(&self.root);
    }
}

impl DataDirLock {
    /// Locks the folder until this is dropped. Fails if another node holds the lock, or if the folder needs a later
    /// version than `own`.
    pub(super) fn take(root: &Path, own: Release) -> Result<Self> {
        let path = root.join(LOCK);
        let opened = if path.is_dir() {
            check_release(root, &path, own)?;
            File::open(&path)
        } else {
            OpenOptions::new().create(true).truncate(false).write(true).mode(0o600).open(&path)
        };
        let file = opened.with_context(|| format!("can't open {}", path.display()))?;
        match lock_soon(&file) {
            Ok(()) => Ok(Self { root: root.into(), held: Mutex::new(vec![file]) }),
            Err(rustix::io::Errno::WOULDBLOCK) => bail!(
                "another node runs on the data folder {}; stop it, or name another folder with --data",
                root.display()
            ),
            Err(error) => Err(error).with_context(|| format!("can't lock {}", path.display())),
        }
    }

    /// Checks the folder's formats, and holds back those that `fallback` can't read.
    pub(super) fn begin_trial(&self, fallback: Release) -> Result<()> {
        fallbacks().insert(self.root.clone(), fallback);
        formats::read(&self.root).map(drop)
    }

    /// Allows and records the formats of this release, which has proven itself.
    pub fn end_trial(&self) -> Result<()> {
        fallbacks().remove(&self.root);
        formats::check(&self.root)
    }

    /// Whether the running program may still be rolled back.
    pub fn is_on_trial(&self) -> bool {
        fallbacks().contains_key(&self.root)
    }

    /// Makes versions before `release` refuse the folder. Call it before writing anything that they can't read.
    pub fn require(&self, release: Release) -> Result<()> {
        self.mark(release, &format!("{NEEDS}{}.{}", release.0, release.1))
    }

    /// Like [`Self::require`], for as long as the database has a [tail](super::DATABASE_TAIL).
    pub fn require_for_tail(&self) -> Result<()> {
        self.mark(FIRST_WITH_TAIL, NEEDS_TAIL)
    }

    /// Undoes [`Self::require_for_tail`].
    pub fn release_tail(&self) -> Result<()> {
        let folder = self.root.join(LOCK);
        let path = folder.join(NEEDS_TAIL);
        if path.exists() {
            let removed = fs::remove_file(&path).and_then(|()| File::open(folder)?.sync_all());
            removed.with_context(|| format!("can't delete {}", path.display()))?;
        }
        Ok(())
    }

    fn mark(&self, release: Release, name: &str) -> Result<()> {
        let mut held = self.held.lock().unwrap_or_else(PoisonError::into_inner);
        let path = self.root.join(LOCK);
        if path.join(name).exists() {
            return Ok(());
        }
        if may_roll_back_before(release, &self.root) {
            bail!("this program is on trial, and can't write what the previous one can't read yet");
        }
        let text = "This data folder holds what earlier versions of Wattle can't read.\n";
        if path.is_dir() {
            return replace_file(&path.join(name), text.as_bytes());
        }
        let next = self.root.join(NEXT);
        let replace = || -> Result<File> {
            // A crash may have left either a file or a folder.
            let _ = fs::remove_file(&next);
            make_private_folder(&next)?;
            replace_file(&next.join(name), text.as_bytes())?;
            let folder = File::open(&next)?;
            flock(&folder, FlockOperation::NonBlockingLockExclusive)?;
            // Swap atomically if the file system can, so that another node never finds the lock missing.
            match renameat_with(CWD, &next, CWD, &path, RenameFlags::EXCHANGE) {
                Ok(()) => fs::remove_file(&next)?,
                Err(_) => {
                    fs::remove_file(&path)?;
                    fs::rename(&next, &path)?;
                }
            }
            File::open(&self.root)?.sync_all()?;
            Ok(folder)
        };
        let folder = replace().with_context(|| {
            format!("can't mark {} as one that earlier versions can't read", self.root.display())
        })?;
        // The old file stays locked too: another process may have just opened it.
        held.push(folder);
        Ok(())
    }
}

/// Fails if the folder requires a later release than `own`.
fn check_release(root: &Path, lock: &Path, own: Release) -> Result<()> {
    let entries = match fs::read_dir(lock) {
        Ok(entries) => entries,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error).with_context(|| format!("can't read {}", lock.display())),
    };
    let names = entries.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned());
    let needed: Vec<String> =
        names.filter_map(|name| name.strip_prefix(NEEDS).map(Into::into)).collect();
    // An unparsable name belongs to a future version.
    let is_later = |needed: &&String| release(needed).is_none_or(|needed| needed > own);
    match needed.iter().filter(is_later).max_by_key(|needed| release(needed)) {
        None => Ok(()),
        Some(needed) => bail!(
            "the data folder {} holds what Wattle {needed} has written and this version, {}.{}, can't read: start it \
             with Wattle {needed} or later",
            root.display(),
            own.0,
            own.1
        ),
    }
}

/// The first two numbers of a version.
pub fn release(version: &str) -> Option<Release> {
    let mut numbers = version.split('.');
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

/// Waits briefly until no node holds the folder `root`. A supervisor may start the next one at once, and the folder of
/// another user can't be checked, so neither is an error.
pub fn await_release(root: &Path) {
    if let Ok(file) = File::open(root.join(LOCK)) {
        let _ = lock_soon(&file);
    }
}

/// Locks `file`, waiting briefly for a process that is about to exit.
pub fn lock_soon(file: &File) -> rustix::io::Result<()> {
    let begun = Instant::now();
    loop {
        match flock(file, FlockOperation::NonBlockingLockExclusive) {
            Err(rustix::io::Errno::WOULDBLOCK) if begun.elapsed() < RELEASE_TIMEOUT => {
                std::thread::sleep(Duration::from_millis(10));
            }
            locked => return locked,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: Release = (0, 2);

    #[test]
    fn two_nodes_can_not_share_a_folder_marked_or_not() {
        let folder = tempfile::tempdir().unwrap();
        let is_taken = || {
            let taken = DataDirLock::take(folder.path(), OWN);
            taken.is_err_and(|error| error.to_string().contains("another node"))
        };
        let lock = DataDirLock::take(folder.path(), OWN).unwrap();
        assert!(is_taken());
        lock.require(OWN).unwrap();
        assert!(is_taken());
        drop(lock);
        let lock = DataDirLock::take(folder.path(), OWN).unwrap();
        lock.require(OWN).unwrap();
        assert!(is_taken());
    }

    #[test]
    fn a_program_on_trial_does_not_lock_its_fallback_out() {
        let folder = tempfile::tempdir().unwrap();
        let lock = DataDirLock::take(folder.path(), (0, 4)).unwrap();
        lock.begin_trial((0, 3)).unwrap();
        lock.require((0, 3)).unwrap();
        assert!(lock.require((0, 4)).unwrap_err().to_string().contains("on trial"));
        assert!(!folder.path().join("formats").exists());
        lock.end_trial().unwrap();
        lock.require((0, 4)).unwrap();
        assert!(folder.path().join("formats").exists());
    }

    #[test]
    fn a_marked_folder_refuses_earlier_versions_and_names_the_required_one() {
        let folder = tempfile::tempdir().unwrap();
        let lock = DataDirLock::take(folder.path(), OWN).unwrap();
        assert!(folder.path().join(LOCK).is_file());
        // The state after a crash in the middle.
        fs::write(folder.path().join(NEXT), "").unwrap();
        lock.require(OWN).unwrap();
        lock.require((0, 4)).unwrap();
        drop(lock);
        assert!(folder.path().join("lock/needs-wattle-0.2").is_file());
        assert!(!folder.path().join(NEXT).exists());
        // The first step of version 0.1.
        let opened = OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .open(folder.path().join(LOCK));
        assert_eq!(opened.unwrap_err().kind(), ErrorKind::IsADirectory);
        let error = DataDirLock::take(folder.path(), OWN).unwrap_err().to_string();
        assert!(error.contains("start it with Wattle 0.4 or later"), "{error}");
        DataDirLock::take(folder.path(), (0, 10)).unwrap();
    }
}
