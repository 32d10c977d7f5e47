//! The parts of a running node, as all of it sees them.

mod refresh;

use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock, RwLock, Weak};
use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use wattle_contracts::audit::AuditEvent;
use wattle_contracts::call::{CallError, ErrorKind, Source};
use wattle_contracts::id::{Digest, Labels, NodeId, PublisherKey};
use wattle_contracts::key::SigningKey;
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::routing::carries;
use wattle_mesh_net::{Mesh, Messenger};
use wattle_node_local::data_dir::{self, DataDir};
use wattle_node_providers::backends::Backends;
use wattle_node_providers::backends::processes::{Processes, as_own_users};
use wattle_node_providers::http::http_client::HttpClient;
use wattle_node_storage::audit::Audit;
use wattle_node_storage::state::{
    ArtifactStore, Database, KeyValueTables, KnownDamage, MessageTables, ProviderFiles, RecordTable,
};
use wattle_runtime::{CacheConfig, CompilerProcess, Engine, EngineConfig};

use super::backend_health::BackendHealth;
use super::brokers::Brokers;
use super::call_executor::CallExecutor;
use super::grants::Grants;
use super::node_selection::Routes;
use super::repeated_calls::Repeats;
use crate::apps::{
    Compiling, NodeValues, Replicas, Running, Secrets, StoreHomes, StoreSessions, Updates,
    ValueSources,
};
use crate::telemetry::{Logs, Telemetry, Tracer};

/// How many component instances may live at once on a node.
pub(crate) const MAX_INSTANCES: u32 = 1000;

/// How many of them are for one component, whatever it declares: about a quarter, so that no component leaves
/// the others none.
pub(crate) const MAX_INSTANCES_PER_COMPONENT: u32 = 256;

/// A running node. Everything in it may be used from any task.
pub(crate) struct Node {
    id: NodeId,
    data_dir: DataDir,
    database: Database,
    labels: Labels,
    is_dev: bool,
    started: Instant,
    engine: Engine,
    artifacts: ArtifactStore,
    /// The publishers that this node trusts by itself.
    trusted: Vec<PublisherKey>,
    keyvalue: KeyValueTables,
    known_damage: KnownDamage,
    http_client: HttpClient,
    backends: Backends,
    backend_health: BackendHealth,
    processes: Processes,
    brokers: Brokers,
    audit: Arc<Audit>,
    logs: Arc<Logs>,
    telemetry: Telemetry,
    running: Running,
    compiling: Compiling,
    replicas: Arc<Replicas>,
    call_executor: CallExecutor,
    routes: Routes,
    secrets: Secrets,
    values: Arc<NodeValues>,
    repeats: Repeats,
    homes: StoreHomes,
    store_sessions: Arc<StoreSessions>,
    grants: Grants,
    updates: Updates,
    desired: RwLock<Arc<DesiredState>>,
    known: Mutex<refresh::Known>,
    /// Set once, right after the node is made: the mesh needs the node to answer calls.
    mesh: OnceLock<Mesh>,
    /// Set once, right after the mesh.
    messenger: OnceLock<Messenger>,
    /// Held while an app is declared, so that nobody else's declaration comes between a look at it and the change.
    declaring: tokio::sync::Mutex<()>,
    /// Wakes the scheduler.
    reschedule: Notify,
    /// An operator has asked it to stop.
    leave: Notify,
    /// Cancelled when it begins to stop.
    stopping: CancellationToken,
}

/// What a node is told of itself.
pub(crate) struct NodeSettings {
    pub(crate) labels: Labels,
    /// The publishers that it trusts by itself.
    pub(crate) trusted: Vec<PublisherKey>,
    /// How long compiling one component may take.
    pub(crate) compile_time: Duration,
    /// How much memory that may take, in bytes, where it is not what is free.
    pub(crate) compile_memory: Option<u64>,
    /// The publishers whose programs it starts for providers that are processes.
    pub(crate) process_publishers: Vec<PublisherKey>,
    /// Whether it is a mesh of one, for development.
    pub(crate) dev: bool,
    /// Whether operators may call its components through other nodes.
    pub(crate) remote_operators: bool,
    /// The values that it has for components.
    pub(crate) values: ValueSources,
    /// What it has for a collector.
    pub(crate) telemetry: Telemetry,
}

