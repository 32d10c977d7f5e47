//! The connection pool of one database, and the choice among its servers.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use postgres_protocol::message::backend::Message;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;
use tokio::net::lookup_host;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::address::{Address, TargetSessionAttrs, UrlHost};
use super::connection::{Connection, SessionState};
use super::failure::Failure;
use super::login::{LoginError, ServerRoute, Socket};
use super::tls::Tls;
use super::wire::{unexpected, within};

/// Timeout of each step of a login, unless the URL has `connect_timeout`.
const LOGIN_STEP_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout of the wait for a free connection.
const WAIT_TIMEOUT: Duration = Duration::from_secs(5);
/// A connection that has been idle for longer is not reused: a firewall may have dropped it.
const MAX_IDLE: Duration = Duration::from_secs(60);

/// The connections of one provider on this node to one database. Each has one user at a time.
pub(crate) struct Connections {
    address: Arc<Address>,
    tls: Arc<Tls>,
    limit: usize,
    permits: Arc<Semaphore>,
    pool: Arc<Mutex<Pool>>,
    /// Shared by all databases of the provider.
    needs_writes: Arc<AtomicBool>,
}

#[derive(Default)]
struct Pool {
    /// The most recently used one is last.
    idle: Vec<(Instant, Pooled)>,
    /// Connections of an earlier generation are not reused.
    generation: u64,
    /// The host that is tried first, modulo the number of hosts.
    first_host: usize,
}

struct Pooled {
    connection: Box<Connection>,
    generation: u64,
    host: usize,
}

impl Connections {
    /// Connections are opened on demand, up to `limit`.
    pub(crate) fn new(
        address: Address,
        tls: Arc<Tls>,
        limit: usize,
        needs_writes: Arc<AtomicBool>,
    ) -> Self {
        let permits = Arc::new(Semaphore::new(limit));
        Self { address: Arc::new(address), tls, limit, permits, pool: Arc::default(), needs_writes }
    }

    /// Whether a server that refuses writes fails the health check. An app that only reads may use a standby.
    pub(crate) fn needs_writes(&self) -> bool {
        self.needs_writes.load(Ordering::Relaxed)
    }

    /// Records that the app has tried to write.
    pub(crate) fn note_write(&self) {
        self.needs_writes.store(true, Ordering::Relaxed);
    }

    /// Records that a health check found the server writable, so that a failover is noticed before the next write.
    pub(crate) fn note_writable(&self) {
        if self.address.expects_writes() {
            self.note_write();
        }
    }

    /// Whether [`Self::take`] would have to wait.
    pub(crate) fn are_all_in_use(&self) -> bool {
        self.permits.available_permits() == 0
    }

    pub(crate) async fn take(&self) -> Result<InUse, Failure> {
        let permit = timeout(WAIT_TIMEOUT, Arc::clone(&self.permits).acquire_owned()).await;
        let permit = permit.ok().and_then(Result::ok).ok_or(Failure::Busy(self.limit))?;
        let pooled = match self.take_idle() {
            Some(pooled) => pooled,
            None => Box::pin(self.connect()).await?,
        };
        Ok(InUse { pooled: Some(pooled), pool: Arc::clone(&self.pool), _permit: permit })
    }

    fn take_idle(&self) -> Option<Pooled> {
        let mut pool = self.pool.lock();
        if pool.idle.first().is_some_and(|(since, _)| since.elapsed() >= MAX_IDLE) {
            pool.idle.retain(|(since, _)| since.elapsed() < MAX_IDLE);
        }
        std::iter::from_fn(|| pool.idle.pop())
            .find_map(|(_, mut pooled)| pooled.connection.wire.is_quiet().then_some(pooled))
    }

    async fn connect(&self) -> Result<Pooled, Failure> {
        let (generation, first) = {
            let pool = self.pool.lock();
            (pool.generation, pool.first_host)
        };
        let mut hosts: Vec<(usize, &UrlHost)> = self.address.hosts.iter().enumerate().collect();
        let count = hosts.len();
        hosts.rotate_left(first.checked_rem(count).unwrap_or(0));
        self.shuffle(&mut hosts);
        let target = self.address.effective_target();
        let fallback =
            (target == TargetSessionAttrs::PreferStandby).then_some(TargetSessionAttrs::Any);
        let (mut failures, mut is_denied) = (Vec::new(), false);
        for target in [target].into_iter().chain(fallback) {
            failures.clear();
            for &(index, host) in &hosts {
                let mut attempt = Attempt { pool: &self.pool, next_first_host: index + 1 };
                match self.connect_to(host, target).await {
                    Ok(connection) => {
                        attempt.next_first_host = index;
                        let connection = Box::new(connection);
                        return Ok(Pooled { connection, generation, host: index });
                    }
                    Err(error) => {
                        is_denied |= error.is_denial();
                        failures.push(if count == 1 {
                            error.to_string()
                        } else {
                            format!("{host}: {error}")
                        });
                    }
                }
            }
        }
        Err(Failure::Unreachable { why: failures.join("; "), is_denied })
    }

