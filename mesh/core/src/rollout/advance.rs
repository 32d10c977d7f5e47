//! One step of one update on one node: taking turns, judging the new version, and recording the verdict.

use wattle_contracts::id::{AppName, ComponentId, LocalName, NodeId};
use wattle_contracts::record::{ComponentSpec, UpdateFailure, UpdateVerdict};
use wattle_contracts::trust::UnixMillis;
use wattle_contracts::wire::reasons::Reason;

use super::pilots::{absent, confined};
use super::site::SiteTrial;
use super::trial::{FinalProbe, Placed, Trial, wave};
use super::{
    CHECK_INTERVAL, Declared, Health, Outcome, Output, Rollouts, Surroundings, is_idle,
    needs_trial, on_trial,
};
use crate::desired_state::artifacts_of;
use crate::sites::confine;
use crate::time::Time;

impl Rollouts {
    /// Takes the next step of one update, and returns whether this node's verdict has changed.
    pub(super) fn advance<P, H>(
        &mut self,
        (now, wall): (Time, UnixMillis),
        declared: Declared<'_>,
        trial: &mut Trial,
        mesh: &Surroundings<'_, P, H>,
        out: &mut Vec<Output>,
    ) -> bool
    where
        P: Fn(&ComponentId, &ComponentSpec) -> Vec<NodeId>,
        H: Fn(&ComponentId) -> Health,
    {
        let Declared { app, update, site } = declared;
        let mut verdict = self.own(declared);
        let in_force = |trial: &Trial| {
            (trial.granted.len(), trial.held.len(), trial.final_probe.clone(), trial.is_bystander)
        };
        let before = in_force(trial);
        let was_done = verdict.is_done;
        let mut has_news = false;
        verdict.is_receiving = false;
        if let Some(work) = mesh.work {
            self.observe((now, wall), declared, trial, work, &mut verdict);
        }
        self.judge_handlers((now, wall), declared, trial, &mut verdict);
        if verdict.probation.returns > 0 || verdict.failure.is_some() {
            has_news = self.record(&app.name, &verdict, wall);
        }

        if self.outcome(&app.name, update) == Outcome::UnderWay {
            verdict.is_receiving = artifacts_of(app).any(mesh.is_arriving);
            // Any node counts, since one node of a cell fetches a file for the others.
            let is_awaited = self.verdicts.on(&app.name, &update.id).any(|(node, one)| {
                one.is_receiving && node != self.me && (mesh.labels)(node).is_some()
            });
            trial.note_arrival(now, verdict.is_receiving || is_awaited);
            trial.is_watched = true;
            if mesh.has_joined || (site.is_some() && !needs_trial(app, update)) {
                self.take_part((now, wall), declared, trial, mesh, &mut verdict);
                has_news |= self.record(&app.name, &verdict, wall);
            } else {
                self.wake(now.plus(CHECK_INTERVAL));
            }
        }
        let mut outcome = self.outcome(&app.name, update);
        if outcome == Outcome::Done {
            self.catch_up((now, wall), declared, trial, mesh, &mut verdict);
            if site.is_some() && verdict.failure.is_some() {
                has_news |= self.record(&app.name, &verdict, wall);
                outcome = self.outcome(&app.name, update);
            }
        }
        if let Some(site) = &mut verdict.site {
            site.obstacle = trial.obstacles.values().next().filter(|_| outcome.is_mixed()).cloned();
        }
        trial.held.retain(|name| !verdict.healthy.contains(name));
        verdict.held.clone_from(&trial.held);
        if in_force(trial) != before {
            out.push(Output::Changed(app.name.clone()));
        }
        end(&app.name, trial, outcome, &mut verdict, out);
        if verdict.is_done && !was_done {
            verdict.probation.since = Some(wall);
        }
        self.record(&app.name, &verdict, wall) || has_news
    }

