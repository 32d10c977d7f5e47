//! The database file: opening, reopening after a failure, and compaction.

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, Weak};

use anyhow::{Context as _, Error, Result, ensure};
use parking_lot::{Mutex, MutexGuard};
use redb::{
    CompactionError, DatabaseError, ReadableDatabase as _, StorageError, TableError,
    TransactionError, WriteTransaction,
};
use wattle_node_local::data_dir;

use super::check::is_startup_data_damaged;
use super::losses::Losses;
use super::rebuild::Rebuilt;
use super::verified::{VerifiedFile, catch_damage};
use super::walk;
use super::writer::recover;
use crate::state::checking::Checking;

/// From this size on, every commit saves the allocator state, so that a start after a crash does not wait for a check of
/// the whole file. That makes a commit about three times as slow.
const LARGE_FILE_BYTES: u64 = 256 << 20;

/// The [`Losses`] that are on the disk, for any thread.
#[derive(Clone, Default)]
pub(crate) struct SharedLosses(Arc<RwLock<Losses>>);

impl SharedLosses {
    pub(crate) fn get(&self) -> RwLockReadGuard<'_, Losses> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn set(&self, losses: Losses) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = losses;
    }
}

/// Maximum size of a file that is compacted while the node runs, in bytes. That takes at most half a minute.
const MAX_COMPACTED_BYTES: u64 = 4 << 30;

/// The open file. After a failed write redb refuses even reads until it is opened again. Whoever has failed therefore closes
/// it: a disk that was full for a moment must not stop a node for good, and the next write may depend on a read.
pub(super) struct DatabaseFile {
    path: PathBuf,
    open: RwLock<Option<Arc<redb::Database>>>,
    losses: SharedLosses,
    /// Held by whoever writes to the file, or needs it to stay as it is.
    writing: Mutex<()>,
}

impl DatabaseFile {
    /// Opens or creates the file.
    pub(super) fn open(path: &Path) -> Result<Self> {
        let losses = SharedLosses::default();
        let open = RwLock::new(Some(Arc::new(open_file(path, &losses)?)));
        Ok(Self { path: path.to_path_buf(), open, losses, writing: Mutex::default() })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn losses(&self) -> &SharedLosses {
        &self.losses
    }

    pub(super) fn lock_writes(&self) -> MutexGuard<'_, ()> {
        self.writing.lock()
    }

    /// Whether the file has stayed open since `database` was taken from it.
    pub(super) fn is_open_as(&self, database: &Weak<redb::Database>) -> bool {
        let open = self.open.read().unwrap_or_else(PoisonError::into_inner);
        open.as_ref().is_some_and(|open| Arc::downgrade(open).ptr_eq(database))
    }

    /// Begins a transaction. The caller holds [`Self::lock_writes`].
    pub(super) fn begin_write(&self) -> Result<WriteTransaction> {
        let mut begun = self.ensure_open()?.begin_write();
        // In case a failure has left the file open. This write must succeed, or fail with its own cause.
        if matches!(begun, Err(TransactionError::Storage(StorageError::PreviousIo))) {
            self.close();
            begun = self.ensure_open()?.begin_write();
        }
        let mut transaction = begun.context("can't begin a transaction")?;
        transaction.set_quick_repair(self.size().is_ok_and(|size| size >= LARGE_FILE_BYTES));
        Ok(transaction)
    }

    /// Changes the recorded losses, on the disk first.
    pub(super) fn change_losses(&self, change: impl FnOnce(&mut Losses)) -> Result<()> {
        let writing = self.lock_writes();
        self.ensure_open()?;
        let mut losses = self.losses.get().clone();
        change(&mut losses);
        if losses == *self.losses.get() {
            return Ok(());
        }
        self.commit_with_allocator_state(&writing, |transaction| losses.write(transaction))?;
        self.losses.set(losses);
        Ok(())
    }

