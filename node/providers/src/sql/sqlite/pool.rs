//! The connection pool of one database, and the blocking threads that use it.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use parking_lot::{Mutex, MutexGuard};
use rusqlite::InterruptHandle;
use tokio::runtime::Handle;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use wattle_contracts::provider::{SqlError, SqlErrorKind};
use wattle_contracts::wire::reasons::Reason;
use wattle_node_storage::state::{GatePass, StoreGate, StoreSealed};
use wattle_runtime::PendingCommits;

use super::check::{damaged, is_damage};
use super::connection::Guarded;
use super::handoff::Handoff;
use super::quota::{MAX_HEAP, Quota};
use super::reclaim;
use super::replica::View;
use super::shared_syncs::SharedSyncs;
use super::statement::explain;
use super::write_line::WriteLine;

/// Maximum number of connections. One writes at a time, while the others read.
pub(super) const MAX_CONNECTIONS: usize = 8;

/// Maximum number of further connections, for operators' queries.
const MAX_OPERATOR_CONNECTIONS: usize = 4;

/// Timeout of the wait for a free connection.
const WAIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The time for which an operator's query may hold up a move or a handover, and with it the app's requests.
const DRAIN_GRACE: Duration = Duration::from_millis(100);

/// The interval at which cancelled work is interrupted, until it has ended.
const INTERRUPT_INTERVAL: Duration = Duration::from_millis(100);

/// The connections to one database.
pub(super) struct Pool {
    path: PathBuf,
    /// The view that has this path, on the leader of a replicated store.
    view: Option<Arc<View>>,
    gate: Arc<StoreGate>,
    idle: Mutex<Vec<Guarded>>,
    permits: Arc<Semaphore>,
    operator_permits: Arc<Semaphore>,
    writers: WriteLine,
    /// Number of times that the waiting writers were dismissed.
    dismissals: AtomicU64,
    handoff: Arc<Handoff>,
    /// Unused on a view, whose log is never synced.
    syncs: Arc<SharedSyncs>,
    quota: Arc<Quota>,
    /// Wakes the task that returns free space.
    written: Arc<Notify>,
    /// Held while a connection is opened: the first one sets up the file. It is true after that.
    opening: Mutex<bool>,
    is_read_only: bool,
}

/// The use of a database by one request. A move of the store waits for it.
#[derive(Clone)]
pub(super) struct Access {
    pool: Arc<Pool>,
    _pass: Arc<GatePass>,
    /// The pool's count of dismissals when the request arrived.
    dismissals: u64,
}

/// A connection for one statement or transaction. Dropping it rolls back, which may take a moment.
pub(super) struct InUse {
    /// `None` until it is needed.
    connection: Option<Guarded>,
    _permit: OwnedSemaphorePermit,
    /// Released after the connection, so that the next writer gets that one and its cache.
    turn: Option<OwnedSemaphorePermit>,
    access: Access,
}

/// The position of a step in its transaction.
#[derive(PartialEq, Eq)]
enum Step {
    Inner,
    Last,
}

impl Pool {
    pub(super) fn new(path: PathBuf, view: Option<Arc<View>>, gate: Arc<StoreGate>) -> Arc<Self> {
        let pool = Self::unopened(path, view, gate, false);
        if let Ok(runtime) = Handle::try_current() {
            // An earlier run may have left free space.
            pool.written.notify_one();
            let (written, app) = (Arc::clone(&pool.written), Arc::clone(&pool.quota.app));
            runtime.spawn(reclaim::run(Arc::downgrade(&pool), written, app));
        }
        pool
    }

    /// The connections to an exported file.
    pub(super) fn read_only(path: PathBuf) -> Arc<Self> {
        let gate = StoreGate::of(&path);
        Self::unopened(path, None, gate, true)
    }

    /// The connections to a view that is only read.
    pub(super) fn of_view(view: Arc<View>) -> Arc<Self> {
        Self::unopened(view.path().to_owned(), Some(view), StoreGate::unlisted(), false)
    }