    /// Starts the components whose turn it is, judges them, and decides whether the update is over.
    fn take_part<P, H>(
        &mut self,
        (now, wall): (Time, UnixMillis),
        declared: Declared<'_>,
        trial: &mut Trial,
        mesh: &Surroundings<'_, P, H>,
        verdict: &mut UpdateVerdict,
    ) where
        P: Fn(&ComponentId, &ComponentSpec) -> Vec<NodeId>,
        H: Fn(&ComponentId) -> Health,
    {
        let (Declared { app, update, site }, me) = (declared, self.me);
        let in_unit = |id: &ComponentId, spec: &ComponentSpec| placed_in(site, mesh, id, spec);
        let mut placed: Vec<Placed<'_>> = Placed::all(app, update, in_unit).collect();
        let is_placed_here = placed.iter().any(|one| one.nodes.contains(&me));
        let within = self.confinement(app, update);
        if let Some(within) = within {
            placed = confined(app, update, within, &mesh.placed);
        }
        if let Some(site) = &mut verdict.site {
            // A site need not have nodes for every component. Those that return later catch up.
            placed.retain(|one| !one.nodes.is_empty());
            site.is_idle = placed.is_empty();
        }
        for one in &placed {
            let name = one.name;
            if self.has_turn(declared, one) {
                trial.granted.insert(name.clone());
            }
            if !trial.granted.contains(name) && !verdict.healthy.contains(name) {
                continue;
            }
            let health = health(declared, name, trial, mesh, verdict);
            self.judge((now, wall), declared, trial, (name, health), verdict);
        }
        let has_part = placed.iter().any(|one| one.nodes.contains(&me));
        trial.is_bystander =
            !is_placed_here && trial.granted.is_empty() && verdict.healthy.is_empty();
        // Only an operator ends a pause, also if every replica that is left has the new version.
        if !has_part || verdict.failure.is_some() || update.is_paused {
            return;
        }
        let is_proven = |node: NodeId, name: &LocalName| {
            self.is_proven(node, &app.name, &update.id, name)
                || (node == me && verdict.healthy.contains(name))
        };
        let mut open = placed.iter().find_map(|one| {
            let lacking = one.nodes.iter().find(|node| !is_proven(**node, one.name));
            lacking.map(|node| (one.name, *node))
        });
        if site.is_some_and(SiteTrial::is_first) {
            // With nothing to roll back to there is no deadline, and one node that fails does not hold up the others.
            let runs = |one: &Placed<'_>| one.nodes.iter().any(|node| is_proven(*node, one.name));
            verdict.is_done = placed.iter().all(runs);
            return;
        }
        let is_obstructed = |node: &NodeId| {
            let verdict = self.verdicts.get(*node, &app.name).filter(|one| one.update == update.id);
            verdict.and_then(|one| one.site.as_ref()).is_some_and(|site| site.obstacle.is_some())
        };
        if placed.iter().flat_map(|one| &one.nodes).any(is_obstructed) {
            trial.suspend_deadline();
        }
        if let Some(within) = within.filter(|_| open.is_none()) {
            verdict.is_piloted |=
                update.only.is_empty() && absent(app, update, within, &mesh.placed) == 0;
            if verdict.is_piloted && update.only.is_empty() {
                self.wake(now.plus(CHECK_INTERVAL));
            }
            return trial.suspend_deadline();
        }
        if open.is_none() {
            // Unreachable is not done. The site gets its time when it is back.
            if placed.iter().any(|one| one.nodes.is_empty()) {
                return trial.suspend_deadline();
            }
            open = final_prober(declared, &placed);
            if let Some((name, _)) = open.filter(|(_, node)| *node == me) {
                match trial.final_probe {
                    FinalProbe::Passed => open = None,
                    _ => trial.final_probe = FinalProbe::Due(name.clone()),
                }
            }
        }
        let expires = trial.expires(now, wall, update);
        match open {
            None => verdict.is_done = true,
            Some((name, node)) if expires <= now => {
                let (node, time) = (node.short(), update.policy.time());
                let why = format!("{name} was not healthy on {node} within {time:?}");
                verdict.failure = Some(UpdateFailure::new(wall, me, &why));
            }
            Some(_) => self.wake(expires),
        }
    }

