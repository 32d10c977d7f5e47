//! Requests to the collector, with a bounded number of retries.

use std::error::Error;
use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderValue, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceResponse;
use prost::Message as _;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::exporters::otlp_settings::Destination;
use crate::telemetry::ExportCounts;

/// Timeout of a request once the node stops.
const TIMEOUT_AT_STOP: Duration = Duration::from_millis(800);

/// Maximum number of attempts, and the delay before the first retry. The delay then doubles, or follows the
/// collector's request, up to the maximum below.
const MAX_ATTEMPTS: u32 = 6;
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(30);

/// Maximum size of a response, in bytes.
const MAX_ANSWER: usize = 64 << 10;

/// The client of the collector of one signal.
pub(super) struct Collector {
    client: Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    to: Destination,
    /// OpenTelemetry's name of the signal.
    signal: &'static str,
    pub(super) counts: Arc<ExportCounts>,
    /// Whether the log has reported that the collector refuses the signal.
    is_refused: AtomicBool,
}

/// A failed export.
struct Refusal {
    why: String,
    /// Whether the request can be retried, and the delay that the collector requests, if any.
    again: Option<Option<Duration>>,
}

impl Collector {
    pub(super) fn new(signal: &'static str, to: Destination) -> Result<Self> {
        // An error in the file is better reported at the start.
        to.headers.read()?;
        let mut connector = HttpConnector::new();
        connector.enforce_http(false);
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(to.tls.clone())
            .https_or_http()
            .enable_http1()
            .wrap_connector(connector);
        let client = Client::builder(TokioExecutor::new()).build(connector);
        Ok(Self { client, to, signal, counts: Arc::default(), is_refused: AtomicBool::new(false) })
    }

    /// Sends a request with `count` spans, lines or points, and counts them as sent or lost.
    pub(super) async fn send(&self, body: Vec<u8>, count: u64, stop: &CancellationToken) {
        let Self { signal: name, counts, is_refused, .. } = self;
        let compressed = self.to.is_compressed.then(|| gzip(&body).ok()).flatten();
        let encoding = compressed.is_some().then_some(HeaderValue::from_static("gzip"));
        let (body, mut pause) = (Bytes::from(compressed.unwrap_or(body)), FIRST_PAUSE);
        for attempt in 1..=MAX_ATTEMPTS {
            if stop.is_cancelled() && is_refused.load(Ordering::Relaxed) {
                break;
            }
            let late = async {
                tokio::select! {
                    () = sleep(self.to.timeout) => {}
                    () = async { stop.cancelled().await; sleep(TIMEOUT_AT_STOP).await } => {}
                }
            };
            let answer = tokio::select! {
                answer = self.post(body.clone(), encoding.clone()) => answer,
                () = late => Err(Refusal::later("the request timed out".into())),
            };
            let refusal = match answer {
                Ok(rejected) => {
                    if is_refused.swap(false, Ordering::Relaxed) {
                        tracing::info!(to = %self.to.url, signal = name, "the collector accepts telemetry again");
                    }
                    counts.add_sent(count.saturating_sub(rejected));
                    counts.add_lost(rejected.min(count));
                    return;
                }
                Err(refusal) => refusal,
            };
            if !is_refused.swap(true, Ordering::Relaxed) {
                let (to, why) = (&self.to.url, refusal.why);
                tracing::warn!(%to, signal = name, why, "the collector does not accept telemetry: data that exceeds the queue is \
                     dropped until it does");
            }
            match refusal.again {
                Some(after) if attempt < MAX_ATTEMPTS && !stop.is_cancelled() => {
                    tokio::select! {
                        () = sleep(after.unwrap_or(pause).min(MAX_PAUSE)) => {}
                        () = stop.cancelled() => {}
                    }
                    pause *= 2;
                }
                _ => break,
            }
        }
        counts.add_lost(count);
    }

