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
//! No node writes the app's record. An operator may replace it at any time, and with it the update.
//!
//! Bounds: one update of each app, and one record of verdicts of each node.

mod advance;
mod begin;
mod in_force;
mod outcome;
mod probe;
mod trial;

use std::collections::BTreeMap;
use std::time::Duration;

use wattle_contracts::id::{AppName, ComponentId, LocalName, NodeId};
use wattle_contracts::record::{App, ComponentSpec, Update, UpdateVerdict, UpdateVerdicts};
use wattle_contracts::trust::UnixMillis;

use super::time::Time;
use in_force::Step;
pub use in_force::{InForce, StartupCheck, before, needs_trial, on_trial};
pub use outcome::{LATE_AFTER, Outcome, RolloutProgress, in_words};
pub use probe::{ProbeError, ProbeRequest, StartupProbe};
pub use trial::replicas_on_trial;
use trial::{FinalProbe, Placed, Trial};

/// Time for which a component may fail to start on a node before it counts as failed there. A
/// missing dependency may be on its way.
pub const START_PATIENCE: Duration = Duration::from_secs(5);

/// Minimum number of calls before errors count, if the app sets an error limit.
pub const MIN_CALLS: u64 = 5;

/// Minimum number of calls before errors count, if the app sets no limit. Then more than half must
/// fail.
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
}

/// An action for the driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// Write this node's verdicts into the records. Once they are on disk, pass them to
    /// [`Rollouts::handle_verdicts`].
    Write(UpdateVerdicts),
    /// The parts of the app that apply on this node have changed: ask [`Rollouts::in_force`].
    Changed(AppName),
    /// Report how an update has ended, or that it has stopped.
    Ended {
        /// The app.
        app: AppName,
        /// The outcome.
        outcome: Outcome,
    },
}

/// A node's view of the rest of the mesh.
pub struct Surroundings<P, H> {
    /// The nodes on which a component is to run, best first; as many as [`replicas_on_trial`] returns.
    pub placed: P,
    /// Returns the health of a component's new version on this node.
    pub health: H,
    /// Whether this node has had the time to find the others: one that has just started sees nobody.
    pub has_joined: bool,
}

/// The updates of a mesh, as one node takes part in them.
#[derive(Debug)]
pub struct Rollouts {
    me: NodeId,
    /// The verdicts of each node. This node's own are ahead of the records.
    verdicts: BTreeMap<NodeId, UpdateVerdicts>,
    trials: BTreeMap<AppName, Trial>,
    /// When this node's verdicts are written again, if they are not among the records.
    unwritten: Option<Time>,
    wakes: Time,
}

/// An app with two versions.
#[derive(Clone, Copy)]
struct Declared<'a> {
    app: &'a App,
    update: &'a Update,
}

impl Rollouts {
    /// The updates of a node that knows of none yet.
    pub fn new(me: NodeId) -> Self {
        Self {
            me,
            verdicts: BTreeMap::new(),
            trials: BTreeMap::new(),
            unwritten: None,
            wakes: Time::NEVER,
        }
    }

    /// Handles a node's stored verdicts. This node's own are from an earlier run, or have just been
    /// written.
    pub fn handle_verdicts(&mut self, node: NodeId, report: UpdateVerdicts) {
        if node != self.me {
            self.verdicts.insert(node, report);
            return;
        }
        let own = self.verdicts.entry(node).or_default();
        if report.apps.iter().all(|(app, verdict)| own.apps.get(app) == Some(verdict)) {
            self.unwritten = None;
        }
        for (app, verdict) in report.apps {
            if own.apps.get(&app).is_none_or(|known| known.at < verdict.at) {
                own.apps.insert(app, verdict);
            }
        }
    }

