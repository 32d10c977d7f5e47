//! Finds the replicas whose version no longer fits the data. Unlike others, they don't serve until their replacement starts.
//!
//! Bounds: one entry for each replica that serves.

use std::collections::BTreeMap;
use std::sync::Arc;

use wattle_contracts::id::ComponentId;
use wattle_contracts::record::App;

use super::Restores;
use crate::desired_state::DesiredState;
use crate::reconciler::{ReconcileAction, ReplicaTable};

/// The version of its app to which each replica of a node belongs. Two versions may have the same code.
#[derive(Debug, Default)]
pub struct WithdrawnCode {
    versions: BTreeMap<ComponentId, Arc<App>>,
}

impl WithdrawnCode {
    /// The actions that stop such replicas. Execute them before each reconciliation.
    pub fn stops(
        &mut self,
        desired: &DesiredState,
        replicas: &ReplicaTable,
        restores: &Restores,
    ) -> Vec<ReconcileAction> {
        self.versions.retain(|id, _| replicas.serving.contains_key(id));

        let mut stops = Vec::new();
        for id in replicas.serving.keys() {
            if replicas.is_current(desired, id) && !desired.is_pending(id) {
                self.versions.extend(desired.shared_app(&id.app).map(|app| (id.clone(), app)));
                continue;
            }

            // A replica that was never current has been started as a fallback.
            if let Some(update) = desired.update(&id.app).and_then(|update| update.update())
                && desired.fallback(id).is_some()
            {
                self.versions
                    .entry(id.clone())
                    .or_insert_with(|| Arc::new(update.previous.alone()));
            }
            if self.versions.get(id).is_some_and(|app| restores.has_undone(app, desired.labels())) {
                self.versions.remove(id);
                stops.push(ReconcileAction::Stop(id.clone()));
            }
        }
        stops
    }
}
