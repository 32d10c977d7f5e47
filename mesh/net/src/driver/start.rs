//! Assembles and starts a mesh node.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use libp2p::swarm::{Config as SwarmConfig, Swarm};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use wattle_contracts::id::NodeId;
use wattle_contracts::record::{OfflineSite, RecordBody, RecordKey};
use wattle_mesh_core::cells::CellPlan;
use wattle_mesh_core::cells::vetting::VettedSummaries;
use wattle_mesh_core::mux;
use wattle_mesh_core::node::{Config as NodeConfig, MeshNode};
use wattle_mesh_core::offline::OfflineSites;
use wattle_mesh_core::redial::{DialTarget, HintSource};
use wattle_mesh_core::time::Time;

use super::clocks::Clocks;
use super::connections::Connections;
use super::contacts::ContactsFile;
use super::descriptions::DescriptionsFile;
use super::dialling::{Dialling, texts};
use super::duplicates::Duplicates;
use super::eviction::EvictionState;
use super::renewal::Renewing;
use super::slow_links::SlowLinkWatch;
use super::view::{RemoteViews, Shown};
use super::{Driver, Inputs};
use crate::admission::AdmissionHandler;
use crate::artifact::{ArtifactExchange, Fetches};
use crate::behaviour::Behaviour;
use crate::bulk::Pacers;
use crate::calls::LinkConfig;
use crate::cell_directory::CellDirectory;
use crate::config::{HostDirectory, MeshConfig};
use crate::control::Inbound;
use crate::discovery::{self, HostFiles, PeersFile, canonical};
use crate::error::MeshError;
use crate::gossip::{Channels, Gossip, StatementPublisher};
use crate::line::Lines;
use crate::member_registry::MemberRegistry;
use crate::mesh::Inner;
use crate::metrics::Metrics;
use crate::peers::Peers;
use crate::progress::TransferRegistry;
use crate::records::{self, RecordSnapshot};
use crate::refusals::Refusals;
use crate::relay::Relays;
use crate::service::{PeerService, RecordStore};
use crate::statement::AboutStatement;
use crate::tcp::Dialler;
use crate::transport;
use crate::view::View;

/// Capacity of the queue of incoming gossip messages.
const GOSSIP_QUEUE: usize = 256;

/// Capacity of the other queues.
const QUEUE: usize = 128;

