//! The providers that this node serves: their backends, processes, transactions, embedded stores and broker sessions.

mod backend_health;
mod backends;
pub(crate) mod brokers;
mod held_stores;
mod later;
mod migrations;
mod moving_stores;
mod outage;
mod relays;
mod replica_problems;
mod replicated;
mod store_access;

use std::sync::{Arc, Mutex, PoisonError};

use futures::future::BoxFuture;
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{ComponentId, LabelSelector, NodeId};
use wattle_contracts::record::{Backend, ProviderKind, ProviderSpec, ReplicationMode};
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::routing::{LocalNode, ProviderCall, ServingNode};
use wattle_mesh_net::{NodeStatus, View};
use wattle_node_base::refresh::StateRefresher;
use wattle_node_base::running::Running;
use wattle_node_base::state::NodeState;
use wattle_node_base::store_homes::home_in;
use wattle_node_providers::backends::Backends;
use wattle_node_providers::backends::processes::Processes;
use wattle_node_providers::keyvalue::{ServedStores, StoreHost};
use wattle_node_providers::pauses::Pauses;
use wattle_node_providers::replication::ReplicaAccess;
use wattle_node_storage::state::{KeyValueTables, ProviderFiles};
use wattle_node_stores::data_access::RestorePoints;
use wattle_node_stores::each_side::EachSideHost;
use wattle_node_stores::replicas::ReplicaHost;

use self::backend_health::BackendHealth;
pub(crate) use self::backend_health::check_backends;
use self::brokers::Brokers;
use self::later::LaterTasks;
use self::migrations::MigrationJobs;
pub(crate) use self::migrations::follow_migrations;
pub(crate) use self::moving_stores::StoreEntry;
use self::relays::Relays;
pub(crate) use self::relays::follow_outboxes;
use crate::artifacts::ArtifactLoader;
use crate::peers::not_running;
use crate::secrets::SecretService;
use crate::telemetry::{Logs, Tracer};

/// Opens the backends of providers, and executes requests on those that this node serves.
pub(crate) struct ProviderHost {
    state: Arc<NodeState>,
    refresher: Arc<StateRefresher>,
    secrets: Arc<SecretService>,
    loader: Arc<ArtifactLoader>,
    backends: Arc<Backends>,
    processes: Arc<Processes>,
    keyvalue: KeyValueTables,
    provider_files: ProviderFiles,
    running: Arc<Running>,
    logs: Arc<Logs>,
    tracer: Tracer,
    backend_health: BackendHealth,
    brokers: Brokers,
    /// The elected stores that have no home or several, each with the reason.
    home_problems: Mutex<Vec<(ComponentId, String)>>,
    migrations: MigrationJobs,
    restore_points: RestorePoints,
    pauses: Pauses,
    each_side: Arc<EachSideHost>,
    replicas: Arc<ReplicaHost>,
    relays: Relays,
    later: LaterTasks,
}

impl ProviderHost {
    #[expect(clippy::too_many_arguments, reason = "each handle is an argument of its own type")]
    pub(crate) fn new(
        state: Arc<NodeState>,
        refresher: Arc<StateRefresher>,
        secrets: Arc<SecretService>,
        loader: Arc<ArtifactLoader>,
        backends: Arc<Backends>,
        processes: Arc<Processes>,
        keyvalue: KeyValueTables,
        provider_files: ProviderFiles,
        running: Arc<Running>,
        logs: Arc<Logs>,
        tracer: Tracer,
        replicas: Arc<ReplicaHost>,
        restore_points: RestorePoints,
    ) -> Self {
        let each_side = Arc::new(EachSideHost::new(
            state.clone(),
            refresher.clone(),
            keyvalue.clone(),
            provider_files.clone(),
        ));
        Self {
            each_side,
            replicas,
            state,
            refresher,
            secrets,
            loader,
            backends,
            processes,
            keyvalue,
            provider_files,
            running,
            logs,
            tracer,
            backend_health: BackendHealth::default(),
            brokers: Brokers::default(),
            home_problems: Mutex::default(),
            migrations: MigrationJobs::default(),
            restore_points,
            pauses: Pauses::default(),
            relays: Relays::default(),
            later: LaterTasks::default(),
        }
    }

    /// The connections to message brokers.
    pub(crate) fn brokers(&self) -> &Brokers {
        &self.brokers
    }

