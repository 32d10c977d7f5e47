//! After an update, all nodes run the same version, whatever its outcome. With `per`, those of each site do.

use std::time::Duration;

use wattle_contracts::id::{ComponentId, Digest};
use wattle_mesh_core::rollout::LATE_AFTER;

use super::{Oracle, OracleFindings, Scene};
use crate::scenario::{Declared, Scenario};

#[derive(Default)]
pub(super) struct OneVersion {
    findings: OracleFindings,
}

impl Oracle for OneVersion {
    fn name(&self) -> &'static str {
        "one-version"
    }

    fn promise(&self, scenario: &Scenario) -> String {
        let within = scenario.expect.place;
        format!(
            "{within:?} after the last fault, an app that was updated has one version on all nodes"
        )
    }

    fn look(&mut self, scene: &mut Scene<'_>) {
        let within = scene.scenario.expect.place;
        if !scene.is_calm_for(within) || !scene.scenario.gossip {
            return;
        }
        let (now, nodes) = (scene.mesh.now(), scene.steady(within));
        for (at, declared) in scene.scenario.apps.iter().enumerate() {
            if !is_last_update(&scene.scenario.apps, at)
                || now.elapsed() < end_of(declared) + within
            {
                continue;
            }
            let instances = declared.app.components.iter().flat_map(|(name, spec)| {
                scene.sites(spec.per.as_deref()).into_values().map(move |site| (name, site))
            });
            for (name, mut site) in instances {
                site.retain(|node| nodes.binary_search(node).is_ok());
                let id = ComponentId::new(declared.app.name.clone(), name.clone());
                let version = |node: &usize| Some((*node, scene.mesh.version_of(*node, &id)?));
                let takes_part = |node: &&usize| !scene.mesh.is_left_behind(**node, &id);
                let versions: Vec<(usize, Digest)> =
                    site.iter().filter(takes_part).filter_map(version).collect();
                let Some((one, first)) = versions.first() else { continue };
                self.findings.checked();
                if let Some((other, _)) = versions.iter().find(|(_, version)| version != first) {
                    let text = format!(
                        "{id} runs in another version on {} than on {}, {within:?} after the last fault",
                        scene.mesh.name_of(*other),
                        scene.mesh.name_of(*one)
                    );
                    self.findings.breach(now, *other, Some(*one), text);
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

/// Whether an app was declared before, and is not declared again.
fn is_last_update(apps: &[Declared], at: usize) -> bool {
    let Some(declared) = apps.get(at) else { return false };
    let mut others = apps
        .iter()
        .enumerate()
        .filter(|(other, one)| *other != at && one.app.name == declared.app.name);
    let mut has_before = false;
    let is_last = others.all(|(_, one)| {
        has_before = true;
        one.at < declared.at
    });
    has_before && is_last
}

/// The latest time at which an update ends. A node that was down restarts the update's full timeout.
fn end_of(declared: &Declared) -> Duration {
    declared.at + declared.update.time() * 2 + LATE_AFTER
}
