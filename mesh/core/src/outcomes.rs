//! The recent successes and failures of each handler on one node.
//!
//! The health of an app and the judging of its updates both read them. Other nodes learn only which handlers
//! [fail](Outcomes::failing), and only when that changes.
//!
//! Bounds: one entry for each handler of the components that run here.

mod baseline;
mod labels;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::AddAssign;
use std::time::Duration;

use wattle_contracts::id::{AppName, ComponentId};
use wattle_contracts::record::{ComponentHandlers, Handler, HandlerKey};

use crate::desired_state::DesiredState;
use crate::time::Time;
pub(crate) use baseline::{Baseline, OUTAGE_TIME};
pub use labels::{announce, take};

/// Interval at which a driver passes the counts to [`Outcomes::add`].
pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// Number of failures in a row from which a handler may count as failing.
const MIN_FAILURES: u64 = 3;

/// Time for which a handler must have failed, so that a store's failover is not reported.
const FAILING_AFTER: Duration = Duration::from_secs(5);

/// Time without a failure after which a success ends the failing. It limits the announcements of an erratic handler.
const RECOVERED_AFTER: Duration = Duration::from_secs(5);

/// Time after which the failures of requests and calls are forgotten, if there are no further ones.
const REQUEST_MEMORY: Duration = Duration::from_secs(24 * 3600);

/// The same for messages. Those that failed are by then handled on another node, or parked.
const MESSAGE_MEMORY: Duration = Duration::from_secs(300);

/// Number of samples with calls that show how often a handler is called.
const RHYTHM_SAMPLES: usize = 4;

/// The failing handlers of a node, by app.
pub type FailingHandlers = BTreeMap<AppName, BTreeSet<HandlerKey>>;

/// Numbers of calls.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tally {
    /// Those that succeeded.
    pub successes: u64,
    /// Those that failed.
    pub failures: u64,
    /// The failures that were further attempts at one message, which may be at fault itself.
    pub repeats: u64,
}

impl Tally {
    /// One call.
    pub fn of(has_succeeded: bool) -> Self {
        Self { successes: has_succeeded.into(), failures: (!has_succeeded).into(), repeats: 0 }
    }

    /// All calls.
    pub fn calls(self) -> u64 {
        self.successes.saturating_add(self.failures)
    }

    /// The calls after an `earlier` reading of the same counters, or all if those have begun anew.
    pub fn since(self, earlier: Self) -> Self {
        let successes = self.successes.checked_sub(earlier.successes);
        let failures = self.failures.checked_sub(earlier.failures);
        let repeats = self.repeats.saturating_sub(earlier.repeats);
        successes.zip(failures).map_or(self, |(successes, failures)| Self {
            successes,
            failures,
            repeats,
        })
    }
}

impl AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        self.successes = self.successes.saturating_add(other.successes);
        self.failures = self.failures.saturating_add(other.failures);
        self.repeats = self.repeats.saturating_add(other.repeats);
    }
}

/// The outcomes of all handlers on one node.
#[derive(Debug, Default)]
pub struct Outcomes {
    apps: BTreeMap<AppName, BTreeMap<HandlerKey, HandlerOutcomes>>,
}

/// The outcomes of one handler, whatever version has produced them.
#[derive(Debug, Default)]
pub struct HandlerOutcomes {
    total: Tally,
    recent: Baseline,
    /// The times of the last samples with calls.
    called: VecDeque<Time>,
    streak: Option<FailureStreak>,
}

/// Consecutive samples in which most calls failed.
#[derive(Debug)]
struct FailureStreak {
    since: Time,
    last: Time,
    failures: u64,
    /// Whether most calls have succeeded since. Only a streak that is reported outlasts that.
    is_recovering: bool,
    memory: Duration,
}

impl Outcomes {
    /// Adds the calls of a handler that have ended since its last sample.
    pub fn add(&mut self, now: Time, app: &AppName, handler: &Handler, sample: Tally) {
        if sample.calls() > 0 {
            let handlers = self.apps.entry(app.clone()).or_default();
            handlers.entry(handler.key()).or_default().add(now, handler, sample);
        }
    }

