//! The units of an app with sites, and the history of one unit as its nodes' verdicts tell it.

use std::num::NonZeroU64;

use wattle_contracts::id::{CellName, ConfigName, LabelCondition as _, Labels, NodeId};
use wattle_contracts::record::{
    App, ComponentSpec, Hlc, RolloutUnit, SiteVerdict, SiteVersion, TrialSubject, UpdateFailure,
    UpdateVerdict, WindowWait,
};
use wattle_contracts::trust::UnixMillis;

use crate::sites::{SiteSupply, reads_values};

/// The label whose values are the sites that update `app` one by one; `None` if all its nodes update together.
pub fn site_label(app: &App) -> Option<&str> {
    let planned = app.update.as_ref().and_then(|update| update.sites.as_ref());
    planned.map(|plan| plan.label.as_str()).or_else(|| per_label(app))
}

/// The label of the app's `per`. Of several it is `cell`, or else that of the first component. An app that reads
/// the values of its sites has `cell` in any case.
pub(super) fn per_label(app: &App) -> Option<&str> {
    if !app.site.uses.is_empty() {
        return Some(CellName::LABEL);
    }
    let components = app.components.values().map(|spec| &spec.per);
    let providers = app.providers.values().map(|spec| &spec.per);
    let labels = components.chain(providers).filter_map(Option::as_deref);
    labels.min_by_key(|label| *label != CellName::LABEL)
}

/// Whether a node with `labels` may run a component.
pub(super) fn can_run(spec: &ComponentSpec, labels: &Labels) -> bool {
    spec.on.matches(labels) && spec.per.as_ref().is_none_or(|per| labels.contains_key(per))
}

/// Whether a node with `labels` may run any component of `app`.
pub(super) fn is_host(app: &App, labels: &Labels) -> bool {
    app.components.values().any(|spec| can_run(spec, labels))
}

/// The unit of a node with `labels`: its site, unless it has none or may run only shared components. A node runs
/// one version of an app, so shared components on a node of a site follow that site.
pub(super) fn unit_of(app: &App, label: &str, labels: &Labels) -> RolloutUnit {
    if let Some(unit) = own_unit(app, labels) {
        return unit;
    }
    // Only the nodes that have the same values can prove them together.
    if reads_values(app, labels) {
        return RolloutUnit::of_site(SiteSupply::site_of(labels).as_str());
    }
    let runs = |is_shared: bool| {
        app.components.values().any(|spec| spec.per.is_none() == is_shared && can_run(spec, labels))
    };
    match labels.get(label) {
        Some(site) if runs(false) || !runs(true) => RolloutUnit::of_site(site),
        _ => RolloutUnit::SHARED,
    }
}

/// Whether a node with `labels` has left the site `unit`. An app that divides its nodes anew moves none of them.
pub(super) fn has_left(unit: &RolloutUnit, labels: &Labels) -> bool {
    unit.site().is_some_and(|site| {
        SiteSupply::site_of(labels).as_str() != site && labels.values().all(|value| value != site)
    })
}

/// Whether the update of `app` makes every cell that is not central a unit of its own.
pub(crate) fn is_isolated(app: &App) -> bool {
    let plan = app.update.as_ref().and_then(|update| update.sites.as_ref());
    plan.is_some_and(|plan| plan.central.is_some())
}

/// The unit of a node with `labels`, if the update of `app` sets its cell apart: it is offline, or not central.
fn own_unit(app: &App, labels: &Labels) -> Option<RolloutUnit> {
    let plan = app.update.as_ref()?.sites.as_ref()?;
    let cell = labels.get(CellName::LABEL).map_or(CellName::DEFAULT, String::as_str);
    let is_confined = plan.central.as_ref().is_some_and(|central| !central.contains(cell));
    (is_confined || plan.offline.contains(cell)).then(|| RolloutUnit::of_site(cell))
}

/// The last trial of one version in a unit, whatever its values were.
pub(super) struct LastTrial<'a> {
    /// Its id.
    pub(super) id: String,
    /// The version with its values; `None` if the unit has begun no trial of it.
    pub(super) version: Option<&'a SiteVersion>,
}

impl LastTrial<'_> {
    /// The subject of the trial.
    pub(super) fn subject(&self) -> TrialSubject {
        self.version.map(|version| version.subject).unwrap_or_default()
    }
}

/// The verdicts of the nodes of one unit.
pub(super) struct UnitVerdicts<'a> {
    unit: RolloutUnit,
    all: Vec<(NodeId, &'a UpdateVerdict, &'a SiteVerdict)>,
    removed: Hlc,
}

