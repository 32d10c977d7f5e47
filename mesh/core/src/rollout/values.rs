//! The values with which a site tries a version.
//!
//! A trial is of a version together with the revisions of the values that it uses, so a changed value starts a new one,
//! and a rollback returns to the pair that was last proven at the site. A bad value must not count against a version,
//! and a bad version must not hold up a good value. A site therefore takes the first of these that has not failed:
//!
//! 1. the version that it is to run, with its current values;
//! 2. that version, with the values that were proven at the site;
//! 3. the version that it runs, with its current values.
//!
//! A site that lacks a value for the version skips the first two. Its nodes derive the same choice from the site's
//! records and their verdicts.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::{ConfigName, Labels, LocalName};
use wattle_contracts::record::{
    App, FailedVersion, SiteVersion, TrialSubject, UpdatePolicy, ValueRevisions,
};

use super::begin::affected;
use super::kept::Shelf;
use super::kept_values::KnownValues;
use super::unit::UnitVerdicts;
use crate::sites::{lacking_values, unfit_values};

/// The trial that a unit is to make.
#[derive(Debug)]
pub(super) struct Choice {
    pub(super) target: SiteVersion,
    /// Whether the unit takes it without a trial.
    pub(super) is_own_base: bool,
    /// The failure of the version that the unit is to run, if no trial of it is left.
    pub(super) setback: Option<FailedVersion>,
    /// The values that this node lacks for that version.
    pub(super) lacks: BTreeSet<ConfigName>,
}

/// The inputs of the choice of a unit's values.
pub(super) struct ValueChooser<'a> {
    pub(super) shelf: &'a Shelf,
    pub(super) known: &'a KnownValues,
    pub(super) unit: &'a UnitVerdicts<'a>,
    /// The labels of this node.
    pub(super) labels: &'a Labels,
}

