//! Turns the [`Comparison`] of the two versions into this node's verdict, during an update and after it.
//!
//! A provisional failure is an ordinary one with a [`Doubt`], so the unit rolls back and the pilots' gate closes as for any other.
//! A node withdraws it by counting one more return in its verdict. Only the node that saw the failure can tell whether the
//! previous version shares it, since the cause may be that node's own cable.

use std::time::Duration;

use wattle_contracts::id::{AppName, Labels, LocalName};
use wattle_contracts::record::{
    App, Doubt, HandlerKey, Probation, ProviderSpec, Update, UpdateFailure, UpdateVerdict,
};
use wattle_contracts::trust::UnixMillis;

use super::comparison::{Comparison, Experiment, Phase};
use super::site::SiteTrial;
use super::trial::Trial;
use super::{Declared, Outcome, Rollouts, is_idle, needs_trial};
use crate::outcomes::Outcomes;
use crate::time::Time;

/// Time after the end of an update from which no handler is judged. It covers weekly timers, and each second trial adds as much.
pub const PROBATION_TIME: Duration = Duration::from_secs(8 * 24 * 3600);

/// Time after a provisional rollback from which the new version gets its second trial, if the previous one succeeds.
pub const SECOND_TRIAL_DELAY: Duration = Duration::from_secs(600);

/// The same if the previous version gets no calls.
const IDLE_SECOND_TRIAL_DELAY: Duration = Duration::from_secs(24 * 3600);

/// Number of failures of both versions after which no handler is judged. Their pauses add up to more than a weekend.
const MAX_SHARED_FAILURES: usize = 12;

/// Maximum number of handlers that get a second trial. A version that breaks many must not return for each.
const MAX_SECOND_TRIALS: usize = 2;

/// Maximum time for which a node's trial waits for the next call of a handler.
const PATIENCE: Duration = Duration::from_secs(5);

/// The same at a pilot, as a share of the update's deadline: 75 s by default.
const PILOT_PATIENCE_DIVISOR: u32 = 8;

/// The share of the deadline after which failures that may hold up a trial count as a regression. The previous version is
/// then tried, whereas a rollback at the deadline is final whatever that does.
const UNDECIDED_DIVISOR: u32 = 4;

/// The end of a provisional failure's description.
const PROVISIONAL: &str =
    "; the version returns if the previous one fails too, and otherwise gets one more trial";

/// The work of a node's handlers.
#[derive(Clone, Copy)]
pub struct Workload<'a> {
    /// Their outcomes.
    pub outcomes: &'a Outcomes,
    /// Whether all replicas of an app on this node serve in the version that is in force.
    pub is_settled: &'a dyn Fn(&AppName) -> bool,
    /// The labels of the members that would not follow a provisional rollback.
    pub older_nodes: &'a [Labels],
}

/// The state of the judging of one update by its outcomes, on one node.
#[derive(Debug, Default)]
pub(super) struct Judging {
    /// The outcomes of the handlers in both versions.
    pub(super) comparison: Option<Comparison>,
    /// Whether those take the place of the default limit for errors.
    pub(super) is_compared: bool,
    /// Whether they may still roll the version back.
    pub(super) is_judged: bool,
    /// Whether further calls may change the verdict.
    pub(super) needs_outcomes: bool,
    /// The time until which no component counts as healthy, because calls are awaited.
    pub(super) undecided_until: Time,
    /// The doubt of the provisional failure that stood at the last step.
    pub(super) doubt: Option<Doubt>,
    /// The successes at a pilot that the verdict lacks.
    pub(super) unrecorded: u32,
}

impl Rollouts {
    /// Whether new outcomes of `app` may change this node's verdict.
    pub fn needs_outcomes(&self, app: &AppName) -> bool {
        self.trials.get(app).is_some_and(|trial| trial.judging.needs_outcomes)
    }

    /// Whether the update of `app`, which has no sites, is in a second trial that it has not passed yet.
    pub fn is_on_second_trial(&self, app: &App) -> bool {
        app.update.as_deref().is_some_and(|update| {
            let all = self.probation_of(&app.name, update);
            !all.retried.is_subset(&all.passed)
        })
    }

