//! Finds out whether a store of a manifest is a `majority` group already, and whether that may continue as declared.

use wattle_contracts::id::{ComponentId, LabelSelector, NodeId};
use wattle_contracts::manifest::ManifestProvider;
use wattle_contracts::record::ReplicationMode::{EachSide, Majority};
use wattle_contracts::record::{ProviderSpec, StoreDeletion, StoreInstance};
use wattle_mesh_core::health::list;
use wattle_mesh_core::homes::DataReport;
use wattle_mesh_core::routing::carries;
use wattle_mesh_net::WallClock;
use wattle_node_api::ApplyRequest;
use wattle_node_base::change_error::Notes;
use wattle_node_stores::admin::FoundReplicas;

use super::Deployer;
use super::store_deletion::kept_declarations;
use super::stores::StoreChangeError;

/// The effect of a declaration on a store's group.
pub(super) enum GroupPlan {
    /// The store has no group, so its home decides.
    Absent,
    /// The group continues. The node has, or may have, a replica.
    Continue(Option<NodeId>),
    /// All replicas are lost, and the operator has asked for an empty store.
    StartAnew(Vec<StoreDeletion>),
}

impl Deployer {
    /// Plans the group of `store`, which is `wanted` like this, and `declared` like that. If it `must_pin` the group, the
    /// record has no replication, like one of Wattle 0.3, and the only replica goes to the home.
    pub(super) async fn plan_group(
        &self,
        store: &ComponentId,
        (declared, wanted): (Option<&ProviderSpec>, &ManifestProvider),
        request: &ApplyRequest,
        must_pin: bool,
        notes: &mut Notes,
    ) -> Result<GroupPlan, StoreChangeError> {
        let per = wanted.per.as_deref();
        let recorded = self.stores.recorded_groups(store, per);
        let last = declared.cloned().or_else(|| self.last_declaration(store));
        let was_group = last.as_ref().and_then(ProviderSpec::replication_mode) == Some(Majority);
        let declared = declared.filter(|spec| spec.per == wanted.per);
        let mode = declared.and_then(ProviderSpec::replication_mode);
        if must_pin && mode == Some(EachSide) {
            return Err(needs_newer_client(store, "it is an each-side store"));
        }

        // The groups of Wattle 0.3 have no records.
        let may_exist =
            was_group || !recorded.is_empty() || (declared.is_none() && self.is_announced(store));
        if !may_exist || mode == Some(EachSide) {
            return Ok(GroupPlan::Absent);
        }

        let is_declared = mode == Some(Majority);
        let is_implied =
            declared.and_then(|spec| spec.replication.as_ref()).is_some_and(|it| it.is_implied);
        let drops_replicas = must_pin || (wanted.replication.is_none() && !is_implied);
        if is_declared && !drops_replicas && !request.new_stores {
            return Ok(GroupPlan::Continue(None));
        }

        let selectors = selectors(declared, wanted, request);
        let found = self.stores.find_replicas(store, per, &selectors, &wanted.on).await;
        if declared.is_none() && per.is_none() && found.holders.is_empty() {
            if let Some(node) = found.unverified.first() {
                self.check_report(store, DataReport::own(*node), notes)?;
            }
            if let Some(instance) = recorded.first().filter(|_| !was_group)
                && !self.has_believed_lineage(instance, wanted, notes)?
            {
                return Ok(GroupPlan::Absent);
            }
        }

        let is_pinned = declared.is_some() && !is_declared;
        let is_group = match &last {
            _ if is_declared || !found.holders.is_empty() => true,
            // Wattle 0.3 has removed `replicas`, and may have dissolved the group, which leaves its records behind. The home has
            // the data either way, so they matter only once that is lost.
            Some(spec) if spec.replication.is_none() => {
                per.is_none()
                    && !recorded.is_empty()
                    && spec.node.is_some_and(|home| self.state.is_gone(home))
            }
            _ => {
                !recorded.is_empty()
                    || (was_group && !found.members.is_empty() && self.is_announced(store))
            }
        };
        if !is_group {
            return Ok(GroupPlan::Absent);
        }

        if found.members.is_empty() && self.sees_all_members() {
            if request.new_stores {
                return self.deletions_of(&recorded).map(GroupPlan::StartAnew);
            }
            if !is_declared {
                return Err(StoreChangeError::ReplicasLost {
                    store: store.clone(),
                    command: request.command(),
                });
            }
        }

        let fixed = |setting| Err(StoreChangeError::Replicated { store: store.clone(), setting });
        if last.is_some_and(|spec| spec.kind != wanted.kind) {
            return fixed("the contract");
        }
        if wanted.replication.as_ref().is_some_and(|it| it.mode == EachSide) {
            return fixed("`during_partition`");
        }
        if is_pinned && must_pin {
            return Ok(GroupPlan::Absent);
        }
        if drops_replicas {
            let members: Vec<NodeId> = found.members.iter().copied().collect();
            self.state.await_versions(&members).await;
            match self.check_group_members(store, &found) {
                // It keeps serving at its home until a later declaration.
                Err(_) if is_pinned => return Ok(GroupPlan::Absent),
                checked => checked?,
            }
        }

        if request.new_stores && found.holders.is_empty() {
            notes.push(format!(
                "--new-stores does not replace store `{store}`: a tiebreaker, or a node that this one can't reach, may \
                 have its data. Revoke the nodes that are gone for good, and see: wattle store ls"
            ));
        } else if declared.is_none() {
            notes.push(format!("store `{store}` continues with the data of its replicas"));
        }
        if must_pin {
            return self.pinned_home(store, (declared, wanted), &found).map(GroupPlan::Continue);
        }
        Ok(GroupPlan::Continue(found.holders.first().copied()))
    }

