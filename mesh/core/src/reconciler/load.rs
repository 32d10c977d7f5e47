//! Measures the load of a node, and decides when it is announced.

use std::collections::BTreeMap;
use std::time::Duration;

use wattle_contracts::id::{ComponentId, NodeId};

use crate::live_nodes::LiveNodes;
use crate::scaling::{Meter, ReplicaReport, Sample};
use crate::statement::{ComponentLoad, Load};
use crate::time::Time;

/// Interval of the calls of [`LoadReporter::announce`].
pub const LOAD_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Interval of the calls of [`LoadReporter::measure`].
pub const MEASURE_INTERVAL: Duration = Duration::from_millis(200);

/// Interval at which an unchanged load is announced again.
const LOAD_REPORT_INTERVAL: Duration = Duration::from_secs(10 * 60);

/// Smallest change of memory that is announced, in bytes: every allocation changes it, and each
/// announcement is a signature that every node of the cell verifies.
const MIN_MEMORY_CHANGE_BYTES: u64 = 8 * 1024 * 1024;

/// Smallest change of a component's load that is announced, in percent of its concurrency.
const MIN_BUSY_CHANGE_PERCENT: u16 = 5;

/// The load of a component for which calls are waiting: enough for one replica.
const WAITING_PERCENT: u16 = 1;

/// The load of a node at one moment.
#[derive(Debug, Default)]
pub struct LoadSnapshot {
    /// The number of calls in flight in each replica.
    pub calls: BTreeMap<ComponentId, u32>,
    /// The components for whose start calls are waiting.
    pub waited_for: Vec<ComponentId>,
    /// The number of calls that the node takes at once.
    pub capacity: u32,
    /// The resident memory of its process, in bytes.
    pub memory_bytes: u64,
}

/// The smoothed load of this node's replicas, and its last announcement.
#[derive(Debug, Default)]
pub struct LoadReporter {
    meters: BTreeMap<ComponentId, Meter>,
    announced: Option<(Time, Load)>,
}

impl LoadReporter {
    /// Takes a sample of each replica whose count follows the load, and forgets all others.
    pub fn measure(&mut self, now: Time, samples: impl IntoIterator<Item = (ComponentId, Sample)>) {
        let mut before = std::mem::take(&mut self.meters);
        for (id, sample) in samples {
            let mut meter = before.remove(&id).unwrap_or_default();
            meter.handle(now, sample);
            self.meters.insert(id, meter);
        }
    }

    /// Whether a measured replica was called recently.
    pub fn is_busy(&self, now: Time, id: &ComponentId) -> bool {
        self.percent(now, id) > 0
    }

    /// The statement to publish, unless it is close to the last one.
    pub fn announce(&self, now: Time, snapshot: LoadSnapshot) -> Option<Load> {
        let LoadSnapshot { calls, waited_for, capacity, memory_bytes } = snapshot;
        let busy = calls.values().sum();
        let waiting = u32::from(ComponentLoad { calls: 0, busy_percent: WAITING_PERCENT });
        let mut components: BTreeMap<_, _> =
            waited_for.into_iter().map(|id| (id, waiting)).collect();
        for (id, calls) in calls {
            let short = |number: u32| u16::try_from(number).unwrap_or(u16::MAX);
            let busy_percent = short(self.percent(now, &id));
            components.insert(id, ComponentLoad { calls: short(calls), busy_percent }.into());
        }
        let load = Load { busy, capacity, memory_bytes, components };
        let is_known = self.announced.as_ref().is_some_and(|(at, announced)| {
            now.since(*at) < LOAD_REPORT_INTERVAL && is_like(announced, &load)
        });
        (!is_known).then_some(load)
    }

    /// Records that `load` was published.
    pub fn handle_announced(&mut self, now: Time, load: Load) {
        self.announced = Some((now, load));
    }

    fn percent(&self, now: Time, id: &ComponentId) -> u32 {
        self.meters.get(id).map_or(0, |meter| meter.percent(now))
    }
}

/// The state of `component` on the node `of`, for its replica count.
pub(super) fn report(
    nodes: &LiveNodes<'_>,
    component: &ComponentId,
    of: NodeId,
    is_called: impl Fn(&ComponentId) -> bool,
) -> ReplicaReport {
    let Some(node) = nodes.get(of) else { return ReplicaReport::default() };
    let mut percent = node.load.map_or(0, |load| load.of(component).busy_percent);
    // Every node counts announced loads, its own included, so that all get the same result. But a
    // component that has just woken up is not stopped because its load has not been announced yet.
    if of == nodes.me() && percent == 0 && is_called(component) {
        percent = WAITING_PERCENT;
    }
    ReplicaReport {
        is_running: node.runs.components.contains_key(component),
        is_failing: node.runs.failing.contains_key(component),
        busy_percent: (!node.from_summary).then_some(percent.into()),
    }
}

/// Whether both loads lead to the same choice of nodes and the same replica counts.
fn is_like(announced: &Load, now: &Load) -> bool {
    let Load { busy, capacity, memory_bytes, components } = announced;
    (busy, capacity) == (&now.busy, &now.capacity)
        && memory_bytes.abs_diff(now.memory_bytes) < MIN_MEMORY_CHANGE_BYTES
        && components.keys().eq(now.components.keys())
        && components.keys().all(|id| is_as_busy(announced.of(id), now.of(id)))
}

fn is_as_busy(announced: ComponentLoad, now: ComponentLoad) -> bool {
    announced.calls == now.calls
        && announced.busy_percent.abs_diff(now.busy_percent) < MIN_BUSY_CHANGE_PERCENT
        // An idle replica may be stopped.
        && (announced.busy_percent == 0) == (now.busy_percent == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_change_is_not_announced_but_the_end_of_a_load_is() {
        let busy = |busy_percent| ComponentLoad { calls: 0, busy_percent };
        assert!(is_as_busy(busy(50), busy(53)));
        assert!(!is_as_busy(busy(50), busy(56)));
        assert!(!is_as_busy(busy(1), busy(0)) && !is_as_busy(busy(0), busy(1)));
    }

    #[test]
    fn waiting_calls_are_announced_and_repeated_only_after_the_interval() {
        let web: ComponentId = "shop/web".parse().unwrap();
        let waiting = || LoadSnapshot { waited_for: vec![web.clone()], ..LoadSnapshot::default() };
        let mut reporter = LoadReporter::default();
        let load = reporter.announce(Time::ZERO, waiting()).unwrap();
        assert_eq!(load.of(&web).busy_percent, WAITING_PERCENT);
        reporter.handle_announced(Time::ZERO, load);
        assert_eq!(reporter.announce(Time::since_start(LOAD_CHECK_INTERVAL), waiting()), None);
        assert!(reporter.announce(Time::since_start(LOAD_REPORT_INTERVAL), waiting()).is_some());
    }
}