    /// Reads the outcomes since the last step, before the components are judged.
    pub(super) fn observe(
        &mut self,
        (now, wall): (Time, UnixMillis),
        declared: Declared<'_>,
        trial: &mut Trial,
        work: Workload<'_>,
        verdict: &mut UpdateVerdict,
    ) {
        let Declared { app, update, site } = declared;
        let outcome = self.outcome(&app.name, update);
        let all = self.probation_of(&declared.app.name, declared.update);
        let doubt = outcome.failure().and_then(|failure| failure.doubt);
        let has_switched = !trial.passed.is_empty() || !verdict.healthy.is_empty();
        let phase = match outcome {
            _ if !(work.is_settled)(&app.name) => None,
            Outcome::UnderWay => has_switched.then_some(Phase::New),
            Outcome::Done => trial.held.is_empty().then_some(Phase::New),
            Outcome::WentBack(_) | Outcome::Stopped(_) => doubt.map(|_| Phase::AfterFailure),
        };

        if doubt.is_some() {
            trial.restart_deadline();
        }

        let calls = (&app.name, work.outcomes);
        // A new machine may learn only later which version its site ran before.
        trial.judging.comparison.take_if(|it| it.lacks_previous(update));
        let comparison = trial
            .judging
            .comparison
            .get_or_insert_with(|| Comparison::new(now, update, work.outcomes));
        let successes = comparison.observe(now, phase, calls);
        if let Some(former) = std::mem::replace(&mut trial.judging.doubt, doubt)
            && former.returns < all.returns
            && all.second_trial != Some(all.returns)
        {
            comparison.excuse(now, (former.handler, all.returns), calls);
        }
        if all.second_trial == Some(all.returns) {
            comparison.retry(|handler| !has_second_trial_left(&all, handler));
        }
        if outcome.failure().is_none() {
            comparison.forget(&all.passed);
        }

        let shared_failures = (all.returns as usize).saturating_sub(all.retried.len());
        let is_open = !comparison.is_empty() && shared_failures < MAX_SHARED_FAILURES;
        let trials = u32::try_from(all.retried.len().min(MAX_SECOND_TRIALS) + 1).unwrap_or(1);
        let end = self.start_of(declared).unwrap_or(wall).plus(PROBATION_TIME * trials);
        trial.judging.is_compared = is_comparable(declared, work.older_nodes) && !is_idle(verdict);
        trial.judging.is_judged =
            trial.judging.is_compared && is_open && outcome.failure().is_none() && wall < end;
        let mut awaited = all.retried.clone();
        // Time clears only a handler that has stopped failing.
        let may_expire = trial.judging.is_compared && all.returns == 0;
        awaited.extend(site.filter(|_| may_expire).and_then(|site| site.reported_handler(self)));
        if outcome == Outcome::Done && !awaited.is_subset(&all.passed) {
            // The other sites may wait for a handler that is hardly ever called.
            if trial.judging.is_judged {
                self.wake(now.plus(Duration::from_millis(end.0.saturating_sub(wall.0))));
            } else if !is_idle(verdict) && !site.is_some_and(SiteTrial::is_first) {
                verdict.probation.passed.extend(awaited);
            }
        }

        let is_pilot = site.map_or(!update.pilots.is_empty(), SiteTrial::is_pilot);
        let patience = if is_pilot { Duration::MAX } else { PATIENCE };
        let patience = patience.min(update.policy.time() / PILOT_PATIENCE_DIVISOR);
        trial.judging.undecided_until =
            if trial.judging.is_judged { comparison.undecided_until(patience) } else { Time::ZERO };

        let is_piloting = self.run_pilot((now, wall), declared, (trial, successes), verdict);
        trial.judging.needs_outcomes = trial.judging.is_judged || doubt.is_some() || is_piloting;
    }

    /// Adds what the outcomes show to `verdict`.
    pub(super) fn judge_handlers(
        &mut self,
        (now, wall): (Time, UnixMillis),
        declared: Declared<'_>,
        trial: &Trial,
        verdict: &mut UpdateVerdict,
    ) {
        let all = self.probation_of(&declared.app.name, declared.update);
        if verdict.failure.take_if(|failure| failure.is_withdrawn(all.returns)).is_some() {
            verdict.probation.returns = all.returns;
            verdict.probation.retried.clone_from(&all.retried);
            verdict.probation.second_trial = all.second_trial;
        }

        let Some(comparison) = &trial.judging.comparison else { return };
        let outcome = self.outcome(&declared.app.name, declared.update);
        match outcome.failure() {
            Some(failure) => {
                self.weigh((now, wall), declared.update, (failure, comparison), (&all, verdict))
            }
            None if trial.judging.is_judged && verdict.failure.is_none() => {
                verdict.probation.passed.extend(comparison.passed());
                let limit = declared.update.policy.time() / UNDECIDED_DIVISOR;
                let limit = (outcome == Outcome::UnderWay).then_some(limit);
                let Some((at, handler, calls)) = comparison.regression(limit) else { return };
                if now < at {
                    return self.wake(at);
                }

                let failures = calls.failures;
                let calls = calls.calls();
                let node = self.me.short();
                let advice = if declared.update.policy.is_manual { "" } else { PROVISIONAL };
                let why = format!("{failures} of {calls} {handler} have failed on {node}{advice}");
                let doubt = Some(Doubt { handler: handler.key(), returns: all.returns });
                let failure = UpdateFailure::new(wall, self.me, &why);
                verdict.failure = Some(UpdateFailure { is_from_outcomes: true, doubt, ..failure });
            }
            None => {}
        }
    }

