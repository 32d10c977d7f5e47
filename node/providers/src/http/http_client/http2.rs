//! The HTTP/2 client, for gRPC.

use std::time::Duration;

use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};

use super::{Pool, Resolver};

/// Maximum size of the unread part of one response, in bytes.
const STREAM_WINDOW: u32 = 256 << 10;

/// The same for a connection. All components share it, so the unread responses of one must not fill it.
const CONNECTION_WINDOW: u32 = 1 << 30;

/// Time after which TCP checks a silent connection, or gives up on unacknowledged data.
const DEAD_PEER_TIMEOUT: Duration = Duration::from_secs(30);

/// Time after which a silent connection with open calls is pinged, which also detects a server that hangs. gRPC servers
/// disconnect clients that ping more often than every five minutes.
const PING_INTERVAL: Duration = Duration::from_secs(330);

/// A client that negotiates HTTP/2 over TLS, and assumes it without TLS ("prior knowledge").
pub(super) fn pool(
    mut connector: HttpConnector<Resolver>,
    mut tls: rustls::ClientConfig,
    idle: Duration,
) -> Pool {
    tls.alpn_protocols = vec![b"h2".to_vec()];
    connector.set_keepalive(Some(DEAD_PEER_TIMEOUT));
    #[cfg(target_os = "linux")]
    connector.set_tcp_user_timeout(Some(DEAD_PEER_TIMEOUT));
    Client::builder(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(idle)
        .timer(TokioTimer::new())
        .http2_only(true)
        .http2_keep_alive_interval(PING_INTERVAL)
        .http2_initial_stream_window_size(STREAM_WINDOW)
        .http2_initial_connection_window_size(CONNECTION_WINDOW)
        .build(HttpsConnector::from((connector, tls)))
}
