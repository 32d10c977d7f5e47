//! Spans of requests. They begin where a request enters or leaves this node, never inside a component.
//!
//! Sampling is decided once, where a request enters the mesh. The decision travels with its calls
//! ([`TraceContext::is_recorded`]), so an unsampled request costs only that check.

use std::cell::RefCell;
use std::fmt::Display;
use std::sync::Arc;
use std::time::{Instant, SystemTime};

use rand::RngExt as _;
use rand::rngs::SmallRng;
use wattle_contracts::call::{CallError, TraceContext};

use super::outlet::ExportQueue;
use super::sampled_share::SampledShare;
use super::span::{AttributeValue, Span, SpanStart, cut};
use super::trace_context::ClientTrace;

/// Records the spans of this node, if tracing is enabled.
#[derive(Debug, Clone, Default)]
pub(crate) struct Tracer(Option<Arc<Recorder>>);

#[derive(Debug)]
struct Recorder {
    sampling: Sampling,
    spans: ExportQueue<Span>,
}

/// The sampling policy.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Sampling {
    /// The share of requests that are sampled.
    pub(crate) share: SampledShare,
    /// Whether a trusted proxy's sampling decision takes precedence.
    pub(crate) follows_proxies: bool,
}

impl Tracer {
    /// A tracer that samples by `sampling`.
    pub(crate) fn new(sampling: Sampling, spans: ExportQueue<Span>) -> Self {
        Self(Some(Arc::new(Recorder { sampling, spans })))
    }

    /// Whether tracing is enabled.
    pub(crate) fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Whether a proxy in front decides which requests are recorded.
    pub(crate) fn follows_proxies(&self) -> bool {
        self.0.as_ref().is_some_and(|recorder| recorder.sampling.follows_proxies)
    }

    /// Begins the trace of an external request, or continues its client's. Returns the first span if the trace is
    /// sampled.
    pub(crate) fn begin_trace(
        &self,
        client: ClientTrace,
        start: impl FnOnce() -> SpanStart,
    ) -> (TraceContext, Option<ActiveSpan>) {
        let ClientTrace { context: TraceContext { trace_id, parent_span }, is_sampled } = client;
        let Some(recorder) = &self.0 else {
            return (TraceContext { trace_id, parent_span: 0 }, None);
        };
        let trace_id = if trace_id == 0 { random(|random| random.random()) } else { trace_id };
        let share = recorder.sampling.share;
        let is_recorded =
            is_sampled.unwrap_or_else(|| share.covers(random(|random| random.random())));
        if !is_recorded {
            return (TraceContext { trace_id, parent_span: 0 }, None);
        }
        let span = ActiveSpan::begin(recorder, trace_id, parent_span, start());
        (span.context(), Some(span))
    }

    /// Begins a span within `trace`, if that is recorded. What follows in the trace is then a part of the span.
    pub(crate) fn begin(
        &self,
        trace: &mut TraceContext,
        start: impl FnOnce() -> SpanStart,
    ) -> Option<ActiveSpan> {
        if !trace.is_recorded() {
            return None;
        }
        let recorder = self.0.as_ref()?;
        let span = ActiveSpan::begin(recorder, trace.trace_id, trace.parent_span, start());
        *trace = span.context();
        Some(span)
    }
}

/// A span that has begun. Dropped without having been ended, it was cancelled.
#[derive(Debug)]
pub(crate) struct ActiveSpan(Box<Active>);

#[derive(Debug)]
struct Active {
    recorder: Arc<Recorder>,
    begun: Instant,
    /// None once it was handed over.
    span: Option<Span>,
}

impl ActiveSpan {
    fn begin(recorder: &Arc<Recorder>, trace_id: u128, parent: u64, start: SpanStart) -> Self {
        let SpanStart { kind, name, attributes } = start;
        let span = Span {
            trace_id,
            id: random(|random| random.random_range(1..=u64::MAX)),
            parent,
            kind,
            name,
            begun: SystemTime::now(),
            took: Default::default(),
            attributes,
            failure: None,
        };
        let recorder = Arc::clone(recorder);
        Self(Box::new(Active { recorder, begun: Instant::now(), span: Some(span) }))
    }

    /// The context for the calls within this span.
    pub(crate) fn context(&self) -> TraceContext {
        let ids = self.0.span.as_ref().map(|span| (span.trace_id, span.id));
        let (trace_id, parent_span) = ids.unwrap_or_default();
        TraceContext { trace_id, parent_span }
    }

