//! Drives the timers of `mesh::core`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wattle_contracts::call::ErrorKind;
use wattle_contracts::id::NodeId;
use wattle_contracts::record::{Handler, RecordKey, TimerRuns};
use wattle_mesh_core::live_nodes::LiveNodes;
use wattle_mesh_core::membership::NodeStatus;
use wattle_mesh_core::statement::Topic;
use wattle_mesh_core::time::Time;
use wattle_mesh_core::timers::{Firing, NodeVersion, Output, TimerNotes, Timers};

use super::{Cx, Effect, Machine, Then, Wake};
use crate::mutant::Mutant;
use crate::simulated_mesh::disk::Op;
use crate::simulated_mesh::event::SimEvent;
use crate::simulated_mesh::fabric::draw;
use crate::simulated_mesh::observation::Observation;

/// The timers of a node.
#[derive(Debug)]
pub(super) struct TimerRunner {
    timers: Timers,
    /// The outputs to execute in the next turn.
    pending: Vec<Output>,
    wakes: Time,
    next: u64,
    /// The firings that components are handling.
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
    /// Loads the declared timers.
    pub(super) fn declare_timers(&mut self) {
        self.timers.timers.handle_desired(&self.desired, &mut self.timers.pending);
    }

    /// Reads the timer runs that nodes have recorded.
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

    /// Reads the notes on the disk, and publishes this node's own.
    pub(super) fn load_timer_notes(&mut self, cx: &mut Cx<'_>) {
        let TimerRunner { timers, pending, .. } = &mut self.timers;
        let stored = cx.disk.timer_notes();
        stored
            .iter()
            .for_each(|(node, notes)| timers.handle_notes(*node, notes.reports(), pending));
        if let Some(own) = stored.get(&self.me) {
            self.publish_timer_notes(own, cx);
        }
    }

    /// Handles a new statement with the notes of `node`.
    pub(super) fn hear_timer_notes(&mut self, node: NodeId, cx: &mut Cx<'_>) {
        let said = self.node.statements(node).filter(|_| node != self.me);
        let Some(notes) = said.and_then(|said| said.timers.clone()) else { return };
        let TimerRunner { timers, pending, .. } = &mut self.timers;
        timers.handle_notes(node, notes.reports(), pending);
        cx.out.push(Effect::Write { ops: vec![Op::TimerNotes(node, notes)], then: Then::Nothing });
        cx.wake(cx.now, Wake::Timers);
    }

    /// Continues once this node's notes are on disk.
    pub(super) fn notes_written(&mut self, notes: &TimerNotes, cx: &mut Cx<'_>) {
        self.publish_timer_notes(notes, cx);
        notes.reports().into_iter().for_each(|runs| cx.observes(Observation::Timers(runs)));
        let TimerRunner { timers, pending, .. } = &mut self.timers;
        timers.handle_notes(self.me, notes.reports(), pending);
        cx.wake(cx.now, Wake::Timers);
    }

    fn publish_timer_notes(&mut self, notes: &TimerNotes, cx: &mut Cx<'_>) {
        if let Some(statement) = self.sign_statement(Topic::Timers.name(), notes, cx) {
            self.node.handle_statement(cx.now, statement);
        }
    }

    /// Executes the timers' due actions.
    pub(super) fn step_timers(&mut self, cx: &mut Cx<'_>) {
        if self.timers.wakes <= cx.now {
            self.timers.wakes = Time::NEVER;
        }
        if self.timers.timers.is_empty() || self.is_stopping() {
            return;
        }
        self.read_timer_versions();
        let (members, nodes) = if self.is_broken(Mutant::RunAlone) {
            (Arc::default(), LiveNodes::new(self.me, []))
        } else {
            (self.members_on_this_side(), self.node.live_nodes())
        };
        let mut out = std::mem::take(&mut self.timers.pending);
        let serves = |id: &_| self.scheduler.replicas.serving.contains_key(id);
        self.timers.timers.advance((cx.now, cx.wall), &members, &nodes, serves, &mut out);
        let due = self.timers.timers.next_deadline();
        if due < self.timers.wakes {
            self.timers.wakes = due;
            cx.wake(due, Wake::Timers);
        }
        for output in out {
            self.perform_timer_output(output, cx);
        }
    }

    fn members_on_this_side(&self) -> Arc<BTreeSet<NodeId>> {
        // With thousands of nodes, a copy in each step would take a third of the simulation's time.
        if self.desired.offline_sites().is_empty() {
            return Arc::clone(&self.members);
        }
        let members = self.members.iter().copied();
        Arc::new(self.desired.on_this_side(members, |key| self.record_of(key)).collect())
    }

    fn read_timer_versions(&mut self) {
        // Without gossip, neither versions nor notes travel.
        if !self.settings.gossip {
            return;
        }
        let is_alive = |node: &NodeId| self.node.status(*node) == Some(NodeStatus::Alive);
        let alive = self.node.everybody().filter(is_alive).map(|node| NodeVersion {
            node,
            reads: self.reads_of(node),
            is_in_cell: self.node.is_near(node) && self.node.remote_member(node).is_none(),
        });
        let alive: Vec<_> = alive.collect();
        self.timers.timers.handle_versions(alive);
    }

    fn perform_timer_output(&mut self, output: Output, cx: &mut Cx<'_>) {
        match output {
            Output::Write(report) => {
                let (key, body) = report.to_record(self.me);
                self.put_record(key, body, cx);
            }
            Output::Note(notes) => {
                let ops = vec![Op::TimerNotes(self.me, notes.clone())];
                cx.out.push(Effect::Write { ops, then: Then::Noted(notes) });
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
            Output::Relieved { timer, .. } => {
                self.outcomes.outcomes.relieve(&timer.app, &Handler::Timer(timer.name));
                self.watch_outcomes(cx);
            }
            Output::RanElsewhere { .. } | Output::Unknown { .. } => {}
        }
    }

    /// Completes a timer for a stub component.
    pub(super) fn timer_due(&mut self, id: u64, cx: &mut Cx<'_>) {
        let Some(firing) = self.timers.calls.get(&id) else { return };
        let has_failed = draw(self.behaviour_of(&firing.component).fails_ppm, cx.rng);
        self.timer_ended(id, if has_failed { Err(ErrorKind::Trapped) } else { Ok(()) }, cx);
    }

    /// Handles a component's result for a timer.
    pub(super) fn timer_ended(&mut self, id: u64, result: Result<(), ErrorKind>, cx: &mut Cx<'_>) {
        let TimerRunner { timers, pending, calls, .. } = &mut self.timers;
        let Some(firing) = calls.remove(&id) else { return };
        let result = result.map_err(|kind| kind.to_string());
        timers.handle_ended(cx.now, cx.wall, &firing, result, pending);
        cx.wake(cx.now, Wake::Timers);
    }
}
