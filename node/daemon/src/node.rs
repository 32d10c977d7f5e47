//! The composition root: builds the services of a node, and gives each the handles that it uses.
//!
//! A service is given only those that are built before it, so there is no cycle. The mesh, the messenger and components call
//! back into services through weak references.

mod tasks;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use wattle_contracts::id::{Digest, Labels, PublisherKey};
use wattle_contracts::key::SigningKey;
use wattle_node_base::holds::Holds;
use wattle_node_base::publishers::PublisherPolicy;
use wattle_node_base::refresh::StateRefresher;
use wattle_node_base::running::Running;
use wattle_node_base::state::NodeState;
use wattle_node_base::store_homes::StoreHomes;
use wattle_node_base::updates::Updates;
use wattle_node_local::data_dir::{self, DataDir};
use wattle_node_providers::backends::Backends;
use wattle_node_providers::backends::processes::{Processes, as_own_users};
use wattle_node_providers::http::http_client::HttpClient;
use wattle_node_storage::audit::Audit;
use wattle_node_storage::state::{
    ArtifactStore, Database, KeyValueTables, KnownDamage, MessageTables, RecordTable, ReplicaLogs,
    Reserve,
};
use wattle_node_stores::ProviderAccess as _;
use wattle_node_stores::admin::StoreAdmin;
use wattle_node_stores::data_access::{DataAccess, RestorePoints, Uploads};
use wattle_node_stores::followers::{FollowerHost, Followers};
use wattle_node_stores::office_copies::OfficeCopies;
use wattle_node_stores::replicas::ReplicaHost;
use wattle_runtime::{CacheConfig, CompilerProcess, Engine, EngineConfig};

use crate::alerts::Alerts;
use crate::apps::{NodeValues, Replicas, ValueSources};
use crate::artifacts::ArtifactLoader;
use crate::bundles::{
    AuditCargo, Bundles, Cargo, Carrier, EachSideCargo, Files, LogCargo, LogCopies, MessageCargo,
    OfficeCopyCargo, SecretCargo, SegmentCargo,
};
use crate::calls::{CallAuthorizer, CallExecutor, CallRouter, Repeats};
use crate::cost::CostRecorder;
use crate::deploy::Deployer;
use crate::exporters::MetricSources;
use crate::gateway::{GatewayOptions, RequestHandler, SiteGateway, WebSocketServer};
use crate::inbound::InboundDispatcher;
use crate::outbox::OutboxAdmin;
use crate::peers::PeerClient;
use crate::problems::Problems;
use crate::providers::ProviderHost;
use crate::questions::QuestionService;
use crate::scheduler::{MAX_INSTANCES, StartChecker, Starter};
use crate::secrets::{CarriedKeys, SecretService, Secrets};
use crate::snapshot::SnapshotSources;
use crate::telemetry::{Logs, Telemetry, Tracer};

/// The services of a running node, and the state that they share. No service holds this.
pub(crate) struct Node {
    pub(crate) state: Arc<NodeState>,
    pub(crate) refresher: Arc<StateRefresher>,
    pub(crate) policy: Arc<PublisherPolicy>,
    pub(crate) loader: Arc<ArtifactLoader>,
    pub(crate) secrets: Arc<SecretService>,
    pub(crate) providers: Arc<ProviderHost>,
    pub(crate) stores: Arc<StoreAdmin>,
    pub(crate) data: DataAccess,
    pub(crate) router: Arc<CallRouter>,
    pub(crate) site_gateway: Arc<SiteGateway>,
    pub(crate) outbox: OutboxAdmin,
    pub(crate) questions: Arc<QuestionService>,
    pub(crate) bundles: Arc<Bundles>,
    pub(crate) dispatcher: Arc<InboundDispatcher>,
    pub(crate) deployer: Arc<Deployer>,
    pub(crate) alerts: Arc<Alerts>,
    pub(crate) problems: Arc<Problems>,
    pub(crate) sources: Arc<MetricSources>,
    pub(crate) running: Arc<Running>,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) updates: Arc<Updates>,
    pub(crate) audit: Arc<Audit>,
    pub(crate) logs: Arc<Logs>,
    pub(crate) data_dir: DataDir,
    pub(crate) database: Database,
    /// Notified when an operator asks the node to stop.
    pub(crate) leave: Arc<Notify>,
    pub(crate) executor: Arc<CallExecutor>,
    log_cargo: Arc<LogCargo>,
    peers: Arc<PeerClient>,
    processes: Arc<Processes>,
    known_damage: Arc<KnownDamage>,
    tracer: Tracer,
}

