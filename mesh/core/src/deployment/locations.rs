//! The location of each store's data, whether the app's record names its home or its site has elected one.

use std::collections::BTreeMap;

use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::{App, StoreInstance};

use super::{DataLocation, SiteRef, StoreLocations};
use crate::homes::{HomeDirectory, HomeState, HomeWait};

/// The explanation for a store whose home was revoked.
pub const HOME_IS_GONE: &str = "its home was revoked, so its data is gone; to continue with an empty store: \
     wattle app apply --new-stores app.toml (in a project: wattle deploy --new-stores)";

/// The explanation for a replicated store whose first home was revoked, at a node that has never met another replica.
pub const REPLICAS_ARE_UNKNOWN: &str = "its first home was revoked, and no other replica is known: connect each machine \
     that may have one, or revoke it. If none is left, continue with an empty store: wattle app apply --new-stores \
     app.toml (in a project: wattle deploy --new-stores)";

/// The location of each instance of the stores of `apps`.
///
/// `present` returns the id that a home has now, unless it was revoked. `is_lost` tells whether a node can't be reached.
pub fn locate_stores(
    directory: &HomeDirectory,
    apps: &[App],
    present: &dyn Fn(NodeId) -> Option<NodeId>,
    is_lost: &dyn Fn(NodeId) -> bool,
) -> BTreeMap<StoreInstance, DataLocation> {
    let mut all = BTreeMap::new();
    for app in apps {
        for (name, spec) in &app.providers {
            let store = ComponentId::new(app.name.clone(), name.clone());
            if spec.is_elected() {
                for (instance, state) in directory.states(&store, spec) {
                    let location = elected(&instance, &state, is_lost);
                    all.insert(instance, location);
                }
            } else if let Some(home) = spec.node {
                let why =
                    if spec.replication.is_some() { REPLICAS_ARE_UNKNOWN } else { HOME_IS_GONE };
                let gone = || DataLocation::Unusable(format!("{store}: {why}"));
                let location = present(home).map_or_else(gone, DataLocation::On);
                all.insert(StoreInstance { store, site: None }, location);
            }
        }
    }
    all
}

/// Groups `locations` by store.
pub fn by_store<'a>(
    locations: impl IntoIterator<Item = (&'a StoreInstance, &'a DataLocation)>,
) -> StoreLocations<'a> {
    let mut stores = StoreLocations::new();
    for (instance, location) in locations {
        let site = instance.site.as_ref().map(|at| SiteRef { label: &at.label, name: &at.value });
        stores.entry(instance.store.clone()).or_default().insert(site, location.clone());
    }
    stores
}

fn elected(
    instance: &StoreInstance,
    state: &HomeState,
    is_lost: &dyn Fn(NodeId) -> bool,
) -> DataLocation {
    match state {
        HomeState::Home(home) => DataLocation::On(*home),
        HomeState::Waiting(HomeWait::NoNode) => DataLocation::Undecided(None),
        // The office completes a rebuild by itself.
        HomeState::Waiting(wait) if wait.awaited().is_some() || *wait == HomeWait::Rebuilding => {
            DataLocation::Undecided(state.problem_with_lost(instance, is_lost))
        }
        _ => DataLocation::Unusable(state.problem(instance).unwrap_or_default()),
    }
}
