//! The life of a node: start, serve, drain, stop.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use futures::FutureExt as _;
use libp2p::Multiaddr;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use wattle_contracts::audit::AuditEvent;
use wattle_contracts::id::{CellName, Labels, NodeId, PublisherKey};
use wattle_contracts::record::StoreDeletion;
use wattle_contracts::trust::Token;
use wattle_contracts::wire;
use wattle_mesh_core::drain::local_work_timeout;
use wattle_mesh_core::names;
use wattle_mesh_core::outbox::Config as OutboxConfig;
use wattle_mesh_core::records::{Arrival, Write};
use wattle_mesh_net::{
    About, HostDirectory, JoinTarget, LoadedRecords, Mesh, MeshConfig, MeshError, Proxy,
    RecordStore, StoreError, WallClock,
};
use wattle_node_base::state::NodeState;
use wattle_node_local::data_dir::{self, DataDir, DataDirLock};
use wattle_node_local::system::disable_core_dumps;
use wattle_node_storage::audit::{self, Audit, Folder};
use wattle_node_storage::state::{Database, RecordTable};
use wattle_node_stores::ProviderAccess as _;
use wattle_node_stores::admin::StoreAdmin;

use super::credentials::{self, NodeCredentials};
use super::own_site::{SavedSite, SiteMover};
use super::signals::StopSignals;
use super::site_wait::SiteWaitFile;
use super::systemd;
use super::threads::Threads;
use crate::api;
use crate::apps::ValueSources;
use crate::calls::messenger;
use crate::exporters::{Exporter, MetricsPage, OtlpSettings};
use crate::gateway::{Gateway, GatewayOptions};
use crate::inbound::NodeService;
use crate::node::{Node, NodeSettings};
use crate::telemetry::Telemetry;
use crate::upgrades::{FIRST_READERS, OwnProgram, Upgrader};

/// The options of `wattle up`.
#[derive(Debug, Clone)]
pub struct UpOptions {
    /// The data folder.
    pub data: PathBuf,
    /// The node's name.
    pub name: String,
    /// A certificate to take over, where the folder has none yet.
    pub certificate: Option<PathBuf>,
    /// The mesh's key, to sign this node's own certificate with.
    pub mesh_key: Option<PathBuf>,
    /// The invitation with which the node joins.
    pub invite: Option<Token>,
    /// Whether this is a mesh of one, for development.
    pub dev: bool,
    /// The addresses on which it listens for other nodes.
    pub listen: Vec<Multiaddr>,
    /// Whether it falls back to TCP, and listens on it.
    pub tcp: bool,
    /// Further TCP ports, on the hosts of its listen addresses.
    pub tcp_ports: Vec<u16>,
    /// The addresses that it announces to other nodes.
    pub advertise: Vec<Multiaddr>,
    /// The nodes that it dials at the start.
    pub join: Vec<JoinTarget>,
    /// The HTTP proxy through which it dials TCP addresses.
    pub proxy: Option<Proxy>,
    /// Whether it discovers nodes on the local network by mDNS.
    pub mdns: bool,
    /// Whether its link to other cells is paid by the byte.
    pub metered: bool,
    /// The folder through which nodes on one machine find each other.
    pub host_directory: HostDirectory,
    /// The labels by which components and providers select it.
    pub labels: Labels,
    /// The publishers that it trusts, in addition to those declared in the mesh.
    pub trust: Vec<PublisherKey>,
    /// Timeout for compiling one component.
    pub compile_time: Duration,
    /// Whether it runs components for WASI 0.3.
    pub wasi_0_3: bool,
    /// Whether large components start with the code of the baseline compiler.
    pub baseline_compiler: bool,
    /// Memory limit for compiling, in bytes. The default is the free memory.
    pub compile_memory: Option<u64>,
    /// The publishers whose programs it starts for providers that are processes.
    pub process_publishers: Vec<PublisherKey>,
    /// Whether operators may call this node's components through other nodes.
    pub remote_operators: bool,
    /// The values that it has for components.
    pub values: ValueSources,
    /// The network address of the API.
    pub api: Option<SocketAddr>,
    /// The host names that the API accepts.
    pub api_hosts: Vec<api::HostName>,
    /// The settings of its HTTP server.
    pub gateway: GatewayOptions,
    /// The address of the Prometheus endpoint, which needs no token.
    pub metrics: Option<SocketAddr>,
    /// The destinations of traces, metrics and logs.
    pub otlp: Option<OtlpSettings>,
    /// Time for calls in flight to finish when the node stops.
    pub drain: Duration,
    /// Size limit of the audit log, in bytes.
    pub audit_limit: u64,
    /// The size and retention limits of the outbox.
    pub outbox: OutboxConfig,
    /// Whether it switches to the release that an admin names.
    pub upgrades: bool,
}

