//! How busy components are here whose number of replicas follows that: measured and told as by the scheduler of a real node.

use std::collections::BTreeMap;
use std::time::Duration;

use wattle_contracts::id::{ComponentId, NodeId};
use wattle_mesh_core::scaling::{Meter, Report, Sample};
use wattle_mesh_core::statement::{self, ComponentLoad};

use super::{Cx, Machine, Wake};

/// How often they are measured.
const MEASURE_INTERVAL: Duration = Duration::from_millis(500);

/// The load is told with each of so many measurements.
const MEASUREMENTS_PER_REPORT: u32 = 4;

/// How many calls a component takes at once that does not say so.
const CONCURRENCY: u32 = 256;

/// What a node knows of its load.
#[derive(Debug, Default)]
pub(super) struct LoadReporter {
    components: BTreeMap<ComponentId, Measured>,
    measurements: u32,
    is_planned: bool,
    said: statement::Load,
}

#[derive(Debug, Default)]
struct Measured {
    meter: Meter,
    capacity: u32,
    /// Calls that were begun.
    begun: u64,
}

impl LoadReporter {
    /// A call of `component` begins.
    pub(super) fn begun(&mut self, component: &ComponentId, cx: &mut Cx<'_>) {
        if let Some(measured) = self.components.get_mut(component) {
            measured.begun += 1;
        }
        self.plan(cx);
    }

    fn plan(&mut self, cx: &mut Cx<'_>) {
        if !std::mem::replace(&mut self.is_planned, true) {
            cx.wake(cx.now.plus(MEASURE_INTERVAL), Wake::Measure);
        }
    }
}

impl Machine {
    /// Begins to measure what is declared with a range of replicas, if anything is.
    pub(super) fn plan_measurements(&mut self, cx: &mut Cx<'_>) {
        let mut before = std::mem::take(&mut self.load.components);
        for app in self.desired.apps() {
            for (name, spec) in app.components.iter().filter(|(_, spec)| spec.range.is_some()) {
                let id = ComponentId::new(app.name.clone(), name.clone());
                let known = before.remove(&id).unwrap_or_default();
                let capacity = spec.limits.concurrency.unwrap_or(CONCURRENCY);
                self.load.components.insert(id, Measured { capacity, ..known });
            }
        }
        // An idle node with fixed replicas has nothing to report until a call begins.
        let is_busy =
            self.serving.targets().next().is_some() || !self.load.said.components.is_empty();
        if is_busy || !self.load.components.is_empty() {
            self.load.plan(cx);
        }
    }

    /// Measures them, and tells the others now and then.
    pub(super) fn measure(&mut self, cx: &mut Cx<'_>) {
        self.load.is_planned = false;
        for (id, measured) in &mut self.load.components {
            let sample = Sample {
                calls: self.serving.under_way(id),
                capacity: measured.capacity,
                begun: measured.begun,
                refused: 0,
            };
            measured.meter.handle(cx.now, sample);
        }
        self.load.measurements += 1;
        if self.load.measurements.is_multiple_of(MEASUREMENTS_PER_REPORT) {
            let busy = |id: &ComponentId| {
                let percent =
                    self.load.components.get(id).map_or(0, |one| one.meter.percent(cx.now));
                let percent = u16::try_from(percent).unwrap_or(u16::MAX);
                let calls = u16::try_from(self.serving.under_way(id)).unwrap_or(u16::MAX);
                let busy_percent = percent.max(self.is_waited_for(id).into());
                let load = ComponentLoad { calls, busy_percent };
                (id.clone(), u32::from(load))
            };
            let components =
                self.load.components.keys().chain(self.serving.targets()).map(busy).collect();
            let load = statement::Load { components, ..statement::Load::default() };
            if load != self.load.said {
                self.load.said = load.clone();
                self.publish_load(&load, cx);
            }
        }
        self.plan_measurements(cx);
    }

    /// What is known of a component on a node, for the number of its replicas.
    pub(super) fn load_report(&self, component: &ComponentId, node: NodeId) -> Report {
        let said = self.node.statements(node).and_then(|said| said.load.as_ref());
        let percent = said.map_or(0, |load| load.of(component).busy_percent);
        let is_running = match node == self.me {
            true => self.runs(component),
            false => {
                self.node.runs(node).is_some_and(|runs| runs.components.contains_key(component))
            }
        };
        let is_near = node == self.me || self.node.is_near(node);
        let is_failing =
            self.node.runs(node).is_some_and(|runs| runs.failing.contains_key(component));
        Report { is_running, is_failing, busy_percent: is_near.then(|| percent.into()) }
    }
}