    /// Withdraws or confirms a provisional `failure`, once the calls since then allow that.
    fn weigh(
        &mut self,
        (now, wall): (Time, UnixMillis),
        update: &Update,
        (failure, comparison): (&UpdateFailure, &Comparison),
        (all, verdict): (&Probation, &mut UpdateVerdict),
    ) {
        let Some(doubt) = failure.doubt else { return };
        let present = |node| self.verdicts.rights.as_ref().map_or(node, |it| it.present(node));
        let own = verdict.failure.as_ref();
        let own = own.filter(|own| present(own.node) == present(self.me) && own.doubt.is_some());
        let own = own.cloned();
        let handler = own.as_ref().and_then(|own| own.doubt).unwrap_or(doubt).handler;
        let experiment = comparison.experiment(handler);
        let is_first = has_second_trial_left(all, handler);
        let waited = Duration::from_millis(wall.0.saturating_sub(failure.at.0));

        let is_second_trial = match (experiment, own) {
            // Nothing was rolled back, so it is the new version that succeeds again.
            (Experiment::Succeeds { .. }, Some(_)) if update.policy.is_manual => false,
            _ if update.policy.is_manual => return,
            (Experiment::Fails, Some(_)) => false,
            (Experiment::Succeeds { .. }, Some(own)) if !is_first => {
                let why = own.why.strip_suffix(PROVISIONAL).unwrap_or(&own.why);
                let why = format!("{why}, in the second trial; the previous version succeeds");
                let failure = UpdateFailure::new(own.at, self.me, &why);
                verdict.failure = Some(UpdateFailure { is_from_outcomes: true, ..failure });
                return;
            }
            _ if !is_first => return,
            (Experiment::Succeeds { is_current: true }, _) if waited >= SECOND_TRIAL_DELAY => true,
            _ if waited >= IDLE_SECOND_TRIAL_DELAY => true,
            _ if waited < SECOND_TRIAL_DELAY => {
                return self.wake(now.plus(SECOND_TRIAL_DELAY - waited));
            }
            _ => return self.wake(now.plus(IDLE_SECOND_TRIAL_DELAY - waited)),
        };

        let returns = all.returns.saturating_add(1);
        verdict.failure = None;
        verdict.probation.returns = returns;
        verdict.probation.retried.clone_from(&all.retried);
        verdict.probation.retried.extend(is_second_trial.then_some(handler));
        verdict.probation.second_trial = is_second_trial.then_some(returns).or(all.second_trial);
    }

    /// The findings about the handlers, of all nodes that this one trusts.
    pub(super) fn probation_of(&self, app: &AppName, update: &Update) -> Probation {
        let mut all = Probation::default();
        let verdicts = self.verdicts.on(app, &update.id);
        let trusted = verdicts.filter(|(node, _)| self.verdicts.is_trusted_by(self.me, *node));
        for (_, UpdateVerdict { probation, .. }) in trusted {
            all.passed.extend(&probation.passed);
            all.retried.extend(&probation.retried);
            all.returns = all.returns.max(probation.returns);
            all.second_trial = all.second_trial.max(probation.second_trial);
        }
        all
    }

    /// The earliest time at which a verdict shows the update as finished.
    fn start_of(&self, Declared { app, update, .. }: Declared<'_>) -> Option<UnixMillis> {
        let verdicts = self.verdicts.on(&app.name, &update.id);
        verdicts
            .filter(|(_, one)| one.is_done)
            .map(|(_, one)| one.probation.since.unwrap_or(one.at))
            .min()
    }
}

fn has_second_trial_left(all: &Probation, handler: HandlerKey) -> bool {
    !all.retried.contains(&handler) && all.retried.len() < MAX_SECOND_TRIALS
}

/// Whether a node may switch back and forth between the two versions.
fn is_comparable(Declared { app, update, site }: Declared<'_>, older: &[Labels]) -> bool {
    let has_older = match site {
        Some(site) => older.iter().any(|labels| site.includes(labels)),
        None => !older.is_empty(),
    };
    // The data of the days since the update would be out of the previous version's sight.
    let is_replaced = |(name, before): (&LocalName, &ProviderSpec)| {
        before.kind.is_stateful()
            && app.providers.get(name).is_none_or(|now| now.kind != before.kind)
    };
    needs_trial(app, update)
        && !has_older
        && !site.is_some_and(SiteTrial::is_first)
        && !update.previous.providers.iter().any(is_replaced)
}