    fn unopened(
        path: PathBuf,
        view: Option<Arc<View>>,
        gate: Arc<StoreGate>,
        is_read_only: bool,
    ) -> Arc<Self> {
        Arc::new(Self {
            quota: Quota::new(&path),
            syncs: SharedSyncs::of(&path),
            path,
            view,
            gate,
            idle: Mutex::default(),
            permits: Arc::new(Semaphore::new(MAX_CONNECTIONS)),
            operator_permits: Arc::new(Semaphore::new(MAX_OPERATOR_CONNECTIONS)),
            writers: WriteLine::new(),
            dismissals: AtomicU64::new(0),
            handoff: Arc::default(),
            written: Arc::default(),
            opening: Mutex::default(),
            is_read_only,
        })
    }

    /// The database's file.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Whether its view is closed, so that no connection works any more.
    pub(super) fn is_closed(&self) -> bool {
        self.view.as_ref().is_some_and(|view| view.is_closed())
    }

    /// Refuses the turn to write to all requests that have arrived so far.
    pub(super) fn dismiss_writers(&self) {
        self.dismissals.fetch_add(1, Ordering::Release);
    }

    pub(super) fn enter(self: Arc<Self>) -> Result<Access, SqlError> {
        let pass = self.gate.pass();
        let pass = pass.map_err(|why| SqlError::new(SqlErrorKind::Unavailable, why.to_string()))?;
        Ok(Access::new(self, pass))
    }

    /// A connection without the turn to write.
    pub(super) async fn take(self: Arc<Self>) -> Result<InUse, SqlError> {
        self.enter()?.reader().await
    }

    /// The same for an operator, who waits only for other operators. The timeout of the query bounds that wait.
    pub(super) async fn take_for_operator(self: Arc<Self>) -> Result<InUse, SqlError> {
        let permit = Arc::clone(&self.operator_permits).acquire_owned().await;
        let permit = permit.map_err(|_| aborted())?;

        let pass = self.gate.enter().await.map_err(|_| self.moving())?;
        let access = Access::new(self, pass);
        let connection = access.pool.idle().pop();
        Ok(InUse { connection, _permit: permit, turn: None, access })
    }

    /// Completes when an operator's query must give way to a move or a handover, with the error for that query.
    pub(super) async fn eviction(&self) -> SqlError {
        self.gate.draining().await;
        sleep(DRAIN_GRACE).await;
        self.moving()
    }

    fn moving(&self) -> SqlError {
        let why = if self.view.is_some() {
            Reason::NotLeading.to_string()
        } else {
            StoreSealed.to_string()
        };
        SqlError::new(SqlErrorKind::Busy, why)
    }

    fn open(&self) -> anyhow::Result<Guarded> {
        if self.is_read_only {
            return Guarded::open_read_only(&self.path);
        }

        // A further connection would replace a lost file with an empty one.
        let mut is_set_up = self.opening.lock();
        let is_lost = *is_set_up && self.view.is_none() && !self.path.try_exists()?;
        anyhow::ensure!(!is_lost, "its file is missing; see: wattle store check");

        let mut connection = Guarded::open(&self.path)?;
        if self.view.is_none() {
            connection.share_syncs(Arc::clone(&self.syncs));
        }
        *is_set_up = true;
        Ok(connection)
    }

    /// Whether a connection may stay open. Idle ones must not use up the heap of an app that has many databases.
    fn may_keep(&self, connection: &Guarded) -> bool {
        if self.quota.app.heap() > MAX_HEAP / 4 {
            connection.of_component().flush_prepared_statement_cache();
            _ = connection.of_component().release_memory();
        }
        self.quota.app.heap() <= MAX_HEAP / 2
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Guarded>> {
        self.idle.lock()
    }
}

impl Access {
    fn new(pool: Arc<Pool>, pass: GatePass) -> Self {
        let dismissals = pool.dismissals.load(Ordering::Acquire);
        Self { pool, _pass: Arc::new(pass), dismissals }
    }

    /// A connection without the turn to write.
    pub(super) async fn reader(&self) -> Result<InUse, SqlError> {
        let permit = timeout(WAIT_TIMEOUT, Arc::clone(&self.pool.permits).acquire_owned()).await;
        let Ok(Ok(permit)) = permit else {
            let why =
                format!("all {MAX_CONNECTIONS} connections to the database are in use: try again");
            return Err(SqlError::new(SqlErrorKind::Busy, why));
        };
        let connection = self.pool.idle().pop();
        Ok(InUse { connection, _permit: permit, turn: None, access: self.clone() })
    }

