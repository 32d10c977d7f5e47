//! No running, reachable node is considered dead while packet loss stays within a stated limit.

use std::time::Duration;

use wattle_mesh_core::membership::NodeStatus;

use super::{Oracle, OracleFindings, Scene};
use crate::scenario::Scenario;
use crate::simulated_mesh::event::{SimEvent, TimedEvent};

/// Time after a fault in which nodes may still detect it, and after a start in which a node may not be known
/// to be alive.
const GRACE_PERIOD: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct NoFalseDeath {
    findings: OracleFindings,
}

impl Oracle for NoFalseDeath {
    fn name(&self) -> &'static str {
        "no-false-death"
    }

    fn promise(&self, scenario: &Scenario) -> String {
        let (whole, part) = (scenario.expect.loss_ppm / 10_000, scenario.expect.loss_ppm % 10_000);
        let share = if part == 0 { format!("{whole} %") } else { format!("{whole}.{part:04} %") };
        format!("with at most {share} packet loss, no live node is considered dead")
    }

    fn see(&mut self, event: &TimedEvent, scene: &mut Scene<'_>) {
        let SimEvent::Stands { of, to } = &event.what else { return };
        let Some(other) = scene.mesh.number_of(*of).filter(|other| *other != event.node) else {
            return;
        };
        // For other cells, a node only knows whether the cell is reachable, not the status of each node.
        if scene.mesh.cell_of(event.node) != scene.mesh.cell_of(other) {
            return;
        }
        let calm = scene.whole.is_some_and(|since| event.at >= since.plus(GRACE_PERIOD));
        let up = |number: usize| {
            let since = scene.up.get(number).copied().flatten();
            since.is_some_and(|since| event.at >= since.plus(GRACE_PERIOD))
        };
        if !calm || !up(event.node) || !up(other) {
            return;
        }
        self.findings.checked();
        if matches!(to, NodeStatus::Unreachable | NodeStatus::Left) {
            let (one, two) = (scene.mesh.name_of(event.node), scene.mesh.name_of(other));
            let text = format!("{one} wrongly considers {two} {}", to.name());
            self.findings.breach(event.at, event.node, Some(other), text);
        }
    }

    fn look(&mut self, scene: &mut Scene<'_>) {
        if scene.whole.is_some_and(|since| scene.mesh.now() >= since.plus(GRACE_PERIOD)) {
            self.findings.checked();
        }
    }

    fn findings(&self) -> &OracleFindings {
        &self.findings
    }
}
