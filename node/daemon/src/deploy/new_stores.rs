//! Plans the deletion that separates an empty store of `--new-stores` from the lost one.
//!
//! The flag covers a whole app, and a deletion sets data aside on every node. So a store gets one only if no data is left
//! with which it would continue.

use futures::future::join_all;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::{App, ProviderSpec, StoreDeletion};
use wattle_contracts::wire;
use wattle_mesh_net::{Mesh, WallClock};
use wattle_node_api::ApplyRequest;
use wattle_node_base::change_error::Notes;
use wattle_node_stores::asides::Purpose;

use super::Deployer;
use super::groups::GroupPlan;
use super::stores::{HomeStatus, StoreChangeError};

/// Maximum number of nodes that are asked for their data at once.
const ASKED_AT_ONCE: usize = 32;

impl Deployer {
    /// The deletion of `store` at all sites, if it starts anew. `given_up` is the last home, if the store leaves it.
    pub(super) async fn deletion_of_lost(
        &self,
        store: &ComponentId,
        declared: Option<&ProviderSpec>,
        group: &GroupPlan,
        given_up: Option<NodeId>,
        request: &ApplyRequest,
        signs_0_4: bool,
    ) -> Result<Option<StoreDeletion>, StoreChangeError> {
        let Some(mesh) = self.state.mesh().filter(|_| request.new_stores) else { return Ok(None) };
        // An earlier command line would take the draft for a forgery.
        let can_record =
            signs_0_4 && mesh.behind(wire::OPEN_RECORDS, WallClock::default().now()).is_empty();
        let keeps_downgrade = request.at_once && self.allows_downgrade();
        // The name of a kept copy means other data on each node.
        if !can_record || keeps_downgrade || Purpose::of(store).is_some() {
            return Ok(None);
        }

        let desired = self.state.desired();
        let last = declared.cloned().or_else(|| self.last_declaration(store));
        let has_sites = last.as_ref().is_some_and(|spec| spec.per.is_some())
            || desired.homes().possible_holders(store).any(|(one, _)| one.site.is_some());
        let is_plain = !has_sites && last.as_ref().is_some_and(|spec| spec.replication.is_none());

        let is_lost = match group {
            GroupPlan::Continue(_) => false,
            // The plan has this deletion already.
            GroupPlan::StartAnew(planned) if planned.iter().any(|it| it.site.is_none()) => false,
            GroupPlan::StartAnew(_) if given_up.is_some() && !has_sites => true,
            GroupPlan::Absent if is_plain => given_up.is_some(),
            // Its nodes create it without the flag, and may accept a write before the deletion arrives.
            GroupPlan::Absent if desired.declares_store(store) => false,
            GroupPlan::Absent if given_up.is_none() && last.is_none() => false,
            _ if !self.is_nothing_left(mesh, store, given_up).await => false,
            _ => {
                self.check_absent_replicas(mesh, store, None)?;
                true
            }
        };
        if !is_lost {
            return Ok(None);
        }

        let deletion = desired.deletions().next(store, None);
        deletion.map(Some).ok_or_else(|| StoreChangeError::NameUsedUp { store: store.clone() })
    }

    /// The fate of any data that is left of `store`, which starts anew.
    pub(super) async fn note_on_earlier_data(
        &self,
        store: &ComponentId,
        is_deleted: bool,
        merges: bool,
    ) -> Option<String> {
        if !is_deleted {
            return merges.then(|| {
                format!(
                    "the earlier data of `{store}` is not recorded as deleted, so any replica that is left merges it into \
                     the store; to prevent that, remove the store from the app, and run: wattle store rm {store}"
                )
            });
        }

        // This node may have missed the store's last move.
        let nodes = self.state.view().ok()?.nodes.keys().copied().collect();
        let holder = self.name_of(self.stores.holder_among(nodes, store).await?);
        Some(format!(
            "node {holder} also has data of `{store}`, which may be the newest, and sets it aside; see: wattle store ls"
        ))
    }

    /// The deletions that this node's data of `app` follows, and whose records a revocation has dropped. Without them, a
    /// new node can't share those stores.
    pub(super) async fn dropped_deletions(
        &self,
        app: &App,
        notes: &mut Notes,
    ) -> Vec<StoreDeletion> {
        let recorded = self.recorded_deletions();
        let mut dropped = Vec::new();
        for (name, spec) in &app.providers {
            let store = ComponentId::new(app.name.clone(), name.clone());
            let Some(instance) = self.state.own_instance(&store) else { continue };
            let next = self.state.data_incarnation(&instance);

            // The deletion may be a thief's. So it is repeated only for this site, and only if a new store has followed it.
            if spec.kind.is_stateful()
                && next > recorded.incarnation(&instance)
                && self.stores.may_have_data(self.state.id(), &store).await
            {
                notes.push(format!(
                    "{instance} keeps its data, and the deletion of the store before it is recorded again: \
                     a node that still has the deleted store sets that aside"
                ));
                dropped.push(StoreDeletion { store, site: instance.site, next });
            }
        }
        dropped
    }

    /// Whether all members but `given_up` confirm that they have no data of `store`.
    async fn is_nothing_left(
        &self,
        mesh: &Mesh,
        store: &ComponentId,
        given_up: Option<NodeId>,
    ) -> bool {
        // A dark site may have renewed its certificates, and an offline one may have members that no bundle has reported.
        let mut members = Vec::from_iter(self.state.possible_members());
        members.retain(|node| Some(*node) != given_up && !self.state.is_gone(*node));
        if mesh.view().is_partial
            || !self.state.desired().offline_sites().is_empty()
            || members.iter().any(|node| self.home_status(*node) != HomeStatus::Alive)
        {
            return false;
        }

        for some in members.chunks(ASKED_AT_ONCE) {
            let asked: Vec<_> =
                some.iter().map(|node| self.stores.may_have_data(*node, store)).collect();
            if join_all(asked).await.contains(&true) {
                return false;
            }
        }
        true
    }
}
