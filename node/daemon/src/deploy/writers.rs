//! The warnings of `apply` about the `writers` of stores.

use wattle_contracts::id::{ComponentId, LabelSelector};
use wattle_contracts::record::{App, ReplicationMode};
use wattle_mesh_core::stores::{Writers, is_open_to_sites};

use super::Deployer;

impl Deployer {
    /// Warnings about the stores of `app` that any site can change, and about each-side stores whose `writers` change.
    pub(super) fn writer_warnings(&self, app: &App) -> Vec<String> {
        let desired = self.state.desired();
        let everybody = LabelSelector::new();
        let mut warnings = Vec::new();
        for (name, spec) in &app.providers {
            let store = ComponentId::new(app.name.clone(), name.clone());
            if desired.hardening().is_some_and(|hardening| is_open_to_sites(app, name, hardening)) {
                warnings.push(format!(
                    "`{store}` has no `writers`, so a stolen node of one site can change it for all; see the manual: reference/writers"
                ));
            }
            if spec.replication_mode() != Some(ReplicationMode::EachSide)
                || desired.target(&store).is_err()
            {
                continue;
            }

            let before = Writers::of(&desired, &store).0.unwrap_or(&everybody);
            let after = spec.writers.as_ref().unwrap_or(&everybody);
            if !after.includes(before) {
                warnings.push(format!(
                    "`{store}` loses writers: their writes that are not merged yet stay at their sites, and `wattle store \
                     ls` reports them"
                ));
            }
            if !before.includes(after) {
                warnings.push(format!(
                    "`{store}` gains writers: everything that their replicas contain is merged"
                ));
            }
        }
        warnings
    }
}
