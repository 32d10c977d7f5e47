//! `wattle bundle offline` and `wattle bundle online`.

use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use http::Method;
use wattle_contracts::id::CellName;
use wattle_contracts::record::{OfflineSite, RecordBody, SiteLine};
use wattle_contracts::wire::RELEASE_0_4;
use wattle_mesh_net::JoinTarget;
use wattle_node_api::signing::Asked;
use wattle_node_api::{BundlesReply, ChangeReply, Client, NodesReply};

use super::sites::Sites;
use crate::output::changed;
use crate::site::NamedSite;
use crate::{NodeArgs, units};

/// Declare that a site has no network, or not always, or change its settings.
///
/// It is then not dialled, is not shown as failing, and exchanges bundles with one connected site. Without --dial, it
/// dials nobody.
#[derive(Args)]
pub(crate) struct Offline {
    /// The site that has no network. It need not exist yet.
    #[arg(value_name = "SITE")]
    site: NamedSite,
    /// The longest expected time between two bundles or connections, such as 30d. `wattle status` warns after it.
    #[arg(long, value_name = "TIME", value_parser = units::lifetime)]
    expect: Option<Duration>,
    /// The connected site that exchanges bundles with it. Default: the site of this node.
    #[arg(long, value_name = "SITE")]
    via: Option<NamedSite>,
    /// Let it dial the office and use a line whenever it has one, as a ship does in port.
    #[arg(long)]
    dial: bool,
    /// With --dial: an address to dial, beside those that the office announces: HOST:PORT or a multiaddress. Repeatable.
    #[arg(long, value_name = "ADDRESS", requires = "dial")]
    join: Vec<JoinTarget>,
    /// Undo --dial, so that the site sends no packet.
    #[arg(long, conflicts_with = "dial")]
    silent: bool,
    #[command(flatten)]
    node: NodeArgs,
}

/// Declare that a site has a network, and may use bundles while that is down.
#[derive(Args)]
pub(crate) struct Online {
    /// The site: an offline one that has a network again, or a connected one that needs a stick.
    #[arg(value_name = "SITE")]
    site: NamedSite,
    /// An address for it to dial, beside those that the office announces: HOST:PORT or a multiaddress. Repeatable.
    #[arg(long, value_name = "ADDRESS")]
    join: Vec<JoinTarget>,
    #[command(flatten)]
    node: NodeArgs,
}

/// The declarations that a node knows, and its own site.
pub(super) struct Declarations {
    nodes: NodesReply,
    bundles: BundlesReply,
}

impl Offline {
    pub(super) async fn run(self) -> Result<()> {
        let client = self.node.client()?;
        let sites = Sites::fetch(&client).await;
        let declarations = Declarations::fetch(&client).await?;
        let via = self.via.as_ref().map(|via| sites.find(via)).transpose()?;
        let cell = sites.find_or_add(&client, &self.site).await?;

        let mut site = declarations.of(&cell);
        site.via = via.unwrap_or(site.via);
        site.expect_seconds = self.expect.map(|time| time.as_secs()).or(site.expect_seconds);
        if self.dial {
            declarations.set_line(&mut site, SiteLine::Sometimes, &self.join)?;
        } else if self.silent || site.is_online() {
            site.line = SiteLine::Never;
            site.addresses.clear();
        }

        let reply = declare(&client, &cell, &site).await?;
        report(&client, reply, (&cell, "offline:"), self.node.json).await
    }
}

impl Online {
    pub(super) async fn run(self) -> Result<()> {
        let client = self.node.client()?;
        let cell = Sites::fetch(&client).await.find(&self.site)?;
        let declarations = Declarations::fetch(&client).await?;

        let reply = if declarations.knows_lines() || !self.join.is_empty() {
            let mut site = declarations.of(&cell);
            declarations.set_line(&mut site, SiteLine::Always, &self.join)?;
            declare(&client, &cell, &site).await?
        } else {
            let asked = Asked::record(OfflineSite::key(&cell), RecordBody::Tombstone);
            client.declare(Method::DELETE, &path(&cell), &(), &asked).await?
        };
        report(&client, reply, (&cell, "online:"), self.node.json).await
    }
}

impl Declarations {
    pub(super) async fn fetch(client: &Client) -> Result<Self> {
        Ok(Self {
            nodes: client.get("/v1/nodes").await?,
            bundles: client.get("/v1/bundles").await?,
        })
    }

    /// The current declaration of `cell`, or a new one that exchanges bundles with the node's own cell.
    pub(super) fn of(&self, cell: &CellName) -> OfflineSite {
        let declared = self.nodes.offline_sites.get(cell).or(self.bundles.online_sites.get(cell));
        declared.cloned().unwrap_or_else(|| OfflineSite::new(self.bundles.cell.clone()))
    }

    /// Lets `site` dial. Its addresses stay, unless `join` has others.
    pub(super) fn set_line(
        &self,
        site: &mut OfflineSite,
        line: SiteLine,
        join: &[JoinTarget],
    ) -> Result<()> {
        ensure!(
            self.knows_lines(),
            "this node has not completed an upgrade to Wattle 0.4, and would keep the site silent, so \
             nothing was changed: upgrade it first, and wait for the end of its trial"
        );
        site.line = line;
        if !join.is_empty() {
            site.addresses = join.iter().map(ToString::to_string).collect();
        }
        Ok(())
    }

    fn knows_lines(&self) -> bool {
        let own = self.nodes.nodes.iter().find(|node| node.is_self);
        own.and_then(|node| node.reads).is_some_and(|reads| reads >= RELEASE_0_4)
    }
}

/// Replaces the declaration of `cell`. The operator signs, if the mesh has operators.
pub(super) async fn declare(
    client: &Client,
    cell: &CellName,
    site: &OfflineSite,
) -> Result<ChangeReply> {
    let asked = Asked::record(OfflineSite::key(cell), site.to_body());
    Ok(client.declare(Method::PUT, &path(cell), site, &asked).await?)
}

/// Prints the change of the site `cell` after `label`: by its name, or in JSON by its id.
async fn report(
    client: &Client,
    mut reply: ChangeReply,
    (cell, label): (&CellName, &str),
    is_json: bool,
) -> Result<()> {
    if !is_json {
        reply.changed = vec![Sites::fetch(client).await.name(cell).to_string()];
    }
    changed(&reply, label, is_json)
}

fn path(cell: &CellName) -> String {
    format!("/v1/offline-sites/{cell}")
}
