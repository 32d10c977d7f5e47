//! Makes true on this node what the records and the placement say: what belongs here runs here,
//! and nothing else does.

mod load;
mod probe;
mod runs;
mod start;
mod values;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::{AbortHandle, JoinError, JoinSet};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use wattle_contracts::audit::AuditEvent;
use wattle_contracts::id::ComponentId;
use wattle_contracts::record::ComponentSpec;
use wattle_mesh_core::desired_state::{DesiredState, Target};
use wattle_mesh_core::placement::{Assignment, Assignments, ReplicaState};
use wattle_mesh_net::{Declaration, Mesh, Runs};
use wattle_node_api::Status;

use self::load::{LOAD_CHECK_INTERVAL, LoadReporter, MEASURE_INTERVAL};
use self::runs::runs;
use self::start::{Start, Started, Starter, Wanted};
pub(crate) use self::values::follow_values;
use crate::calls::{Node, homes};
use crate::pace::Pace;

/// What failed for the first time is tried again after so long: an artifact may be on its way.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(500);
/// What failed again waits longer.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// How often artifacts that no app needs are looked for, and how long each is kept all the same.
const PRUNE_INTERVAL: Duration = Duration::from_secs(3600);

/// Keeps this node at its share until `stop`.
pub(crate) async fn run(node: Arc<Node>, mesh: Mesh, stop: CancellationToken) {
    let mut view = mesh.watch_view();
    let mut load = tokio::time::interval(LOAD_CHECK_INTERVAL);
    load.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut prune = tokio::time::interval(PRUNE_INTERVAL);
    let mut measure = tokio::time::interval(MEASURE_INTERVAL);
    measure.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut share = Share::new();
    let mut reporter = LoadReporter::default();
    let mut pace = Pace::new();
    loop {
        let settle = || {
            while let Some(started) = share.starts.try_join_next() {
                share.started(&node, &mesh, started);
            }
            share.settle(&node, &mesh, &reporter);
        };
        pace.look(settle).await;
        let scales = share.assignments.scaling().numbers().next().is_some();
        let look_at =
            share.assignments.next_update(node.now()).map(|at| node.started() + at.elapsed());
        let ended_at =
            (!node.running().ending().is_empty()).then(|| Instant::now() + LOAD_CHECK_INTERVAL);
        let retry_at = share.retry_at().into_iter().chain(look_at).chain(ended_at).min();
        let retry = async {
            match retry_at {
                Some(at) => tokio::time::sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        tokio::pin!(retry);
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                changed = view.changed() => if changed.is_err() { return } else { break },
                () = node.woken() => break,
                () = &mut retry => break,
                Some(started) = share.starts.join_next() => {
                    share.started(&node, &mesh, started);
                    break;
                }
                _ = load.tick() => reporter.say(&node, &mesh),
                _ = measure.tick(), if scales => reporter.measure(&node),
                _ = prune.tick() => {
                    let node = Arc::clone(&node);
                    tokio::task::spawn_blocking(move || node.prune_artifacts(PRUNE_INTERVAL));
                }
            }
        }
    }
}

/// Keeps this node's table of apps at what is declared, until `stop`. Apart from the scheduler,
/// which may be fetching and compiling for a while: calls must not wait for that.
pub(crate) async fn follow_records(node: Arc<Node>, mesh: Mesh, stop: CancellationToken) {
    let mut records = mesh.watch_records();
    loop {
        let begun = Instant::now();
        records.mark_unchanged();
        node.refresh_desired_state(&mesh);
        node.wake_scheduler();
        // The table takes longer the more there is, and thousands of records may come one after the other: most of the
        // time is for other things.
        tokio::time::sleep(begun.elapsed() * 4).await;
        tokio::select! {
            () = stop.cancelled() => return,
            changed = records.changed() => if changed.is_err() { return },
        }
    }
}

