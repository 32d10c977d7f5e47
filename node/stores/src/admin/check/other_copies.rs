//! Keeps the repair of a store's only replica from replacing data on other nodes.
//!
//! That repair begins a history that fences all others. A replica from a disk image may wrongly take itself for the only one.

use anyhow::{Result, ensure};
use wattle_contracts::id::NodeId;
use wattle_contracts::record::StoreInstance;
use wattle_mesh_core::consensus::Placement;
use wattle_mesh_core::health;
use wattle_mesh_core::roster::{Roster, RosterMember};
use wattle_mesh_core::stores::declaration;

use crate::admin::StoreAdmin;
use crate::admin::replica_sets::{MAX_ASKED, Reports};

impl StoreAdmin {
    /// Fails if another node has a replica of `instance` with data, or may have one and does not answer.
    pub(super) async fn ensure_no_other_copy(&self, instance: &StoreInstance) -> Result<()> {
        // After a restart, the view lacks the nodes that have not connected since.
        let roster = self.state.mesh_started()?.roster();
        let mut candidates = self.other_candidates(instance, &roster)?;
        // A replica's node may have lost the labels.
        let known = self.replica_set(instance).await.into_iter().flat_map(|set| set.members);
        let reachable = known.filter(|one| one.reachable).map(|one| one.node);
        candidates.extend(reachable.filter(|node| *node != self.state.id()));
        candidates.sort();
        candidates.dedup();

        let mut reports = Reports::new();
        for nodes in candidates.chunks(MAX_ASKED) {
            reports.extend(self.ask_replicas(instance, nodes).await);
        }

        let name = |node: &NodeId| {
            roster.member(*node).and_then(|it| it.name.clone()).unwrap_or_else(|| node.short())
        };
        let holders = reports.iter().filter(|(_, it)| it.as_ref().is_some_and(|it| it.has_data));
        let holders: Vec<String> = holders.map(|(node, _)| name(node)).collect();
        ensure!(
            holders.is_empty(),
            "{instance} has data on {}, so nothing was changed: start the store's other nodes and repeat the repair, \
             or run: {}",
            health::list(&holders),
            instance.take_over_command()
        );

        let silent = candidates.iter().filter(|node| !reports.contains_key(node));
        let silent: Vec<String> = silent.map(name).collect();
        ensure!(
            silent.is_empty() || self.providers.replicas().is_declared_alone(instance),
            "{instance} may have data on {}, which can't be reached, so nothing was changed: start each of those nodes, \
             and repeat the repair. To continue without their data, first revoke them (wattle access revoke NODE), or \
             apply the app with `replicas = 1`, no tiebreaker and --wait 0",
            health::list(&silent)
        );
        Ok(())
    }

    /// The other members of the mesh that may have a replica of `instance`. None across an air gap gets one.
    fn other_candidates(&self, instance: &StoreInstance, roster: &Roster) -> Result<Vec<NodeId>> {
        let mesh = self.state.mesh_started()?;
        let desired = self.state.desired();
        let Some(spec) = declaration(&desired, instance) else { return Ok(Vec::new()) };
        // A leaf lacks the labels of other leaves, which share no store with it.
        let is_leaf = mesh.view().is_partial;
        let may_have_one = |member: &RosterMember| {
            (!member.is_described() && !is_leaf)
                || Placement::role(instance, spec, &member.labels()).is_some()
        };

        let me = self.state.id();
        let others = roster.members().filter(|(node, member)| *node != me && may_have_one(member));
        let records = mesh.records();
        Ok(desired.on_this_side(others.map(|(node, _)| node), |key| records.get(key)).collect())
    }
}
