//! A node's report on its unit's trial to all sites, from which they derive the [gate](crate::rollout::gate).
//!
//! A pilot reports every result, and another site only a failure that may stop the rollout. At both, the failure of a
//! handler stands until that handler has passed, or has failed in the previous version too. Any node of the unit may then
//! withdraw it, since its writer may be dead.

use wattle_contracts::record::{
    ComponentSpec, HandlerKey, Hlc, PilotVerdict, Probation, TrialSubject, Update,
};

use super::SiteTrial;
use crate::error_texts::AT_CENTRAL_SITE;
use crate::rollout::unit::can_run;
use crate::rollout::{Outcome, Rollouts, on_trial};

/// The facts from which one report follows.
struct Reporter<'a> {
    site: &'a SiteTrial,
    rollouts: &'a Rollouts,
    update: &'a Update,
    outcome: Outcome,
    probation: Probation,
    /// This node's earlier report on the same trial.
    stored: Option<&'a PilotVerdict>,
}

impl SiteTrial {
    /// The report to all sites, if there is anything to report.
    pub(in crate::rollout) fn public_verdict(&self, rollouts: &Rollouts) -> Option<PilotVerdict> {
        let (app, update) = (&self.app.name, self.app.update.as_deref()?);
        let reporter = Reporter {
            site: self,
            rollouts,
            update,
            outcome: rollouts.outcome(app, update),
            probation: rollouts.probation_of(app, update),
            stored: self.stored_report(rollouts),
        };
        match reporter.result() {
            Some(failed) if failed.failure.is_some() => reporter.announce(failed),
            result => reporter.withdraw_or_keep(result),
        }
    }

    /// The handler that this node has reported to all sites as failing.
    pub(in crate::rollout) fn reported_handler(&self, rollouts: &Rollouts) -> Option<HandlerKey> {
        self.stored_report(rollouts).filter(|it| it.failure.is_some())?.handler
    }

    fn stored_report<'a>(&self, rollouts: &'a Rollouts) -> Option<&'a PilotVerdict> {
        rollouts.own_report(&self.app.name).filter(|stored| stored.trial == self.public_trial())
    }

    /// The id by which the other sites know the trial. They know neither the values of this one nor their revisions.
    fn public_trial(&self) -> String {
        let version = self.setback.as_ref().map_or(&self.target, |setback| &setback.version);
        self.unit.trial(&version.id, version.retries)
    }
}

