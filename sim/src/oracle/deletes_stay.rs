//! A deleted record does not reappear, unless an operator declares it again.

use std::collections::BTreeMap;

use wattle_contracts::record::{RecordKey, Version};

use super::{Oracle, OracleFindings, Scene};
use crate::scenario::Scenario;
use crate::simulated_mesh::event::{SimEvent, TimedEvent};

#[derive(Default)]
pub(super) struct DeletesStay {
    findings: OracleFindings,
    /// The latest tombstone that each node has held.
    held: BTreeMap<(usize, RecordKey), Version>,
    /// The latest acknowledged delete of each key.
    deleted: BTreeMap<RecordKey, Version>,
}

impl Oracle for DeletesStay {
    fn name(&self) -> &'static str {
        "deletes-stay"
    }

    fn promise(&self, _: &Scenario) -> String {
        "no deleted record reappears".into()
    }

    fn see(&mut self, event: &TimedEvent, scene: &mut Scene<'_>) {
        let node = event.node;
        match &event.what {
            SimEvent::Acknowledged { key, version, is_tombstone: true } => {
                let known = self.deleted.entry(key.clone()).or_insert(*version);
                *known = (*known).max(*version);
            }
            SimEvent::Current { key, version: Some(version), is_tombstone: true } => {
                self.held.insert((node, key.clone()), *version);
            }
            SimEvent::Current { key, version: Some(version), is_tombstone: false } => {
                let Some(deleted) = self.held.get(&(node, key.clone())) else { return };
                self.findings.checked();
                if version < deleted {
                    let name = scene.mesh.name_of(node);
                    let text = format!("{name} held {key} as deleted, and has it again");
                    self.findings.breach(event.at, node, None, text);
                }
            }
            SimEvent::DiskReplaced => {
                self.held.retain(|(of, _), _| *of != node);
            }
            _ => {}
        }
    }

    fn end(&mut self, scene: &mut Scene<'_>) {
        if !scene.is_calm_for(scene.scenario.expect.converge) {
            return;
        }
        for (key, deleted) in &self.deleted {
            for node in scene.steady(scene.scenario.expect.converge) {
                let Some(record) = scene.mesh.record(node, key) else { continue };
                self.findings.checked();
                if !record.is_tombstone() && record.version < *deleted {
                    let name = scene.mesh.name_of(node);
                    let text = format!("{name} still has the deleted {key} at the end");
                    self.findings.breach(scene.mesh.now(), node, None, text);
                }
            }
        }
    }

    fn findings(&self) -> &OracleFindings {
        &self.findings
    }
}