impl Node {
    /// A node on the data folder `data_dir`. It does nothing until the mesh is attached. `work` has
    /// the threads for calls that compute.
    pub(crate) fn new(
        work: Handle,
        data_dir: &DataDir,
        key: &Arc<SigningKey>,
        settings: NodeSettings,
        audit: Arc<Audit>,
    ) -> Result<(Arc<Self>, RecordTable, MessageTables)> {
        let NodeSettings {
            labels,
            trusted,
            compile_time,
            compile_memory,
            process_publishers,
            dev,
            remote_operators,
            values,
            telemetry,
        } = settings;
        let database = Database::open(&data_dir.database())?;
        // What was sealed to this node before it had its present key.
        let former = data_dir.former_node_keys()?.into_iter().map(Arc::new);
        let keys = [Arc::clone(key)].into_iter().chain(former).collect();
        let cache = CacheConfig {
            directory: data_dir.code_cache(),
            limit: CacheConfig::LIMIT,
            secret: cache_secret(key),
        };
        let engine = Engine::new(EngineConfig {
            instances: MAX_INSTANCES,
            cache: Some(cache),
            // Who develops waits for each edit, and compiles what they have written themselves.
            compiler: (!dev).then(|| compiler(compile_time, compile_memory)).transpose()?,
            incremental: dev,
            work: Some(work.clone()),
            ..EngineConfig::default()
        })
        .context("can't start the WebAssembly engine")?;
        let node = Self {
            id: data_dir::node_id(key),
            data_dir: data_dir.clone(),
            database: database.clone(),
            labels,
            is_dev: dev,
            started: Instant::now(),
            engine,
            artifacts: ArtifactStore::open(data_dir.artifacts())?,
            trusted,
            keyvalue: KeyValueTables::new(database.clone()),
            known_damage: KnownDamage::default(),
            http_client: HttpClient::new()?,
            backends: Backends::default(),
            backend_health: BackendHealth::default(),
            processes: Processes::new(process_publishers, data_dir.processes(as_own_users())),
            brokers: Brokers::default(),
            audit,
            logs: Arc::new(Logs::open(&data_dir.logs())),
            telemetry,
            running: Running::default(),
            compiling: Compiling::default(),
            replicas: Arc::default(),
            call_executor: CallExecutor::new(work),
            routes: Routes::new(),
            secrets: Secrets::new(keys),
            values: Arc::new(NodeValues::new(values)),
            repeats: Repeats::new(),
            homes: StoreHomes::open(data_dir.homes()),
            store_sessions: Arc::default(),
            grants: Grants::new(remote_operators),
            updates: Updates::new(data_dir::node_id(key)),
            desired: RwLock::default(),
            known: Mutex::default(),
            mesh: OnceLock::new(),
            messenger: OnceLock::new(),
            declaring: tokio::sync::Mutex::default(),
            reschedule: Notify::new(),
            leave: Notify::new(),
            stopping: CancellationToken::new(),
        };
        let messages = MessageTables::new(database.clone());
        Ok((Arc::new(node), RecordTable::new(database, key), messages))
    }

    /// The node behind a reference that does not keep it; an error for a caller when it is gone.
    pub(crate) fn of(node: &Weak<Self>) -> Result<Arc<Self>, CallError> {
        let stopping = || CallError::new(ErrorKind::Unreachable, "this node is shutting down");
        node.upgrade().ok_or_else(stopping)
    }

    pub(crate) fn attach(&self, mesh: Mesh) {
        if self.mesh.set(mesh).is_err() {
            tracing::error!("a second mesh was attached to the node; the first one stays");
        }
    }

    pub(super) fn attach_messenger(&self, messenger: Messenger) {
        if self.messenger.set(messenger).is_err() {
            tracing::error!("a second messenger was attached to the node; the first one stays");
        }
    }

    /// Publishes and delivers messages; `None` while the node is still starting.
    pub(crate) fn messenger(&self) -> Option<&Messenger> {
        self.messenger.get()
    }

    pub(crate) fn id(&self) -> NodeId {
        self.id
    }

    /// Its data folder.
    pub(crate) fn data_dir(&self) -> &DataDir {
        &self.data_dir
    }

    /// What is in its database, also for who copies all of it.
    pub(crate) fn database(&self) -> &Database {
        &self.database
    }

    /// Whether this node carries all of `wanted`, as the others see it: what its invitation says is written
    /// down, also where its certificate names that no more.
    pub(crate) fn carries(&self, wanted: &Labels) -> bool {
        let view = self.mesh().map(Mesh::view);
        let seen = view.as_ref().and_then(|view| view.node(self.id));
        carries(seen.map_or(&self.labels, |node| &node.about.labels), wanted)
    }

    pub(crate) fn uptime(&self) -> std::time::Duration {
        self.started.elapsed()
    }

    pub(crate) fn started(&self) -> Instant {
        self.started
    }

    pub(crate) fn engine(&self) -> &Engine {
        &self.engine
    }

    pub(crate) fn artifacts(&self) -> &ArtifactStore {
        &self.artifacts
    }

    /// Whether it is a mesh of one, for development.
    pub(crate) fn is_dev(&self) -> bool {
        self.is_dev
    }

    /// The publishers that this node trusts by itself.
    pub(crate) fn trusted(&self) -> &[PublisherKey] {
        &self.trusted
    }

    pub(crate) fn keyvalue(&self) -> &KeyValueTables {
        &self.keyvalue
    }

    /// The damage that integrity checks have found here.
    pub(crate) fn known_damage(&self) -> &KnownDamage {
        &self.known_damage
    }

    pub(crate) fn http_client(&self) -> &HttpClient {
        &self.http_client
    }

