//! Counts the calls that components get while the tests run.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::Result;
use wattle_contracts::id::ComponentId;
use wattle_node_api::{AppsReply, CallStatsView, Client};

use crate::output::{counted, shown};

/// Interval between two readings. A component's counters begin again when a test changes its configuration.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Timeout for a first call after the tests: the last one may have published a message.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(3);

/// The calls of all components of a node.
pub(super) struct Calls<'a> {
    client: &'a Client,
    components: BTreeMap<ComponentId, Total>,
}

#[derive(Default)]
struct Total {
    calls: u64,
    failures: u64,
    last_failure: Option<String>,
    /// The previous reading.
    read: CallStatsView,
}

impl<'a> Calls<'a> {
    /// Counts calls from now on. Earlier failures count too.
    pub(super) async fn from_now(client: &'a Client) -> Result<Self> {
        let mut calls = Self { client, components: BTreeMap::new() };
        calls.read().await?;
        calls.components.values_mut().for_each(|total| total.calls = 0);
        Ok(calls)
    }

    /// Counts while `work` runs.
    pub(super) async fn during<T>(&mut self, work: impl Future<Output = T>) -> Result<T> {
        let mut work = std::pin::pin!(work);
        loop {
            let done = tokio::time::timeout(POLL_INTERVAL, &mut work).await;
            self.read().await?;
            if let Ok(done) = done {
                return Ok(done);
            }
        }
    }

    /// Whether any component was called, or is called soon.
    pub(super) async fn any(&mut self) -> Result<bool> {
        let begun = Instant::now();
        loop {
            let any = self.components.values().any(|total| total.calls > 0);
            if any || begun.elapsed() > DELIVERY_TIMEOUT {
                return Ok(any);
            }
            self.during(tokio::time::sleep(POLL_INTERVAL)).await?;
        }
    }

    /// The calls and failures of each component.
    pub(super) fn summary(&self) -> String {
        let line = |(id, total): (&ComponentId, &Total)| {
            let failed = total.last_failure.as_ref().map(|why| {
                let failures = counted(total.failures, "failure");
                format!("warning: the node saw {failures} of {id}; the last: {}\n", shown(why))
            });
            format!("{id} got {}\n{}", counted(total.calls, "call"), failed.unwrap_or_default())
        };
        self.components.iter().map(line).collect()
    }

    async fn read(&mut self) -> Result<()> {
        let reply: AppsReply = self.client.get("/v1/apps").await?;
        for component in reply.apps.into_iter().flat_map(|app| app.components) {
            let total = self.components.entry(component.id).or_default();
            component.calls.into_values().for_each(|now| total.add(now));
        }
        Ok(())
    }
}

impl Total {
    fn add(&mut self, now: CallStatsView) {
        if now.since != self.read.since {
            self.read = CallStatsView::default();
        }
        self.calls += now.calls.saturating_sub(self.read.calls);
        self.failures += now.failures.saturating_sub(self.read.failures);
        if let Some(failure) = &now.last_failure {
            self.last_failure = Some(failure.why.clone());
        }
        self.read = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_add_up_across_a_restart_of_the_component() {
        let mut total = Total::default();
        for (since, calls, failures) in [(1, 2, 0), (1, 3, 1), (9, 1, 0), (9, 1, 0)] {
            total.add(CallStatsView { since: Some(since), calls, failures, last_failure: None });
        }
        assert_eq!((total.calls, total.failures), (4, 1));
    }
}
