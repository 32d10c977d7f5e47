//! The measurements of each connection: its round trip, and its bytes by kind of traffic.

mod charges;
mod counted;
mod traffic;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;

use libp2p::PeerId;
use libp2p::core::ConnectedPoint;
use wattle_contracts::id::NodeId;
use wattle_mesh_core::line::Transport;

pub use charges::Charges;
pub(crate) use counted::Counted;
use traffic::Counters;
pub use traffic::{ByteCount, Traffic, TrafficKind};

/// Maximum number of peers whose traffic is remembered after their last connection has ended.
const MAX_PEERS: usize = 8192;

/// A transport's own statistics of a connection.
pub(crate) trait Gauge: Debug + Send + Sync {
    fn read(&self) -> Reading;
}

/// The statistics of a connection at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Reading {
    /// The smoothed round trip.
    pub(crate) round_trip: Duration,
    /// Bytes of IP packets, with their headers.
    pub(crate) sent_bytes: u64,
    pub(crate) received_bytes: u64,
    /// The size of the largest IP packet that is known to get through, in bytes.
    pub(crate) mtu: u16,
}

/// The measurements of one connection. Its transport holds it for as long as the connection lives.
#[derive(Debug)]
pub(crate) struct Line {
    transport: Transport,
    gauge: Box<dyn Gauge>,
    is_metered: AtomicBool,
    counters: Counters,
    /// Set if the connection leaves the cell.
    charges: OnceLock<Arc<Charges>>,
}

impl Line {
    pub(crate) fn new(transport: Transport, gauge: impl Gauge + 'static) -> Arc<Self> {
        Arc::new(Self {
            transport,
            gauge: Box::new(gauge),
            is_metered: AtomicBool::new(false),
            counters: Counters::default(),
            charges: OnceLock::new(),
        })
    }

    pub(crate) fn transport(&self) -> Transport {
        self.transport
    }

    pub(crate) fn read(&self) -> Reading {
        self.gauge.read()
    }

    /// Whether the connection leaves the cell, and one of its ends pays for each byte.
    pub(crate) fn is_metered(&self) -> bool {
        self.is_metered.load(Ordering::Relaxed)
    }

    pub(crate) fn set_metered(&self) {
        self.is_metered.store(true, Ordering::Relaxed);
    }

    /// Counts bytes of a stream.
    pub(crate) fn count(&self, kind: TrafficKind, sent: usize, received: usize) {
        self.counters.add(kind, sent, received);
    }

    pub(crate) fn traffic(&self) -> Traffic {
        self.counters.traffic(self.read())
    }

    /// The charges to which its calls add, if the connection leaves the cell.
    pub(crate) fn charges(&self) -> Option<&Charges> {
        self.charges.get().map(|charges| &**charges)
    }

    /// The bytes of its IP packets in both directions, if it leaves the cell.
    fn far_bytes(&self) -> u64 {
        let reading = self.charges().map(|_| self.read()).unwrap_or_default();
        reading.sent_bytes + reading.received_bytes
    }
}

#[cfg(test)]
impl Line {
    /// A line without a connection, which leaves the cell unless it `is_near`.
    pub(crate) fn unconnected(is_near: bool) -> Arc<Self> {
        #[derive(Debug)]
        struct Silent;
        impl Gauge for Silent {
            fn read(&self) -> Reading {
                Reading::default()
            }
        }

        let line = Self::new(Transport::Quic, Silent);
        if !is_near {
            line.charges.get_or_init(Arc::default);
        }
        line
    }
}

/// The lines of all connections, and the traffic of those that have ended.
#[derive(Debug, Default)]
pub(crate) struct Lines(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    /// Admitted connections that the swarm has not reported yet.
    arriving: Vec<(PeerId, ConnectedPoint, Weak<Line>)>,
    peers: BTreeMap<NodeId, PeerLines>,
    /// The round trip of the latest TLS handshake that this node has started.
    handshake_round_trip: Option<Duration>,
    /// The bytes of the connections to other cells that have ended.
    ended_far_bytes: u64,
    /// The bytes of the calls to and from other cells, by their targets.
    charges: Arc<Charges>,
}

#[derive(Debug, Default)]
struct PeerLines {
    open: Vec<Arc<Line>>,
    ended: Traffic,
}

impl Lines {
    /// Records a completed TLS handshake.
    pub(crate) fn secured(&self, point: &ConnectedPoint, round_trip: Duration) {
        if point.is_dialer() {
            self.table().handshake_round_trip = Some(round_trip);
        }
    }

    pub(crate) fn handshake_round_trip(&self) -> Option<Duration> {
        self.table().handshake_round_trip
    }

    /// Announces the line of an admitted connection, which libp2p can't pass to the driver.
    pub(crate) fn arrive(&self, peer: PeerId, point: &ConnectedPoint, line: &Arc<Line>) {
        let mut table = self.table();
        table.arriving.retain(|(.., line)| line.strong_count() > 0);
        table.arriving.push((peer, point.clone(), Arc::downgrade(line)));
    }

    /// The line of a connection that the swarm has established. `None` if it has already ended.
    pub(crate) fn open(
        &self,
        (node, peer): (NodeId, PeerId),
        point: &ConnectedPoint,
        is_near: bool,
    ) -> Option<Arc<Line>> {
        let mut table = self.table();
        table.arriving.retain(|(.., line)| line.strong_count() > 0);
        // The swarm may add the peer's id to the address.
        let address = |point: &ConnectedPoint| {
            (point.is_dialer(), crate::discovery::without_peer(point.get_remote_address()))
        };
        let is_it = |(from, at, _): &(PeerId, ConnectedPoint, _)| {
            *from == peer && address(at) == address(point)
        };
        let place = table.arriving.iter().position(is_it)?;
        let line = table.arriving.remove(place).2.upgrade()?;
        if !is_near {
            line.charges.get_or_init(|| table.charges.clone());
        }
        table.peers.entry(node).or_default().open.push(line.clone());
        Some(line)
    }

    /// Adds the traffic of a connection that has ended to its peer's.
    pub(crate) fn close(&self, node: NodeId, line: &Arc<Line>) {
        let mut table = self.table();
        table.ended_far_bytes += line.far_bytes();
        let is_full = table.peers.len() > MAX_PEERS;
        let Some(lines) = table.peers.get_mut(&node) else { return };
        lines.open.retain(|open| !Arc::ptr_eq(open, line));
        lines.ended.add(&line.traffic());
        if is_full && lines.open.is_empty() {
            table.peers.remove(&node);
        }
    }

    /// The traffic with each peer since this node started.
    pub(crate) fn traffic(&self) -> BTreeMap<NodeId, Traffic> {
        let total = |lines: &PeerLines| {
            let mut total = lines.ended.clone();
            lines.open.iter().for_each(|line| total.add(&line.traffic()));
            total
        };
        self.table().peers.iter().map(|(node, lines)| (*node, total(lines))).collect()
    }

    /// The bytes of all IP packets to and from other cells since this node started.
    pub(crate) fn far_bytes(&self) -> u64 {
        let table = self.table();
        let open = table.peers.values().flat_map(|lines| &lines.open);
        table.ended_far_bytes + open.map(|line| line.far_bytes()).sum::<u64>()
    }

    pub(crate) fn charges(&self) -> Arc<Charges> {
        self.table().charges.clone()
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
