//! Timers: which node runs them is decided in `mesh::core::timers`. Here stands what a real node's driver does around
//! it.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::call::ErrorKind;
use wattle_contracts::id::NodeId;
use wattle_contracts::record::{RecordKey, TimerRuns};
use wattle_mesh_core::membership::NodeStatus;
use wattle_mesh_core::time::Time;
use wattle_mesh_core::timers::{Firing, Output, Timers};

use super::{Cx, Machine, Wake};
use crate::mutant::Mutant;
use crate::simulated_mesh::event::SimEvent;
use crate::simulated_mesh::fabric::draw;

/// The timers of a node.
#[derive(Debug)]
pub(super) struct TimerRunner {
    timers: Timers,
    /// What is to be done in the next turn.
    pending: Vec<Output>,
    wakes: Time,
    next: u64,
    /// What components are called for.
    calls: BTreeMap<u64, Firing>,
}

impl TimerRunner {
    /// Whether no timer is being handled.
    pub(super) fn is_idle(&self) -> bool {
        self.calls.is_empty()
    }

    pub(super) fn new(me: NodeId) -> Self {
        Self {
            timers: Timers::new(me),
            pending: Vec::new(),
            wakes: Time::NEVER,
            next: 0,
            calls: BTreeMap::new(),
        }
    }
}

impl Machine {
    /// Takes over the timers that are declared.
    pub(super) fn declare_timers(&mut self) {
        let desired = &self.desired;
        let apps =
            desired.apps().filter_map(|app| Some((app, desired.version(&app.name)?.at.written())));
        self.timers.timers.handle_apps(apps, &mut self.timers.pending);
    }

    /// Nodes have written what they have run.
    pub(super) fn read_timer_runs(
        &mut self,
        keys: impl IntoIterator<Item = RecordKey>,
        cx: &mut Cx<'_>,
    ) {
        for key in keys {
            let record = self.replicator.records().and_then(|set| set.get(&key));
            let Some(record) = record else { continue };
            let Some(report) = TimerRuns::of(record) else { continue };
            let TimerRunner { timers, pending, .. } = &mut self.timers;
            timers.handle_runs(record.version.writer, &report, pending);
        }
        if !self.timers.timers.is_empty() {
            cx.wake(cx.now, Wake::Timers);
        }
    }

    /// Does what is due.
    pub(super) fn step_timers(&mut self, cx: &mut Cx<'_>) {
        if self.timers.wakes <= cx.now {
            self.timers.wakes = Time::NEVER;
        }
        if self.timers.timers.is_empty() || self.is_stopping() {
            return;
        }
        let is_alive = |node: &NodeId| self.node.status(*node) == Some(NodeStatus::Alive);
        let mut alive: BTreeSet<NodeId> =
            self.node.everybody().filter(is_alive).chain([self.me]).collect();
        let mut members = (*self.members).clone();
        if self.is_broken(Mutant::RunAlone) {
            (alive, members) = ([self.me].into(), [self.me].into());
        }
        let mut out = std::mem::take(&mut self.timers.pending);
        // Taken out, so that it can look at the rest of the machine.
        let mut timers = std::mem::replace(&mut self.timers.timers, Timers::new(self.me));
        timers.handle_members(cx.now, &members, alive);
        timers.handle_timeout(
            cx.now,
            cx.wall,
            |node, component| match node == self.me {
                true => self.runs(component),
                false => {
                    self.node.runs(node).is_some_and(|runs| runs.components.contains_key(component))
                }
            },
            &mut out,
        );
        let due = timers.next_deadline();
        self.timers.timers = timers;
        if due < self.timers.wakes {
            self.timers.wakes = due;
            cx.wake(due, Wake::Timers);
        }
        for output in out {
            self.perform_timer_output(output, cx);
        }
    }

    fn perform_timer_output(&mut self, output: Output, cx: &mut Cx<'_>) {
        match output {
            Output::Write(report) => {
                let (key, body) = report.to_record(self.me);
                self.put_record(key, body, cx);
            }
            Output::Fire(firing) => {
                if firing.attempt == 1 {
                    let (timer, planned) = (firing.timer.clone(), firing.planned);
                    cx.happens(SimEvent::TimerBegan { timer, planned });
                }
                self.timers.next += 1;
                let id = self.timers.next;
                if !self.begin_timer(id, &firing, cx) {
                    let takes = self.behaviour_of(&firing.component).takes;
                    cx.wake(cx.now.plus(takes), Wake::Timer(id));
                }
                self.timers.calls.insert(id, firing);
            }
            Output::Failed { .. } => {}
            Output::RanTwice { timer, node, .. } => {
                cx.happens(SimEvent::TimerRanTwice { timer, on: node });
            }
            Output::HeldBack { timer, .. } => cx.happens(SimEvent::TimerHeldBack { timer }),
            Output::RanElsewhere { .. } | Output::Unknown { .. } => {}
        }
    }

    /// A component that is made up is done with a timer.
    pub(super) fn timer_due(&mut self, id: u64, cx: &mut Cx<'_>) {
        let Some(firing) = self.timers.calls.get(&id) else { return };
        let has_failed = draw(self.behaviour_of(&firing.component).fails_ppm, cx.rng);
        self.timer_ended(id, if has_failed { Err(ErrorKind::Trapped) } else { Ok(()) }, cx);
    }

    /// A component is done with a timer.
    pub(super) fn timer_ended(&mut self, id: u64, result: Result<(), ErrorKind>, cx: &mut Cx<'_>) {
        let TimerRunner { timers, pending, calls, .. } = &mut self.timers;
        let Some(firing) = calls.remove(&id) else { return };
        let result = result.map_err(|kind| kind.to_string());
        timers.handle_ended(cx.now, cx.wall, &firing, result, pending);
        cx.wake(cx.now, Wake::Timers);
    }
}
