//! Drives the reconciler (`wattle_mesh_core::reconciler`): runs its starts as tasks, and applies its other actions to the
//! running components.

mod probe;
mod start;
mod statements;
mod values;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::{AbortHandle, JoinError, JoinSet};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use wattle_contracts::audit::AuditEvent;
use wattle_contracts::id::ComponentId;
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::reconciler::{
    LOAD_CHECK_INTERVAL, LoadReporter, MEASURE_INTERVAL, ReconcileAction, ReconcileInputs,
    Reconciler, ReplicaStatus, StartOutcome,
};
use wattle_mesh_net::Mesh;
use wattle_node_api::Status;

use self::start::{Start, Started, Starter};
pub(crate) use self::values::follow_values;
use crate::calls::Node;
use crate::pace::Pace;

/// How often artifacts that no app needs are looked for, and how long each is kept all the same.
const PRUNE_INTERVAL: Duration = Duration::from_secs(3600);

/// Reconciles this node's replicas with the desired state until `stop`.
pub(crate) async fn run(node: Arc<Node>, mesh: Mesh, stop: CancellationToken) {
    let mut view = mesh.watch_view();
    let mut load = tokio::time::interval(LOAD_CHECK_INTERVAL);
    load.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut prune = tokio::time::interval(PRUNE_INTERVAL);
    let mut measure = tokio::time::interval(MEASURE_INTERVAL);
    measure.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut scheduler = Scheduler::new(Arc::clone(&node), mesh);
    let mut pace = Pace::new();
    loop {
        pace.look(|| scheduler.reconcile()).await;
        let scales = scheduler.reconciler.scaling().numbers().next().is_some();
        let due = scheduler.reconciler.next_deadline(node.now());
        let ended_at =
            (!node.running().ending().is_empty()).then(|| Instant::now() + LOAD_CHECK_INTERVAL);
        let retry_at =
            due.map(|at| node.started() + at.elapsed()).into_iter().chain(ended_at).min();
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
                Some(started) = scheduler.tasks.join_next() => {
                    scheduler.started(started);
                    break;
                }
                _ = load.tick() => scheduler.announce_load(),
                _ = measure.tick(), if scales => scheduler.measure_load(),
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

/// The reconciler of this node, and the tasks that run its starts.
struct Scheduler {
    node: Arc<Node>,
    mesh: Mesh,
    reconciler: Reconciler,
    load: LoadReporter,
    starter: Arc<Starter>,
    tasks: JoinSet<Start>,
    /// The latest task of each component that starts its current declaration.
    starts: BTreeMap<ComponentId, AbortHandle>,
    /// The latest task of each component that starts its previous version.
    fallbacks: BTreeMap<ComponentId, AbortHandle>,
}

impl Scheduler {
    fn new(node: Arc<Node>, mesh: Mesh) -> Self {
        Self {
            node,
            mesh,
            reconciler: Reconciler::default(),
            load: LoadReporter::default(),
            starter: Arc::new(Starter::new()),
            tasks: JoinSet::new(),
            starts: BTreeMap::new(),
            fallbacks: BTreeMap::new(),
        }
    }

    /// Runs one reconciliation. It does not wait for the starts that it begins.
    fn reconcile(&mut self) {
        while let Some(started) = self.tasks.try_join_next() {
            self.started(started);
        }
        let desired = self.node.desired();
        let actions = self.decide(&desired);
        self.node.call_executor().retain(|id| desired.target(id).is_ok());
        self.perform(actions, None);
        self.announce_runs(&desired);
    }

    fn decide(&mut self, desired: &DesiredState) -> Vec<ReconcileAction> {
        let Self { node, mesh, reconciler, load, .. } = self;
        let view = mesh.view();
        node.update_departures(&view);
        node.end_abandoned_transactions(&view);
        let now = node.now();
        let inputs = ReconcileInputs {
            desired,
            nodes: &view.live_nodes(node.id()),
            replicas: &node.running().table(),
            carries: &|labels| node.carries(labels),
            is_called: &|id| node.replicas().is_waited_for(id) || load.is_busy(now, id),
            has_replaced_values: &|id| node.values().are_replaced(id),
            refusal: &|id, spec| {
                node.may_run_as(desired, id, spec).err().map(|why| why.to_string())
            },
        };
        let actions = reconciler.reconcile(now, &inputs);
        let numbers = reconciler.scaling().numbers();
        node.replicas().set(numbers.map(|(id, number)| (id.clone(), number)).collect());
        actions
    }

    /// Reports the end of a task to the reconciler.
    fn started(&mut self, ended: Result<Start, JoinError>) {
        let start = ended.map_or_else(|error| self.handle_panic(&error), Some);
        let (now, desired) = (self.node.now(), self.node.desired());
        let (actions, started) = match start {
            Some(Start::Declared { id, request, outcome }) => {
                let (outcome, started) = match outcome {
                    Ok(started) => (StartOutcome::Ready, Some(started)),
                    Err(why) => (StartOutcome::Failed(why), None),
                };
                let actions =
                    self.reconciler.handle_started(now, &desired, id.clone(), request, outcome);
                if self.reconciler.starting(&id).is_none() {
                    self.starts.remove(&id);
                }
                (actions, started)
            }
            Some(Start::Fallback { id, spec, started }) => {
                if self.fallbacks.get(&id).is_some_and(AbortHandle::is_finished) {
                    self.fallbacks.remove(&id);
                }
                let table = self.node.running().table();
                (self.reconciler.handle_fallback_started(&desired, &table, id, spec), Some(started))
            }
            None => return,
        };
        self.perform(actions, started);
    }

    /// The result of a task that has panicked. A cancelled task is in neither table, and has no result.
    fn handle_panic(&mut self, error: &JoinError) -> Option<Start> {
        for (id, _) in self.fallbacks.extract_if(.., |_, task| task.id() == error.id()) {
            self.reconciler.handle_fallback_lost(&id);
        }
        let (id, _) = self.starts.iter().find(|(_, task)| task.id() == error.id())?;
        let request = self.reconciler.starting(id)?.clone();
        let outcome = Err(format!("this node has a fault: {error}"));
        Some(Start::Declared { id: id.clone(), request, outcome })
    }

    /// Executes the reconciler's actions. `started` is the instance whose start they follow, if any.
    fn perform(&mut self, actions: Vec<ReconcileAction>, mut started: Option<Started>) {
        let Self { node, mesh, starter, tasks, starts, fallbacks, .. } = self;
        for action in actions {
            match action {
                ReconcileAction::Start { id, request } => {
                    starts.insert(id.clone(), tasks.spawn(starter.start(node, mesh, id, request)));
                }
                ReconcileAction::StartFallback { id, spec } => {
                    let start = starter.start_fallback(node, mesh, id.clone(), spec);
                    fallbacks.insert(id, tasks.spawn(start));
                }
                ReconcileAction::Cancel(id) => abort(starts, &id),
                ReconcileAction::CancelFallback(id) => abort(fallbacks, &id),
                ReconcileAction::Serve { id, spec } => {
                    if let Some(started) = started.take() {
                        started.serve(node, &id, spec);
                    }
                }
                ReconcileAction::Stop(id) => {
                    if node.running().stop(&id) {
                        tracing::info!(component = %id, "stopped");
                        node.audit().note(AuditEvent::ComponentStopped { component: id });
                    }
                }
                ReconcileAction::Forbid { id, spec, why } => node.forbid(&id, &spec, &why),
                ReconcileAction::SetStatus(id, status) => {
                    let status = match status {
                        ReplicaStatus::Starting => Status::Starting,
                        ReplicaStatus::Running => Status::Running,
                        ReplicaStatus::Failed(why) => Status::Failed(why),
                    };
                    node.running().set_status(id, status);
                }
                ReconcileAction::ClearStatus(id) => node.running().clear_status(&id),
                ReconcileAction::ReportFailure { id, digest, why } => {
                    tracing::warn!(component = %id, why, "can't start; trying again");
                    node.audit().note(AuditEvent::ComponentFailed { component: id, digest, why });
                }
                ReconcileAction::Passed { id, update } => {
                    node.updates().with(|rollouts| rollouts.handle_passed(&id, &update));
                    node.reconsider_desired_state(mesh);
                }
                ReconcileAction::CheckUpdates => node.updates().wake(),
            }
        }
    }
}

fn abort(tasks: &mut BTreeMap<ComponentId, AbortHandle>, id: &ComponentId) {
    if let Some(task) = tasks.remove(id) {
        task.abort();
    }
}
