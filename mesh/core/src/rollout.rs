//! Leaderless rollouts: an app moves to its next version in waves, each node proves the new version
//! for itself, and all roll back if it fails on one of them.
//!
//! An operator signs one record that holds both versions ([`Update`]). From that record and its
//! view of the mesh, every node computes whether it is its turn: the first node by rank begins, and
//! once the new version has proven itself there, twice as many nodes may take it. Each node signs
//! its findings ([`UpdateVerdicts`]), and derives from all verdicts which version applies
//! ([`Outcome`]). A node reports when it has seen the new version proven on all nodes, or when it
//! fails locally; a failure takes precedence. So both sides of a network partition proceed, and
//! have the same version afterwards.
//!
//! A node that missed the update still probes the new version, and keeps the previous one until the
//! probe passes.
//!
//! During the update and for days after it, each node also compares the outcomes of the handlers with those of the previous
//! version (`comparison`, `probation`). A rollback for that reason is provisional.
//!
//! No node writes the app's record. An operator may replace it at any time, and with it the update.
//!
//! An app with sites is divided into units, and all of this happens in each of them separately: from the version
//! that the unit ran, with its own deadline and its own rollback (`site`). Only the pilots' reports cross units.
//! A changed value of a site starts such a trial there (`values`).
//!
//! A verdict counts only for its writer's unit (`trust`). In a hardened mesh, a site that is not central shares its unit
//! with no other, so an app without sites gets them if it may run there.
//!
//! Bounds: one update of each app, two records of verdicts of each node, and [`MAX_KEPT_VERSIONS`] of each app with
//! sites.

mod advance;
mod begin;
mod comparison;
mod evidence;
mod gate;
mod in_force;
mod kept;
mod kept_values;
mod other_versions;
mod outcome;
mod overview;
mod pilot_run;
mod pilots;
mod plan;
mod probation;
mod probe;
mod report;
mod site;
mod trial;
mod trust;
mod unit;
mod values;
mod verdicts;
mod window;

use std::collections::BTreeMap;
use std::time::Duration;

use wattle_contracts::id::{AppName, ComponentId, Digest, Labels, LocalName, NodeId};
use wattle_contracts::record::{
    App, ComponentSpec, Hlc, PilotVerdict, PilotVerdicts, ProviderSpec, Record, SiteClosing,
    SiteRecord as _, Update, UpdateVerdict, UpdateVerdicts,
};
use wattle_contracts::trust::UnixMillis;

use super::restores::Restores;
use super::time::Time;
use in_force::Step;
pub use in_force::{InForce, SiteVersions, StartupCheck, before, needs_trial, on_trial};
use kept::Shelf;
pub use kept::{KeptVersions, MAX_KEPT_VERSIONS};
pub use outcome::{LATE_AFTER, Outcome, RolloutProgress, in_words};
pub use overview::{SitesOverview, SitesPhase, UnitStatus};
pub use plan::UpdateRequest;
pub use probation::{PROBATION_TIME, SECOND_TRIAL_DELAY, Workload};
pub use probe::{ProbeError, ProbeRequest, StartupProbe};
pub use report::{LackingValues, LostValues, SiteReport, SiteUpdate, UnitNode};
use site::SiteTrial;
pub use trial::replicas_on_trial;
use trial::{FinalProbe, Placed, Trial};
use trust::Screen;
pub(crate) use unit::is_isolated;
pub use unit::site_label;
use verdicts::Verdicts;
pub use window::{NextSwitch, PlannedSwitch, planned_switches};

/// Time for which a component may fail to start on a node before it counts as failed there. A
/// missing dependency may be on its way.
pub const START_PATIENCE: Duration = Duration::from_secs(5);

/// Minimum number of calls before errors count, if the app sets an error limit.
pub const MIN_CALLS: u64 = 5;

/// Minimum number of calls before errors count, if the app sets no limit and the component can't be compared with a
/// previous version. Then more than half must fail.
pub const MIN_CALLS_BY_DEFAULT: u64 = 30;

