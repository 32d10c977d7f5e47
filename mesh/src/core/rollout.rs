//! How an app gets from one version to the next without a leader: in waves, each node proving the new version for itself,
//! and back again if it fails on one of them.
//!
//! An operator signs one record that holds both versions ([`Update`]). Every node computes from it, and from what it sees,
//! whether it is its turn: the first node by rank begins, and when the new version has proven itself there, twice as many
//! may have it. What a node finds it signs ([`UpdateVerdicts`]). From these verdicts each node concludes by itself which
//! version counts ([`Outcome`]): one that has seen the new version proven on all nodes says so, and one on which it fails
//! says that. A failure counts more. So both sides of a network partition go on, and have the same version afterwards.
//!
//! No node writes the app's record. An operator may replace it at any time, and with it the update.
//!
//! Bounds: one update of each app, and one record of verdicts of each node.

mod begin;
mod in_force;
mod outcome;
mod probe;
#[cfg(test)]
mod tests;
mod trial;

use std::collections::BTreeMap;
use std::time::Duration;

use wattle_contracts::id::{AppName, ComponentId, LocalName, NodeId};
use wattle_contracts::record::{
    App, ComponentSpec, Update, UpdateFailure, UpdateVerdict, UpdateVerdicts,
};
use wattle_contracts::trust::UnixMillis;

use super::time::Time;
pub use in_force::{InForce, before, on_trial};
pub use outcome::{LATE_AFTER, Outcome, Progress, in_words};
pub use probe::{ProbeRequest, StartupProbe};
use trial::{Placed, Trial, wave};

/// A component that can't be started on a node for so long has failed there. What it lacks may be on its way.
pub const START_PATIENCE: Duration = Duration::from_secs(5);

/// So many calls are waited for before their errors count, where the app says how many may fail.
pub const MIN_CALLS: u64 = 5;

/// The same where it says nothing: then half of so many have to fail.
pub const MIN_CALLS_BY_DEFAULT: u64 = 30;

/// What was to be written and is not among the records is written again after so long.
const REWRITE_DELAY: Duration = Duration::from_secs(10);

/// How often it is looked again while a node waits to find others.
const JOIN_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How a component of the new version is doing on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Health {
    /// It does not run yet.
    Starting,
    /// It runs, and this is how its calls went.
    Running {
        /// How many there were.
        calls: u64,
        /// How many of them have failed.
        failures: u64,
    },
    /// It can't be started.
    Failing(String),
}

/// What the machine wants done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// Write this into the records, as this node's. Once it is on the disk it is handed in with
    /// [`Rollouts::handle_verdicts`].
    Write(UpdateVerdicts),
    /// What this node goes by of the app has changed: ask [`Rollouts::in_force`].
    Changed(AppName),
    /// Report how an update has ended, or that it has stopped.
    Ended {
        /// The app.
        app: AppName,
        /// How.
        outcome: Outcome,
    },
}

/// What a node knows of the rest of the mesh.
pub struct Surroundings<P, H> {
    /// The nodes on which a component is to run, best first.
    pub placed: P,
    /// How a component of a new version is doing on this node.
    pub health: H,
    /// Whether this node has had the time to find the others: one that has just started sees nobody.
    pub has_joined: bool,
}

/// The updates of a mesh, as one node takes part in them.
#[derive(Debug)]
pub struct Rollouts {
    me: NodeId,
    /// What each node says. What this one does is ahead of the records.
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

    /// What a node has written. Of this one, that is what it wrote in an earlier life, or has just written.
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

    /// What this node goes by of `app`, if there is a version before it.
    pub fn in_force(&self, app: &App) -> Option<InForce> {
        let update = app.update.as_deref()?;
        let outcome = self.outcome(&app.name, update);
        let trial = self.trials.get(&app.name).filter(|trial| trial.id == update.id);
        let is_granted = |name: &LocalName| {
            outcome == Outcome::UnderWay && trial.is_some_and(|trial| trial.granted.contains(name))
        };
        let taken = |name: &LocalName| {
            is_granted(name) || self.is_proven(self.me, &app.name, &update.id, name)
        };
        Some(InForce::new(app, update, outcome.clone(), taken))
    }

