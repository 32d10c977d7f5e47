//! Waiting until the stores of an app serve: each has its home, or all the replicas for which nodes exist.

use std::collections::BTreeSet;
use std::time::Instant;

use anyhow::Result;
use wattle_contracts::id::LabelSelector;
use wattle_contracts::record::StoreInstance;
use wattle_mesh_core::routing::carries;
use wattle_node_api::{
    AppInfo, Client, DeclaredStore, NodeInfo, NodesReply, ProviderInfo, ReplicaRole,
    SiteUpdateState,
};

use super::{MAX_START_TIMEOUT, NotRunning, POLL_INTERVAL, START_TIMEOUT, is_alive};
use crate::output::{selector, shown};
use crate::store::{declared_stores, find_store};
use crate::transfers::Arrivals;

/// Maximum number of stores that get a note each.
const MAX_NOTES: usize = 5;

/// Fails if a store that all sites share has no data, and no node that could take it.
pub(super) fn check_nodes(app: &AppInfo, nodes: &[NodeInfo]) -> Result<(), NotRunning> {
    let shared = app.providers.iter().filter(|one| one.is_store && one.per.is_none());
    for store in shared.filter(|one| one.home.is_none() && one.replicas.is_empty()) {
        if !nodes.iter().any(|node| is_alive(node) && carries(&node.labels, &store.on)) {
            return Err(NotRunning::NoHome { id: store.id.clone(), on: selector(&store.on) });
        }
    }
    Ok(())
}

/// Waits for the stores of `app` at the sites that have a live node with the labels `only`, at most `until` the
/// operator's limit. Returns notes about those that serve with a problem.
pub(super) async fn until_serving(
    client: &Client,
    app: &AppInfo,
    (nodes, only): (&mut Vec<NodeInfo>, &LabelSelector),
    until: Option<Instant>,
    arrivals: &Arrivals,
) -> Result<Vec<String>> {
    if app.providers.iter().all(|one| !one.is_store) {
        return Ok(Vec::new());
    }

    let begun = Instant::now();
    drop_waiting_sites(app, nodes);
    let had_nodes = check_nodes(app, nodes).is_ok();
    let mut awaited = BTreeSet::new();
    let mut all = loop {
        let all = declared_stores(client, &[("app", app.name.as_str())]).await?;
        let Some(instance) = unlisted(&all, app, (nodes, only)) else { break all };
        if Instant::now() >= until.unwrap_or(begun + START_TIMEOUT) {
            let why = shown(&format!("no node has begun to elect the home of {instance}"));
            return Err(NotRunning::StoreNotReady { app: app.name.clone(), why }.into());
        }
        tokio::time::sleep(POLL_INTERVAL * 2).await;
        // A site that goes dark meanwhile must not fail the command.
        let reply: NodesReply = client.get("/v1/nodes").await?;
        *nodes = reply.nodes;
        drop_waiting_sites(app, nodes);
        awaited.insert(instance);
        // The loss of the last node for a store that all sites share must fail it.
        if had_nodes {
            check_nodes(app, nodes)?;
        }
    };

    let has_contact = |store: &DeclaredStore| {
        let Some(spec) = app.providers.iter().find(|one| one.id == store.instance.store) else {
            return false;
        };
        let is_at_site = |node: &&NodeInfo| {
            store.per.is_none()
                || (store.instance.site.as_ref().is_some_and(|site| site.contains(&node.labels))
                    && carries(&node.labels, only))
        };
        (store.per.is_none() && !spec.replicas.is_empty())
            || nodes
                .iter()
                .filter(is_at_site)
                .any(|node| is_alive(node) && carries(&node.labels, &spec.on))
    };
    all.retain(has_contact);
    let mut notes: Vec<String> = awaited
        .iter()
        .filter(|instance| all.iter().all(|one| one.instance != **instance))
        .map(|instance| {
            shown(&format!("{instance} may have no home yet: its site is without contact"))
        })
        .collect();

    'stores: for mut store in all {
        while !serves(&store) {
            let mut members = store.replication.iter().flat_map(|set| &set.members);
            let is_copying = members.any(|one| one.reachable && one.role == ReplicaRole::Learner);
            let timeout = if is_copying { MAX_START_TIMEOUT } else { START_TIMEOUT };
            let since = arrivals.of_store(&store.instance.store).map_or(begun, |at| at.max(begun));
            if Instant::now() >= until.unwrap_or(since + timeout) {
                let late = || {
                    format!(
                        "the replicas of {} have not moved to nodes that its `on` selects",
                        store.instance
                    )
                };
                let why = shown(&store.problem.clone().unwrap_or_else(late));
                return Err(NotRunning::StoreNotReady { app: app.name.clone(), why }.into());
            }
            tokio::time::sleep(POLL_INTERVAL * 2).await;
            let is_replicated =
                |one: &ProviderInfo| one.id == store.instance.store && one.replication.is_some();
            store = match find_store(client, &store.instance).await? {
                Some(found) => found,
                // Wattle 0.3 has declared it without replicas, and it has returned to its home.
                None if store.replication.is_some() && !app.providers.iter().any(is_replicated) => {
                    continue 'stores;
                }
                None => return Err(NotRunning::Removed(app.name.clone()).into()),
            };
        }
        if is_outside_on(&store, app, nodes) {
            notes.push(shown(&format!(
                "{} stays where it is until a live node has the labels of its `on`",
                store.instance
            )));
        }
        // The node's reply to the declaration has named the nodes that are missing.
        let mut members = store.replication.iter().flat_map(|set| &set.members);
        if members.any(|one| !one.reachable || one.problem.is_some()) {
            notes.extend(store.problem.as_deref().map(shown));
        }
    }
    if notes.len() > MAX_NOTES {
        let more = notes.split_off(MAX_NOTES).len();
        notes.push(format!("{more} more stores need attention; see: wattle store ls {}", app.name));
    }
    Ok(notes)
}

