//! Chooses the version that a unit tries, and the one to which it would roll back.

use wattle_contracts::id::{LabelCondition as _, LabelSelector, Labels, NodeId};
use wattle_contracts::record::{
    App, Hlc, Record, RecordKey, RolloutUnit, SitePlan, SiteValues, SiteVersion, Update,
    UpdatePolicy, ValuePlace, Window,
};
use wattle_contracts::trust::UnixMillis;

use super::SiteTrial;
use crate::rollout::begin::affected;
use crate::rollout::gate::SiteGate;
use crate::rollout::in_force::with_homes;
use crate::rollout::kept::{KnownVersion, Shelf, version_id};
use crate::rollout::kept_values::KnownValues;
use crate::rollout::unit::{UnitVerdicts, has_left, is_host, precedence};
use crate::rollout::values::{Choice, ValueChooser, affected_by_values};
use crate::rollout::verdicts::{Fact, Verdicts};
use crate::sites::{SiteSupply, fill_values};

/// The inputs of the choice of a unit's version.
pub(super) struct Situation<'a> {
    app: &'a App,
    /// The time of its declaration.
    at: Hlc,
    labels: &'a Labels,
    verdicts: &'a Verdicts,
    pub(super) unit: UnitVerdicts<'a>,
    /// The versions that the unit has run, each with whether this node ran it.
    pub(super) held: Vec<(bool, SiteVersion)>,
    /// Whether the values in those are not the unit's, because this node was in another one.
    has_moved: bool,
    /// Whether this node has come from another site, and knows nothing of what the unit's other nodes run.
    is_newcomer: bool,
    /// The update with its plan and gate; `None` if all nodes take the version at once.
    pub(super) staged: Option<(&'a Update, &'a SitePlan, SiteGate)>,
}

impl<'a> Situation<'a> {
    /// `undivided` is the time of the declaration that the node `me` ran before the app had sites.
    pub(super) fn new(
        me: NodeId,
        (app, at): (&'a App, Hlc),
        labels: &'a Labels,
        unit: RolloutUnit,
        verdicts: &'a Verdicts,
        undivided: Option<Hlc>,
    ) -> Self {
        let staged = app.update.as_deref().and_then(|update| {
            let plan = update.sites.as_ref()?;
            Some((update, plan, SiteGate::of(verdicts, app, update, plan)))
        });
        let removed = staged.as_ref().map(|(_, plan, _)| plan.removed).unwrap_or_default();
        let mut of_unit = verdicts.unit(&app.name, &unit, removed);
        if staged.as_ref().is_some_and(|(update, ..)| update.policy.window.is_some()) {
            of_unit.drop_premature(app);
        }
        let mut held = of_unit.held();
        // A neighbour's verdict may arrive before the declaration that it is about.
        held.retain(|(node, version)| *node == me || version.since <= at);

        let provisional = of_unit.provisional(me);
        let mut is_newcomer = provisional.is_some();
        // A moved node gets the values of its new site only after it has started there.
        let mut has_moved = provisional.is_some_and(|own| {
            own.target.values.iter().all(|(name, _)| name.as_str() == SiteValues::NAME)
        });
        if held.is_empty()
            && let Some(own) = verdicts.get(me, &app.name)
        {
            // The node may have been in another unit.
            let former = RolloutUnit::of_trial(&own.update);
            has_moved |= former.as_ref() != Some(&unit);
            let own = UnitVerdicts::new(unit, [(me, own)], removed);
            if former.is_some_and(|former| has_left(&former, labels)) {
                // It keeps its version for now. The one before that is nothing to which this unit may roll back.
                is_newcomer = true;
                held.extend(own.running().map(|version| (me, version)));
            } else {
                held = own.held();
            }
        }

        let undivided = undivided.filter(|since| *since >= removed);
        held.extend(undivided.map(|at| (me, SiteVersion::new(SiteVersion::id_at(at), at))));
        let held = held.into_iter().map(|(node, version)| (node == me, version)).collect();
        Self { app, at, labels, verdicts, unit: of_unit, held, has_moved, is_newcomer, staged }
    }

    /// Has `shelf` keep the versions and values that the unit runs or tries, with `target`, and those versions that
    /// other units run. `record` is the app's, and `get` looks up any other.
    pub(super) fn stock<'r>(
        &self,
        shelf: &mut Shelf,
        record: &Record,
        target: &SiteVersion,
        get: impl Fn(&RecordKey) -> Option<&'r Record>,
    ) -> KnownValues {
        let held = self.held.iter().map(|(_, version)| version);
        let own: Vec<&SiteVersion> =
            [target].into_iter().chain(held).chain(self.unit.latest()).collect();
        let in_use = self.verdicts.marked(&self.app.name, Fact::InUse);
        let ids: Vec<&str> = own.iter().map(|version| version.id.as_str()).chain(in_use).collect();
        shelf.stock(&self.app.name, record, &ids, &get);

        let site = SiteSupply::site_of(self.labels);
        let is_on_trial = shelf.uses_values() && self.unit.unit().site() == Some(site.as_str());
        let revisions: Vec<_> = own.iter().map(|version| &version.values).collect();
        shelf.values.stock((site, is_on_trial), &revisions, get)
    }

