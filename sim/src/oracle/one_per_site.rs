//! A per-site store has one home at each site: never two, and without faults not none.

use std::collections::BTreeMap;

use wattle_contracts::id::ComponentId;
use wattle_contracts::record::ProviderSpec;
use wattle_mesh_core::routing::carries;

use super::{Oracle, OracleFindings, Scene};
use crate::scenario::Scenario;
use crate::simulated_mesh::event::{SimEvent, TimedEvent};

#[derive(Default)]
pub(super) struct OnePerSite {
    findings: OracleFindings,
    /// The first node that was seen as the home of each store at each site.
    homes: BTreeMap<(ComponentId, String), usize>,
}

impl Oracle for OnePerSite {
    fn name(&self) -> &'static str {
        "one-per-site"
    }

    fn promise(&self, scenario: &Scenario) -> String {
        let within = scenario.expect.place;
        format!(
            "no site ever has two instances of a store, and each has one {within:?} after the last fault"
        )
    }

    fn see(&mut self, event: &TimedEvent, _: &mut Scene<'_>) {
        if event.what == SimEvent::DiskReplaced {
            self.homes.retain(|_, home| *home != event.node);
        }
    }

    fn look(&mut self, scene: &mut Scene<'_>) {
        let (now, within) = (scene.mesh.now(), scene.scenario.expect.place);
        for declared in &scene.scenario.apps {
            let is_due = scene.is_calm_for(within) && now.elapsed() >= declared.at + within;
            for (name, spec) in &declared.app.providers {
                if spec.per.is_some() && spec.is_elected() {
                    let store = ComponentId::new(declared.app.name.clone(), name.clone());
                    self.check(scene, &store, spec, is_due);
                }
            }
        }
    }

    fn end(&mut self, scene: &mut Scene<'_>) {
        self.look(scene);
    }

    fn findings(&self) -> &OracleFindings {
        &self.findings
    }
}

impl OnePerSite {
    /// Checks the homes that nodes use. If `is_due`, a site whose nodes are all up must have one.
    fn check(&mut self, scene: &Scene<'_>, store: &ComponentId, spec: &ProviderSpec, is_due: bool) {
        let (mesh, steady) = (&*scene.mesh, scene.steady(scene.scenario.expect.place));
        for (site, nodes) in scene.sites(spec.per.as_deref()) {
            let is_due = is_due && nodes.iter().all(|node| steady.contains(node));
            for node in nodes.iter().copied() {
                let name = mesh.name_of(node);
                let problem = match mesh.home_of(node, store) {
                    Some(home) if !nodes.contains(&home) => Some(format!(
                        "{name} uses {store} on {}, at another site",
                        mesh.name_of(home)
                    )),
                    Some(home) => {
                        let first =
                            *self.homes.entry((store.clone(), site.clone())).or_insert(home);
                        let (one, other) = (mesh.name_of(first), mesh.name_of(home));
                        (first != home)
                            .then(|| format!("{site} has {store} on {one} and on {other}"))
                    }
                    None if is_due
                        && mesh.labels_of(node).is_some_and(|own| carries(own, &spec.on)) =>
                    {
                        let is_declared = mesh.declares(node, store);
                        is_declared.then(|| format!("{name} knows no home of {store}"))
                    }
                    None => continue,
                };
                self.findings.checked();
                if let Some(text) = problem {
                    self.findings.breach(mesh.now(), node, None, text);
                }
            }
        }
    }
}