impl<'a> UnitVerdicts<'a> {
    /// Those of `verdicts` that concern versions since the app was last `removed`. The
    /// [provisional](SiteVerdict::is_provisional) ones count only if no other says what the unit runs.
    pub(super) fn new(
        unit: RolloutUnit,
        verdicts: impl IntoIterator<Item = (NodeId, &'a UpdateVerdict)>,
        removed: Hlc,
    ) -> Self {
        let all = verdicts.into_iter();
        let all = all.filter_map(|(node, verdict)| Some((node, verdict, verdict.site.as_deref()?)));
        let all: Vec<_> = all.filter(|(_, _, site)| site.target.since >= removed).collect();

        if all.iter().any(|(_, _, site)| site.is_provisional) {
            let settled = all.iter().copied().filter(|(_, _, site)| !site.is_provisional).collect();
            let settled = Self { unit: unit.clone(), all: settled, removed };
            if !settled.held().is_empty() {
                return settled;
            }
        }
        Self { unit, all, removed }
    }

    /// Drops the verdicts of new nodes that took the unit for a new one, because the app's record reached them before
    /// the other verdicts did. They would otherwise move the whole unit to the newest version or values.
    pub(super) fn drop_premature(&mut self, app: &App) {
        let age = |version: &SiteVersion| (version.since, version.values.rank());
        // A first installation may have waited for its values, while other nodes of the site did without them.
        let unset = |version: &SiteVersion| {
            let uses = app.site.uses.iter().filter(|one| !one.is_site_name());
            let required = uses.filter(|one| app.site.default_of(&one.value).is_none());
            required.filter(|one| version.values.of(&one.value) == UnixMillis(0)).count()
        };

        let held = self.held().into_iter().map(|(_, version)| version);
        let first = held.min_by_key(|one| (one.since, unset(one), one.values.rank()));
        let Some(first) = first else { return };
        self.all.retain(|(_, _, site)| site.base.is_some() || age(&site.target) <= age(&first));
    }

    /// The verdict of `node`, if that is provisional and still counts.
    pub(super) fn provisional(&self, node: NodeId) -> Option<&'a SiteVerdict> {
        let own = self.all.iter().find(|(of, _, site)| *of == node && site.is_provisional);
        own.map(|&(_, _, site)| site)
    }