    /// Sends one request. Returns the number of items that the collector rejected.
    async fn post(&self, body: Bytes, encoding: Option<HeaderValue>) -> Result<u64, Refusal> {
        let unsent = |error: anyhow::Error| Refusal { why: format!("{error:#}"), again: None };
        let mut request = Request::post(&self.to.url.0)
            .body(Full::from(body))
            .map_err(|error| unsent(error.into()))?;
        *request.headers_mut() = self.to.headers.read().map_err(unsent)?;
        let protobuf = HeaderValue::from_static("application/x-protobuf");
        request.headers_mut().insert(CONTENT_TYPE, protobuf);
        request.headers_mut().extend(encoding.map(|encoding| (CONTENT_ENCODING, encoding)));
        let response = self.client.request(request).await;
        let response = response.map_err(|error| Refusal::later(reason(&error)))?;
        let (status, after) = (response.status(), retry_after(&response));
        let answer = Limited::new(response.into_body(), MAX_ANSWER).collect().await;
        let answer = answer.map(|body| body.to_bytes()).unwrap_or_default();
        if status.is_success() {
            // All signals share one response layout: a rejected count and a reason. An unreadable response rejects
            // nothing.
            let answer = ExportTraceServiceResponse::decode(answer).unwrap_or_default();
            let rejected = answer.partial_success.map(|partial| partial.rejected_spans);
            return Ok(rejected.and_then(|count| u64::try_from(count).ok()).unwrap_or_default());
        }
        // The statuses that the protocol defines as retryable.
        let is_busy = matches!(
            status,
            StatusCode::TOO_MANY_REQUESTS
                | StatusCode::BAD_GATEWAY
                | StatusCode::SERVICE_UNAVAILABLE
                | StatusCode::GATEWAY_TIMEOUT
        );
        Err(Refusal { why: format!("it responded with {status}"), again: is_busy.then_some(after) })
    }
}

impl Refusal {
    fn later(why: String) -> Self {
        Self { why, again: Some(None) }
    }
}

fn gzip(body: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(body)?;
    encoder.finish()
}

fn retry_after(response: &Response<Incoming>) -> Option<Duration> {
    let after = response.headers().get(RETRY_AFTER)?.to_str().ok()?.parse().ok()?;
    Some(Duration::from_secs(after))
}

/// The error with its sources, since its own message has no detail.
fn reason(error: &(dyn Error + 'static)) -> String {
    let causes = std::iter::successors(Some(error), |&cause| cause.source());
    causes.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::io::Read as _;

    use hyper::server::conn::http1;
    use hyper::service::service_fn;
    use hyper_util::rt::TokioIo;
    use tokio::net::TcpListener;

    use super::*;
    use crate::exporters::{OtelVariables, OtlpFlags};
    use wattle_tests::authority::TestAuthority;

    #[tokio::test]
    async fn a_request_is_compressed_and_sent_with_a_client_certificate() {
        let (authority, folder) = (TestAuthority::new(), tempfile::tempdir().unwrap());
        authority.write(folder.path());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let file = |name: &str| folder.path().join(name).display().to_string();
        let variables = [
            ("LOGS_ENDPOINT", format!("https://{}/in", listener.local_addr().unwrap())),
            ("CERTIFICATE", file("ca.crt")),
            ("CLIENT_CERTIFICATE", file("client.crt")),
            ("LOGS_CLIENT_KEY", file("client.key")),
            ("COMPRESSION", "gzip".into()),
        ];
        let variables =
            variables.map(|(name, value)| (format!("OTEL_EXPORTER_OTLP_{name}"), value));
        let (settings, _) = OtlpFlags::default().resolve(&OtelVariables(variables.into()));
        let collector = Collector::new("logs", settings.unwrap().logs.unwrap()).unwrap();

        let (sender, mut received) = tokio::sync::mpsc::unbounded_channel();
        let service = service_fn(move |request: Request<Incoming>| {
            let sender = sender.clone();
            async move {
                let (head, body) = request.into_parts();
                sender.send((head, body.collect().await.unwrap().to_bytes())).unwrap();
                Ok::<_, Infallible>(Response::new(Full::<Bytes>::default()))
            }
        });
        tokio::spawn(async move {
            let stream = authority.acceptor().accept(listener.accept().await.unwrap().0).await;
            http1::Builder::new().serve_connection(TokioIo::new(stream.unwrap()), service).await
        });
        collector.send(b"two lines".into(), 2, &CancellationToken::new()).await;
        assert_eq!(collector.counts.read(), (2, 0));
        let (head, body) = received.try_recv().unwrap();
        assert!(head.uri == "/in" && head.headers[CONTENT_ENCODING] == "gzip", "{head:?}");
        let mut text = String::new();
        flate2::read::GzDecoder::new(&*body).read_to_string(&mut text).unwrap();
        assert_eq!(text, "two lines");
    }
}