/// The reason why a node has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ended {
    /// It was told to stop.
    Stopped,
    /// It is to start again, with a new program or at another site.
    Switching,
}

/// Runs a node on threads of its own, and blocks until it has stopped. Calls `ready` once the node serves.
// Neither generic nor `async`: the body of such a function, and every task that it spawns, is compiled in the caller's crate.
pub fn run(options: UpOptions, ready: &dyn Fn()) -> Result<Ended> {
    let threads = Threads::start()?;
    // Handlers first: a signal during a slow start must stop the node as well.
    let mut signals = threads.block_on(async { StopSignals::new() })?;
    let ended = threads.block_on(serve(threads.work(), options, &mut signals, ready))?;
    drop(threads);
    Ok(if ended == Ended::Switching && signals.is_pending()? { Ended::Stopped } else { ended })
}

/// `work` has the threads for requests from outside and for long computations.
async fn serve(
    work: Handle,
    options: UpOptions,
    signals: &mut StopSignals,
    ready: &dyn Fn(),
) -> Result<Ended> {
    let data_dir = DataDir::open(&options.data)?;
    let own = OwnProgram::load(data_dir.root(), !options.upgrades)?;
    let lock = Arc::new(data_dir.lock_on_trial(own.fallback())?);
    let key = Arc::new(data_dir.node_key()?);
    let id = data_dir::node_id(&key);
    let mut options = options;
    let NodeCredentials { certificate, throw_away } =
        credentials::load_credentials(&data_dir, &mut options, &key)?;
    SavedSite::note_start(&data_dir, &options.labels);
    let is_joining = certificate.invitation.is_some() || !options.join.is_empty();
    let site_wait = SiteWaitFile::open(&data_dir, CellName::of(&options.labels), is_joining);

    raise_file_limit();
    let folder = Folder::new(DataDir::audit_of(data_dir.root()));
    let audit = Audit::open(folder, key.clone(), WallClock::default(), options.audit_limit)?;
    audit.note(AuditEvent::Started {
        mesh: certificate.body.mesh,
        version: env!("CARGO_PKG_VERSION").into(),
    });
    let (exporter, telemetry) = match options.otlp.take() {
        Some(settings) => {
            let (exporter, telemetry) = Exporter::new(settings)?;
            (Some(exporter), telemetry)
        }
        None => (None, Telemetry::default()),
    };
    let settings = NodeSettings {
        labels: options.labels.clone(),
        trusted: options.trust.clone(),
        compile_time: options.compile_time,
        wasi_0_3: options.wasi_0_3,
        baseline_compiler: options.baseline_compiler,
        compile_memory: options.compile_memory,
        process_publishers: options.process_publishers.clone(),
        dev: options.dev,
        remote_operators: options.remote_operators,
        values: options.values.clone(),
        drain: options.drain,
        telemetry,
    };
    let (node, records, kept) = Node::new(work.clone(), &data_dir, &key, settings, audit.clone())?;
    node.database.allow_tail(&lock);
    // Secrets are decrypted in memory, so disable core dumps and keep other processes of this user from reading it.
    if let Err(error) = disable_core_dumps() {
        tracing::warn!(%error, "a crash of this node may write its memory to a file");
    }
    let gateway = Gateway::bind(&work, options.gateway.clone()).await?;
    let (http, https) = (gateway.http()?, gateway.https()?);
    let socket = api::Socket::bind(&data_dir.socket())?;
    let for_group = api::Socket::bind_for_group()?;
    let remote = match options.api {
        Some(at) => {
            Some(api::RemoteListener::bind(&work, at, options.api_hosts.clone(), &key).await?)
        }
        None => None,
    };
    let remote_at = remote.as_ref().map(api::RemoteListener::address).transpose()?;
    let metrics = match options.metrics {
        Some(at) => Some(MetricsPage::bind(&work, at).await?),
        None => None,
    };
    let metrics_at = metrics.as_ref().map(MetricsPage::address);

    let mut labels = options.labels.clone();
    names::announce(&mut labels, &options.name);
    let about = About {
        labels,
        version: env!("CARGO_PKG_VERSION").into(),
        // One address is announced, which tells other nodes that this is a gateway.
        http: http
            .map(|address| address.to_string())
            .or(https.map(|address| format!("https://{address}"))),
    };
    let records = Arc::new(DiskRecords {
        desired: records,
        site_wait,
        lock: Arc::clone(&lock),
        state: Arc::downgrade(&node.state),
        stores: Arc::downgrade(&node.stores),
    });
    let config =
        MeshConfig { about, reads: own.reads(), ..MeshConfig::new(Arc::clone(&key), certificate) };
    let mesh = start_mesh(&data_dir, &options, config, records, &node).await?;
    node.state.attach(mesh.clone());
    node.refresher.refresh_desired_state(&mesh);
    if let Some(authority) = throw_away {
        credentials::make_admin(&data_dir, &mesh, &authority).await?;
    }
    if options.dev {
        credentials::announce_dev(&data_dir, &key);
    }
    let messenger = messenger::start(&node.router, &mesh, kept, options.outbox.clone())?;

    let stop = CancellationToken::new();
    let tasks = TaskTracker::new();
    let timers = node.spawn_tasks(&tasks, &mesh, &messenger, &stop);
    tasks.spawn(audit::witness(audit.clone(), mesh.clone(), stop.clone()));
    tasks.spawn(credentials::keep_renewed(data_dir.clone(), mesh.clone(), stop.clone()));
    let gateway_stop = CancellationToken::new();
    let handler = Arc::new(node.request_handler(&options.gateway));
    let gateway = work.spawn(gateway.serve(handler, gateway_stop.clone()));
    for socket in [Some(socket), for_group].into_iter().flatten() {
        tasks.spawn(socket.serve(Arc::clone(&node), stop.clone()));
    }
    if let Some(remote) = remote {
        tasks.spawn_on(remote.serve(Arc::clone(&node), stop.clone()), &work);
    }
    if let Some(metrics) = metrics {
        tasks.spawn_on(metrics.serve(Arc::clone(&node.sources), stop.clone()), &work);
    }
    if let Some(exporter) = exporter {
        let (sources, logs) = (Arc::clone(&node.sources), Arc::clone(&node.logs));
        let exported = exporter.run(sources, logs, options.name.clone(), stop.clone());
        tasks.spawn_on(exported, &work);
    }
    announce(&mesh, &data_dir, id, [http, https], remote_at, metrics_at);
    ready();
    systemd::ready();

    let upgrader = Upgrader {
        state: node.state.clone(),
        loader: node.loader.clone(),
        providers: node.providers.clone(),
        running: node.running.clone(),
        replicas: node.replicas.clone(),
        mesh: mesh.clone(),
        lock: Arc::clone(&lock),
        socket: data_dir.socket(),
        own,
    };
    let mover = SiteMover {
        state: node.state.clone(),
        stores: node.stores.clone(),
        mesh: mesh.clone(),
        messenger: messenger.clone(),
        data_dir: data_dir.clone(),
        lock: Arc::clone(&lock),
        site: CellName::of(&options.labels),
    };
    let mut moved = None;
    let (signal, switch) = tokio::select! {
        signal = signals.next() => (signal, None),
        () = node.leave.notified() => ("wattle leave", None),
        Ok(Some(switch)) = tasks.spawn(upgrader.run()) => ("wattle upgrade", Some(switch)),
        Ok(Some(binding)) = tasks.spawn(mover.clone().run()) => {
            moved = Some(binding);
            ("wattle site move", None)
        }
    };
    let restarts = switch.is_some() || moved.is_some();
    tracing::info!(signal, "stopping: draining calls in flight");
    // For systemd, the service runs all through an upgrade or a move.
    if !restarts {
        systemd::stopping(options.drain);
    }
    audit.note(AuditEvent::Stopped { by: signal.into() });
    node.state.stopping().cancel();
    // Stop from the outside in: first new requests and messages, then new calls, then everything.
    messenger.stop();
    let requests = async {
        gateway_stop.cancel();
        if let Err(error) = gateway.await {
            tracing::warn!(%error, "the HTTP server failed");
        }
    };
    let finish = async {
        tokio::join!(requests, messenger.stopped(), timers, node.providers.replicas().hand_over())
    };
    // The drain time bounds the whole shutdown, since service managers kill a slower process.
    let (begun, drain) = (Instant::now(), local_work_timeout(options.drain));
    let rest = || options.drain.saturating_sub(begun.elapsed());
    tokio::select! {
        done = tokio::time::timeout(drain, finish) => {
            if done.is_err() {
                tracing::warn!(
                    "requests, messages or timers were still being handled after {drain:?}; \
                     aborting them"
                );
            }
        }
        () = signals.interrupted() => tracing::warn!("second interrupt: stopping without draining"),
    }
    node.state.leaving().cancel();
    mesh.leave(rest()).await;
    node.providers.stop_processes(rest()).await;
    stop.cancel();
    tasks.close();
    if tokio::time::timeout(Duration::from_secs(2), tasks.wait()).await.is_err() {
        tracing::warn!("some tasks did not stop in time");
    }
    // The process ends only after its blocking tasks, and a compilation may take minutes.
    node.loader.stop_compiling();
    if let Some(binding) = moved
        && let Err(error) = mover.finish(&binding).await
    {
        tracing::error!("can't finish the move to another site: {error:#}");
    }
    drop(mover);
    let is_switching = restarts && node.leave.notified().now_or_never().is_none();
    if let Err(error) = close_tail(&node.database, &lock).await {
        tracing::warn!("earlier versions can't open the data folder: {error:#}");
    }
    drop(node);
    audit.close();
    if let Some((mut own, trial)) = switch
        && let Err(error) = own.change(|programs| programs.begin(trial))
    {
        tracing::error!("can't begin the trial of the new program: {error:#}");
    }
    drop(lock);
    tracing::info!("stopped");
    Ok(if is_switching { Ended::Switching } else { Ended::Stopped })
}

