//! The databases of a replicated store. See `docs/internals/decisions/0049`.
//!
//! On every replica, a [database's file](file) has the applied effects and nothing else. On the leader, the embedded
//! backend works on [views](view) of the files, and a [recorder] proposes its commits. Large ones [stream].

mod cursor;
mod effect;
mod file;
mod fit;
mod lead;
mod log_index;
mod log_start;
mod mend;
mod overlay;
mod recorder;
mod salvage;
mod service;
mod source;
mod staged;
mod step;
mod stream;
mod view;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use wattle_contracts::provider::SqlRequest;
use wattle_node_local::data_dir::make_private_folder;
use wattle_node_storage::state::{IsCancelled, Reserve, StoreWrite};

use self::cursor::Cursor;
use self::effect::{Effect, Encoder};
use self::file::{DatabaseFile, Mode, UNFLUSHED};
pub(super) use self::lead::Lead;
pub(super) use self::log_index::LogIndex;
pub(super) use self::log_start::LogStart;
use self::service::LeaderDatabases;
use self::source::Claim;
pub(super) use self::source::Source;
use self::step::{Action, Step};
pub(super) use self::view::View;
use super::checksums::PAGE_BYTES;
use super::{MAX_DATABASES, check, copy};
use crate::backends::Service;
use crate::error::BackendError;
use crate::replication::{Extent, Machine, Piece, Tenure};
use crate::sql::files::FILE;

/// Maximum size of the pages that one transaction writes if it can't stream, in bytes.
pub(super) const MAX_TRANSACTION_BYTES: usize = 250 << 20;

const MAX_TRANSACTION_PAGES: usize = MAX_TRANSACTION_BYTES / PAGE_BYTES;

// One more change leaves room for the head of the effect.
const _: () =
    assert!((MAX_TRANSACTION_PAGES + 1) * Encoder::MAX_CHANGE_BYTES <= Tenure::MAX_EFFECT);

/// Maximum number of databases that effects may create. The embedded backend's own limit is not exact.
const MAX_REPLICATED_DATABASES: usize = 10 * MAX_DATABASES;

/// Maximum number of changed pages that a store keeps in memory.
const MAX_DEFERRED_PAGES: usize = 256;

const LIMITS: Limits = Limits {
    max_pages: MAX_TRANSACTION_PAGES as u32,
    first_part_bytes: 16 << 20,
    // With its last page, a part stays below 256 KiB: the allocator holds on to more of larger buffers. The window is in memory
    // four times: in the log, in the cache of the node's database, and on its way to each of two followers.
    part_bytes: 248 << 10,
    window: 16,
    room: |folder| Reserve::of(folder).left_for_transient(),
};

/// One replica of the databases in a provider's folder.
pub(in crate::sql) struct SqliteReplica {
    store: Arc<Store>,
    limits: Limits,
}

/// The bounds on a leader's proposals. Tests lower them.
#[derive(Clone, Copy)]
struct Limits {
    /// Maximum number of pages that one transaction writes if it can't stream.
    max_pages: u32,
    /// The size of the changes from which a transaction streams.
    first_part_bytes: usize,
    /// The size of each further part.
    part_bytes: usize,
    /// The number of parts that may be proposed and not applied.
    window: usize,
    /// The bytes that a transaction may use on the disk of a folder, if they are known.
    room: fn(&Path) -> Option<u64>,
}

struct Store {
    folder: PathBuf,
    state: Mutex<StoreState>,
    /// See [`Machine::progress`].
    progress: AtomicU64,
    /// See [`Machine::defer_writes`].
    may_defer: AtomicBool,
}

#[derive(Default)]
struct StoreState {
    claim: Option<Claim>,
    databases: BTreeMap<String, Arc<DatabaseFile>>,
    /// Effects may be older than the data, until [`Machine::caught_up`].
    is_replaying: bool,
    /// The index of the last effect that was applied since the data was opened or cleared.
    applied: u64,
    /// The number of pages that the databases have deferred, or more.
    deferred_pages: usize,
    /// See [`Machine::make_temporary`].
    is_temporary: bool,
    lead: Option<Arc<Lead>>,
    /// The leader's views, by database.
    views: BTreeMap<String, Weak<View>>,
}

impl SqliteReplica {
    pub(in crate::sql) fn new(folder: &Path) -> Self {
        let store = Arc::new(Store {
            folder: folder.to_owned(),
            state: Mutex::default(),
            progress: AtomicU64::new(0),
            may_defer: AtomicBool::new(false),
        });
        Self { store, limits: LIMITS }
    }

