//! The update of an app with sites, as it applies in one node's unit.
//!
//! The node rewrites the declared update into one of its own unit: from the version that the unit ran to the one that
//! it may take, under an id that only this unit uses. Waves, probes and rollback then work as in an app without sites.

use std::collections::BTreeSet;

use wattle_contracts::id::{
    AppName, ConfigName, LabelCondition as _, LabelSelector, Labels, NodeId,
};
use wattle_contracts::record::{
    App, ComponentSpec, FailedVersion, Hlc, PilotVerdict, Record, RecordKey, RolloutUnit, SitePlan,
    SiteValues, SiteVerdict, SiteVersion, TrialSubject, Update, UpdatePolicy, UpdateVerdict,
    ValuePlace, Window,
};
use wattle_contracts::trust::UnixMillis;

use super::begin::affected;
use super::gate::SiteGate;
use super::in_force::with_homes;
use super::kept::{KnownVersion, Shelf, version_id};
use super::kept_values::KnownValues;
use super::unit::{
    UnitVerdicts, can_run, has_left, is_host, is_isolated, precedence, site_label, unit_of,
};
use super::values::{Choice, ValueChooser, affected_by_values};
use super::verdicts::{Fact, Verdicts};
use super::window::{Postponed, zone_of};
use super::{Declared, Outcome, Rollouts, on_trial};
use crate::sites::{SiteSupply, fill_values};

/// Number of failed trials that a verdict remembers.
const MAX_FAILED_TRIALS: usize = 8;

/// The failure that a pilot reports to all sites, if the real one may contain one of its values.
const WITHHELD_REASON: &str = "run `wattle status` at a central site for the reason";

/// The trial in this node's unit.
#[derive(Debug)]
pub(super) struct SiteTrial {
    /// The version on trial, with the site's values and the unit's own update.
    pub(super) app: App,
    /// The time of its declaration.
    pub(super) at: Hlc,
    /// The time at which the site last changed the time zone of one of its timers.
    pub(super) zones_at: UnixMillis,
    pub(super) unit: RolloutUnit,
    /// The labels of this node.
    pub(super) labels: Labels,
    /// The versions that other units may run, each with whether it is the newest.
    pub(super) others: Vec<(App, bool)>,
    /// The next trial, if it waits for the maintenance window.
    pub(super) postponed: Option<Postponed>,
    /// The id of the trial for which this node has just seen the window open.
    pub(super) opened: Option<String>,
    /// Whether the version before it is withdrawn, and does not fit the restored data.
    pub(super) is_one_way: bool,
    /// Whether that version has stopped, because the data is restored.
    pub(super) is_previous_stopped: bool,
    /// The version that the unit takes once its data is restored, without the site's values.
    pub(super) after_restore: Option<App>,
    /// The newest version, whose update defines the units.
    newest: App,
    label: String,
    target: SiteVersion,
    base: Option<SiteVersion>,
    /// Whether this node ran an earlier version, and has no verdict on this trial yet.
    is_behind: bool,
    is_provisional: bool,
    /// If this node reports the trial to all sites: whether the record names its unit as a pilot.
    pilot: Option<bool>,
    /// Whether all sites need to hear of a failure, in order to count it.
    announces_failure: bool,
    abandoned: Option<String>,
    setback: Option<FailedVersion>,
    lacks: BTreeSet<ConfigName>,
}

/// The inputs of the choice of a unit's version.
struct Situation<'a> {
    app: &'a App,
    /// The time of its declaration.
    at: Hlc,
    labels: &'a Labels,
    verdicts: &'a Verdicts,
    unit: UnitVerdicts<'a>,
    /// The versions that the unit has run, each with whether this node ran it.
    held: Vec<(bool, SiteVersion)>,
    /// Whether the values in those are not the unit's, because this node was in another one.
    has_moved: bool,
    /// Whether this node has come from another site, and knows nothing of what the unit's other nodes run.
    is_newcomer: bool,
    /// The update with its plan and gate; `None` if all nodes take the version at once.
    staged: Option<(&'a Update, &'a SitePlan, SiteGate)>,
}

