//! `wattle bundle offline` and `wattle bundle online`.

use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Args;
use http::Method;
use wattle_contracts::id::CellName;
use wattle_contracts::record::{OfflineSite, RecordBody};
use wattle_node_api::signing::Asked;
use wattle_node_api::{ChangeReply, Client, NodesReply};

use crate::output::changed;
use crate::{NodeArgs, units};

/// Declare that a site has no network, or change its settings.
///
/// It is then not dialled and dials nobody, is not shown as failing, and exchanges bundles with one connected site.
#[derive(Args)]
pub(crate) struct Offline {
    /// The site that has no network. It need not exist yet.
    #[arg(value_name = "SITE")]
    cell: CellName,
    /// The longest expected time between two bundles, such as 30d. `wattle status` warns after it.
    #[arg(long, value_name = "TIME", value_parser = units::lifetime)]
    expect: Option<Duration>,
    /// The connected site that exchanges bundles with it. Default: the site of this node.
    #[arg(long, value_name = "SITE")]
    via: Option<CellName>,
    #[command(flatten)]
    node: NodeArgs,
}

/// Declare that an offline site has a network again.
#[derive(Args)]
pub(crate) struct Online {
    /// The offline site that has a network again.
    #[arg(value_name = "SITE")]
    cell: CellName,
    #[command(flatten)]
    node: NodeArgs,
}

impl Offline {
    pub(super) async fn run(self) -> Result<()> {
        let client = self.node.client()?;
        let mut site = declared_or_new(&client, &self.cell).await?;
        site.via = self.via.unwrap_or(site.via);
        site.expect_seconds = self.expect.map(|time| time.as_secs()).or(site.expect_seconds);
        changed(&declare(&client, &self.cell, &site).await?, "offline:", self.node.json)
    }
}

impl Online {
    pub(super) async fn run(self) -> Result<()> {
        let asked = Asked::record(OfflineSite::key(&self.cell), RecordBody::Tombstone);
        let client = self.node.client()?;
        let reply = client.declare(Method::DELETE, &path(&self.cell), &(), &asked).await?;
        changed(&reply, "online:", self.node.json)
    }
}

/// The current declaration of `cell`, or a new one that exchanges bundles with the node's own cell.
pub(super) async fn declared_or_new(client: &Client, cell: &CellName) -> Result<OfflineSite> {
    let mut nodes: NodesReply = client.get("/v1/nodes").await?;
    if let Some(site) = nodes.offline_sites.remove(cell) {
        return Ok(site);
    }
    let own = nodes.nodes.into_iter().find(|node| node.is_self);
    Ok(OfflineSite::new(own.context("the node does not list itself")?.cell))
}

/// Declares `cell` offline, or replaces its settings. The operator signs, if the mesh has operators.
pub(super) async fn declare(
    client: &Client,
    cell: &CellName,
    site: &OfflineSite,
) -> Result<ChangeReply> {
    let asked = Asked::record(OfflineSite::key(cell), site.to_body());
    Ok(client.declare(Method::PUT, &path(cell), site, &asked).await?)
}

fn path(cell: &CellName) -> String {
    format!("/v1/offline-sites/{cell}")
}