impl ValueChooser<'_> {
    /// The trial of a unit that runs `running`, and is to run `version`. The app's `newest` version has this id.
    pub(super) fn choose(
        &self,
        (version, is_own_base): (SiteVersion, bool),
        running: Option<&SiteVersion>,
        newest: &str,
    ) -> Choice {
        if !self.uses_values(&version) && !running.is_some_and(|one| self.uses_values(one)) {
            return Choice { target: version, is_own_base, setback: None, lacks: BTreeSet::new() };
        }

        let current = self.with_current_values(&version);
        let lacks = self.lacks(&current);
        let (target, is_own_base, setback) = match running {
            // With nothing to keep, the components that have their values start.
            None => (current, is_own_base, None),
            Some(running) if running.id == current.id => {
                let running = SiteVersion {
                    since: version.since,
                    retries: version.retries,
                    ..running.clone()
                };
                let (target, is_own_base) = match self.value_trial(&running) {
                    Some(trial) => (trial, false),
                    None if running.subject == TrialSubject::Values => self.stay(&running),
                    None => (running, is_own_base),
                };
                (target, is_own_base, None)
            }
            // A new value gives no second chance to a version that the operator has replaced.
            Some(running) if version.id != newest && self.has_failed(&version) => {
                let (target, is_own_base) = self.after_failure(&version, running);
                (target, is_own_base, None)
            }
            Some(running) if self.is_lacking(&current) => {
                let (target, is_own_base) = self.keep(running);
                (target, is_own_base, None)
            }
            Some(running) => self.version_trial((current, is_own_base), running),
        };
        Choice { target, is_own_base, setback, lacks }
    }

    /// `version` with the values that its site has now.
    pub(super) fn with_current_values(&self, version: &SiteVersion) -> SiteVersion {
        let values = self.app(version).map(|app| self.known.revisions_for(app)).unwrap_or_default();
        SiteVersion { values, subject: TrialSubject::Version, ..version.clone() }
    }

    /// The values of `version`; `None` if this node lacks its record or one of their revisions.
    pub(super) fn values(&self, version: &SiteVersion) -> Option<BTreeMap<ConfigName, String>> {
        self.known.values(self.app(version)?, &version.values)
    }

    /// The values that this node needs for `version`, and that are missing or invalid in it.
    pub(super) fn lacks(&self, version: &SiteVersion) -> BTreeSet<ConfigName> {
        let Some((app, values)) = self.app(version).zip(self.values(version)) else {
            return BTreeSet::new();
        };
        lacking_values(app, &values, self.labels).iter().map(|one| one.name().clone()).collect()
    }

    /// The next trial of `current`, which is another version than `running`, or what follows its failure.
    fn version_trial(
        &self,
        (current, is_own_base): (SiteVersion, bool),
        running: &SiteVersion,
    ) -> (SiteVersion, bool, Option<FailedVersion>) {
        let policy = self.shelf.find(&current.id).and_then(|known| known.policy);
        let is_manual = policy.is_some_and(|policy| policy.is_manual);
        let proven =
            self.with_proven_values(&current, running).filter(|_| !is_manual && !is_own_base);

        let last = match proven {
            Some(proven) if self.has_failed(&current) => proven,
            Some(_) => {
                return (SiteVersion { subject: TrialSubject::Both, ..current }, false, None);
            }
            None => current,
        };
        if !self.has_failed(&last) || is_manual {
            return (last, is_own_base, None);
        }

        let (target, is_own_base) = self.after_failure(&last, running);
        let why = self.unit.any_failure_of(&last).unwrap_or("its trial has failed").to_owned();
        (target, is_own_base, Some(FailedVersion { version: last, why }))
    }

    /// The trial of a unit that has rolled back from `failed` to `running`.
    fn after_failure(&self, failed: &SiteVersion, running: &SiteVersion) -> (SiteVersion, bool) {
        match self.value_trial(running) {
            Some(trial) => (trial, false),
            None if self.has_current_failure(failed) => (failed.clone(), false),
            None => self.stay(running),
        }
    }

    /// The trial of a unit that keeps the version `running`.
    fn keep(&self, running: &SiteVersion) -> (SiteVersion, bool) {
        self.value_trial(running).map_or_else(|| self.stay(running), |trial| (trial, false))
    }

    /// The trial of a unit that keeps both the version and the values of `running`.
    fn stay(&self, running: &SiteVersion) -> (SiteVersion, bool) {
        let is_untried = self.unit.on(&running.trial(self.unit.unit())).next().is_none();
        (running.clone(), is_untried)
    }

    /// The trial of the site's current values with the version `running`, if they are new and complete. One that has
    /// failed remains the unit's trial, since its verdicts have the reason.
    fn value_trial(&self, running: &SiteVersion) -> Option<SiteVersion> {
        let trial =
            SiteVersion { subject: TrialSubject::Values, ..self.with_current_values(running) };
        let is_new = trial.values != running.values && self.app(running).is_some();
        let is_over = self.has_failed(&trial) && !self.has_current_failure(&trial);
        (is_new && !is_over && !self.is_lacking(&trial)).then_some(trial)
    }

    /// `current` with the values of `running` wherever both use them, if that differs and suits the version.
    fn with_proven_values(
        &self,
        current: &SiteVersion,
        running: &SiteVersion,
    ) -> Option<SiteVersion> {
        let (app, earlier) = (self.app(current)?, self.app(running)?);
        let revision = |name: &ConfigName| {
            let is_proven = earlier.site.uses.iter().any(|one| one.value == *name);
            if is_proven { running.values.of(name) } else { current.values.of(name) }
        };
        let uses = app.site.uses.iter();
        let values: ValueRevisions =
            uses.map(|one| (one.value.clone(), revision(&one.value))).collect();
        let proven = SiteVersion { values, ..current.clone() };

        let (old, new) = (self.values(&proven)?, self.values(current)?);
        let suits = unfit_values(app, &old).is_subset(&unfit_values(app, &new));
        (old != new && suits).then_some(proven)
    }

    /// Whether this node or another of its unit needs a value that is missing or invalid in `version`.
    fn is_lacking(&self, version: &SiteVersion) -> bool {
        let Some((app, values)) = self.app(version).zip(self.values(version)) else { return false };
        let unfit = unfit_values(app, &values);
        !self.lacks(version).is_empty() || self.unit.lacks().any(|name| unfit.contains(name))
    }

    /// Whether the trial of `version` has failed for good. The unit stays at one whose version may return.
    fn has_failed(&self, version: &SiteVersion) -> bool {
        let trial = version.trial(self.unit.unit());
        self.unit.has_failed(&trial) && !self.unit.is_in_doubt(&trial)
    }

    /// Whether a node is still at the trial of `version`, and reports its failure.
    fn has_current_failure(&self, version: &SiteVersion) -> bool {
        self.unit.failure(&version.trial(self.unit.unit())).is_some()
    }

    fn uses_values(&self, version: &SiteVersion) -> bool {
        self.app(version).is_some_and(|app| !app.site.uses.is_empty())
    }

    fn app(&self, version: &SiteVersion) -> Option<&App> {
        self.shelf.find(&version.id).map(|known| known.app)
    }
}

/// The components that go on trial although their configuration is unchanged, if `old` and `new` differ only in values.
/// Those that answer the probe count only if they call a changed part, directly or through others.
pub(super) fn affected_by_values(
    old: &App,
    new: &App,
    policy: &UpdatePolicy,
) -> BTreeSet<LocalName> {
    let mut all = affected(old, new, &UpdatePolicy::default(), false);

    let changed =
        new.components.iter().filter(|(name, spec)| old.components.get(*name) != Some(*spec));
    let mut left: Vec<LocalName> = changed.map(|(name, _)| name).chain(&all).cloned().collect();
    let mut reached = BTreeSet::new();
    while let Some(name) = left.pop() {
        if reached.insert(name.clone()) {
            left.extend(
                new.links.iter().filter(|link| link.to == name).map(|link| link.from.clone()),
            );
        }
    }

    all.extend(reached.into_iter().filter(|name| policy.probed_of(&new.http, name).is_some()));
    all
}
