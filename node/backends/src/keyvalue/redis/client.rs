//! Keeps one working connection to a server, and decides which commands are repeated.
//!
//! The library's `ConnectionManager` reconnects only after an I/O error (<https://github.com/redis-rs/redis-rs/pull/278>):
//! not after a refused login, a timeout, or a failover.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use tokio::time::sleep;

use super::connection::Connection;
use super::endpoint::Endpoint;
use super::failure::Failure;

/// The pause after a server has refused a connection's login, so that requests don't flood it with connections.
const LOGIN_PAUSE: Duration = Duration::from_millis(250);
/// The minimum age of a connection that is replaced because it may lead to a former primary.
const FAILOVER_PAUSE: Duration = Duration::from_secs(1);
/// The time that a health check waits for a response before it also tries a new connection.
const HEDGE_DELAY: Duration = Duration::from_secs(2);

/// Whether an operation changes data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Read,
    /// Repeated only if the server has refused it: a second write could overwrite another client's.
    Write,
}

pub(super) struct Client {
    pub(super) endpoint: Endpoint,
    current: Mutex<Option<Arc<Connection>>>,
    /// Locked while connecting. The last failure, which also answers the requests that began before its instant.
    connecting: tokio::sync::Mutex<Option<(Instant, Failure)>>,
}

impl Client {
    /// Connects on first use.
    pub(super) fn new(endpoint: Endpoint) -> Self {
        Self { endpoint, current: Mutex::default(), connecting: tokio::sync::Mutex::default() }
    }

    /// Runs `operation`, and once more on a new connection if that is safe and may help.
    pub(super) async fn run<T, F>(
        &self,
        access: Access,
        operation: impl Fn(Arc<Connection>) -> F,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let mut may_repeat = true;
        loop {
            let connection = match self.usable() {
                Some(connection) => connection,
                // Boxed, since it would otherwise enlarge the future of every request.
                None => Box::pin(self.connect()).await?,
            };
            let failure = match operation(Arc::clone(&connection)).await {
                Ok(value) => return Ok(value),
                Err(failure) => failure,
            };
            let is_misdirected =
                failure.suggests_failover() && connection.opened.elapsed() >= FAILOVER_PAUSE;
            if is_misdirected {
                connection.retire();
            }
            let is_lost_read = access == Access::Read && matches!(failure, Failure::Lost(_));
            if !(may_repeat && (is_misdirected || is_lost_read)) {
                return Err(failure);
            }
            may_repeat = false;
        }
    }

    /// Runs a quick read. If the connection stays silent and a new one works, the new one replaces it. This heals the
    /// connection although callers give up before a command's timeout.
    pub(super) async fn run_hedged<T, F>(
        &self,
        operation: impl Fn(Arc<Connection>) -> F,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let hedge = async {
            sleep(HEDGE_DELAY).await;
            operation(self.replace().await?).await
        };
        tokio::select! {
            outcome = self.run(Access::Read, &operation) => outcome,
            outcome = hedge => outcome,
        }
    }

    fn usable(&self) -> Option<Arc<Connection>> {
        self.current().as_ref().filter(|connection| connection.is_usable()).cloned()
    }

    /// Concurrent requests share one attempt.
    async fn connect(&self) -> Result<Arc<Connection>, Failure> {
        let begun = Instant::now();
        let mut last_failure = self.connecting.lock().await;
        if let Some(connection) = self.usable() {
            return Ok(connection);
        }
        if let Some((_, failure)) = last_failure.as_ref().filter(|(until, _)| begun < *until) {
            return Err(failure.clone());
        }
        *self.current() = None;
        let outcome = self.replace().await;
        *last_failure = outcome.as_ref().err().map(|failure| {
            let pause = if failure.is_outage() { Duration::ZERO } else { LOGIN_PAUSE };
            (Instant::now() + pause, failure.clone())
        });
        outcome
    }

    async fn replace(&self) -> Result<Arc<Connection>, Failure> {
        let connection = Arc::new(Connection::open(&self.endpoint).await?);
        *self.current() = Some(Arc::clone(&connection));
        Ok(connection)
    }

    fn current(&self) -> MutexGuard<'_, Option<Arc<Connection>>> {
        self.current.lock()
    }
}