/// Idle timeout of a connection without streams.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts the node's tasks.
pub(crate) async fn start(
    config: MeshConfig,
    store: Arc<dyn RecordStore>,
    service: Arc<dyn PeerService>,
) -> Result<Inner, MeshError> {
    let (node, mesh) = (config.node(), config.mesh());
    // Don't check the dates: a node with a wrong clock or an expired certificate still serves its apps.
    config.certificate.prove(mesh, node)?;
    if config.listen.is_empty() {
        return Err(MeshError::NoAddress);
    }
    if let Some(address) = config.advertise.iter().find(|address| canonical(address).is_none()) {
        let (address, why) = (address.clone(), "an advertised address must be dialable");
        return Err(MeshError::Listen { address, why: why.into() });
    }
    let metrics = Arc::new(Metrics::default());
    let lines = Arc::new(Lines::default());
    let peers = Arc::new(Peers::new(metrics.clone()));
    let cell_directory = Arc::new(CellDirectory::new(config.cell()?));
    let signer = (config.key.clone(), config.clock);
    let relays = Arc::new(Relays::new(node, signer, &peers, &metrics));
    let host = host_files(&config)?;
    let registry = Arc::new(MemberRegistry::new(&config, cell_directory.clone()));
    let refusals = Arc::new(Refusals::default());
    let dialler = transport::dialler(&config)?;
    let (transfers, pacers) = (TransferRegistry::new(), Arc::new(Pacers::default()));
    let remembered = config.data.as_deref().map(|data| PeersFile::new(data, config.limits.nodes));
    let publisher =
        Arc::new(StatementPublisher::new(config.key.clone(), config.clock, config.data.as_deref()));

    let (gossip_in, gossip_inbox) = mpsc::channel(GOSSIP_QUEUE);
    let (says, said_here) = mpsc::channel(QUEUE);
    let (heard_in, heard) = mpsc::channel(QUEUE);
    let (driver_in, said) = mpsc::channel(QUEUE);
    let (records_in, records_inbox) = mpsc::channel(QUEUE);
    let (hints_in, hints) = mpsc::channel(QUEUE);
    let (commands_in, commands) = mpsc::channel(QUEUE);

    let inbound = Inbound {
        gossip: gossip_in,
        records: records_in,
        driver: driver_in,
        metrics: metrics.clone(),
    };
    let known = remembered.as_ref().map(PeersFile::read).unwrap_or_default();
    let (about, about_changes) =
        watch::channel(AboutStatement { about: config.about.clone(), addresses: Vec::new() });
    let about = Arc::new(about);
    let machine = NodeConfig {
        id: node,
        cell: cell_directory.own().clone(),
        keep_alive: config.timing.of_keep_alives(),
        settle_time: config.timing.settle,
        peer_exchange_interval: config.timing.peers,
        punches_holes: config.advertise.is_empty(),
    };
    let known: Vec<(NodeId, Vec<String>)> =
        known.iter().map(|(node, addresses)| (*node, texts(addresses))).collect();
    let mut driver = Driver {
        node,
        machine: MeshNode::new(machine, Time::ZERO, &known),
        swarm: swarm(&config, &cell_directory, &registry, &refusals, &metrics, &lines, &dialler)?,
        lines: lines.clone(),
        started: Instant::now(),
        rng: rand::make_rng(),
        peers: peers.clone(),
        metrics: metrics.clone(),
        link_config: link_config(&config, &service, &relays, &registry, &metrics),
        artifacts: Arc::new(ArtifactExchange {
            me: node,
            commands: commands_in.downgrade(),
            service: service.clone(),
            metrics: metrics.clone(),
            peers: peers.clone(),
            cell_directory: cell_directory.clone(),
            fetches: Arc::new(Fetches::new(node)),
            transfers: transfers.clone(),
            pacers: pacers.clone(),
            compressors: Default::default(),
            faults: Default::default(),
        }),
        inbound,
        connections: Connections::default(),
        dialling: Dialling::default(),
        dialler: dialler.clone(),
        refusals: refusals.clone(),
        streams: JoinSet::new(),
        says,
        publisher: publisher.clone(),
        about: about.clone(),
        backlogs: Default::default(),
        failing_handlers: Default::default(),
        conditions: Default::default(),
        labels_for_older_author: Default::default(),
        listening: watch::channel(Vec::new()).0,
        reachable: watch::channel(Vec::new()).0,
        view: Arc::new(watch::channel(Arc::new(View::default())).0),
        is_view_stale: true,
        next_view: Time::ZERO,
        shown: Shown::default(),
        remote_views: RemoteViews::default(),
        split_cells: watch::channel(Vec::new()).0,
        contacts_file: ContactsFile::new(config.data.as_deref()),
        descriptions_file: DescriptionsFile::new(config.data.as_deref()),
        logged_plan: CellPlan::default(),
        remember: watch::channel(Vec::new()).0,
        leaving: false,
        ticked: Time::ZERO,
        records: None,
        puts: None,
        cell_directory,
        eviction: EvictionState::default(),
        renewing: Renewing::new(node),
        slow_links: SlowLinkWatch::default(),
        clocks: Clocks::default(),
        summaries: VettedSummaries::default(),
        duplicates: Duplicates::default(),
        wrong_clock: watch::channel(None).0,
        peer_times: watch::Sender::default(),
        registry: registry.clone(),
        config,
    };
    driver.machine.restore_contacts(driver.contacts_file.read());
    *registry.descriptions() = driver.descriptions_file.read();
    // Before any peer can connect: the records say which nodes were revoked.
    let config = &driver.config;
    let replicator = records::start(
        config,
        registry.clone(),
        Arc::downgrade(&driver.view),
        store,
        peers.clone(),
        metrics.clone(),
        records_inbox,
    );
    let (records, puts) = replicator.await?;
    let mut summaries = records.clone();
    summaries.mark_changed();
    (driver.records, driver.puts) = (Some(summaries), Some(puts.clone()));
    driver.read_summaries();
    if is_lone_offline_node(&driver.config, &records.borrow())? {
        tracing::info!("this node is all of an offline site, and looks for no others");
        driver.swarm.behaviour_mut().disable_mdns();
    }
    driver.listen().await?;
    driver.first_hints();

    let config = &driver.config;
    let cell_directory = driver.cell_directory.clone();
    let channels = Channels { inbox: gossip_inbox, says: said_here, heard: heard_in };
    let gossip = Gossip::new(
        config,
        cell_directory,
        registry.clone(),
        peers.clone(),
        metrics.clone(),
        channels,
    );
    let chitchat = gossip.start().await?;
    tokio::spawn(gossip.run(chitchat));
    if let Some(files) = host {
        let (addresses, interval) = (driver.reachable.subscribe(), config.timing.host_directory);
        tokio::spawn(discovery::watch_host(files, addresses, hints_in.clone(), interval));
    }
    if let Some(file) = remembered {
        tokio::spawn(discovery::remember(file, driver.remember.subscribe()));
    }
    let timing = config.timing.clone();
    driver.check_clock(driver.now(), driver.config.clock.now());
    driver.publish_about();
    driver.perform_outputs();

    let inner = Inner {
        node,
        mesh,
        timing,
        peers,
        join: driver.config.join.clone(),
        lines,
        metrics,
        service,
        relays,
        publisher,
        commands: commands_in,
        puts,
        about,
        listening: driver.listening.subscribe(),
        view: driver.view.subscribe(),
        wrong_clock: driver.wrong_clock.subscribe(),
        peer_times: driver.peer_times.subscribe(),
        records,
        leaving: AtomicBool::new(false),
        transfers,
        registry,
        dialler,
        refusals,
        artifacts: driver.artifacts.clone(),
        pacers,
        split_cells: driver.split_cells.subscribe(),
    };
    // The driver keeps a sender alive, because without discovery nothing else holds one.
    let inputs = Inputs { commands, said, hints, heard, about: about_changes, _hints: hints_in };
    tokio::spawn(driver.run(inputs));
    Ok(inner)
}

