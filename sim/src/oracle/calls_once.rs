//! No call is executed twice, unless its link allows it.

use std::collections::{BTreeMap, BTreeSet};

use super::{Oracle, OracleFindings, Scene};
use crate::scenario::Scenario;
use crate::simulated_mesh::event::{SimEvent, TimedEvent};

#[derive(Default)]
pub(super) struct CallsOnce {
    findings: OracleFindings,
    once: BTreeSet<u64>,
    executed: BTreeMap<u64, usize>,
}

impl Oracle for CallsOnce {
    fn name(&self) -> &'static str {
        "calls-once"
    }

    fn promise(&self, _: &Scenario) -> String {
        "no call is executed twice unless its link allows it".into()
    }

    fn see(&mut self, event: &TimedEvent, scene: &mut Scene<'_>) {
        match &event.what {
            SimEvent::CallBegan { call, may_repeat: false, .. } => _ = self.once.insert(*call),
            SimEvent::Executed { call } if self.once.contains(call) => {
                self.findings.checked();
                if let Some(first) = self.executed.insert(*call, event.node) {
                    let (one, other) = (scene.mesh.name_of(first), scene.mesh.name_of(event.node));
                    let text = format!("call {call} is executed on {one}, and then on {other}");
                    self.findings.breach(event.at, event.node, Some(first), text);
                }
            }
            _ => {}
        }
    }

    fn findings(&self) -> &OracleFindings {
        &self.findings
    }
}
