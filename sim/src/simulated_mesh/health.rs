//! The health of an app, as `wattle status` would show it on a simulated node.

use std::collections::BTreeMap;

use wattle_contracts::id::{AppName, NodeId};
use wattle_contracts::record::App;
use wattle_mesh_core::deployment::{Deployment, ObservedNode, by_store, locate_stores};
use wattle_mesh_core::health::{AppHealth, HealthObserver};
use wattle_mesh_core::outcomes::{self, FailingHandlers};
use wattle_mesh_core::statement::Runs;

use super::SimulatedMesh;

impl SimulatedMesh {
    /// Calls `read` with the health of the app `name` as a node sees it. `None` if the node is down or lacks the app.
    pub fn health<T>(
        &self,
        number: usize,
        name: &AppName,
        read: impl FnOnce(&AppHealth<'_>) -> T,
    ) -> Option<T> {
        let machine = self.machine(number)?;
        let desired = &machine.desired;
        let apps = desired.apps().filter_map(|app| desired.unlocalized(&app.name));
        let apps: Vec<App> = apps.cloned().collect();
        let app = apps.iter().find(|app| app.name == *name)?;

        let nothing = Runs::default();
        let backlog = BTreeMap::new();
        let failing = |id| (id, outcomes::take(&mut machine.node.labels(id).clone()));
        let failing: BTreeMap<NodeId, FailingHandlers> =
            machine.node.everybody().map(failing).collect();
        let nodes = machine.node.everybody().filter_map(|id| {
            let node = self.nodes.get(self.number_of(id)?)?;
            Some(ObservedNode {
                id,
                name: Some(&node.name),
                cell: &node.cell,
                labels: &node.labels,
                status: machine.node.status(id)?,
                is_across_gap: machine.node.is_across_gap(id),
                is_offline: machine.node.is_across_gap(id),
                is_up_offline: false,
                serves_http: true,
                runs: machine.node.runs(id).unwrap_or(&nothing),
                backlog: &backlog,
                failing_handlers: failing.get(&id)?,
                last_contact: None,
            })
        });
        let nodes: Vec<ObservedNode<'_>> = nodes.collect();

        // A scenario revokes no node.
        let locations = locate_stores(desired.homes(), &apps, &Some, &|_| false);
        let homes = by_store(&locations);

        let links = desired.links().iter().map(|(from, import, link)| (from, import, &link.to));
        let deployment = Deployment::new(&apps, links, &nodes, &homes);
        let is_leaf = machine.node.cell_plan().is_leaf;
        let observer = HealthObserver { node: machine.me, is_leaf, update: &|_| None };
        Some(read(&AppHealth::assess(&deployment, app, &observer)))
    }
}
