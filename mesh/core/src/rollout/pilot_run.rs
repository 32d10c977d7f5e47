//! The time and the successes that an app requires of a pilot, before the other sites begin.

use std::time::Duration;

use wattle_contracts::id::{AppName, NodeId};
use wattle_contracts::quantity::format_millis;
use wattle_contracts::record::{Probation, Update, UpdatePolicy, UpdateVerdict};
use wattle_contracts::trust::UnixMillis;

use super::site::SiteTrial;
use super::trial::Trial;
use super::{Declared, Outcome, Rollouts};
use crate::time::Time;

/// Number of times that a node records its successes. It loses those in between if it restarts.
const RECORDED_STEPS: u32 = 10;

/// Maximum interval between two checks of the wall clock, which may be set at any time.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(60);

impl Rollouts {
    /// Adds new `successes` to the run of this node's site, if that is a pilot. Returns whether the run goes on.
    pub(super) fn run_pilot(
        &mut self,
        (now, wall): (Time, UnixMillis),
        Declared { app, update, site }: Declared<'_>,
        (trial, successes): (&mut Trial, u64),
        verdict: &mut UpdateVerdict,
    ) -> bool {
        let policy = &update.policy;
        if !policy.has_pilot_run() || !site.is_some_and(SiteTrial::is_pilot) {
            return false;
        }

        let own = &mut verdict.probation;
        if self.outcome(&app.name, update) != Outcome::Done {
            // A version that returns after a rollback begins again.
            own.since = None;
            own.successes = 0;
            trial.judging.unrecorded = 0;
            verdict.is_piloted = false;
            return false;
        }
        if self.is_piloted(&app.name, update) {
            return false;
        }

        // A start in the future is from a wrong clock.
        let since = own.since.map_or(wall, |since| since.min(wall));
        own.since = Some(since);
        trial.judging.unrecorded =
            trial.judging.unrecorded.saturating_add(successes.try_into().unwrap_or(u32::MAX));

        let others = || {
            let all = self.since_last_return(&app.name, update);
            all.filter(|(node, _)| *node != self.me).map(|(_, one)| &one.probation)
        };
        let recorded = others().map(|one| one.successes).fold(own.successes, u32::saturating_add);
        let lacking = policy.pilot_successes.saturating_sub(recorded);
        let step = policy.pilot_successes.div_ceil(RECORDED_STEPS).min(lacking);
        let has_successes = trial.judging.unrecorded >= lacking;
        if lacking > 0 && trial.judging.unrecorded >= step {
            own.successes =
                own.successes.saturating_add(std::mem::take(&mut trial.judging.unrecorded));
        }

        let first = others().filter_map(|one| one.since).fold(since, UnixMillis::min);
        let left = Duration::from_millis(first.plus(policy.pilot_time()).0.saturating_sub(wall.0));
        verdict.is_piloted =
            has_successes && left.is_zero() && trial.judging.undecided_until <= now;
        if !left.is_zero() {
            self.wake(now.plus(left.min(CLOCK_CHECK_INTERVAL)));
        } else if now < trial.judging.undecided_until {
            self.wake(trial.judging.undecided_until);
        }
        !verdict.is_piloted
    }

    /// Whether this node's site has finished its run as a pilot.
    pub(super) fn is_piloted(&self, app: &AppName, update: &Update) -> bool {
        self.since_last_return(app, update).any(|(_, one)| one.is_piloted)
    }

    /// The verdicts of the nodes that have not missed a rollback and the return after it.
    fn since_last_return(
        &self,
        app: &AppName,
        update: &Update,
    ) -> impl Iterator<Item = (NodeId, &UpdateVerdict)> {
        let returns = self.probation_of(app, update).returns;
        self.verdicts.on(app, &update.id).filter(move |(_, one)| one.probation.returns >= returns)
    }
}

/// The requirement of `policy`, if it has one: `for 1d and with 100 successes`.
pub(super) fn describe(policy: &UpdatePolicy) -> Option<String> {
    let time = policy.pilot_time_millis.map(|millis| format!("for {}", format_millis(millis)));
    let successes = match policy.pilot_successes {
        0 => None,
        1 => Some("with 1 success".into()),
        count => Some(format!("with {count} successes")),
    };
    time.into_iter().chain(successes).reduce(|time, successes| format!("{time} and {successes}"))
}

/// The part of that requirement which the findings of `all` nodes of a pilot meet at `wall`, to follow its description.
pub(super) fn progress(
    policy: &UpdatePolicy,
    all: &[&Probation],
    wall: UnixMillis,
) -> Option<String> {
    let returns = all.iter().map(|one| one.returns).max()?;
    let current = || all.iter().filter(move |one| one.returns == returns);
    let percent = |done: u64, of: u64| (done.saturating_mul(100) / of.max(1)).min(100);

    let since = current().filter_map(|one| one.since).min()?;
    let time = policy
        .pilot_time_millis
        .map(|millis| format!("{}% of the time", percent(wall.0.saturating_sub(since.0), millis)));
    let recorded: u64 = current().map(|one| u64::from(one.successes)).sum();
    let successes = (policy.pilot_successes > 0)
        .then(|| format!("{}% of the successes", percent(recorded, policy.pilot_successes.into())));
    let done: Vec<String> = time.into_iter().chain(successes).collect();
    (!done.is_empty()).then(|| format!(" (so far {})", done.join(" and ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pilots_progress_counts_only_what_came_after_the_last_return() {
        let policy = UpdatePolicy {
            pilot_time_millis: Some(1000),
            pilot_successes: 50,
            ..UpdatePolicy::default()
        };
        let node = |returns, since, successes| Probation {
            returns,
            since: Some(UnixMillis(since)),
            successes,
            ..Probation::default()
        };
        let all = [&node(0, 0, 45), &node(1, 700, 5), &node(1, 600, 15)];
        assert_eq!(
            progress(&policy, &all, UnixMillis(850)).unwrap(),
            " (so far 25% of the time and 40% of the successes)"
        );
        assert_eq!(progress(&policy, &[], UnixMillis(850)), None);
    }
}
