//! Watches the first calls after a declaration: a version may run everywhere and still fail every call.

use std::time::{Duration, Instant};

use anyhow::Result;
use wattle_contracts::id::AppName;
use wattle_node_api::AppsReply;

use crate::NodeArgs;
use crate::call_stats::{self, Total};
use crate::questions::Asker;

/// Maximum wait for the first calls, if the app was called before. A busy app gets its next call soon.
const FIRST_CALLS_TIMEOUT: Duration = Duration::from_secs(1);

/// Interval between two queries of the call counters.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Watches the first calls of an app.
pub(super) struct FirstCalls {
    asker: Asker,
    was_called: bool,
}

impl FirstCalls {
    /// Must be called before `app` is declared.
    pub(super) async fn before(args: &NodeArgs, app: &AppName) -> Result<Self> {
        let asker = Asker::new(args, &args.client()?.get("/v1/nodes").await?)?;
        let known = fetch_calls(&asker, app).await?;
        Ok(Self { asker, was_called: has_calls(&known) })
    }

    /// Notes about the calls of `app` since then, if they fail.
    pub(super) async fn failing(&self, app: &AppName, patience: Duration) -> Result<Vec<String>> {
        let (begun, watch) = (Instant::now(), FIRST_CALLS_TIMEOUT.min(patience));
        loop {
            let reply = fetch_calls(&self.asker, app).await?;
            let failing: Vec<String> =
                reply.apps.iter().flat_map(|app| call_stats::failing(app, &reply.names)).collect();
            let waits = self.was_called && !has_calls(&reply) && begun.elapsed() < watch;
            if !waits {
                return Ok(failing);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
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

fn has_calls(reply: &AppsReply) -> bool {
    let mut components = reply.apps.iter().flat_map(|app| &app.components);
    components.any(|component| Total::of(component).calls > 0)
}