/// The settings of a node.
pub(crate) struct NodeSettings {
    pub(crate) labels: Labels,
    /// The publishers that it trusts locally.
    pub(crate) trusted: Vec<PublisherKey>,
    /// Timeout for compiling one component.
    pub(crate) compile_time: Duration,
    /// Whether it runs components for WASI 0.3.
    pub(crate) wasi_0_3: bool,
    /// Whether large components start with the code of the baseline compiler.
    pub(crate) baseline_compiler: bool,
    /// Memory limit for compiling, in bytes. The default is the free memory.
    pub(crate) compile_memory: Option<u64>,
    /// The publishers whose programs it starts for providers that are processes.
    pub(crate) process_publishers: Vec<PublisherKey>,
    /// Whether it is a mesh of one, for development.
    pub(crate) dev: bool,
    /// Whether operators may call its components through other nodes.
    pub(crate) remote_operators: bool,
    /// The values that it has for components.
    pub(crate) values: ValueSources,
    /// The time that it may take to stop.
    pub(crate) drain: Duration,
    /// The handles for exporting telemetry.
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
            wasi_0_3,
            baseline_compiler,
            compile_memory,
            process_publishers,
            dev,
            remote_operators,
            values,
            drain,
            telemetry,
        } = settings;
        let holds = Holds::open(data_dir)?;
        let database = Database::open(&data_dir.database())?;
        // For secrets that were sealed to this node's previous keys.
        let former = data_dir.other_opening_keys()?.into_iter().map(Arc::new);
        let keys: Vec<_> = [Arc::clone(key)].into_iter().chain(former).collect();
        let bundle_keys = keys.clone();
        let (alert_keys, gateway_keys) = (Secrets::new(keys.clone()), Secrets::new(keys.clone()));
        let cache = CacheConfig {
            directory: data_dir.code_cache(),
            limit: CacheConfig::LIMIT,
            secret: cache_secret(key),
        };
        let engine = Engine::new(EngineConfig {
            instances: MAX_INSTANCES,
            cache: Some(cache),
            // Developers wait for each edit and compile their own code, so skip the separate process.
            compiler: (!dev).then(|| compiler(compile_time, compile_memory)).transpose()?,
            incremental: dev,
            wasi_0_3,
            baseline: baseline_compiler && !dev,
            work: Some(work.clone()),
            ..EngineConfig::default()
        })
        .context("can't start the WebAssembly engine")?;

        let id = data_dir::node_id(key);
        let state = Arc::new(NodeState::new(id, labels, holds));
        let artifacts = ArtifactStore::open(data_dir.artifacts())?;
        let keyvalue = KeyValueTables::new(database.clone()).with_files(state.provider_files());
        let http_client = HttpClient::new()?;
        let processes =
            Arc::new(Processes::new(process_publishers, data_dir.processes(as_own_users())));
        let logs = Arc::new(Logs::open(&data_dir.logs()));
        let homes = Arc::new(StoreHomes::open(data_dir.homes()));
        let updates = Arc::new(Updates::open(id, data_dir.rollouts()));
        let executor = Arc::new(CallExecutor::new(work));
        let backends = Arc::new(Backends::default());
        let known_damage = Arc::new(KnownDamage::default());
        let running = Arc::new(Running::default());
        let replicas = Arc::new(Replicas::default());
        let repeats = Arc::new(Repeats::new());
        let tracer = telemetry.tracer.clone();

        let policy =
            Arc::new(PublisherPolicy::new(state.clone(), trusted, running.clone(), audit.clone()));
        let loader =
            Arc::new(ArtifactLoader::new(state.clone(), policy.clone(), artifacts.clone(), engine));
        let refresher = Arc::new(StateRefresher::new(
            state.clone(),
            policy.clone(),
            updates.clone(),
            running.clone(),
            artifacts.clone(),
            homes.clone(),
            backends.clone(),
            processes.clone(),
        ));
        let peers = Arc::new(PeerClient::new(state.clone(), tracer.clone()));
        let (keys, values) = (Secrets::new(keys), Arc::new(NodeValues::new(values)));
        let carried = CarriedKeys::open(data_dir.bundles().join("secrets"));
        let secrets =
            Arc::new(SecretService::new(state.clone(), keys, carried, values, audit.clone()));
        let files = state.provider_files();
        let replica_data = (ReplicaLogs::new(database.clone()), keyvalue.clone(), files);
        let store_replicas = ReplicaHost::new(
            state.clone(),
            refresher.clone(),
            backends.clone(),
            replica_data,
            data_dir.root(),
            drain,
        )?;
        let providers = Arc::new(ProviderHost::new(
            state.clone(),
            refresher.clone(),
            secrets.clone(),
            loader.clone(),
            backends,
            processes.clone(),
            keyvalue.clone(),
            state.provider_files(),
            running.clone(),
            logs.clone(),
            tracer.clone(),
            Arc::new(store_replicas),
            RestorePoints::open(data_dir.root(), state.provider_files()),
        ));
        let stores = Arc::new(StoreAdmin::new(
            state.clone(),
            refresher.clone(),
            providers.clone(),
            data_dir.clone(),
            database.clone(),
            keyvalue,
            artifacts.clone(),
            homes,
            known_damage.clone(),
            key.clone(),
        ));
        let authorizer = Arc::new(CallAuthorizer::new(
            state.clone(),
            refresher.clone(),
            providers.clone(),
            audit.clone(),
            logs.clone(),
            remote_operators,
        ));
        let uploads = Uploads::new(data_dir.root());
        let archives =
            Followers::open(state.clone(), providers.clone(), uploads.clone(), data_dir.root());
        let router = Arc::new(CallRouter::new(
            state.clone(),
            refresher.clone(),
            peers.clone(),
            authorizer.clone(),
            providers.clone(),
            secrets.clone(),
            running.clone(),
            replicas.clone(),
            executor.clone(),
            repeats.clone(),
            archives.clone(),
            http_client,
            tracer.clone(),
            logs.clone(),
        ));
        let site_gateway = Arc::new(SiteGateway::new(state.clone(), router.clone(), gateway_keys));
        let outbox = OutboxAdmin {
            state: state.clone(),
            providers: providers.clone(),
            audit: audit.clone(),
        };
        let data = DataAccess {
            state: state.clone(),
            refresher: refresher.clone(),
            providers: providers.clone(),
            audit: audit.clone(),
            uploads,
            followers: archives.clone(),
            copies: OfficeCopies::of(data_dir),
            remote_operators,
        };
        let followers = FollowerHost::new(data.clone());
        let log_copies = LogCopies(data_dir.bundles().join("logs"));
        let cost = Arc::new(CostRecorder::new(state.clone(), providers.replicas().clone()));
        let questions = Arc::new(QuestionService::new(
            state.clone(),
            authorizer.clone(),
            peers.clone(),
            stores.clone(),
            data.clone(),
            followers.clone(),
            outbox.clone(),
            running.clone(),
            logs.clone(),
            log_copies.clone(),
            site_gateway.clone(),
            Reserve::of(data_dir.root()),
            cost.clone(),
        ));
        let spool = data_dir.bundles().join("spool");
        let log_cargo = Arc::new(LogCargo::new(state.clone(), logs.clone(), spool, log_copies));
        let carrier = Carrier::new(data.clone(), followers.clone(), data_dir.bundles());
        let audit_cargo = Arc::new(AuditCargo::new(state.clone(), audit.clone(), data_dir.clone()));
        // In the order of their importance.
        let cargo: Vec<Arc<dyn Cargo>> = vec![
            Arc::new(SecretCargo {
                state: state.clone(),
                refresher: refresher.clone(),
                secrets: secrets.clone(),
            }),
            Arc::new(MessageCargo::new(state.clone())),
            Arc::new(EachSideCargo {
                state: state.clone(),
                host: providers.each_side().clone(),
                folder: data_dir.bundles(),
            }),
            Arc::new(OfficeCopyCargo(carrier.clone())),
            Arc::new(SegmentCargo(carrier)),
            audit_cargo.clone(),
            log_cargo.clone(),
        ];
        let files = Files {
            loader: loader.clone(),
            policy: policy.clone(),
            refresher: refresher.clone(),
            processes: processes.clone(),
        };
        let bundles = Arc::new(Bundles::new(
            state.clone(),
            bundle_keys,
            files,
            cargo,
            audit.clone(),
            audit_cargo,
            data_dir.bundles(),
        ));
        let starter = Starter::new(
            state.clone(),
            refresher.clone(),
            loader.clone(),
            secrets.clone(),
            running.clone(),
            updates.clone(),
            audit.clone(),
            router.host_services(),
        );
        let start_checks = StartChecker {
            starter: Arc::new(starter),
            refresher: refresher.clone(),
            updates: updates.clone(),
            policy: policy.clone(),
            loader: loader.clone(),
            processes: processes.clone(),
            checks: Arc::default(),
        };
        let alerts =
            Arc::new(Alerts::new(state.clone(), alert_keys, audit.clone(), data_dir.alerts()));
        let dispatcher = Arc::new(InboundDispatcher {
            alerts: alerts.clone(),
            start_checks,
            bundles: bundles.clone(),
            state: state.clone(),
            authorizer: authorizer.clone(),
            router: router.clone(),
            secrets: secrets.clone(),
            stores: stores.clone(),
            data: data.clone(),
            questions: questions.clone(),
            followers,
            each_side: providers.each_side().clone(),
            replicas: providers.replicas().clone(),
            artifacts,
            executor: executor.clone(),
            tracer: tracer.clone(),
        });
        let deployer = Arc::new(Deployer::new(
            state.clone(),
            refresher.clone(),
            policy.clone(),
            loader.clone(),
            secrets.clone(),
            providers.clone(),
            stores.clone(),
            updates.clone(),
            replicas.clone(),
            router.host_services(),
            dev,
        ));
        let snapshots = SnapshotSources {
            state: state.clone(),
            bundles: bundles.clone(),
            replicas: replicas.clone(),
            updates: updates.clone(),
            providers: providers.clone(),
        };
        let problems = Arc::new(Problems::new(snapshots.clone(), alerts.clone()));
        let sources = Arc::new(MetricSources {
            state: state.clone(),
            snapshots,
            problems: problems.clone(),
            running: running.clone(),
            known_damage: known_damage.clone(),
            repeats,
            authorizer,
            providers: providers.clone(),
            followers: archives,
            cost,
            telemetry,
        });

        let node = Self {
            state,
            refresher,
            policy,
            loader,
            secrets,
            providers,
            stores,
            data,
            router,
            site_gateway,
            outbox,
            questions,
            bundles,
            dispatcher,
            deployer,
            alerts,
            problems,
            sources,
            running,
            replicas,
            updates,
            audit,
            logs,
            data_dir: data_dir.clone(),
            database: database.clone(),
            leave: Arc::default(),
            executor,
            log_cargo,
            peers,
            processes,
            known_damage,
            tracer,
        };
        let messages = MessageTables::new(database.clone());
        Ok((Arc::new(node), RecordTable::new(database, key), messages))
    }

    /// The handler of the gateway's requests.
    pub(crate) fn request_handler(&self, options: &GatewayOptions) -> RequestHandler {
        RequestHandler {
            state: self.state.clone(),
            router: self.router.clone(),
            site: self.site_gateway.clone(),
            tracer: self.tracer.clone(),
            websockets: WebSocketServer::new(self.state.clone(), self.router.clone(), options),
        }
    }
}

/// The compiler process: this executable in compile mode. Its CPU time may exceed its wall time, since it has a thread
/// per core.
fn compiler(time: Duration, memory: Option<u64>) -> Result<CompilerProcess> {
    let program = wattle_node_local::system::running_program()
        .context("can't find this executable, which is needed to compile components")?;
    let seconds = time.as_secs().saturating_mul(4).to_string();
    let args = ["compile".into(), "--seconds".into(), seconds.into(), "--memory".into()].to_vec();
    Ok(CompilerProcess { program, args, memory, time })
}

/// The secret that authenticates compiled code on disk. It can't be derived without the node's key.
fn cache_secret(key: &SigningKey) -> [u8; 32] {
    let text = b"wattle code cache v1\0".as_slice();
    *Digest::of(&[text, key.seed()].concat()).as_bytes()
}