    /// A connection with the turn to write. Writers get it in the order of their arrival, and hold no connection until then.
    pub(super) async fn writer(&self) -> Result<InUse, SqlError> {
        if self.pool.writers.is_taken() {
            self.pool.syncs.note_waiting_writer();
        }
        let is_moving = || self.pool.gate.draining().now_or_never().is_some();
        let Some(turn) = self.pool.writers.turn(is_moving).await else {
            return Err(SqlError::new(SqlErrorKind::Busy, "database is locked"));
        };
        if self.is_dismissed() {
            let why = "a migration was undone while this write waited, so it was not executed";
            return Err(SqlError::new(SqlErrorKind::Busy, why));
        }

        let mut connection = self.reader().await?;
        connection.turn = Some(turn);
        Ok(connection)
    }

    /// The turn to write, if it is free and this request is not dismissed.
    pub(super) fn try_turn(&self) -> Option<OwnedSemaphorePermit> {
        self.pool.writers.try_turn().filter(|_| !self.is_dismissed())
    }

    /// Waits until all commits so far are durable.
    pub(super) async fn until_durable(&self) -> Result<(), SqlError> {
        match self.pool.syncs.pending() {
            Some(commits) => commits.durable().await,
            None => Ok(()),
        }
    }

    fn is_dismissed(&self) -> bool {
        self.dismissals != self.pool.dismissals.load(Ordering::Acquire)
    }
}

impl InUse {
    /// Runs one step of a transaction on a blocking thread. Dropping the future interrupts it. After an error, the
    /// connection returns to the pool.
    pub(super) async fn work<T, F>(self, work: F) -> Result<(T, Self), SqlError>
    where
        T: Send + 'static,
        F: FnOnce(&Guarded) -> Result<T, SqlError> + Send + 'static,
    {
        let (result, _waiting) = self.start(Step::Inner, |mut own, running| {
            match own.run(running, |connection| work(connection)) {
                Ok(outcome) => (Ok((outcome, own)), None),
                Err(error) => (Err(error), Some(own)),
            }
        });
        result.await.unwrap_or_else(|_| Err(aborted()))
    }

    /// Like [`Self::work`], for the last step: the blocking thread returns the connection. The outcome then waits until all
    /// commits that it may have made or seen are durable.
    pub(super) async fn finish<T, F>(self, work: F) -> Result<T, SqlError>
    where
        T: Send + 'static,
        F: FnOnce(&Guarded) -> Result<T, SqlError> + Send + 'static,
    {
        self.finish_mut(|connection| work(connection)).await
    }

    /// Like [`Self::finish`], with a mutable connection.
    pub(super) async fn finish_mut<T, F>(self, work: F) -> Result<T, SqlError>
    where
        T: Send + 'static,
        F: FnOnce(&mut Guarded) -> Result<T, SqlError> + Send + 'static,
    {
        // A move of the store waits for the access, and so for the sync.
        let access = self.access.clone();
        let outcome = self.finish_unsynced(work).await;
        access.until_durable().await.and(outcome)
    }

    /// Like [`Self::finish_mut`], without the wait. The outcome may be revealed only after [`Access::until_durable`].
    pub(super) async fn finish_unsynced<T, F>(self, work: F) -> Result<T, SqlError>
    where
        T: Send + 'static,
        F: FnOnce(&mut Guarded) -> Result<T, SqlError> + Send + 'static,
    {
        let (result, _waiting) =
            self.start(Step::Last, |mut own, running| (own.run(running, work), Some(own)));
        result.await.unwrap_or_else(|_| Err(aborted()))
    }

    /// The commits so far, unless they are durable.
    pub(super) fn pending_commits(&self) -> Option<PendingCommits> {
        self.access.pool.syncs.pending()
    }

    /// `job` returns its result, and the connection if it is done with it.
    fn start<T: Send + 'static>(
        self,
        step: Step,
        job: impl FnOnce(Self, &Running) -> (T, Option<Self>) + Send + 'static,
    ) -> (oneshot::Receiver<T>, Waiting) {
        let running = Arc::new(Running::default());
        let waiting = Waiting(Arc::clone(&running));
        let handoff = self.turn.is_some().then(|| Arc::clone(&self.access.pool.handoff));
        let job = move || job(self, &running);
        if let Some(handoff) = handoff {
            return (handoff.start(job, step == Step::Inner), waiting);
        }
        let (done, result) = oneshot::channel();
        spawn_blocking(move || {
            let (outcome, released) = job();
            drop(released);
            drop(done.send(outcome));
        });
        (result, waiting)
    }

