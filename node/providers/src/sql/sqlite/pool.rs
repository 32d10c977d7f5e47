//! The connection pool of one database, and the blocking threads that use it.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rusqlite::InterruptHandle;
use tokio::runtime::Handle;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::task::{JoinError, spawn_blocking};
use tokio::time::timeout;
use wattle_contracts::provider::{SqlError, SqlErrorKind};
use wattle_node_storage::state::{GatePass, StoreGate};

use super::check::{damaged, is_damage};
use super::connection::Guarded;
use super::queue::WriteQueue;
use super::quota::{MAX_HEAP, Quota};
use super::reclaim;
use super::replica::View;

/// Maximum number of connections. One writes at a time, while the others read.
const MAX_CONNECTIONS: usize = 8;

/// Timeout of the wait for a free connection.
const WAIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The connections to one database.
pub(super) struct Pool {
    path: PathBuf,
    /// The view that has this path, on the leader of a replicated store.
    view: Option<Arc<View>>,
    gate: Arc<StoreGate>,
    idle: Mutex<Vec<Guarded>>,
    permits: Arc<Semaphore>,
    queue: Arc<WriteQueue>,
    quota: Arc<Quota>,
    /// Wakes the task that returns free space.
    written: Arc<Notify>,
    /// Held while a connection is opened: the first one sets up the file.
    opening: Mutex<()>,
    is_read_only: bool,
}

/// A connection for one statement or transaction. Dropping it rolls back, which may take a moment.
pub(super) struct InUse {
    /// `None` until it is needed.
    connection: Option<Guarded>,
    pool: Arc<Pool>,
    _permit: OwnedSemaphorePermit,
    _pass: GatePass,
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

    fn unopened(
        path: PathBuf,
        view: Option<Arc<View>>,
        gate: Arc<StoreGate>,
        is_read_only: bool,
    ) -> Arc<Self> {
        Arc::new(Self {
            quota: Quota::new(&path),
            path,
            view,
            gate,
            idle: Mutex::default(),
            permits: Arc::new(Semaphore::new(MAX_CONNECTIONS)),
            queue: Arc::default(),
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

    pub(super) async fn take(self: Arc<Self>) -> Result<InUse, SqlError> {
        let pass = self
            .gate
            .pass()
            .map_err(|why| SqlError::new(SqlErrorKind::Unavailable, why.to_string()))?;
        let permit = timeout(WAIT_TIMEOUT, Arc::clone(&self.permits).acquire_owned()).await;
        let Ok(Ok(permit)) = permit else {
            let why =
                format!("all {MAX_CONNECTIONS} connections to the database are in use: try again");
            return Err(SqlError::new(SqlErrorKind::Busy, why));
        };
        let connection = self.idle().pop();
        Ok(InUse { connection, pool: self, _permit: permit, _pass: pass })
    }

    fn open(&self) -> anyhow::Result<Guarded> {
        if self.is_read_only {
            return Guarded::open_read_only(&self.path);
        }
        let _opening = self.opening.lock();
        Ok(Guarded::open(&self.path)?.sharing(Arc::clone(&self.queue)))
    }

    /// Whether a connection may stay open. Idle ones must not use up the heap of an app that has many databases.
    fn may_keep(&self, connection: &Guarded) -> bool {
        if self.quota.app.heap() > MAX_HEAP / 4 {
            _ = connection.of_component().release_memory();
        }
        self.quota.app.heap() <= MAX_HEAP / 2
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Guarded>> {
        self.idle.lock()
    }
}

impl InUse {
    /// Runs `work` on a blocking thread. Dropping the future interrupts it. After an error, the connection returns to
    /// the pool.
    pub(super) async fn work<T, F>(self, work: F) -> Result<(T, Self), SqlError>
    where
        T: Send + 'static,
        F: FnOnce(&Guarded) -> Result<T, SqlError> + Send + 'static,
    {
        self.work_mut(|connection| work(connection)).await
    }

    /// Like [`Self::work`], with a mutable connection.
    pub(super) async fn work_mut<T, F>(mut self, work: F) -> Result<(T, Self), SqlError>
    where
        T: Send + 'static,
        F: FnOnce(&mut Guarded) -> Result<T, SqlError> + Send + 'static,
    {
        let running = Arc::new(Running::default());
        let _waiting = Waiting(Arc::clone(&running));
        let done = spawn_blocking(move || {
            let _charged = self.pool.quota.enter();
            let connection = match self.connection.take() {
                Some(connection) => connection,
                None => self.pool.open().map_err(|error| {
                    if error.downcast_ref().is_some_and(is_damage) {
                        return damaged();
                    }
                    let why = format!("the database can't be opened: {error:#}");
                    SqlError::new(SqlErrorKind::Unavailable, why)
                })?,
            };
            let connection = self.connection.insert(connection);
            running.begin(connection.interrupt_handle())?;
            let outcome = work(connection);
            running.end();
            // On this thread, so that it happens even if the caller has given up.
            if let Some(Err(error)) = self.pool.view.as_ref().map(|view| view.record()) {
                let why = format!("{error}: a write may have been executed");
                return Err(SqlError::new(SqlErrorKind::Unavailable, why));
            }
            Ok::<_, SqlError>((outcome?, self))
        });
        let broke_off = |error: JoinError| {
            let why = format!("the database operation was aborted: {error}");
            Err(SqlError::new(SqlErrorKind::Other, why))
        };
        done.await.unwrap_or_else(broke_off)
    }
}

impl Drop for InUse {
    fn drop(&mut self) {
        let Some(connection) = self.connection.take() else { return };
        if connection.take_written() {
            self.pool.written.notify_one();
        }
        if connection.settle() && self.pool.may_keep(&connection) {
            self.pool.idle().push(connection);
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

    fn end(&self) {
        self.0.lock().handle = None;
    }
}

/// Held by the caller that waits for the work. Dropping it interrupts the work.
struct Waiting(Arc<Running>);

impl Drop for Waiting {
    fn drop(&mut self) {
        let mut state = self.0.0.lock();
        state.is_cancelled = true;
        if let Some(handle) = &state.handle {
            handle.interrupt();
        }
    }
}
