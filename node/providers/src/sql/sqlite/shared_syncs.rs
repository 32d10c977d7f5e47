//! Lets the commits of an unreplicated database share the syncs of its write-ahead log.
//!
//! Normally a commit syncs the log while it holds the write lock. While writers queue for that lock, a thread syncs
//! instead, and each sync covers all commits that were written during the previous one. Such a commit is visible before it
//! is durable. It is counted before SQLite makes it visible, so whoever has seen it and then asks for the
//! [pending commits](SharedSyncs::pending) waits for it.
//!
//! Only the sync of a commit is deferred. Those of a checkpoint and of the log's header stay, so a power cut leaves a
//! database with a prefix of its commits. The log has a [mark](super::sync_mark) from before the first deferral until
//! after the last one is synced.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use rusqlite::Connection;
use tokio::sync::watch;
use wattle_contracts::provider::{SqlError, SqlErrorKind};
use wattle_node_local::data_dir::{Release, may_roll_back_before};
use wattle_runtime::PendingCommits;

use super::checksums::LogChecksums;
use super::log::LogPosition;
use super::statement::explain;
use super::sync_mark;
use crate::sql::files::LOG;

/// The first release that reads the mark.
const FIRST_WITH_MARK: Release = (0, 4);

/// Syncs are shared when this many writers have waited within [`CROWD_TIME`], and for that long. Beginning and ending
/// costs more than a few chance meetings would save.
const CROWD: u32 = 8;
const CROWD_TIME: Duration = Duration::from_secs(1);

/// The interval at which the mark advances. After a power cut, damage in later commits can't be told from a torn write.
const MARK_INTERVAL: Duration = Duration::from_millis(100);

/// The pause after a log could not be marked, as on a file system without extended attributes.
const RETRY_DELAY: Duration = Duration::from_secs(60);

/// The interval at which a blocked thread looks for its sync.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// By the files of their databases. One file has two pools while its provider is reopened.
static ALL: Mutex<BTreeMap<PathBuf, Weak<SharedSyncs>>> = Mutex::new(BTreeMap::new());

thread_local! {
    static COMMIT: RefCell<Option<Commit>> = const { RefCell::new(None) };
}

/// The shared syncs of one database.
pub(super) struct SharedSyncs {
    database: PathBuf,
    state: Mutex<State>,
    /// Wakes the thread.
    deferred: Condvar,
    progress: watch::Sender<Progress>,
    /// Held during [`Self::mend`], or a late one would clear a later failure.
    mending: Mutex<()>,
}

#[derive(Default)]
struct State {
    /// The number of commits that have left their sync to the thread.
    deferred: u64,
    /// The end of the last of them.
    newest: Option<LogPosition>,
    has_thread: bool,
    /// The log that the thread has marked. Only its commits are deferred.
    log: Option<Arc<LogChecksums>>,
    /// The writers that have waited since a time.
    waiting: Option<(Instant, u32)>,
    crowded_until: Option<Instant>,
    paused_until: Option<Instant>,
}

#[derive(Default)]
struct Progress {
    /// The number of deferred commits that are durable.
    synced: u64,
    /// The error of a failed sync, until the log is [mended](SharedSyncs::mend).
    failure: Option<SqlError>,
}

/// Lets the commit on this thread defer its sync, until it is dropped.
pub(super) struct Deferral(());

struct Commit {
    syncs: Arc<SharedSyncs>,
    /// Known once its last frame is written.
    end: Option<LogPosition>,
}

impl SharedSyncs {
    /// Those of the `database` file.
    pub(super) fn of(database: &Path) -> Arc<Self> {
        let mut all = ALL.lock();
        all.retain(|_, syncs| syncs.strong_count() > 0);
        all.get(database).and_then(Weak::upgrade).unwrap_or_else(|| {
            let syncs = Arc::new(Self {
                database: database.to_owned(),
                state: Mutex::default(),
                deferred: Condvar::new(),
                progress: watch::Sender::default(),
                mending: Mutex::default(),
            });
            all.insert(database.to_owned(), Arc::downgrade(&syncs));
            syncs
        })
    }

    /// Notes that a writer has found the write lock taken.
    pub(super) fn note_waiting_writer(&self) {
        let now = Instant::now();
        let mut state = self.state.lock();
        let recent = state.waiting.filter(|(since, _)| now < *since + CROWD_TIME);
        let (since, count) = recent.unwrap_or((now, 0));
        state.waiting = Some((since, count + 1));
        if count + 1 >= CROWD {
            state.waiting = None;
            state.crowded_until = Some(now + CROWD_TIME);
        }
    }

    /// All commits so far, unless they are durable.
    pub(super) fn pending(&self) -> Option<PendingCommits> {
        let deferred = self.state.lock().deferred;
        if self.progress.borrow().synced >= deferred {
            return None;
        }

        let mut progress = self.progress.subscribe();
        Some(PendingCommits::new(async move {
            let is_decided =
                |progress: &Progress| progress.synced >= deferred || progress.failure.is_some();
            let decided = progress.wait_for(is_decided).await;
            let decided = decided.map_err(|_| unsynced("the database was closed"))?;
            decided.failure.clone().filter(|_| decided.synced < deferred).map_or(Ok(()), Err)
        }))
    }

    /// Blocks until all commits so far are durable.
    pub(super) fn block_until_durable(&self) -> Result<(), SqlError> {
        let Some(commits) = self.pending() else { return Ok(()) };
        loop {
            match commits.outcome() {
                Some(outcome) => return outcome,
                None => std::thread::sleep(POLL_INTERVAL),
            }
        }
    }