impl Rollouts {
    /// Registers the current record of an app, for a node with `labels`. Call it before
    /// [`Rollouts::handle_declared`], and again when verdicts have changed. `get` looks up any other record.
    pub fn handle_record<'a>(
        &mut self,
        record: &Record,
        labels: &Labels,
        get: impl Fn(&RecordKey) -> Option<&'a Record>,
    ) {
        let Some(app) = record.app() else { return };
        self.screen_app(app, record.version);

        let Some(label) = site_label(app) else {
            let update = app.update.as_deref();
            let open = update.filter(|update| self.outcome(&app.name, update) != Outcome::Done);
            self.undivided
                .insert(app.name.clone(), open.map_or(record.version.at, |one| one.since));
            self.sites.remove(&app.name);
            return;
        };
        let unit = unit_of(app, label, labels);
        let undivided = self.undivided.get(&app.name).copied();
        let at = record.version.at;
        let mut situation =
            Situation::new(self.me, (app, at), labels, unit, &self.verdicts, undivided);
        let shelf = self.shelves.entry(app.name.clone()).or_default();
        let is_withdrawn = |shelf: &Shelf, version: &SiteVersion| {
            shelf.find(&version.id).is_some_and(|one| self.restores.is_withdrawn(one.app, labels))
        };
        let awaits_order = self.restores.lacks_order(app)
            && situation.running().is_some_and(|running| {
                shelf.find(&running.id).is_none_or(|one| has_other_migrations(one.app, app))
            });
        let awaits_restore = situation.unit.unit().site().is_some()
            && (awaits_order || self.restores.holds_version(app, labels));
        // Once the data is restored, the running version no longer fits it, so neither pilots nor a window delay the next.
        let must_leave =
            !awaits_restore && situation.running().is_some_and(|one| is_withdrawn(shelf, one));
        let version = match situation.running().filter(|_| awaits_restore) {
            Some(running) if situation.staged.is_some() => {
                situation.held_back(running, |one| is_withdrawn(shelf, one))
            }
            _ if must_leave => situation.way_out(|app| self.restores.is_withdrawn(app, labels)),
            _ => situation.target(false),
        };

        let known = situation.stock(shelf, record, &version.0, &get);
        let shelf = &*shelf;
        situation.held = situation.usable_held(shelf, &known);
        let chooser = situation.chooser(shelf, &known);
        let mut choice = chooser.choose(version, situation.running(), &version_id(app, at));

        let opened = self.sites.get(&app.name).and_then(|site| site.opened.clone());
        let mut awaited = None;
        if !must_leave
            && let Some((window, kept)) =
                situation.postponement(&choice.target, &chooser, opened.as_deref())
        {
            awaited = Some((choice.target.clone(), window));
            (choice.target, choice.is_own_base) = kept;
        }

        let base = if choice.is_own_base {
            Some(choice.target.clone())
        } else {
            situation.base(&choice.target, &chooser)
        };
        let is_one_way = !awaits_restore
            && base.as_ref().is_some_and(|base| is_withdrawn(shelf, base))
            && !is_withdrawn(shelf, &choice.target);
        let mut trial = situation.trial(self.me, label, (choice, base), &chooser);
        if is_one_way {
            trial.forbid_rollback();
            let base = trial.base.as_ref().and_then(|base| shelf.find(&base.id));
            if base.is_some_and(|base| self.restores.has_undone(base.app, labels)) {
                trial.stop_previous();
            }
        }
        if awaits_restore {
            let (next, _) = situation.way_out(|app| self.restores.is_withdrawn(app, labels));
            trial.after_restore = shelf.find(&next.id).map(|next| next.app.alone());
        }
        trial.opened = opened;
        trial.postponed = awaited.and_then(|(version, window)| {
            let changed = (!version.values.is_empty()).then(|| known.current.declared_at());
            Some(Postponed {
                trial: version.trial(&trial.unit),
                app: shelf.find(&version.id)?.app.alone(),
                declared: at.max(changed.unwrap_or_default()),
                window: window.clone(),
                zone: zone_of(app, labels, &get),
                since: None,
                lacks_provider_file: false,
            })
        });
        self.sites.insert(app.name.clone(), trial);
    }
}