/// Delay before a write that has not appeared in the records is repeated.
const REWRITE_DELAY: Duration = Duration::from_secs(10);

/// Interval of the checks that no event triggers: the calls of a version on trial, and whether the node has joined.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The health of a component's new version on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Health {
    /// It does not run yet.
    Starting,
    /// It runs, with these call counts.
    Running {
        /// Total number of calls.
        calls: u64,
        /// Number of failed calls.
        failures: u64,
    },
    /// It can't be started.
    Failing(String),
    /// It can't be started, and the node does not have its files.
    Unfetched(String),
}

/// An action for the driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// Write this node's verdicts into the records. Once they are on disk, pass them to
    /// [`Rollouts::handle_verdicts`].
    Write(UpdateVerdicts),
    /// Write this node's reports as a pilot into the records, and pass them to [`Rollouts::handle_pilot`] likewise.
    WritePilot(PilotVerdicts),
    /// Store this for [`Rollouts::handle_kept`], instead of the app's earlier state.
    Keep(AppName, Box<KeptVersions>),
    /// The parts of the app that apply on this node have changed: ask [`Rollouts::in_force`].
    Changed(AppName),
    /// Report how an update has ended, that it has stopped, or that it is under way again.
    Ended {
        /// The app.
        app: AppName,
        /// The outcome.
        outcome: Outcome,
    },
}

/// A node's view of the rest of the mesh.
pub struct Surroundings<'a, P, H> {
    /// The nodes on which a component is to run, best first; as many as [`replicas_on_trial`] returns.
    pub placed: P,
    /// Returns the health of a component's new version on this node.
    pub health: H,
    /// Returns the labels of a node that is alive.
    pub labels: &'a dyn Fn(NodeId) -> Option<&'a Labels>,
    /// Whether this node holds the files of a component.
    pub has_files: &'a dyn Fn(&ComponentSpec) -> bool,
    /// Whether this node has yet to fetch the migrations, the model or the program of a provider.
    pub lacks_provider_file: &'a dyn Fn(&ProviderSpec) -> bool,
    /// Whether bytes of a file are arriving at this node.
    pub is_arriving: &'a dyn Fn(Digest) -> bool,
    /// Whether this node has had the time to find the others: one that has just started sees nobody.
    pub has_joined: bool,
    /// The work of this node's handlers; `None` if the driver has no calls.
    pub work: Option<Workload<'a>>,
}

/// The updates of a mesh, as one node takes part in them.
#[derive(Debug)]
pub struct Rollouts {
    me: NodeId,
    /// The verdicts of each node. This node's own are ahead of the records.
    verdicts: Verdicts,
    screen: Screen,
    trials: BTreeMap<AppName, Trial>,
    /// The trial in this node's unit, for each app with sites.
    sites: BTreeMap<AppName, SiteTrial>,
    shelves: BTreeMap<AppName, Shelf>,
    restores: Restores,
    /// The time of the declaration that was last in force here, for each app that had no sites then.
    undivided: BTreeMap<AppName, Hlc>,
    /// When this node's verdicts are written again, if they are not among the records.
    unwritten: Option<Time>,
    /// This node's reports as a pilot that are not among the records yet, and when they are written again.
    piloting: Option<(PilotVerdicts, Time)>,
    wakes: Time,
}

/// An app with two versions.
#[derive(Clone, Copy)]
struct Declared<'a> {
    app: &'a App,
    update: &'a Update,
    /// The trial that they belong to, if the app has sites.
    site: Option<&'a SiteTrial>,
}

impl<'a> Declared<'a> {
    /// The two versions of `app` that concern this node.
    fn of(app: &'a App, sites: &'a BTreeMap<AppName, SiteTrial>) -> Option<Self> {
        match sites.get(&app.name) {
            Some(site) => site.declared(),
            None => Some(Self { app, update: app.update.as_deref()?, site: None }),
        }
    }
}

