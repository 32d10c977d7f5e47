//! No site keeps a version of a per-site component that failed there, and one that fails at the pilots reaches no
//! other site.

use std::collections::BTreeSet;

use wattle_contracts::id::{ComponentId, Digest};
use wattle_contracts::record::{ComponentSpec, RecordKey};
use wattle_mesh_core::rollout::Outcome;
use wattle_mesh_core::routing::carries;

use super::{Oracle, OracleFindings, Scene};
use crate::scenario::{Declared, Scenario};
use crate::simulated_mesh::event::{SimEvent, TimedEvent};

#[derive(Default)]
pub(super) struct NoFailedVersion {
    findings: OracleFindings,
    /// The versions that each node has reported as rolled back for good.
    rolled_back: BTreeSet<(usize, ComponentId, Digest)>,
}

impl Oracle for NoFailedVersion {
    fn name(&self) -> &'static str {
        "no-failed-version"
    }

    fn promise(&self, _: &Scenario) -> String {
        "no site keeps a version that failed there, or runs one that fails at the pilots".into()
    }

    fn see(&mut self, event: &TimedEvent, scene: &mut Scene<'_>) {
        match &event.what {
            // After a provisional rollback, the version may return.
            SimEvent::UpdateEnded { app, outcome: Outcome::WentBack(failure) }
                if failure.doubt.is_none() =>
            {
                let record = scene.mesh.record(event.node, &RecordKey::App(app.clone()));
                let Some(app) = record.and_then(|record| record.app()) else { return };
                let is_failed = |(_, id, spec): &(&Declared, ComponentId, &ComponentSpec)| {
                    id.app == app.name
                        && app.components.get(&id.name).is_some_and(|one| one.digest == spec.digest)
                };
                let failed = updated(scene.scenario).filter(is_failed);
                self.rolled_back.extend(failed.map(|(_, id, spec)| (event.node, id, spec.digest)));
            }
            SimEvent::Runs { component, is_on: true } => {
                self.check_pilots(scene, event.node, component)
            }
            _ => {}
        }
    }

    fn look(&mut self, scene: &mut Scene<'_>) {
        let within = scene.scenario.expect.place;
        if !scene.is_calm_for(within) {
            return;
        }
        let (mesh, steady) = (&*scene.mesh, scene.steady(within));
        for (declared, id, spec) in updated(scene.scenario) {
            if mesh.now().elapsed() < declared.at + within {
                continue;
            }
            for (site, nodes) in scene.sites(spec.per.as_deref()) {
                let has_failed = |node: &usize| {
                    let is_tried = spec.is_on_all_nodes() && is_eligible(scene, *node, spec);
                    steady.contains(node)
                        && (is_tried && declared.fails_on.has(*node)
                            || self.rolled_back.contains(&(*node, id.clone(), spec.digest)))
                };
                let Some(failed) = nodes.iter().copied().find(has_failed) else { continue };
                self.findings.checked();
                let keeps = |node: &usize| {
                    steady.contains(node) && mesh.version_of(*node, &id) == Some(spec.digest)
                };
                if let Some(node) = nodes.iter().copied().find(keeps) {
                    let (name, other) = (mesh.name_of(node), mesh.name_of(failed));
                    let text =
                        format!("{site} keeps a version of {id} on {name} that failed on {other}");
                    self.findings.breach(mesh.now(), node, Some(failed), text);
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

impl NoFailedVersion {
    /// Checks the version of `component` that `node` has just started against the pilots.
    fn check_pilots(&mut self, scene: &Scene<'_>, node: usize, component: &ComponentId) {
        let mesh = &*scene.mesh;
        for (declared, id, spec) in updated(scene.scenario).filter(|(_, id, _)| id == component) {
            let first = &declared.update.first;
            let is_pilot =
                |node: &usize| mesh.labels_of(*node).is_some_and(|own| carries(own, first));
            let mut pilots =
                (0..mesh.len()).filter(is_pilot).filter(|node| is_eligible(scene, *node, spec));
            if first.is_empty() || !pilots.all(|pilot| declared.fails_on.has(pilot)) {
                continue;
            }
            self.findings.checked();
            if mesh.version_of(node, &id) == Some(spec.digest) {
                let text = format!(
                    "{} runs a version of {id} that fails at the pilots",
                    mesh.name_of(node)
                );
                self.findings.breach(mesh.now(), node, None, text);
            }
        }
    }
}

/// The versions of per-site components that updates introduce.
fn updated(scenario: &Scenario) -> impl Iterator<Item = (&Declared, ComponentId, &ComponentSpec)> {
    scenario.apps.iter().flat_map(move |declared| {
        let app = &declared.app;
        let earlier = move || {
            scenario.apps.iter().filter(move |one| one.app.name == app.name && one.at < declared.at)
        };
        let new = app.components.iter().filter(move |(name, spec)| {
            let differs = |one: &Declared| {
                one.app.components.get(*name).is_none_or(|old| old.digest != spec.digest)
            };
            spec.per.is_some() && earlier().next().is_some() && earlier().all(differs)
        });
        new.map(move |(name, spec)| {
            (declared, ComponentId::new(app.name.clone(), name.clone()), spec)
        })
    })
}

fn is_eligible(scene: &Scene<'_>, node: usize, spec: &ComponentSpec) -> bool {
    scene.mesh.labels_of(node).is_some_and(|own| carries(own, &spec.on))
}
