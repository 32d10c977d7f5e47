//! The state of an update with sites, at each of them, for operators.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use wattle_contracts::id::{
    CellName, ComponentId, ConfigName, LabelCondition as _, Labels, LocalName, NodeId,
};
use wattle_contracts::record::{
    App, Hlc, Probation, RolloutUnit, SitePlan, SiteVersion, TrialSubject, Update, Window,
};
use wattle_contracts::trust::UnixMillis;

use super::Rollouts;
use super::gate::SiteGate;
use super::kept::version_id;
use super::overview::{SitesOverview, SitesPhase, UnitStatus};
use super::pilot_run;
use super::unit::{UnitVerdicts, can_run, is_host, site_label, unit_of};
use super::window::NextSwitch;
use crate::health::list;
use crate::sites::{SiteSupply, ValueProblem, lacking_values};
use crate::statement::Runs;

/// The state of the newest version in one unit, worst first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum SiteUpdate {
    /// It has failed there for this reason, and the unit runs its own previous version again.
    RolledBack(String),
    /// It has failed there for this reason, and the app leaves the rollback to the operators.
    Stopped(String),
    /// The unit runs it, but its new values have failed for this reason, and it has the proven ones again.
    ValuesRolledBack(String),
    /// The unit runs it, but the record of these values, with which it has run, is gone.
    LostValues(LostValues),
    /// The unit keeps what it runs until it has these values.
    LacksValues(LackingValues),
    /// It can't start there for this reason, and the unit keeps trying.
    Obstructed(String),
    /// It is on trial there.
    Updating,
    /// The unit may take it, but no verdict has arrived from there.
    Unseen,
    /// The unit waits for its maintenance window.
    AwaitsWindow(NextSwitch),
    /// It has failed at a pilot, so the unit does not take it.
    Withheld,
    /// It has failed at other sites that stop the rollout, so the unit does not take it.
    Halted,
    /// The unit waits until the pilots have proven it.
    AwaitsPilots,
    /// The operator has confined it to other units.
    Excluded,
    /// The unit runs it.
    Done,
}

/// The values that a site needs for a version, and that are missing or invalid.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct LackingValues {
    /// The site, as an argument of a command.
    site: String,
    /// The values, each with the reason if it is invalid.
    values: BTreeMap<ConfigName, Option<String>>,
}

/// Continues a sentence that begins with the name of the site.
impl fmt::Display for LackingValues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let described = self.values.iter().map(|(name, why)| match why {
            Some(why) => format!("a valid `{name}` ({why})"),
            None => format!("the value `{name}`"),
        });
        write!(
            f,
            "waits for {}: wattle site set {}",
            list(&described.collect::<Vec<_>>()),
            self.site
        )?;
        self.values.keys().try_for_each(|name| write!(f, " {name}=VALUE"))
    }
}

/// The values that a site has had, and that its record has never had. They were lost with the only machines that held
/// them, or with the revocation of their signer.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct LostValues {
    /// The site, as an argument of a command.
    site: String,
    names: BTreeSet<ConfigName>,
}

/// Continues a sentence that begins with the name of the site.
impl fmt::Display for LostValues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> = self.names.iter().map(|name| format!("`{name}`")).collect();
        write!(
            f,
            "has lost its own {}, and takes the default: wattle site set {}",
            list(&names),
            self.site
        )?;
        self.names.iter().try_for_each(|name| write!(f, " {name}=VALUE"))
    }
}

impl SiteUpdate {
    /// Whether the unit runs the version, and has nothing left to try.
    pub fn runs(&self) -> bool {
        matches!(self, Self::Done | Self::ValuesRolledBack(_) | Self::LostValues(_))
    }

    /// The error, which only the app's deployers may read.
    pub fn reason(&self) -> Option<&str> {
        match self {
            Self::RolledBack(why)
            | Self::Stopped(why)
            | Self::ValuesRolledBack(why)
            | Self::Obstructed(why) => Some(why),
            _ => None,
        }
    }

    /// The time of the switch, if the unit waits for its maintenance window.
    pub fn next_switch(&self) -> Option<&NextSwitch> {
        match self {
            Self::AwaitsWindow(next) => Some(next),
            _ => None,
        }
    }
}

