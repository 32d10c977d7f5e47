//! Compares the handlers of a new version with those of the previous one, by their outcomes on one node.
//!
//! Only one version runs at a time, so a failure may have a cause outside both, such as a device that is off. The rollback
//! is therefore an experiment:
//!
//! 1. If the previous version fails too, the new one returns. While it goes on failing, the experiment is repeated at
//!    growing intervals, because the outside cause may have hidden a fault of its own.
//! 2. If the previous version succeeds, the outside cause may just have ended. The new one gets a second trial.
//! 3. If that fails, and the previous version succeeds again, the rollback is final.
//!
//! Bounds: one entry for each handler of the previous version.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wattle_contracts::id::AppName;
use wattle_contracts::record::{Handler, HandlerKey, Update};

use super::evidence::{DEFAULT_TOLERANCE, Evidence, MIN_FAILING_TIME, excuses_more, is_unreliable};
use crate::outcomes::{OUTAGE_TIME, Outcomes, SAMPLE_INTERVAL, Tally};
use crate::time::Time;

/// Number of successes that end the judging of a handler.
const SUCCESSES: u64 = 20;

/// The same for a timer, all of whose runs are alike.
const TIMER_SUCCESSES: u64 = 3;

/// Number of successes that show that the previous version works. For a timer it is one.
const PREVIOUS_SUCCESSES: u64 = 3;

/// Time after a rollback for which failures don't count: the other nodes may still run the new version.
const ROLLBACK_TIME: Duration = Duration::from_secs(3);

/// Time for which a failure that both versions share is not examined again. It doubles with each return.
const FIRST_EXCUSE: Duration = Duration::from_secs(120);

/// The version that runs on a node, once it has finished switching.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// The new one.
    New,
    /// The one that runs after a provisional failure.
    AfterFailure,
}

/// The result of the calls after a provisional failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Experiment {
    /// There were too few.
    Open,
    /// They fail too.
    Fails,
    /// They have succeeded, whatever has happened since.
    Succeeds {
        /// Whether the last one has.
        is_current: bool,
    },
}

/// The handlers that both versions may have, on one node.
#[derive(Debug)]
pub(super) struct Comparison {
    handlers: BTreeMap<HandlerKey, Compared>,
    /// The percentage of calls that may fail.
    tolerance: u8,
    /// Whether the new version goes on running after a failure.
    is_manual: bool,
    /// The present phase, and its start.
    phase: Option<(Phase, Time)>,
    /// All handlers of the previous version.
    previous: BTreeSet<HandlerKey>,
    /// The calls of all other handlers: at the start of the phase, and now.
    added: (Tally, Tally),
    /// The successes of all the app's handlers at the last step.
    successes: u64,
}

#[derive(Debug)]
struct Compared {
    handler: Handler,
    /// Its calls on this node at the last step.
    seen: Tally,
    /// The record of the previous version.
    before: Tally,
    /// The part of it that followed the last rollback.
    after_rollback: Tally,
    /// The longest pause between the last calls of the previous version, if they were regular.
    pause: Option<Duration>,
    evidence: Evidence,
    /// The end of the time in which its failures are taken for those that the previous version shares.
    excused_until: Option<Time>,
    /// Whether the previous version has succeeded in this phase.
    has_worked: bool,
}

impl Comparison {
    /// Begins before any node has switched, so that `outcomes` are those of the previous version.
    pub(super) fn new(now: Time, update: &Update, outcomes: &Outcomes) -> Self {
        let app = &update.previous.name;
        let known: BTreeMap<_, _> = outcomes.of(app).collect();
        let compared = |(_, handler): (_, Handler)| {
            let key = handler.key();
            let known = known.get(&key);
            let has_failed = known.is_some_and(|it| it.has_stopped_working());
            let compared = Compared {
                handler,
                seen: known.map(|it| it.total()).unwrap_or_default(),
                before: known.map(|it| it.recent()).unwrap_or_default(),
                after_rollback: Tally::default(),
                pause: known.and_then(|it| it.usual_pause(now)),
                evidence: Evidence::default(),
                excused_until: has_failed.then(|| now.plus(FIRST_EXCUSE)),
                has_worked: false,
            };
            (key, compared)
        };
        let handlers: BTreeMap<_, _> = update.previous.handlers().map(compared).collect();
        Self {
            previous: handlers.keys().copied().collect(),
            handlers,
            added: Default::default(),
            tolerance: update.policy.max_errors_percent.unwrap_or(DEFAULT_TOLERANCE),
            is_manual: update.policy.is_manual,
            phase: None,
            successes: successes(app, outcomes),
        }
    }

