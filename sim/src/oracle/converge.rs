//! Every acknowledged record is on every node within a stated time of the last fault.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use wattle_contracts::record::{RecordKey, Version};
use wattle_mesh_core::clock::MAX_AHEAD;
use wattle_mesh_core::records::is_scoped;
use wattle_mesh_core::time::Time;

use super::{Oracle, OracleFindings, Scene};
use crate::scenario::Scenario;
use crate::simulated_mesh::clock::BEGINNING;
use crate::simulated_mesh::event::{SimEvent, TimedEvent};

/// An acknowledged change: its version, time and node.
type Change = (Version, Time, usize);

#[derive(Default)]
pub(super) struct Converge {
    findings: OracleFindings,
    /// The changes that may still be propagating, by key.
    young: BTreeMap<RecordKey, VecDeque<Change>>,
    /// The latest change of each key that must be on all nodes by now.
    due: BTreeMap<RecordKey, Change>,
    /// The version last found on all nodes, and the start of the fault-free period at that time.
    found: BTreeMap<RecordKey, (Version, Time)>,
    /// The time of the last write, which may not be acknowledged yet.
    last_write: Option<Time>,
}

impl Oracle for Converge {
    fn name(&self) -> &'static str {
        "converge"
    }

    fn promise(&self, scenario: &Scenario) -> String {
        let within = scenario.expect.converge;
        format!("every acknowledged record is on every node {within:?} after the last fault")
    }

    fn see(&mut self, event: &TimedEvent, _scene: &mut Scene<'_>) {
        if matches!(event.what, SimEvent::Wrote { .. }) {
            self.last_write = Some(event.at);
        }
        if let SimEvent::Acknowledged { key, version, .. } = &event.what {
            let change = (*version, event.at, event.node);
            self.young.entry(key.clone()).or_default().push_back(change);
        }
    }

    fn look(&mut self, scene: &mut Scene<'_>) {
        let within = scene.scenario.expect.converge;
        let (now, Some(calm)) = (scene.mesh.now(), scene.calm) else { return };
        self.mark_due(now, calm, within);
        let nodes = scene.steady(within);
        // A leaf that has lost its hubs may have become a relay, and needs the time to fetch the reports of other leaves.
        let mut specs = scene.scenario.apps.iter().flat_map(|one| one.app.components.values());
        let may_catch_up = specs.any(|spec| spec.per.is_some()) && !scene.is_calm_for(within);
        for (key, (version, at, by)) in &self.due {
            if self.found.get(key) == Some(&(*version, calm)) || (may_catch_up && is_scoped(key)) {
                continue;
            }
            let holds = |number: &usize| {
                !scene.mesh.has_records(*number)
                    || !scene.mesh.is_meant_for(*number, *by, key)
                    || scene.mesh.record(*number, key).is_some_and(|r| r.version >= *version)
            };
            self.findings.checked();
            match nodes.iter().find(|number| !holds(number)) {
                None => _ = self.found.insert(key.clone(), (*version, calm)),
                Some(lacks) => {
                    let name = scene.mesh.name_of(*lacks);
                    let writer = scene.mesh.name_of(*by);
                    let text = format!(
                        "{name} does not hold {key} as {writer} wrote it at {:?}, {within:?} after the last fault",
                        at.elapsed()
                    );
                    self.findings.breach(now, *lacks, Some(*by), text);
                }
            }
        }
    }

    fn end(&mut self, scene: &mut Scene<'_>) {
        self.look(scene);
        let within = scene.scenario.expect.converge;
        let now = scene.mesh.now();
        let is_settled = self.young.values().all(VecDeque::is_empty)
            && self.last_write.is_none_or(|at| now >= at.plus(within));
        if !scene.is_calm_for(within) || !is_settled {
            return;
        }
        let nodes = scene.steady(within);
        for _ in nodes.iter().filter(|number| scene.mesh.has_records(**number)) {
            self.findings.checked();
        }
        for (number, other) in scene.mesh.disagreements(nodes) {
            let text = format!(
                "{} and {} have different records at the end",
                scene.mesh.name_of(number),
                scene.mesh.name_of(other)
            );
            self.findings.breach(now, number, Some(other), text);
        }
    }

    fn findings(&self) -> &OracleFindings {
        &self.findings
    }
}

impl Converge {
    /// Marks the changes whose propagation time has passed as due.
    fn mark_due(&mut self, now: Time, calm: Time, within: Duration) {
        for (key, young) in &mut self.young {
            while let Some((version, at, by)) = young.front().copied() {
                // A record with a future timestamp is held back until the clocks reach it.
                let ahead = Duration::from_millis(version.at.millis.saturating_sub(BEGINNING.0));
                let taken = Time::since_start(ahead.saturating_sub(MAX_AHEAD));
                if now < calm.max(at).max(taken).plus(within) {
                    break;
                }
                young.pop_front();
                let due = self.due.entry(key.clone()).or_insert((version, at, by));
                if due.0 < version {
                    *due = (version, at, by);
                }
            }
        }
    }
}
