//! Hands a node's data of a site's stores over, once the node belongs to another site.

use anyhow::Result;
use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::record::{ReplicationMode, StoreInstance};
use wattle_mesh_core::stores::{Handover, LeavingReplica};
use wattle_mesh_net::{Mesh, NodeStatus};

use super::StoreAdmin;
use super::requests::is_replicated;

impl StoreAdmin {
    /// Takes the next step for each store of another site than `site`. Returns what this node still waits for.
    pub async fn hand_over_other_sites(&self, mesh: &Mesh, site: &CellName) -> Result<Vec<String>> {
        let mut waits = Vec::new();
        for instance in self.providers.replicas().instances_outside(site) {
            waits.extend(self.hand_over_replica(mesh, &instance).await?);
        }

        // Only the stores of the site at which the node runs have their other data open.
        if self.state.cell() == *site {
            return Ok(waits);
        }

        let desired = self.state.published();
        for (store, spec) in self.declared_providers() {
            if spec.replication_mode() == Some(ReplicationMode::EachSide)
                && let Some(instance) =
                    StoreInstance::of(store, spec.per.as_deref(), desired.labels())
                && instance.is_of_other_cell(site.as_str())
            {
                waits.extend(self.hand_over_each_side(mesh, &instance).await?);
            }
        }

        let homes = desired.elected_stores().filter(|store| {
            store.home == Some(self.state.id())
                && store.instance.is_of_other_cell(site.as_str())
                && !is_replicated(&desired, &store.instance.store)
        });
        waits.extend(homes.map(|store| {
            let instance = &store.instance;
            format!("another home of {instance} (wattle store mv {} --to NODE)", instance.store)
        }));
        Ok(waits)
    }

    /// Drops the notes of the replicas that this node has handed over. Call it once the node has stopped serving: until
    /// then they keep it from founding those stores again, and at `site` a new replica may take their name at any moment.
    pub async fn forget_other_sites(&self, site: &CellName) -> Result<()> {
        let replicas = self.providers.replicas();
        for instance in replicas.instances_outside(site) {
            if !replicas.has(&instance.store) {
                replicas.end_replica(&instance).await?;
            }
        }
        Ok(())
    }

    async fn hand_over_each_side(
        &self,
        mesh: &Mesh,
        instance: &StoreInstance,
    ) -> Result<Option<String>> {
        let each_side = self.providers.each_side();
        // The disk decides: just after the start, the replica is not open yet.
        if each_side.instance_of_data(&instance.store)?.as_ref() != Some(instance) {
            return Ok(None);
        }

        let replica = each_side.replica(&instance.store);
        let has_stopped = replica.is_some_and(|it| it.plan().layout.is_none() && !it.serves());
        let is_merged = each_side.has_unmerged_writes(&instance.store) == Some(false);
        if !has_stopped || !(is_merged || mesh.roster().has_ended(instance)) {
            return Ok(Some(format!("another replica of {instance} to get its writes")));
        }

        let asides = self.providers.replicas().asides();
        each_side.end_replica(instance, asides, "stays at its site").await?;
        Ok(None)
    }

    async fn hand_over_replica(
        &self,
        mesh: &Mesh,
        instance: &StoreInstance,
    ) -> Result<Option<String>> {
        let replicas = self.providers.replicas();
        if !replicas.has(&instance.store) {
            return Ok(None);
        }
        let local = replicas.statuses().into_iter().find(|local| local.instance == *instance);
        let Some(local) = local else {
            return Ok(Some(format!("its replica of {instance} to load")));
        };

        let view = mesh.view();
        let is_in_contact = |node: NodeId| {
            let status = view.node(node).map(|node| node.status);
            matches!(status, Some(NodeStatus::Alive | NodeStatus::Suspect))
        };
        let members: Vec<_> = local.status.members.iter().map(|one| one.member).collect();
        let replica = LeavingReplica {
            instance,
            node: mesh.first(self.state.id()),
            members: &members,
            uptime: self.state.uptime(),
        };

        let step = replica.next_step(&mesh.roster(), &mesh.rights(), is_in_contact);
        Ok(Some(match step {
            Handover::AwaitRemoval => {
                format!("the other replicas of {instance} to continue without it")
            }
            Handover::AwaitCopy => {
                format!("another node of the site to get a replica of {instance}")
            }
            Handover::SetAside => {
                replicas.end_replica(instance).await?;
                format!("its data of {instance} to be set aside, since it reaches no other replica")
            }
        }))
    }
}
