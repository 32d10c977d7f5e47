//! `wattle store assign`.

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use futures::TryStreamExt as _;
use serde_json::json;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::StoreInstance;
use wattle_node_api::{AssignStatus, AssignStore, Names, NodesReply, StoreState};

use super::ls::{Row, stored};
use super::sites::{await_home, declared_stores, named};
use super::{bytes, find_node, is_there};
use crate::NodeArgs;
use crate::deploy::{confirm, is_interactive};
use crate::output::{print_outcome, shown};
use crate::questions::Asker;
use crate::site::SiteArgs;

#[derive(Args)]
pub(crate) struct Assign {
    /// The store.
    #[arg(value_name = "APP/STORE")]
    store: ComponentId,
    /// The home at its own site: a node's name or id, or the first or last characters of the id.
    #[arg(long, value_name = "NODE")]
    to: String,
    /// Don't ask for confirmation.
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    site: SiteArgs,
    #[command(flatten)]
    node: NodeArgs,
}

impl Assign {
    pub(super) async fn run(self) -> Result<()> {
        let (client, store) = (self.node.client()?, &self.store);
        let nodes: NodesReply = client.get("/v1/nodes").await?;
        let (to, names) = (find_node(&nodes, &self.to)?, nodes.names());
        // A node that has just been relabelled may still be listed at its former site. It checks the site itself.
        let mut labels = to.labels.clone();
        labels.extend(named(&self.site).map(|site| (site.label, site.value)));
        let all = declared_stores(&client, &[("store", &store.to_string())]).await?;
        let per = all.first().map(|one| one.per.as_deref()).with_context(|| {
            format!(
                "`{store}` is not a declared store with an elected home; to move it: wattle store mv; to start it empty: \
                 wattle app apply --new-stores"
            )
        })?;
        let instance = StoreInstance::of(store.clone(), per, &labels).with_context(|| {
            format!(
                "node {} lacks the label `{}`",
                names.short(to.id),
                shown(per.unwrap_or_default())
            )
        })?;
        let homes = all.iter().filter(|one| one.instance == instance).flat_map(|one| &one.homes);
        let (same, former): (Vec<NodeId>, Vec<NodeId>) = homes.partition(|home| **home == to.id);
        if let Some(away) = former.iter().find(|home| !is_there(&nodes, **home)) {
            bail!(
                "node {} is a home of {instance}, and may come back with the data, so nothing was \
                 changed. If it is gone for good (see: wattle help dead-machine), restore its \
                 backup (wattle node restore), or else give up its data: wattle access revoke \
                 {away}",
                names.short(*away)
            );
        }
        let asker = Asker::new(&self.node, &nodes)?;
        let ask = async |node: NodeId, is_dry_run| {
            let request = AssignStore { site: instance.site.clone(), to: to.id, is_dry_run };
            send(&asker, node, store, &request, &names).await
        };
        ask(to.id, true).await?;
        if !self.yes && (same.is_empty() || !former.is_empty()) {
            let (rows, failed) =
                stored(&self.node, &nodes, Some(&store.app), |id| id == to.id).await?;
            ensure!(
                failed.is_empty(),
                "node {} did not list its stores; try again",
                names.short(to.id)
            );
            let row = rows.iter().find(|row| row.store == *store);
            let effect = shown(&effect(&instance, (to.id, row), &former, &names));
            ensure!(is_interactive(), "{effect}; confirm with --yes");
            eprintln!("{effect}.");
            confirm()?;
        }
        // The others resign first, so that an interruption never leaves one more home.
        for node in former.iter().chain([&to.id]) {
            ask(*node, false).await?;
        }
        await_home(&client, &instance, to.id).await;

        let outcome =
            json!({ "store": store, "site": instance.site, "home": to.id, "former_homes": former });
        let text = shown(&format!("node {} is the home of {instance}", names.short(to.id)));
        print_outcome(self.node.json, &outcome, &format!("{text}\n"))
    }
}

/// Makes `node`, which has just received a backup of `instance`, its home.
pub(super) async fn assign_restored(
    args: &NodeArgs,
    instance: &StoreInstance,
    node: NodeId,
) -> Result<()> {
    let client = args.client()?;
    let nodes: NodesReply = client.get("/v1/nodes").await?;
    let request = AssignStore { site: instance.site.clone(), to: node, is_dry_run: false };
    send(&Asker::new(args, &nodes)?, node, &instance.store, &request, &nodes.names()).await?;
    await_home(&client, instance, node).await;
    Ok(())
}

/// Has `node` take its part in an assignment.
async fn send(
    asker: &Asker,
    node: NodeId,
    store: &ComponentId,
    request: &AssignStore,
    names: &Names,
) -> Result<()> {
    let lines = asker.ask::<AssignStatus, _>(node, store, "assign-store", request).await?;
    match lines.try_collect::<Vec<_>>().await?.pop() {
        Some(AssignStatus::Done) => Ok(()),
        Some(AssignStatus::Failed { why }) => bail!("node {}: {}", names.short(node), shown(&why)),
        None => bail!("node {} stopped responding; run the same command again", names.short(node)),
    }
}

/// The consequences of making `to`, whose data of the store is in `row`, the home instead of the `former` ones.
fn effect(
    instance: &StoreInstance,
    (to, row): (NodeId, Option<&Row>),
    former: &[NodeId],
    names: &Names,
) -> String {
    let mut text = format!("this makes node {} the home of {instance}, ", names.short(to));
    match row.filter(|row| row.bytes != Some(0)) {
        None => text.push_str("which starts empty"),
        Some(row) => {
            let (entries, size) = (row.entries.unwrap_or(0), bytes(row.bytes.unwrap_or(0)));
            text.push_str(&format!("with the {entries} entries ({size}) that it has"));
            let other = row
                .site
                .as_ref()
                .filter(|_| row.state == StoreState::Home && row.site != instance.site);
            text.extend(other.map(|site| format!(" of {site}, which then loses them")));
        }
    }
    text.extend(former.iter().map(|node| {
        format!("; the data on node {} stays there as an unused copy", names.short(*node))
    }));
    text
}
