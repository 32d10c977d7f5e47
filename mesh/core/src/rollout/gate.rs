//! The gate of an update with sites: whether a unit that is no pilot may begin its trial.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::NodeId;
use wattle_contracts::record::{App, PilotVerdict, RolloutUnit, SitePlan, Update};

use super::verdicts::Verdicts;

/// The units that may begin the newest version. Every site derives it from the record and the pilots' reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum SiteGate {
    /// All units.
    Open,
    /// Those that the operator has selected.
    Confined,
    /// Only the pilots, of which these have not proven it yet. The set is empty while no pilot is known.
    Waiting(BTreeSet<RolloutUnit>),
    /// Only the pilots, because it has failed at this one, for this reason.
    Closed(RolloutUnit, String),
    /// No further unit, because it has failed in these. In a hardened mesh they are enough sites; in any other, it has
    /// regressed there.
    Halted(BTreeSet<RolloutUnit>),
}

/// A report to all sites, on the present trial in its writer's unit.
struct Report<'a> {
    node: NodeId,
    unit: RolloutUnit,
    verdict: &'a PilotVerdict,
}

impl SiteGate {
    pub(super) fn of(verdicts: &Verdicts, app: &App, update: &Update, plan: &SitePlan) -> Self {
        if !plan.is_released && !update.only.is_empty() {
            return Self::Confined;
        }

        let reports = current_reports(verdicts, app, update, plan);
        match Self::of_pilots(verdicts, &reports, update, plan) {
            Self::Open => Self::of_failures(verdicts, &reports).unwrap_or(Self::Open),
            gate => gate,
        }
    }

    fn of_failures(verdicts: &Verdicts, reports: &[Report<'_>]) -> Option<Self> {
        let failed = || reports.iter().filter(|it| it.verdict.failure.is_some());
        let rights = verdicts.rights.as_deref();
        let Some((rights, hardening)) = rights.and_then(|it| Some((it, it.hardening()?))) else {
            // The version is no better once that site has burnt or closed.
            let regressed = failed().filter(|it| it.verdict.is_of_other_site);
            let units: BTreeSet<_> = regressed.map(|it| it.unit.clone()).collect();
            return (!units.is_empty()).then_some(Self::Halted(units));
        };

        let needed = hardening.stop_after.max(1) as usize;
        let failed = || failed().filter(|it| !rights.is_expelled(rights.present(it.node)));
        let sites: BTreeSet<_> = failed().filter_map(|it| rights.site_of(it.node)).collect();
        let units: BTreeSet<_> = failed().map(|it| it.unit.clone()).collect();
        (sites.len().min(units.len()) >= needed).then_some(Self::Halted(units))
    }

    fn of_pilots(
        verdicts: &Verdicts,
        reports: &[Report<'_>],
        update: &Update,
        plan: &SitePlan,
    ) -> Self {
        let Some(planned) = plan.pilots.as_ref().filter(|_| !plan.is_released) else {
            return Self::Open;
        };
        let reports: Vec<(RolloutUnit, &PilotVerdict)> = reports
            .iter()
            .filter(|it| !it.verdict.is_of_other_site)
            .filter(|it| {
                planned.contains(&it.unit) || verdicts.may_select(&update.policy.first, it.node)
            })
            .map(|it| (it.unit.clone(), it.verdict))
            .collect();
        let failures = reports.iter().filter_map(|(unit, one)| Some((unit, one.failure.as_ref()?)));
        if let Some((unit, why)) = failures.min() {
            return Self::Closed(unit.clone(), why.clone());
        }
        let mut pending = planned.clone();
        if pending.is_empty() {
            pending.extend(reports.iter().map(|(unit, _)| unit.clone()));
        }
        let has_pilots = !pending.is_empty();
        for (unit, _) in reports.iter().filter(|(_, report)| report.is_proven) {
            pending.remove(unit);
        }
        let is_closed = |site: &str| verdicts.closed_sites.names(&plan.label, site);
        pending.retain(|unit| !unit.site().is_some_and(is_closed));
        if has_pilots && pending.is_empty() { Self::Open } else { Self::Waiting(pending) }
    }
}

/// The units from which a report to all sites says that the present trial has failed.
pub(super) fn reported_failures(
    verdicts: &Verdicts,
    app: &App,
    update: &Update,
    plan: &SitePlan,
) -> BTreeSet<RolloutUnit> {
    let reports = current_reports(verdicts, app, update, plan).into_iter();
    reports.filter(|it| it.verdict.failure.is_some()).map(|it| it.unit).collect()
}

fn current_reports<'a>(
    verdicts: &'a Verdicts,
    app: &App,
    update: &Update,
    plan: &SitePlan,
) -> Vec<Report<'a>> {
    let reports = verdicts.pilots.iter().filter_map(|(node, report)| {
        let verdict = report.apps.get(&app.name)?;
        let unit = RolloutUnit::of_trial(&verdict.trial)?;
        let counts = verdict.trial == unit.trial(&update.id, plan.retries_at(&unit))
            && verdicts.rights.as_ref().is_none_or(|it| it.may_judge(*node, app, &verdict.trial));
        counts.then_some(Report { node: *node, unit, verdict })
    });
    without_outdated(reports.collect())
}

/// Drops the failures of handlers that have passed since, and the reports from before the last return of the version to their
/// unit, except final failures. Their writer may be dead.
fn without_outdated(mut reports: Vec<Report<'_>>) -> Vec<Report<'_>> {
    let withdrawals = reports.iter().filter(|it| it.verdict.failure.is_none());
    let passed: BTreeSet<_> =
        withdrawals.filter_map(|it| Some((it.unit.clone(), it.verdict.handler?))).collect();
    reports.retain(|Report { unit, verdict, .. }| {
        let handler = verdict.failure.as_ref().and(verdict.handler);
        handler.is_none_or(|handler| !passed.contains(&(unit.clone(), handler)))
    });

    let mut returns = BTreeMap::<RolloutUnit, u32>::new();
    for report in reports.iter().filter(|it| it.verdict.returns > 0) {
        let most = returns.entry(report.unit.clone()).or_default();
        *most = report.verdict.returns.max(*most);
    }

    reports.retain(|Report { unit, verdict, .. }| {
        let is_final = verdict.failure.is_some() && !verdict.is_provisional;
        is_final || returns.get(unit).is_none_or(|most| verdict.returns == *most)
    });
    reports
}
