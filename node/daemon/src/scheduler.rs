//! Drives the reconciler (`wattle_mesh_core::reconciler`): runs its starts as tasks, and applies its other actions to the
//! running components.

mod isolated;
mod migrations;
mod optimizer;
mod probe;
mod services;
mod start;
mod start_checks;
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
use wattle_mesh_core::restores::WithdrawnCode;
use wattle_mesh_net::Mesh;
use wattle_node_api::Status;
use wattle_node_base::pace::Pace;
use wattle_node_base::publishers::PublisherPolicy;
use wattle_node_base::refresh::StateRefresher;
use wattle_node_base::running::Running;
use wattle_node_base::state::NodeState;
use wattle_node_base::updates::Updates;
use wattle_node_storage::audit::Audit;
use wattle_node_storage::state::KnownDamage;

use self::services::{EndedRun, ServiceThreads};
pub(crate) use self::start::Starter;
use self::start::{Start, StartError, Started};
pub(crate) use self::start_checks::StartChecker;
pub(crate) use self::values::follow_values;
use crate::apps::{NodeValues, Replicas};
use crate::artifacts::ArtifactLoader;
use crate::calls::CallExecutor;
use crate::peers::PeerClient;
use crate::providers::ProviderHost;

/// Maximum number of live component instances on a node.
pub(crate) const MAX_INSTANCES: u32 = 1000;

/// Maximum number of instances of one component, whatever it declares: about a quarter, so that it can't starve the
/// others.
pub(crate) const MAX_INSTANCES_PER_COMPONENT: u32 = 256;

/// Interval between searches for unused artifacts, and the grace period before one is deleted.
const PRUNE_INTERVAL: Duration = Duration::from_secs(3600);

/// Reconciles this node's replicas with the desired state until `stop`.
pub(crate) async fn run(mut scheduler: Scheduler, stop: CancellationToken) {
    let state = Arc::clone(&scheduler.state);
    let mut view = scheduler.mesh.watch_view();
    let mut load = tokio::time::interval(LOAD_CHECK_INTERVAL);
    load.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut prune = tokio::time::interval(PRUNE_INTERVAL);
    let mut measure = tokio::time::interval(MEASURE_INTERVAL);
    measure.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut pace = Pace::new();
    loop {
        let was_shut_out = state.is_shut_out();
        pace.run_throttled(|| scheduler.reconcile()).await;
        let scales = scheduler.reconciler.scaling().numbers().next().is_some();
        let due = scheduler.reconciler.next_deadline(state.now());
        let ended_at =
            (!scheduler.running.ending().is_empty()).then(|| Instant::now() + LOAD_CHECK_INTERVAL);
        let retry_at =
            due.map(|at| state.started() + at.elapsed()).into_iter().chain(ended_at).min();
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
                () = state.woken() => break,
                () = &mut retry => break,
                Some(started) = scheduler.tasks.join_next() => {
                    // The stop cancels compilations, which is no failure of the component.
                    if stop.is_cancelled() {
                        return;
                    }
                    scheduler.started(started);
                    break;
                }
                Some((id, end)) = scheduler.services.next_end() => {
                    scheduler.service_ended(id, end);
                    break;
                }
                _ = load.tick() => {
                    scheduler.announce_load();
                    // A refusal by a member changes neither the records nor the view.
                    if state.is_shut_out() != was_shut_out {
                        break;
                    }
                }
                _ = measure.tick(), if scales => scheduler.measure_load(),
                _ = prune.tick() => {
                    let loader = Arc::clone(&scheduler.loader);
                    tokio::task::spawn_blocking(move || loader.prune_artifacts(PRUNE_INTERVAL));
                }
            }
        }
    }
}

