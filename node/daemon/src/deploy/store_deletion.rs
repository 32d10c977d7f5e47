//! Records the deletion of a store, so that no node or backup brings its data back.

use wattle_contracts::id::ComponentId;
use wattle_contracts::record::{
    App, ProviderSpec, RecordBody, RecordKey, StoreDeletion, StoreSite,
};
use wattle_contracts::wire;
use wattle_mesh_core::health::list;
use wattle_mesh_core::rollout::Outcome;
use wattle_mesh_core::stores::{Deletions, is_site_unselected, may_merge_back};
use wattle_mesh_net::{Mesh, RecordSnapshot, WallClock};
use wattle_node_api::{DeletionPlan, RecordDeletion};

use super::apply::ApplyError;
use super::stores::{HomeStatus, StoreChangeError};
use super::update::fits;
use super::{Deployer, Signer};

impl Deployer {
    /// Plans the record of a deletion of `store`, and writes it unless the request is a dry run.
    pub(crate) async fn record_deletion(
        &self,
        signer: &Signer,
        store: &ComponentId,
        request: &RecordDeletion,
    ) -> Result<DeletionPlan, ApplyError> {
        let _one_by_one = self.declaring.lock().await;
        self.state.check_has_all_apps()?;
        let mesh = self.state.mesh_started().map_err(|error| ApplyError::Node(error.message))?;
        let desired = self.refresher.fresh_desired_state();
        let site = request.site.as_ref();
        let is_declared = desired.declares_store(store);
        if is_declared && !self.is_unselected(store, site) {
            return Ok(DeletionPlan::Declared);
        }
        if let Some(node) = mesh.behind_once_reported(wire::OPEN_RECORDS).await.first() {
            let why =
                format!("node {} is not known to run Wattle 0.2 or later", self.name_of(*node));
            return Ok(DeletionPlan::Unsupported { why });
        }

        if !is_declared {
            self.check_absent_replicas(mesh, store, site)?;
        }

        let deletion = desired.deletions().next(store, site);
        let deletion =
            deletion.ok_or_else(|| StoreChangeError::NameUsedUp { store: store.clone() })?;
        let is_due = is_deletion_due(&mesh.records(), &deletion.store, deletion.site.as_ref());
        if !request.is_dry_run {
            let (key, body) = deletion.to_record();
            self.put(signer, key, body).await?;
        }
        Ok(if is_declared {
            DeletionPlan::Unselected { deletion }
        } else {
            DeletionPlan::Ready { deletion, is_due }
        })
    }

    /// Refuses a signed deletion whose store was declared after it was drafted. The caller holds `declaring`.
    pub(super) fn check_deletion(
        &self,
        StoreDeletion { store, site, .. }: StoreDeletion,
    ) -> Result<(), ApplyError> {
        self.state.check_has_all_apps()?;
        if self.refresher.fresh_desired_state().declares_store(&store)
            && !self.is_unselected(&store, site.as_ref())
        {
            return Err(StoreChangeError::DeclaredAgain { store }.into());
        }
        Ok(())
    }

    /// The body of the record of `app`. It names the recorded deletions, and those that are `planned` with it.
    pub(super) fn body_after_deletions(
        &self,
        signer: &Signer,
        app: &App,
        planned: &[StoreDeletion],
    ) -> RecordBody {
        let mut deletions = self.recorded_deletions();
        deletions.extend(planned.iter().cloned());

        // The list must not keep an app from being declared, and the command line of 0.1 signs no extensible record.
        let bare = RecordBody::of_app(app.clone());
        let named = bare.clone().after_deletions(&deletions.preceding(app));
        if signer.takes_versions() && fits(&named) { named } else { bare }
    }

    /// The deletions that have records. The desired state also has those that a declaration only names.
    pub(super) fn recorded_deletions(&self) -> Deletions {
        let records = self.state.mesh().map(|mesh| mesh.records()).unwrap_or_default();
        let mut deletions = Deletions::default();
        deletions.extend(records.iter().filter_map(|record| StoreDeletion::of(&record.key)));
        deletions
    }