    /// The waits for a maintenance window that its nodes report. A node that missed a later trial has no say.
    pub(super) fn waits(&self) -> impl Iterator<Item = &'a WindowWait> {
        let latest = self.latest().map(|latest| latest.trial(&self.unit));
        let current =
            self.all.iter().filter(move |(_, one, _)| latest.as_ref() == Some(&one.update));
        current.filter_map(|&(_, _, site)| site.waits.as_ref())
    }

    /// The nodes that wait for the maintenance window, and lack the file of a provider.
    pub(super) fn fetching(&self) -> impl Iterator<Item = NodeId> {
        let lacks_file =
            |site: &SiteVerdict| site.waits.as_ref().is_some_and(|wait| wait.lacks_provider_file);
        self.all.iter().filter(move |(_, _, site)| lacks_file(site)).map(|(node, ..)| *node)
    }

    pub(super) fn unit(&self) -> &RolloutUnit {
        &self.unit
    }

    /// The verdicts on one trial.
    pub(super) fn on(
        &self,
        trial: &str,
    ) -> impl Iterator<Item = (NodeId, &'a UpdateVerdict, &'a SiteVerdict)> {
        self.all.iter().copied().filter(move |(_, verdict, _)| verdict.update == trial)
    }

    /// The failure of a trial, unless that was withdrawn.
    pub(super) fn failure(&self, trial: &str) -> Option<&'a UpdateFailure> {
        // A node that was off may have missed the return, and the others have gone on from that version.
        let is_base = || {
            let mut bases = self.all.iter().filter_map(|(_, _, site)| site.base.as_ref());
            bases.any(|base| base.trial(&self.unit) == trial)
        };
        let verdicts = self.on(trial).map(|(_, verdict, _)| verdict);
        UpdateFailure::standing(verdicts, |failure| failure.doubt.is_none() || !is_base())
    }

    /// Whether a trial has failed, and its version may yet return.
    pub(super) fn is_in_doubt(&self, trial: &str) -> bool {
        self.failure(trial).is_some_and(|failure| failure.doubt.is_some())
            && self.failed_earlier().all(|failed| failed != trial)
    }

    /// Whether a trial has failed on any node, also if that has begun another since.
    pub(super) fn has_failed(&self, trial: &str) -> bool {
        self.failure(trial).is_some() || self.failed_earlier().any(|failed| failed == trial)
    }

    /// Whether any trial of the version `id` has failed.
    pub(super) fn has_rejected(&self, id: &str) -> bool {
        let is_of_it = |trial: &str| trial.split_once('.').is_some_and(|(of, _)| of == id);
        self.failed_earlier().any(is_of_it) || self.failures().any(|(version, _)| version.id == id)
    }

    /// Whether a node has seen a trial succeed.
    pub(super) fn is_proven(&self, trial: &str) -> bool {
        self.on(trial).any(|(_, verdict, _)| verdict.is_done)
    }

    /// The newest version that the unit has begun to try.
    pub(super) fn latest(&self) -> Option<&'a SiteVersion> {
        let targets = self.all.iter().map(|(_, _, site)| &site.target);
        targets.max_by_key(|target| self.order(target))
    }

    /// The last trial of the version `id` after `retries` failed ones.
    pub(super) fn last_trial(&self, id: &str, retries: u32) -> LastTrial<'a> {
        let targets = self.all.iter().map(|&(_, _, site)| &site.target);
        let all = targets.chain(self.setbacks().map(|(version, _)| version));
        let all = all.filter(|version| version.id == id && version.retries == retries);
        let version = all.max_by_key(|version| self.order(version));
        let id = version.map_or_else(|| self.unit.trial(id, retries), |one| one.trial(&self.unit));
        LastTrial { id, version }
    }

    /// The reason why the trial of `version` has failed, if a node still reports it.
    pub(super) fn failure_of(&self, version: &SiteVersion) -> Option<&'a str> {
        let trial = version.trial(&self.unit);
        let mut setbacks = self.setbacks().filter(|(failed, _)| failed.trial(&self.unit) == trial);
        let current = self.failure(&trial).map(|failure| failure.why.as_str());
        current.or_else(|| setbacks.next().map(|(_, why)| why))
    }

    /// Like [`Self::failure_of`], or else the reason why `version` has failed with other values.
    pub(super) fn any_failure_of(&self, version: &SiteVersion) -> Option<&'a str> {
        let other = self
            .failures()
            .chain(self.setbacks())
            .find(|(failed, _)| failed.id == version.id && failed.retries == version.retries);
        self.failure_of(version).or(other.map(|(_, why)| why))
    }

    /// The versions that have failed with all their values, each with the reason.
    pub(super) fn setbacks(&self) -> impl Iterator<Item = (&'a SiteVersion, &'a str)> {
        let setbacks = self.all.iter().filter_map(|&(_, _, site)| site.setback.as_ref());
        setbacks.map(|setback| (&setback.version, setback.why.as_str()))
    }

    /// The values of the site that its nodes lack.
    pub(super) fn lacks(&self) -> impl Iterator<Item = &'a ConfigName> {
        self.all.iter().flat_map(|&(_, _, site)| &site.lacks)
    }

    /// Whether the unit has proven the version of `trial`, in that trial or before it tried other values.
    pub(super) fn has_proven_version(&self, trial: &str) -> bool {
        self.on(trial).any(|(_, verdict, site)| {
            let base = site.base.as_ref().filter(|_| site.target.subject == TrialSubject::Values);
            verdict.is_done
                || base.is_some_and(|base| base.id == site.target.id && base.proven == base.since)
        })
    }

    /// The position of `version` among the unit's trials. One of a version with new values is followed by another
    /// with earlier values, if it fails.
    fn order(&self, version: &SiteVersion) -> (Hlc, u32, bool, u64, TrialSubject) {
        let is_followed =
            version.subject == TrialSubject::Both && self.has_failed(&version.trial(&self.unit));
        (version.since, version.retries, !is_followed, version.values.rank(), version.subject)
    }

    /// The versions that each node has seen the unit run, except those that have failed in it.
    pub(super) fn held(&self) -> Vec<(NodeId, SiteVersion)> {
        let mut held = Vec::new();
        for (node, verdict, site) in &self.all {
            held.extend(site.base.clone().map(|base| (*node, base)));
            if verdict.failure.is_none() && (verdict.is_done || site.is_idle) {
                let unchanged = site.base.as_ref().filter(|_| !verdict.is_done);
                let proven = unchanged.map_or(site.target.since, |base| base.proven);
                let own = NonZeroU64::new(site.target.values.rank());
                let proven_values = unchanged.map_or(own, |base| base.proven_values);
                held.push((*node, SiteVersion { proven, proven_values, ..site.target.clone() }));
            }
        }
        held.retain(|(_, version)| {
            version.since >= self.removed && !self.has_failed(&version.trial(&self.unit))
        });
        held
    }

    /// The version that the unit runs, unless it is trying another.
    pub(super) fn running(&self) -> Option<SiteVersion> {
        self.held().into_iter().map(|(_, version)| version).max_by_key(precedence)
    }

    /// The ids of the versions that its nodes report as [abandoned](SiteVerdict::abandoned).
    pub(super) fn abandoned(&self) -> impl Iterator<Item = &'a str> {
        self.all.iter().filter_map(|(_, _, site)| site.abandoned.as_deref())
    }

    /// The versions whose trial a node is still at, and that have failed, each with the reason.
    fn failures(&self) -> impl Iterator<Item = (&'a SiteVersion, &'a str)> {
        let failed = self.all.iter().filter(|(_, verdict, _)| verdict.failure.is_some());
        failed.filter_map(|&(_, verdict, site)| {
            Some((&site.target, self.failure(&verdict.update)?.why.as_str()))
        })
    }

    fn failed_earlier(&self) -> impl Iterator<Item = &'a str> {
        self.all.iter().flat_map(|(_, _, site)| &site.failed).map(String::as_str)
    }
}

/// The order of the versions that a unit has run, by which the last one counts as running.
pub(super) fn precedence(version: &SiteVersion) -> (Hlc, Option<NonZeroU64>, Hlc, u64) {
    (version.proven, version.proven_values, version.since, version.values.rank())
}
