//! The stores that a revocation affects.

use std::collections::BTreeMap;

use anyhow::Result;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::{ProviderSpec, StoreInstance};
use wattle_mesh_core::deployment::StoreStatus;
use wattle_node_api::{
    AppsReply, Client, HOME_IS_GONE, NodesReply, ReplicaInfo, ReplicaSet, StoreMode,
};

use crate::deploy::{confirm, is_interactive};
use crate::output::shown;
use crate::site::declared_app;
use crate::store::declared_stores;

/// The declared stores of which a node has data.
pub(crate) struct Holdings {
    /// The node, for messages.
    name: String,
    /// The stores without any other copy, each with whether its home is elected.
    only_copies: Vec<(ComponentId, bool)>,
    /// The replicated stores that have other copies, each with whether those serve without the node.
    replicas: Vec<(StoreInstance, bool)>,
    /// Those of both kinds of which the office keeps a copy, each with the command that continues from it.
    rebuilds: BTreeMap<ComponentId, String>,
}

impl Holdings {
    pub(crate) async fn of(client: &Client, node: NodeId) -> Result<Self> {
        let (apps, nodes): (AppsReply, NodesReply) =
            (client.get("/v1/apps").await?, client.get("/v1/nodes").await?);
        let (mut only_copies, mut replicas) = (Vec::new(), Vec::new());
        let mut rebuilds = BTreeMap::new();
        let labels = nodes.nodes.iter().find(|one| one.id == node).map(|one| &one.labels);
        for one in declared_stores(client, &[("node", &node.to_string())]).await? {
            let store = &one.instance.store;
            if let Some(command) = one.instance.rebuild_command()
                && (one.homes.contains(&node)
                    || labels.is_some_and(|it| one.instance.is_used_by(it)))
                && let Some(app) = declared_app(client, store).await?
                && app.providers.get(&store.name).is_some_and(ProviderSpec::keeps_office_copy)
            {
                rebuilds.insert(store.clone(), command);
            }

            match one.replication {
                Some(set) if set.members.iter().all(|member| member.node != node) => {}
                Some(set) if set.members.len() > 1 => {
                    replicas.push((one.instance, serves_without(&set, node)));
                }
                None if !one.homes.contains(&node) => {}
                _ => only_copies
                    .push((one.instance.store, one.per.is_some() || !one.homes.is_empty())),
            }
        }
        for store in apps.apps.iter().flat_map(|app| &app.providers) {
            if store.home == Some(node) && only_copies.iter().all(|(id, _)| *id != store.id) {
                only_copies.push((store.id.clone(), false));
            }
        }
        Ok(Self { name: shown(&nodes.names().short(node)), only_copies, replicas, rebuilds })
    }

    /// A store of which the node has the only copy.
    pub(crate) fn only_copy(&self) -> Option<&ComponentId> {
        self.only_copies.first().map(|(store, _)| store)
    }

    /// The replicated stores that have other copies, each with whether those are known to serve without the node.
    pub(crate) fn replicas(&self) -> &[(StoreInstance, bool)] {
        &self.replicas
    }

    /// Whether the node has data of `store`, at any site.
    pub(super) fn includes(&self, store: &ComponentId) -> bool {
        self.only_copies.iter().any(|(id, _)| id == store)
            || self.replicas.iter().any(|(instance, _)| instance.store == *store)
    }

    /// Each store, with the node's part in it.
    pub(super) fn descriptions(&self) -> Vec<String> {
        let only = self.only_copies.iter().map(|(store, _)| format!("{store}: the only copy"));
        only.chain(
            self.replicas.iter().map(|(instance, _)| {
                format!("{}{}: a replica", instance.store, instance.site_flag())
            }),
        )
        .collect()
    }

    /// The reason not to revoke the node while it runs, with the remedy.
    pub(super) fn objection(&self) -> Option<String> {
        if let Some((first, _)) = self.only_copies.first() {
            return Some(format!(
                "{} and is running, so nothing was revoked: move them first (wattle store mv {first} --to NODE), or give \
                 up the data with --abandon-stores",
                self.warning()
            ));
        }
        let (store, _) = self.replicas.iter().find(|(_, goes_on)| !goes_on)?;
        Some(format!(
            "{store} has no quorum without node {}, which is running, so nothing was revoked: first move its replica \
             (change `on`, or the node's labels) or lower `replicas`, or accept the outage with --abandon-stores",
            self.name
        ))
    }

    /// Asks an operator at a terminal before the only copy of a store is given up.
    pub(super) fn confirm_loss(&self) -> Result<()> {
        if self.only_copies.is_empty() || !is_interactive() {
            return Ok(());
        }
        eprintln!(
            "{}, and neither it nor its backup can come back once it is revoked.",
            self.warning()
        );
        confirm()
    }

    /// The effect of the revocation on each store.
    pub(super) fn notes(&self) -> Vec<String> {
        let lost = self.only_copies.iter().map(|(store, is_elected)| {
            if let Some(command) = self.rebuilds.get(store) {
                format!("store `{store}`: its home was revoked; to continue from the office's copy: {command}")
            } else if *is_elected {
                format!(
                    "store `{store}`: its home was revoked (see: wattle help store-without-home); \
                     to continue with an empty store: wattle store assign {store} --to NODE"
                )
            } else {
                format!("store `{store}`: {HOME_IS_GONE}; see: wattle help store-without-home")
            }
        });
        lost.chain(self.replica_notes()).collect()
    }

    /// The effect on each store of a replacement that has not happened yet.
    pub(super) fn forecast(&self) -> Vec<String> {
        let lost = (!self.only_copies.is_empty()).then(|| {
            format!("{}, which is lost once the node is replaced; to keep it, restore the node's backup instead (wattle node restore)", self.warning())
        });
        lost.into_iter().chain(self.replica_notes()).collect()
    }

    fn replica_notes(&self) -> impl Iterator<Item = String> {
        self.replicas.iter().map(|(instance, goes_on)| {
            if *goes_on {
                format!("store {instance} continues, and replaces this replica once a node with its labels is free")
            } else {
                let rebuild = self.rebuilds.get(&instance.store);
                let rebuild = rebuild.map(|command| format!("; if its site has lost all its machines (see: wattle help lost-site): {command}"));
                format!(
                    "store {instance} has no quorum (see: wattle help no-quorum); start its other \
                     nodes, or continue without them: {}{}",
                    instance.take_over_command(),
                    rebuild.unwrap_or_default()
                )
            }
        })
    }

    fn warning(&self) -> String {
        let stores: Vec<String> = self.only_copies.iter().map(|(id, _)| id.to_string()).collect();
        format!("node {} has the only copy of {}", self.name, stores.join(", "))
    }
}

fn serves_without(set: &ReplicaSet, node: NodeId) -> bool {
    let works = |one: &ReplicaInfo| one.reachable && one.role.works();
    match set.mode {
        StoreMode::EachSide => set.members.iter().any(|one| one.node != node && works(one)),
        StoreMode::Majority => {
            let voters = set.members.iter().filter(|one| one.voter);
            StoreStatus::of_working(voters.map(|one| (one.node, works(one)))).can_spare(node)
        }
        StoreMode::Other(_) => false,
    }
}
