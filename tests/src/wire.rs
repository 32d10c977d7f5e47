//! A network that can be partitioned without root: a UDP forwarder in front of each node. Nodes only know each
//! other's forwarders, so all their traffic passes through one.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use tokio::net::UdpSocket;
use tokio::task::{AbortHandle, JoinSet};

use crate::{ports, seeds};

/// The largest UDP payload.
const DATAGRAM: usize = 65_535;

/// The forwarders of one test.
#[derive(Debug, Clone, Default)]
pub struct Wires {
    /// The addresses of the partitioned nodes. Their packets are dropped silently, without a reset.
    cut_off: Arc<Mutex<BTreeSet<SocketAddr>>>,
    /// The packet loss, per thousand.
    lost: Arc<AtomicU32>,
    /// The state of the random generator. Runs lose the same packets if their order is the same.
    drawn: Arc<AtomicU64>,
    /// The bytes that each address has sent and received.
    bytes: Arc<Mutex<HashMap<SocketAddr, u64>>>,
}

/// The forwarder in front of one node.
#[derive(Debug)]
pub struct Wire {
    inside: SocketAddr,
    outside: SocketAddr,
    task: AbortHandle,
}

impl Wires {
    /// A forwarder to a node that is to be started behind it.
    pub async fn string(&self) -> Wire {
        let inside = ports::udp();
        // Reserved for TCP too, which a node tries if it is given the wire as `--join IP:PORT`.
        let outside = ports::udp();
        let socket = ports::bound(|| std::net::UdpSocket::bind(outside));
        socket.set_nonblocking(true).expect("a socket can be non-blocking");
        let socket = UdpSocket::from_std(socket).expect("UDP works here");
        let task = tokio::spawn(forward(Arc::new(socket), inside, self.clone())).abort_handle();
        Wire { inside, outside, task }
    }

    /// Drops every packet to and from the node behind `wire` from now on.
    pub fn cut_off(&self, wire: &Wire) {
        self.cut_off.lock().unwrap().insert(wire.inside);
    }

    /// Undoes [`Wires::cut_off`] for this node.
    pub fn reconnect(&self, wire: &Wire) {
        self.cut_off.lock().unwrap().remove(&wire.inside);
    }

    /// Drops `of_a_thousand` in a thousand packets at random from now on.
    pub fn lose(&self, of_a_thousand: u32) {
        self.lost.store(of_a_thousand, Ordering::Relaxed);
    }

    /// Heals all partitions.
    pub fn heal(&self) {
        self.cut_off.lock().unwrap().clear();
        self.lose(0);
    }

    /// The bytes of UDP payload that were sent to or by the node behind `wire`.
    pub fn bytes(&self, wire: &Wire) -> u64 {
        self.bytes.lock().unwrap().get(&wire.inside).copied().unwrap_or_default()
    }

    /// Counts a packet, and returns whether it is lost.
    fn drops(&self, from: SocketAddr, to: SocketAddr, length: usize) -> bool {
        for end in [from, to] {
            *self.bytes.lock().unwrap().entry(end).or_default() += length as u64;
        }
        let cut_off = self.cut_off.lock().unwrap();
        cut_off.contains(&from) || cut_off.contains(&to) || self.loses_one()
    }

    fn loses_one(&self) -> bool {
        let lost = self.lost.load(Ordering::Relaxed);
        seeds::mix(self.drawn.fetch_add(1, Ordering::Relaxed)) % 1000 < u64::from(lost)
    }
}

impl Wire {
    /// The address on which the node listens.
    pub fn inside(&self) -> SocketAddr {
        self.inside
    }

    /// The address at which other nodes reach it.
    pub fn outside(&self) -> SocketAddr {
        self.outside
    }

    /// The value for `--advertise`. It names only QUIC, since a wire forwards only UDP.
    pub fn advertised(&self) -> String {
        format!("/ip4/{}/udp/{}/quic-v1", self.outside.ip(), self.outside.port())
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Forwards packets to `node`, and its replies back. Each peer gets its own socket towards the node, which
/// tells the replies apart. A peer is identified by its source address, which is also its listening address.
async fn forward(outside: Arc<UdpSocket>, node: SocketAddr, wires: Wires) {
    let mut flows: HashMap<SocketAddr, Arc<UdpSocket>> = HashMap::new();
    let mut ways_back = JoinSet::new();
    let mut buffer = vec![0; DATAGRAM];
    loop {
        // An error is an ICMP message about an earlier packet: UDP goes on.
        let Ok((length, peer)) = outside.recv_from(&mut buffer).await else { continue };
        if wires.drops(peer, node, length) {
            continue;
        }
        let flow = match flows.entry(peer) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let flow = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("UDP works here");
                flow.connect(node).await.expect("a UDP socket can be connected");
                let flow = Arc::new(flow);
                let (to, wires) = (Arc::clone(&outside), wires.clone());
                ways_back.spawn(back(Arc::clone(&flow), to, node, peer, wires));
                new.insert(flow)
            }
        };
        let _ = flow.send(&buffer[..length]).await;
    }
}

async fn back(
    flow: Arc<UdpSocket>,
    outside: Arc<UdpSocket>,
    node: SocketAddr,
    peer: SocketAddr,
    wires: Wires,
) {
    let mut buffer = vec![0; DATAGRAM];
    loop {
        let Ok(length) = flow.recv(&mut buffer).await else { continue };
        if !wires.drops(node, peer, length) {
            let _ = outside.send_to(&buffer[..length], peer).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn packets_pass_both_ways_before_the_partition_and_after_the_heal() {
        let wires = Wires::default();
        let wire = wires.string().await;
        let node = UdpSocket::bind(wire.inside()).await.unwrap();
        let peer = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let mut buffer = [0; 10];

        peer.send_to(b"one", wire.outside()).await.unwrap();
        let (length, from) = node.recv_from(&mut buffer).await.unwrap();
        assert_eq!(&buffer[..length], b"one");
        node.send_to(b"two", from).await.unwrap();
        let (length, from) = peer.recv_from(&mut buffer).await.unwrap();
        assert_eq!((&buffer[..length], from), (&b"two"[..], wire.outside()));

        wires.cut_off(&wire);
        peer.send_to(b"lost", wire.outside()).await.unwrap();
        let lost = tokio::time::timeout(Duration::from_millis(50), node.recv_from(&mut buffer));
        assert!(lost.await.is_err());
        wires.heal();
        wires.lose(300);
        let lost = (0..10_000).filter(|_| wires.loses_one()).count();
        assert!((2_800..3_200).contains(&lost), "{lost}");
        wires.heal();
        peer.send_to(b"three", wire.outside()).await.unwrap();
        let (length, _) = node.recv_from(&mut buffer).await.unwrap();
        assert_eq!(&buffer[..length], b"three");
    }
}
