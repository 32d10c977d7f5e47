//! The startup configuration of a mesh node.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use libp2p::Multiaddr;
use tokio::runtime::Handle;
use wattle_contracts::id::{CellName, MeshId, NodeId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::trust::{NodeCertificate, UnixMillis};
use wattle_contracts::wire;
use wattle_mesh_core::keepalive;

use super::audit::{AuditSink, NoAudit};
use super::discovery::JoinTarget;
use super::error::MeshError;
use super::quic::multiaddr;
use super::statement::About;
use super::tcp::Proxy;

/// The configuration for [`Mesh::start`](super::Mesh::start).
#[derive(Debug, Clone)]
pub struct MeshConfig {
    /// The node's private key. Its public half is the node's id.
    pub key: Arc<SigningKey>,
    /// The certificate that proves this node's membership.
    pub certificate: NodeCertificate,
    /// Listen addresses, as QUIC or TCP multiaddresses. Port 0 picks a free port.
    pub listen: Vec<Multiaddr>,
    /// Whether to fall back to TCP, and to listen on it on the number of each UDP port if that is free.
    pub tcp: bool,
    /// Addresses to advertise instead of the listen addresses, e.g. behind port forwarding. If not
    /// empty, no other address is announced and mDNS is disabled.
    pub advertise: Vec<Multiaddr>,
    /// Bootstrap nodes.
    pub join: Vec<JoinTarget>,
    /// The HTTP proxy through which TCP addresses are dialled.
    pub proxy: Option<Proxy>,
    /// Whether to discover nodes on the local network by multicast DNS.
    pub mdns: bool,
    /// Whether traffic to other cells costs money, and is traded for slower failure detection.
    pub metered: bool,
    /// Whether its invitation is to an offline site. The records say so only after its first bundle.
    pub has_joined_offline: bool,
    /// Whether the records come from a backup, so that the node must find out when it has caught up. The node
    /// clears it once they count as current.
    pub is_restored: Arc<AtomicBool>,
    /// The directory through which nodes on one machine discover each other.
    pub host_directory: HostDirectory,
    /// The folder in which known peers are saved. Without one, a restarted node must be given them again.
    pub data: Option<PathBuf>,
    /// The node's initial description of itself.
    pub about: About,
    /// The protocol version that the node announces, until [`Mesh::say_reads`](super::Mesh::say_reads).
    pub reads: u16,
    /// Intervals and timeouts.
    pub timing: Timing,
    /// Resource limits.
    pub limits: Limits,
    /// The node's wall clock.
    pub clock: WallClock,
    /// The runtime on which records are verified. Catching up can take hundreds of signature checks
    /// in a row. `None` uses the mesh's own runtime.
    pub work: Option<Handle>,
    /// The audit log for admissions, refusals and changes.
    pub audit: Arc<dyn AuditSink>,
}

impl MeshConfig {
    /// Creates a configuration that listens on every interface, on a port that the system chooses.
    pub fn new(key: Arc<SigningKey>, certificate: NodeCertificate) -> Self {
        Self {
            key,
            certificate,
            listen: default_listen(),
            tcp: true,
            advertise: Vec::new(),
            join: Vec::new(),
            proxy: None,
            mdns: true,
            metered: false,
            has_joined_offline: false,
            is_restored: Arc::default(),
            host_directory: HostDirectory::Default,
            data: None,
            about: About::default(),
            reads: wire::NEWEST,
            timing: Timing::default(),
            limits: Limits::default(),
            clock: WallClock::default(),
            work: None,
            audit: Arc::new(NoAudit),
        }
    }

    /// The mesh that the certificate is for.
    pub fn mesh(&self) -> MeshId {
        self.certificate.body.mesh
    }

    /// The node's cell, from its label.
    pub(super) fn cell(&self) -> Result<CellName, MeshError> {
        let label = self.about.labels.get(CellName::LABEL);
        label.map_or(Ok(CellName::default()), |name| name.parse().map_err(MeshError::Cell))
    }

    /// The node id that belongs to the key.
    pub fn node(&self) -> NodeId {
        NodeId::from_bytes(self.key.public())
    }
}

/// libp2p's IPv6 QUIC sockets don't accept IPv4, so a node has two listeners.
fn default_listen() -> Vec<Multiaddr> {
    use std::net::{Ipv4Addr, Ipv6Addr};
    vec![multiaddr((Ipv4Addr::UNSPECIFIED, 0).into()), multiaddr((Ipv6Addr::UNSPECIFIED, 0).into())]
}

/// The directory through which nodes on one machine discover each other. mDNS skips the loopback interface.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HostDirectory {
    /// `$XDG_RUNTIME_DIR/wattle`, or a per-user folder in the system's temporary directory.
    Default,
    /// This folder.
    At(PathBuf),
    /// Disabled.
    Off,
}