/// What the scheduler remembers between two looks.
struct Share {
    assignments: Assignments,
    /// What is being started, as it is declared, by tasks of their own.
    starts: JoinSet<Start>,
    starting: BTreeMap<ComponentId, (Wanted, AbortHandle)>,
    /// The starts of previous versions in the place of new ones that fail.
    fallbacks: BTreeMap<ComponentId, (ComponentSpec, AbortHandle)>,
    starter: Arc<Starter>,
    /// What could not be started, as it was declared then, and when it is tried again. The mesh
    /// may change every second; a component that fails is not to be fetched as often.
    failed: BTreeMap<ComponentId, (Wanted, Instant)>,
    /// What the others were told last.
    said: Option<Runs>,
    /// When that is to be tried again, if it did not go out.
    say_again: Option<Instant>,
}

impl Share {
    fn new() -> Self {
        Self {
            assignments: Assignments::default(),
            starts: JoinSet::new(),
            starting: BTreeMap::new(),
            fallbacks: BTreeMap::new(),
            starter: Arc::new(Starter::new()),
            failed: BTreeMap::new(),
            said: None,
            say_again: None,
        }
    }

    /// When there is something to be tried again.
    fn retry_at(&self) -> Option<Instant> {
        // What is being tried is looked at again when that has ended.
        let waiting = self.failed.iter().filter(|(id, _)| !self.starting.contains_key(id));
        waiting.map(|(_, (_, at))| *at).chain(self.say_again).min()
    }

    /// Brings this node to its share, as far as that needs no waiting: what is to run is being started.
    fn settle(&mut self, node: &Arc<Node>, mesh: &Mesh, load: &LoadReporter) {
        let desired = node.desired();
        let assignments = self.assignments(node, mesh, &desired, load);
        for gone in node.running().retain(&assignments) {
            tracing::info!(component = %gone, "stopped");
            node.audit().note(AuditEvent::ComponentStopped { component: gone });
        }
        node.call_executor().retain(|id| desired.target(id).is_ok());
        self.failed.retain(|id, _| assignments.get(id) == Some(&Assignment::Run));
        self.starting.retain(|id, (_, task)| {
            let stays = assignments.get(id) == Some(&Assignment::Run);
            if !stays {
                task.abort();
            }
            stays
        });
        self.fallbacks.retain(|id, (spec, task)| {
            let stays = assignments.get(id) == Some(&Assignment::Run)
                && desired.fallback(id) == Some(&*spec);
            if !stays {
                task.abort();
            }
            stays
        });
        for (id, _) in
            assignments.into_iter().filter(|(_, assignment)| *assignment == Assignment::Run)
        {
            if let Some(wanted) = Wanted::of(&desired, &id) {
                self.ensure(node, mesh, &desired, id.clone(), wanted);
                self.ensure_fallback(node, mesh, &desired, id);
            }
        }
        self.say(mesh, runs(node, &desired));
    }

