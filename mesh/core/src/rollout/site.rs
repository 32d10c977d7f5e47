//! The update of an app with sites, as it applies in one node's unit.
//!
//! The node rewrites the declared update into one of its own unit: from the version that the unit ran to the one that
//! it may take, under an id that only this unit uses. Waves, probes and rollback then work as in an app without sites.

mod public_report;
mod situation;

use std::collections::BTreeSet;

use wattle_contracts::id::{ConfigName, Labels};
use wattle_contracts::record::{
    App, FailedVersion, Hlc, Record, RecordKey, RolloutUnit, SiteVerdict, SiteVersion,
    UpdateVerdict,
};
use wattle_contracts::trust::UnixMillis;

use self::situation::Situation;
use super::kept::{Shelf, version_id};
use super::unit::{is_isolated, site_label, unit_of};
use super::window::{Postponed, zone_of};
use super::{Declared, Outcome, Rollouts, on_trial};

/// Number of failed trials that a verdict remembers.
const MAX_FAILED_TRIALS: usize = 8;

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

    /// Whether the other units wait for this one.
    pub(super) fn is_pilot(&self) -> bool {
        self.pilot.is_some()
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
            let is_base = self.base.as_ref().is_some_and(|it| it.trial(&self.unit) == last.update);
            let has_failed = last.failure.as_ref().is_some_and(|it| it.doubt.is_none() || !is_base);
            if has_failed && !failed.contains(&last.update) {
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
}

/// Whether `next` declares other migrations for any provider of `app`.
fn has_other_migrations(app: &App, next: &App) -> bool {
    app.providers.keys().any(|name| app.migration_files(name) != next.migration_files(name))
}