    /// Registers a declaration of `app`, before the node acts on it. `is_assigned` tells whether a
    /// component runs here, or is being started.
    pub fn handle_declared(&mut self, app: &App, is_assigned: impl Fn(&LocalName) -> bool) {
        let Some(update) = app.update.as_deref() else { return };
        if self.trial(&app.name, update).is_some() {
            return;
        }
        let mut trial = Trial::new(update);
        let names = on_trial(app, update).map(|(name, _)| name);
        let ran = names.filter(|name| update.previous.components.contains_key(*name));
        trial.held = ran.filter(|name| is_assigned(name)).cloned().collect();
        trial.held.extend(self.own(Declared { app, update }).held);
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

    /// The parts of `app` that are in force on this node, if it has two versions.
    pub fn in_force(&self, app: &App) -> Option<InForce> {
        self.in_force_with(app, |step| step)
    }

    /// Like [`Rollouts::in_force`], but as a probe sees it: with the links and providers that apply
    /// once it has passed.
    pub fn in_force_for_probe(&self, app: &App) -> Option<InForce> {
        self.in_force_with(app, |step| Step { has_passed: true, ..step })
    }

    fn in_force_with(&self, app: &App, adjust: impl Fn(Step) -> Step) -> Option<InForce> {
        let update = app.update.as_deref()?;
        let outcome = self.outcome(&app.name, update);
        let (own, unseen) = (self.own(Declared { app, update }), Trial::new(update));
        let trial = self.trial(&app.name, update).unwrap_or(&unseen);
        let is_under_way = outcome == Outcome::UnderWay;
        let step = |name: &LocalName| {
            let is_proven = own.healthy.contains(name);
            let previous = || update.previous.component_version(name);
            Step {
                has_turn: is_proven || (is_under_way && trial.granted.contains(name)),
                has_passed: is_proven || trial.passed.contains(name),
                is_proven_anywhere: self.proven_on(&app.name, update, name).next().is_some(),
                is_held: trial.held.contains(name),
                is_previous_rejected: !own.rejected.is_empty()
                    && previous().is_some_and(|version| own.rejected.contains(&version)),
                is_probed_again: matches!(&trial.final_probe, FinalProbe::Due(due) if due == name),
            }
        };
        let steps = on_trial(app, update).map(|(name, _)| (name, adjust(step(name)))).collect();
        Some(InForce::new(app, update, outcome, &steps, is_under_way && trial.is_bystander))
    }

    /// The state of the update of `app`.
    pub fn outcome(&self, app: &AppName, update: &Update) -> Outcome {
        Outcome::of(update, self.verdicts.values().filter_map(|report| report.apps.get(app)))
    }

    /// The progress of the update of `app`. `placed` returns the nodes on which a component is to
    /// run.
    pub fn progress(
        &self,
        app: &App,
        placed: impl Fn(&ComponentId, &ComponentSpec) -> Vec<NodeId>,
    ) -> RolloutProgress {
        let Some(update) = app.update.as_deref() else { return RolloutProgress::default() };
        let mut nodes: BTreeMap<NodeId, bool> = BTreeMap::new();
        let mut unplaced = 0;
        for Placed { name, nodes: all, .. } in Placed::all(app, update, placed) {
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
        mesh: &Surroundings<P, H>,
        out: &mut Vec<Output>,
    ) where
        P: Fn(&ComponentId, &ComponentSpec) -> Vec<NodeId>,
        H: Fn(&ComponentId) -> Health,
    {
        let mut trials = std::mem::take(&mut self.trials);
        self.wakes = Time::NEVER;
        let mut has_news = self.unwritten.is_some_and(|at| at <= now);
        for app in apps {
            let Some(update) = app.update.as_deref() else { continue };
            let known = trials.remove(&app.name).filter(|trial| trial.id == update.id);
            let mut trial = known.unwrap_or_else(|| Trial::new(update));
            let declared = Declared { app, update };
            has_news |= self.advance((now, wall), declared, &mut trial, mesh, out);
            self.trials.insert(app.name.clone(), trial);
        }
        if has_news {
            let own = self.verdicts.entry(self.me).or_default();
            // Drop the verdicts on updates that were replaced in the meantime.
            let trials = &self.trials;
            own.apps.retain(|app, verdict| {
                trials.get(app).is_some_and(|trial| trial.id == verdict.update)
            });
            out.push(Output::Write(own.clone()));
            self.unwritten = Some(now.plus(REWRITE_DELAY));
        }
        self.wakes = self.unwritten.into_iter().fold(self.wakes, Time::min);
    }

    /// The next time at which [`Rollouts::handle_timeout`] has work, unless an input arrives first.
    pub fn next_deadline(&self) -> Time {
        self.wakes
    }

    fn trial(&self, app: &AppName, update: &Update) -> Option<&Trial> {
        self.trials.get(app).filter(|trial| trial.id == update.id)
    }

    /// This node's verdict on an update so far.
    fn own(&self, Declared { app, update }: Declared<'_>) -> UpdateVerdict {
        let mut verdict = UpdateVerdict::new(update.id.clone());
        match self.verdicts.get(&self.me).and_then(|own| own.apps.get(&app.name)) {
            Some(known) if known.update == update.id => return known.clone(),
            Some(known) if !known.rejected.is_empty() => {
                let previous = &update.previous;
                let versions =
                    previous.components.keys().filter_map(|name| previous.component_version(name));
                verdict.rejected = versions.filter(|one| known.rejected.contains(one)).collect();
            }
            _ => {}
        }
        verdict
    }

    /// The nodes on which a component has proven itself, reachable or not.
    fn proven_on(
        &self,
        app: &AppName,
        update: &Update,
        name: &LocalName,
    ) -> impl Iterator<Item = NodeId> {
        let nodes = self.verdicts.keys().copied();
        nodes.filter(move |node| self.is_proven(*node, app, &update.id, name))
    }

    /// Whether a node reports that a component has proven itself there.
    pub fn is_proven(&self, node: NodeId, app: &AppName, id: &str, name: &LocalName) -> bool {
        let verdict = self.verdicts.get(&node).and_then(|report| report.apps.get(app));
        verdict.is_some_and(|verdict| verdict.update == id && verdict.healthy.contains(name))
    }

    fn wake(&mut self, at: Time) {
        self.wakes = self.wakes.min(at);
    }
}