    /// Back ends of providers that this node has open.
    pub(crate) fn backends(&self) -> &Backends {
        &self.backends
    }

    pub(crate) fn backend_health(&self) -> &BackendHealth {
        &self.backend_health
    }

    /// Providers that are processes on this node.
    pub(crate) fn processes(&self) -> &Processes {
        &self.processes
    }

    /// How this node is doing with brokers of messages.
    pub(crate) fn brokers(&self) -> &Brokers {
        &self.brokers
    }

    /// The files that back ends keep here.
    pub(crate) fn provider_files(&self) -> ProviderFiles {
        ProviderFiles::new(self.data_dir.providers())
    }

    /// Where what matters for security is recorded.
    pub(crate) fn audit(&self) -> &Arc<Audit> {
        &self.audit
    }

    /// Writes down that `caller`, on the node `from` or on this one, was not allowed to call
    /// `target`; any other failure of a call is none of the audit log's business.
    pub(crate) fn note_denied(
        &self,
        caller: &Source,
        from: Option<NodeId>,
        target: &str,
        error: &CallError,
    ) {
        if !matches!(error.kind, ErrorKind::NotAllowed | ErrorKind::NotLinked) {
            return;
        }
        self.audit.note(AuditEvent::CallDenied {
            caller: caller.to_string(),
            from: from.filter(|from| *from != self.id),
            target: target.to_string(),
            why: error.message.clone(),
        });
    }

    pub(crate) fn logs(&self) -> &Arc<Logs> {
        &self.logs
    }

    /// Takes the spans of requests.
    pub(crate) fn tracer(&self) -> &Tracer {
        &self.telemetry.tracer
    }

    /// What it has for a collector.
    pub(crate) fn telemetry(&self) -> &Telemetry {
        &self.telemetry
    }

    /// The components that are being compiled.
    pub(crate) fn compiling(&self) -> &Compiling {
        &self.compiling
    }

    pub(crate) fn running(&self) -> &Running {
        &self.running
    }

    /// The numbers of replicas that follow the load.
    pub(crate) fn replicas(&self) -> &Arc<Replicas> {
        &self.replicas
    }

    pub(crate) fn call_executor(&self) -> &CallExecutor {
        &self.call_executor
    }

    pub(super) fn routes(&self) -> &Routes {
        &self.routes
    }

    pub(crate) fn secrets(&self) -> &Secrets {
        &self.secrets
    }

    /// The values that this node has for components.
    pub(crate) fn values(&self) -> &Arc<NodeValues> {
        &self.values
    }

    pub(crate) fn repeats(&self) -> &Repeats {
        &self.repeats
    }

    pub(crate) fn grants(&self) -> &Grants {
        &self.grants
    }

    /// How this node takes part in updates of apps.
    pub(crate) fn updates(&self) -> &Updates {
        &self.updates
    }

    /// Where stores have their home, or had it.
    pub(crate) fn homes(&self) -> &StoreHomes {
        &self.homes
    }

    /// Which nodes may use stores of this one, because something is copied into them.
    pub(crate) fn store_sessions(&self) -> &Arc<StoreSessions> {
        &self.store_sessions
    }

    /// Held while an app is declared.
    pub(crate) fn declaring(&self) -> &tokio::sync::Mutex<()> {
        &self.declaring
    }

    /// Makes the scheduler look again.
    pub(crate) fn wake_scheduler(&self) {
        self.reschedule.notify_one();
    }

    pub(crate) async fn woken(&self) {
        self.reschedule.notified().await;
    }

    /// Stops the node as SIGTERM does.
    pub(crate) fn leave(&self) {
        self.leave.notify_one();
    }

    pub(crate) async fn told_to_leave(&self) {
        self.leave.notified().await;
    }

    /// Cancelled when the node begins to stop: streams that would go on for as long as they are read end then.
    pub(crate) fn stopping(&self) -> &CancellationToken {
        &self.stopping
    }

    /// The mesh; `None` while the node is still starting.
    pub(crate) fn mesh(&self) -> Option<&Mesh> {
        self.mesh.get()
    }
}

/// This program, told to compile. It may use more of the processors than it takes time: it has a
/// thread for each.
fn compiler(time: Duration, memory: Option<u64>) -> Result<CompilerProcess> {
    // The very program that runs, also when its file was replaced meanwhile.
    let running = PathBuf::from("/proc/self/exe");
    let program = match running.exists() {
        true => running,
        false => std::env::current_exe().context("can't find this program, to compile with")?,
    };
    let seconds = time.as_secs().saturating_mul(4).to_string();
    let args = ["compile".into(), "--seconds".into(), seconds.into(), "--memory".into()].to_vec();
    Ok(CompilerProcess { program, args, memory, time })
}

/// Signs the compiled code on disk. Nobody without the node's key can make it.
fn cache_secret(key: &SigningKey) -> [u8; 32] {
    let text = b"wattle code cache v1\0".as_slice();
    *Digest::of(&[text, key.seed()].concat()).as_bytes()
}
