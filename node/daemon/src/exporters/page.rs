//! The Prometheus endpoint on its own address, without a token.

use std::convert::Infallible;
use std::future::ready;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use http::header::{CONTENT_TYPE, HOST};
use http::uri::Authority;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use wattle_contracts::record::is_loopback_target;

use super::families::{self, MetricSources};
use super::prometheus;

/// Maximum number of connections: enough for a few servers that scrape every few seconds.
const MAX_CONNECTIONS: usize = 16;

/// Timeout for the head of each request. It also closes idle connections.
const REQUEST_HEAD_TIMEOUT: Duration = Duration::from_secs(90);

/// The server of the metrics endpoint.
pub(crate) struct MetricsPage {
    listener: TcpListener,
    address: SocketAddr,
}

impl MetricsPage {
    /// Listens on `address`, on the runtime `work`.
    pub(crate) async fn bind(work: &Handle, address: SocketAddr) -> Result<Self> {
        // A socket is bound to the runtime that created it.
        let listener = work.spawn(TcpListener::bind(address)).await?.with_context(|| {
            format!("can't serve metrics on {address}; choose another address with --metrics")
        })?;
        let address =
            listener.local_addr().context("can't read the address of the metrics endpoint")?;
        Ok(Self { listener, address })
    }

    /// The listen address.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Serves until `stop`.
    pub(crate) async fn serve(self, sources: Arc<MetricSources>, stop: CancellationToken) {
        let places = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        let is_local = self.address.ip().is_loopback();
        loop {
            let accepted = async {
                let place = Arc::clone(&places).acquire_owned().await.ok()?;
                Some((place, self.listener.accept().await))
            };
            let accepted = tokio::select! {
                () = stop.cancelled() => return,
                accepted = accepted => accepted,
            };
            let (place, stream) = match accepted {
                Some((place, Ok((stream, _)))) => (place, stream),
                Some((_, Err(error))) => {
                    // Out of file handles, usually: wait until some are free again.
                    tracing::warn!(%error, "can't accept a connection to the metrics endpoint");
                    tokio::time::sleep(Duration::from_millis(50)).await;
                    continue;
                }
                None => return,
            };
            let (sources, stop) = (Arc::clone(&sources), stop.clone());
            tokio::spawn(async move {
                tokio::select! {
                    () = stop.cancelled() => {}
                    () = converse(stream, &sources, is_local) => {}
                }
                drop(place);
            });
        }
    }
}

async fn converse(stream: TcpStream, sources: &MetricSources, is_local: bool) {
    let page = || prometheus::page(&families::families(sources));
    let answer = service_fn(|request: Request<Incoming>| {
        ready(Ok::<_, Infallible>(answer(&request, is_local, page)))
    });
    let served = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(REQUEST_HEAD_TIMEOUT)
        .serve_connection(TokioIo::new(stream), answer)
        .await;
    if let Err(error) = served {
        tracing::debug!(%error, "a connection to the metrics endpoint failed");
    }
}

fn answer<B>(
    request: &Request<B>,
    is_local: bool,
    page: impl FnOnce() -> String,
) -> Response<Full<Bytes>> {
    let (status, text) = if is_local && !names_this_machine(request.headers()) {
        // Otherwise a web page could read the metrics through DNS rebinding.
        (
            StatusCode::MISDIRECTED_REQUEST,
            "these metrics are only served to this machine: use localhost\n".into(),
        )
    } else if request.uri().path() != "/metrics" {
        (StatusCode::NOT_FOUND, "the metrics are at /metrics\n".into())
    } else if ![Method::GET, Method::HEAD].contains(request.method()) {
        (StatusCode::METHOD_NOT_ALLOWED, "metrics are read-only: use GET\n".into())
    } else {
        (StatusCode::OK, page())
    };
    let mut response = Response::new(Full::from(text));
    *response.status_mut() = status;
    let kind = HeaderValue::from_static(prometheus::CONTENT_TYPE);
    response.headers_mut().insert(CONTENT_TYPE, kind);
    response
}

fn names_this_machine(headers: &HeaderMap) -> bool {
    let host = headers.get(HOST).and_then(|host| host.to_str().ok()?.parse::<Authority>().ok());
    host.is_some_and(|host| is_loopback_target(host.host()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_metrics_are_served_only_to_local_host_names() {
        let ask = |method: &str, host: &str, path: &str, is_local| {
            let request = Request::builder().method(method).uri(path).header(HOST, host).body(());
            answer(&request.unwrap(), is_local, || "page".into()).status().as_u16()
        };
        for host in ["localhost:9464", "127.0.0.1:9464", "[::1]:9464"] {
            assert_eq!(ask("GET", host, "/metrics", true), 200, "{host}");
        }
        assert_eq!(ask("GET", "attacker.example", "/metrics", true), 421);
        assert_eq!(ask("GET", "node.example:9464", "/metrics", false), 200);
        assert_eq!(ask("POST", "localhost", "/metrics", true), 405);
        assert_eq!(ask("GET", "localhost", "/", true), 404);
    }
}
