//! Every call succeeds or fails by its deadline.

use std::collections::BTreeMap;
use std::time::Duration;

use wattle_mesh_core::time::Time;

use super::{Oracle, OracleFindings, Scene};
use crate::scenario::Scenario;
use crate::simulated_mesh::event::{SimEvent, TimedEvent};

/// Tolerance after a deadline, in addition to 1 % of the timeout, because the node's clock may drift.
const SLACK: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct Deadlines {
    findings: OracleFindings,
    open: BTreeMap<u64, (Time, usize)>,
}

impl Oracle for Deadlines {
    fn name(&self) -> &'static str {
        "deadlines"
    }

    fn promise(&self, _: &Scenario) -> String {
        "every call ends by its deadline".into()
    }

    fn see(&mut self, event: &TimedEvent, scene: &mut Scene<'_>) {
        match &event.what {
            SimEvent::CallBegan { call, time, .. } => {
                let due = event.at.plus(*time + *time / 100 + SLACK);
                self.open.insert(*call, (due, event.node));
            }
            SimEvent::CallEnded { call, .. } => {
                let Some((due, node)) = self.open.remove(call) else { return };
                self.findings.checked();
                if event.at > due {
                    self.late(*call, event.at, node, scene);
                }
            }
            // A stopped node has no open calls.
            SimEvent::Stopped { .. } => self.open.retain(|_, (_, node)| *node != event.node),
            _ => {}
        }
    }

    fn look(&mut self, scene: &mut Scene<'_>) {
        let now = scene.mesh.now();
        let late: Vec<(u64, usize)> = self
            .open
            .iter()
            .filter(|(_, (due, _))| now > *due)
            .map(|(call, (_, node))| (*call, *node))
            .collect();
        for (call, node) in late {
            self.open.remove(&call);
            self.late(call, now, node, scene);
        }
    }

    fn end(&mut self, scene: &mut Scene<'_>) {
        self.look(scene);
    }

    fn findings(&self) -> &OracleFindings {
        &self.findings
    }
}

impl Deadlines {
    fn late(&mut self, call: u64, at: Time, node: usize, scene: &mut Scene<'_>) {
        let name = scene.mesh.name_of(node);
        let text = format!("call {call} of {name} has not ended by its deadline");
        self.findings.breach(at, node, None, text);
    }
}
