//! Spans and log lines in the messages of OTLP.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::logs::v1::{LogRecord, ResourceLogs, ScopeLogs, SeverityNumber};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{
    ResourceSpans, ScopeSpans, Span as SpanMessage, Status, span, status,
};
use prost::Message as _;
use tracing::Level;
use wattle_contracts::id::NodeId;
use wattle_node_api::LogLine;

use crate::telemetry::{AttributeValue, NodeLogLine, Span, SpanKind};

/// The flag of a trace that is recorded (W3C Trace Context).
const SAMPLED: u32 = 1;

/// The resource attributes of this node.
pub(super) struct NodeResource(BTreeMap<String, String>);

impl NodeResource {
    /// The operator's `attributes` override the node's own.
    pub(super) fn new(node: NodeId, name: String, attributes: BTreeMap<String, String>) -> Self {
        let own = [
            ("service.name", "wattle".to_owned()),
            ("service.version", env!("CARGO_PKG_VERSION").to_owned()),
            ("service.instance.id", node.to_string()),
            ("wattle.node.id", node.to_string()),
            ("wattle.node.name", name),
        ];
        let mut all = BTreeMap::from(own.map(|(key, value)| (key.to_owned(), value)));
        all.extend(attributes);
        Self(all)
    }

    pub(super) fn message(&self) -> Resource {
        let attributes = self.0.iter().map(|(key, value)| text(key, value)).collect();
        Resource { attributes, ..Resource::default() }
    }
}

/// A line of either log.
pub(super) enum SentLine<'a> {
    Component(&'a LogLine),
    Node(&'a NodeLogLine),
}

/// Encodes the export request for these spans.
pub(super) fn traces(resource: &NodeResource, spans: Vec<Span>) -> Vec<u8> {
    let spans = spans.into_iter().map(span_message).collect();
    let scope_spans = ScopeSpans { scope: Some(scope()), spans, ..ScopeSpans::default() };
    let resource_spans = ResourceSpans {
        resource: Some(resource.message()),
        scope_spans: vec![scope_spans],
        ..ResourceSpans::default()
    };
    ExportTraceServiceRequest { resource_spans: vec![resource_spans] }.encode_to_vec()
}

/// Encodes the export request for these lines.
pub(super) fn logs<'a>(
    resource: &NodeResource,
    lines: impl Iterator<Item = SentLine<'a>>,
) -> Vec<u8> {
    let log_records = lines.map(|line| match line {
        SentLine::Component(line) => component_line(line),
        SentLine::Node(line) => node_line(line),
    });
    let scope_logs = ScopeLogs {
        scope: Some(scope()),
        log_records: log_records.collect(),
        ..ScopeLogs::default()
    };
    let resource_logs = ResourceLogs {
        resource: Some(resource.message()),
        scope_logs: vec![scope_logs],
        ..ResourceLogs::default()
    };
    ExportLogsServiceRequest { resource_logs: vec![resource_logs] }.encode_to_vec()
}

fn span_message(span: Span) -> SpanMessage {
    let Span { trace_id, id, parent, kind, name, begun, took, attributes, failure } = span;
    let kind = match kind {
        SpanKind::Internal => span::SpanKind::Internal,
        SpanKind::Server => span::SpanKind::Server,
        SpanKind::Client => span::SpanKind::Client,
        SpanKind::Producer => span::SpanKind::Producer,
        SpanKind::Consumer => span::SpanKind::Consumer,
    };
    let attributes = attributes.into_iter().map(|(key, value)| match value {
        AttributeValue::Text(value) => attribute(key, Value::StringValue(value)),
        AttributeValue::Number(value) => attribute(key, Value::IntValue(value)),
    });
    let failed = |message| Status { message, code: status::StatusCode::Error.into() };
    SpanMessage {
        trace_id: trace_id.to_be_bytes().into(),
        span_id: id.to_be_bytes().into(),
        parent_span_id: if parent == 0 { Vec::new() } else { parent.to_be_bytes().into() },
        flags: SAMPLED,
        name,
        kind: kind.into(),
        start_time_unix_nano: nanos(begun),
        end_time_unix_nano: nanos(begun + took),
        attributes: attributes.collect(),
        status: failure.map(failed),
        ..SpanMessage::default()
    }
}

fn component_line(line: &LogLine) -> LogRecord {
    let severity = match line.level.as_str() {
        "trace" => SeverityNumber::Trace,
        "debug" => SeverityNumber::Debug,
        "warn" => SeverityNumber::Warn,
        "error" => SeverityNumber::Error,
        "critical" => SeverityNumber::Fatal,
        _ => SeverityNumber::Info,
    };
    let component = &line.component;
    let mut attributes = vec![
        text("wattle.app", component.app.as_str()),
        text("wattle.component", &component.to_string()),
    ];
    if !line.context.is_empty() {
        attributes.push(text("wattle.log.context", &line.context));
    }
    let at = nanos(UNIX_EPOCH + Duration::from_millis(line.at));
    LogRecord {
        attributes,
        trace_id: bytes_of(line.trace_id.as_deref()),
        span_id: bytes_of(line.span_id.as_deref()),
        flags: if line.span_id.is_some() { SAMPLED } else { 0 },
        ..record(at, severity, &line.level, &line.message)
    }
}

fn node_line(line: &NodeLogLine) -> LogRecord {
    let severity = match line.level {
        Level::TRACE => SeverityNumber::Trace,
        Level::DEBUG => SeverityNumber::Debug,
        Level::INFO => SeverityNumber::Info,
        Level::WARN => SeverityNumber::Warn,
        Level::ERROR => SeverityNumber::Error,
    };
    let trace = line.fields.iter().find(|(name, _)| *name == "trace_id");
    let fields = line.fields.iter().map(|(name, value)| text(name, value));
    LogRecord {
        attributes: fields.chain([text("code.namespace", line.target)]).collect(),
        trace_id: bytes_of(trace.map(|(_, id)| id.as_str())),
        ..record(nanos(line.at), severity, line.level.as_str(), &line.message)
    }
}

fn record(at: u64, severity: SeverityNumber, level: &str, message: &str) -> LogRecord {
    LogRecord {
        time_unix_nano: at,
        observed_time_unix_nano: at,
        severity_number: severity.into(),
        severity_text: level.into(),
        body: Some(AnyValue { value: Some(Value::StringValue(message.into())) }),
        ..LogRecord::default()
    }
}

/// An id as bytes; empty if there is none.
fn bytes_of(digits: Option<&str>) -> Vec<u8> {
    let digits = digits.unwrap_or_default();
    match digits.len() {
        32 => {
            u128::from_str_radix(digits, 16).map(|id| id.to_be_bytes().into()).unwrap_or_default()
        }
        16 => u64::from_str_radix(digits, 16).map(|id| id.to_be_bytes().into()).unwrap_or_default(),
        _ => Vec::new(),
    }
}

pub(super) fn scope() -> InstrumentationScope {
    let (name, version) = ("wattle".into(), env!("CARGO_PKG_VERSION").into());
    InstrumentationScope { name, version, ..InstrumentationScope::default() }
}

pub(super) fn text(key: &str, value: &str) -> KeyValue {
    attribute(key, Value::StringValue(value.into()))
}

fn attribute(key: &str, value: Value) -> KeyValue {
    KeyValue {
        key: key.into(),
        value: Some(AnyValue { value: Some(value) }),
        ..KeyValue::default()
    }
}

/// Since the Unix epoch.
pub(super) fn nanos(at: SystemTime) -> u64 {
    let since = at.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}