    /// Forgets all handlers except those that the components which are `running` here have in `desired`.
    pub fn retain<'a>(
        &mut self,
        desired: &DesiredState,
        running: impl IntoIterator<Item = &'a ComponentId>,
    ) {
        let mut here = BTreeMap::<&AppName, BTreeSet<HandlerKey>>::new();
        for id in running {
            let Some(app) = desired.app(&id.app) else { continue };
            let handlers = ComponentHandlers::of(app, &id.name);
            here.entry(&id.app).or_default().extend(handlers.all().iter().map(Handler::key));
        }

        self.apps.retain(|app, handlers| {
            handlers.retain(|key, _| here.get(app).is_some_and(|keys| keys.contains(key)));
            !handlers.is_empty()
        });
    }

    /// Forgets the failures of a handler whose work another node has taken over.
    pub fn relieve(&mut self, app: &AppName, handler: &Handler) {
        if let Some(known) = self.apps.get_mut(app).and_then(|all| all.get_mut(&handler.key())) {
            known.streak = None;
        }
    }

    /// The handlers of `app` that have had calls.
    pub fn of(&self, app: &AppName) -> impl Iterator<Item = (HandlerKey, &HandlerOutcomes)> {
        self.apps.get(app).into_iter().flatten().map(|(key, outcomes)| (*key, outcomes))
    }

    /// The handlers whose last calls have failed.
    pub fn failing(&self, now: Time) -> FailingHandlers {
        let of_app = |(app, handlers): (&AppName, &BTreeMap<HandlerKey, HandlerOutcomes>)| {
            let failing = handlers.iter().filter(|(_, one)| one.is_failing(now));
            let keys: BTreeSet<HandlerKey> = failing.map(|(key, _)| *key).collect();
            (!keys.is_empty()).then(|| (app.clone(), keys))
        };
        self.apps.iter().filter_map(of_app).collect()
    }

    /// The next time at which [`Outcomes::failing`] may change without a further call.
    pub fn next_deadline(&self, now: Time) -> Time {
        let streaks = self.apps.values().flat_map(BTreeMap::values).flat_map(|one| &one.streak);
        let changes = streaks.flat_map(|streak| {
            let FailureStreak { since, last, memory, .. } = streak;
            [since.plus(FAILING_AFTER), last.plus(RECOVERED_AFTER), last.plus(*memory)]
        });
        changes.filter(|at| *at > now).min().unwrap_or(Time::NEVER)
    }
}

impl HandlerOutcomes {
    /// All calls since the handler began to run on this node.
    pub fn total(&self) -> Tally {
        self.total
    }

    /// Its last calls, up to a few hundred, since the end of its last outage, without failures that are still going on.
    pub fn recent(&self) -> Tally {
        self.recent.calls()
    }

    /// Whether most of its very last calls have failed, however few they were.
    pub fn has_just_failed(&self) -> bool {
        self.streak.as_ref().is_some_and(|streak| !streak.is_recovering)
    }

    /// Whether it [has just failed](Self::has_just_failed), and that was not one failure after successes.
    pub(crate) fn has_stopped_working(&self) -> bool {
        self.has_just_failed() && !self.recent.ends_with_lone_failure()
    }

    /// The longest of the last pauses between its calls, if it is still called that often.
    pub fn usual_pause(&self, now: Time) -> Option<Duration> {
        let pairs = self.called.iter().zip(self.called.iter().skip(1));
        let pause = pairs.map(|(earlier, later)| later.since(*earlier)).max()?;
        let is_regular = self.called.len() == RHYTHM_SAMPLES
            && now.since(*self.called.back()?) <= pause + SAMPLE_INTERVAL;
        is_regular.then_some(pause)
    }

    fn is_failing(&self, now: Time) -> bool {
        self.streak.as_ref().is_some_and(|streak| streak.is_reported(now))
    }

    fn add(&mut self, now: Time, handler: &Handler, sample: Tally) {
        self.total += sample;
        self.recent.add(now, sample);

        // A driver may take samples in between.
        if self.called.back().is_none_or(|last| now.since(*last) >= SAMPLE_INTERVAL / 2) {
            self.called.push_back(now);
            self.called.drain(..self.called.len().saturating_sub(RHYTHM_SAMPLES));
        }

        self.streak.take_if(|streak| streak.is_over(now));
        if sample.failures <= sample.successes {
            self.streak.take_if(|streak| !streak.is_reported(now));
            self.streak.iter_mut().for_each(|streak| streak.is_recovering = true);
            return;
        }

        let streak = self.streak.get_or_insert_with(|| FailureStreak::new(now, handler));
        streak.last = now;
        streak.is_recovering = false;
        streak.failures =
            streak.failures.saturating_add(sample.failures.saturating_sub(sample.repeats));
    }
}

impl FailureStreak {
    fn new(now: Time, handler: &Handler) -> Self {
        let memory = match handler {
            Handler::Route { .. } | Handler::Calls(_) => REQUEST_MEMORY,
            Handler::Subscription(_) => MESSAGE_MEMORY,
            // Its next run may be in a year.
            Handler::Timer(_) => Duration::MAX,
        };
        Self { since: now, last: now, failures: 0, is_recovering: false, memory }
    }

    fn is_reported(&self, now: Time) -> bool {
        self.failures >= MIN_FAILURES
            && now.since(self.since) >= FAILING_AFTER
            && !self.is_over(now)
    }

    fn is_over(&self, now: Time) -> bool {
        now.since(self.last) >= if self.is_recovering { RECOVERED_AFTER } else { self.memory }
    }
}