    /// This node's assignments, by what the others report.
    fn assignments(
        &mut self,
        node: &Node,
        mesh: &Mesh,
        desired: &DesiredState,
        load: &LoadReporter,
    ) -> BTreeMap<ComponentId, Assignment> {
        let view = mesh.view();
        node.update_departures(&view);
        node.end_abandoned_transactions(&view);
        let mut declared: BTreeMap<ComponentId, Declaration> = BTreeMap::new();
        let mut current: BTreeMap<ComponentId, bool> = BTreeMap::new();
        for app in desired.apps() {
            for (name, spec) in &app.components {
                let id = ComponentId::new(app.name.clone(), name.clone());
                declared
                    .extend(desired.declaration(&id).map(|declaration| (id.clone(), declaration)));
                current.insert(id.clone(), node.running().is_current(&id, spec));
            }
        }
        let state = |id: &ComponentId, of| {
            if of == node.id() {
                let runs = current.get(id).copied().unwrap_or_default();
                return if runs { ReplicaState::Running } else { ReplicaState::Pending };
            }
            let (Some(said), Some(now)) = (view.node(of), declared.get(id)) else {
                return ReplicaState::Pending;
            };
            let failure = said.runs.failing.get(id).map(|failure| &failure.declaration);
            let runs = said.runs.components.get(id);
            match (runs.is_some_and(|runs| desired.accepts(id, runs)), failure == Some(now)) {
                (true, _) => ReplicaState::Running,
                (false, true) => ReplicaState::Failed,
                (false, false) => ReplicaState::Pending,
            }
        };
        let (now, homes) = (node.now(), homes(&view));
        let report = |id: &ComponentId, of| load.report(node, &view, id, of);
        self.assignments.handle_load(now, desired.apps(), &homes, report);
        let numbers = self.assignments.scaling().numbers();
        node.replicas().set(numbers.map(|(id, number)| (id.clone(), number)).collect());
        let mut assignments =
            self.assignments.update(now, node.id(), desired.apps(), &homes, state);
        let may_run = |id: &ComponentId| matches!(desired.target(id), Ok(Target::Component(spec)) if node.carries(&spec.on));
        let pinned = desired.updates().flat_map(|update| update.pinned()).filter(may_run);
        assignments.extend(pinned.map(|id| (id, Assignment::Run)));
        assignments
    }

    /// Starts a component, unless it runs already or failed a moment ago.
    fn ensure(
        &mut self,
        node: &Arc<Node>,
        mesh: &Mesh,
        desired: &DesiredState,
        id: ComponentId,
        wanted: Wanted,
    ) {
        if let Err(why) = node.may_run_as(desired, &id, &wanted.spec) {
            let why = why.to_string();
            // Nothing to be tried again before a record changes.
            self.failed.remove(&id);
            if let Some((_, task)) = self.starting.remove(&id) {
                task.abort();
            }
            if desired.is_pending(&id) && node.running().actor(&id).is_some() {
                // The previous version keeps serving.
                self.failed.insert(id.clone(), (wanted, Instant::now() + RETRY_DELAY));
                node.running().set_status(id, Status::Failed(why));
            } else {
                node.forbid(&id, &wanted.spec, &why);
            }
            node.updates().wake();
            return;
        }
        if self.starting.get(&id).is_some_and(|(starting, _)| *starting == wanted) {
            return;
        }
        // It is being started as it is no more declared.
        let given_up = self.starting.remove(&id).inspect(|(_, task)| task.abort()).is_some();
        let is_current = node.running().is_current(&id, &wanted.spec) && wanted.update().is_none();
        if is_current && !node.values().are_replaced(&id) {
            // Perhaps a declaration that failed, or was being started, was removed: nothing is left
            // to be tried.
            if self.failed.remove(&id).is_some() || given_up {
                node.running().set_status(id, Status::Running);
            }
            return;
        }
        let waits = |(failed, at): &(Wanted, Instant)| *failed == wanted && Instant::now() < *at;
        if self.failed.get(&id).is_some_and(waits) {
            return;
        }
        node.running().set_status(id.clone(), Status::Starting);
        let task = self.starts.spawn(self.starter.start(node, mesh, id.clone(), wanted.clone()));
        self.starting.insert(id, (wanted, task));
    }

    /// Starts the previous version of a component whose new version fails while nothing serves: it slept, or the node restarted.
    fn ensure_fallback(
        &mut self,
        node: &Arc<Node>,
        mesh: &Mesh,
        desired: &DesiredState,
        id: ComponentId,
    ) {
        let Some(spec) = desired.fallback(&id) else { return };
        let is_needed = matches!(node.running().status(&id), Some(Status::Failed(_)))
            && node.running().actor(&id).is_none()
            && self.fallbacks.get(&id).is_none_or(|(_, task)| task.is_finished());
        if is_needed && node.carries(&spec.on) && node.may_run_as(desired, &id, spec).is_ok() {
            let start = self.starter.start_fallback(node, mesh, id.clone(), spec.clone());
            self.fallbacks.insert(id, (spec.clone(), self.starts.spawn(start)));
        }
    }