impl Reporter<'_> {
    /// The result of the trial in this unit, whatever was reported before.
    fn result(&self) -> Option<PilotVerdict> {
        let Self { site, rollouts, update, stored, .. } = *self;
        let app = &site.app.name;
        let mut report = self.blank();
        if site.setback.is_some() {
            return Some(PilotVerdict { failure: Some(AT_CENTRAL_SITE.into()), ..report });
        }

        let has_run =
            !site.is_pilot() || !update.policy.has_pilot_run() || rollouts.is_piloted(app, update);
        report.returns = self.probation.returns;
        let outcome = match (site.target.subject, &self.outcome) {
            (TrialSubject::Values, _) => {
                let verdicts = rollouts.verdicts.unit(app, &site.unit, Hlc::default());
                if verdicts.has_proven_version(&update.id) {
                    let is_proven = has_run || stored.is_some_and(|stored| stored.is_proven);
                    let returns = stored.map_or(0, |stored| stored.returns);
                    return Some(PilotVerdict { is_proven, returns, ..report });
                }
                return stored.cloned();
            }
            // The trial with the proven values decides.
            (TrialSubject::Both, Outcome::WentBack(failure)) if failure.doubt.is_none() => {
                &Outcome::UnderWay
            }
            (_, outcome) => outcome,
        };
        match outcome {
            Outcome::UnderWay if site.pilot == Some(true) && report.returns == 0 => return None,
            Outcome::UnderWay => {}
            Outcome::WentBack(failure) | Outcome::Stopped(failure) => {
                let is_private =
                    !site.newest.site.uses.is_empty() || rollouts.hardening().is_some();
                report.is_provisional = failure.doubt.is_some();
                report.failure =
                    Some(if is_private { AT_CENTRAL_SITE.into() } else { failure.why.clone() });
            }
            Outcome::Done => {
                // A pilot without a reachable node for the changed components has proven nothing.
                let is_site = site.unit.site().is_some();
                let is_due = |spec: &ComponentSpec| {
                    spec.per.is_some() == is_site
                        || (site.tries_shared() && can_run(spec, &site.labels))
                };
                let mut changed = on_trial(&site.app, update).map(|(_, spec)| spec);
                let is_done = rollouts.verdicts.on(app, &update.id).any(|(_, one)| one.is_done);
                report.is_proven = (is_done && has_run && !self.is_on_second_trial())
                    || !changed.any(|spec| spec.max_replicas() > 0 && is_due(spec));
            }
        }
        Some(report)
    }

    /// The report of a trial that has `failed`, if the other sites need to know.
    fn announce(&self, failed: PilotVerdict) -> Option<PilotVerdict> {
        // After a setback the unit has left the trial, and only the earlier report remembers it.
        let failure = self.outcome.failure().filter(|_| self.site.setback.is_none());
        let doubted = failure.and_then(|it| it.doubt).map(|doubt| doubt.handler);
        // The withdrawal of a handler that has passed would hide this failure.
        let earlier = self.standing().and_then(|it| it.handler).filter(|it| !self.has_passed(*it));
        let handler = doubted.or(earlier);
        let report = PilotVerdict { handler, ..failed };
        if self.site.is_pilot() {
            return Some(report);
        }

        let counts = self.rollouts.hardening().is_some()
            || self.standing().is_some()
            || failure.is_some_and(|it| it.is_from_outcomes);
        let report = PilotVerdict { failure: Some(AT_CENTRAL_SITE.into()), ..report };
        (counts && self.site.announces_failure).then_some(report)
    }

    /// The report while the trial has no failure. Neither a second trial nor other values prove anything by beginning, so
    /// an earlier one stands until the work succeeds.
    fn withdraw_or_keep(&self, result: Option<PilotVerdict>) -> Option<PilotVerdict> {
        let is_pilot = self.site.is_pilot();
        let report = result.clone().unwrap_or_else(|| self.blank());
        let passed = |it: &PilotVerdict| it.handler.filter(|it| self.has_passed(*it));
        let has_ended = |it: &&PilotVerdict| {
            let has_returned = it.is_provisional && it.returns < report.returns;
            !self.is_on_second_trial() && (has_returned || passed(it).is_some())
        };

        let ended = match self.standing() {
            Some(own) if has_ended(&own) => Some(own),
            // It was one of a start or a probe. The other sites wait for a pilot's proof in any case.
            Some(own) if own.handler.is_none() && is_pilot => return result,
            Some(own) if own.handler.is_none() && report.is_proven => Some(own),
            Some(own) => return Some(own.clone()),
            None => self.failures_of_unit().filter(has_ended).max_by_key(|it| passed(it)),
        };

        // A report with more returns would displace the failure, which must outlast the second trial.
        let must_keep = self.is_on_second_trial() && self.failures_of_unit().next().is_some();
        if is_pilot && !must_keep {
            // The withdrawal outlasts the trial in which the handler has passed.
            let withdrawn = self.stored.filter(|it| it.failure.is_none()).and_then(|it| it.handler);
            let handler = ended.and_then(passed).or(withdrawn);
            return (result.is_some() || handler.is_some())
                .then_some(PilotVerdict { handler, ..report });
        }
        let Some(ended) = ended else { return self.stored.cloned() };
        // A node of 0.3 takes every report for a pilot's, and would wait for one that is not proven.
        Some(PilotVerdict { is_proven: true, handler: passed(ended), ..report })
    }

    fn blank(&self) -> PilotVerdict {
        let (trial, is_of_other_site) = (self.site.public_trial(), !self.site.is_pilot());
        PilotVerdict { trial, is_of_other_site, ..PilotVerdict::default() }
    }

    /// The failure that this node has reported.
    fn standing(&self) -> Option<&PilotVerdict> {
        self.stored.filter(|it| it.failure.is_some())
    }

    /// The failures of this trial that any node has reported.
    fn failures_of_unit(&self) -> impl Iterator<Item = &PilotVerdict> {
        let trial = self.site.public_trial();
        let reports = self.rollouts.verdicts.pilots.values();
        let reports = reports.filter_map(|it| it.apps.get(&self.site.app.name));
        reports.filter(move |it| it.failure.is_some() && it.trial == trial)
    }

    /// Whether the previous version has succeeded where this one failed, and a second trial has not cleared it yet.
    fn is_on_second_trial(&self) -> bool {
        !self.probation.retried.iter().all(|handler| self.has_passed(*handler))
    }

    /// Whether `handler` has succeeded in the reported version.
    fn has_passed(&self, handler: HandlerKey) -> bool {
        // After a setback, the unit's trial is of the previous version.
        if self.site.setback.is_some() {
            return false;
        }

        // A rollback of values is final once the only retried handler has succeeded with the proven ones.
        let blames_values = self.site.target.subject == TrialSubject::Values
            && self.outcome.failure().is_some_and(|it| it.is_from_outcomes && it.doubt.is_none())
            && self.probation.retried.iter().eq([&handler]);
        blames_values || self.probation.passed.contains(&handler)
    }
}
