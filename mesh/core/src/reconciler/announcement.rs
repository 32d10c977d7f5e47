//! The statement with which a node announces its components, providers and artifacts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wattle_contracts::id::{ComponentId, Digest, NodeId};
use wattle_contracts::record::ComponentSpec;

use super::replicas::is_declared;
use super::{FIRST_RETRY_DELAY, Reconciler, ReplicaTable};
use crate::desired_state::DesiredState;
use crate::statement::{Runs, StartFailure};
use crate::time::Time;

/// Maximum length of an announced reason, in characters.
const MAX_WHY: usize = 400;

/// Everything that a node announces besides its replicas.
#[derive(Debug, Default)]
pub struct NodeHoldings {
    /// The message brokers to which it is connected.
    pub brokers: BTreeSet<ComponentId>,
    /// The replicated stores of its own site of which it has a replica.
    pub stores: BTreeSet<ComponentId>,
    /// Its stopped replicas that still have calls in flight.
    pub draining: Vec<(ComponentId, Arc<ComponentSpec>)>,
    /// The artifacts that it holds, in any order.
    pub artifacts: Vec<Digest>,
    /// The providers that are unavailable on it, each with the reason.
    pub unavailable: Vec<(ComponentId, String)>,
}

impl ReplicaTable {
    /// The statement of the node `me`, which has these replicas.
    pub fn announcement(&self, me: NodeId, desired: &DesiredState, holdings: NodeHoldings) -> Runs {
        let NodeHoldings { brokers, stores, draining, mut artifacts, unavailable } = holdings;
        let declared = |id: &ComponentId| desired.declaration(id).unwrap_or_default();
        let mut components = BTreeMap::new();
        for id in self.serving.keys() {
            let declaration = if desired.is_pending(id) {
                desired.fallback_declaration(id)
            } else {
                self.is_current(desired, id).then(|| declared(id))
            };
            // The default stands for any earlier declaration.
            components.insert(id.clone(), declaration.unwrap_or_default());
        }
        let mut current = Vec::from_iter(stores);
        for app in desired.apps() {
            let id = |name| ComponentId::new(app.name.clone(), name);
            let homes = app
                .providers
                .iter()
                .filter(|(_, spec)| spec.node == Some(me) && spec.replication.is_none());
            current.extend(homes.map(|(name, _)| id(name.clone())));
            let outlets =
                app.outlets().filter(|(_, outlet)| brokers.contains(&id(outlet.provider.clone())));
            current.extend(outlets.map(|(name, _)| id(name)));
        }
        let draining = draining.into_iter().filter(|(id, spec)| is_declared(desired, id, spec));
        for id in current.into_iter().chain(draining.map(|(id, _)| id)) {
            let declaration = declared(&id);
            components.insert(id, declaration);
        }
        artifacts.sort();
        // The last reconciliation has checked each of these failures against the same desired state.
        let failed = self.statuses.keys().filter_map(|id| Some((id, self.failure(id)?)));
        let unavailable = unavailable.iter().map(|(id, why)| (id, why.as_str()));
        let failing = failed.chain(unavailable).map(|(id, why)| {
            let why = why.chars().take(MAX_WHY).collect();
            (id.clone(), StartFailure { declaration: declared(id), why })
        });
        Runs { components, artifacts, failing: failing.collect() }
    }
}

impl Reconciler {
    /// Returns `runs` if it has to be published, because it differs from the last announcement.
    pub fn announce(&mut self, runs: Runs) -> Option<Runs> {
        self.announce_again = None;
        (self.announced.as_ref() != Some(&runs)).then_some(runs)
    }

    /// Records that `runs` was published.
    pub fn handle_announced(&mut self, runs: Runs) {
        self.announced = Some(runs);
    }

    /// Schedules a retry of an announcement that could not be published.
    pub fn handle_announcement_failed(&mut self, now: Time) {
        self.announce_again = Some(now.plus(FIRST_RETRY_DELAY));
    }

    /// Whether this node has published any announcement.
    pub fn has_announced(&self) -> bool {
        self.announced.is_some()
    }
}