    pub(super) fn chooser<'s>(
        &'s self,
        shelf: &'s Shelf,
        known: &'s KnownValues,
    ) -> ValueChooser<'s> {
        ValueChooser { shelf, known, unit: &self.unit, labels: self.labels }
    }

    /// The held versions to which this node could return, given the values that it knows.
    pub(super) fn usable_held(
        &self,
        shelf: &Shelf,
        known: &KnownValues,
    ) -> Vec<(bool, SiteVersion)> {
        let chooser = self.chooser(shelf, known);
        let usable = |(is_own, version): &(bool, SiteVersion)| {
            // The values of another site must not come back at this one.
            let version = if self.has_moved {
                SiteVersion { proven_values: None, ..chooser.with_current_values(version) }
            } else {
                version.clone()
            };

            // A neighbour's verdict may arrive before the values that it is about.
            let current = chooser.with_current_values(&version);
            let is_ahead = chooser.values(&version).is_none()
                && shelf.find(&version.id).is_some()
                && version.values.rank() > current.values.rank();
            // A node that needs none of the values takes a version without them.
            (!is_ahead && chooser.lacks(&version).is_empty()).then_some((*is_own, version))
        };
        self.held.iter().filter_map(usable).collect()
    }

    /// The version that the unit is to try, and whether it takes that without a trial.
    pub(super) fn target(&self, must_leave: bool) -> (SiteVersion, bool) {
        let newest = SiteVersion::new(version_id(self.app, self.at), self.at);
        let Some((update, plan, gate)) = &self.staged else { return (newest, true) };
        let newest = SiteVersion { retries: plan.retries_at(self.unit.unit()), ..newest };
        let previous = SiteVersion::new(plan.previous_id.clone(), update.since);
        let is_admitted = self.unit.last_trial(&newest.id, newest.retries).version.is_some()
            || match gate {
                SiteGate::Open => true,
                SiteGate::Confined => update.only.matches(self.labels),
                SiteGate::Waiting(_) | SiteGate::Closed(..) => self.is_pilot(),
                SiteGate::Halted(_) => false,
            };
        let Some(running) = self.running() else {
            // With nothing to roll back to, the unit takes the version that the others run.
            let is_marked = |fact| self.verdicts.is_marked(&self.app.name, fact, &newest.id);
            // One site could feign a failure, so in a hardened mesh only the gate holds a version back.
            let is_abandoned = if self.verdicts.hardening().is_some() {
                matches!(gate, SiteGate::Closed(..))
            } else {
                (is_marked(Fact::Failed) || is_marked(Fact::Abandoned)) && !is_marked(Fact::Proven)
            };
            let takes_newest = if update.previous.components.is_empty() {
                is_admitted || *gate != SiteGate::Confined
            } else {
                is_admitted && !is_abandoned
            };
            return (if takes_newest { newest } else { previous }, false);
        };
        if is_admitted {
            return (newest, false);
        }
        let catches_up = (must_leave || !matches!(gate, SiteGate::Waiting(_)))
            && !plan.is_previous_withdrawn
            && running.id != previous.id
            && running.since < previous.since
            && !self.unit.has_rejected(&previous.id);
        // Otherwise the unit goes on as if it had not heard of the update.
        let unchanged = self.unchanged(running);
        if catches_up && unchanged.0.id != previous.id { (previous, false) } else { unchanged }
    }

    /// The [target](Self::target) of a unit whose version `is_withdrawn`. If the update admits it to no version that fits its
    /// data, it takes the newest.
    pub(super) fn way_out(&self, is_withdrawn: impl Fn(&App) -> bool) -> (SiteVersion, bool) {
        let target = self.target(true);
        let Some((update, plan, _)) = &self.staged else { return target };
        let takes_previous = target.0.id == plan.previous_id && !is_withdrawn(&update.previous);
        if takes_previous || is_withdrawn(self.app) {
            return target;
        }
        let newest = SiteVersion::new(version_id(self.app, self.at), self.at);
        (SiteVersion { retries: plan.retries_at(self.unit.unit()), ..newest }, false)
    }

    /// The [target](Self::target) of a unit whose data is not restored yet. The trial of a revert that was declared
    /// before the order ends.
    pub(super) fn held_back(
        &self,
        running: &SiteVersion,
        is_withdrawn: impl Fn(&SiteVersion) -> bool,
    ) -> (SiteVersion, bool) {
        let (tried, is_own_base) = self.unchanged(running);
        let is_premature = is_withdrawn(running)
            && !is_withdrawn(&tried)
            && !self.unit.has_failed(&tried.trial(self.unit.unit()));
        if is_premature { (running.clone(), true) } else { (tried, is_own_base) }
    }

    /// The version that the unit runs, unless it is trying another.
    pub(super) fn running(&self) -> Option<&SiteVersion> {
        let held = self.held.iter().map(|(_, version)| version);
        held.max_by_key(|version| precedence(version))
    }

    /// The [target](Self::target) of a unit that runs `running`, and begins no other trial.
    fn unchanged(&self, running: &SiteVersion) -> (SiteVersion, bool) {
        // The first verdict of a newcomer lacks the site's values.
        let latest = self.unit.latest().filter(|_| !(self.is_newcomer && self.has_moved));
        match latest.filter(|latest| (running.since..=self.at).contains(&latest.since)) {
            Some(latest) => (latest.clone(), false),
            None => (running.clone(), true),
        }
    }

    /// The window for which the trial of `target` waits, and the unit's target until then. `opened` is the trial for
    /// which the window is open.
    pub(super) fn postponement(
        &self,
        target: &SiteVersion,
        chooser: &ValueChooser<'_>,
        opened: Option<&str>,
    ) -> Option<(&'a Window, (SiteVersion, bool))> {
        let (update, plan) = self.staged.as_ref().map(|(update, plan, _)| (*update, *plan))?;
        let window = update.policy.window.as_ref()?;
        // A first installation disturbs nobody.
        let running = self.running()?;

        let trial = target.trial(self.unit.unit());
        let changes_nothing = running.id == target.id
            && (running.values == target.values
                || chooser.values(running) == chooser.values(target));
        let has_begun = changes_nothing || self.unit.on(&trial).next().is_some();
        let changed = chooser.known.current.changed_by(&target.values);
        // An override is about the newest version and the site's values, and not about a version in between.
        let is_meant = target.id == update.id || target.id == running.id;
        let is_overridden = is_meant && plan.overrides.covers(self.unit.unit(), changed);
        let may_begin = is_overridden || opened == Some(trial.as_str());
        (!has_begun && !may_begin).then(|| (window, self.unchanged(running)))
    }

    /// The version to which a failure of `target` rolls the unit back.
    pub(super) fn base(
        &self,
        target: &SiteVersion,
        chooser: &ValueChooser<'_>,
    ) -> Option<SiteVersion> {
        let trial = target.trial(self.unit.unit());
        let mut bases = self.unit.on(&trial).filter_map(|(_, _, site)| site.base.as_ref());
        if let Some(itself) = bases.find(|base| base.is_same_as(target)) {
            return Some(itself.clone());
        }
        let earlier = self.held.iter().filter(|(_, version)| {
            if version.id == target.id {
                return version.values != target.values;
            }
            version.since < target.since
        });
        // A node that had nothing to prove may be ahead of those that run the components.
        let best = earlier.max_by_key(|(is_own, version)| {
            let (proven, proven_values, since, values) = precedence(version);
            (chooser.values(version).is_some(), proven, proven_values, *is_own, since, values)
        });
        best.map(|(_, version)| version.clone())
    }

    /// Whether a failure in the unit may count towards halting the update. Once enough have, further ones would only be traffic.
    fn counts_failure(&self) -> bool {
        self.staged.as_ref().is_some_and(|(_, _, gate)| match gate {
            SiteGate::Halted(failed) => failed.contains(self.unit.unit()),
            _ => true,
        })
    }

    fn is_pilot(&self) -> bool {
        let Some((update, SitePlan { pilots: Some(pilots), .. }, _)) = &self.staged else {
            return false;
        };
        pilots.contains(self.unit.unit())
            || (update.policy.first.matches(self.labels) && is_host(self.app, self.labels))
    }

    pub(super) fn trial(
        &self,
        me: NodeId,
        label: &str,
        (choice, base): (Choice, Option<SiteVersion>),
        chooser: &ValueChooser<'_>,
    ) -> SiteTrial {
        let Choice { target, setback, lacks, .. } = choice;
        let ValueChooser { shelf, known, .. } = *chooser;
        let name = &self.app.name;
        let unit = self.unit.unit().clone();
        // A node that has no record of a version or of its values leaves it to the others of its unit.
        let nothing = App::new(name.clone());
        let find = |version: Option<&SiteVersion>| {
            let at = version.map(|version| version.since).unwrap_or_default();
            let known = version.and_then(|version| shelf.find(&version.id));
            known.unwrap_or(KnownVersion { app: &nothing, at, policy: None })
        };
        let new = find(Some(&target));
        let old = find(base.as_ref());
        let filled = |app: &App, version: Option<&SiteVersion>| {
            let app =
                version.and_then(|version| known.fill(&with_homes(app, self.app), &version.values));
            app.unwrap_or_else(|| nothing.clone())
        };
        let app = filled(new.app, Some(&target));
        let previous = filled(old.app, base.as_ref());
        let newest = version_id(self.app, self.at);
        let is_at_newest =
            target.id == newest || setback.as_ref().is_some_and(|one| one.version.id == newest);
        let is_pilot = is_at_newest && self.is_pilot() && is_host(self.app, self.labels);
        let mut policy = new.policy.cloned().unwrap_or_default();
        let affected = if base.as_ref().is_some_and(|base| base.id == target.id) {
            affected_by_values(&previous, &app, &policy)
        } else {
            affected(&previous, &app, &policy, policy != UpdatePolicy::default())
        };
        policy.first = LabelSelector::new();
        if base.is_none() && !is_pilot && !app.components.values().any(|spec| spec.service) {
            // Nothing could follow from a failure after the probe. But a probe says little about a service.
            policy.healthy_after_millis = 0;
        }
        // The time counts from when the unit begins, and no failure in it is too late.
        let id = target.trial(&unit);
        let deadline = UnixMillis(u64::MAX);
        let is_behind = self.held.iter().any(|(is_own, _)| *is_own)
            && self.verdicts.get(me, name).is_none_or(|own| own.update != id);
        // A trial with something to roll back to was admitted by this unit's own rules.
        let is_provisional =
            self.is_newcomer && base.as_ref().is_none_or(|base| base.is_same_as(&target));
        let update = Update { affected, ..Update::new(id, previous, old.at, policy, deadline) };
        let planned = self.staged.as_ref().and_then(|(_, plan, _)| plan.pilots.as_ref());
        let is_marked = |fact| self.verdicts.is_marked(name, fact, &newest);
        let zones =
            new.app.site.uses.iter().filter(|one| matches!(one.place, ValuePlace::TimerZone(_)));
        let zones_at = zones.map(|one| target.values.of(&one.value)).max();
        SiteTrial {
            app: App { update: Some(Box::new(update)), ..app },
            at: new.at,
            zones_at: zones_at.unwrap_or(UnixMillis(0)),
            labels: self.labels.clone(),
            others: self.others(&newest, target.id == newest, chooser),
            postponed: None,
            opened: None,
            is_one_way: false,
            is_previous_stopped: false,
            after_restore: None,
            newest: self.app.clone(),
            label: label.into(),
            is_behind,
            is_provisional,
            pilot: planned.filter(|_| is_pilot).map(|pilots| pilots.contains(&unit)),
            announces_failure: is_at_newest && self.counts_failure(),
            abandoned: (is_marked(Fact::Failed) && !is_marked(Fact::Proven))
                .then(|| newest.clone()),
            setback,
            lacks,
            unit,
            target,
            base,
        }
    }

    /// The versions that any unit runs or is about to try. `is_current` tells whether this unit has begun the `newest`.
    fn others(
        &self,
        newest: &str,
        is_current: bool,
        chooser: &ValueChooser<'_>,
    ) -> Vec<(App, bool)> {
        let Some((update, _, gate)) = &self.staged else { return Vec::new() };
        let in_use = |id: &str| self.verdicts.is_marked(&self.app.name, Fact::InUse, id);
        let is_expected = match gate {
            SiteGate::Waiting(_) | SiteGate::Confined => true,
            // The window of another unit may open before that of this one.
            SiteGate::Open => update.policy.window.is_some() && !is_current,
            SiteGate::Closed(..) | SiteGate::Halted(_) => false,
        };
        let earlier = self.verdicts.marked(&self.app.name, Fact::InUse).filter(|id| *id != newest);
        let ids = (is_expected || in_use(newest)).then_some(newest).into_iter().chain(earlier);
        let other = |id: &str| {
            let app = with_homes(chooser.shelf.find(id)?.app, self.app);
            Some((fill_values(&app, &chooser.known.current.values_for(&app)), id == newest))
        };
        ids.filter_map(other).collect()
    }
}
