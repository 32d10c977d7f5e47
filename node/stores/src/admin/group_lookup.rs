//! Finds the replicas of a `majority` store, whether or not its app declares them.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt as _, stream};
use wattle_contracts::consensus::{ReplicaState, ReplicaStatus};
use wattle_contracts::id::{ComponentId, LabelSelector, NodeId};
use wattle_contracts::record::StoreInstance;
use wattle_mesh_core::routing::carries;

use super::StoreAdmin;

/// Maximum number of sites that are asked at once, and of nodes at each.
const ASKED_AT_ONCE: usize = 32;

/// The nodes with replicas of a store, at all sites. None of them is revoked.
#[derive(Debug, Default)]
pub struct FoundReplicas {
    /// Those that have reported a complete replica, and may hold the store. Tiebreakers are left out.
    pub holders: BTreeSet<NodeId>,
    /// Those that have reported one, but whose labels give them no say in the store.
    pub unverified: BTreeSet<NodeId>,
    /// The members of its groups. At a site without a report, the nodes that may be members and have not answered.
    pub members: BTreeSet<NodeId>,
}

impl StoreAdmin {
    /// The instances of `store` with this `per` for which the records name a lineage.
    pub fn recorded_groups(&self, store: &ComponentId, per: Option<&str>) -> Vec<StoreInstance> {
        let desired = self.state.desired();
        let epochs = self.providers.replicas().epochs();
        let groups = epochs.instances().filter(|one| {
            one.store == *store
                && one.site.as_ref().map(|site| site.label.as_str()) == per
                && epochs.of(one, desired.deletions()).current().is_some()
        });
        groups.cloned().collect()
    }

    /// Asks the nodes that announce `store`, have recorded a lineage of it, or match one of `selectors`. The store is about
    /// to be declared with `on`.
    pub async fn find_replicas(
        &self,
        store: &ComponentId,
        per: Option<&str>,
        selectors: &[LabelSelector],
        on: &LabelSelector,
    ) -> FoundReplicas {
        let found =
            self.replicas_at(self.possible_members(store, per, selectors), selectors, on).await;
        if per.is_none() || !found.members.is_empty() {
            return found;
        }

        // A tiebreaker, or a node with new labels, has the data of another site than its own. Asking every node about every
        // site is costly, so it comes last.
        let view = self.state.view().unwrap_or_default();
        let selected: BTreeSet<NodeId> = view
            .nodes
            .values()
            .filter(|node| selectors.iter().any(|on| carries(&node.about.labels, on)))
            .map(|node| node.id)
            .collect();
        let groups = self.recorded_groups(store, per);
        let sites = groups.into_iter().map(|instance| (instance, selected.clone())).collect();
        self.replicas_at(sites, selectors, on).await
    }

    async fn replicas_at(
        &self,
        sites: BTreeMap<StoreInstance, BTreeSet<NodeId>>,
        selectors: &[LabelSelector],
        on: &LabelSelector,
    ) -> FoundReplicas {
        let asked: Vec<_> = sites
            .into_iter()
            .map(|(instance, nodes)| self.replicas_among(instance, nodes, selectors, on))
            .collect();
        let sites: Vec<_> = stream::iter(asked).buffer_unordered(ASKED_AT_ONCE).collect().await;

        let mut found = FoundReplicas::default();
        for site in sites {
            found.holders.extend(site.holders);
            found.unverified.extend(site.unverified);
            found.members.extend(site.members);
        }
        found.holders.retain(|node| !self.state.is_gone(*node));
        found.unverified.retain(|node| !self.state.is_gone(*node));
        found.members.retain(|node| !self.state.is_gone(*node));
        found
    }

    fn possible_members(
        &self,
        store: &ComponentId,
        per: Option<&str>,
        selectors: &[LabelSelector],
    ) -> BTreeMap<StoreInstance, BTreeSet<NodeId>> {
        let view = self.state.view().unwrap_or_default();
        let mut sites = BTreeMap::<_, BTreeSet<_>>::new();
        for node in view.nodes.values() {
            let labels = &node.about.labels;
            let is_possible = node.runs.components.contains_key(store)
                || selectors.iter().any(|on| carries(labels, on));
            if is_possible && let Some(instance) = StoreInstance::of(store.clone(), per, labels) {
                sites.entry(instance).or_default().insert(node.id);
            }
        }

        let desired = self.state.desired();
        let epochs = self.providers.replicas().epochs();
        for instance in self.recorded_groups(store, per) {
            let lineages = epochs.of(&instance, desired.deletions()).lineages();
            let writers =
                lineages.map(|(node, _)| self.state.mesh().map_or(node, |mesh| mesh.present(node)));
            sites.entry(instance).or_default().extend(writers);
        }
        sites
    }

    async fn replicas_among(
        &self,
        instance: StoreInstance,
        nodes: BTreeSet<NodeId>,
        selectors: &[LabelSelector],
        on: &LabelSelector,
    ) -> FoundReplicas {
        let nodes = Vec::from_iter(nodes);
        let mut reports: BTreeMap<NodeId, Option<ReplicaStatus>> = BTreeMap::new();
        for some in nodes.chunks(ASKED_AT_ONCE) {
            reports.extend(self.ask_replicas(&instance, some).await);
        }

        let desired = self.state.desired();
        let epochs = self.providers.replicas().epochs();
        let histories = epochs.of(&instance, desired.deletions());
        let mut found = FoundReplicas::default();
        for (node, status) in &reports {
            let Some(status) = status else { continue };
            // A node of Wattle 0.3 founds a store without regard to deletions, so its lineage proves nothing.
            let is_deleted = status.lineage.epoch().incarnation() < histories.incarnation()
                && !histories.names(&status.lineage)
                && self.state.reads_0_4(*node);
            if is_deleted || status.state == ReplicaState::Copying {
                continue;
            }

            // Any report keeps the store from being deleted, but only a holder's decides where it continues.
            found.members.insert(*node);
            let named = selectors.iter().filter(|one| !one.is_empty()).chain([on]);
            if !self.is_believed(*node, &instance, named) {
                if !status.is_tiebreaker {
                    found.unverified.insert(*node);
                }
                continue;
            }

            found.members.extend(status.members.iter().map(|one| one.member.node));
            if !status.is_tiebreaker {
                found.holders.insert(*node);
            }
        }

        if found.members.is_empty() {
            found.members.extend(nodes.iter().filter(|node| !reports.contains_key(*node)));
        }
        found
    }
}
