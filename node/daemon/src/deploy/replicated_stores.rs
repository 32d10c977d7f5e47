//! The changes of a replicated store that a declaration may make.

use std::collections::BTreeMap;

use futures::future::join_all;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::manifest::ManifestProvider;
use wattle_contracts::record::{ProviderSpec, ReplicationMode, VersionHealth};
use wattle_mesh_core::placement::{Candidate, replica_shortfalls};
use wattle_mesh_core::routing::carries;
use wattle_mesh_net::{Mesh, View};
use wattle_node_api::ApplyRequest;
use wattle_node_base::change_error::Notes;
use wattle_node_stores::admin::find_switched;

use super::Deployer;
use super::store_deletion::{is_deleted_since_declared, is_deletion_due, kept_declarations};
use super::stores::{HomeStatus, StoreChangeError};
use super::unverified::{is_new, is_new_app};

/// Maximum number of nodes that are asked for a replica of an undeclared store.
const MAX_ASKED: usize = 32;

/// The effect of a declaration's `per` on the replicas of a removed store.
enum PerChange {
    /// No replica has another `per`.
    Harmless,
    /// Some have, but this is the way back to the data of an earlier time.
    Returns,
    /// The store would start empty beside those with this `per`.
    Strands(Option<String>),
    /// Only members whose word counts for one site report such replicas. This is one of them, with its report.
    Reported(NodeId, Option<String>),
}

impl Deployer {
    /// Checks that the replication of `store` can change from `declared` to `wanted`, and returns notes about the nodes
    /// that it lacks.
    pub(super) async fn check_replication(
        &self,
        store: &ComponentId,
        (declared, wanted): (Option<&ProviderSpec>, &ManifestProvider),
    ) -> Result<Notes, StoreChangeError> {
        let next = wanted.replication.as_ref().map(|replication| replication.mode);
        let fixed = |setting| Err(StoreChangeError::Replicated { store: store.clone(), setting });
        match declared.map(|spec| (spec, spec.replication_mode(), next)) {
            Some((spec, Some(_), _)) if spec.kind != wanted.kind => return fixed("the contract"),
            Some((spec, Some(_), _)) if spec.per != wanted.per => return fixed("`per`"),
            Some((_, Some(mode), Some(next))) if mode != next => {
                return fixed("`during_partition`");
            }
            Some((spec, Some(ReplicationMode::EachSide), None))
                if spec.stated_replication().is_none() || self.is_conversion_unfinished(store) =>
            {
                check_data_stays_selected(&self.state.view().unwrap_or_default(), store, wanted)?;
                return Ok(Notes::from_iter([format!(
                    "store `{store}` stays an each-side store with one replica, so that the writes of all its former replicas \
                     reach it. It has no compare-and-swap; for that, restore its backup into a store with another name"
                )]));
            }
            Some((_, Some(ReplicationMode::EachSide), None)) => {
                let why = "an each-side store stays one".into();
                return Err(StoreChangeError::KeepsReplicas { store: store.clone(), why });
            }
            Some((spec @ ProviderSpec { node: Some(home), .. }, _, Some(_)))
                if spec.stated_replication().is_none() =>
            {
                if let Some(to) = find_switched(&self.state, &*self.providers, *home, store).await {
                    return Err(StoreChangeError::ReplicatesSwitched { store: store.clone(), to });
                }
            }
            _ => {}
        }
        let view = self.state.view().unwrap_or_default();
        if next == Some(ReplicationMode::EachSide) {
            check_data_stays_selected(&view, store, wanted)?;
        }
        let nodes = view.nodes.values();
        let nodes: Vec<_> =
            nodes.map(|node| Candidate { node: node.id, labels: &node.about.labels }).collect();
        let place = (&wanted.on, wanted.per.as_deref());
        let lacks =
            wanted.replication.iter().flat_map(|one| replica_shortfalls(one, place, &nodes));
        Ok(lacks.map(|why| format!("store `{store}` {why}")).collect())
    }

    /// Checks that the removed `store` does not return with a new `per` while its replicas may have data.
    pub(super) async fn check_per_of_removed(
        &self,
        store: &ComponentId,
        wanted: &ManifestProvider,
        request: &ApplyRequest,
        notes: &mut Notes,
    ) -> Result<(), StoreChangeError> {
        let Some(mesh) = self.state.mesh() else { return Ok(()) };
        let records = mesh.records();
        let change = match self.last_declaration(store) {
            Some(last) => self.per_change_by_versions(mesh, store, &last, wanted).await,
            None if is_new_app(&records, &store.app) || is_new(&records, store) => {
                PerChange::Harmless
            }
            None => self.per_change_by_replicas(store, wanted).await,
        };

        let refusal = match change {
            PerChange::Harmless => return Ok(()),
            PerChange::Returns => None,
            PerChange::Strands(per) => {
                Some(StoreChangeError::RemovedPer { store: store.clone(), per })
            }
            PerChange::Reported(reporter, per) => {
                let name = self.name_of(reporter);
                Some(StoreChangeError::ReportedPer { store: store.clone(), per, reporter, name })
            }
        };
        if let Some(refusal) = refusal.filter(|_| !request.new_stores) {
            return Err(refusal);
        }

        notes.push(format!(
            "store `{store}` last had replicas with another `per`, whose data is not moved; see: wattle store ls"
        ));
        Ok(())
    }

