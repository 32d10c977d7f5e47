//! The gate of an update with sites: whether a unit that is no pilot may begin its trial.

use std::collections::BTreeSet;

use wattle_contracts::id::AppName;
use wattle_contracts::record::{PilotVerdict, RolloutUnit, SitePlan, Update};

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
}

impl SiteGate {
    pub(super) fn of(verdicts: &Verdicts, app: &AppName, update: &Update, plan: &SitePlan) -> Self {
        if plan.is_released {
            return Self::Open;
        }
        if !update.only.is_empty() {
            return Self::Confined;
        }
        let Some(planned) = &plan.pilots else { return Self::Open };
        let reports = verdicts.pilots.values().filter_map(|report| report.apps.get(app));
        let reports: Vec<(RolloutUnit, &PilotVerdict)> = reports
            .filter_map(|report| Some((RolloutUnit::of_trial(&report.trial)?, report)))
            .filter(|(unit, report)| report.trial == unit.trial(&update.id, plan.retries_at(unit)))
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