    /// Judges the new version of a component by its health on this node.
    fn judge(
        &mut self,
        (now, wall): (Time, UnixMillis),
        Declared { update, site, .. }: Declared<'_>,
        trial: &mut Trial,
        (name, health): (&LocalName, Health),
        verdict: &mut UpdateVerdict,
    ) {
        let is_running = matches!(health, Health::Running { .. });
        if is_running {
            self.wake(now.plus(CHECK_INTERVAL));
        }
        // Without a limit of the app's own, the default one covers only the calls that can't be compared.
        let is_compared = trial.judging.is_compared
            && update.policy.max_errors_percent.is_none()
            && update.previous.components.contains_key(name);
        let health = match (health, &trial.judging.comparison) {
            (Health::Running { .. }, Some(comparison)) if is_compared => {
                let added = comparison.of_added_handlers();
                Health::Running { calls: added.calls(), failures: added.failures }
            }
            (health, _) => health,
        };
        let why = match trial.judge(now, name, &health, &update.policy) {
            Ok(at) => {
                let at = if is_running { at.max(trial.judging.undecided_until) } else { at };
                if is_running {
                    trial.obstacles.remove(name);
                }
                if at <= now {
                    verdict.healthy.insert(name.clone());
                } else {
                    self.wake(at);
                }
                return;
            }
            Err(why) => format!("{name} on {}: {why}", self.me.short()),
        };
        let is_down = !is_running && site.is_some_and(|site| site.is_previous_stopped);
        let why = if is_down { Reason::AfterRestore.with(why) } else { why };
        let failure = UpdateFailure::new(wall, self.me, &why);
        // A line that drops after the record has arrived says nothing about the version.
        if site.is_some_and(|site| site.is_first() || matches!(health, Health::Unfetched(_))) {
            // The counts of failed calls change every second, and each change would be a record.
            if !is_running || !trial.obstacles.contains_key(name) {
                trial.obstacles.insert(name.clone(), failure.why);
            }
            trial.forgive(name);
        } else if matches!(health, Health::Unfetched(_)) && trial.has_seen_arrival() {
            // The transfer may resume until the deadline.
            trial.forgive(name);
        } else {
            verdict.failure = Some(failure);
        }
    }

    /// Whether this node may take the new version of a component now.
    fn has_turn(&self, Declared { app, update, .. }: Declared<'_>, placed: &Placed<'_>) -> bool {
        let Placed { name, nodes, skips_waves } = placed;
        let place = nodes.iter().position(|node| *node == self.me);
        if *skips_waves {
            return place.is_some();
        }
        if update.is_paused {
            if let Some(canaries) = update.canaries.get(*name) {
                return canaries.contains(&self.me);
            }
            // The record names none if no node was reachable, or if version 0.2 wrote it.
            if self.proven_on(&app.name, update, name).next().is_some() {
                return false;
            }
        }
        let is_proven = |node: &NodeId| self.is_proven(*node, &app.name, &update.id, name);
        place.is_some_and(|place| place < wave(nodes, is_proven, update))
    }

    /// Follows the probes of a node that takes a finished update. A failure here is this node's alone, unless it
    /// ran the earlier version at a site: then the site rolls back.
    fn catch_up<P, H>(
        &mut self,
        (now, wall): (Time, UnixMillis),
        declared: Declared<'_>,
        trial: &mut Trial,
        mesh: &Surroundings<'_, P, H>,
        verdict: &mut UpdateVerdict,
    ) where
        P: Fn(&ComponentId, &ComponentSpec) -> Vec<NodeId>,
        H: Fn(&ComponentId) -> Health,
    {
        let Declared { app, update, site } = declared;
        for (name, spec) in on_trial(app, update) {
            if verdict.healthy.contains(name) {
                continue;
            }
            let health = health(declared, name, trial, mesh, verdict);
            let id = ComponentId::new(app.name.clone(), name.clone());
            if trial.held.contains(name) && !placed_in(site, mesh, &id, spec).contains(&self.me) {
                trial.held.remove(name);
            }
            if trial.passed.contains(name) && !(site.is_some() && trial.held.contains(name)) {
                verdict.healthy.insert(name.clone());
            } else if trial.held.contains(name) {
                self.wake(now.plus(CHECK_INTERVAL));
                if site.is_some() && mesh.has_joined {
                    self.judge((now, wall), declared, trial, (name, health), verdict);
                }
            }
        }
    }

    /// Adopts `verdict` as this node's, and returns whether it differs from the last one.
    fn record(&mut self, app: &AppName, verdict: &UpdateVerdict, wall: UnixMillis) -> bool {
        let known = self.verdicts.get(self.me, app);
        let empty = UpdateVerdict::new(verdict.update.clone());
        let last = known.filter(|known| known.update == verdict.update).unwrap_or(&empty);
        if *last == (UpdateVerdict { at: last.at, ..verdict.clone() }) {
            return false;
        }
        // The time orders this node's verdicts, so it advances even if the clock is set back.
        let at = known.map_or(wall, |known| wall.max(UnixMillis(known.at.0.saturating_add(1))));
        self.verdicts.set(self.me, app, Some(UpdateVerdict { at, ..verdict.clone() }), None);
        true
    }
}