    /// Runs `work` on a blocking thread.
    fn work<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Arc<Store>) -> io::Result<T> + Send + 'static,
    ) -> BoxFuture<'static, Result<T, BackendError>> {
        let store = Arc::clone(&self.store);
        Box::pin(async move {
            let done = tokio::task::spawn_blocking(move || work(&store)).await;
            done.map_err(BackendError::other)?.map_err(|error| match error.kind() {
                ErrorKind::InvalidData => {
                    BackendError::Damaged("an SQL database differs from its checksums".into())
                }
                ErrorKind::InvalidInput => BackendError::Protocol(error.into()),
                ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
                    BackendError::Full(error.into())
                }
                _ if fit::is_mismatch(&error) => BackendError::Mismatch(error.into()),
                _ => BackendError::other(error),
            })
        })
    }
}

impl Machine for SqliteReplica {
    fn open(&self, is_new: bool) -> BoxFuture<'_, Result<(), BackendError>> {
        self.work(move |store| {
            store.open(is_new).map_err(|error| match error.kind() {
                // No other replica has this data yet. The operator's tools work on it as before.
                ErrorKind::InvalidData if is_new => io::Error::other(check::damaged().why),
                _ => error,
            })
        })
    }

    fn make_temporary(&self) {
        self.store.state.lock().is_temporary = true;
    }

    fn defer_writes(&self, may_defer: bool) {
        self.store.may_defer.store(may_defer, Ordering::Relaxed);
    }

    fn apply(&self, effects: Vec<(u64, Bytes)>) -> BoxFuture<'_, Result<(), BackendError>> {
        self.work(move |store| store.apply(effects))
    }

    fn progress(&self) -> u64 {
        self.store.progress.load(Ordering::Relaxed)
    }

    fn caught_up(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        self.work(|store| store.caught_up())
    }

    fn flush(&self) -> BoxFuture<'_, Result<Option<u64>, BackendError>> {
        self.work(|store| store.flush())
    }

    fn restage(&self, log: Vec<(u64, Bytes)>) -> BoxFuture<'_, Result<(), BackendError>> {
        self.work(move |store| store.restage(&log))
    }

    fn salvage(
        &self,
        log: Vec<(u64, Bytes)>,
        applied: u64,
        lasting_files: Vec<String>,
    ) -> BoxFuture<'_, Result<bool, BackendError>> {
        self.work(move |store| store.salvage(log, applied, &lasting_files))
    }

    fn lasting_files(&self) -> Option<Vec<String>> {
        // An empty database was never committed, and may not survive a crash.
        let databases = self.store.databases().into_iter();
        let written = databases.filter(|database| database.state.read().size > 0);
        Some(written.map(|database| format!("{}/{FILE}", database.name)).collect())
    }

    fn read(&self, cursor: Vec<u8>, size: usize) -> BoxFuture<'_, Result<Piece, BackendError>> {
        self.work(move |store| store.read(&cursor, size))
    }

    fn damaged_extents(
        &self,
        is_cancelled: IsCancelled,
    ) -> BoxFuture<'_, Result<Vec<Extent>, BackendError>> {
        self.work(move |store| store.damaged_pages(&*is_cancelled))
    }

    fn read_extent(
        &self,
        extent: Extent,
        skipped: u64,
    ) -> BoxFuture<'_, Result<Vec<u8>, BackendError>> {
        self.work(move |store| store.page_for(&extent, skipped))
    }

    fn mend(&self, extent: Extent, bytes: Vec<u8>) -> BoxFuture<'_, Result<bool, BackendError>> {
        self.work(move |store| store.mend(&extent, &bytes))
    }

    fn clear(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        self.work(Store::clear)
    }

    fn lead(&self, tenure: Tenure) -> BoxFuture<'_, Result<Service, BackendError>> {
        let lead = Lead::new(&self.store, tenure, self.limits);
        self.work(move |store| {
            store.follow();
            store.caught_up()?;
            store.state.lock().lead = Some(Arc::clone(&lead));

            // An earlier leader was deposed in the middle of these.
            for database in store.databases() {
                if let Some(transaction) = database.staged.lock().transaction() {
                    lead.propose(Step::encode(&database.name, transaction, &Action::Discard));
                }
            }
            Ok(Service::Sql(Arc::new(LeaderDatabases::new(&store.folder, lead))))
        })
    }

    fn follow(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        self.work(|store| {
            store.follow();
            Ok(())
        })
    }
}