/// Whether the node is all of an offline site.
fn is_lone_offline_node(config: &MeshConfig, records: &RecordSnapshot) -> Result<bool, MeshError> {
    let cell = config.cell()?;
    let summary = match records.get(&RecordKey::Cell(cell.clone())).map(|record| &record.body) {
        Some(RecordBody::Cell(summary)) => Some(summary),
        _ => None,
    };
    let Some(declaration) = records.get(&OfflineSite::key(&cell)) else {
        let invitation = config.certificate.invitation.as_ref();
        return Ok(config.has_joined_offline && invitation.is_some_and(|one| one.body.uses == 1));
    };
    let sites = OfflineSites::of([declaration]);
    Ok(sites.is_lone_node((config.node(), &cell), summary, config.clock.now()))
}

/// Opens the host-local directory. A failure is only a warning for the default location, but an
/// error for a location that the operator chose.
fn host_files(config: &MeshConfig) -> Result<Option<HostFiles>, MeshError> {
    let place = &config.host_directory;
    match HostFiles::open(place, config.mesh(), config.node()) {
        Err(error) if *place == HostDirectory::Default => {
            tracing::warn!(%error, "nodes on this machine won't discover each other automatically");
            Ok(None)
        }
        opened => opened,
    }
}

fn swarm(
    config: &MeshConfig,
    cell_directory: &Arc<CellDirectory>,
    registry: &Arc<MemberRegistry>,
    refusals: &Arc<Refusals>,
    metrics: &Arc<Metrics>,
    lines: &Arc<Lines>,
    dialler: &Arc<Dialler>,
) -> Result<Swarm<Behaviour>, MeshError> {
    let keypair = transport::keypair(&config.key)?;
    let admission = AdmissionHandler {
        mesh: config.mesh(),
        registry: registry.clone(),
        cell_directory: cell_directory.clone(),
        clock: config.clock,
        timeout: config.timing.admission,
        metrics: metrics.clone(),
        audit: config.audit.clone(),
        refusals: refusals.clone(),
        logged: Mutex::default(),
    };
    let transport = transport::build(
        &keypair,
        &config.timing,
        Arc::new(admission),
        lines.clone(),
        dialler.clone(),
    )?;
    let behaviour = Behaviour::new(&keypair, config, metrics);
    let settings = SwarmConfig::with_tokio_executor().with_idle_connection_timeout(IDLE_TIMEOUT);
    let peer = keypair.public().to_peer_id();
    Ok(Swarm::new(transport, behaviour, peer, settings))
}

fn link_config(
    config: &MeshConfig,
    service: &Arc<dyn PeerService>,
    relays: &Arc<Relays>,
    registry: &Arc<MemberRegistry>,
    metrics: &Arc<Metrics>,
) -> LinkConfig {
    let limits = &config.limits;
    LinkConfig {
        limits: mux::Limits { calls: limits.calls, queued_bytes: limits.outgoing_bytes },
        held_bytes: limits.held_bytes,
        service: service.clone(),
        relays: relays.clone(),
        registry: registry.clone(),
        metrics: metrics.clone(),
    }
}

impl Driver {
    fn first_hints(&mut self) {
        let now = self.now();
        for target in &self.config.join {
            self.machine.add_hint(
                now,
                DialTarget::Address(target.to_string()),
                [],
                HintSource::Flag,
            );
        }
    }
}