    /// Replaces the file by one without its damaged pages. Reads go on meanwhile.
    pub(super) fn rebuild(
        &self,
        _writing: &MutexGuard<'_, ()>,
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<()> {
        // Keeps readers from reopening the file, which writes to it. One that can't be opened is still rebuilt.
        drop(self.ensure_open());
        let rebuilt = Rebuilt::new(&self.path, is_cancelled)?;
        let mut open = self.open.write().unwrap_or_else(PoisonError::into_inner);
        close(open.take());
        rebuilt.install(&self.path)?;
        *open = Some(Arc::new(open_file(&self.path, &self.losses)?));
        Ok(())
    }

    /// The open database, reopened if it had to be closed. Readers reopen it too, so that reads continue on a disk
    /// that rejects writes.
    pub(super) fn ensure_open(&self) -> Result<Arc<redb::Database>> {
        if let Some(database) = &*self.open.read().unwrap_or_else(PoisonError::into_inner) {
            return Ok(Arc::clone(database));
        }
        let mut open = self.open.write().unwrap_or_else(PoisonError::into_inner);
        if let Some(database) = &*open {
            return Ok(Arc::clone(database));
        }
        let database = open_file(&self.path, &self.losses).context("can't reopen the database")?;
        let database = Arc::new(database);
        tracing::info!(file = %self.path.display(), "reopened the database");
        *open = Some(Arc::clone(&database));
        Ok(database)
    }

    pub(super) fn size(&self) -> std::io::Result<u64> {
        Ok(std::fs::metadata(&self.path)?.len())
    }

    /// Compacts the file, and returns its size before and after. Reads and writes wait meanwhile.
    pub(super) fn compact(&self) -> Result<(u64, u64)> {
        let _writing = self.lock_writes();
        let before = self.size()?;
        ensure!(before <= MAX_COMPACTED_BYTES, "it is too large to compact while the node runs");
        let mut open = self.open.write().unwrap_or_else(PoisonError::into_inner);
        let database = open.take().context("it is closed")?;
        let mut database = match Arc::try_unwrap(database) {
            Ok(database) => database,
            Err(read) => {
                *open = Some(read);
                anyhow::bail!("it is being read");
            }
        };
        let compacted = database.compact(redb::CompactionMode::Balanced);
        if matches!(compacted, Err(CompactionError::Storage(_))) {
            close(database);
        } else {
            *open = Some(Arc::new(database));
        }
        compacted?;
        Ok((before, self.size()?))
    }

    /// Saves redb's allocator state, so that a start after a crash does not walk through the whole file. Done in
    /// each commit, it would make writes three times as slow.
    pub(super) fn save_allocator_state(&self) -> Result<()> {
        self.commit_with_allocator_state(&self.lock_writes(), |_| Ok(()))
    }

    fn commit_with_allocator_state(
        &self,
        writing: &MutexGuard<'_, ()>,
        change: impl FnOnce(&WriteTransaction) -> Result<()>,
    ) -> Result<()> {
        let committed = catch_damage(|| {
            let mut transaction = self.begin_write()?;
            transaction.set_quick_repair(true);
            change(&transaction)?;
            Ok(transaction.commit()?)
        });
        committed.inspect_err(|error| recover(self, writing, error))
    }

    pub(super) fn close(&self) {
        close(self.open.write().unwrap_or_else(PoisonError::into_inner).take());
    }
}

impl Drop for DatabaseFile {
    fn drop(&mut self) {
        self.close();
    }
}

/// Closing commits, which may meet damage.
fn close<T>(database: T) {
    let closed = catch_damage(|| {
        drop(database);
        Ok(())
    });
    if let Err(error) = closed {
        tracing::error!(%error, "can't close the database cleanly");
    }
}

/// Whether something failed because the database was closed under it.
pub(super) fn is_closed(error: &Error) -> bool {
    let storage = match (error.downcast_ref(), error.downcast_ref(), error.downcast_ref()) {
        (Some(error), ..) => Some(error),
        (_, Some(TableError::Storage(error)), _) => Some(error),
        (.., Some(TransactionError::Storage(error))) => Some(error),
        _ => None,
    };
    matches!(storage, Some(StorageError::DatabaseClosed))
}

/// Opens the file, after rebuilding it if its damage would keep redb or the node from starting.
fn open_file(path: &Path, losses: &SharedLosses) -> Result<redb::Database> {
    let database = match catch_damage(|| open_verified(path)) {
        Err(error) if is_damage(&error) => {
            let rebuilt = Rebuilt::new(path, &|| false).with_context(|| format!("{error:#}"))?;
            rebuilt.install(path)?;
            catch_damage(|| open_verified(path))?
        }
        opened => opened?,
    };
    losses.set(catch_damage(|| Losses::read(&database.begin_read()?))?);
    Ok(database)
}

/// The reasons for a rebuild that redb does not see.
#[derive(Debug, thiserror::Error)]
enum Unsound {
    #[error("the header of the database is damaged")]
    Header,
    #[error("the node's own data in the database is damaged")]
    StartupData,
}

/// Whether opening failed because of the file's content, and not because of a full disk, a lock or a permission.
fn is_damage(error: &Error) -> bool {
    use std::io::ErrorKind::{InvalidData, UnexpectedEof};
    match error.downcast_ref() {
        Some(DatabaseError::Storage(StorageError::Io(error))) => {
            matches!(error.kind(), InvalidData | UnexpectedEof)
        }
        Some(DatabaseError::Storage(_) | DatabaseError::UpgradeRequired(_)) => true,
        Some(_) => false,
        None => !error.is::<std::io::Error>(),
    }
}

fn open_verified(path: &Path) -> Result<redb::Database> {
    // redb would create a world-readable file.
    let file = data_dir::open_private(path)?;
    let commits @ [last, _] = walk::commits(&file);
    // redb would silently fall back to the previous commit.
    ensure!(
        file.metadata()?.len() == 0 || last.is_some_and(|last| !last.is_corrected),
        Unsound::Header
    );
    let backend = VerifiedFile::new(file, commits);
    let is_recovering = Arc::clone(&backend.is_recovering);
    let memory = memory();
    let checking = Checking::new(path, memory / 2);
    let mut builder = redb::Builder::new();
    builder.set_cache_size(cache_size(memory)).set_repair_callback({
        let is_recovering = Arc::clone(&is_recovering);
        move |session| {
            is_recovering.store(true, Ordering::Relaxed);
            checking.report_progress(session.progress());
        }
    });
    let database = builder.create_with_backend(backend)?;
    is_recovering.store(false, Ordering::Relaxed);
    ensure!(!is_startup_data_damaged(path)?, Unsound::StartupData);
    Ok(database)
}

/// The memory of the machine or the container, in bytes.
fn memory() -> u64 {
    let limit = std::fs::read_to_string("/sys/fs/cgroup/memory.max");
    let container = limit.ok().and_then(|text| text.trim().parse().ok()).unwrap_or(u64::MAX);
    wattle_node_local::system::total_memory().min(container)
}

/// The size of redb's page cache, in bytes: a sixteenth of the memory, within bounds. The system's own page
/// cache holds the rest of the file.
fn cache_size(memory: u64) -> usize {
    const BOUNDS: (u64, u64) = (16 << 20, 256 << 20);
    #[cfg(test)]
    if super::damage_tests::IS_UNCACHED.get() {
        return 0;
    }
    usize::try_from((memory / 16).clamp(BOUNDS.0, BOUNDS.1)).unwrap_or(usize::MAX)
}

#[cfg(test)]
impl DatabaseFile {
    /// Nobody reads or writes until `meanwhile` returns.
    pub(super) fn hold(&self, meanwhile: impl FnOnce()) {
        let _open = self.open.write().unwrap_or_else(PoisonError::into_inner);
        meanwhile();
    }
}
