//! The runs that nodes have recorded. They determine where this node continues, and reveal
//! duplicate runs.

use std::collections::BTreeMap;

use wattle_contracts::id::NodeId;
use wattle_contracts::record::{TimerRun, TimerRuns};
use wattle_contracts::trust::UnixMillis;

use super::timer::Phase;
use super::{Output, TimerId, Timers, firing, is_from_wrong_clock};
use crate::time::Time;

impl Timers {
    /// Handles a node's newest report, from its record or its notes.
    pub(super) fn handle_report(&mut self, by: NodeId, report: &TimerRuns, out: &mut Vec<Output>) {
        self.record_sites(by, report);
        for (name, run) in &report.timers {
            let id = TimerId { app: report.app.clone(), name: name.clone() };
            let site = self.timers.get(&id).and_then(|timer| timer.site.as_ref());
            if site.is_some_and(|site| self.is_foreign(&id.app, by, site)) {
                if by != self.me {
                    self.runs.entry(id).or_default().remove(&by);
                }
                continue;
            }
            if by == self.me {
                self.handle_own_run(id, run, out)
            } else {
                self.handle_other_run(id, by, run, out)
            }
        }
        if by == self.me && self.own_runs(&report.app) == *report {
            self.unwritten.remove(&report.app);
        }
    }

    fn handle_own_run(&mut self, id: TimerId, run: &TimerRun, out: &mut Vec<Output>) {
        let runs = self.runs.entry(id.clone()).or_default();
        // A node that was restored from a backup gets its later runs back from the others.
        let is_idle = self.timers.get(&id).is_none_or(|timer| timer.phase == Phase::Idle);
        if is_idle && runs.get(&self.me).is_some_and(|own| own.planned < run.planned) {
            runs.remove(&self.me);
        }

        let own = runs.entry(self.me).or_insert_with(|| {
            // After a restart, a node only knows its recorded runs. One without an end was
            // interrupted.
            let interrupted = run.ended.is_none();
            if interrupted {
                self.unwritten.insert(id.app.clone(), Time::ZERO);
            }
            TimerRun { interrupted, ..run.clone() }
        });
        if *own == *run
            && let Some(timer) = self.timers.get_mut(&id)
            && timer.phase == Phase::Writing
        {
            timer.phase = Phase::Running { attempt: 1 };
            out.push(Output::Fire(firing(&id, timer, run.planned, 1)));
        }
    }

    fn handle_other_run(
        &mut self,
        id: TimerId,
        node: NodeId,
        run: &TimerRun,
        out: &mut Vec<Output>,
    ) {
        let runs = self.runs.entry(id.clone()).or_default();
        if runs.insert(node, run.clone()).as_ref() == Some(run) {
            return;
        }
        let Some(timer) = self.timers.get_mut(&id) else { return };
        if let Some(here) = runs.get(&self.me)
            && here.first <= run.planned
            && run.first <= here.planned
            && self
                .wall
                .is_none_or(|wall| !is_from_wrong_clock(here.planned.max(run.planned), wall))
        {
            let until = here.planned.min(run.planned);
            let told = timer.told.entry(node).or_insert(UnixMillis(0));
            if *told < until {
                *told = until;
                let (here, there) = (here.clone(), run.clone());
                out.push(Output::RanTwice { timer: id.clone(), here, node, there });
            }
        }
        let has_succeeded = run.ended.is_some() && run.failure.is_none();
        let has_failed_here =
            |here: &TimerRun| here.failure.is_some() && here.planned < run.planned;
        if has_succeeded
            && runs.get(&self.me).is_some_and(has_failed_here)
            && !std::mem::replace(&mut timer.is_relieved, true)
        {
            out.push(Output::Relieved { timer: id.clone(), node });
        }
        if timer.held_back.is_some_and(|held_back| held_back <= run.planned) {
            timer.held_back = None;
            out.push(Output::RanElsewhere { timer: id, node, there: run.clone() });
        }
    }
}

/// Creates a new run. It continues this node's last series, unless another node has run the timer
/// since.
pub(super) fn begin(
    me: NodeId,
    planned: UnixMillis,
    wall: UnixMillis,
    runs: &BTreeMap<NodeId, TimerRun>,
) -> TimerRun {
    let counts = |run: &TimerRun| !is_from_wrong_clock(run.planned, wall);
    let goes_on = |own: &&TimerRun| {
        let mut others = runs.iter().filter(|(node, run)| **node != me && counts(run));
        counts(own) && others.all(|(_, run)| run.planned < own.first)
    };
    let streak = runs.get(&me).filter(goes_on);
    let (first, count) = match streak {
        Some(own) if own.planned < planned => (own.first, own.count.saturating_add(1)),
        Some(own) => (own.first, own.count),
        None => (planned, 1),
    };
    let (ended, interrupted, failure) = (None, false, None);
    let failed = streak.map_or(0, |own| own.failed);
    TimerRun { planned, first, count, began: wall, ended, interrupted, failure, failed }
}

/// Ends a run after this number of `attempts`.
pub(super) fn end(run: &mut TimerRun, wall: UnixMillis, attempts: u32, failure: Option<&str>) {
    run.ended = Some(wall);
    run.failure = failure.map(TimerRun::short_failure);
    run.failed =
        failure.map_or(0, |_| run.failed.saturating_add(attempts).min(TimerRun::MAX_FAILED));
}
