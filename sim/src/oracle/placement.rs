//! Without faults, each declared component runs with the right number of replicas on eligible nodes.

use std::collections::BTreeMap;

use wattle_contracts::id::ComponentId;
use wattle_mesh_core::routing::carries;

use super::{Oracle, OracleFindings, Scene};
use crate::scenario::Scenario;

#[derive(Default)]
pub(super) struct Placement {
    findings: OracleFindings,
}

impl Oracle for Placement {
    fn name(&self) -> &'static str {
        "placement"
    }

    fn promise(&self, scenario: &Scenario) -> String {
        let within = scenario.expect.place;
        format!(
            "{within:?} after the last fault, each component runs on as many nodes as it should"
        )
    }

    fn look(&mut self, scene: &mut Scene<'_>) {
        let within = scene.scenario.expect.place;
        // With `known-peers`, no node knows all others, and each places components by its partial view.
        if !scene.is_calm_for(within) || !scene.scenario.gossip {
            return;
        }
        let now = scene.mesh.now();
        let all = 0..scene.mesh.len();
        let up: Vec<usize> = all.filter(|number| scene.mesh.is_up(*number)).collect();
        if scene.steady(within).len() < up.len() {
            return;
        }
        let mut running: BTreeMap<ComponentId, Vec<usize>> = BTreeMap::new();
        for number in &up {
            for component in scene.mesh.running(*number) {
                running.entry(component).or_default().push(*number);
            }
        }
        for declared in scene.scenario.apps.iter().filter(|d| now.elapsed() >= d.at + within) {
            let components = declared.app.components.iter();
            let instances = components.flat_map(|(name, spec)| {
                scene.sites(spec.per.as_deref()).into_values().map(move |site| (name, spec, site))
            });
            for (name, spec, site) in instances {
                let up: Vec<usize> =
                    up.iter().copied().filter(|node| site.binary_search(node).is_ok()).collect();
                let id = ComponentId::new(declared.app.name.clone(), name.clone());
                let carry = |number: &&usize| {
                    scene.mesh.labels_of(**number).is_some_and(|l| carries(l, &spec.on))
                };
                let may = up.iter().filter(carry).count();
                let is_behind = |number: &&usize| scene.mesh.is_left_behind(**number, &id);
                let can = may - up.iter().filter(carry).filter(is_behind).count();
                // With autoscaling, the number of replicas lies in this range.
                let (least, most) =
                    (can.min(spec.replicas as usize), may.min(spec.max_replicas() as usize));
                let on = running.get(&id).into_iter().flatten().copied();
                let on: Vec<usize> = on.filter(|node| site.binary_search(node).is_ok()).collect();
                let astray = on.iter().find(|number| !carry(number));
                self.findings.checked();
                // The previous version serves on a node that is left behind, and another node has taken over its replica.
                let replicas = on.iter().filter(|number| !is_behind(number)).count();
                if !(least..=most).contains(&replicas) || astray.is_some() {
                    let wanted =
                        if least == most { least.to_string() } else { format!("{least}..{most}") };
                    let names: Vec<&str> = on.iter().map(|n| scene.mesh.name_of(*n)).collect();
                    let text = format!(
                        "{id} runs on {} of {wanted} nodes ({}) {within:?} after the last fault",
                        on.len(),
                        names.join(", ")
                    );
                    let node = on.first().copied().unwrap_or(0);
                    self.findings.breach(now, node, on.last().copied(), text);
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
