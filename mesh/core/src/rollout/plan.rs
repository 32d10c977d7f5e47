//! The update that an operator's command starts: its pilots, its limits, and the version that it replaces.

use std::collections::BTreeSet;

use wattle_contracts::id::{CellName, LabelCondition as _, LabelSelector, Labels};
use wattle_contracts::record::{
    App, ComponentSpec, Hlc, Record, RolloutUnit, SitePlan, SiteVersion, TrialSubject, Update,
    UpdatePolicy, VersionHealth, WindowOverrides,
};
use wattle_contracts::trust::UnixMillis;

use super::begin::{affected, deadline, new_id};
use super::gate::{SiteGate, reported_failures};
use super::in_force::with_homes;
use super::kept::version_id;
use super::unit::{can_run, is_host, per_label, unit_of};
use super::{Outcome, Rollouts, needs_trial, on_trial};
use crate::app_versions::is_same_version;
use crate::offline::OfflineSites;

/// An operator's request for an update.
#[derive(Debug, Clone, Copy)]
pub struct UpdateRequest<'a> {
    /// The health checks and the pilots.
    pub policy: &'a UpdatePolicy,
    /// Whether the update stops after its first nodes or sites.
    pub is_paused: bool,
    /// The sites that switch without waiting for their maintenance window; empty for all that the update includes.
    pub skips_window: Option<&'a LabelSelector>,
    /// The nodes to which it is confined; empty for no limit.
    pub only: &'a LabelSelector,
    /// The labels of all known nodes, each with whether the node is alive.
    pub nodes: &'a [(&'a Labels, bool)],
    /// The cells that are offline.
    pub offline: &'a OfflineSites,
    /// The current time.
    pub now: UnixMillis,
}

/// The results of one version in all units.
#[derive(Default)]
struct Tally {
    proven: usize,
    idle: usize,
    failed: BTreeSet<RolloutUnit>,
    /// The units that run the version, and in which new values have failed.
    failed_values: BTreeSet<RolloutUnit>,
}

impl Rollouts {
    /// The update from what `record` declares to `app`. An app with sites always has one, since each site may run
    /// another version; for any other, see [`Rollouts::begin`].
    pub fn plan(
        &self,
        record: Option<&Record>,
        app: &App,
        request: &UpdateRequest<'_>,
    ) -> Option<Update> {
        let declared = record.and_then(Record::app);
        // An app that loses its sites is updated by site until they all have that version.
        let former = declared.and_then(|declared| {
            let is_open = self.site_health(declared) != Some(VersionHealth::Healthy)
                || is_same_version(declared, app);
            let plan = declared.update.as_ref().and_then(|update| update.sites.as_ref());
            per_label(declared).or(plan.filter(|_| is_open).map(|plan| plan.label.as_str()))
        });
        let UpdateRequest { policy, is_paused, only, nodes, offline, now, .. } = *request;
        // An offline site is always late, so it needs a trial of its own even in an app without sites.
        let labels: Vec<&Labels> = nodes.iter().map(|(labels, _)| *labels).collect();
        let offline = offline.needing_units(app, &labels);
        let needs_cells = !offline.is_empty() || self.central_cells(app, nodes).is_some();
        let cells = needs_cells.then_some(CellName::LABEL);
        if let Some(label) = per_label(app).or(former).or(cells) {
            return Some(self.plan_sites(record, (app, label, offline), request));
        }
        let mut update = self.begin(record?, app, policy, is_paused || !only.is_empty(), now)?;
        if self.outcome(&app.name, &update) == Outcome::UnderWay {
            update.pilots = able_pilots(app, &update, nodes);
            (update.is_paused, update.only) = (is_paused, only.clone());
        }
        Some(update)
    }

    /// The health of the version that `app` declares, if its update goes site by site.
    pub fn site_health(&self, app: &App) -> Option<VersionHealth> {
        let update = app.update.as_deref()?;
        let plan = update.sites.as_ref()?;
        let Tally { proven, idle, failed, .. } = self.tally(app, update, plan);
        let is_released = match SiteGate::of(&self.verdicts, app, update, plan) {
            // A halt that came too late for every unit has held nothing back.
            SiteGate::Halted(_) => {
                proven + idle + failed.len() >= self.verdicts.units(&app.name).count()
            }
            gate => gate == SiteGate::Open,
        };
        let works = proven > 0 || (idle > 0 && !needs_trial(app, update));
        Some(if is_released && works && failed.is_empty() {
            VersionHealth::Healthy
        } else if is_released && proven > failed.len() && !failed.contains(&RolloutUnit::SHARED) {
            VersionHealth::MostSites
        } else if proven > 0 {
            VersionHealth::SomeSites
        } else if failed.is_empty() {
            VersionHealth::Unproven
        } else {
            VersionHealth::Failed
        })
    }

