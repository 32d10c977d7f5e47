//! Checks that an app leaves the mesh with a workable number of hubs.

use std::collections::BTreeSet;

use wattle_contracts::record::App;
use wattle_mesh_core::cells::hub_limit::{KnownCells, TooManyHubs};
use wattle_mesh_net::WallClock;

use super::Deployer;

impl Deployer {
    /// Refuses an app that would make every shop connect to every other.
    pub(super) fn check_hubs(&self, app: &App) -> Result<(), TooManyHubs> {
        let Some(mesh) = self.state.mesh() else { return Ok(()) };
        let view = mesh.view();
        let own_leaf = view.node(mesh.node_id()).filter(|_| view.is_partial).map(|me| &me.cell);
        let (mut known, mut hubs) = (KnownCells::default(), BTreeSet::new());
        // An offline site stays a leaf, whatever runs there.
        for node in view.nodes.values().filter(|node| !view.is_across_gap(node)) {
            if view.leaves.contains(&node.cell) || own_leaf == Some(&node.cell) {
                known.leaves.entry(&node.cell).or_default().push((node.id, &node.about.labels));
            } else {
                hubs.insert(&node.cell);
            }
        }
        known.hubs = hubs.len();
        if view.is_partial {
            let members = mesh.members(WallClock::default().now());
            known.unseen_nodes = members.len().saturating_sub(view.nodes.len());
        }
        known.check(app)
    }
}