    /// The home to record for a pinned group; `None` if its homes are elected. A home must have a replica, since one that
    /// has forgotten the group would serve an empty store.
    fn pinned_home(
        &self,
        store: &ComponentId,
        (declared, wanted): (Option<&ProviderSpec>, &ManifestProvider),
        found: &FoundReplicas,
    ) -> Result<Option<NodeId>, StoreChangeError> {
        let desired = self.state.desired();
        let view = self.state.view().unwrap_or_default();
        let holders = found.holders.iter().filter_map(|node| view.node(*node));

        let is_claimed = desired.homes().possible_holders(store).next().is_some();
        let is_elected = wanted.per.is_some()
            || desired.elected_store(store).is_some()
            || (declared.is_none() && is_claimed);
        if !is_elected {
            let founder = declared.and_then(|spec| spec.node);
            let best = holders.max_by_key(|node| {
                (carries(&node.about.labels, &wanted.on), Some(node.id) == founder)
            });
            let best = best.ok_or_else(|| needs_newer_client(store, "no replica is reachable"))?;
            return Ok(Some(best.id));
        }

        if wanted.per.is_some() && view.is_partial {
            return Err(needs_newer_client(store, "this node does not see the other sites"));
        }
        let spec = ProviderSpec {
            per: wanted.per.clone(),
            on: wanted.on.clone(),
            ..ProviderSpec::new(wanted.kind.clone())
        };
        for (instance, state) in desired.homes().states(store, &spec) {
            if !state
                .home()
                .is_some_and(|home| found.holders.contains(&desired.homes().present(home)))
            {
                let cause = format!("{instance} has no reachable replica on its first node");
                return Err(needs_newer_client(store, &cause));
            }
        }
        Ok(None)
    }

    /// A member of Wattle 0.3 would dissolve the group as soon as a node of that version declares the same manifest.
    fn check_group_members(
        &self,
        store: &ComponentId,
        found: &FoundReplicas,
    ) -> Result<(), StoreChangeError> {
        let old = found.members.iter().filter(|node| !self.state.reads_0_4(**node));
        let old: Vec<String> = old.map(|node| self.name_of(*node)).collect();
        if old.is_empty() {
            return Ok(());
        }

        let why = format!(
            "these nodes are not known to have completed an upgrade to Wattle 0.4: {}",
            list(&old)
        );
        Err(StoreChangeError::KeepsReplicas { store: store.clone(), why })
    }

    /// The declaration of the undeclared `store` in the newest version of its app that has it.
    pub(super) fn last_declaration(&self, store: &ComponentId) -> Option<ProviderSpec> {
        let kept = kept_declarations(&self.state.mesh()?.records(), store);
        kept.into_iter().rfind(|spec| spec.kind.is_stateful())
    }

    /// Whether this node knows every member of the mesh. One that it does not know may serve any store.
    pub(super) fn sees_all_members(&self) -> bool {
        let Some(mesh) = self.state.mesh() else { return false };
        let view = mesh.view();
        let members = mesh.members(WallClock::default().now());
        !view.is_partial && members.iter().all(|node| view.node(*node).is_some())
    }

    /// Only the recorded groups are deleted: any other site's data is still with its home.
    fn deletions_of(
        &self,
        groups: &[StoreInstance],
    ) -> Result<Vec<StoreDeletion>, StoreChangeError> {
        let desired = self.state.desired();
        let deletions = groups.iter().map(|StoreInstance { store, site }| {
            let next = desired.deletions().next(store, site.as_ref());
            next.ok_or_else(|| StoreChangeError::NameUsedUp { store: store.clone() })
        });
        deletions.collect()
    }
}

/// The labels of the nodes that are asked for replicas.
fn selectors(
    declared: Option<&ProviderSpec>,
    wanted: &ManifestProvider,
    request: &ApplyRequest,
) -> Vec<LabelSelector> {
    match declared {
        Some(spec) if !request.new_stores => {
            let tiebreaker = spec.replication.as_ref().and_then(|it| it.tiebreaker.clone());
            [spec.on.clone(), wanted.on.clone()].into_iter().chain(tiebreaker).collect()
        }
        // A replica may be on a node that has lost the labels, so only all nodes together can tell that none is left.
        _ => vec![LabelSelector::new(), wanted.on.clone()],
    }
}

/// The refusal of a group that can't be pinned.
fn needs_newer_client(store: &ComponentId, cause: &str) -> StoreChangeError {
    let why = format!("{cause}, so this needs the command line of Wattle 0.4");
    StoreChangeError::KeepsReplicas { store: store.clone(), why }
}