    /// The central cells of a hardened mesh, if any other could share a unit of `app` with a second cell.
    fn central_cells(&self, app: &App, nodes: &[(&Labels, bool)]) -> Option<BTreeSet<String>> {
        let central = &self.hardening()?.central;
        let is_shared = |spec: &&ComponentSpec| spec.per.as_deref() != Some(CellName::LABEL);
        let runs_shared = |labels: &Labels| {
            app.components.values().filter(is_shared).any(|spec| can_run(spec, labels))
        };

        let is_exposed =
            |labels: &Labels| !central.contains(&CellName::of(labels)) && runs_shared(labels);

        // A leaf does not see the other leaves, and a member may hide from the view.
        let rights = self.verdicts.rights.as_ref()?;
        let is_needed = nodes.iter().any(|(labels, _)| is_exposed(labels))
            || rights.roster().any(|node| is_exposed(rights.bound_labels(node).labels()));
        is_needed.then(|| central.iter().map(ToString::to_string).collect())
    }

    fn plan_sites(
        &self,
        record: Option<&Record>,
        (app, label, offline): (&App, &str, BTreeSet<String>),
        request: &UpdateRequest<'_>,
    ) -> Update {
        let UpdateRequest { policy, nodes, now, .. } = *request;
        let declared = record.and_then(Record::app);
        let only = confinement(app, label, request);
        let repeated = declared.filter(|declared| is_same_version(declared, app));
        let repeated = repeated.and_then(|declared| self.repeat(declared, &only, nodes));
        let is_only_version = declared.is_none() || repeated.is_some();
        let (update, mut plan) =
            repeated.unwrap_or_else(|| self.succeed(record, app, label, request));
        plan.offline = offline;
        plan.central = self.central_cells(app, nodes);
        plan.restores = self.restores.expected_by(app);
        // The nodes find their units in the app together with its update.
        let planned = Update { sites: Some(plan.clone()), ..update.clone() };
        let planned = App { update: Some(Box::new(planned)), ..app.clone() };

        let urgent = request.skips_window.map(|sites| if sites.is_empty() { &only } else { sites });
        if policy.window.is_none() {
            plan.overrides = WindowOverrides::default();
        } else if urgent.is_some_and(LabelSelector::is_empty) {
            plan.overrides = WindowOverrides::everywhere(now);
        } else if let Some(urgent) = urgent {
            for (labels, _) in nodes.iter().filter(|(labels, _)| urgent.matches(labels)) {
                plan.overrides.add(unit_of(&planned, label, labels), now);
            }
        }
        // Nothing needs protection from the first version, or from the one that was released last.
        let is_harmless = is_same_version(&update.previous, app)
            || (is_only_version && update.previous.components.is_empty());
        let needs_pilots = !is_harmless && !policy.first.is_empty();
        let pilots = needs_pilots.then(|| pilot_units(&planned, label, &policy.first, nodes));
        Update {
            affected: affected(&update.previous, app, policy, *policy != UpdatePolicy::default()),
            policy: policy.clone(),
            deadline: deadline(policy, now),
            only,
            sites: Some(SitePlan { pilots, ..plan }),
            ..update
        }
    }

    /// The update of `declared` once more, with another trial in each unit of `only` in which it or a value has failed.
    fn repeat(
        &self,
        declared: &App,
        only: &LabelSelector,
        nodes: &[(&Labels, bool)],
    ) -> Option<(Update, SitePlan)> {
        let update = declared.update.as_deref()?;
        let mut plan = update.sites.clone()?;
        let selected = nodes.iter().filter(|(labels, _)| only.matches(labels));
        let selected: BTreeSet<RolloutUnit> =
            selected.map(|(labels, _)| unit_of(declared, &plan.label, labels)).collect();
        let Tally { mut failed, mut failed_values, .. } = self.tally(declared, update, &plan);
        // The report of a node that is off or gone may outlast its unit's failure.
        failed.extend(reported_failures(&self.verdicts, declared, update, &plan));
        failed.append(&mut failed_values);
        for unit in failed.into_iter().filter(|unit| only.is_empty() || selected.contains(unit)) {
            // The operator has asked for one trial outside the window, and not for every later one.
            plan.overrides.end(&unit);
            let retries = plan.retries.entry(unit).or_default();
            *retries = retries.saturating_add(1);
        }
        // A retry at one site must not withhold the version from those that return or join.
        plan.is_released |= self.stands(declared);
        Some((update.clone(), plan))
    }

    /// A new update to `app`, from the last version that was released to all sites.
    fn succeed(
        &self,
        record: Option<&Record>,
        app: &App,
        label: &str,
        request: &UpdateRequest<'_>,
    ) -> (Update, SitePlan) {
        let at = record.map(|record| record.version.at).unwrap_or_default();
        let mut plan = SitePlan::new(label.into(), SiteVersion::id_at(at));
        let (previous, since) = match record.and_then(Record::app) {
            Some(declared) => self.replaced(declared, at, app, &mut plan),
            None => {
                plan.removed = at;
                (App::new(app.name.clone()), at)
            }
        };
        let UpdateRequest { policy, now, .. } = *request;
        (Update::new(new_id(app, now), previous, since, policy.clone(), now), plan)
    }

