//! Drives the load reporter of `mesh::core`. An idle node with fixed replica counts reports nothing, which saves events.

use std::collections::BTreeMap;

use wattle_contracts::id::ComponentId;
use wattle_mesh_core::reconciler::{
    LOAD_CHECK_INTERVAL, LoadReporter, LoadSnapshot, MEASURE_INTERVAL,
};
use wattle_mesh_core::scaling::Sample;
use wattle_mesh_core::time::Time;

use super::{Cx, Machine, Wake};

/// The concurrency of a component that declares none.
const CONCURRENCY: u32 = 256;

/// The load of a simulated node.
#[derive(Debug, Default)]
pub(super) struct SimLoad {
    pub(super) reporter: LoadReporter,
    /// The number of calls begun in each component that has a range of replicas.
    begun: BTreeMap<ComponentId, u64>,
    is_planned: bool,
    next_check: Time,
    /// Whether the last check found a load, whose end is yet to be announced.
    was_busy: bool,
}

impl SimLoad {
    /// Counts the beginning of a call of `component`.
    pub(super) fn begun(&mut self, component: &ComponentId, cx: &mut Cx<'_>) {
        if let Some(begun) = self.begun.get_mut(component) {
            *begun += 1;
        }
        self.plan(cx);
    }

    fn plan(&mut self, cx: &mut Cx<'_>) {
        if !std::mem::replace(&mut self.is_planned, true) {
            let delay = if self.begun.is_empty() { LOAD_CHECK_INTERVAL } else { MEASURE_INTERVAL };
            cx.wake(cx.now.plus(delay), Wake::Measure);
        }
    }
}

impl Machine {
    /// Schedules the next measurement, if the node is busy or any component has a range of replicas.
    pub(super) fn plan_measurements(&mut self, cx: &mut Cx<'_>) {
        let mut before = std::mem::take(&mut self.load.begun);
        for app in self.desired.apps() {
            for (name, _) in app.components.iter().filter(|(_, spec)| spec.range.is_some()) {
                let id = ComponentId::new(app.name.clone(), name.clone());
                self.load.begun.insert(id.clone(), before.remove(&id).unwrap_or_default());
            }
        }
        if self.load.was_busy || !self.load.begun.is_empty() {
            self.load.plan(cx);
        }
    }

    /// Measures the replicas, and announces the load when that is due.
    pub(super) fn measure(&mut self, cx: &mut Cx<'_>) {
        let mut snapshot = LoadSnapshot::default();
        let mut samples = Vec::new();
        for (id, begun) in &self.load.begun {
            if let Some(spec) = self.scheduler.replicas.serving.get(id) {
                let calls = self.serving.under_way(id);
                let capacity = spec.limits.concurrency.unwrap_or(CONCURRENCY);
                samples.push((id.clone(), Sample { calls, capacity, begun: *begun, refused: 0 }));
                snapshot.calls.insert(id.clone(), calls);
            } else if self.is_waited_for(id) {
                snapshot.waited_for.push(id.clone());
            }
        }
        self.load.reporter.measure(cx.now, samples);
        if self.load.next_check <= cx.now {
            self.load.next_check = cx.now.plus(LOAD_CHECK_INTERVAL);
            snapshot
                .calls
                .extend(self.serving.targets().map(|id| (id.clone(), self.serving.under_way(id))));
            self.load.was_busy = !snapshot.calls.is_empty() || !snapshot.waited_for.is_empty();
            if let Some(load) = self.load.reporter.announce(cx.now, snapshot) {
                self.publish_load(&load, cx);
                self.load.reporter.handle_announced(cx.now, load);
            }
        }
        self.load.is_planned = false;
        self.plan_measurements(cx);
    }
}
