//! Telemetry: the logs of components and of the node, and the spans of requests.

#![cfg_attr(
    not(feature = "otlp"),
    allow(dead_code, unused_imports, reason = "only an exporter takes spans and log lines")
)]

pub(crate) mod call_spans;
mod logs;
mod node_log;
mod outlet;
mod sampled_share;
mod span;
pub(crate) mod trace_context;
mod tracer;

use std::sync::Arc;

pub(crate) use call_spans::{SYSTEM, handle_timer, http_method, operator_call};
pub(crate) use logs::{Logs, spool};
pub use node_log::NodeLogExport;
pub(crate) use node_log::NodeLogLine;
pub(crate) use outlet::{ExportCounts, ExportQueue};
pub use sampled_share::SampledShare;
pub(crate) use span::{AttributeValue, Span, SpanKind, SpanStart};
pub(crate) use trace_context::ClientTrace;
pub(crate) use tracer::{ActiveSpan, Sampling, SpanError, Tracer, end_span};

/// The handles for exporting telemetry. They are inactive without a collector.
#[derive(Debug, Clone, Default)]
pub(crate) struct Telemetry {
    pub(crate) tracer: Tracer,
    /// The export counts, by OpenTelemetry's name of each signal.
    pub(crate) exported: Vec<(&'static str, Arc<ExportCounts>)>,
}
