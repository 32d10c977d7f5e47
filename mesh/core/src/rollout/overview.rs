//! The state of an update over all sites, and its description for operators.

use std::collections::BTreeMap;

use wattle_contracts::id::{ConfigName, LocalName};
use wattle_contracts::record::RolloutUnit;
use wattle_contracts::trust::UnixMillis;

use super::gate::SiteGate;
use super::report::SiteUpdate;

/// Maximum number of sites that a summary names.
const MAX_NAMED: usize = 3;

/// The advice for a failure that stops the rollout, although its site runs the version again.
const WITHOUT_WAITING: &str = "; to continue without waiting for its successes there, deploy again";

/// One unit in a [`SitesOverview`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnitStatus {
    /// The unit.
    pub unit: RolloutUnit,
    /// The state of the newest version there.
    pub update: SiteUpdate,
    /// The number of its nodes that may run a component.
    pub nodes: usize,
    /// Whether any of those is alive.
    pub is_reachable: bool,
    /// Whether all of those are across an air gap.
    pub is_offline: bool,
    /// The time of the last contact, if it is unreachable and that is known.
    pub last_contact: Option<UnixMillis>,
    /// Whether the operator's last command was meant for it.
    pub is_selected: bool,
    /// Whether its live nodes announce all their replicas, and only the newest version.
    pub serves: bool,
    /// A failure of the newest version that one of its live nodes announces.
    pub failure: Option<String>,
    /// The values that the site runs in an earlier state than their current one, each with the revision of that state.
    pub earlier_values: BTreeMap<ConfigName, UnixMillis>,
    /// The part of its run that it has done, as text, if it is a pilot for which the others wait.
    pub(super) pilot_progress: Option<String>,
}

/// The state of an update over all units.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SitesPhase {
    /// A reachable unit has yet to finish its trial.
    Updating,
    /// The selected units have finished, and the others wait for the operator.
    Confined,
    /// No unit is busy, and the update goes on when a maintenance window opens, or when the pilots have finished their run.
    Scheduled,
    /// A pilot can't prove the version, or it has failed at one, or at other sites that stop the rollout.
    Blocked,
    /// The version has failed wherever it was tried, and no unit runs it.
    RolledBack,
    /// All reachable units have finished, but some unit does not run the version, or has no nodes.
    Partial,
    /// Every unit runs the version.
    Done,
}

/// The state of an update in each unit that has a node for a component.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SitesOverview {
    /// The overall state.
    pub phase: SitesPhase,
    /// The units, by name.
    pub units: Vec<UnitStatus>,
    /// The components that no known node can run, each with the labels that it waits for.
    pub unplaced: BTreeMap<LocalName, String>,
    /// Whether a site that has yet to begin waits for its maintenance window.
    pub has_window: bool,
    pub(super) gate: SiteGate,
    /// The time and the successes that the app requires of a pilot, as text.
    pub(super) pilot_run: Option<String>,
    /// The selector of `--only`, or else of the pilots, as text.
    pub(super) selector: String,
}

impl SitesOverview {
    /// The number of units that run the newest version.
    pub fn done(&self) -> usize {
        self.units.iter().filter(|one| one.update.runs()).count()
    }

    /// Whether the failures at sites that are no pilots keep the version from any unit.
    pub fn is_halted(&self) -> bool {
        self.units.iter().any(|one| one.update == SiteUpdate::Halted)
    }