    /// Puts a started component into service, or notes why it failed.
    fn started(&mut self, node: &Arc<Node>, mesh: &Mesh, started: Result<Start, JoinError>) {
        let (id, wanted, outcome) = match started {
            Ok(Start::Declared { id, wanted, outcome }) => (id, wanted, outcome),
            Ok(Start::Fallback { id, spec, started }) => {
                return fall_back(node, &id, spec, started);
            }
            Err(error) if error.is_cancelled() => return,
            Err(error) => {
                let mut starting = self.starting.iter();
                let faulty = starting.find(|(_, (_, task))| task.id() == error.id());
                let Some((id, (wanted, _))) = faulty else { return };
                (id.clone(), wanted.clone(), Err(format!("this node has a fault: {error}")))
            }
        };
        // Ignore the result of a superseded start.
        if self.starting.get(&id).is_none_or(|(starting, _)| *starting != wanted) {
            return;
        }
        self.starting.remove(&id);
        if Wanted::of(&node.desired(), &id).as_ref() != Some(&wanted) {
            // Makes the next check correct the status.
            self.failed.insert(id, (wanted, Instant::now()));
            return;
        }
        match outcome {
            Ok(started) => {
                self.failed.remove(&id);
                if let Some(update) = wanted.update() {
                    node.updates().with(|rollouts| rollouts.handle_passed(&id, update));
                    node.reconsider_desired_state(mesh);
                }
                started.serve(node, &id, wanted.spec);
            }
            Err(why) => {
                tracing::warn!(component = %id, why, "can't start; trying again");
                node.audit().note(AuditEvent::ComponentFailed {
                    component: id.clone(),
                    digest: wanted.spec.digest,
                    why: why.clone(),
                });
                node.running().set_status(id.clone(), Status::Failed(why));
                // Soon at first, since what is missing may be on its way; then less often.
                let again = match self.failed.get(&id) {
                    Some((failed, _)) if *failed == wanted => RETRY_DELAY,
                    _ => FIRST_RETRY_DELAY,
                };
                self.failed.insert(id, (wanted, Instant::now() + again));
            }
        }
        node.updates().wake();
    }

    fn say(&mut self, mesh: &Mesh, runs: Runs) {
        if self.said.as_ref() == Some(&runs) {
            self.say_again = None;
            return;
        }
        self.say_again = match mesh.say_runs(&runs) {
            Ok(()) => {
                self.said = Some(runs);
                None
            }
            Err(error) => {
                tracing::warn!(%error, "can't tell the others what runs here; trying again");
                Some(Instant::now() + FIRST_RETRY_DELAY)
            }
        };
    }
}

/// Puts the previous version of a component into service, if it is still needed. The status stays that of the new version.
fn fall_back(node: &Node, id: &ComponentId, spec: ComponentSpec, started: Started) {
    let is_needed =
        node.running().actor(id).is_none() && node.desired().fallback(id) == Some(&spec);
    if let Some(status) = node.running().status(id).filter(|_| is_needed) {
        started.serve(node, id, spec);
        node.running().set_status(id.clone(), status);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apps::fixture;

    #[tokio::test]
    async fn what_is_being_tried_again_is_not_waited_for_by_looking_all_the_time() {
        let spec = Wanted { spec: fixture::component(), check: None };
        let (web, basket): (ComponentId, ComponentId) =
            ("shop/web".parse().unwrap(), "shop/basket".parse().unwrap());
        let (now, later) = (Instant::now(), Instant::now() + RETRY_DELAY);
        let mut share = Share::new();
        share.failed.insert(web.clone(), (spec.clone(), now));
        share.failed.insert(basket, (spec.clone(), later));
        assert_eq!(share.retry_at(), Some(now));
        let task = share.starts.spawn(std::future::pending());
        share.starting.insert(web, (spec, task));
        assert_eq!(share.retry_at(), Some(later));
    }
}