/// The nodes on which a component is to run: those of this node's unit, if the app has sites.
pub(super) fn placed_in<P: Fn(&ComponentId, &ComponentSpec) -> Vec<NodeId>, H>(
    site: Option<&SiteTrial>,
    mesh: &Surroundings<'_, P, H>,
    id: &ComponentId,
    spec: &ComponentSpec,
) -> Vec<NodeId> {
    let Some(site) = site else { return (mesh.placed)(id, spec) };
    let mut spec = spec.clone();
    confine(&mut spec.on, spec.per.as_deref(), &site.labels);
    let is_in_unit =
        |node: &NodeId| (mesh.labels)(*node).is_some_and(|labels| site.includes(labels));
    let mut nodes = (mesh.placed)(id, &spec);
    nodes.retain(is_in_unit);

    if nodes.is_empty() && site.tries_shared() && spec.max_replicas() > 0 {
        let anywhere = ComponentSpec { replicas: ComponentSpec::ALL_REPLICAS, range: None, ..spec };
        nodes.extend((mesh.placed)(id, &anywhere).into_iter().find(is_in_unit));
    }
    nodes
}

/// The health of a component's new version here. Notes in `verdict` whether that version is rejected.
fn health<P, H: Fn(&ComponentId) -> Health>(
    Declared { app, .. }: Declared<'_>,
    name: &LocalName,
    trial: &Trial,
    mesh: &Surroundings<'_, P, H>,
    verdict: &mut UpdateVerdict,
) -> Health {
    let health = (mesh.health)(&ComponentId::new(app.name.clone(), name.clone()));
    if trial.passed.contains(name) || verdict.healthy.contains(name) {
        if !verdict.rejected.is_empty()
            && let Some(version) = app.component_version(name)
        {
            verdict.rejected.remove(&version);
        }
        return health;
    }
    if let Health::Failing(_) | Health::Unfetched(_) = health {
        verdict.rejected.extend(app.component_version(name));
        return health;
    }
    Health::Starting
}

/// The component and the node that make the [`FinalProbe`], if the update needs one.
fn final_prober<'a>(
    Declared { app, update, .. }: Declared<'_>,
    placed: &[Placed<'a>],
) -> Option<(&'a LocalName, NodeId)> {
    let route = update.policy.probed(&app.http).filter(|_| placed.len() > 1)?;
    let probed = placed.iter().find(|one| *one.name == route.component)?;
    Some((probed.name, *probed.nodes.first()?))
}

/// Reports the end of an update. Every node that had a part repeats it in its verdict, so that it
/// is not lost with one node.
fn end(
    app: &AppName,
    trial: &mut Trial,
    outcome: Outcome,
    verdict: &mut UpdateVerdict,
    out: &mut Vec<Output>,
) {
    let had_part = match verdict.site {
        Some(_) => !is_idle(verdict),
        None => !trial.granted.is_empty() || !verdict.healthy.is_empty(),
    };
    match &outcome {
        Outcome::UnderWay if trial.ended.as_ref().and_then(Outcome::failure).is_none() => return,
        Outcome::UnderWay => {}
        Outcome::Done => verdict.is_done |= had_part,
        Outcome::WentBack(failure) | Outcome::Stopped(failure) if had_part => {
            verdict.failure.take_if(|own| own.doubt.is_some() && failure.doubt.is_none());
            verdict.failure.get_or_insert_with(|| failure.clone());
        }
        Outcome::WentBack(_) | Outcome::Stopped(_) => {}
    }
    if trial.ended.as_ref() == Some(&outcome) {
        return;
    }
    if let Outcome::WentBack(_) = outcome {
        // If the failure turns out to be late, the new version is probed again.
        trial.passed.clear();
    }
    out.push(Output::Changed(app.clone()));
    // An end from before this node started was logged then.
    if trial.is_watched || trial.ended.is_some() {
        out.push(Output::Ended { app: app.clone(), outcome: outcome.clone() });
    }
    trial.ended = Some(outcome);
}