impl Store {
    fn open(self: &Arc<Self>, is_new: bool) -> io::Result<()> {
        self.write_deferred()?;
        let mut state = StoreState::new(self.claim()?, !is_new);
        for entry in fs::read_dir(&self.folder)? {
            let entry = entry?;
            let (folder, name) =
                (entry.path(), entry.file_name().into_string().unwrap_or_default());
            if SqlRequest::check_name(&name).is_err() || !check::is_database(&folder) {
                continue;
            }
            View::delete_all(&folder)?;
            let has_data =
                |name: &str| fs::metadata(folder.join(name)).is_ok_and(|file| file.len() > 0);
            if has_data(FILE) && (is_new || has_data(&format!("{FILE}-wal"))) {
                copy::empty_log(&folder.join(FILE)).map_err(|error| {
                    let is_damage = error.downcast_ref().is_some_and(check::is_damage);
                    let kind = if is_damage { ErrorKind::InvalidData } else { ErrorKind::Other };
                    io::Error::new(
                        kind,
                        format!("the database `{name}` can't be replicated: {error:#}"),
                    )
                })?;
            }
            if is_new {
                _ = fs::remove_file(folder.join(UNFLUSHED));
            }
            let database = state.database(&self.folder, &name)?;
            if is_new {
                // Its commit would be in another log.
                let write = StoreWrite::begin();
                database.staged.lock().discard(&write)?;
            }
        }
        *self.state.lock() = state;
        Ok(())
    }

    fn apply(&self, effects: Vec<(u64, Bytes)>) -> io::Result<()> {
        // A backup takes its snapshots of the databases and of the log at one moment.
        let write = StoreWrite::begin();
        for (index, bytes) in effects {
            // After a failure or a take-over, the log repeats effects that the data has already.
            if (1..=self.state.lock().applied).contains(&index) {
                continue;
            }

            match Step::decode(&bytes) {
                Some(step) => self.apply_step(&write, index, &step)?,
                None => {
                    self.apply_effect(&write, index, &Effect::decode(bytes).ok_or_else(malformed)?)?
                }
            }

            let mut state = self.state.lock();
            state.applied = index;
            if let Some(lead) = &state.lead {
                lead.note_applied();
            }
        }
        Ok(())
    }

    fn apply_effect(&self, write: &StoreWrite, index: u64, effect: &Effect) -> io::Result<()> {
        let (database, is_replay) = self.target(index, &effect.database)?;
        if index > 0 {
            // A staged transaction was abandoned, or it is a later one, which the replay stages again.
            database.staged.lock().discard(write)?;
        }

        let pages = effect.changes.len();
        let shrinks = effect.size < database.state.read().size;
        let may_defer = self.may_defer.load(Ordering::Relaxed) && pages <= MAX_DEFERRED_PAGES;
        if !may_defer || shrinks || is_replay {
            // The file then stays a state that the database has had, which matters if the log is damaged.
            database.write_deferred()?;
            return database.apply(effect, if is_replay { Mode::Replay } else { Mode::Direct });
        }
        if self.state.lock().deferred_pages + pages > MAX_DEFERRED_PAGES {
            self.write_deferred()?;
        }

        let before = database.deferred_pages();
        let applied = database.apply(effect, Mode::Deferred);
        let added = database.deferred_pages().saturating_sub(before);
        self.state.lock().deferred_pages += added;
        applied
    }

    fn write_deferred(&self) -> io::Result<()> {
        self.databases().iter().try_for_each(|database| database.write_deferred())?;
        self.state.lock().deferred_pages = 0;
        Ok(())
    }

    fn apply_step(&self, write: &StoreWrite, index: u64, step: &Step) -> io::Result<()> {
        let (database, is_replay) = self.target(index, &step.database)?;
        let on_progress = || _ = self.progress.fetch_add(1, Ordering::Relaxed);
        database.apply_step(write, index, step, is_replay, &on_progress)?;

        if matches!(step.action, Action::Write { .. })
            && let Some(lead) = &self.state.lock().lead
        {
            lead.note_part_applied();
        }
        Ok(())
    }

    /// The database `name` for the effect at `index`, and whether its data may be newer than that.
    fn target(&self, index: u64, name: &str) -> io::Result<(Arc<DatabaseFile>, bool)> {
        SqlRequest::check_name(name).map_err(|_| malformed())?;
        let mut state = self.state.lock();
        state.is_replaying |= index == 0;
        Ok((state.database(&self.folder, name)?, state.is_replaying))
    }