/// Describes the state without its [reason](SiteUpdate::reason).
impl fmt::Display for SiteUpdate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::RolledBack(_) => "rolled back",
            Self::Stopped(_) => "the update has stopped",
            Self::ValuesRolledBack(_) => "the new values were rolled back",
            Self::LostValues(values) => return write!(f, "{values}"),
            Self::LacksValues(values) => return write!(f, "{values}"),
            Self::Obstructed(_) => "the new version can't start",
            Self::Updating => "updating",
            Self::Unseen => "has not seen the update yet",
            Self::AwaitsWindow(next) => return write!(f, "{next}"),
            Self::Withheld => "skips the update, which has failed at a pilot",
            Self::Halted => "does not begin the update, which has failed elsewhere",
            Self::AwaitsPilots => "waits for the pilots",
            Self::Excluded => "keeps its version, because the update is confined to other sites",
            Self::Done => "updated",
        })
    }
}

/// A known node, with its last statements.
#[derive(Debug, Clone, Copy)]
pub struct UnitNode<'a> {
    /// The node.
    pub id: NodeId,
    /// Its labels.
    pub labels: &'a Labels,
    /// Whether it responds.
    pub is_alive: bool,
    /// Whether it is across an air gap.
    pub is_offline: bool,
    /// Its report of what it runs.
    pub runs: &'a Runs,
    /// The time of the last contact, if it is not alive and that is known.
    pub last_contact: Option<UnixMillis>,
}

/// The update of an app with sites, as this node knows it.
pub struct SiteReport<'a> {
    rollouts: &'a Rollouts,
    app: &'a App,
    at: Hlc,
    now: UnixMillis,
    id: String,
    label: &'a str,
    staged: Option<(&'a Update, &'a SitePlan)>,
    supplies: &'a dyn Fn(CellName) -> Option<SiteSupply>,
    gate: SiteGate,
}

impl Rollouts {
    /// The report on `app`, as its record from the time `at` declares it; `None` if it has no sites. `supplies`
    /// returns the values of a site, unless this node does not get them.
    pub fn site_report<'a>(
        &'a self,
        app: &'a App,
        at: Hlc,
        now: UnixMillis,
        supplies: &'a dyn Fn(CellName) -> Option<SiteSupply>,
    ) -> Option<SiteReport<'a>> {
        let label = site_label(app)?;
        let staged =
            app.update.as_deref().and_then(|update| Some((update, update.sites.as_ref()?)));
        let gate = staged.map_or(SiteGate::Open, |(update, plan)| {
            SiteGate::of(&self.verdicts, app, update, plan)
        });
        Some(SiteReport {
            rollouts: self,
            app,
            at,
            now,
            id: version_id(app, at),
            label,
            staged,
            supplies,
            gate,
        })
    }
}

