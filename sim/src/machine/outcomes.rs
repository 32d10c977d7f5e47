//! Collects the outcomes of a node's real components, and announces the handlers that fail. Stubs have none.

use wattle_contracts::id::Labels;
use wattle_mesh_core::outcomes::{self, Outcomes, SAMPLE_INTERVAL, Tally};
use wattle_mesh_core::time::Time;
use wattle_runtime::HandlerCalls;

use super::{Cx, Machine, Wake};

/// The outcomes of one node.
#[derive(Debug, Default)]
pub(super) struct SimOutcomes {
    pub(super) outcomes: Outcomes,
    /// The labels that carry the last announcement.
    pub(super) labels: Labels,
    /// The time of the next sample.
    due: Option<Time>,
}

impl Machine {
    /// Schedules a sample after a call has ended. A node without calls needs none.
    pub(super) fn watch_outcomes(&mut self, cx: &mut Cx<'_>) {
        self.sample_at(cx.now.plus(SAMPLE_INTERVAL), cx);
    }

    pub(super) fn sample_outcomes(&mut self, cx: &mut Cx<'_>) {
        self.outcomes.due.take_if(|due| *due <= cx.now);
        self.take_outcomes(cx.now);

        self.outcomes.outcomes.retain(&self.desired, self.scheduler.replicas.serving.keys());

        let mut labels = Labels::new();
        outcomes::announce(&mut labels, &self.outcomes.outcomes.failing(cx.now));
        if std::mem::replace(&mut self.outcomes.labels, labels) != self.outcomes.labels {
            self.publish_about(cx);
        }

        self.sample_at(self.outcomes.outcomes.next_deadline(cx.now), cx);
        if self.desired.apps().any(|app| self.updates.rollouts.needs_outcomes(&app.name)) {
            self.step_updates(cx);
        }
    }

    /// Adds the calls that the serving versions have ended.
    pub(super) fn take_outcomes(&mut self, now: Time) {
        let Some(guests) = &self.guests else { return };
        for (id, spec) in &self.scheduler.replicas.serving {
            for calls in guests.take_outcomes(id, spec.digest) {
                let HandlerCalls { handler, successes, failures, repeats } = calls;
                let sample = Tally { successes, failures, repeats };
                self.outcomes.outcomes.add(now, &id.app, &handler, sample);
            }
        }
    }

    fn sample_at(&mut self, at: Time, cx: &mut Cx<'_>) {
        if at < self.outcomes.due.unwrap_or(Time::NEVER) {
            self.outcomes.due = Some(at);
            cx.wake(at, Wake::Outcomes);
        }
    }
}