impl Rollouts {
    /// The updates of a node that knows of none yet.
    pub fn new(me: NodeId) -> Self {
        Self {
            me,
            verdicts: Verdicts::default(),
            screen: Screen::default(),
            trials: BTreeMap::new(),
            sites: BTreeMap::new(),
            shelves: BTreeMap::new(),
            restores: Restores::default(),
            undivided: BTreeMap::new(),
            unwritten: None,
            piloting: None,
            wakes: Time::NEVER,
        }
    }

    /// Restores the last [`Output::Keep`] of an earlier run. Call it before any other input.
    pub fn handle_kept(&mut self, app: &AppName, kept: KeptVersions) {
        self.shelves.insert(app.clone(), Shelf::load(app, &kept));
        if kept.verdict.is_some() {
            self.verdicts.set(self.me, app, kept.verdict, None);
            self.unwritten = Some(Time::ZERO);
        }
    }

    /// Handles an [`Output::Keep`] that could not be stored. The next step repeats it.
    pub fn handle_keep_failed(&mut self, app: &AppName) {
        self.shelves.get_mut(app).into_iter().for_each(Shelf::mark_unsaved);
    }

    /// Handles a record, if it has verdicts of any kind or closes a site. Returns whether it may change what is in force here.
    pub fn handle_report(&mut self, record: &Record) -> Option<bool> {
        if let Some(site) = SiteClosing::site_of(&record.key) {
            let is_new = !self.verdicts.closed_sites.contains(&site);
            self.verdicts.closed_sites.add(record);
            return Some(is_new);
        }

        let writer = record.version.writer;
        match UpdateVerdicts::of(record) {
            Some(report) => Some(self.handle_verdicts(writer, report)),
            None => PilotVerdicts::of(record).map(|report| self.handle_pilot(writer, report)),
        }
    }

    /// Handles a node's stored verdicts. This node's own are from an earlier run, or have just been
    /// written. Returns whether they may change what is in force here.
    pub fn handle_verdicts(&mut self, node: NodeId, mut report: UpdateVerdicts) -> bool {
        self.screen_report(node, &mut report);

        let mut known = self.verdicts.of_node(node).apps;
        if node == self.me {
            if report.apps.iter().all(|(app, verdict)| known.get(app) == Some(verdict)) {
                self.unwritten = None;
            }
            report.apps.retain(|app, one| known.get(app).is_none_or(|known| known.at < one.at));
            known.clear();
        }
        known.retain(|app, _| !report.apps.contains_key(app));
        let dropped = known.into_keys().map(|app| (app, None));
        let mut matters = node == self.me;
        for (app, verdict) in
            report.apps.into_iter().map(|(app, one)| (app, Some(one))).chain(dropped)
        {
            let own = self.sites.get(&app).map(|site| &site.unit);
            matters |= self.verdicts.set(node, &app, verdict, own);
        }
        matters
    }

    /// Handles the stored reports of a pilot. Returns whether they have changed.
    pub fn handle_pilot(&mut self, node: NodeId, report: PilotVerdicts) -> bool {
        self.verdicts.pilots.insert(node, report.clone()) != Some(report)
    }

    /// Forgets the verdicts of another node on apps with sites, because its records are gone.
    pub fn handle_forgotten(&mut self, node: NodeId) {
        if node != self.me {
            let mut report = self.verdicts.of_node(node);
            report.apps.retain(|_, verdict| verdict.site.is_none());
            self.handle_verdicts(node, report);
            self.verdicts.pilots.remove(&node);
        }
    }

    /// Handles the present orders to restore stores, with their reports.
    pub fn handle_restores(&mut self, restores: Restores) {
        self.restores = restores;
    }

    /// The orders and reports that were last handled.
    pub fn restores(&self) -> &Restores {
        &self.restores
    }