    fn caught_up(&self) -> io::Result<()> {
        self.state.lock().is_replaying = false;
        let mut is_complete = true;
        for database in self.databases() {
            is_complete &= database.finish_replay()?;
        }
        if is_complete { Ok(()) } else { Err(ErrorKind::InvalidData.into()) }
    }

    /// Returns the first commit that may be lost. The log keeps it, so that a restart does not forget the doubt.
    fn flush(&self) -> io::Result<Option<u64>> {
        let databases = self.databases();
        databases.iter().try_for_each(|database| database.flush())?;
        self.state.lock().deferred_pages = 0;
        if databases.iter().any(|database| database.is_in_doubt()) {
            // Any effect since the last complete flush may be affected, and the log has dropped none of those.
            return Ok(Some(0));
        }
        Ok(databases
            .iter()
            .filter_map(|it| it.state.read().unexplained.values().min().copied())
            .min())
    }

    fn read(&self, cursor: &[u8], size: usize) -> io::Result<Piece> {
        let (first, name) = Cursor::decode(cursor).unwrap_or((Cursor::Start, &[]));
        let name = String::from_utf8_lossy(name);
        let from = (Bound::Included(&*name), Bound::Unbounded);
        let all: Vec<_> = self
            .state
            .lock()
            .databases
            .range::<str, _>(from)
            .map(|(_, file)| Arc::clone(file))
            .collect();
        // A deposed leader may have an empty database that no other replica has.
        let mut databases = all.iter().filter(|database| database.state.read().size > 0);
        let Some(database) = databases.next() else { return Ok(Piece::default()) };
        let first = if database.name == name { first } else { Cursor::Start };
        let count = (size / PAGE_BYTES).clamp(1, MAX_TRANSACTION_PAGES);
        let (effect, next) = database.copy(first, count as u32)?;
        let next =
            next.map(|at| (at, database)).or_else(|| Some((Cursor::Start, databases.next()?)));
        let next = next.map(|(at, database)| at.encode(&database.name));
        Ok(Piece { effect, next })
    }

    fn clear(self: &Arc<Self>) -> io::Result<()> {
        let state = StoreState::new(self.claim()?, true);
        *self.state.lock() = state;
        let _write = StoreWrite::begin();
        fs::remove_dir_all(&self.folder)?;
        File::open(self.folder.parent().unwrap_or(&self.folder))?.sync_all()
    }

    fn follow(&self) {
        let mut state = self.state.lock();
        state.lead = None;
        for view in std::mem::take(&mut state.views).values().filter_map(Weak::upgrade) {
            view.close();
        }
        for database in state.databases.values() {
            let mut file = database.state.write();
            file.proposed.clear();
            file.streamed = 0;
        }
    }

    /// Closes the databases, and takes the folder from its direct readers.
    fn claim(self: &Arc<Self>) -> io::Result<Claim> {
        self.follow();
        let mut old = std::mem::take(&mut *self.state.lock());
        make_private_folder(&self.folder)?;
        old.claim.take().map_or_else(|| Claim::new(self), Ok)
    }

    fn databases(&self) -> Vec<Arc<DatabaseFile>> {
        self.state.lock().databases.values().cloned().collect()
    }
}

impl StoreState {
    fn new(claim: Claim, is_replaying: bool) -> Self {
        let mut state = Self::default();
        (state.claim, state.is_replaying) = (Some(claim), is_replaying);
        state
    }

    /// The database `name`, which is created if it is missing.
    fn database(&mut self, folder: &Path, name: &str) -> io::Result<Arc<DatabaseFile>> {
        if let Some(database) = self.databases.get(name) {
            return Ok(Arc::clone(database));
        }
        if self.databases.len() >= MAX_REPLICATED_DATABASES {
            return Err(io::Error::new(
                ErrorKind::InvalidInput,
                "the store has too many databases",
            ));
        }
        let database = Arc::new(DatabaseFile::open(folder, name)?);
        database.state.write().is_temporary = self.is_temporary;
        self.databases.insert(name.to_owned(), Arc::clone(&database));
        Ok(database)
    }
}

/// Closes all views: from now on, the files may change without preserving their pages.
impl Drop for StoreState {
    fn drop(&mut self) {
        self.databases.values().for_each(|database| database.state.write().overlays.clear());
    }
}

fn malformed() -> io::Error {
    io::Error::new(ErrorKind::InvalidInput, "an SQL effect is malformed")
}

#[cfg(test)]
mod history_tests;
#[cfg(test)]
mod tests;