    /// Describes the state for operators. The reasons of failures appear only `with_reasons`. `title` names a unit.
    pub fn describe(&self, with_reasons: bool, title: &dyn Fn(&RolloutUnit) -> String) -> String {
        let reason = |why: &str| if with_reasons { format!(": {why}") } else { String::new() };
        let (done, all) = (self.done(), self.units.len());
        let count = format!("{done} of {all} {}", if all == 1 { "site" } else { "sites" });
        let status = |unit: &RolloutUnit| self.units.iter().find(|one| one.unit == *unit);
        let runs = |unit: &RolloutUnit| status(unit).is_some_and(|one| one.update.runs());
        let mut parts = vec![match (self.phase, &self.gate) {
            (SitesPhase::Done, _) => return "updated".into(),
            (_, SiteGate::Closed(pilot, _)) if runs(pilot) => format!(
                "no other site takes it, because it has failed at the pilot {}, which runs it again{WITHOUT_WAITING}",
                title(pilot)
            ),
            (_, SiteGate::Closed(pilot, _))
                if let Some(own) = status(pilot)
                    && own.update == SiteUpdate::Updating =>
            {
                let doing = if own.is_reachable { "tries" } else { "was trying" };
                format!(
                    "the others wait for the pilot {}, which {doing} it again after a failure",
                    title(pilot)
                )
            }
            (_, SiteGate::Closed(pilot, why)) => {
                // A pilot's report to all sites may leave the reason out.
                let why = status(pilot).and_then(|one| one.update.reason()).unwrap_or(why);
                let head =
                    if self.phase == SitesPhase::RolledBack { "rolled back" } else { "stopped" };
                return format!(
                    "{head} at the pilot {}, so no other site takes it{}",
                    title(pilot),
                    reason(why)
                );
            }
            (_, SiteGate::Halted(failed)) if self.is_halted() => {
                let sites = named(failed.iter().map(title).collect()).unwrap_or_default();
                let advice = if failed.iter().all(runs) { WITHOUT_WAITING } else { "" };
                format!(
                    "no further site takes it, because it has failed at {sites}; runs at {count}{advice}"
                )
            }
            (SitesPhase::Updating, SiteGate::Waiting(_)) => {
                format!("updating, the pilots first, {count}")
            }
            (SitesPhase::Updating, _) => format!("updating, {count}"),
            (_, SiteGate::Waiting(pending)) => {
                let absent = pending.iter().map(|pilot| {
                    let status = status(pilot);
                    let pilot = title(pilot);
                    match status {
                        None => format!("{pilot} has no node yet"),
                        Some(one) if !one.is_reachable => format!("no contact with {pilot}"),
                        Some(UnitStatus { update: SiteUpdate::AwaitsWindow(next), .. }) => {
                            format!("{pilot} {next}")
                        }
                        Some(UnitStatus { update: SiteUpdate::LacksValues(_), .. }) => {
                            format!("{pilot} lacks a value")
                        }
                        Some(one) => match self.pilot_run.as_ref().filter(|_| one.update.runs()) {
                            Some(required) => {
                                let done = one.pilot_progress.as_deref().unwrap_or_default();
                                format!("{pilot} has yet to run it {required}{done}")
                            }
                            None => format!("{pilot} has not proven it"),
                        },
                    }
                });
                let absent = named(absent.collect()).unwrap_or_else(|| "there is none yet".into());
                format!("the update waits for the pilots with {}: {absent}", self.selector)
            }
            (SitesPhase::Confined, _) => format!("confined to {}, {count}", self.selector),
            (SitesPhase::RolledBack, _) => String::new(),
            _ if all == 0 => String::new(),
            _ => format!("runs at {count}"),
        }];
        let failed: Vec<_> =
            self.units.iter().filter(|one| one.update.reason().is_some()).collect();
        if let Some(first) = failed.first() {
            let alike =
                failed.iter().filter(|one| one.update.to_string() == first.update.to_string());
            let sites = named(alike.map(|one| title(&one.unit)).collect()).unwrap_or_default();
            let why = first.update.reason().map(reason).unwrap_or_default();
            parts.push(format!("{} at {sites}{why}", first.update));
        }
        let silent = self.units.iter().filter(|one| {
            !one.is_reachable && matches!(one.update, SiteUpdate::Unseen | SiteUpdate::Updating)
        });
        let (offline, silent): (Vec<_>, Vec<_>) = silent.partition(|one| one.is_offline);
        let [offline, silent] =
            [offline, silent].map(|all| named(all.iter().map(|one| title(&one.unit)).collect()));
        parts.extend(offline.map(|sites| format!("no bundle from {sites} has reported on it yet")));
        let is_named = matches!(self.gate, SiteGate::Waiting(_));
        parts.extend(silent.filter(|_| !is_named).map(|sites| format!("no contact with {sites}")));
        parts.extend(self.describe_windows(title).filter(|_| !is_named));
        parts.extend(self.describe_lacking(title));
        let lost = self.units.iter().filter(|one| matches!(one.update, SiteUpdate::LostValues(_)));
        let lost = named(lost.map(|one| title(&one.unit)).collect());
        parts.extend(lost.map(|sites| format!("values are lost at {sites}")));
        let waits = |(name, labels)| format!("{name} waits for nodes with {labels}");
        parts.extend(self.unplaced.iter().map(waits));
        parts.retain(|part| !part.is_empty());
        parts.join("; ")
    }