/// Intervals and timeouts on a local network. Those that wait for a peer grow with its round trip.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Timing {
    /// Interval between gossip rounds while the cell is busy.
    pub gossip: Duration,
    /// Interval between scans of the host-local directory.
    pub host_directory: Duration,
    /// Interval between ticks of the mesh's state machines.
    pub tick: Duration,
    /// Silence after which a keep-alive is sent, unless the line is metered.
    pub keep_alive: Duration,
    /// Interval at which the addresses of known nodes are sent to peers.
    pub peers: Duration,
    /// A connection that receives nothing for this long is closed.
    pub idle_timeout: Duration,
    /// Timeout of the admission handshake.
    pub admission: Duration,
    /// Delay before choosing which of several connections to a peer to keep. More than twice
    /// [`Timing::keep_alive`], so that a dead connection is detected first.
    pub settle: Duration,
    /// Maximum time that a call waits for a pending dial.
    pub dial_wait: Duration,
}

impl Timing {
    /// QUIC's own idle timeout. It is fixed at the handshake, so it only backs up the keep-alives.
    /// A peer of version 0.1 or 0.2 negotiates 5 s, and sends QUIC's keep-alives itself.
    pub const QUIC_IDLE_TIMEOUT: Duration = Duration::from_secs(600);

    /// Timeout of the first response of a peer. Its round trip is unknown, so this limits it.
    pub fn first_response(&self) -> Duration {
        self.admission * 2
    }

    /// The timing of keep-alives.
    pub fn of_keep_alives(&self) -> keepalive::Config {
        keepalive::Config { interval: self.keep_alive, idle_timeout: self.idle_timeout }
    }
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            gossip: Duration::from_millis(500),
            host_directory: Duration::from_secs(1),
            tick: Duration::from_millis(200),
            peers: Duration::from_secs(30),
            idle_timeout: Duration::from_secs(5),
            keep_alive: Duration::from_millis(1500),
            admission: Duration::from_secs(5),
            settle: Duration::from_secs(5),
            dial_wait: Duration::from_secs(1),
        }
    }
}

/// Resource limits. A caller that exceeds one gets `overloaded`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// In-flight calls per peer, in each direction.
    pub calls: usize,
    /// Total size of the arguments of one peer's in-flight calls, in bytes.
    pub held_bytes: usize,
    /// Bytes queued for one peer. Further calls wait.
    pub outgoing_bytes: usize,
    /// Connections to all peers.
    pub connections: u32,
    /// Inbound connections that are not admitted yet, from all addresses. Each may fill the window
    /// of one stream. `core::rate_limiter` limits the share of one address, so it takes many
    /// addresses to lock out others.
    pub pending: u32,
    /// Artifacts that one peer may fetch at once.
    pub artifacts_out: usize,
    /// Nodes that are remembered and gossiped about.
    pub nodes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            calls: 1024,
            held_bytes: 64 * 1024 * 1024,
            outgoing_bytes: 8 * 1024 * 1024,
            connections: 4096,
            pending: 128,
            artifacts_out: 8,
            nodes: 512,
        }
    }
}

/// The wall clock of one node. Tests set it wrong on purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct WallClock {
    /// Offset from the machine's clock, in milliseconds. Positive means ahead.
    pub ahead_millis: i64,
}

impl WallClock {
    /// The time by this clock.
    pub fn now(self) -> UnixMillis {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let millis = u64::try_from(since.as_millis()).unwrap_or(u64::MAX);
        UnixMillis(millis.saturating_add_signed(self.ahead_millis))
    }
}