    /// Whether the declared `store` selects no node of `site`, and all of them would carry out a deletion.
    fn is_unselected(&self, store: &ComponentId, site: Option<&StoreSite>) -> bool {
        let (Some(mesh), Some(site)) = (self.state.mesh(), site) else { return false };
        let desired = self.state.desired();
        let is_settled =
            desired.update(&store.app).is_none_or(|it| matches!(it.outcome, Outcome::Done));
        let spec = desired.unlocalized(&store.app).and_then(|app| app.providers.get(&store.name));

        let view = mesh.view();
        let nodes: Vec<_> = view
            .nodes
            .values()
            .filter(|node| site.contains(&node.about.labels) && !self.state.is_gone(node.id))
            .collect();
        let labels = nodes.iter().map(|node| &node.about.labels);
        is_settled
            && self.sees_all_members()
            && nodes.iter().all(|node| self.state.reads_0_4(node.id))
            && spec.is_some_and(|spec| is_site_unselected(spec, site, labels))
    }

    /// Wattle 0.3 ignores the record, and merges whatever it has. So the command itself must reach those replicas.
    pub(super) fn check_absent_replicas(
        &self,
        mesh: &Mesh,
        store: &ComponentId,
        site: Option<&StoreSite>,
    ) -> Result<(), StoreChangeError> {
        let specs = kept_declarations(&mesh.records(), store);
        let view = mesh.view();
        let mut absent = mesh.behind(wire::RELEASE_0_4, WallClock::default().now());
        absent.retain(|node| {
            let labels = view.node(*node).map(|node| &node.about.labels);
            // A leaf does not see the nodes of other sites.
            let is_elsewhere = labels.is_none() && view.is_partial && site.is_some();
            !is_elsewhere
                && !self.state.reads_0_4(*node)
                && self.home_status(*node) == HomeStatus::Unreachable
                && specs.iter().any(|spec| may_merge_back(spec, site, labels))
        });
        if absent.is_empty() {
            return Ok(());
        }

        let names: Vec<String> = absent.into_iter().map(|node| self.name_of(node)).collect();
        Err(StoreChangeError::MayMergeBack { store: store.clone(), nodes: list(&names) })
    }
}

/// The declarations of `store` in the kept versions of its app.
pub(super) fn kept_declarations(
    records: &RecordSnapshot,
    store: &ComponentId,
) -> Vec<ProviderSpec> {
    records.versions(&store.app).declarations(&store.name).map(|(_, spec)| spec.clone()).collect()
}

/// Whether a deletion of the whole `store` follows all kept versions that have it.
pub(super) fn is_deleted_since_declared(records: &RecordSnapshot, store: &ComponentId) -> bool {
    let declared = records.versions(&store.app).declarations(&store.name).map(|(at, _)| at).max();
    let later = records.iter().filter(|record| Some(record.version.at) > declared);
    let mut deletions = later.filter_map(|record| StoreDeletion::of(&record.key));
    deletions.any(|known| known.store == *store && known.site.is_none())
}

/// Whether a kept version of the app has the store, and no such deletion follows the app's last change.
pub(super) fn is_deletion_due(
    records: &RecordSnapshot,
    store: &ComponentId,
    site: Option<&StoreSite>,
) -> bool {
    let changed = records.get(&RecordKey::App(store.app.clone())).map(|record| record.version);
    let later = records.iter().filter(|record| Some(record.version) > changed);
    let is_recorded = later.filter_map(|record| StoreDeletion::of(&record.key)).any(|known| {
        known.store == *store && (known.site.is_none() || known.site.as_ref() == site)
    });
    !is_recorded && kept_declarations(records, store).iter().any(|spec| spec.kind.is_stateful())
}
