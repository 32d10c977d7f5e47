//! The connections of a backend that speaks HTTP, and their recovery after a firewall has dropped them silently.
//!
//! Connections die together. So a request that gets no response discards all idle ones, instead of leaving each to be
//! found by another request's timeout. Requests under way keep theirs.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::client::legacy::connect::HttpConnector;
use parking_lot::Mutex;
use rustls::ClientConfig;
use wattle_node_providers::backends::Settings;

use crate::tls::{TlsError, tls, tls_if};

/// Idle timeout of a connection: shorter than that of NATs and load balancers. Health checks keep one connection open.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Interval of TCP keepalive probes while a response is awaited.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// A connection ends if its peer acknowledges nothing for this long.
#[cfg(target_os = "linux")]
const UNACKNOWLEDGED_TIMEOUT: Duration = Duration::from_secs(30);

/// Delay before a read is also sent on a new connection. It leaves time for that within a health check.
const HEDGE_DELAY: Duration = Duration::from_secs(3);

/// An HTTP client that is replaced, with its idle connections, when these are suspect.
pub(crate) struct HttpPool<C> {
    client: Mutex<Arc<C>>,
    new_client: Box<dyn Fn() -> C + Send + Sync>,
}

/// The client for one request. Dropping it without [`Self::responded`] discards the idle connections.
pub(crate) struct Lease<'p, C> {
    pool: &'p HttpPool<C>,
    client: Arc<C>,
    has_response: bool,
}

impl<C> HttpPool<C> {
    pub(crate) fn new(new_client: impl Fn() -> C + Send + Sync + 'static) -> Self {
        Self { client: Mutex::new(Arc::new(new_client())), new_client: Box::new(new_client) }
    }

    pub(crate) fn lease(&self) -> Lease<'_, C> {
        Lease { pool: self, client: Arc::clone(&self.client.lock()), has_response: false }
    }

    /// Runs `read`, which must change nothing. If it is slow, it runs a second time on a new connection, and the first
    /// outcome counts.
    pub(crate) async fn hedged<F: Future>(&self, read: impl Fn() -> F) -> F::Output {
        let second = async {
            tokio::time::sleep(HEDGE_DELAY).await;
            *self.client.lock() = Arc::new((self.new_client)());
            read().await
        };
        tokio::select! {
            biased;
            outcome = read() => outcome,
            outcome = second => outcome,
        }
    }
}

impl<C> Lease<'_, C> {
    /// Records that the server has responded, with any status.
    pub(crate) fn responded(mut self) {
        self.has_response = true;
    }
}

impl<C> Deref for Lease<'_, C> {
    type Target = C;

    fn deref(&self) -> &C {
        &self.client
    }
}

impl<C> Drop for Lease<'_, C> {
    fn drop(&mut self) {
        if self.has_response {
            return;
        }
        let mut current = self.pool.client.lock();
        if Arc::ptr_eq(&current, &self.client) {
            *current = Arc::new((self.pool.new_client)());
        }
    }
}

/// Sets the TCP options with which the kernel notices a dead peer, however long a response may take.
pub(crate) fn configure<R>(connector: &mut HttpConnector<R>) {
    connector.enforce_http(false);
    connector.set_nodelay(true);
    connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
    connector.set_keepalive(Some(KEEPALIVE_INTERVAL));
    connector.set_keepalive_interval(Some(KEEPALIVE_INTERVAL));
    #[cfg(target_os = "linux")]
    connector.set_tcp_user_timeout(Some(UNACKNOWLEDGED_TIMEOUT));
}

/// The TLS configuration for a URL with this scheme. A connector needs one for `http`, too.
pub(crate) fn tls_for(scheme: &str, settings: &Settings) -> Result<ClientConfig, TlsError> {
    tls_if(scheme == "https", settings)?.map_or_else(|| tls(settings), Ok)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    /// Its clients are numbered from 0.
    fn pool() -> HttpPool<u32> {
        let next = AtomicU32::new(0);
        HttpPool::new(move || next.fetch_add(1, Ordering::Relaxed))
    }

    #[test]
    fn requests_without_a_response_replace_their_client_once() {
        let pool = pool();
        pool.lease().responded();
        let unanswered = [pool.lease(), pool.lease()];
        assert_eq!(unanswered.map(|lease| *lease), [0, 0]);
        assert_eq!(*pool.lease(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_read_on_a_dead_connection_is_answered_on_a_new_one() {
        let pool = pool();
        let read = || async {
            let lease = pool.lease();
            let number = *lease;
            if number == 0 {
                std::future::pending::<()>().await;
            }
            lease.responded();
            number
        };
        assert_eq!([pool.hedged(read).await, pool.hedged(read).await], [1, 1]);
    }
}
