//! Waits until a new machine has met its site, and until the site's apps serve.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use serde::Serialize;
use tokio::time::{Instant, sleep};
use wattle_contracts::id::NodeId;
use wattle_node_api::{AppInfo, AppsReply, Client, HealthState, NodesReply, SiteHealthInfo};
use wattle_node_daemon::process::DEFAULT_PORT;

use super::POLL_INTERVAL;

/// Time after which a machine that is missing, or an app that fails, is reported.
const SETTLE_TIME: Duration = Duration::from_secs(30);

/// The apps of the mesh, from the new machine's point of view.
#[derive(Debug, Default, Serialize)]
pub(super) struct Apps {
    /// Those that serve at its site.
    pub(super) serving: Vec<String>,
    /// Those that have no part there.
    pub(super) elsewhere: Vec<String>,
}

/// Waits for a connection to another node.
pub(super) async fn until_connected(client: &Client, timeout: Duration) -> Result<()> {
    let deadline = Instant::now() + timeout.min(SETTLE_TIME);
    loop {
        let nodes: NodesReply = client.get("/v1/nodes").await?;
        if nodes.nodes.iter().any(|node| node.connected && !node.is_self) {
            return Ok(());
        }
        if Instant::now() >= deadline {
            match nodes.refused_by.iter().find(|refusal| !refusal.other_mesh) {
                Some(refusal) => bail!("it does not admit this one: {}", refusal.reason),
                None => bail!(
                    "this one does not reach it. Check that it runs and is connected, and repeat this command; without \
                     multicast: wattle node leave, then add `-- --join ADDRESS:{DEFAULT_PORT}`"
                ),
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits until every app with a part at this machine's site serves there.
pub(super) async fn until_serving(client: &Client, timeout: Duration) -> Result<Apps> {
    let (begun, mut last_progress) = (Instant::now(), Instant::now());
    loop {
        let nodes: NodesReply = client.get("/v1/nodes").await?;
        let own = nodes
            .nodes
            .iter()
            .find(|node| node.is_self)
            .context("the node does not list itself")?;
        let reply: AppsReply = client.get("/v1/apps").await?;
        let (mut apps, mut waiting) = (Apps::default(), Vec::new());
        for app in &reply.apps {
            let sites = sites_of(app, own.id);
            match sites.iter().find(|site| site.state != HealthState::Serving) {
                Some(site) => waiting.push((&app.name, *site)),
                None if sites.is_empty() => apps.elsewhere.push(app.name.to_string()),
                None => apps.serving.push(app.name.to_string()),
            }
        }
        if waiting.is_empty() {
            return Ok(apps);
        }
        if waiting.iter().any(|(_, site)| site.state == HealthState::Starting) {
            last_progress = Instant::now();
        }
        if begun.elapsed() >= timeout || last_progress.elapsed() >= SETTLE_TIME {
            let lines = waiting.iter().map(|(app, site)| {
                let notes: Vec<String> = site.notes.iter().map(ToString::to_string).collect();
                format!("`{app}` does not run yet ({}): {}\n", site.state, notes.join("; "))
            });
            bail!(
                "{}this machine is set up, and keeps trying. If the site has more machines, set them up too; to check: \
                 wattle status APP",
                lines.collect::<String>()
            );
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The sites of `app` to which `node` belongs.
fn sites_of(app: &AppInfo, node: NodeId) -> Vec<&SiteHealthInfo> {
    let sites = app.health.iter().flat_map(|health| &health.sites);
    sites.filter(|site| site.nodes.contains(&node)).collect()
}
