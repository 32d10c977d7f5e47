//! The locations of the stores that this node describes.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::NodeId;
use wattle_contracts::record::{App, StoreInstance};
use wattle_mesh_core::deployment::{self, DataLocation, SiteRef, StoreLocations, locate_stores};
use wattle_mesh_core::homes::HomeDirectory;
use wattle_mesh_net::View;
use wattle_node_base::state::NodeState;

/// The location of each instance of the stores of `apps`.
pub(super) fn locate(
    state: &NodeState,
    directory: &HomeDirectory,
    apps: &[App],
) -> BTreeMap<StoreInstance, DataLocation> {
    let view = state.mesh().map(|mesh| mesh.view()).unwrap_or_default();
    let present = |home: NodeId| {
        (!state.is_gone(home)).then(|| state.mesh().map_or(home, |mesh| mesh.present(home)))
    };
    locate_stores(directory, apps, &present, &|node| view.has_lost(node))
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
    deployment::by_store(locations.iter().filter(|(instance, _)| {
        let site = instance.site.as_ref().map(|at| SiteRef { label: &at.label, name: &at.value });
        // A leaf may still have the records of sites that it no longer sees.
        let has_data = held.contains(instance) && !view.is_partial;
        has_data || site.is_none_or(|site| known.contains(&site))
    }))
}