/// The reconciler of this node, and the tasks that run its starts.
pub(crate) struct Scheduler {
    state: Arc<NodeState>,
    refresher: Arc<StateRefresher>,
    policy: Arc<PublisherPolicy>,
    loader: Arc<ArtifactLoader>,
    peers: Arc<PeerClient>,
    providers: Arc<ProviderHost>,
    starter: Arc<Starter>,
    running: Arc<Running>,
    replicas: Arc<Replicas>,
    updates: Arc<Updates>,
    values: Arc<NodeValues>,
    executor: Arc<CallExecutor>,
    known_damage: Arc<KnownDamage>,
    audit: Arc<Audit>,
    mesh: Mesh,
    reconciler: Reconciler,
    withdrawn: WithdrawnCode,
    load: LoadReporter,
    services: ServiceThreads,
    tasks: JoinSet<Start>,
    /// The latest task of each component that starts its current declaration.
    starts: BTreeMap<ComponentId, AbortHandle>,
    /// The latest task of each component that starts its previous version.
    fallbacks: BTreeMap<ComponentId, AbortHandle>,
}

impl Scheduler {
    #[expect(clippy::too_many_arguments, reason = "each handle is an argument of its own type")]
    pub(crate) fn new(
        state: Arc<NodeState>,
        refresher: Arc<StateRefresher>,
        policy: Arc<PublisherPolicy>,
        loader: Arc<ArtifactLoader>,
        peers: Arc<PeerClient>,
        providers: Arc<ProviderHost>,
        starter: Arc<Starter>,
        running: Arc<Running>,
        replicas: Arc<Replicas>,
        updates: Arc<Updates>,
        values: Arc<NodeValues>,
        executor: Arc<CallExecutor>,
        known_damage: Arc<KnownDamage>,
        audit: Arc<Audit>,
        mesh: Mesh,
    ) -> Self {
        let host_services = starter.host_services().clone();
        Self {
            services: ServiceThreads::new(Arc::clone(&state), host_services, executor.work()),
            state,
            refresher,
            policy,
            loader,
            peers,
            providers,
            starter,
            running,
            replicas,
            updates,
            values,
            executor,
            known_damage,
            audit,
            mesh,
            reconciler: Reconciler::default(),
            withdrawn: WithdrawnCode::default(),
            load: LoadReporter::default(),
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
        let desired = self.state.desired();
        let replicas = self.running.table();
        let stops = self
            .updates
            .with(|rollouts| self.withdrawn.stops(&desired, &replicas, rollouts.restores()));
        self.perform(stops, None);

        let actions = self.decide(&desired);
        self.executor.retain(|id| desired.target(id).is_ok());
        self.perform(actions, None);
        // Not by action, since the publisher policy stops components too.
        self.services.retain(|id| self.running.actor(id).is_some());
        self.announce_runs(&desired);
    }

    fn decide(&mut self, desired: &DesiredState) -> Vec<ReconcileAction> {
        let view = self.mesh.view();
        self.peers.update_departures(desired, &view);
        self.providers.end_abandoned_transactions(&view);
        let now = self.state.now();
        let inputs = ReconcileInputs {
            desired,
            nodes: &view.live_nodes(self.state.id()),
            replicas: &self.running.table(),
            carries: &|labels| self.state.carries(labels),
            is_called: &|id| self.replicas.is_waited_for(id) || self.load.is_busy(now, id),
            has_replaced_values: &|id| self.values.are_replaced(id),
            refusal: &|id, spec| {
                self.policy.may_run_as(desired, id, spec).err().map(|why| why.to_string())
            },
            is_only_member: &|| self.state.is_only_member(),
            is_shut_out: self.state.is_shut_out(),
            computing_time: &|id| self.services.computing_time(id),
        };
        let actions = self.reconciler.reconcile(now, &inputs);
        let numbers = self.reconciler.scaling().numbers();
        self.replicas.set(numbers.map(|(id, number)| (id.clone(), number)).collect());
        actions
    }

    /// Reports the end of a task to the reconciler.
    fn started(&mut self, ended: Result<Start, JoinError>) {
        let start = ended.map_or_else(|error| self.handle_panic(&error), Some);
        let (now, desired) = (self.state.now(), self.state.desired());
        let (actions, started) = match start {
            Some(Start::Declared { id, request, outcome }) => {
                let (outcome, started) = match outcome {
                    Ok(started) => (StartOutcome::Ready, Some(started)),
                    Err(why) => (StartOutcome::Failed(why.to_string()), None),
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
                let table = self.running.table();
                (self.reconciler.handle_fallback_started(&desired, &table, id, spec), Some(started))
            }
            None => return,
        };
        self.perform(actions, started);
    }

    fn service_ended(&mut self, id: ComponentId, end: EndedRun) {
        let (now, desired) = (self.state.now(), self.state.desired());
        let actions = self.reconciler.handle_service_ended(now, &desired, id, end.why, end.lost);
        self.perform(actions, None);
    }

    /// The result of a task that has panicked. A cancelled task is in neither table, and has no result.
    fn handle_panic(&mut self, error: &JoinError) -> Option<Start> {
        for (id, _) in self.fallbacks.extract_if(.., |_, task| task.id() == error.id()) {
            self.reconciler.handle_fallback_lost(&id);
        }
        let (id, _) = self.starts.iter().find(|(_, task)| task.id() == error.id())?;
        let request = self.reconciler.starting(id)?.clone();
        let outcome = Err(StartError::Panic(error.to_string()));
        Some(Start::Declared { id: id.clone(), request, outcome })
    }

    /// Executes the reconciler's actions. `started` is the instance whose start they follow, if any.
    fn perform(&mut self, actions: Vec<ReconcileAction>, mut started: Option<Started>) {
        let Self { mesh, starter, tasks, starts, fallbacks, .. } = self;
        for action in actions {
            match action {
                ReconcileAction::Start { id, request } => {
                    starts.insert(id.clone(), tasks.spawn(starter.start(mesh, id, request)));
                }
                ReconcileAction::StartFallback { id, spec } => {
                    let start = starter.start_fallback(mesh, id.clone(), spec);
                    fallbacks.insert(id, tasks.spawn(start));
                }
                ReconcileAction::Cancel(id) => abort(starts, &id),
                ReconcileAction::CancelFallback(id) => abort(fallbacks, &id),
                ReconcileAction::Serve { id, spec } => {
                    self.services.stop(&id);
                    if let Some(started) = started.take() {
                        started.serve(starter, &id, spec);
                    }
                }
                ReconcileAction::RunService(id) => {
                    if let Some(actor) = self.running.actor(&id) {
                        self.services.run(actor);
                    }
                }
                ReconcileAction::StopService(id) => self.services.stop(&id),
                ReconcileAction::Stop(id) => {
                    if self.running.stop(&id) {
                        tracing::info!(component = %id, "stopped");
                        self.audit.note(AuditEvent::ComponentStopped { component: id });
                    }
                }
                ReconcileAction::Forbid { id, spec, why } => self.policy.forbid(&id, &spec, &why),
                ReconcileAction::SetStatus(id, status) => {
                    let status = match status {
                        ReplicaStatus::Starting => Status::Starting,
                        ReplicaStatus::Running => Status::Running,
                        ReplicaStatus::Failed(why) => Status::Failed(why),
                        ReplicaStatus::Retrying(why) => {
                            self.running.set_retrying(id, why);
                            continue;
                        }
                    };
                    self.running.set_status(id, status);
                }
                ReconcileAction::ClearStatus(id) => self.running.clear_status(&id),
                ReconcileAction::ReportFailure { id, digest, why } => {
                    tracing::warn!(component = %id, why, "can't start; trying again");
                    self.audit.note(AuditEvent::ComponentFailed { component: id, digest, why });
                }
                ReconcileAction::Passed { id, update } => {
                    self.updates.with(|rollouts| rollouts.handle_passed(&id, &update));
                    self.refresher.reconsider_desired_state(mesh);
                }
                ReconcileAction::CheckUpdates => self.updates.wake(),
            }
        }
    }
}

fn abort(tasks: &mut BTreeMap<ComponentId, AbortHandle>, id: &ComponentId) {
    if let Some(task) = tasks.remove(id) {
        task.abort();
    }
}
