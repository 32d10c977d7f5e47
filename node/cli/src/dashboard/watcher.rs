//! Polls the state of the mesh while the dashboard is open.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use serde_json::Value;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};
use wattle_contracts::id::NodeId;

use super::call_table::CallTable;
use super::source::{MeshSource, MeshState, SourceError, in_time};
use super::summary::{Summary, hold_still};

/// Polling intervals of the mesh's state, and of the call counters, for which all nodes are queried.
const STATE_INTERVAL: Duration = Duration::from_secs(1);
const CALLS_INTERVAL: Duration = Duration::from_secs(2);

/// The pause after a query is at least this multiple of its duration, which is long in a large mesh.
const PAUSE_FACTOR: u32 = 10;

/// Maximum pause, so that one slow response does not delay the news of a failure.
const MAX_PAUSE: Duration = Duration::from_secs(10);

/// Maintains the summary that is sent to the dashboard.
pub(super) struct Watcher {
    source: Arc<dyn MeshSource>,
    flags: Vec<String>,
    known: Mutex<Known>,
    summary: watch::Sender<Arc<Value>>,
    /// Notified when a browser subscribes.
    wanted: Notify,
}

#[derive(Default)]
struct Known {
    state: Option<MeshState>,
    calls: CallTable,
    /// The reason why the state is outdated, if it is.
    stale: Option<String>,
}

impl Watcher {
    pub(super) fn new(source: Arc<dyn MeshSource>) -> Self {
        Self {
            flags: source.flags(),
            source,
            known: Mutex::default(),
            summary: watch::Sender::default(),
            wanted: Notify::new(),
        }
    }

    /// Subscribes to the summary, which is `null` until the node has responded.
    pub(super) fn subscribe(&self) -> watch::Receiver<Arc<Value>> {
        let summary = self.summary.subscribe();
        self.wanted.notify_waiters();
        summary
    }

    /// Polls until the future is dropped.
    pub(super) async fn run(&self) {
        tokio::join!(self.watch_state(), self.watch_calls());
    }

    async fn watch_state(&self) {
        loop {
            if self.summary.receiver_count() == 0 {
                // The next browser must not be shown the state of hours ago, not even for a moment.
                self.change(|known| (known.state, known.stale) = (None, None));
                self.subscriber().await;
            }

            let begun = Instant::now();
            let state = in_time(self.source.state()).await;
            self.change(|known| match state {
                Ok(mut state) => {
                    if let Some(last) = &known.state {
                        hold_still(last, &mut state);
                    }
                    (known.state, known.stale) = (Some(state), None);
                }
                Err(SourceError { why, .. }) => known.stale = Some(why),
            });
            sleep(pause(STATE_INTERVAL, begun.elapsed())).await;
        }
    }

    async fn watch_calls(&self) {
        let mut took = Duration::ZERO;
        loop {
            // The pause comes first, so that a browser which has just opened gets the state without competition.
            self.subscriber().await;
            sleep(pause(CALLS_INTERVAL, took)).await;

            let begun = Instant::now();
            // If this fails, so does the query of the state, which reports the reason.
            if let Ok(report) = in_time(self.source.calls()).await {
                self.change(|known| known.calls.update(Instant::now(), report));
            }
            took = begun.elapsed();
        }
    }

    /// Waits until there is a subscriber.
    async fn subscriber(&self) {
        loop {
            let wanted = self.wanted.notified();
            if self.summary.receiver_count() > 0 {
                return;
            }
            wanted.await;
        }
    }

    fn change(&self, change: impl FnOnce(&mut Known)) {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut known);
        let Known { state, calls, stale } = &mut *known;
        let summary = match state {
            Some(state) => {
                let nodes: BTreeSet<NodeId> =
                    state.nodes.nodes.iter().map(|node| node.id).collect();
                calls.retain(|node| nodes.contains(node));
                let summary = Summary::new(state, calls, &self.flags, stale.as_deref());
                serde_json::to_value(summary).unwrap_or_default()
            }
            // Without any state, the dashboard shows only the error.
            None => stale.as_ref().map_or(Value::Null, |why| serde_json::json!({ "stale": why })),
        };
        self.summary.send_if_modified(|last| {
            let is_new = **last != summary;
            if is_new {
                *last = Arc::new(summary);
            }
            is_new
        });
    }
}

/// The time until the next poll, if the last one `took` this long.
fn pause(interval: Duration, took: Duration) -> Duration {
    took.saturating_mul(PAUSE_FACTOR).clamp(interval, MAX_PAUSE)
}