    /// The version of `app` that this node's site takes once its data is restored, if it waits for that.
    pub fn version_after_restore(&self, app: &AppName) -> Option<&App> {
        self.sites.get(app)?.after_restore.as_ref()
    }

    /// Registers a declaration of `app`, before the node acts on it. `is_assigned` tells whether a
    /// component runs here, or is being started.
    pub fn handle_declared(&mut self, app: &App, is_assigned: impl Fn(&LocalName) -> bool) {
        let Some(declared) = Declared::of(app, &self.sites) else { return };
        let Declared { app, update, site } = declared;
        if self.trial(&app.name, update).is_some() {
            return;
        }
        let mut trial = Trial::new(update);
        let names = on_trial(app, update).map(|(name, _)| name);
        let ran = names.filter(|name| update.previous.components.contains_key(*name));
        let is_held =
            |name: &&LocalName| site.map_or_else(|| is_assigned(name), SiteTrial::is_behind);
        trial.held = ran.filter(is_held).cloned().collect();
        trial.held.extend(self.own(declared).held);
        self.trials.insert(app.name.clone(), trial);
    }

    /// A component has passed the [`StartupCheck`] of the update with this `id`. Ask [`Rollouts::in_force`] again.
    pub fn handle_passed(&mut self, component: &ComponentId, id: &str) {
        let trial = self.trials.get_mut(&component.app).filter(|trial| trial.id == id);
        let Some(trial) = trial else { return };
        trial.passed.insert(component.name.clone());
        if matches!(&trial.final_probe, FinalProbe::Due(name) if *name == component.name) {
            trial.final_probe = FinalProbe::Passed;
        }
    }

    /// The parts of `app` that are in force on this node, if it has two versions or sites.
    pub fn in_force(&self, app: &App) -> Option<InForce> {
        self.in_force_with(app, false)
    }

    /// Like [`Rollouts::in_force`], but as a probe sees it: with the links and providers that apply
    /// once it has passed.
    pub fn in_force_for_probe(&self, app: &App) -> Option<InForce> {
        self.in_force_with(app, true)
    }

    fn in_force_with(&self, app: &App, is_for_probe: bool) -> Option<InForce> {
        let declared = Declared::of(app, &self.sites)?;
        let Declared { app, update, site } = declared;
        let outcome = self.outcome(&app.name, update);
        let (own, unseen) = (self.own(declared), Trial::new(update));
        let trial = self.trial(&app.name, update).unwrap_or(&unseen);
        let is_under_way = outcome == Outcome::UnderWay;
        let step = |name: &LocalName| {
            let is_proven = own.healthy.contains(name);
            let previous = || update.previous.component_version(name);
            Step {
                has_turn: is_proven || (is_under_way && trial.granted.contains(name)),
                has_passed: is_for_probe || is_proven || trial.passed.contains(name),
                is_proven_anywhere: self.proven_on(&app.name, update, name).next().is_some(),
                is_held: trial.held.contains(name),
                is_previous_rejected: !own.rejected.is_empty()
                    && previous().is_some_and(|version| own.rejected.contains(&version)),
                is_probed_again: matches!(&trial.final_probe, FinalProbe::Due(due) if due == name),
            }
        };
        let steps: BTreeMap<_, _> =
            on_trial(app, update).map(|(name, _)| (name, step(name))).collect();
        let mut in_force =
            InForce::new(app, update, outcome, &steps, is_under_way && trial.is_bystander);
        // The trial has failed on data that was restored since, and only its version fits that.
        if site.is_some_and(|site| site.is_one_way)
            && matches!(in_force.outcome, Outcome::WentBack(_) | Outcome::Stopped(_))
        {
            in_force = InForce::finished(app);
        }
        if is_for_probe && is_under_way && steps.values().any(|step| step.has_turn) {
            in_force.app.providers.extend(app.providers.clone());
        }
        if is_under_way && site.is_some_and(SiteTrial::tries_shared) {
            let granted = steps.iter().filter(|(_, step)| step.has_turn);
            in_force.pinned.extend(granted.map(|(name, _)| (*name).clone()));
        }
        if let Some(site) = site {
            let serve = |(other, is_newest): &(App, bool)| {
                other_versions::serve(&mut in_force.app, other, *is_newest, &site.labels)
            };
            let others = site.others.iter().filter_map(serve).collect();
            in_force.site = Some(SiteVersions {
                tried: app.clone(),
                at: site.at,
                zones_at: site.zones_at,
                others,
            });
        }
        Some(in_force)
    }

