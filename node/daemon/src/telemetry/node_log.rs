//! The node's own log, for a collector.

use std::fmt::{self, Debug, Write as _};
use std::sync::OnceLock;
use std::time::SystemTime;

use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;
use wattle_contracts::redact::redact;

use super::outlet::ExportQueue;

/// The longest text of one field, in bytes.
const MAX_FIELD: usize = 8 * 1024;

/// Log targets that are not exported: exporting the collector connection's own logs would cause a feedback loop.
const TRANSPORT: [&str; 2] = ["hyper", "rustls"];

/// The queue to the collector, once there is one. A process has one log, and runs one node.
static OUTLET: OnceLock<ExportQueue<NodeLogLine>> = OnceLock::new();

/// A line that the node logged.
#[derive(Debug)]
pub(crate) struct NodeLogLine {
    pub(crate) at: SystemTime,
    pub(crate) level: Level,
    /// The part of the program that logged it.
    pub(crate) target: &'static str,
    pub(crate) message: String,
    pub(crate) fields: Vec<(&'static str, String)>,
}

/// Exports the node's log.
pub struct NodeLogExport;

impl NodeLogExport {
    /// Starts exporting to `outlet`.
    pub(crate) fn begin(outlet: ExportQueue<NodeLogLine>) {
        // If a program starts two nodes, the first outlet stays.
        _ = OUTLET.set(outlet);
    }
}

impl<S: Subscriber> Layer<S> for NodeLogExport {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let Some(outlet) = OUTLET.get() else { return };
        let target = event.metadata().target();
        if TRANSPORT.iter().any(|transport| target.starts_with(transport)) {
            return;
        }
        let mut fields = Fields::default();
        event.record(&mut fields);
        outlet.push(NodeLogLine {
            at: SystemTime::now(),
            level: *event.metadata().level(),
            target,
            message: fields.message,
            fields: fields.others,
        });
    }
}

#[derive(Default)]
struct Fields {
    message: String,
    others: Vec<(&'static str, String)>,
}

impl Visit for Fields {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.record_debug(field, &format_args!("{value}"));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        let mut text = Bounded(String::new());
        // The only possible error is truncation.
        _ = write!(text, "{value:?}");
        let text = redact(&text.0).into_owned();
        match field.name() {
            "message" => self.message = text,
            name => self.others.push((name, text)),
        }
    }
}

/// Text that is truncated at a maximum length.
struct Bounded(String);

impl fmt::Write for Bounded {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let room = MAX_FIELD.saturating_sub(self.0.len());
        let end = (0..=room.min(text.len())).rev().find(|at| text.is_char_boundary(*at));
        let end = end.unwrap_or(0);
        self.0.push_str(text.get(..end).unwrap_or_default());
        if end == text.len() { Ok(()) } else { Err(fmt::Error) }
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    #[test]
    fn a_line_is_passed_on_with_its_fields() {
        let (outlet, mut lines) = ExportQueue::new(100, &Default::default());
        NodeLogExport::begin(outlet);
        let subscriber = tracing_subscriber::registry().with(NodeLogExport);
        tracing::subscriber::with_default(subscriber, || {
            tracing::warn!(node = "a", count = 3, long = "é".repeat(MAX_FIELD), "a test");
        });
        // Other tests log, too.
        let line =
            std::iter::from_fn(|| lines.try_recv().ok()).find(|line| line.message == "a test");
        let line = line.unwrap();
        assert_eq!((line.level, line.fields.len()), (Level::WARN, 3));
        assert_eq!(line.fields[..2], [("node", "a".to_owned()), ("count", "3".to_owned())]);
        assert!(line.fields[2].1.len() <= MAX_FIELD);
    }
}