    /// Describes the units that wait for values, if there are any.
    fn describe_lacking(&self, title: &dyn Fn(&RolloutUnit) -> String) -> Option<String> {
        let lacking =
            self.units.iter().filter(|one| matches!(one.update, SiteUpdate::LacksValues(_)));
        match lacking.collect::<Vec<_>>().as_slice() {
            [only] => Some(format!("{} {}", title(&only.unit), only.update)),
            all => {
                let sites = named(all.iter().map(|one| title(&one.unit)).collect())?;
                Some(format!("{sites} wait for values"))
            }
        }
    }

    /// Describes the units that wait for their maintenance window, if there are any.
    fn describe_windows(&self, title: &dyn Fn(&RolloutUnit) -> String) -> Option<String> {
        let waiting =
            self.units.iter().filter_map(|one| Some((one.update.next_switch()?, &one.unit)));
        let waiting: Vec<_> = waiting.collect();
        let (next, first) =
            waiting.iter().min_by_key(|(next, _)| (!next.needs_attention(), next.at))?;
        let first = title(first);
        Some(match waiting.len() {
            1 => format!("{first} {next}"),
            count => format!("{count} wait for their maintenance window, of which {first} {next}"),
        })
    }

    pub(super) fn phase(&self, is_partial: bool) -> SitesPhase {
        let any = |is_it: fn(&UnitStatus) -> bool| self.units.iter().any(is_it);
        let is_busy = any(|one| {
            one.is_reachable && matches!(one.update, SiteUpdate::Updating | SiteUpdate::Unseen)
        });
        let is_rolled_back = any(|one| matches!(one.update, SiteUpdate::RolledBack(_)))
            && !any(|one| one.update.runs() || matches!(one.update, SiteUpdate::Stopped(_)));
        let is_unknown = |pilot: &RolloutUnit| self.units.iter().all(|one| one.unit != *pilot);
        let is_scheduled = any(|one| one.update.next_switch().is_some());
        let has_run = self.pilot_run.is_some();
        let is_on_schedule = |pilot: &RolloutUnit| {
            self.units.iter().filter(|one| one.unit == *pilot).any(|one| {
                one.update.next_switch().is_some()
                    || (has_run && one.is_reachable && one.update.runs())
            })
        };
        match &self.gate {
            _ if is_busy => SitesPhase::Updating,
            SiteGate::Waiting(pending) if is_partial && pending.iter().all(is_unknown) => {
                if self.has_window || has_run {
                    SitesPhase::Scheduled
                } else {
                    SitesPhase::Updating
                }
            }
            SiteGate::Waiting(pending)
                if (is_scheduled || !pending.is_empty()) && pending.iter().all(is_on_schedule) =>
            {
                SitesPhase::Scheduled
            }
            SiteGate::Open if is_scheduled => SitesPhase::Scheduled,
            _ if is_rolled_back => SitesPhase::RolledBack,
            SiteGate::Confined => SitesPhase::Confined,
            _ if !any(|one| one.update != SiteUpdate::Done) && self.unplaced.is_empty() => {
                SitesPhase::Done
            }
            SiteGate::Waiting(_) | SiteGate::Closed(..) => SitesPhase::Blocked,
            SiteGate::Halted(_) if self.is_halted() => SitesPhase::Blocked,
            SiteGate::Open | SiteGate::Halted(_) => SitesPhase::Partial,
        }
    }
}

/// The first few of `all`, and the number of the others.
fn named(mut all: Vec<String>) -> Option<String> {
    let more = all.split_off(all.len().min(MAX_NAMED)).len();
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    (!all.is_empty()).then(|| all.join(", ") + &more)
}