impl SiteReport<'_> {
    /// The label whose values are the sites.
    pub fn label(&self) -> &str {
        self.label
    }

    /// The state at a site with these nodes, reachable or not; `None` if none of them may run a component. It takes
    /// time in proportion to the site alone.
    pub fn at<'n>(
        &self,
        nodes: impl IntoIterator<Item = (NodeId, &'n Labels)>,
    ) -> Option<SiteUpdate> {
        let mut units = BTreeMap::<_, Vec<_>>::new();
        for (node, labels) in nodes.into_iter().filter(|(_, labels)| is_host(self.app, labels)) {
            units.entry(unit_of(self.app, self.label, labels)).or_default().push((node, labels));
        }
        units.iter().map(|(unit, hosts)| self.of_unit(unit, hosts)).min()
    }

    /// Whether a site with these nodes has the version back after a rollback, and a handler has yet to pass that trial.
    pub fn is_on_second_trial<'n>(&self, nodes: impl IntoIterator<Item = &'n Labels>) -> bool {
        let Some((_, plan)) = self.staged else { return false };
        let hosts = nodes.into_iter().filter(|labels| is_host(self.app, labels));
        let units: BTreeSet<_> =
            hosts.map(|labels| unit_of(self.app, self.label, labels)).collect();
        units.iter().any(|unit| {
            let all = self.probations(unit, plan);
            let mut retried = all.iter().flat_map(|one| &one.retried);
            retried.any(|handler| all.iter().all(|one| !one.passed.contains(handler)))
        })
    }

    /// Whether the failure at a site with these nodes keeps others from beginning the update.
    pub fn halts_others<'n>(&self, nodes: impl IntoIterator<Item = &'n Labels>) -> bool {
        let mut units = nodes.into_iter().map(|labels| unit_of(self.app, self.label, labels));
        match &self.gate {
            SiteGate::Halted(failed) => units.any(|unit| failed.contains(&unit)),
            SiteGate::Closed(pilot, _) => units.any(|unit| unit == *pilot),
            SiteGate::Open | SiteGate::Confined | SiteGate::Waiting(_) => false,
        }
    }

    /// The reason why the new values of the site `id` have failed with the version that it runs, if they have. That need
    /// not be the newest version.
    pub fn failed_values(&self, id: &str) -> Option<String> {
        let removed = self.staged.map(|(_, plan)| plan.removed).unwrap_or_default();
        let verdicts =
            self.rollouts.verdicts.unit(&self.app.name, &RolloutUnit::of_site(id), removed);
        let latest = verdicts.latest().filter(|one| one.subject == TrialSubject::Values)?;
        verdicts.failure_of(latest).map(Into::into)
    }

    /// The state over all known `nodes`. In a leaf cell, which knows no other leaf, that view `is_partial`.
    pub fn overview(&self, nodes: &[UnitNode<'_>], is_partial: bool) -> SitesOverview {
        let mut units = BTreeMap::<_, Vec<_>>::new();
        for node in nodes.iter().filter(|node| is_host(self.app, node.labels)) {
            units.entry(unit_of(self.app, self.label, node.labels)).or_default().push(*node);
        }
        let shared = self.lacking(nodes, false);
        let units = units.into_iter().map(|(unit, hosts)| self.status(unit, &hosts, &shared));
        let units: Vec<UnitStatus> = units.collect();
        let unplaced = self.app.components.iter().filter(|(_, spec)| {
            spec.max_replicas() > 0 && !nodes.iter().any(|node| can_run(spec, node.labels))
        });
        let unplaced = unplaced.map(|(name, spec)| {
            let on = (!spec.on.is_empty()).then(|| spec.on.to_string());
            let per = spec.per.as_ref().map(|label| format!("the label `{label}`"));
            (name.clone(), on.into_iter().chain(per).collect::<Vec<_>>().join(" and "))
        });
        let selector = self.staged.map(|(update, _)| {
            if update.only.is_empty() { &update.policy.first } else { &update.only }.to_string()
        });
        let has_window = units
            .iter()
            .any(|one| one.is_selected && self.window_at(&one.unit, UnixMillis(0)).is_some());
        let mut overview = SitesOverview {
            phase: SitesPhase::Done,
            units,
            unplaced: unplaced.collect(),
            has_window,
            gate: self.gate.clone(),
            pilot_run: self.staged.and_then(|(update, _)| pilot_run::describe(&update.policy)),
            selector: selector.unwrap_or_default(),
        };
        overview.phase = overview.phase(is_partial);
        overview
    }

    fn of_unit(&self, unit: &RolloutUnit, hosts: &[(NodeId, &Labels)]) -> SiteUpdate {
        let plan = self.staged.map(|(_, plan)| plan);
        let removed = plan.map(|plan| plan.removed).unwrap_or_default();
        let verdicts = self.rollouts.verdicts.unit(&self.app.name, unit, removed);
        let supply = self.supply_of(unit);
        let lacking = supply.as_ref().and_then(|supply| self.lacking_at(supply, hosts));
        if let Some(values) = lacking.filter(|_| self.is_selected(hosts)) {
            return SiteUpdate::LacksValues(values);
        }

        let last = verdicts.last_trial(&self.id, plan.map_or(0, |plan| plan.retries_at(unit)));
        let (trial, subject) = (last.id.as_str(), last.subject());
        let current = supply.as_ref().map(|supply| supply.revisions_for(self.app));
        let changed =
            supply.as_ref().zip(current.as_ref()).map(|(supply, all)| supply.changed_by(all));
        let changed = changed.unwrap_or(UnixMillis(0));
        let is_outdated = last.version.zip(current).is_some_and(|(tried, now)| tried.values != now);
        let is_manual = self.staged.is_some_and(|(update, _)| update.policy.is_manual);
        match (last.version.and_then(|tried| verdicts.failure_of(tried)), subject) {
            (Some(why), _) if is_manual => return SiteUpdate::Stopped(why.into()),
            (Some(why), TrialSubject::Version) => return SiteUpdate::RolledBack(why.into()),
            (Some(why), TrialSubject::Both) if verdicts.is_in_doubt(trial) => {
                return SiteUpdate::RolledBack(why.into());
            }
            _ if is_outdated => {
                // The verdict of a lost machine outranks every trial without its values.
                let lost = self.lost_since(supply.as_ref(), last.version.cloned());
                return lost.unwrap_or_else(|| self.before_trial(&verdicts, changed));
            }
            (Some(why), TrialSubject::Values) => return SiteUpdate::ValuesRolledBack(why.into()),
            (Some(_), TrialSubject::Both) => return self.before_trial(&verdicts, changed),
            (None, _) => {}
        }

        let begun = verdicts.on(trial).filter(|(of, ..)| hosts.iter().any(|(node, _)| node == of));
        let begun: Vec<_> = begun.map(|(_, _, site)| site).collect();
        if verdicts.is_proven(trial) || (!begun.is_empty() && begun.iter().all(|one| one.is_idle)) {
            let held = verdicts.held().into_iter().map(|(_, version)| version);
            return self.lost_since(supply.as_ref(), held).unwrap_or(SiteUpdate::Done);
        }
        if let Some(why) = begun.iter().find_map(|site| site.obstacle.clone()) {
            return SiteUpdate::Obstructed(why);
        }
        let is_pilot = self.staged.is_some_and(|(update, plan)| {
            plan.pilots.as_ref().is_some_and(|pilots| pilots.contains(unit))
                || hosts.iter().any(|(_, labels)| update.policy.first.matches(labels))
        });
        match self.gate {
            _ if !begun.is_empty() => SiteUpdate::Updating,
            SiteGate::Confined if !self.is_selected(hosts) => SiteUpdate::Excluded,
            SiteGate::Waiting(_) if !is_pilot => SiteUpdate::AwaitsPilots,
            SiteGate::Closed(..) if !is_pilot => SiteUpdate::Withheld,
            SiteGate::Halted(_) => SiteUpdate::Halted,
            _ => self.before_trial(&verdicts, changed),
        }
    }

    /// The values of the site that `unit` is, if the app reads any and this node gets them.
    fn supply_of(&self, unit: &RolloutUnit) -> Option<SiteSupply> {
        let site = unit.site().filter(|_| !self.app.site.uses.is_empty())?;
        (self.supplies)(site.parse().ok()?)
    }

    /// See [`UnitStatus::earlier_values`].
    fn earlier_values(&self, unit: &RolloutUnit) -> BTreeMap<ConfigName, UnixMillis> {
        let Some(supply) = self.supply_of(unit) else { return BTreeMap::new() };
        let removed = self.staged.map(|(_, plan)| plan.removed).unwrap_or_default();
        let running = self.rollouts.verdicts.unit(&self.app.name, unit, removed).running();
        let Some(running) = running else { return BTreeMap::new() };

        let current = supply.revisions_for(self.app);
        let earlier = current.iter().filter(|(name, since)| running.values.of(name) != *since);
        earlier.map(|(name, _)| (name.clone(), running.values.of(name))).collect()
    }

    /// See [`UnitStatus::pilot_progress`].
    fn pilot_progress(&self, unit: &RolloutUnit) -> Option<String> {
        let is_awaited = matches!(&self.gate, SiteGate::Waiting(pending) if pending.contains(unit));
        let (update, plan) = self.staged.filter(|_| is_awaited)?;
        pilot_run::progress(&update.policy, &self.probations(unit, plan), self.now)
    }

    /// The findings of the nodes of `unit` about the handlers, in its last trial of the version.
    fn probations(&self, unit: &RolloutUnit, plan: &SitePlan) -> Vec<&Probation> {
        let verdicts = self.rollouts.verdicts.unit(&self.app.name, unit, plan.removed);
        let trial = verdicts.last_trial(&self.id, plan.retries_at(unit));
        verdicts.on(&trial.id).map(|(_, one, _)| &one.probation).collect()
    }

    /// The values that any of `hosts` needs, and that `supply` lacks.
    fn lacking_at(
        &self,
        supply: &SiteSupply,
        hosts: &[(NodeId, &Labels)],
    ) -> Option<LackingValues> {
        let values = supply.values_for(self.app);
        let problems =
            hosts.iter().flat_map(|(_, labels)| lacking_values(self.app, &values, labels));
        let values = problems.map(|problem| match problem {
            ValueProblem::Invalid { name, why } => (name, Some(why.to_string())),
            other => (other.name().clone(), None),
        });
        let values: BTreeMap<_, _> = values.collect();
        (!values.is_empty()).then(|| LackingValues { site: supply.as_argument(), values })
    }

    /// The state of a unit that has had `versions`, if `supply` has never had some of their values.
    fn lost_since(
        &self,
        supply: Option<&SiteSupply>,
        versions: impl IntoIterator<Item = SiteVersion>,
    ) -> Option<SiteUpdate> {
        let supply = supply?;
        let current = supply.revisions_for(self.app);
        let versions: Vec<SiteVersion> = versions.into_iter().collect();
        let is_lost = |name: &ConfigName| {
            current.of(name) == UnixMillis(0)
                && versions.iter().any(|version| version.values.of(name) != UnixMillis(0))
        };
        let used = self.app.site.uses.iter().filter(|one| !one.is_site_name());
        let names: BTreeSet<_> = used.map(|one| one.value.clone()).filter(is_lost).collect();
        (!names.is_empty())
            .then(|| SiteUpdate::LostValues(LostValues { site: supply.as_argument(), names }))
    }

    /// The state of a unit that may take the version, and has not begun. Its values last `changed` at that time.
    fn before_trial(&self, verdicts: &UnitVerdicts<'_>, changed: UnixMillis) -> SiteUpdate {
        let next = self.window_at(verdicts.unit(), changed).and_then(|window| {
            NextSwitch::earliest(
                verdicts.waits().map(|wait| NextSwitch::of(window, wait, self.now)),
            )
        });
        match next {
            None => SiteUpdate::Unseen,
            // Its window is open, so it begins once it has the files.
            Some(next) if next.at.is_some_and(|at| at <= self.now) => SiteUpdate::Updating,
            Some(next) => SiteUpdate::AwaitsWindow(next),
        }
    }

    /// The maintenance window for which `unit` waits before it begins the version, with values that `changed` then.
    fn window_at(&self, unit: &RolloutUnit, changed: UnixMillis) -> Option<&Window> {
        let (update, _) = self.staged.filter(|(_, plan)| !plan.overrides.covers(unit, changed))?;
        update.policy.window.as_ref()
    }

    fn is_selected(&self, hosts: &[(NodeId, &Labels)]) -> bool {
        let only = self.staged.map(|(update, _)| &update.only);
        only.is_none_or(|only| hosts.iter().any(|(_, labels)| only.matches(labels)))
    }

    /// `shared` are the shared components that lack replicas.
    fn status(
        &self,
        unit: RolloutUnit,
        hosts: &[UnitNode<'_>],
        shared: &[&LocalName],
    ) -> UnitStatus {
        let labelled: Vec<_> = hosts.iter().map(|node| (node.id, node.labels)).collect();
        let alive = || hosts.iter().filter(|node| node.is_alive);
        let id = |name: &LocalName| ComponentId::new(self.app.name.clone(), name.clone());
        let (mut serves, mut failure) = (self.lacking(hosts, true).is_empty(), None);
        for (name, spec) in &self.app.components {
            let id = id(name);
            for node in alive() {
                let announced = node.runs.components.get(&id);
                serves &= announced.is_none_or(|declaration| declaration.app == self.at);
                serves &= !(shared.contains(&name) && can_run(spec, node.labels));
                let failed =
                    node.runs.failing.get(&id).filter(|one| one.declaration.app == self.at);
                let text = |why: &str| format!("{name} on {}: {why}", node.id.short());
                failure = failure.or_else(|| failed.map(|failed| text(&failed.why)));
            }
        }
        let is_reachable = alive().next().is_some();
        let last_contact = hosts.iter().filter_map(|node| node.last_contact).max();
        UnitStatus {
            update: self.of_unit(&unit, &labelled),
            nodes: hosts.len(),
            is_reachable,
            is_offline: hosts.iter().all(|node| node.is_offline),
            last_contact: last_contact.filter(|_| !is_reachable),
            is_selected: self.is_selected(&labelled),
            serves,
            failure,
            earlier_values: self.earlier_values(&unit),
            pilot_progress: self.pilot_progress(&unit),
            unit,
        }
    }

    /// The per-site components, or the shared ones, that run on fewer of `nodes` than they could and should.
    fn lacking(&self, nodes: &[UnitNode<'_>], is_per_site: bool) -> Vec<&LocalName> {
        let lacking = self.app.components.iter().filter(|(name, spec)| {
            let id = ComponentId::new(self.app.name.clone(), (*name).clone());
            let hosts = || nodes.iter().filter(|node| node.is_alive && can_run(spec, node.labels));
            let wanted = spec.range.as_ref().map_or(spec.replicas, |range| range.min);
            let wanted = hosts().count().min(usize::try_from(wanted).unwrap_or(usize::MAX));
            spec.per.is_some() == is_per_site
                && hosts().filter(|node| node.runs.components.contains_key(&id)).count() < wanted
        });
        lacking.map(|(name, _)| name).collect()
    }
}
