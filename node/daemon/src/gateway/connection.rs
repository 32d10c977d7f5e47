//! One connection of a client, from its first byte to its end.

use std::convert::Infallible;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::Either;
use futures::stream::FuturesUnordered;
use http::{Request, Version};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use wattle_contracts::http::DirectClient;

use super::clients::Client;
use super::disconnect;
use super::forwarded::Proxies;
use super::request::{self, RequestHandler};
use super::requests::Requests;
use super::socket::{Socket, SocketView};
use super::tls::Tls;

/// Timeout for the head of a request.
const REQUEST_HEAD_TIMEOUT: Duration = Duration::from_secs(15);

/// Timeout of the TLS handshake.
const TLS_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum size of an HTTP/2 request head, in bytes. It is lower than for HTTP/1, since many requests share a
/// connection. Proxies forward 32 KiB, and browsers send less.
const MAX_HEAD: u32 = 64 * 1024;

type Error = Box<dyn std::error::Error + Send + Sync>;

/// Serves connections, all in the same way.
pub(super) struct Server {
    handler: Arc<RequestHandler>,
    timeout: Duration,
    idle: Duration,
    proxies: Arc<Proxies>,
    http: auto::Builder<TokioExecutor>,
    https: auto::Builder<TokioExecutor>,
    stop: CancellationToken,
}

impl Server {
    /// After `stop`, each connection closes once its requests have finished.
    pub(super) fn new(
        handler: Arc<RequestHandler>,
        timeout: Duration,
        idle: Duration,
        proxies: Arc<Proxies>,
        stop: CancellationToken,
    ) -> Self {
        // The idle timeout starts at the last response. The first request has less time: see `silent`.
        let idle = idle.max(REQUEST_HEAD_TIMEOUT);
        let mut https = auto::Builder::new(TokioExecutor::new());
        https.http1().timer(TokioTimer::new()).header_read_timeout(idle);
        let mut http2 = https.http2();
        http2.timer(TokioTimer::new()).keep_alive_interval(Some(Duration::from_secs(20)));
        // Extended CONNECT is not advertised, so browsers open their WebSockets over HTTP/1.1.
        http2.max_header_list_size(MAX_HEAD);
        // Allow half-close, except over TLS.
        let mut http = https.clone();
        http.http1().half_close(true);
        Self { handler, timeout, idle, proxies, http, https, stop }
    }

    /// Serves the client at `address` until one of the two ends the connection. With TLS comes a slot that is held
    /// during the handshake.
    pub(super) async fn serve(
        &self,
        stream: TcpStream,
        address: IpAddr,
        tls: Option<(Tls, Client)>,
    ) -> Result<(), Error> {
        // Disable Nagle's algorithm, which delays small responses.
        stream.set_nodelay(true)?;
        let socket = Socket::new(stream);
        let view = socket.view();
        let client = DirectClient { address: address.to_canonical(), is_https: tls.is_some() };
        match tls {
            None => self.converse(&self.http, socket, view, client).await,
            Some((tls, handshake)) => {
                let stream = self.shake_hands(&tls, socket).await?;
                drop(handshake);
                self.converse(&self.https, stream, view, client).await
            }
        }
    }

    async fn shake_hands(
        &self,
        tls: &Tls,
        socket: Socket,
    ) -> Result<impl AsyncRead + AsyncWrite + Unpin + Send + 'static, Error> {
        tokio::select! {
            stream = timeout(TLS_HANDSHAKE_TIMEOUT, tls.accept(socket)) => {
                Ok(stream.map_err(|_| format!("no TLS handshake within {TLS_HANDSHAKE_TIMEOUT:?}"))??)
            }
            () = self.stop.cancelled() => Err("the node is stopping".into()),
        }
    }

    async fn converse(
        &self,
        http: &auto::Builder<TokioExecutor>,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        socket: SocketView,
        client: DirectClient,
    ) -> Result<(), Error> {
        let requests = Arc::<Requests>::default();
        let answer = service_fn(|request: Request<Incoming>| {
            requests.begin(request.version());
            let (handler, proxies) = (Arc::clone(&self.handler), Arc::clone(&self.proxies));
            let (requests, timeout) = (Arc::clone(&requests), self.timeout);
            async move {
                let response = request::handle(&handler, timeout, &proxies, request, client).await;
                requests.answer();
                Ok::<_, Infallible>(response)
            }
        });
        let mut connection =
            pin!(http.serve_connection_with_upgrades(TokioIo::new(stream), answer));
        let ended = async {
            tokio::select! {
                () = silent(&requests) => End::AtOnce("the client sent no request".into()),
                () = idle(&requests, self.idle) => End::AfterRequests,
                () = self.stop.cancelled() => End::AfterRequests,
            }
        };
        let gone = async {
            let gone = disconnect::client_disconnected(socket, &requests, client.is_https).await;
            End::AtOnce(gone.into())
        };
        // Each has a waker of its own: they are not polled with every part of a request.
        let mut ends: FuturesUnordered<_> =
            [Either::Left(ended), Either::Right(gone)].into_iter().collect();
        loop {
            tokio::select! {
                biased;
                outcome = connection.as_mut() => return outcome,
                Some(end) = ends.next() => match end {
                    End::AtOnce(why) => return Err(why),
                    End::AfterRequests => connection.as_mut().graceful_shutdown(),
                },
            }
        }
    }
}

/// The ways in which the server closes a connection.
enum End {
    /// Immediately, aborting any request in flight.
    AtOnce(Error),
    /// Gracefully: requests in flight finish, and the client learns which were not started.
    AfterRequests,
}

/// Completes if a client sends no request in time. Hyper has no timeout until it knows the HTTP version.
async fn silent(requests: &Requests) {
    sleep(REQUEST_HEAD_TIMEOUT).await;
    if requests.last().is_some() {
        std::future::pending().await
    }
}

/// Completes when an HTTP/2 client has sent no new request for `limit`. HTTP/1 has its own timeout, from the end of a
/// response: there a request could race with the close.
async fn idle(requests: &Requests, limit: Duration) {
    let mut until = Instant::now() + limit;
    loop {
        sleep_until(until).await;
        until = match requests.last() {
            Some(last) if last.version != Version::HTTP_2 => Instant::now() + limit,
            Some(last) if last.begun + limit <= Instant::now() => return,
            Some(last) => last.begun + limit,
            None => Instant::now() + limit,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_idle_connection_times_out_and_one_with_a_request_does_not() {
        let requests = Requests::default();
        silent(&requests).await;
        requests.begin(Version::HTTP_11);
        assert!(timeout(REQUEST_HEAD_TIMEOUT * 10, silent(&requests)).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn an_http_2_connection_times_out_after_its_last_request() {
        let (requests, limit) = (Requests::default(), Duration::from_secs(60));
        requests.begin(Version::HTTP_11);
        assert!(timeout(limit * 10, idle(&requests, limit)).await.is_err());
        requests.begin(Version::HTTP_2);
        let begun = Instant::now();
        let asks = async {
            sleep(limit / 2).await;
            requests.begin(Version::HTTP_2);
        };
        tokio::join!(idle(&requests, limit), asks);
        assert_eq!(begun.elapsed(), limit + limit / 2);
    }
}
