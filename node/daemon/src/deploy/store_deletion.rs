//! Records the deletion of a store, so that no node or backup brings its data back.

use wattle_contracts::id::ComponentId;
use wattle_contracts::record::{AppVersion, RecordKey, StoreDeletion};
use wattle_contracts::wire;
use wattle_mesh_net::RecordSnapshot;
use wattle_node_api::{DeletionPlan, RecordDeletion};

use super::Deployer;
use super::apply::ApplyError;
use super::stores::StoreChangeError;

impl Deployer {
    /// Plans the record of a deletion of `store`, and writes it unless the request is a dry run.
    pub(crate) async fn record_deletion(
        &self,
        store: &ComponentId,
        request: &RecordDeletion,
    ) -> Result<DeletionPlan, ApplyError> {
        let _one_by_one = self.declaring.lock().await;
        let mesh = self.state.mesh_started().map_err(|error| ApplyError::Node(error.message))?;
        let desired = self.refresher.fresh_desired_state();
        if desired.declares_store(store) {
            return Ok(DeletionPlan::Declared);
        }
        if let Some(node) = mesh.behind_once_reported(wire::OPEN_RECORDS).await.first() {
            let why =
                format!("node {} is not known to run Wattle 0.2 or later", self.name_of(*node));
            return Ok(DeletionPlan::Unsupported { why });
        }

        let deletion = desired.deletions().next(store, request.site.as_ref());
        let deletion =
            deletion.ok_or_else(|| StoreChangeError::NameUsedUp { store: store.clone() })?;
        let is_due = is_due(&mesh.records(), &deletion);
        if !request.is_dry_run {
            let (key, body) = deletion.to_record();
            self.put(key, body).await?;
        }
        Ok(DeletionPlan::Ready { deletion, is_due })
    }

    /// Refuses a signed deletion whose store was declared after it was drafted. The caller holds `declaring`.
    pub(super) fn check_deletion(
        &self,
        StoreDeletion { store, .. }: StoreDeletion,
    ) -> Result<(), ApplyError> {
        if self.refresher.fresh_desired_state().declares_store(&store) {
            return Err(StoreChangeError::DeclaredAgain { store }.into());
        }
        Ok(())
    }
}

/// Whether a kept version of the app has the store, and no such deletion follows the app's last change.
fn is_due(records: &RecordSnapshot, deletion: &StoreDeletion) -> bool {
    let store = &deletion.store;
    let mut specs = (0..AppVersion::EARLIER).filter_map(|slot| {
        let record = records.get(&AppVersion::key(&store.app, slot))?;
        let (_, version) = AppVersion::read(&record.key, &record.body)?;
        version.record?.app()?.providers.get(&store.name).cloned()
    });

    let changed = records.get(&RecordKey::App(store.app.clone())).map(|record| record.version);
    let later = records.iter().filter(|record| Some(record.version) > changed);
    let is_recorded = later.filter_map(|record| StoreDeletion::of(&record.key)).any(|known| {
        known.store == *store && (known.site.is_none() || known.site == deletion.site)
    });
    !is_recorded && specs.any(|spec| spec.kind.is_stateful())
}