    /// Whether it began before the handlers of the version before `update` were known.
    pub(super) fn lacks_previous(&self, update: &Update) -> bool {
        self.previous.is_empty() && update.previous.handlers().next().is_some()
    }

    /// Reads the calls since the last step. Returns the number of successes of the new version among them.
    pub(super) fn observe(
        &mut self,
        now: Time,
        phase: Option<Phase>,
        (app, outcomes): (&AppName, &Outcomes),
    ) -> u64 {
        // The calls around a switch belong to neither version for certain.
        let lasting = self.phase.filter(|(known, _)| Some(*known) == phase);
        if lasting.is_none() {
            self.begin(now, phase);
        }

        let mut added = Tally::default();
        for (key, known) in outcomes.of(app) {
            if !self.previous.contains(&key) {
                added += known.total();
            }
            let Some(one) = self.handlers.get_mut(&key) else { continue };
            let sample = known.total().since(std::mem::replace(&mut one.seen, known.total()));
            match lasting {
                Some((Phase::New, _)) => one.add_new(now, sample),
                // Its successes alone would make a handler that fails half of its calls look sound.
                Some((Phase::AfterFailure, since))
                    if sample.failures > 0 && now.since(since) < ROLLBACK_TIME => {}
                Some((Phase::AfterFailure, _)) => one.add_previous(now, sample, self.tolerance),
                None => {}
            }
        }

        self.added = (lasting.map_or(added, |_| self.added.0), added);
        let before = std::mem::replace(&mut self.successes, successes(app, outcomes));
        let is_new = matches!(lasting, Some((Phase::New, _)));
        if is_new { self.successes.saturating_sub(before) } else { 0 }
    }

    /// The calls in this phase of the handlers that the previous version lacks.
    pub(super) fn of_added_handlers(&self) -> Tally {
        let (at_start, now) = self.added;
        now.since(at_start)
    }

    /// Stops judging the handlers that have `passed` on any node of the unit.
    pub(super) fn forget(&mut self, passed: &BTreeSet<HandlerKey>) {
        self.handlers.retain(|key, _| !passed.contains(key));
    }

    /// Compares a second trial with the calls after the rollback alone, if those excuse more: something outside has
    /// changed, which the many earlier calls would hide. A few failures are taken for chance, except at a handler
    /// that `has_no_trial_left`.
    pub(super) fn retry(&mut self, has_no_trial_left: impl Fn(HandlerKey) -> bool) {
        for (key, one) in &mut self.handlers {
            let latest = one.after_rollback;
            let counts = has_no_trial_left(*key) || is_unreliable(latest, self.tolerance);
            if counts && excuses_more(latest, one.before) {
                one.before = latest;
            }
        }
    }

    /// Whether no handler is left to judge.
    pub(super) fn is_empty(&self) -> bool {
        self.handlers.is_empty()
    }

    /// The handlers of the new version that have succeeded often enough.
    pub(super) fn passed(&self) -> impl Iterator<Item = HandlerKey> {
        let has_passed = |one: &Compared| {
            let needed = if one.is_timer() { TIMER_SUCCESSES } else { SUCCESSES };
            one.evidence.has_succeeded(needed, self.tolerance)
        };
        self.in_phase(Phase::New).filter(move |(_, one)| has_passed(one)).map(|(key, _)| *key)
    }

    /// The handler that first shows a regression, with its calls, and the time from which it has failed long enough. A
    /// tendency is enough once it has lasted for `limit`, or if all calls have failed for the time of an outage.
    pub(super) fn regression(&self, limit: Option<Duration>) -> Option<(Time, &Handler, Tally)> {
        let timed = self.judged().filter_map(|one| {
            let Compared { handler, evidence, before, .. } = one;
            let (first, last) = evidence.failed?;
            let tends = evidence.tends_to_be_worse_than(*before, self.tolerance);
            let is_outage = evidence.tally.successes == 0 && last.since(first) >= OUTAGE_TIME;
            let time = if evidence.is_worse_than(*before, self.tolerance) || (tends && is_outage) {
                MIN_FAILING_TIME
            } else {
                limit.filter(|_| tends)?.max(MIN_FAILING_TIME)
            };
            Some((first.plus(time), handler, evidence.tally))
        });
        timed.min_by_key(|(at, ..)| *at)
    }