/// Leaves the database complete in one file, as earlier versions expect it.
async fn close_tail(database: &Database, lock: &DataDirLock) -> Result<()> {
    const TIMEOUT: Duration = Duration::from_secs(10);
    let closed = tokio::time::timeout(TIMEOUT, database.close_tail()).await;
    closed.context("the disk does not respond")??;
    lock.release_tail()
}

async fn start_mesh(
    data_dir: &DataDir,
    options: &UpOptions,
    mut config: MeshConfig,
    store: Arc<DiskRecords>,
    node: &Node,
) -> Result<Mesh> {
    let fixed_port = options.dev || !options.listen.is_empty();
    if options.dev {
        config.listen = vec!["/ip4/127.0.0.1/udp/0/quic-v1".parse()?];
    } else if fixed_port {
        config.listen.clone_from(&options.listen);
    } else {
        config.listen = on_port(DEFAULT_PORT);
    }
    config.listen = with_tcp_ports(&config.listen, &options.tcp_ports);
    config.advertise = with_tcp_ports(&options.advertise, &options.tcp_ports);
    config.tcp = options.tcp && !options.dev;
    config.join.clone_from(&options.join);
    config.proxy.clone_from(&options.proxy);
    config.mdns = options.mdns && !options.dev;
    config.metered = options.metered;
    config.has_joined_offline = data_dir.has_invitation_key();
    config.host_directory =
        if options.dev { HostDirectory::Off } else { options.host_directory.clone() };
    config.data = Some(data_dir.root().to_path_buf());
    config.is_restored = node.state.holds().awaits_records();
    config.work = Some(node.executor.work());
    config.audit = node.audit.clone();
    let service = Arc::new(NodeService { dispatcher: Arc::downgrade(&node.dispatcher) });
    let first = Mesh::start(config.clone(), store.clone(), service.clone()).await;
    let started = match first {
        // Another node on this machine has the usual port: any other will do, as they find each
        // other through the host-local directory.
        Err(MeshError::PortInUse { address })
            if !fixed_port && on_port(DEFAULT_PORT).contains(&address) =>
        {
            config.listen = with_tcp_ports(&on_port(0), &options.tcp_ports);
            Mesh::start(config, store, service).await
        }
        other => other,
    };
    started.context("can't join the mesh")
}

