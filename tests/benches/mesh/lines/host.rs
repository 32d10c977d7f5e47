//! Nodes with a network namespace each.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use wattle_tests::network::{Network, Place};

use crate::node::{Node, Site};

/// Interval between two checks of a condition whose time is measured.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// An app in which the node `site` calls the node `office`.
pub(super) const CALLS: &str = r#"app = "calls"

[component.relay]
wasm = "relay.wasm"
on = { role = "site" }

[component.echo]
wasm = "echo.wasm"
on = { role = "office" }
limits = { reuse = 1000 }

[[link]]
from = "relay"
contract = "wattle:bench/echo"
to = "echo"
"#;

/// A node in its place. It is killed on drop, since a graceful stop would wait for the line.
pub(super) struct Host {
    pub(super) name: String,
    pub(super) node: Node,
    pub(super) place: Place,
}

impl Host {
    /// Starts a node in a new place, without joining any other.
    pub(super) async fn first(site: &Site, network: &mut Network, flags: &[&str]) -> Result<Self> {
        Self::start(site, "office", network.place(), flags).await
    }

    /// Starts a node in `place` that joins this one.
    pub(super) async fn add(
        &self,
        site: &Site,
        name: &str,
        place: Place,
        flags: &[&str],
    ) -> Result<Self> {
        let join = self.place.join_address();
        Self::start(site, name, place, &[flags, &["--join", &join]].concat()).await
    }

    /// A text field of `other` in this node's list of nodes.
    pub(super) async fn field(&self, other: &Self, field: &str) -> Result<String> {
        let nodes = self.nodes().await?;
        let is_it =
            |node: &&Value| node.pointer("/labels/role").is_some_and(|it| *it == other.name);
        let found = nodes.iter().find(is_it).and_then(|node| node.get(field)?.as_str());
        let found =
            found.with_context(|| format!("{} lists no {field} of {}", self.name, other.name));
        found.map(Into::into)
    }

    /// Checks that this node lists `other` with `status`.
    pub(super) async fn lists(&self, other: &Self, status: &str) -> Result<()> {
        let found = self.field(other, "standing").await?;
        ensure!(found == status, "{} lists {} as {found}", self.name, other.name);
        Ok(())
    }

    /// The number of nodes that this one lists as alive, including itself.
    pub(super) async fn count_alive(&self) -> Result<usize> {
        let is_alive = |node: &&Value| node.get("standing").is_some_and(|it| *it == "alive");
        Ok(self.nodes().await?.iter().filter(is_alive).count())
    }

    async fn nodes(&self) -> Result<Vec<Value>> {
        let reply = self.node.get("/v1/nodes").await?;
        reply.get("nodes").and_then(Value::as_array).cloned().context("no list of nodes")
    }

    async fn start(site: &Site, name: &str, place: Place, flags: &[&str]) -> Result<Self> {
        Ok(Self { node: site.start_in(name, &place, flags).await?, name: name.into(), place })
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        // An error means that it has ended already.
        let _ = self.node.kill();
    }
}

/// Retries `attempt` for up to `limit`, and returns the seconds until it succeeded.
pub(super) async fn seconds_until(
    limit: Duration,
    mut attempt: impl AsyncFnMut() -> Result<()>,
) -> Result<f64> {
    let begun = Instant::now();
    while let Err(error) = attempt().await {
        if begun.elapsed() > limit {
            return Err(error.context(format!("waited for {} s", limit.as_secs())));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(begun.elapsed().as_secs_f64())
}
