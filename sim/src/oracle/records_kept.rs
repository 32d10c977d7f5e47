//! No acknowledged record is lost in a crash, or superseded by a change that nobody made.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::record::{RecordKey, Version};

use super::{Oracle, OracleFindings, Scene};
use crate::scenario::Scenario;
use crate::simulated_mesh::event::{SimEvent, TimedEvent};

#[derive(Default)]
pub(super) struct RecordsKept {
    findings: OracleFindings,
    written: BTreeSet<(RecordKey, Version)>,
    /// The latest version of each key that each node has acknowledged.
    by_node: BTreeMap<usize, BTreeMap<RecordKey, Version>>,
}

impl Oracle for RecordsKept {
    fn name(&self) -> &'static str {
        "records-kept"
    }

    fn promise(&self, _: &Scenario) -> String {
        "no acknowledged record is lost, and none is current that nobody wrote".into()
    }

    fn see(&mut self, event: &TimedEvent, scene: &mut Scene<'_>) {
        let node = event.node;
        match &event.what {
            SimEvent::Wrote { key, version } => _ = self.written.insert((key.clone(), *version)),
            SimEvent::Acknowledged { key, version, .. } => {
                self.by_node.entry(node).or_default().insert(key.clone(), *version);
            }
            SimEvent::Current { key, version: Some(version), .. } => {
                self.findings.checked();
                if !self.written.contains(&(key.clone(), *version)) {
                    let name = scene.mesh.name_of(node);
                    let text = format!("{name} holds a record of {key} that nobody wrote");
                    self.findings.breach(event.at, node, None, text);
                }
            }
            SimEvent::Started => self.check(node, scene),
            // Records that only this node had are lost with its old disk.
            SimEvent::DiskReplaced => {
                self.by_node.remove(&node);
            }
            _ => {}
        }
    }

    fn end(&mut self, scene: &mut Scene<'_>) {
        let nodes: Vec<usize> = self.by_node.keys().copied().collect();
        for node in nodes {
            if scene.mesh.has_records(node) {
                self.check(node, scene);
            }
        }
    }

    fn findings(&self) -> &OracleFindings {
        &self.findings
    }
}

impl RecordsKept {
    /// Checks that a node still holds the records that it acknowledged.
    fn check(&mut self, node: usize, scene: &mut Scene<'_>) {
        let Some(acknowledged) = self.by_node.get(&node) else { return };
        for (key, version) in acknowledged {
            self.findings.checked();
            let held = scene.mesh.record(node, key).map(|record| record.version);
            if held < Some(*version) {
                let name = scene.mesh.name_of(node);
                let text = format!("{name} acknowledged a change of {key}, but lost it");
                self.findings.breach(scene.mesh.now(), node, None, text);
            }
        }
    }
}