    /// After a failed sync, copies the log into the database. Blocks. `connection` has no transaction open.
    ///
    /// Another sync would not do: the kernel may have dropped the writes that failed, and would report success.
    pub(super) fn mend(&self, connection: &Connection) -> Result<(), SqlError> {
        let failure = || self.progress.borrow().failure.clone();
        let Some(seen) = failure() else { return Ok(()) };
        // A reader can hold a checkpoint up for seconds, and nothing could interrupt a wait here.
        let Some(_alone) = self.mending.try_lock() else { return Err(seen) };
        let Some(failure) = failure() else { return Ok(()) };
        let deferred = self.state.lock().deferred;

        let checkpoint =
            connection.query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |row| row.get(0));
        let is_busy: bool = checkpoint.map_err(explain)?;
        // A recovery must not replay a part of the old log.
        let sync = || File::open(self.database.with_file_name(LOG))?.sync_all();
        if is_busy || sync().is_err() {
            return Err(failure);
        }

        self.progress.send_replace(Progress { synced: deferred, failure: None });
        let _state = self.state.lock();
        self.deferred.notify_one();
        Ok(())
    }

    /// Takes over the sync of the commit that ends at `end` of `log`, or returns false.
    fn defer(self: Arc<Self>, log: &Arc<LogChecksums>, end: LogPosition) -> bool {
        let mut state = self.state.lock();
        if state.log.as_ref().is_some_and(|marked| Arc::ptr_eq(marked, log)) {
            state.deferred += 1;
            state.newest = Some(end);
            self.deferred.notify_one();
            return true;
        }

        if !state.has_thread
            && is_ahead(state.crowded_until)
            && !is_ahead(state.paused_until)
            && !may_roll_back_before(FIRST_WITH_MARK, &self.database)
        {
            let syncs = Arc::clone(&self);
            let log = Arc::clone(log);
            let thread = std::thread::Builder::new().name("sql-sync".into());
            state.has_thread = thread.spawn(move || syncs.run(&log, end)).is_ok();
        }
        false
    }

    /// The thread. The commit that ends at `start` syncs by itself.
    fn run(self: Arc<Self>, log: &Arc<LogChecksums>, start: LogPosition) {
        let shared = log.file.try_lock().map_err(io::Error::from).and_then(|()| {
            log.file.sync_data()?;
            sync_mark::set(&log.file, start)?;
            self.state.lock().log = Some(Arc::clone(log));
            if self.sync_while_crowded(log) { sync_mark::clear(&log.file) } else { Ok(()) }
        });
        _ = log.file.unlock();

        let mut state = self.state.lock();
        state.has_thread = false;
        if let Err(error) = shared {
            tracing::debug!(database = %self.database.display(), %error, "commits can't share their syncs");
            state.paused_until = Some(Instant::now() + RETRY_DELAY);
        }
    }

    /// Returns whether all commits are durable, and none is deferred any more.
    fn sync_while_crowded(self: &Arc<Self>, log: &LogChecksums) -> bool {
        let mut marked = Instant::now();
        loop {
            let mut state = self.state.lock();
            let (synced, has_failed) = {
                let progress = self.progress.borrow();
                (progress.synced, progress.failure.is_some())
            };
            if has_failed && Arc::strong_count(self) == 1 {
                // The database is closed, so nobody will mend it.
                state.log = None;
                return false;
            }
            if !has_failed && synced == state.deferred && !is_ahead(state.crowded_until) {
                state.log = None;
                return true;
            }
            let due = state.newest.filter(|_| !has_failed && synced < state.deferred);
            let Some(newest) = due else {
                self.deferred.wait_for(&mut state, CROWD_TIME);
                continue;
            };
            let deferred = state.deferred;
            drop(state);

            let mut outcome = log.file.sync_data();
            if outcome.is_ok() {
                self.progress.send_modify(|progress| progress.synced = deferred);
                if marked.elapsed() >= MARK_INTERVAL {
                    outcome = sync_mark::advance(&log.file, newest);
                    marked = Instant::now();
                }
            }
            if let Err(error) = outcome {
                self.fail(&error);
            }
        }
    }

    fn fail(&self, error: &io::Error) {
        tracing::warn!(database = %self.database.display(), %error, "can't sync the log of a database");
        // Counts as a commit, so that all replies wait for the mending.
        self.state.lock().deferred += 1;
        self.progress.send_modify(|progress| progress.failure = Some(unsynced(error)));
    }
}

impl Deferral {
    pub(super) fn begin(syncs: &Arc<SharedSyncs>) -> Self {
        COMMIT.set(Some(Commit { syncs: Arc::clone(syncs), end: None }));
        Self(())
    }

    /// Observes a write to a log on this thread.
    pub(super) fn note_write(offset: u64, bytes: &[u8]) {
        if let Some(end) = LogPosition::of_commit(offset, bytes) {
            COMMIT.with_borrow_mut(|commit| commit.iter_mut().for_each(|it| it.end = Some(end)));
        }
    }

    /// Whether the sync of `log` that this thread is about to make is deferred. Only the first one after a commit's last
    /// frame can be.
    pub(super) fn takes_sync(log: &Arc<LogChecksums>) -> bool {
        match COMMIT.with_borrow_mut(|commit| commit.take_if(|commit| commit.end.is_some())) {
            Some(Commit { syncs, end: Some(end) }) => syncs.defer(log, end),
            _ => false,
        }
    }
}

impl Drop for Deferral {
    fn drop(&mut self) {
        COMMIT.set(None);
    }
}

fn is_ahead(time: Option<Instant>) -> bool {
    time.is_some_and(|time| Instant::now() < time)
}

fn unsynced(why: impl std::fmt::Display) -> SqlError {
    let why = format!(
        "the database's log can't be synced ({why}), so a write may have been executed: check the node's disk"
    );
    SqlError::new(SqlErrorKind::Unavailable, why)
}

#[cfg(test)]
mod tests;
