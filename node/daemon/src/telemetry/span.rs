//! Spans, as they are exported to a collector.

use std::time::{Duration, SystemTime};

/// Maximum length of a text in a span, in bytes. Subjects, hosts and paths come from users.
const MAX_TEXT: usize = 512;

/// OpenTelemetry's span kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SpanKind {
    Internal,
    Server,
    Client,
    Producer,
    Consumer,
}

/// The data that is known when a span begins.
#[derive(Debug)]
pub(crate) struct SpanStart {
    pub(super) kind: SpanKind,
    pub(super) name: String,
    pub(super) attributes: Vec<Attribute>,
}

/// Named as OpenTelemetry's semantic conventions do, or `wattle.…`.
pub(crate) type Attribute = (&'static str, AttributeValue);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum AttributeValue {
    Text(String),
    Number(i64),
}

/// A span that has ended.
#[derive(Debug)]
pub(crate) struct Span {
    pub(crate) trace_id: u128,
    pub(crate) id: u64,
    /// Zero for the first of a trace.
    pub(crate) parent: u64,
    pub(crate) kind: SpanKind,
    pub(crate) name: String,
    pub(crate) begun: SystemTime,
    pub(crate) took: Duration,
    pub(crate) attributes: Vec<Attribute>,
    /// Why it failed, if it did.
    pub(crate) failure: Option<String>,
}

impl SpanStart {
    pub(crate) fn new(kind: SpanKind, name: impl Into<String>) -> Self {
        Self { kind, name: cut(name.into()), attributes: Vec::with_capacity(8) }
    }

    #[must_use]
    pub(crate) fn with(mut self, name: &'static str, value: impl Into<AttributeValue>) -> Self {
        self.attributes.push((name, value.into()));
        self
    }
}

impl From<String> for AttributeValue {
    fn from(text: String) -> Self {
        Self::Text(cut(text))
    }
}

impl From<&str> for AttributeValue {
    fn from(text: &str) -> Self {
        Self::Text(cut(text.into()))
    }
}

impl From<u16> for AttributeValue {
    fn from(number: u16) -> Self {
        Self::Number(number.into())
    }
}

pub(super) fn cut(mut text: String) -> String {
    if text.len() > MAX_TEXT {
        let end = (0..=MAX_TEXT).rev().find(|at| text.is_char_boundary(*at));
        text.truncate(end.unwrap_or(0));
    }
    text
}
