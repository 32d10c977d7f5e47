//! The API over the network: TLS, from the first byte on, and a token in every request.

mod connection_limiter;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use axum::{Extension, Router};
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::GracefulShutdown;
use hyper_util::service::TowerToHyperService;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use wattle_contracts::key::SigningKey;
use wattle_node_api::tls;

use super::auth::AuthMiddleware;
use super::handlers;
use super::hosts::{HostName, Hosts};
use crate::node::Node;
pub(super) use connection_limiter::{ConnectionLimiter, ConnectionSlot};

/// Timeout of the TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for the head of each request. It also closes idle connections.
const REQUEST_HEAD_TIMEOUT: Duration = Duration::from_secs(10);

/// Limits of a request head: its size in bytes, and its number of headers.
const MAX_HEAD: usize = 16 * 1024;
const MAX_HEADERS: usize = 32;

/// Time for responses in flight to finish when the node stops.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Listens for operators and programs elsewhere.
pub(crate) struct RemoteListener {
    listener: TcpListener,
    acceptor: TlsAcceptor,
    hosts: Hosts,
}

impl RemoteListener {
    /// Listens on `address`, on the runtime `work`. The server authenticates with the node's key, and also accepts the
    /// host names `named`.
    pub(crate) async fn bind(
        work: &Handle,
        address: SocketAddr,
        named: Vec<HostName>,
        key: &SigningKey,
    ) -> Result<Self> {
        // A socket is bound to the runtime that created it.
        let listener = work.spawn(TcpListener::bind(address)).await?.with_context(|| {
            format!("can't serve the API on {address}; choose another address with --api")
        })?;
        let hosts = Hosts::new(listener.local_addr()?, named);
        let acceptor = TlsAcceptor::from(Arc::new(tls::server(key)?));
        Ok(Self { listener, acceptor, hosts })
    }

    /// The address it listens on.
    pub(crate) fn address(&self) -> Result<SocketAddr> {
        self.listener.local_addr().context("can't read the API's address")
    }

    /// Serves until `stop`.
    pub(crate) async fn serve(self, node: Arc<Node>, stop: CancellationToken) {
        let Self { listener, acceptor, hosts } = self;
        let limiter = Arc::new(ConnectionLimiter::new());
        let auth =
            Arc::new(AuthMiddleware::new(Arc::clone(&node.state), Arc::clone(&node.audit), hosts));
        let app = auth.before(handlers::router(node, stop.clone(), axum::Router::new()));
        let graceful = GracefulShutdown::new();
        loop {
            let accepted = tokio::select! {
                () = stop.cancelled() => break,
                accepted = listener.accept() => accepted,
            };
            let (stream, from) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    // Out of file handles, usually: wait until some are free again.
                    tracing::warn!(%error, "can't accept a connection to the API");
                    tokio::time::sleep(Duration::from_millis(50)).await;
                    continue;
                }
            };
            let slot = match limiter.check(from) {
                Ok(slot) => slot,
                Err(why) => {
                    tracing::debug!(%from, %why, "rejected a connection to the API");
                    continue;
                }
            };
            let (acceptor, app, watcher) = (acceptor.clone(), app.clone(), graceful.watcher());
            tokio::spawn(async move {
                if let Err(error) = converse(stream, slot, acceptor, app, watcher).await {
                    tracing::debug!(%from, error, "a connection to the API failed");
                }
            });
        }
        drop(listener);
        if timeout(SHUTDOWN_TIMEOUT, graceful.shutdown()).await.is_err() {
            tracing::debug!("some API responses were aborted");
        }
    }
}

async fn converse(
    stream: TcpStream,
    slot: ConnectionSlot,
    acceptor: TlsAcceptor,
    app: Router,
    watcher: hyper_util::server::graceful::Watcher,
) -> Result<(), String> {
    // Disable Nagle's algorithm, which delays small responses.
    stream.set_nodelay(true).map_err(|error| error.to_string())?;
    let stream = timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream))
        .await
        .map_err(|_| format!("no handshake within {HANDSHAKE_TIMEOUT:?}"))?
        .map_err(|error| tls::why(&error))?;
    let service = TowerToHyperService::new(app.layer(Extension(Arc::new(slot))));
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(REQUEST_HEAD_TIMEOUT)
        .max_buf_size(MAX_HEAD)
        .max_headers(MAX_HEADERS)
        .serve_connection(TokioIo::new(stream), service);
    watcher.watch(connection).await.map_err(|error| error.to_string())
}
