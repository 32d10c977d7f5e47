//! Throttles the work that reads all nodes or all records, on a hub with many leaves.
//!
//! A real node pauses after such work for a multiple of its duration, so its cost does not grow with the rate of
//! changes. Simulated work takes no time, so the pause is fixed.

use std::time::Duration;

use wattle_mesh_core::records::Output as SetOutput;
use wattle_mesh_core::time::Time;

use super::{Cx, Machine, Wake};

/// Number of leaves above which a node throttles.
const MAX_UNTHROTTLED_LEAVES: usize = 16;

/// The pause between two runs.
const PAUSE: Duration = Duration::from_millis(500);

/// The postponed work of one node.
#[derive(Debug, Default)]
pub(super) struct SimPace {
    next_run: Time,
    is_planned: bool,
    /// The changes of records that were not read yet.
    changes: Vec<SetOutput>,
}

impl Machine {
    fn is_paused(&self, now: Time) -> bool {
        now < self.pace.next_run && self.node.cell_plan().leaves.len() > MAX_UNTHROTTLED_LEAVES
    }

    /// Takes the changes out of `outputs` during a pause.
    pub(super) fn postpone_changes(&mut self, now: Time, outputs: &mut Vec<SetOutput>) {
        if self.is_paused(now) {
            let is_change = |output: &mut SetOutput| matches!(output, SetOutput::Changed { .. });
            self.pace.changes.extend(outputs.extract_if(.., is_change));
        }
    }

    /// Whether the node may reconcile now. If so, it first reads the postponed changes; if not, it is woken later.
    pub(super) fn may_reconcile(&mut self, cx: &mut Cx<'_>) -> bool {
        if !self.changed && self.pace.changes.is_empty() {
            return false;
        }
        if self.is_paused(cx.now) {
            if !std::mem::replace(&mut self.pace.is_planned, true) {
                cx.wake(self.pace.next_run, Wake::Reconcile);
            }
            return false;
        }
        (self.pace.next_run, self.pace.is_planned) = (cx.now.plus(PAUSE), false);
        let changes = std::mem::take(&mut self.pace.changes);
        self.publish_records(changes, cx);
        true
    }
}