/// Removes the nodes of the sites that lack a value. They keep their version, and so create none of the new stores.
fn drop_waiting_sites(app: &AppInfo, nodes: &mut Vec<NodeInfo>) {
    let Some(all) = app.update.as_ref().and_then(|update| update.sites.as_ref()) else { return };
    let waiting = all.sites.iter().filter(|site| site.state == SiteUpdateState::LacksValues);
    let waiting: BTreeSet<&String> = waiting.filter_map(|site| site.name.as_ref()).collect();
    nodes.retain(|node| node.labels.get(&all.label).is_none_or(|site| !waiting.contains(site)));
}

/// An unreplicated store that is not `listed` for a site with a live node. Unless an invitation names a site, it is listed
/// only once one of its nodes has joined the election.
fn unlisted(
    listed: &[DeclaredStore],
    app: &AppInfo,
    (nodes, only): (&[NodeInfo], &LabelSelector),
) -> Option<StoreInstance> {
    let known: BTreeSet<&StoreInstance> = listed.iter().map(|one| &one.instance).collect();
    app.providers.iter().filter(|spec| spec.replication.is_none()).find_map(|spec| {
        let per = listed.iter().find(|one| one.instance.store == spec.id)?.per.as_deref()?;
        nodes
            .iter()
            .filter(|node| {
                is_alive(node) && carries(&node.labels, only) && carries(&node.labels, &spec.on)
            })
            .filter_map(|node| StoreInstance::of(spec.id.clone(), Some(per), &node.labels))
            .find(|instance| !known.contains(instance))
    })
}

/// Whether all replicas of a store with a leader are on nodes that lack its labels.
fn is_outside_on(store: &DeclaredStore, app: &AppInfo, nodes: &[NodeInfo]) -> bool {
    let spec = app.providers.iter().find(|one| one.id == store.instance.store);
    let Some((spec, set)) = spec.zip(store.replication.as_ref()) else { return false };

    let mut replicas = set.members.iter().filter(|one| one.role != ReplicaRole::Tiebreaker);
    set.leader.is_some()
        && replicas.all(|one| {
            nodes.iter().any(|node| node.id == one.node && !carries(&node.labels, &spec.on))
        })
}

fn serves(store: &DeclaredStore) -> bool {
    store.replication.as_ref().map_or(!store.homes.is_empty(), |set| set.settled)
}
