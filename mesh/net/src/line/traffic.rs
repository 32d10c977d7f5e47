//! Byte counts by kind of traffic.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use wattle_contracts::call::{CallRoute, Source};
use wattle_contracts::control::Control;

use super::Reading;

/// The purpose of bytes between two nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TrafficKind {
    /// Calls of components and operators, and the framing of the next two kinds.
    Calls,
    /// Published messages and their acknowledgements.
    Messages,
    /// Replication, merges and moves of stores.
    Stores,
    /// Artifacts.
    Files,
    /// Records.
    Records,
    /// Gossip, probes, addresses and clocks.
    Gossip,
    /// Packet headers, acknowledgements, retransmissions and handshakes.
    Overhead,
}

impl TrafficKind {
    /// All kinds.
    pub const ALL: [Self; 7] = [
        Self::Calls,
        Self::Messages,
        Self::Stores,
        Self::Files,
        Self::Records,
        Self::Gossip,
        Self::Overhead,
    ];

    /// The name used in output.
    pub fn name(self) -> &'static str {
        match self {
            Self::Calls => "calls",
            Self::Messages => "messages",
            Self::Stores => "stores",
            Self::Files => "files",
            Self::Records => "records",
            Self::Gossip => "gossip",
            Self::Overhead => "overhead",
        }
    }

    pub(crate) fn of_control(message: &Control) -> Self {
        if matches!(message, Control::Records(_)) { Self::Records } else { Self::Gossip }
    }

    /// The kind of a call's payloads and bodies, unless that is [`TrafficKind::Calls`].
    pub(crate) fn of_call(route: &CallRoute) -> Option<Self> {
        let contract = &route.contract;
        if route.source == Source::Messages {
            return Some(Self::Messages);
        }
        let is_own = (contract.namespace(), contract.package()) == ("wattle", "node");
        let is_store = || contract.interface().is_some_and(|name| STORE_INTERFACES.contains(&name));
        (is_own && is_store()).then_some(Self::Stores)
    }
}

/// The interfaces of `wattle:node` that carry the data of stores.
const STORE_INTERFACES: [&str; 4] = ["replicas", "each-side", "stores", "parcels"];

/// Bytes in both directions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ByteCount {
    /// Bytes sent to the peer.
    pub sent: u64,
    /// Bytes received from the peer.
    pub received: u64,
}

impl ByteCount {
    fn plus(self, other: Self) -> Self {
        Self { sent: self.sent + other.sent, received: self.received + other.received }
    }

    fn minus(self, other: Self) -> Self {
        Self {
            sent: self.sent.saturating_sub(other.sent),
            received: self.received.saturating_sub(other.received),
        }
    }
}

/// The traffic with one peer. The kinds add up to the size of its IP packets.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Traffic(BTreeMap<TrafficKind, ByteCount>);

impl Traffic {
    /// The bytes of one kind.
    pub fn of(&self, kind: TrafficKind) -> ByteCount {
        self.0.get(&kind).copied().unwrap_or_default()
    }

    pub(super) fn add(&mut self, other: &Self) {
        for (kind, more) in &other.0 {
            self.0.insert(*kind, self.of(*kind).plus(*more));
        }
    }
}

/// The running counts of one connection. Those of calls include messages and stores, which share
/// their stream.
#[derive(Debug, Default)]
pub(super) struct Counters {
    counts: [[AtomicU64; 2]; TrafficKind::ALL.len()],
    /// The highest differences so far. Bytes are counted by kind a moment before or after they are
    /// counted in total, and a counter must never decrease.
    derived: [[AtomicU64; 2]; 2],
}

impl Counters {
    pub(super) fn add(&self, kind: TrafficKind, sent: usize, received: usize) {
        let counters = self.counts.get(kind as usize).into_iter().flatten();
        for (counter, more) in counters.zip([sent, received]).filter(|(_, more)| *more > 0) {
            counter.fetch_add(more as u64, Ordering::Relaxed);
        }
    }

    pub(super) fn traffic(&self, reading: Reading) -> Traffic {
        use TrafficKind::{Calls, Files, Gossip, Messages, Overhead, Records, Stores};
        let load = |[sent, received]: &[AtomicU64; 2]| ByteCount {
            sent: sent.load(Ordering::Relaxed),
            received: received.load(Ordering::Relaxed),
        };
        let counts = TrafficKind::ALL.into_iter().zip(self.counts.iter().map(load));
        let mut traffic = Traffic(counts.collect());
        let packets = ByteCount { sent: reading.sent_bytes, received: reading.received_bytes };
        let less = |total: ByteCount, kinds: &[TrafficKind]| {
            kinds.iter().fold(total, |rest, kind| rest.minus(traffic.of(*kind)))
        };
        let derived = [
            (Calls, less(traffic.of(Calls), &[Messages, Stores])),
            (Overhead, less(packets, &[Calls, Files, Records, Gossip])),
        ];
        for ((kind, now), highest) in derived.into_iter().zip(&self.derived) {
            let [sent, received] = highest;
            sent.fetch_max(now.sent, Ordering::Relaxed);
            received.fetch_max(now.received, Ordering::Relaxed);
            traffic.0.insert(kind, load(highest));
        }
        traffic
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kinds_add_up_to_the_packets_and_never_decrease() {
        let counters = Counters::default();
        counters.add(TrafficKind::Calls, 1_000, 300);
        counters.add(TrafficKind::Messages, 700, 0);
        counters.add(TrafficKind::Gossip, 50, 60);
        let reading = Reading { sent_bytes: 1_500, received_bytes: 400, ..Reading::default() };
        let traffic = counters.traffic(reading);
        assert_eq!(traffic.of(TrafficKind::Calls), ByteCount { sent: 300, received: 300 });
        assert_eq!(traffic.of(TrafficKind::Overhead), ByteCount { sent: 450, received: 40 });

        // Written to the stream, and not sent yet.
        counters.add(TrafficKind::Files, 10_000, 0);
        assert_eq!(counters.traffic(reading).of(TrafficKind::Overhead).sent, 450);
    }
}