    /// The previous version for an update to `app`, with its time, while `declared` is current since `at`. Notes it
    /// in `plan`.
    fn replaced(&self, declared: &App, at: Hlc, app: &App, plan: &mut SitePlan) -> (App, Hlc) {
        plan.previous_id = version_id(declared, at);
        let Some(update) = declared.update.as_deref() else { return (declared.alone(), at) };
        let before = (with_homes(&update.previous, declared), update.since);
        let Some(last) = &update.sites else {
            if self.outcome(&declared.name, update) == Outcome::Done {
                plan.previous_policy = update.policy.clone();
                return (declared.alone(), at);
            }
            plan.previous_id = SiteVersion::id_at(update.since);
            return before;
        };
        plan.removed = last.removed;
        // The first version may still wait for its machines.
        let is_first = update.previous.components.is_empty()
            && update.only.is_empty()
            && self.site_health(declared) != Some(VersionHealth::Failed);
        if self.stands(declared) || is_first {
            plan.previous_policy = update.policy.clone();
            let needed = self.hardening().map_or(1, |it| it.stop_after.max(1)) as usize;
            plan.is_previous_withdrawn = self.tally(declared, update, last).failed.len() >= needed
                || is_same_version(&update.previous, app);
            return (declared.alone(), at);
        }
        plan.previous_id.clone_from(&last.previous_id);
        plan.previous_policy = last.previous_policy.clone();
        plan.is_previous_withdrawn = last.is_previous_withdrawn;
        before
    }

    /// Whether the version `declared` was released to all sites, and works at most of them.
    fn stands(&self, declared: &App) -> bool {
        let health = self.site_health(declared);
        matches!(health, Some(VersionHealth::Healthy | VersionHealth::MostSites))
    }

    fn tally(&self, app: &App, update: &Update, plan: &SitePlan) -> Tally {
        let mut tally = Tally::default();
        for unit in self.verdicts.units(&app.name) {
            let verdicts = self.verdicts.unit(&app.name, unit, plan.removed);
            let last = verdicts.last_trial(&update.id, plan.retries_at(unit));
            let (trial, subject) = (&last.id, last.subject());
            if verdicts.has_failed(trial) {
                match subject {
                    TrialSubject::Version => _ = tally.failed.insert(unit.clone()),
                    TrialSubject::Values => _ = tally.failed_values.insert(unit.clone()),
                    TrialSubject::Both => {}
                }
                if subject != TrialSubject::Values {
                    continue;
                }
            }

            if verdicts.has_proven_version(trial) {
                tally.proven += 1;
            } else if subject == TrialSubject::Values
                || verdicts.on(trial).any(|(_, _, site)| site.is_idle)
            {
                tally.idle += 1;
            }
        }
        tally
    }
}

/// The sites to which a request confines an update. A pause confines it to the pilots, or else to one site.
fn confinement(app: &App, label: &str, request: &UpdateRequest<'_>) -> LabelSelector {
    if !request.is_paused {
        return request.only.clone();
    }
    if !request.policy.first.is_empty() {
        return request.policy.first.clone();
    }
    let hosts = request.nodes.iter().filter(|(labels, _)| is_host(app, labels));
    let hosts = hosts.filter(|(labels, _)| request.offline.site_of(labels).is_none());
    let sites = hosts.filter_map(|(labels, is_alive)| {
        let is_shared = unit_of(app, label, labels) == RolloutUnit::SHARED;
        Some((is_shared, !is_alive, labels.get(label)?))
    });
    sites.min().map(|(_, _, site)| (label.to_owned(), site.clone())).into_iter().collect()
}

/// The units with a node that `first` selects, and the sites that it names although they have no such node.
fn pilot_units(
    app: &App,
    label: &str,
    first: &LabelSelector,
    nodes: &[(&Labels, bool)],
) -> BTreeSet<RolloutUnit> {
    let nodes = nodes.iter().map(|(labels, _)| *labels);
    let pilots: Vec<&Labels> =
        nodes.filter(|one| first.matches(one) && is_host(app, one)).collect();
    let known: BTreeSet<&String> = pilots.iter().filter_map(|labels| labels.get(label)).collect();
    let named = first.iter().filter(|(key, _)| *key == label).flat_map(|(_, values)| values);
    let absent = named.filter(|site| !known.contains(site)).map(|site| RolloutUnit::of_site(site));
    pilots.iter().map(|labels| unit_of(app, label, labels)).chain(absent).collect()
}

/// The policy's pilots for an app without sites, except those whose known nodes can run nothing that is on trial.
fn able_pilots(app: &App, update: &Update, nodes: &[(&Labels, bool)]) -> LabelSelector {
    let first = &update.policy.first;
    let is_able = |pilot: &LabelSelector| {
        let mut known = nodes.iter().filter(|(labels, _)| pilot.matches(labels)).peekable();
        known.peek().is_none()
            || known.any(|(labels, _)| on_trial(app, update).any(|(_, spec)| can_run(spec, labels)))
    };
    let able = first.alternatives().filter(|(_, _, pilot)| is_able(pilot));
    let able: LabelSelector = able.map(|(key, value, _)| (key.clone(), value.clone())).collect();
    if able.iter().count() == first.iter().count() { able } else { LabelSelector::new() }
}
