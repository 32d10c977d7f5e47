//! A collector: an HTTP server that decodes OTLP with the protocol's own message types, and stores the data.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::metrics::v1::metric::Data;
use opentelemetry_proto::tonic::metrics::v1::{Gauge, ResourceMetrics, Sum};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::Span;
use prost::Message as _;
use tokio::net::TcpListener;
use wattle_tests::wait::{PATIENCE, eventually};

/// The authorization that it requires.
pub(super) const TOKEN: &str = "Bearer of the test";

pub(super) struct Collector {
    address: SocketAddr,
    taken: Arc<Mutex<Taken>>,
}

#[derive(Debug, Default)]
struct Taken {
    /// Whether it has already responded once that it is busy, as collectors do.
    was_busy: bool,
    /// Each with the name of its node.
    spans: Vec<(String, Span)>,
    lines: Vec<Line>,
    /// The names of nodes and metrics.
    metrics: BTreeSet<(String, String)>,
    exports: Vec<MetricsExport>,
}

/// One request with metrics.
#[derive(Debug, Clone)]
pub(super) struct MetricsExport {
    pub(super) resource: BTreeMap<String, String>,
    /// The start times of each metric's points.
    pub(super) starts: BTreeMap<String, Vec<u64>>,
}

/// A log line.
#[derive(Debug, Clone)]
pub(super) struct Line {
    pub(super) node: String,
    /// The id of its trace in digits.
    pub(super) trace: String,
    pub(super) message: String,
}

impl Collector {
    pub(super) async fn start() -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let taken = Arc::<Mutex<Taken>>::default();
        let keep = Arc::clone(&taken);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let keep = Arc::clone(&keep);
                let answer = service_fn(move |request| answer(Arc::clone(&keep), request));
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), answer));
            }
        });
        Self { address, taken }
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Waits for a chain of spans on the given nodes, each the parent of the next. Returns the id of their
    /// trace, whose root is the first span.
    pub(super) async fn sees(&self, way: &[(&str, &str)]) -> String {
        eventually(&format!("there is a trace {way:?}"), PATIENCE, async || {
            let taken = self.taken();
            let (last, before) = way.split_last().unwrap();
            let is = |(node, span): &&(String, Span), (on, name): &(&str, &str)| {
                node == on && span.name == *name
            };
            let ways = taken.spans.iter().filter(|span| is(span, last)).filter_map(|(_, last)| {
                let first = before.iter().rev().try_fold(last, |child, place| {
                    let parents = taken.spans.iter().filter(|span| is(span, place));
                    let mut parents = parents.map(|(_, parent)| parent);
                    parents.find(|parent| {
                        (&parent.trace_id, &parent.span_id)
                            == (&child.trace_id, &child.parent_span_id)
                    })
                })?;
                first.parent_span_id.is_empty().then(|| hex::encode(&first.trace_id))
            });
            let mut ways: Vec<String> = ways.collect();
            let names = taken.spans.iter().map(|(node, span)| format!("{node} {}", span.name));
            ways.pop().ok_or_else(|| names.collect::<Vec<_>>().join(", "))
        })
        .await
    }

    pub(super) fn lines(&self) -> Vec<Line> {
        self.taken().lines.clone()
    }

    /// The names of nodes and their metrics.
    pub(super) fn metrics(&self) -> BTreeSet<(String, String)> {
        self.taken().metrics.clone()
    }

    pub(super) fn exports(&self) -> Vec<MetricsExport> {
        self.taken().exports.clone()
    }

    fn taken(&self) -> MutexGuard<'_, Taken> {
        self.taken.lock().unwrap()
    }
}

async fn answer(
    taken: Arc<Mutex<Taken>>,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let (head, body) = request.into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    let mut response = Response::new(Full::default());
    let mut taken = taken.lock().unwrap();
    *response.status_mut() = if head.headers.get("authorization").is_none_or(|token| token != TOKEN)
    {
        StatusCode::UNAUTHORIZED
    } else if !std::mem::replace(&mut taken.was_busy, true) {
        StatusCode::SERVICE_UNAVAILABLE
    } else {
        taken.read(head.uri.path(), body);
        StatusCode::OK
    };
    Ok(response)
}

impl Taken {
    fn read(&mut self, path: &str, body: Bytes) {
        match path {
            "/v1/traces" => {
                let sent = ExportTraceServiceRequest::decode(body).unwrap();
                for one in sent.resource_spans {
                    let node = node_of(one.resource);
                    let spans = one.scope_spans.into_iter().flat_map(|scope| scope.spans);
                    self.spans.extend(spans.map(|span| (node.clone(), span)));
                }
            }
            "/v1/logs" => {
                let sent = ExportLogsServiceRequest::decode(body).unwrap();
                for one in sent.resource_logs {
                    let node = node_of(one.resource);
                    let records = one.scope_logs.into_iter().flat_map(|scope| scope.log_records);
                    self.lines.extend(records.map(|record| Line {
                        node: node.clone(),
                        trace: hex::encode(&record.trace_id),
                        message: text(record.body.and_then(|body| body.value)),
                    }));
                }
            }
            "/v1/metrics" => {
                let sent = ExportMetricsServiceRequest::decode(body).unwrap();
                for one in sent.resource_metrics {
                    self.exports.push(MetricsExport::of(one.clone()));
                    let node = node_of(one.resource);
                    let metrics = one.scope_metrics.into_iter().flat_map(|scope| scope.metrics);
                    self.metrics.extend(metrics.map(|metric| (node.clone(), metric.name)));
                }
            }
            other => panic!("there is no {other} in OTLP"),
        }
    }
}

impl MetricsExport {
    fn of(sent: ResourceMetrics) -> Self {
        let attributes = sent.resource.unwrap().attributes.into_iter();
        let resource = attributes.map(|one| (one.key, text(one.value.unwrap().value))).collect();
        let metrics = sent.scope_metrics.into_iter().flat_map(|scope| scope.metrics);
        let starts = metrics.map(|metric| {
            let starts = match metric.data.unwrap() {
                Data::Sum(Sum { data_points, .. }) | Data::Gauge(Gauge { data_points }) => {
                    data_points.iter().map(|point| point.start_time_unix_nano).collect()
                }
                Data::Histogram(all) => {
                    all.data_points.iter().map(|point| point.start_time_unix_nano).collect()
                }
                other => panic!("a node sends no {other:?}"),
            };
            (metric.name, starts)
        });
        Self { resource, starts: starts.collect() }
    }
}

/// The name that the test has given the node.
fn node_of(resource: Option<Resource>) -> String {
    let attributes = resource.unwrap().attributes.into_iter();
    let mut names = attributes.filter(|attribute| attribute.key == "wattle.node.name");
    text(names.next().unwrap().value.and_then(|name| name.value))
}

fn text(value: Option<Value>) -> String {
    match value {
        Some(Value::StringValue(text)) => text,
        other => panic!("{other:?} is no text"),
    }
}