    /// Blocks.
    fn run<T>(
        &mut self,
        running: &Running,
        work: impl FnOnce(&mut Guarded) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        let pool = &self.access.pool;
        let _charged = pool.quota.enter();
        let connection = match self.connection.take() {
            Some(connection) => connection,
            None => pool.open().map_err(|error| {
                if error.downcast_ref().is_some_and(is_damage) {
                    return damaged();
                }
                let why = format!("the database can't be opened: {error:#}");
                SqlError::new(SqlErrorKind::Unavailable, why)
            })?,
        };
        let connection = self.connection.insert(connection);
        running.begin(connection.interrupt_handle())?;
        let was_open = !connection.of_component().is_autocommit();
        let mend = |plain: &_| Ok(if was_open { Ok(()) } else { pool.syncs.mend(plain) });
        let mended = connection.as_node(mend).map_err(explain).flatten();
        let outcome = mended.and_then(|()| work(connection));
        running.end();

        // Nothing can have committed while a transaction has held the write lock.
        if self.turn.is_some() && was_open && !connection.of_component().is_autocommit() {
            return outcome;
        }
        // On this thread, so that it happens even if the caller has given up.
        if let Some(Err(error)) = pool.view.as_ref().map(|view| view.record()) {
            let why = format!("{error}: a write may have been executed");
            return Err(SqlError::new(SqlErrorKind::Unavailable, why));
        }
        outcome
    }
}

fn aborted() -> SqlError {
    SqlError::new(SqlErrorKind::Other, "the database operation was aborted")
}

impl Drop for InUse {
    fn drop(&mut self) {
        let (Some(connection), pool) = (self.connection.take(), &self.access.pool) else { return };
        let _turn = connection.take_turn();
        if connection.take_written() {
            pool.written.notify_one();
        }
        if connection.settle() && pool.may_keep(&connection) {
            pool.idle().push(connection);
        } else if let Ok(runtime) = Handle::try_current() {
            // Closing the last connection makes a checkpoint.
            runtime.spawn_blocking(move || drop(connection));
        }
    }
}

/// Closes the connections on a blocking thread: the last one checkpoints the log, which may take a moment.
impl Drop for Pool {
    fn drop(&mut self) {
        // Ends the task that returns free space.
        self.written.notify_one();
        let idle = std::mem::take(&mut *self.idle());
        let view = self.view.take();
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn_blocking(move || drop((idle, view)));
        }
    }
}

/// The work that runs on a connection. It must not be interrupted once it is done, since the connection may have
/// another user by then.
#[derive(Default)]
struct Running(Mutex<State>);

#[derive(Default)]
struct State {
    handle: Option<InterruptHandle>,
    is_cancelled: bool,
}

impl Running {
    fn begin(&self, handle: InterruptHandle) -> Result<(), SqlError> {
        let mut state = self.0.lock();
        if state.is_cancelled {
            return Err(SqlError::new(SqlErrorKind::Unavailable, "the request was cancelled"));
        }
        state.handle = Some(handle);
        Ok(())
    }

    /// Interrupts the work, and returns whether it was running.
    fn cancel(&self) -> bool {
        let mut state = self.0.lock();
        state.is_cancelled = true;
        if let Some(handle) = &state.handle {
            handle.interrupt();
        }
        state.handle.is_some()
    }

    fn end(&self) {
        self.0.lock().handle = None;
    }
}

/// Held by the caller that waits for the work. Dropping it interrupts the work.
struct Waiting(Arc<Running>);

impl Drop for Waiting {
    fn drop(&mut self) {
        // SQLite forgets an interrupt that comes just before a statement starts, which may then never end.
        if self.0.cancel()
            && let Ok(runtime) = Handle::try_current()
        {
            let running = Arc::clone(&self.0);
            runtime.spawn(async move {
                while running.cancel() {
                    sleep(INTERRUPT_INTERVAL).await;
                }
            });
        }
    }
}