/// The default listen port.
pub const DEFAULT_PORT: u16 = 4747;

fn on_port(port: u16) -> Vec<Multiaddr> {
    // QUIC sockets for IPv6 take no IPv4 here, so a node listens twice where it can.
    let v6 = std::net::UdpSocket::bind((std::net::Ipv6Addr::LOCALHOST, 0)).is_ok();
    [Some("/ip4/0.0.0.0"), v6.then_some("/ip6/::")]
        .into_iter()
        .flatten()
        .filter_map(|ip| format!("{ip}/udp/{port}/quic-v1").parse().ok())
        .collect()
}

/// The addresses, and each of the TCP `ports` on their hosts.
fn with_tcp_ports(addresses: &[Multiaddr], ports: &[u16]) -> Vec<Multiaddr> {
    let mut all = addresses.to_vec();
    for port in ports {
        for address in addresses.iter().filter_map(|one| wattle_mesh_net::over_tcp(one, *port)) {
            if !all.contains(&address) {
                all.push(address);
            }
        }
    }
    all
}

fn announce(
    mesh: &Mesh,
    data_dir: &DataDir,
    id: NodeId,
    [http, https]: [Option<SocketAddr>; 2],
    remote: Option<SocketAddr>,
    metrics: Option<SocketAddr>,
) {
    if let Some(warning) = super::UNOPTIMIZED_WARNING {
        tracing::warn!("{warning}");
    }
    let addresses: Vec<String> = mesh.listen_addresses().iter().map(ToString::to_string).collect();
    tracing::info!(
        node = %id,
        listen = addresses.join(" "),
        http = http.map(tracing::field::display),
        https = https.map(tracing::field::display),
        api = %data_dir.socket().display(),
        api_at = remote.map(|at| tracing::field::display(format!("https://{at}#{id}"))),
        metrics = metrics.map(|at| tracing::field::display(format!("http://{at}/metrics"))),
        "ready"
    );
}