impl<'a> Situation<'a> {
    /// `undivided` is the time of the declaration that the node `me` ran before the app had sites.
    fn new(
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
    fn stock<'r>(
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

    fn chooser<'s>(&'s self, shelf: &'s Shelf, known: &'s KnownValues) -> ValueChooser<'s> {
        ValueChooser { shelf, known, unit: &self.unit, labels: self.labels }
    }

    /// The held versions to which this node could return, given the values that it knows.
    fn usable_held(&self, shelf: &Shelf, known: &KnownValues) -> Vec<(bool, SiteVersion)> {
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
    fn target(&self, must_leave: bool) -> (SiteVersion, bool) {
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
            let is_abandoned =
                (is_marked(Fact::Failed) || is_marked(Fact::Abandoned)) && !is_marked(Fact::Proven);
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
    fn way_out(&self, is_withdrawn: impl Fn(&App) -> bool) -> (SiteVersion, bool) {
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
    fn held_back(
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
    fn running(&self) -> Option<&SiteVersion> {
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
    fn postponement(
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
    fn base(&self, target: &SiteVersion, chooser: &ValueChooser<'_>) -> Option<SiteVersion> {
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

    /// Whether a failure in the unit counts towards halting the update. Once enough have, further ones would only be traffic.
    fn counts_failure(&self) -> bool {
        self.verdicts.hardening().is_some()
            && self.staged.as_ref().is_some_and(|(_, _, gate)| match gate {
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

    fn trial(
        &self,
        me: NodeId,
        label: &str,
        (choice, base): (Choice, Option<SiteVersion>),
        chooser: &ValueChooser<'_>,
    ) -> SiteTrial {
        let Choice { target, setback, lacks, .. } = choice;
        let ValueChooser { shelf, known, .. } = *chooser;
        let (name, unit) = (&self.app.name, self.unit.unit().clone());
        // A node that has no record of a version or of its values leaves it to the others of its unit.
        let nothing = App::new(name.clone());
        let find = |version: Option<&SiteVersion>| {
            let at = version.map(|version| version.since).unwrap_or_default();
            let known = version.and_then(|version| shelf.find(&version.id));
            known.unwrap_or(KnownVersion { app: &nothing, at, policy: None })
        };
        let (new, old) = (find(Some(&target)), find(base.as_ref()));
        let filled = |app: &App, version: Option<&SiteVersion>| {
            let app =
                version.and_then(|version| known.fill(&with_homes(app, self.app), &version.values));
            app.unwrap_or_else(|| nothing.clone())
        };
        let (app, previous) = (filled(new.app, Some(&target)), filled(old.app, base.as_ref()));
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
        if base.is_none() && !is_pilot {
            // Nothing could follow from a failure after the probe.
            policy.healthy_after_millis = 0;
        }
        // The time counts from when the unit begins, and no failure in it is too late.
        let (id, deadline) = (target.trial(&unit), UnixMillis(u64::MAX));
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

impl SiteTrial {
    pub(super) fn declared(&self) -> Option<Declared<'_>> {
        Some(Declared { app: &self.app, update: self.app.update.as_deref()?, site: Some(self) })
    }

    /// Whether a node with `labels` belongs to the unit.
    pub(super) fn includes(&self, labels: &Labels) -> bool {
        unit_of(&self.newest, &self.label, labels) == self.unit
    }

    /// Whether the unit has nothing to roll back to.
    pub(super) fn is_first(&self) -> bool {
        self.base.is_none() || self.is_one_way
    }

    /// Whether the unit tries a shared component even if that is placed elsewhere. It can't rely on the verdict from there, and
    /// the component may move here later.
    pub(super) fn tries_shared(&self) -> bool {
        is_isolated(&self.newest) && (self.base.is_some() || self.pilot.is_some())
    }

    /// Makes the unit try until the version starts. A failed probe would leave the site without any, so only a
    /// pilot makes one, for the sake of the other sites.
    fn forbid_rollback(&mut self) {
        self.is_one_way = true;
        if let Some(update) = self.app.update.as_mut().filter(|_| self.pilot.is_none()) {
            update.policy.probe = None;
        }
    }

    /// Leaves of the previous version only what the next one shares. The other components then start like new ones: on
    /// all nodes at once, and with no fallback.
    fn stop_previous(&mut self) {
        let Some(mut update) = self.app.update.take() else { return };
        let mut shared = self.app.clone();
        shared.http.clear();
        for (name, _) in on_trial(&self.app, &update) {
            shared.components.remove(name);
        }

        // The migrations of a correction are still new, so that its components wait for them.
        shared.providers.retain(|name, _| update.previous.providers.contains_key(name));
        for (name, spec) in &mut shared.providers {
            if update.previous.migration_files(name) != self.app.migration_files(name) {
                spec.migrations = None;
            }
        }

        *update.previous = shared;
        self.app.update = Some(update);
        self.is_previous_stopped = true;
    }

    /// Whether this node is about to leave an earlier version.
    pub(super) fn is_behind(&self) -> bool {
        self.is_behind
    }

    /// The site part of this node's verdict, which follows its `last` verdict on any trial of the app.
    pub(super) fn verdict(&self, last: Option<&UpdateVerdict>) -> SiteVerdict {
        let (base, abandoned) = (self.base.clone(), self.abandoned.clone());
        let waits = self.postponed.as_ref().and_then(Postponed::report);
        let (setback, lacks) = (self.setback.clone(), self.lacks.clone());
        let is_provisional = self.is_provisional;
        let known = last.and_then(|last| Some((last, last.site.as_deref()?)));
        let mut failed = Vec::new();
        if let Some((last, known)) = known {
            if last.update == self.target.trial(&self.unit) {
                return SiteVerdict {
                    base,
                    abandoned,
                    waits,
                    setback,
                    lacks,
                    is_provisional,
                    ..known.clone()
                };
            }
            failed.clone_from(&known.failed);
            if last.failure.is_some() && !failed.contains(&last.update) {
                failed.push(last.update.clone());
            }
            failed.drain(..failed.len().saturating_sub(MAX_FAILED_TRIALS));
        }
        let target = self.target.clone();
        SiteVerdict {
            target,
            base,
            is_idle: false,
            obstacle: None,
            failed,
            abandoned,
            waits,
            setback,
            lacks,
            is_provisional,
        }
    }

    /// The report to all sites, if there is anything to report.
    pub(super) fn public_verdict(
        &self,
        rollouts: &Rollouts,
        app: &AppName,
    ) -> Option<PilotVerdict> {
        if self.pilot.is_some() {
            return self.pilot_verdict(rollouts, app);
        }

        let report = self.announces_failure.then(|| self.pilot_verdict(rollouts, app))??;
        report
            .failure
            .is_some()
            .then(|| PilotVerdict { failure: Some(WITHHELD_REASON.into()), ..report })
    }

    /// The result of the trial, as a pilot reports it.
    fn pilot_verdict(&self, rollouts: &Rollouts, app: &AppName) -> Option<PilotVerdict> {
        let is_planned = self.pilot == Some(true);
        let update = self.app.update.as_deref()?;
        // The other sites know neither the values of this one nor their revisions.
        let version = self.setback.as_ref().map_or(&self.target, |setback| &setback.version);
        let trial = self.unit.trial(&version.id, version.retries);
        let mut report = PilotVerdict { trial, is_proven: false, failure: None };
        if self.setback.is_some() {
            return Some(PilotVerdict { failure: Some(WITHHELD_REASON.into()), ..report });
        }

        let outcome = match (self.target.subject, rollouts.outcome(app, update)) {
            (TrialSubject::Values, _) => {
                let verdicts = rollouts.verdicts.unit(app, &self.unit, Hlc::default());
                if verdicts.has_proven_version(&update.id) {
                    return Some(PilotVerdict { is_proven: true, ..report });
                }
                let stored = rollouts.verdicts.pilots.get(&rollouts.me)?.apps.get(app);
                return stored.filter(|stored| stored.trial == report.trial).cloned();
            }
            // The trial with the proven values decides.
            (TrialSubject::Both, Outcome::WentBack(_)) => Outcome::UnderWay,
            (_, outcome) => outcome,
        };
        match outcome {
            Outcome::UnderWay if is_planned => return None,
            Outcome::UnderWay => {}
            Outcome::WentBack(failure) | Outcome::Stopped(failure) => {
                let has_values = !self.newest.site.uses.is_empty();
                report.failure =
                    Some(if has_values { WITHHELD_REASON.into() } else { failure.why });
            }
            Outcome::Done => {
                // A pilot without a reachable node for the changed components has proven nothing.
                let is_site = self.unit.site().is_some();
                let is_due = |spec: &ComponentSpec| {
                    spec.per.is_some() == is_site
                        || (self.tries_shared() && can_run(spec, &self.labels))
                };
                let mut changed = on_trial(&self.app, update).map(|(_, spec)| spec);
                report.is_proven =
                    rollouts.verdicts.on(app, &update.id).any(|(_, one)| one.is_done)
                        || !changed.any(|spec| spec.max_replicas() > 0 && is_due(spec));
            }
        }
        Some(report)
    }
}

/// Whether `next` declares other migrations for any provider of `app`.
fn has_other_migrations(app: &App, next: &App) -> bool {
    app.providers.keys().any(|name| app.migration_files(name) != next.migration_files(name))
}
