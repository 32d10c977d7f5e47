//! Gathers the facts for this node's statements about its replicas and its load, and publishes them.

use wattle_contracts::id::ComponentId;
use wattle_contracts::wire;
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::reconciler::{LoadSnapshot, NodeHoldings};
use wattle_mesh_core::scaling::Sample;
use wattle_mesh_core::statement::Runs;
use wattle_node_local::system::resident_memory;
use wattle_node_stores::ProviderAccess as _;

use super::{MAX_INSTANCES, Scheduler};

/// The size up to which a statement fits into gossip with its signature, in bytes.
const MAX_RUNS_BYTES: usize = 17 << 10;

impl Scheduler {
    /// Publishes the components, providers and artifacts of this node, if they have changed.
    pub(super) fn announce_runs(&mut self, desired: &DesiredState) {
        let brokers = desired.apps().flat_map(|app| {
            let outlets = app.outlets();
            outlets.map(|(_, outlet)| ComponentId::new(app.name.clone(), outlet.provider.clone()))
        });
        let outages = self.providers.failing();
        let holdings = NodeHoldings {
            brokers: brokers.filter(|id| self.providers.brokers().is_connected(id)).collect(),
            stores: [self.providers.replicas().stores(), self.providers.each_side().stores()]
                .concat()
                .into_iter()
                .collect(),
            draining: self.running.ending(),
            artifacts: self.loader.artifacts().list(),
            unavailable: outages.chain(self.known_damage.stores()).collect(),
        };
        let mut runs = self.running.table().announcement(self.state.id(), desired, holdings);
        drop_excess_failures(&mut runs);
        let Some(runs) = self.reconciler.announce(runs) else { return };
        match self.mesh.say_runs(&runs) {
            Ok(()) => self.reconciler.handle_announced(runs),
            Err(error) => {
                tracing::warn!(%error, "failed to announce this node's components; trying again");
                self.reconciler.handle_announcement_failed(self.state.now());
            }
        }
    }

    /// Measures the components whose replica count follows their load.
    pub(super) fn measure_load(&mut self) {
        let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        let samples = self.running.scaled().into_iter().map(|(id, actor)| {
            let stats = actor.stats();
            let (calls, capacity) = (count(actor.in_flight()), count(actor.limits().concurrency));
            (id, Sample { calls, capacity, begun: stats.calls, refused: stats.refused })
        });
        self.load.measure(self.state.now(), samples);
    }

    /// Publishes the load, unless it is close to the last one.
    pub(super) fn announce_load(&mut self) {
        let snapshot = LoadSnapshot {
            calls: self.running.load(),
            waited_for: self.replicas.waited_for(),
            capacity: MAX_INSTANCES,
            memory_bytes: resident_memory(),
        };
        let now = self.state.now();
        let Some(load) = self.load.announce(now, snapshot) else { return };
        match self.mesh.say_load(&load) {
            Ok(()) => self.load.handle_announced(now, load),
            Err(error) => tracing::debug!(%error, "failed to announce this node's load"),
        }
    }
}

/// Drops failures until the statement fits. One lost line degrades all stores that have a tiebreaker, and calls must still
/// find this node's components then.
fn drop_excess_failures(runs: &mut Runs) {
    let is_too_large = |runs: &Runs| !wire::encode(runs).is_ok_and(|it| it.len() <= MAX_RUNS_BYTES);
    while !runs.failing.is_empty() && is_too_large(runs) {
        let kept = runs.failing.len() * 3 / 4;
        runs.failing = std::mem::take(&mut runs.failing).into_iter().take(kept).collect();
    }
}

#[cfg(test)]
mod tests {
    use wattle_mesh_core::statement::StartFailure;

    use super::*;

    #[test]
    fn a_statement_with_hundreds_of_failures_keeps_its_components_and_fits() {
        let mut runs = Runs::default();
        for number in 0..500 {
            let store: ComponentId = format!("shop/s{number}").parse().unwrap();
            let why = "its tiebreaker can't be reached".into();
            runs.components.insert(store.clone(), Default::default());
            runs.failing.insert(store, StartFailure { why, ..StartFailure::default() });
        }
        drop_excess_failures(&mut runs);
        assert!(wire::encode(&runs).unwrap().len() <= MAX_RUNS_BYTES);
        assert_eq!(runs.components.len(), 500);
        assert!((100..500).contains(&runs.failing.len()));
    }
}
