//! One timer on one node: decides whether this node should run it now.

use std::collections::BTreeMap;
use std::time::Duration;

use wattle_contracts::id::{AppName, ComponentId, Labels, NodeId};
use wattle_contracts::record::{CatchUp, DuringPartition, TimerRun, TimerSpec};
use wattle_contracts::schedule::{Schedule, ScheduleError};
use wattle_contracts::trust::UnixMillis;

use super::members::Members;
use super::{
    COMPLETE_TIME, HANDOVER_TIME, MAX_RUN_TIME, MISSED_AFTER, SETTLE_TIME, is_from_wrong_clock,
};
use crate::time::Time;

#[derive(Debug)]
pub(super) struct Timer {
    pub(super) spec: TimerSpec,
    pub(super) component: ComponentId,
    /// The label that this node shares with its site, if the component has an instance for each.
    pub(super) site: Option<Labels>,
    /// The time at which its app was declared. Earlier times are not caught up.
    pub(super) since: UnixMillis,
    schedule: Schedule,
    /// The time that was due last, and the next one.
    around: (UnixMillis, UnixMillis),
    /// The time since which this node has been the one that runs it.
    leads_since: Option<Time>,
    pub(super) phase: Phase,
    /// The first time that was held back since this node has lost the majority.
    pub(super) held_back: Option<UnixMillis>,
    /// Whether another node has succeeded since this one last ran it and failed.
    pub(super) is_relieved: bool,
    /// For each other node, the time up to which duplicate runs have been reported.
    pub(super) told: BTreeMap<NodeId, UnixMillis>,
}

/// The state of a timer on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Phase {
    Idle,
    /// The start of a run is being stored. The run waits for that.
    Writing,
    Running {
        attempt: u32,
    },
    /// It has failed, and is tried again.
    Waiting {
        attempt: u32,
        until: Time,
        why: String,
    },
}

/// Whether there is something to run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Due {
    No,
    /// It is not certain yet that no other node runs it.
    Soon,
    Now,
}

impl Timer {
    pub(super) fn new(
        app: &AppName,
        spec: &TimerSpec,
        since: UnixMillis,
    ) -> Result<Self, ScheduleError> {
        Ok(Self {
            component: ComponentId::new(app.clone(), spec.component.clone()),
            schedule: spec.schedule()?,
            spec: spec.clone(),
            site: None,
            since,
            // An empty range, so that it is computed on first use.
            around: (UnixMillis(1), UnixMillis(0)),
            leads_since: None,
            phase: Phase::Idle,
            held_back: None,
            is_relieved: false,
            told: BTreeMap::new(),
        })
    }

    pub(super) fn needs_majority(&self) -> bool {
        self.spec.during_partition == DuringPartition::Majority
    }

    /// Records whether this node is the one that runs it.
    pub(super) fn lead(&mut self, now: Time, leads: bool) {
        self.leads_since = leads.then(|| self.leads_since.unwrap_or(now));
    }

    /// The last time at which it was due, and the next.
    pub(super) fn around(&mut self, wall: UnixMillis) -> (UnixMillis, UnixMillis) {
        let (latest, next) = self.around;
        // Cached for each interval, since evaluating a pattern may be slow.
        if !(latest..next).contains(&wall) {
            let latest = self.schedule.latest(wall).unwrap_or(UnixMillis(0));
            let next = self.schedule.next_after(wall).unwrap_or(UnixMillis(u64::MAX));
            self.around = (latest, next);
        }
        self.around
    }

    /// Whether nobody has run it for the time `planned`, as far as the nodes have written.
    pub(super) fn is_open(
        &self,
        planned: UnixMillis,
        wall: UnixMillis,
        runs: &BTreeMap<NodeId, TimerRun>,
        members: &Members,
    ) -> bool {
        let late = Duration::from_millis(wall.0.saturating_sub(planned.0));
        let is_missed = late > MISSED_AFTER && !self.catches_up(wall, runs);
        let is_taken = |(by, run): (&NodeId, &TimerRun)| {
            // A lost node never finishes its run.
            let is_under_way = run.ended.is_none()
                && !run.interrupted
                && members.is_alive(*by)
                && wall < run.began.plus(MAX_RUN_TIME);
            let is_same = run.planned == planned && (run.ended.is_some() || self.needs_majority());
            let is_later = run.planned > planned && !is_from_wrong_clock(run.planned, wall);
            is_later || is_same || is_under_way
        };
        // A timer that runs already does not pause when real time approaches a wrong date.
        let goes_on = self.since > wall && late <= MISSED_AFTER && !runs.is_empty();
        let is_declared = planned > self.since || goes_on || is_from_wrong_clock(self.since, wall);
        is_declared && !is_missed && !runs.iter().any(is_taken)
    }

    /// Whether a missed time is made up for. After a clock was set back, dates in the future hide which times were run
    /// and since when the app exists: nothing is made up for until the timer has run again.
    fn catches_up(&self, wall: UnixMillis, runs: &BTreeMap<NodeId, TimerRun>) -> bool {
        let is_wrong = |time: UnixMillis| is_from_wrong_clock(time, wall);
        let last = runs.values().map(|run| run.planned).filter(|at| !is_wrong(*at)).max();
        let has_run_since =
            |start: UnixMillis| last.is_some_and(|at| at > start || is_wrong(start));
        let hidden = runs.values().filter(|run| is_wrong(run.planned)).map(|run| run.first);
        self.spec.catch_up != CatchUp::None
            && hidden.chain(is_wrong(self.since).then_some(self.since)).all(has_run_since)
    }

    /// Whether this node may run it for the time `planned`, which is open.
    pub(super) fn due(
        &self,
        now: Time,
        planned: UnixMillis,
        wall: UnixMillis,
        members: &Members,
    ) -> Due {
        let Some(since) = self.leads_since else { return Due::No };
        if members.is_one() {
            return Due::Now;
        }
        let leads_for = now.since(since);
        let is_certain = if self.needs_majority() {
            let late = Duration::from_millis(wall.0.saturating_sub(planned.0));
            let complete_for = members.complete_since().map(|since| now.since(since));
            leads_for >= late + HANDOVER_TIME
                || (leads_for >= SETTLE_TIME && complete_for >= Some(COMPLETE_TIME))
        } else {
            leads_for >= SETTLE_TIME
        };
        if is_certain { Due::Now } else { Due::Soon }
    }
}
