//! Watches the first calls after a declaration: a version may run everywhere and still fail every call.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::Result;
use wattle_contracts::id::{AppName, ComponentId, NodeId};
use wattle_node_api::{AppInfo, AppsReply, CallStatsView, HealthState};

use super::watch::has_failed;
use crate::NodeArgs;
use crate::call_stats::{self, Total};
use crate::questions::Asker;

/// Maximum wait for the first calls, if the app was called before. A busy app gets its next call soon.
const FIRST_CALLS_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum wait once a call has failed. If calls go on failing, the nodes roll back or report that within this time.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(8);

/// Interval between two queries of the call counters.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The call counters of each component on each node.
type Counters = BTreeMap<(ComponentId, NodeId), CallStatsView>;

/// Watches the first calls of an app.
pub(super) struct FirstCalls {
    asker: Asker,
    /// The counters from before the declaration.
    earlier: Counters,
}

/// The nodes' judgement of the first calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CallsVerdict {
    /// They have found no fault.
    Serving,
    /// They keep the version, and report the app as failing.
    Failing,
    /// They have ended the update, or the app was removed.
    Withdrawn,
}

impl FirstCalls {
    /// Must be called before `app` is declared.
    pub(super) async fn before(args: &NodeArgs, app: &AppName) -> Result<Self> {
        let asker = Asker::new(args, &args.client()?.get("/v1/nodes").await?)?;
        let earlier = counters(&fetch_calls(&asker, app).await?);
        Ok(Self { asker, earlier })
    }

    /// Watches the calls of `app`, which runs in its new version. Returns notes about those that fail, and the verdict.
    pub(super) async fn watch(
        &self,
        app: &AppName,
        patience: Duration,
    ) -> Result<(Vec<String>, CallsVerdict)> {
        let begun = Instant::now();
        let was_called = self.earlier.values().any(|stats| stats.calls > 0);
        let mut reply = fetch_calls(&self.asker, app).await?;

        // A component that has not restarted goes on counting, for example after a change of its links.
        let mut old = counters(&reply);
        old.retain(|key, stats| {
            stats.since.is_some() && self.earlier.get(key).is_some_and(|it| it.since == stats.since)
        });
        let mut notes = Vec::new();
        loop {
            subtract(&mut reply, &old);
            let Some(info) = reply.apps.first() else {
                return Ok((notes, CallsVerdict::Withdrawn));
            };
            // A node reports no counters if it is slow, or has begun its rollback.
            let failing = call_stats::failing(info, &reply.names);
            if !failing.is_empty() {
                notes = failing;
            }
            if info.update.as_ref().is_some_and(has_failed) {
                return Ok((notes, CallsVerdict::Withdrawn));
            }

            let timeout = if !notes.is_empty() {
                VERDICT_TIMEOUT
            } else if was_called && !has_calls(info) {
                FIRST_CALLS_TIMEOUT
            } else {
                Duration::ZERO
            };
            if begun.elapsed() >= timeout.min(patience) {
                // The previous version's failure stands until the first success, so it counts only with new ones.
                let is_failing = !notes.is_empty()
                    && info.health.as_ref().is_some_and(|it| it.state == HealthState::Failing);
                let verdict =
                    if is_failing { CallsVerdict::Failing } else { CallsVerdict::Serving };
                return Ok((notes, verdict));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            reply = fetch_calls(&self.asker, app).await?;
        }
    }
}

/// Fetches the app with its call counters from all nodes. `wattle app ls` reports unreachable nodes.
async fn fetch_calls(asker: &Asker, app: &AppName) -> Result<AppsReply> {
    let mut reply: AppsReply = asker.client().get("/v1/apps").await?;
    reply.apps.retain(|info| info.name == *app);
    call_stats::gather(asker, &mut reply).await?;
    Ok(reply)
}

fn counters(reply: &AppsReply) -> Counters {
    let mut all = Counters::new();
    for component in reply.apps.iter().flat_map(|app| &app.components) {
        for (node, stats) in &component.calls {
            all.insert((component.id.clone(), *node), stats.clone());
        }
    }
    all
}

/// Leaves in `reply` only the calls since the `old` reading.
fn subtract(reply: &mut AppsReply, old: &Counters) {
    for component in reply.apps.iter_mut().flat_map(|app| &mut app.components) {
        for (node, stats) in &mut component.calls {
            let old = old.get(&(component.id.clone(), *node));
            if let Some(old) = old.filter(|old| old.since == stats.since) {
                stats.calls = stats.calls.saturating_sub(old.calls);
                stats.failures = stats.failures.saturating_sub(old.failures);
            }
        }
    }
}

fn has_calls(app: &AppInfo) -> bool {
    app.components.iter().any(|component| Total::of(component).calls > 0)
}