    /// The providers whose broker or backend fails, or whose migrations run or fail, each with the reason.
    pub(crate) fn failing(&self) -> impl Iterator<Item = (ComponentId, String)> {
        let homes = self.home_problems.lock().unwrap_or_else(PoisonError::into_inner).clone();
        // Of two reasons for one provider, the later one is announced.
        self.replica_problems()
            .into_iter()
            .chain(self.migrations.reports())
            .chain(self.brokers.away())
            .chain(self.backend_health.away())
            .chain(homes)
            .chain(self.hold_problems())
            .chain(self.each_side.problems())
    }

    /// The key-value stores for which this node answers.
    pub(crate) fn served_stores(&self) -> ServedStores<'_, Self> {
        ServedStores(self)
    }

    /// Whether this node serves `call` when it arrives from another node.
    pub(crate) fn serves_call(&self, call: ProviderCall<'_>) -> bool {
        call.serving_node(&Callee(&self.state)) == ServingNode::Local
    }

    /// The backend of a provider, for calls that have come from other nodes.
    pub(crate) fn served_backend<'a>(
        &self,
        provider: &ComponentId,
        spec: &'a ProviderSpec,
    ) -> Result<&'a Backend, CallError> {
        match &spec.kind {
            ProviderKind::Backend(backend) if self.serves_store(provider, spec) => Ok(backend),
            ProviderKind::Backend(_) => {
                Err(CallError::new(ErrorKind::Unreachable, not_running(provider, self.state.id())))
            }
            _ => Err(too_old(provider)),
        }
    }

    /// Ends the transactions of components whose nodes have left, or are reached by no node.
    pub(crate) fn end_abandoned_transactions(&self, view: &View) {
        let is_gone = |status| matches!(status, NodeStatus::Unreachable | NodeStatus::Left);
        let owners = self.backends.transactions().end_all_of(|node| {
            view.node(node).is_some_and(|node| !node.is_self && is_gone(node.status))
        });
        for owner in owners {
            let Some(node) = view.node(owner.node) else { continue };
            let name = node.name.clone().unwrap_or_else(|| node.id.to_string());
            let why = if node.status == NodeStatus::Left { "has left" } else { "is unreachable" };
            tracing::warn!(
                "rolled back a transaction of {} in {}: its node {name} {why}",
                owner.component,
                owner.provider
            );
        }
    }
}

impl StoreHost for ProviderHost {
    fn tables(&self) -> &KeyValueTables {
        &self.keyvalue
    }

    fn restore_pauses(&self) -> &Pauses {
        &self.pauses
    }

    fn desired_state(&self) -> Arc<DesiredState> {
        self.state.desired()
    }

    fn accepts(&self, call: ProviderCall<'_>) -> bool {
        self.serves_call(call)
    }

    fn replica(&self, store: &ComponentId, declared: Option<ReplicationMode>) -> ReplicaAccess {
        self.access(store, declared)
    }

    fn hold_end<'a>(
        &'a self,
        store: &'a ComponentId,
    ) -> Option<BoxFuture<'a, Result<(), CallError>>> {
        self.hold(store)?;
        Some(Box::pin(async move {
            // The records that have arrived meanwhile may give the store replicas.
            let hold = self.state.released(store).await.err().and_then(|_| self.hold(store));
            let Some(hold) = hold else { return Ok(()) };
            Err(CallError::new(ErrorKind::Unreachable, format!("`{store}` is not served: {hold}")))
        }))
    }

    fn is_home_of(&self, store: &ComponentId) -> bool {
        home_in(&self.refresher.fresh_desired_state(), store) == Some(self.state.id())
    }
}

/// This node at the serving end. The caller has applied its link already, and a home counts as it is declared.
struct Callee<'a>(&'a NodeState);

impl LocalNode for Callee<'_> {
    fn id(&self) -> NodeId {
        self.0.id()
    }

    fn current_id(&self, node: NodeId) -> NodeId {
        node
    }

    fn carries(&self, labels: &LabelSelector) -> bool {
        self.0.carries(labels)
    }

    fn may_answer(&self) -> bool {
        true
    }
}

/// A call of a provider that keeps no data in the mesh, such as an HTTP client or a broker.
pub(crate) fn without_home(spec: &ProviderSpec) -> ProviderCall<'_> {
    ProviderCall { home: None, ..ProviderCall::to(spec) }
}

pub(crate) fn too_old(provider: &ComponentId) -> CallError {
    CallError::new(ErrorKind::Unreachable, format!("this node is too old to serve `{provider}`"))
}