/// The mesh's records in the node's database.
struct DiskRecords {
    desired: RecordTable,
    site_wait: SiteWaitFile,
    state: Weak<NodeState>,
    stores: Weak<StoreAdmin>,
    lock: Arc<DataDirLock>,
}

impl RecordStore for DiskRecords {
    fn load(&self) -> Result<LoadedRecords, StoreError> {
        let loaded = self.desired.load().map_err(|error| StoreError(format!("{error:#}")))?;
        if let Some(state) = self.state.upgrade() {
            let deletions =
                loaded.records.iter().filter_map(|it| StoreDeletion::of(&it.record.key));
            state.holds().note(|ledger| {
                deletions.for_each(|deletion| ledger.load(deletion));
                loaded.records.iter().for_each(|it| ledger.expect_deletions(&it.record));
            });
        }
        Ok(loaded)
    }

    fn persist(&self, writes: &[Write]) -> Result<(), StoreError> {
        // A deletion that is stored without this note counts as carried out at the next start.
        let stores =
            self.stores.upgrade().ok_or_else(|| StoreError("the node has stopped".into()))?;
        stores.note_records(writes);

        // Wattle 0.1 would treat records that it can't read as damaged, and 0.2 would ignore their new settings.
        let needs = |write: &Write| match write {
            Write::Current(record) | Write::Lost(record) => record.needs(),
            Write::CurrentGone(_) | Write::LostGone(..) => wire::VERSION,
        };
        let needs = writes.iter().map(needs).max().unwrap_or(wire::VERSION);
        FIRST_READERS
            .into_iter()
            .filter(|(version, _)| *version <= needs)
            .try_for_each(|(_, release)| self.lock.require(release))
            .and_then(|()| self.desired.persist(writes))
            .map_err(|error| StoreError(format!("{error:#}")))
    }

    fn awaits_site_records(&self) -> bool {
        self.site_wait.is_waiting()
    }

    fn arrival(&self) -> Arrival {
        self.site_wait.arrival()
    }

    fn save_site_wait(&self, is_waiting: bool) {
        self.site_wait.set_waiting(is_waiting);
    }
}

/// Raises the limit of open files to the maximum. Each connection is a file, and the gateway may need more than the
/// usual 1,024.
fn raise_file_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if current == maximum {
        return;
    }
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        tracing::warn!(%error, ?current, "failed to raise the limit of open files");
    }
}