    /// The time until which the new version should not count as healthy, because a handler has just failed or is about to
    /// be called. No call is awaited for longer than `patience`.
    pub(super) fn undecided_until(&self, patience: Duration) -> Time {
        let Some((_, since)) = self.phase else { return Time::ZERO };
        let until = |one: &Compared| match one.evidence.failed {
            Some((_, last)) if one.evidence.may_be_worse_than(one.before, self.tolerance) => {
                Some(last.plus(patience))
            }
            _ if one.evidence.tally.calls() > 0 => None,
            _ => {
                let pause = one.pause.filter(|pause| *pause < patience)?;
                Some(since.plus((pause * 2 + SAMPLE_INTERVAL).min(patience)))
            }
        };
        self.judged().filter_map(until).max().unwrap_or(Time::ZERO)
    }

    /// The result of the calls of `handler` since its provisional failure.
    pub(super) fn experiment(&self, handler: HandlerKey) -> Experiment {
        match self.in_phase(Phase::AfterFailure).find(|(key, _)| **key == handler) {
            Some((_, one)) if one.has_worked => {
                Experiment::Succeeds { is_current: one.evidence.has_just_succeeded() }
            }
            Some((_, one)) if one.evidence.fails_too(self.tolerance) => Experiment::Fails,
            _ => Experiment::Open,
        }
    }

    /// Handles the `returns`th return of the new version, because the previous one has failed on `handler` too. One cause
    /// often fails several handlers, so all that fail now are excused.
    pub(super) fn excuse(
        &mut self,
        now: Time,
        (handler, returns): (HandlerKey, u32),
        (app, outcomes): (&AppName, &Outcomes),
    ) {
        let time = FIRST_EXCUSE.saturating_mul(2_u32.saturating_pow(returns.saturating_sub(1)));
        let failing = outcomes.of(app).filter(|(_, known)| known.has_just_failed());
        for key in failing.map(|(key, _)| key).chain([handler]) {
            if let Some(one) = self.handlers.get_mut(&key) {
                one.excused_until = Some(now.plus(time));
            }
        }
    }

    fn begin(&mut self, now: Time, phase: Option<Phase>) {
        self.phase = phase.map(|phase| (phase, now));
        for one in self.handlers.values_mut() {
            let ended = std::mem::take(&mut one.evidence);
            if std::mem::take(&mut one.has_worked) && !self.is_manual {
                one.after_rollback = ended.record();
                one.before += one.after_rollback;
            }
        }
    }

    fn in_phase(&self, phase: Phase) -> impl Iterator<Item = (&HandlerKey, &Compared)> {
        let is_current = self.phase.is_some_and(|(current, _)| current == phase);
        self.handlers.iter().filter(move |_| is_current)
    }

    fn judged(&self) -> impl Iterator<Item = &Compared> {
        self.in_phase(Phase::New).map(|(_, one)| one).filter(|one| one.excused_until.is_none())
    }
}

impl Compared {
    fn is_timer(&self) -> bool {
        matches!(self.handler, Handler::Timer(_))
    }

    fn add_new(&mut self, now: Time, sample: Tally) {
        // The outside cause may have ended.
        if self.excused_until.take_if(|until| *until <= now).is_some() {
            self.evidence = Evidence::default();
            self.pause = None;
        }
        self.evidence.add(now, sample);
    }

    fn add_previous(&mut self, now: Time, sample: Tally, tolerance: u8) {
        self.evidence.add(now, sample);
        let needed = if self.is_timer() { 1 } else { PREVIOUS_SUCCESSES };
        self.has_worked |=
            self.evidence.has_succeeded(needed, tolerance) && !self.evidence.fails_too(tolerance);
    }
}

/// The successes of all handlers of `app`.
fn successes(app: &AppName, outcomes: &Outcomes) -> u64 {
    outcomes.of(app).map(|(_, known)| known.total().successes).fold(0, u64::saturating_add)
}