    /// Tries each address of `host`.
    async fn connect_to(
        &self,
        host: &UrlHost,
        target: TargetSessionAttrs,
    ) -> Result<Connection, LoginError> {
        let step_timeout = self.address.connect_timeout.unwrap_or(LOGIN_STEP_TIMEOUT);
        let mut sockets = match (host.unix_socket(), host.address) {
            (Some(path), _) => vec![Socket::Unix(path)],
            (None, Some(address)) => vec![Socket::Tcp((address, host.port).into())],
            (None, None) => {
                let found = within(step_timeout, lookup_host((&*host.name, host.port))).await?;
                found.map(Socket::Tcp).collect()
            }
        };
        self.shuffle(&mut sockets);
        let mut failure = LoginError::Io(unexpected("empty list of addresses"));
        for socket in sockets {
            let (address, tls) = (Arc::clone(&self.address), Arc::clone(&self.tls));
            let route = ServerRoute { address, tls, host: host.clone(), socket };
            match Connection::open(route, target, step_timeout).await {
                Ok(connection) => return Ok(connection),
                // A server's refusal is more informative than a closed port at another address.
                Err(error) if matches!(failure, LoginError::Io(_)) => failure = error,
                Err(_) => {}
            }
        }
        Err(failure)
    }

    fn shuffle<T>(&self, items: &mut [T]) {
        if self.address.is_shuffled {
            items.shuffle(&mut rand::make_rng::<SmallRng>());
        }
    }
}

impl Pool {
    /// Retires all connections of `generation`. Returns whether that was the current one.
    fn retire(&mut self, generation: u64) -> bool {
        let is_current = generation == self.generation;
        if is_current {
            self.generation += 1;
            self.idle.clear();
        }
        is_current
    }
}

/// Records the outcome of a login on drop, so that a host that outlasts its callers' deadlines is passed over, too.
struct Attempt<'a> {
    pool: &'a Mutex<Pool>,
    next_first_host: usize,
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        self.pool.lock().first_host = self.next_first_host;
    }
}

/// A connection that is taken from the pool. It returns there on drop if nothing is left open on it.
pub(crate) struct InUse {
    /// `None` only while it is dropped.
    pooled: Option<Pooled>,
    pool: Arc<Mutex<Pool>>,
    _permit: OwnedSemaphorePermit,
}

impl InUse {
    /// Like [`Connection::exchange`]; also leaves a server that refuses a write.
    pub(crate) async fn exchange(
        &mut self,
        handle: impl FnMut(Message) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let outcome = Connection::exchange(self, handle).await;
        if outcome.as_ref().is_err_and(Failure::is_refused_write) {
            self.leave_server();
        }
        outcome
    }

    /// Retires all connections, and starts the next login with another host.
    pub(crate) fn leave_server(&self) {
        let mut pool = self.pool.lock();
        if let Some(pooled) = &self.pooled
            && pool.retire(pooled.generation)
        {
            pool.first_host = pooled.host + 1;
        }
    }
}

#[allow(clippy::expect_used, reason = "only `drop` takes the connection")]
impl Deref for InUse {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        &self.pooled.as_ref().expect("not dropped").connection
    }
}

#[allow(clippy::expect_used, reason = "only `drop` takes the connection")]
impl DerefMut for InUse {
    fn deref_mut(&mut self) -> &mut Connection {
        &mut self.pooled.as_mut().expect("not dropped").connection
    }
}

impl Drop for InUse {
    fn drop(&mut self) {
        let Some(pooled) = self.pooled.take() else { return };
        let connection = &pooled.connection;
        match connection.state() {
            SessionState::Idle if !connection.needs_reset && connection.wire.output.is_empty() => {
                let mut pool = self.pool.lock();
                if pooled.generation == pool.generation {
                    pool.idle.push((Instant::now(), pooled));
                }
            }
            // Closing it rolls back.
            SessionState::Idle | SessionState::InTransaction => {}
            SessionState::Busy => {
                // Behind a pooler, a caller's timeout is the only sign of a silent loss.
                if connection.is_overdue() {
                    self.pool.lock().retire(pooled.generation);
                }
                // There is no runtime when the process exits.
                if let Ok(runtime) = Handle::try_current() {
                    runtime.spawn(pooled.connection.cancel());
                }
            }
            // The others are likely to be broken, too.
            SessionState::Broken => drop(self.pool.lock().retire(pooled.generation)),
        }
    }
}