    /// The effect of `wanted` on a removed store whose `last` declaration is in a kept version.
    async fn per_change_by_versions(
        &self,
        mesh: &Mesh,
        store: &ComponentId,
        last: &ProviderSpec,
        wanted: &ManifestProvider,
    ) -> PerChange {
        let records = mesh.records();
        let is_changed = last.replication.is_some() && last.per != wanted.per;
        if !is_changed || !is_deletion_due(&records, store, None) {
            return PerChange::Harmless;
        }

        // A leaf can't ask the other leaves.
        let may_be_elsewhere =
            !self.sees_all_members() && !is_deleted_since_declared(&records, store);
        let view = mesh.view();
        let eligible = view.nodes.values().filter(|node| carries(&node.about.labels, &last.on));
        let asked = eligible.map(|node| self.stores.may_have_data(node.id, store));
        if !may_be_elsewhere && !join_all(asked).await.contains(&true) {
            PerChange::Harmless
        } else if kept_declarations(&records, store).iter().any(|it| it.per == wanted.per) {
            PerChange::Returns
        } else {
            PerChange::Strands(last.per.clone())
        }
    }

    /// The same once no kept version has the store, so that only its replicas know their `per`.
    async fn per_change_by_replicas(
        &self,
        store: &ComponentId,
        wanted: &ManifestProvider,
    ) -> PerChange {
        let replicas = self.stores.replicas_by_node(store).await;
        let (same, other): (Vec<_>, Vec<_>) =
            replicas.into_iter().partition(|(_, per)| *per == wanted.per);
        let Some((reporter, reported)) = other.first() else { return PerChange::Harmless };

        // A thief must neither hide the change, nor hold up the store without being named.
        let is_trusted = |(node, _): &(NodeId, _)| {
            self.state.mesh().is_none_or(|mesh| !mesh.rights().is_confined(*node))
        };
        if same.iter().any(is_trusted) {
            PerChange::Returns
        } else if let Some((_, per)) = other.iter().find(|report| is_trusted(report)) {
            PerChange::Strands(per.clone())
        } else {
            PerChange::Reported(*reporter, reported.clone())
        }
    }

    /// Whether `store` got its replicas from an update that has not succeeded. The last good manifest must still apply.
    fn is_conversion_unfinished(&self, store: &ComponentId) -> bool {
        let desired = self.state.desired();
        let update = desired.update(&store.app).and_then(|it| it.declared.update.as_deref());
        let before = update.and_then(|update| update.previous.providers.get(&store.name));
        before.is_some_and(|spec| spec.replication.is_none())
            && self.health_of(&store.app) != Some(VersionHealth::Healthy)
    }

    /// Whether a known node announces a replica of `store`.
    pub(super) fn is_announced(&self, store: &ComponentId) -> bool {
        let view = self.state.view().unwrap_or_default();
        view.nodes.values().any(|node| node.runs.components.contains_key(store))
    }

    /// Whether the undeclared `store`, whose last home can't be reached, may have left replicas on other nodes.
    pub(super) async fn has_left_replicas(
        &self,
        store: &ComponentId,
        wanted: &ManifestProvider,
        home: NodeId,
    ) -> bool {
        if wanted.replication.is_none() || self.home_status(home) == HomeStatus::Alive {
            return false;
        }
        let view = self.state.view().unwrap_or_default();
        let eligible = view.alive().filter(|node| carries(&node.about.labels, &wanted.on));
        let asked = eligible.take(MAX_ASKED).map(|node| self.stores.may_have_data(node.id, store));
        join_all(asked).await.contains(&true)
    }
}

/// Only selected nodes exchange the data of an each-side store, so one that has it must stay selected at each site that keeps it.
fn check_data_stays_selected(
    view: &View,
    store: &ComponentId,
    wanted: &ManifestProvider,
) -> Result<(), StoreChangeError> {
    let mut sites = BTreeMap::<_, Vec<_>>::new();
    for node in view.nodes.values() {
        let labels = &node.about.labels;
        let site = wanted.per.as_ref().map(|label| (label, labels.get(label)));
        let has_data = node.runs.components.contains_key(store);
        sites.entry(site).or_default().push((has_data, carries(labels, &wanted.on)));
    }
    for (site, nodes) in sites {
        if nodes.contains(&(true, false))
            && nodes.contains(&(false, true))
            && !nodes.contains(&(true, true))
        {
            let site = site.and_then(|(label, value)| Some(format!(" at {label}={}", value?)));
            return Err(StoreChangeError::LeavesData {
                store: store.clone(),
                site: site.unwrap_or_default(),
            });
        }
    }
    Ok(())
}
