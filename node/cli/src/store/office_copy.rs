//! The office's read-only copies of a site's stores: its tiebreakers, and those that bundles bring.

use std::collections::BTreeSet;

use anyhow::{Result, bail};
use futures::TryStreamExt as _;
use futures::future::join_all;
use serde_json::{Value, json};
use wattle_contracts::id::{CellName, ComponentId, Labels, NodeId};
use wattle_contracts::record::{ProviderSpec, StoreSite};
use wattle_mesh_core::routing::carries;
use wattle_mesh_core::stores::newest_copy;
use wattle_node_api::{
    ClientError, MemberStatus, NodesReply, OFFICE_COPIES_QUESTION, OfficeCopy, ReplicaSet,
};
use wattle_node_local::timestamp;

use super::history::keepers;
use super::is_there;
use crate::output::shown;
use crate::questions::Asker;
use crate::site::{declared_app, listed};
use crate::status::sites::ago;

/// The live nodes of the connected node's cell, which has the copies if it is an office.
pub(super) fn holders(nodes: &NodesReply) -> impl Iterator<Item = NodeId> {
    let own = nodes.nodes.iter().find(|node| node.is_self).map(|node| &node.cell);
    let near = nodes.nodes.iter().filter(move |node| Some(&node.cell) == own);
    near.filter(|node| node.is_self || node.status == MemberStatus::Alive).map(|node| node.id)
}

/// Whether `site` selects `copy`: as the site of its store, or as the cell that it is from.
pub(super) fn is_of(copy: &OfficeCopy, site: Option<&StoreSite>) -> bool {
    let is_cell =
        |site: &StoreSite| site.label == CellName::LABEL && site.value == copy.cell.as_str();
    copy.instance.site.as_ref() == site || (copy.is_carried() && site.is_some_and(is_cell))
}

/// The copies of one store that nodes have reported.
pub(crate) struct FoundCopies {
    /// The copies, each with its node.
    pub(crate) copies: Vec<(NodeId, OfficeCopy)>,
    /// The error of a node that has not responded.
    pub(crate) failure: Option<ClientError>,
}

impl FoundCopies {
    /// Asks the office, and the members of its replica `set`, for their copies of `store` at `site`.
    pub(crate) async fn ask(
        asker: &Asker,
        nodes: &NodesReply,
        (store, site): (&ComponentId, Option<&StoreSite>),
        set: Option<&ReplicaSet>,
    ) -> Self {
        let mut found = Self::ask_for_all_sites(asker, nodes, store, set.as_slice()).await;
        found.copies.retain(|(_, copy)| is_of(copy, site));
        found
    }

    /// The same for the copies of all sites, with the members of these replica `sets`.
    pub(crate) async fn ask_for_all_sites(
        asker: &Asker,
        nodes: &NodesReply,
        store: &ComponentId,
        sets: &[&ReplicaSet],
    ) -> Self {
        let app = declared_app(asker.client(), store).await.ok().flatten();
        let spec = app.as_ref().and_then(|app| app.providers.get(&store.name));
        let mut offices: BTreeSet<NodeId> = holders(nodes).collect();
        offices.extend(keepers(spec, nodes).into_iter().filter(|node| is_there(nodes, *node)));

        let members = sets.iter().flat_map(|set| &set.members).filter(|one| one.reachable);
        let mut asked = offices.clone();
        asked.extend(members.map(|one| one.node));

        let answers = asked.into_iter().map(async |node| {
            let lines =
                asker.ask::<OfficeCopy, _>(node, store, OFFICE_COPIES_QUESTION, &()).await?;
            lines.map_ok(move |copy| (node, copy)).try_collect::<Vec<_>>().await
        });

        let mut found = Self { copies: Vec::new(), failure: None };
        for answer in join_all(answers).await {
            match answer {
                Ok(all) => found.copies.extend(all),
                Err(error) => found.failure = Some(error),
            }
        }

        found.copies.retain(|(node, copy)| {
            let member = nodes.nodes.iter().find(|it| it.id == *node);
            offices.contains(node) || member.is_some_and(|it| may_have(&it.labels, copy, spec))
        });
        found
    }

    /// The newest copy, with its node. Fails if the copies are of different sites.
    pub(crate) fn newest(&self) -> Result<Option<(NodeId, OfficeCopy)>> {
        let copies = || self.copies.iter().map(|(_, copy)| copy);
        let instances: BTreeSet<_> = copies().map(|copy| &copy.instance).collect();
        let senders: BTreeSet<_> =
            copies().filter(|it| it.is_carried()).map(|it| &it.cell).collect();
        if let Some(instance) = instances.first().filter(|_| instances.len().max(senders.len()) > 1)
        {
            let cells: BTreeSet<&str> = copies().map(|copy| copy.cell.as_str()).collect();
            bail!(
                "several copies of `{}` fit, from {}: choose one with --site NAME or --site LABEL=VALUE",
                instance.store,
                listed(cells.into_iter())
            );
        }
        Ok(newest_copy(&self.copies, |(_, copy)| copy.age()).cloned())
    }
}

/// Whether a replica's node with `labels` is believed to have `copy`. Only a tiebreaker has those of other sites.
fn may_have(labels: &Labels, copy: &OfficeCopy, spec: Option<&ProviderSpec>) -> bool {
    let tiebreaker = spec.and_then(|spec| spec.replication.as_ref()?.tiebreaker.as_ref());
    let is_own = match &copy.instance.site {
        Some(site) => site.contains(labels) && !copy.is_carried(),
        None => spec.is_none_or(|spec| spec.per.is_none()),
    };
    is_own || tiebreaker.is_some_and(|on| carries(labels, on))
}

/// The origin and the age of `copy`, whose site `nodes` names.
pub(crate) fn origin(copy: &OfficeCopy, nodes: &NodesReply) -> String {
    let site = shown(nodes.site_title(&copy.cell));
    format!("read-only copy from {site}, taken {}", ago(copy.taken_ms, timestamp::now().0))
}

/// Adds the origin and the age of the `copy` that has answered, if one has, to a command's JSON `outcome`.
pub(crate) fn marked(mut outcome: Value, copy: Option<&OfficeCopy>) -> Value {
    if let Some((keys, copy)) = outcome.as_object_mut().zip(copy) {
        let age = timestamp::now().0.saturating_sub(copy.taken_ms);
        let mark = json!({ "cell": copy.cell, "taken_ms": copy.taken_ms, "age_ms": age });
        keys.insert("office_copy".into(), mark);
    }
    outcome
}
