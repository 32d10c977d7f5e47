//! The details on the page of a site. Most need a question over its line, so only that page asks for them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use serde::Serialize;
use wattle_contracts::id::NodeId;
use wattle_contracts::record::StoreSite;
use wattle_node_api::{
    AppsReply, DeclaredStore, MACHINE_QUESTION, MachineResources, NodesReply, ProviderInfo,
};

use crate::NodeArgs;
use crate::questions::{Asker, status_target};
use crate::store::history::FoundFollowers;
use crate::store::query_string;

/// Timeout for the machines to report their resources.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// A store that has data at the site.
#[derive(Serialize)]
pub(super) struct SiteStore {
    #[serde(flatten)]
    store: DeclaredStore,
    /// The answers of the nodes that keep its history; `None` if it declares none.
    history: Option<FoundFollowers>,
}

/// The resources of those machines of `site` that answer.
pub(super) async fn resources(
    args: &NodeArgs,
    site: &StoreSite,
) -> Result<BTreeMap<NodeId, MachineResources>> {
    let client = args.client()?;
    let nodes: NodesReply = client.get("/v1/nodes").await?;
    let apps: AppsReply = client.get("/v1/apps").await?;
    let asker = Asker::new(args, &nodes)?;

    let about = status_target(&apps)?;
    let ask = |node| asker.question(node, &about, MACHINE_QUESTION, &());
    let questions = machines(&nodes, site).into_iter().map(ask).collect::<Result<_, _>>()?;
    Ok(asker.gather(questions, ANSWER_TIMEOUT).await.lines.into_iter().collect())
}

/// The stores of `site`, and the shared ones that have their home or a replica there.
pub(super) async fn stores(args: &NodeArgs, site: &StoreSite) -> Result<Vec<SiteStore>> {
    let client = args.client()?;
    let nodes: NodesReply = client.get("/v1/nodes").await?;
    let apps: AppsReply = client.get("/v1/apps").await?;
    let asker = Asker::new(args, &nodes)?;

    let machines = machines(&nodes, site);
    let is_there = |store: &&ProviderInfo| match &store.per {
        Some(label) => *label == site.label && (store.is_store || store.replication.is_some()),
        None => store.home.iter().chain(&store.replicas).any(|node| machines.contains(node)),
    };
    let providers = apps.apps.iter().flat_map(|app| &app.providers).filter(is_there);
    let queries: Vec<_> = providers.map(|store| describe(&asker, &nodes, store, site)).collect();
    Ok(try_join_all(queries).await?.into_iter().flatten().collect())
}

/// The texts by which an entry of the audit log is about `site`: its machines, and the ends of its records' keys.
pub(super) fn audit_marks(nodes: &NodesReply, site: &StoreSite) -> Vec<String> {
    let machines = machines(nodes, site).into_iter().map(|node| node.to_string());
    machines.chain([format!("/{}\"", site.value), format!("\"{}\"", site.value)]).collect()
}

fn machines(nodes: &NodesReply, site: &StoreSite) -> BTreeSet<NodeId> {
    nodes.nodes.iter().filter(|node| site.contains(&node.labels)).map(|node| node.id).collect()
}

/// `None` if `site` has no instance of a store with `per`.
async fn describe(
    asker: &Asker,
    nodes: &NodesReply,
    provider: &ProviderInfo,
    site: &StoreSite,
) -> Result<Option<SiteStore>> {
    let id = provider.id.to_string();
    let label = site.to_string();
    let query = query_string(&[("store", id.as_str()), ("site", label.as_str()), ("all", "true")]);
    let listed: Vec<DeclaredStore> = asker.client().get(&format!("/v1/stores?{query}")).await?;

    let own = provider.per.is_some().then_some(site);
    let Some(store) = listed.into_iter().find(|one| one.instance.site.as_ref() == own) else {
        // A node before 0.4 leaves out the stores whose declaration names their home.
        ensure!(own.is_some(), "the node does not list the store {id}; see: wattle store ls");
        return Ok(None);
    };
    let history = FoundFollowers::histories(asker, nodes, &store.instance).await?;
    Ok(Some(SiteStore { store, history }))
}