    /// How the update of `app` stands.
    pub fn outcome(&self, app: &AppName, update: &Update) -> Outcome {
        Outcome::of(update, self.verdicts.values().filter_map(|report| report.apps.get(app)))
    }

    /// How far the update of `app` has come, where `placed` are the nodes on which a component is to run.
    pub fn progress(
        &self,
        app: &App,
        placed: impl Fn(&ComponentId, &ComponentSpec) -> Vec<NodeId>,
    ) -> Progress {
        let Some(update) = app.update.as_deref() else { return Progress::default() };
        let mut nodes: BTreeMap<NodeId, bool> = BTreeMap::new();
        for Placed { name, nodes: all, .. } in Placed::all(app, update, placed) {
            for node in all {
                *nodes.entry(node).or_insert(true) &=
                    self.is_proven(node, &app.name, &update.id, name);
            }
        }
        let proven = nodes.values().filter(|is_proven| **is_proven).count();
        Progress { proven, nodes: nodes.len() }
    }

    /// Does what is due: to be called whenever something has changed, and no later than at [`Rollouts::next_deadline`].
    /// `apps` are all that are declared.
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
            // Of what was replaced meanwhile nothing has to be known.
            let trials = &self.trials;
            own.apps.retain(|app, verdict| {
                trials.get(app).is_some_and(|trial| trial.id == verdict.update)
            });
            out.push(Output::Write(own.clone()));
            self.unwritten = Some(now.plus(REWRITE_DELAY));
        }
        self.wakes = self.unwritten.into_iter().fold(self.wakes, Time::min);
    }

    /// Before this, [`Rollouts::handle_timeout`] would find nothing to do, as long as nothing happens.
    pub fn next_deadline(&self) -> Time {
        self.wakes
    }

    /// Takes the next step of one update, and says whether this node has something new to say of it.
    fn advance<P, H>(
        &mut self,
        (now, wall): (Time, UnixMillis),
        declared: Declared<'_>,
        trial: &mut Trial,
        mesh: &Surroundings<P, H>,
        out: &mut Vec<Output>,
    ) -> bool
    where
        P: Fn(&ComponentId, &ComponentSpec) -> Vec<NodeId>,
        H: Fn(&ComponentId) -> Health,
    {
        let Declared { app, update } = declared;
        let outcome = self.outcome(&app.name, update);
        if outcome != Outcome::UnderWay {
            return self.end(wall, declared, trial, outcome, out);
        }
        trial.is_watched = true;
        if !mesh.has_joined {
            self.wake(now.plus(JOIN_CHECK_INTERVAL));
            return false;
        }
        let expires = trial.expires(now, wall, update);
        let placed: Vec<Placed<'_>> = Placed::all(app, update, &mesh.placed).collect();
        let before = self.own(declared, wall);
        let mut verdict = before.clone();
        for Placed { name, nodes, is_added } in &placed {
            let Some(place) = nodes.iter().position(|node| *node == self.me) else { continue };
            let is_proven = |node: &NodeId| self.is_proven(*node, &app.name, &update.id, name);
            let may_begin = *is_added || place < wave(nodes, is_proven, update);
            if may_begin && trial.granted.insert((*name).clone()) && !is_added {
                out.push(Output::Changed(app.name.clone()));
            }
            if !trial.granted.contains(*name) && !verdict.healthy.contains(*name) {
                continue;
            }
            let health = (mesh.health)(&ComponentId::new(app.name.clone(), (*name).clone()));
            match trial.judge(now, name, &health, &update.policy) {
                Ok(at) if at <= now => _ = verdict.healthy.insert((*name).clone()),
                Ok(at) => self.wake(at),
                Err(why) => {
                    let why = format!("{name} on {}: {why}", self.me.short());
                    verdict.failure = Some(UpdateFailure::new(wall, self.me, &why));
                }
            }
        }
        let has_part = placed.iter().any(|one| one.nodes.contains(&self.me));
        let is_proven = |node: &NodeId, name: &LocalName| match *node == self.me {
            true => verdict.healthy.contains(name),
            false => self.is_proven(*node, &app.name, &update.id, name),
        };
        let open = placed.iter().find_map(|one| {
            let lacking = one.nodes.iter().find(|node| !is_proven(node, one.name));
            lacking.map(|node| (one.name, *node))
        });
        match open {
            _ if !has_part || verdict.failure.is_some() => {}
            None => verdict.is_done = true,
            Some(_) if update.is_paused => {}
            Some((name, node)) if expires <= now => {
                let (node, time) = (node.short(), update.policy.time());
                let why = format!("{name} was not healthy on {node} within {time:?}");
                verdict.failure = Some(UpdateFailure::new(wall, self.me, &why));
            }
            Some(_) => self.wake(expires),
        }
        if verdict == before {
            return false;
        }
        verdict.at = wall;
        self.say(&app.name, verdict);
        let outcome = self.outcome(&app.name, update);
        self.end(wall, declared, trial, outcome, out);
        true
    }

    /// An update has ended, if it has. Who had a part in it says so as well: the end is not to be lost with one node.
    fn end(
        &mut self,
        wall: UnixMillis,
        declared: Declared<'_>,
        trial: &mut Trial,
        outcome: Outcome,
        out: &mut Vec<Output>,
    ) -> bool {
        let name = &declared.app.name;
        let before = self.own(declared, wall);
        let mut verdict = before.clone();
        let had_part = !trial.granted.is_empty() || !before.healthy.is_empty();
        match &outcome {
            Outcome::UnderWay => return false,
            Outcome::Done => verdict.is_done |= had_part,
            Outcome::WentBack(failure) | Outcome::Stopped(failure) if had_part => {
                verdict.failure.get_or_insert_with(|| failure.clone());
            }
            Outcome::WentBack(_) | Outcome::Stopped(_) => {}
        }
        if trial.ended.as_ref() != Some(&outcome) {
            out.push(Output::Changed(name.clone()));
            // Of what had ended before this node started, the log had its line then.
            if trial.is_watched || trial.ended.is_some() {
                out.push(Output::Ended { app: name.clone(), outcome: outcome.clone() });
            }
            trial.ended = Some(outcome);
        }
        if verdict == before {
            return false;
        }
        verdict.at = wall;
        self.say(name, verdict);
        true
    }

    /// What this node says of an update so far.
    fn own(&self, Declared { app, update }: Declared<'_>, wall: UnixMillis) -> UpdateVerdict {
        let known = self.verdicts.get(&self.me).and_then(|own| own.apps.get(&app.name));
        known.filter(|known| known.update == update.id).cloned().unwrap_or_else(|| UpdateVerdict {
            update: update.id.clone(),
            at: wall,
            healthy: Default::default(),
            is_done: false,
            failure: None,
        })
    }

    fn say(&mut self, app: &AppName, verdict: UpdateVerdict) {
        self.verdicts.entry(self.me).or_default().apps.insert(app.clone(), verdict);
    }

    /// Whether a component has proven itself on a node, by what that says.
    pub fn is_proven(&self, node: NodeId, app: &AppName, id: &str, name: &LocalName) -> bool {
        let verdict = self.verdicts.get(&node).and_then(|report| report.apps.get(app));
        verdict.is_some_and(|verdict| verdict.update == id && verdict.healthy.contains(name))
    }

    fn wake(&mut self, at: Time) {
        self.wakes = self.wakes.min(at);
    }
}
