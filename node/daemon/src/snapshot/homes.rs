//! The location of each store's data, whether the app's record names its home or its site has elected one.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::ComponentId;
use wattle_contracts::record::{App, StoreInstance};
use wattle_mesh_core::deployment::{DataLocation, SiteRef, StoreLocations};
use wattle_mesh_core::homes::{HomeDirectory, HomeState, HomeWait};
use wattle_mesh_net::View;
use wattle_node_api::{HOME_IS_GONE, REPLICAS_ARE_UNKNOWN};
use wattle_node_base::state::NodeState;

/// The location of each instance of the stores of `apps`.
pub(super) fn locate(
    state: &NodeState,
    directory: &HomeDirectory,
    apps: &[App],
) -> BTreeMap<StoreInstance, DataLocation> {
    let view = state.mesh().map(|mesh| mesh.view()).unwrap_or_default();
    let mut all = BTreeMap::new();
    for (app, (name, spec)) in
        apps.iter().flat_map(|app| app.providers.iter().map(move |one| (app, one)))
    {
        let store = ComponentId::new(app.name.clone(), name.clone());
        if spec.is_elected() {
            let states = directory.states(&store, spec).into_iter();
            all.extend(
                states.map(|(instance, home)| (instance.clone(), elected(&instance, &home, &view))),
            );
        } else if let Some(home) = spec.node {
            let location = if state.is_gone(home) {
                let why =
                    if spec.replication.is_some() { REPLICAS_ARE_UNKNOWN } else { HOME_IS_GONE };
                DataLocation::Unusable(format!("{store}: {why}"))
            } else {
                DataLocation::On(state.mesh().map_or(home, |mesh| mesh.present(home)))
            };
            all.insert(StoreInstance { store, site: None }, location);
        }
    }
    all
}

fn elected(instance: &StoreInstance, state: &HomeState, view: &View) -> DataLocation {
    match state {
        HomeState::Home(home) => DataLocation::On(*home),
        HomeState::Waiting(HomeWait::NoNode) => DataLocation::Undecided(None),
        HomeState::Waiting(wait) if wait.awaited().is_some() => {
            DataLocation::Undecided(state.problem_with_lost(instance, |node| view.has_lost(node)))
        }
        _ => DataLocation::Unusable(state.problem(instance).unwrap_or_default()),
    }
}

/// Groups the locations by store. A site that has no known node is kept only if a member has its data, so one whose nodes
/// were all revoked is gone.
pub(super) fn by_store<'a>(
    locations: &'a BTreeMap<StoreInstance, DataLocation>,
    directory: &HomeDirectory,
    view: &View,
) -> StoreLocations<'a> {
    let held: BTreeSet<&StoreInstance> = directory.holders().map(|(one, _)| one).collect();
    let labels = super::described(view).flat_map(|node| &node.about.labels);
    let known: BTreeSet<SiteRef<'_>> =
        labels.map(|(label, name)| SiteRef { label, name }).collect();
    let mut stores = StoreLocations::new();
    for (instance, location) in locations {
        let site = instance.site.as_ref().map(|at| SiteRef { label: &at.label, name: &at.value });
        // A leaf may still have the records of sites that it no longer sees.
        let has_data = held.contains(instance) && !view.is_partial;
        if has_data || site.is_none_or(|site| known.contains(&site)) {
            stores.entry(instance.store.clone()).or_default().insert(site, location.clone());
        }
    }
    stores
}