    /// The state of an update of `app`: the declared one of an app without sites, or the trial in one unit.
    pub fn outcome(&self, app: &AppName, update: &Update) -> Outcome {
        let verdicts = self.verdicts.on(app, &update.id);
        let own = self.verdicts.get(self.me, app).filter(|own| own.update == update.id);
        match Outcome::on_node(self.me, self.verdicts.rights.as_deref(), update, verdicts) {
            Outcome::UnderWay if own.is_some_and(is_idle) => Outcome::Done,
            outcome => outcome,
        }
    }

    /// The progress of the update of `app`, which has no sites. `placed` returns the nodes on which a component is
    /// to run.
    pub fn progress(
        &self,
        app: &App,
        placed: impl Fn(&ComponentId, &ComponentSpec) -> Vec<NodeId>,
    ) -> RolloutProgress {
        let Some(update) = app.update.as_deref() else { return RolloutProgress::default() };
        self.count_proven(app, update, Placed::all(app, update, placed))
    }

    fn count_proven<'a>(
        &self,
        app: &App,
        update: &Update,
        placed: impl IntoIterator<Item = Placed<'a>>,
    ) -> RolloutProgress {
        let mut nodes: BTreeMap<NodeId, bool> = BTreeMap::new();
        let mut unplaced = 0;
        for Placed { name, nodes: all, .. } in placed {
            unplaced += usize::from(all.is_empty());
            for node in all {
                *nodes.entry(node).or_insert(true) &=
                    self.is_proven(node, &app.name, &update.id, name);
            }
        }
        let proven = nodes.values().filter(|is_proven| **is_proven).count();
        RolloutProgress { proven, nodes: nodes.len(), unplaced }
    }

    /// Does the work that is due. Call it whenever something has changed, and no later than at
    /// [`Rollouts::next_deadline`]. `apps` are all that are declared.
    pub fn handle_timeout<'a, P, H>(
        &mut self,
        now: Time,
        wall: UnixMillis,
        apps: impl IntoIterator<Item = &'a App>,
        mesh: &Surroundings<'_, P, H>,
        out: &mut Vec<Output>,
    ) where
        P: Fn(&ComponentId, &ComponentSpec) -> Vec<NodeId>,
        H: Fn(&ComponentId) -> Health,
    {
        let mut trials = std::mem::take(&mut self.trials);
        let mut sites = std::mem::take(&mut self.sites);
        self.wakes = Time::NEVER;
        let mut has_news = self.unwritten.is_some_and(|at| at <= now);
        for app in apps {
            if let Some(site) = sites.get_mut(&app.name) {
                self.watch_window((now, wall), site, mesh, out);
            }
            let Some(declared) = Declared::of(app, &sites) else { continue };
            let known = trials.remove(&app.name).filter(|trial| trial.id == declared.update.id);
            let mut trial = known.unwrap_or_else(|| Trial::new(declared.update));
            has_news |= self.advance((now, wall), declared, &mut trial, mesh, out);
            self.trials.insert(app.name.clone(), trial);
        }
        sites.retain(|app, _| self.trials.contains_key(app));
        self.sites = sites;
        if has_news {
            // Drop the verdicts on updates that were replaced in the meantime.
            for (app, verdict) in self.verdicts.of_node(self.me).apps {
                if self.trials.get(&app).is_none_or(|trial| trial.id != verdict.update) {
                    self.verdicts.set(self.me, &app, None, None);
                }
            }
            out.push(Output::Write(self.verdicts.of_node(self.me)));
            self.unwritten = Some(now.plus(REWRITE_DELAY));
        }
        self.report_as_pilot(now, out);
        for (app, shelf) in self.shelves.iter_mut().filter(|(app, _)| self.sites.contains_key(*app))
        {
            let unsaved = shelf.unsaved(self.verdicts.get(self.me, app));
            out.extend(unsaved.map(|kept| Output::Keep(app.clone(), Box::new(kept))));
        }
        self.wakes = self.unwritten.into_iter().fold(self.wakes, Time::min);
    }

    /// Whether this node has verdicts that are not among the records yet.
    pub fn has_unwritten(&self) -> bool {
        self.unwritten.is_some_and(|at| at != Time::ZERO)
    }

    /// The next time at which [`Rollouts::handle_timeout`] has work, unless an input arrives first.
    pub fn next_deadline(&self) -> Time {
        self.wakes
    }

    /// Writes this node's reports as a pilot, if the records have others.
    fn report_as_pilot(&mut self, now: Time, out: &mut Vec<Output>) {
        let reports = self.sites.iter();
        let apps =
            reports.filter_map(|(app, site)| Some((app.clone(), site.public_verdict(self)?)));
        let report = PilotVerdicts { apps: apps.collect() };
        if report.apps.iter().all(|(app, verdict)| self.own_report(app) == Some(verdict)) {
            self.piloting = None;
            return;
        }
        let again = match &self.piloting {
            Some((written, at)) if *written == report && now < *at => *at,
            _ => {
                out.push(Output::WritePilot(report.clone()));
                now.plus(REWRITE_DELAY)
            }
        };
        self.piloting = Some((report, again));
        self.wake(again);
    }

    /// This node's report to all sites, as the records have it.
    fn own_report(&self, app: &AppName) -> Option<&PilotVerdict> {
        self.verdicts.pilots.get(&self.me)?.apps.get(app)
    }

    fn trial(&self, app: &AppName, update: &Update) -> Option<&Trial> {
        self.trials.get(app).filter(|trial| trial.id == update.id)
    }

    /// This node's verdict on an update so far.
    fn own(&self, Declared { app, update, site }: Declared<'_>) -> UpdateVerdict {
        let mut verdict = UpdateVerdict::new(update.id.clone());
        let last = self.verdicts.get(self.me, &app.name);
        match last {
            Some(known) if known.update == update.id => verdict = known.clone(),
            Some(known) if !known.rejected.is_empty() => {
                let previous = &update.previous;
                let versions =
                    previous.components.keys().filter_map(|name| previous.component_version(name));
                verdict.rejected = versions.filter(|one| known.rejected.contains(one)).collect();
            }
            _ => {}
        }
        verdict.site = site.map(|site| Box::new(site.verdict(last)));
        verdict
    }

    /// The nodes on which a component has proven itself, reachable or not.
    fn proven_on(
        &self,
        app: &AppName,
        update: &Update,
        name: &LocalName,
    ) -> impl Iterator<Item = NodeId> {
        let verdicts = self.verdicts.on(app, &update.id);
        verdicts.filter(move |(_, verdict)| verdict.healthy.contains(name)).map(|(node, _)| node)
    }

    /// Whether a node reports that a component has proven itself there.
    pub fn is_proven(&self, node: NodeId, app: &AppName, id: &str, name: &LocalName) -> bool {
        let verdict = self.verdicts.get(node, app);
        verdict.is_some_and(|verdict| verdict.update == id && verdict.healthy.contains(name))
    }

    fn wake(&mut self, at: Time) {
        self.wakes = self.wakes.min(at);
    }
}

/// Whether the node of `verdict` took the version without a trial, because its unit had nothing to try.
fn is_idle(verdict: &UpdateVerdict) -> bool {
    verdict.site.as_ref().is_some_and(|site| site.is_idle)
}
