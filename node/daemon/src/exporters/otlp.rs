//! Exports traces, metrics and logs by OTLP over HTTP.
//!
//! This uses the protocol's messages directly, with one task per signal. OpenTelemetry's SDK would count everything a
//! second time (docs/internals/decisions/0033).

mod collector;
mod messages;
mod points;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::Result;
use tokio::sync::mpsc::Receiver;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};
use tokio_util::sync::CancellationToken;
use wattle_node_api::LogLine;

use self::collector::Collector;
use self::messages::{NodeResource, SentLine};
use super::OtlpSettings;
use super::families::{self, MetricSources};
use super::otlp_settings::Destination;
use crate::telemetry::{ExportQueue, Logs, NodeLogExport, NodeLogLine, Span, Telemetry, Tracer};

/// Queue capacity for spans, and for the lines of each log: a few megabytes with long names.
const MAX_WAITING: usize = 4096;

/// Maximum batch size.
const MAX_BATCH: usize = 512;

/// Time to wait for more items after the first of a batch.
const BATCH_DELAY: Duration = Duration::from_secs(1);

/// Sends the node's telemetry to its collectors. A signal that is not exported is `None`.
pub(crate) struct Exporter {
    attributes: BTreeMap<String, String>,
    spans: Option<Queue<Span>>,
    component_log: Option<Channel<Arc<LogLine>>>,
    node_log: Option<Channel<NodeLogLine>>,
    metrics: Option<Arc<Collector>>,
    metrics_interval: Duration,
}

/// Both ends of a queue.
type Channel<T> = (ExportQueue<T>, Queue<T>);

/// Telemetry that waits to be sent.
struct Queue<T> {
    received: Receiver<T>,
    collector: Arc<Collector>,
}

impl<T> Queue<T> {
    fn new(collector: &Arc<Collector>) -> Channel<T> {
        let (outlet, received) = ExportQueue::new(MAX_WAITING, &collector.counts);
        (outlet, Self { received, collector: Arc::clone(collector) })
    }
}

impl Exporter {
    /// Returns the exporter, and the handles into which the node puts its telemetry.
    pub(crate) fn new(settings: OtlpSettings) -> Result<(Self, Telemetry)> {
        let OtlpSettings { traces, metrics, logs, resource, sampling, metrics_interval } = settings;
        let mut telemetry = Telemetry::default();
        let mut collector = |signal, destination: Option<Destination>| -> Result<_> {
            let Some(destination) = destination else { return Ok(None) };
            tracing::info!(to = %destination.url, signal, "exporting telemetry");
            let collector = Collector::new(signal, destination)?;
            telemetry.exported.push((signal, Arc::clone(&collector.counts)));
            Ok(Some(Arc::new(collector)))
        };
        let (traces, logs) = (collector("traces", traces)?, collector("logs", logs)?);
        let metrics = collector("metrics", metrics)?;
        let (outlet, spans) = traces.as_ref().map(Queue::new).unzip();
        if let Some(outlet) = outlet {
            tracing::info!(share = %sampling.share, "tracing requests; --trace-sample sets the share");
            telemetry.tracer = Tracer::new(sampling, outlet);
        }
        let exporter = Self {
            attributes: resource,
            spans,
            component_log: logs.as_ref().map(Queue::new),
            node_log: logs.as_ref().map(Queue::new),
            metrics,
            metrics_interval,
        };
        Ok((exporter, telemetry))
    }

    /// Exports the telemetry of the node `name` until `stop`, and then the rest.
    pub(crate) async fn run(
        self,
        sources: Arc<MetricSources>,
        logs: Arc<Logs>,
        name: String,
        stop: CancellationToken,
    ) {
        let Self { attributes, spans, component_log, node_log, metrics, metrics_interval } = self;
        let resource = NodeResource::new(sources.state.id(), name, attributes);
        let component_log = component_log.map(|(outlet, queue)| {
            logs.export(outlet);
            queue
        });
        let node_log = node_log.map(|(outlet, queue)| {
            NodeLogExport::begin(outlet);
            queue
        });
        let lines = |lines: Vec<Arc<LogLine>>| {
            let lines = lines.iter().map(|line| SentLine::Component(line));
            messages::logs(&resource, lines)
        };
        let node_lines =
            |lines: Vec<NodeLogLine>| messages::logs(&resource, lines.iter().map(SentLine::Node));
        tokio::join!(
            export(spans, &stop, |spans| messages::traces(&resource, spans)),
            export(component_log, &stop, lines),
            export(node_log, &stop, node_lines),
            export_metrics(&sources, metrics.as_deref(), metrics_interval, &resource, &stop),
        );
    }
}

/// Exports the items of a queue until `stop`.
async fn export<T>(
    queue: Option<Queue<T>>,
    stop: &CancellationToken,
    encode: impl Fn(Vec<T>) -> Vec<u8>,
) {
    let Some(mut queue) = queue else { return };
    loop {
        let (batch, is_last) = next_batch(&mut queue.received, stop).await;
        let count = batch.len() as u64;
        if count > 0 {
            queue.collector.send(encode(batch), count, stop).await;
        }
        if is_last {
            return;
        }
    }
}

/// Waits for the next batch. Also returns whether it is the last.
async fn next_batch<T>(queue: &mut Receiver<T>, stop: &CancellationToken) -> (Vec<T>, bool) {
    let mut batch = Vec::new();
    let mut until = None;
    while batch.len() < MAX_BATCH {
        let room = MAX_BATCH - batch.len();
        let wait = async move {
            match until {
                Some(until) => sleep_until(until).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => {
                while batch.len() < MAX_BATCH && let Ok(one) = queue.try_recv() {
                    batch.push(one);
                }
                return (batch, true);
            }
            received = queue.recv_many(&mut batch, room) => {
                if received == 0 {
                    return (batch, true);
                }
                until.get_or_insert_with(|| Instant::now() + BATCH_DELAY);
            }
            () = wait => break,
        }
    }
    (batch, false)
}

async fn export_metrics(
    sources: &MetricSources,
    collector: Option<&Collector>,
    period: Duration,
    resource: &NodeResource,
    stop: &CancellationToken,
) {
    let Some(collector) = collector else { return };
    // Computed once: collectors take any change of a start time for a reset of the series.
    let started =
        SystemTime::now().checked_sub(sources.state.uptime()).unwrap_or(SystemTime::UNIX_EPOCH);
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let is_last = tokio::select! {
            _ = ticks.tick() => false,
            () = stop.cancelled() => true,
        };
        let (body, count) = points::metrics(resource, &families::families(sources), started);
        collector.send(body, count, stop).await;
        if is_last {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn telemetry_is_sent_in_batches_and_flushed_when_the_node_stops() {
        let (sender, mut queue) = mpsc::channel(2 * MAX_BATCH);
        let stop = CancellationToken::new();
        (0..MAX_BATCH + 5).for_each(|one| sender.try_send(one).unwrap());
        let (batch, is_last) = next_batch(&mut queue, &stop).await;
        assert_eq!((batch.len(), is_last), (MAX_BATCH, false));
        let begun = Instant::now();
        let (batch, is_last) = next_batch(&mut queue, &stop).await;
        assert_eq!((batch.len(), is_last, begun.elapsed() >= BATCH_DELAY), (5, false, true));
        sender.try_send(0).unwrap();
        stop.cancel();
        assert_eq!(next_batch(&mut queue, &stop).await, (vec![0], true));
    }
}