    pub(crate) fn set(&mut self, name: &'static str, value: impl Into<AttributeValue>) {
        if let Some(span) = &mut self.0.span {
            span.attributes.push((name, value.into()));
        }
    }

    /// Notes an error of this kind.
    pub(crate) fn fail(&mut self, kind: &str, why: &dyn Display) {
        self.set("error.type", kind);
        if let Some(span) = &mut self.0.span {
            span.failure = Some(cut(why.to_string()));
        }
    }

    pub(crate) fn end(mut self) {
        self.hand_over();
    }

    fn hand_over(&mut self) {
        let Active { recorder, begun, span } = &mut *self.0;
        if let Some(mut span) = span.take() {
            span.took = begun.elapsed();
            recorder.spans.push(span);
        }
    }
}

impl Drop for ActiveSpan {
    fn drop(&mut self) {
        if self.0.span.is_some() {
            self.fail("cancelled", &"the caller disconnected, or another attempt finished first");
            self.hand_over();
        }
    }
}

/// Ends the span, if there is one, and records any error.
pub(crate) fn end_span<T, E: SpanError>(span: Option<ActiveSpan>, outcome: &Result<T, E>) {
    let Some(mut span) = span else { return };
    if let Err(error) = outcome {
        span.fail(error.kind_name(), &error.why());
    }
    span.end();
}

/// An error that can be recorded in a span.
pub(crate) trait SpanError: Display {
    /// A low-cardinality name of the error.
    fn kind_name(&self) -> &str;

    /// The description that is safe to export.
    fn why(&self) -> String {
        self.to_string()
    }
}

impl SpanError for CallError {
    fn kind_name(&self) -> &str {
        self.kind.name()
    }
}

/// Ids need not be secret: a cheap source of randomness will do.
fn random<T>(draw: impl FnOnce(&mut SmallRng) -> T) -> T {
    thread_local!(static RANDOM: RefCell<SmallRng> = RefCell::new(rand::make_rng::<SmallRng>()));
    RANDOM.with_borrow_mut(draw)
}

#[cfg(test)]
mod tests {
    use wattle_contracts::call::ErrorKind;

    use super::*;
    use crate::telemetry::span::SpanKind;

    fn sampling(share: &str) -> Sampling {
        Sampling { share: share.parse().unwrap(), follows_proxies: false }
    }

    fn start() -> SpanStart {
        SpanStart::new(SpanKind::Internal, "a")
    }

    #[test]
    fn a_trace_is_recorded_whole_or_not_at_all() {
        let (outlet, mut spans) = ExportQueue::new(10, &Arc::default());
        let tracer = Tracer::new(sampling("100%"), outlet);
        let (mut context, first) = tracer.begin_trace(ClientTrace::default(), start);
        let before = context;
        let second = tracer.begin(&mut context, start);
        assert_eq!((context.trace_id, context == before), (before.trace_id, false));
        end_span(second, &Err::<(), _>(CallError::new(ErrorKind::Trapped, "unreachable")));
        drop(first);
        let [second, first] = [0, 1].map(|_| spans.try_recv().unwrap());
        assert_eq!((second.parent, first.parent, first.id), (first.id, 0, before.parent_span));
        assert_eq!(second.attributes, [("error.type", AttributeValue::from("trapped"))]);
        assert!(first.failure.is_some(), "it was cancelled");

        let unsampled = ClientTrace { is_sampled: Some(false), ..ClientTrace::default() };
        let (mut context, span) = tracer.begin_trace(unsampled, || panic!("nothing is built"));
        assert!(span.is_none() && context.trace_id != 0 && !context.is_recorded());
        assert!(tracer.begin(&mut context, || panic!("nothing is built")).is_none());
    }

    #[test]
    fn a_client_decides_on_sampling_only_if_it_is_trusted() {
        let (outlet, mut spans) = ExportQueue::new(10, &Arc::default());
        let tracer = Tracer::new(sampling("0%"), outlet);
        let context = TraceContext { trace_id: 5, parent_span: 6 };
        let client = ClientTrace { context, is_sampled: None };
        let (kept, span) = tracer.begin_trace(client, start);
        assert_eq!((kept, span.is_some()), (TraceContext { trace_id: 5, parent_span: 0 }, false));
        let believed = ClientTrace { context, is_sampled: Some(true) };
        tracer.begin_trace(believed, start).1.unwrap().end();
        let span = spans.try_recv().unwrap();
        assert_eq!((span.trace_id, span.parent), (5, 6));
        assert!(!Tracer::default().begin_trace(believed, start).0.is_recorded());
    }
}
