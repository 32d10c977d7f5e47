//! On both sides of a partition, every running node with a working disk accepts changes and serves its records.

use super::{Oracle, OracleFindings, Scene};
use crate::scenario::Scenario;
use crate::simulated_mesh::event::{SimEvent, TimedEvent};

#[derive(Default)]
pub(super) struct BothSides {
    findings: OracleFindings,
}

impl Oracle for BothSides {
    fn name(&self) -> &'static str {
        "both-sides"
    }

    fn promise(&self, _: &Scenario) -> String {
        "every running node accepts changes, and shows them immediately".into()
    }

    fn see(&mut self, event: &TimedEvent, scene: &mut Scene<'_>) {
        let node = event.node;
        match &event.what {
            SimEvent::EditRefused { why, by_disk: false } => {
                let text = format!("{} refuses a change: {why}", scene.mesh.name_of(node));
                self.findings.breach(event.at, node, None, text);
            }
            SimEvent::Acknowledged { key, version, .. } if scene.mesh.has_records(node) => {
                self.findings.checked();
                let shown = scene.mesh.record(node, key).map(|record| record.version);
                if shown < Some(*version) {
                    let name = scene.mesh.name_of(node);
                    let text = format!("{name} accepted a change of {key}, but does not show it");
                    self.findings.breach(event.at, node, None, text);
                }
            }
            _ => {}
        }
    }

    fn findings(&self) -> &OracleFindings {
        &self.findings
    }
}
