//! The simulated network: latency, packet loss and partitions.
//!
//! Connections behave like QUIC: lost packets are retransmitted in order until the connection times out, so
//! loss appears as delay. Times are whole microseconds and random numbers are integers, so a run is the same
//! on every machine.

use std::time::Duration;

use rand::{Rng, RngExt as _};
use wattle_mesh_core::line::Transport;
use wattle_mesh_core::time::Time;

use super::nodes::NodeSet;

/// The quality of a link. Shares are in millionths.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quality {
    /// The minimum delay of a packet.
    pub latency: Duration,
    /// The maximum extra delay of most packets. One in a hundred gets up to five times as much.
    pub jitter: Duration,
    /// The share of packets that are lost.
    pub loss_ppm: u32,
    /// The share of control messages that arrive twice.
    pub duplicate_ppm: u32,
    /// The share of control messages that are reordered.
    pub reorder_ppm: u32,
    /// Bytes per second that all messages over this link share, in each direction.
    pub bandwidth: Option<u64>,
}

impl Default for Quality {
    fn default() -> Self {
        Self {
            latency: Duration::from_millis(1),
            jitter: Duration::from_millis(1),
            loss_ppm: 0,
            duplicate_ppm: 0,
            reorder_ppm: 0,
            bandwidth: None,
        }
    }
}

/// The links between two sets of nodes, in both directions.
#[derive(Debug, Clone)]
pub struct NetworkLink {
    /// One side.
    pub one: NodeSet,
    /// The other side.
    pub other: NodeSet,
    /// The quality of the links.
    pub quality: Quality,
}

#[derive(Debug)]
struct Rule {
    id: u64,
    link: NetworkLink,
    /// The time until which earlier traffic occupies the link, in each direction.
    busy: [Time; 2],
}

#[derive(Debug)]
struct Block {
    id: u64,
    from: NodeSet,
    to: NodeSet,
    spares_tcp: bool,
}

/// The delivery of a sent message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Transit {
    /// The delay.
    pub takes: Duration,
    /// Whether later messages wait for it.
    pub in_order: bool,
    /// The delay of its duplicate, if any.
    pub again: Option<Duration>,
}

/// The network.
#[derive(Debug)]
pub struct Fabric {
    usual: Quality,
    /// The last matching rule applies.
    rules: Vec<Rule>,
    blocks: Vec<Block>,
    /// Sets of nodes behind a NAT, which only nodes of the same set can dial.
    nats: Vec<NodeSet>,
    next: u64,
}

/// Maximum number of consecutive losses. A connection would time out before more.
const MAX_LOSSES_IN_A_ROW: u32 = 12;

/// Maximum queueing time at a link with limited bandwidth, after which datagrams are dropped.
const MAX_QUEUEING_TIME: Duration = Duration::from_millis(500);

impl Fabric {
    /// Creates a network in which all links have the quality `usual`.
    pub fn new(usual: Quality) -> Self {
        Self { usual, rules: Vec::new(), blocks: Vec::new(), nats: Vec::new(), next: 0 }
    }

    /// Overrides the quality of the links between two sets of nodes, until undone.
    pub fn set(&mut self, link: NetworkLink) -> u64 {
        self.next += 1;
        self.rules.push(Rule { id: self.next, link, busy: [Time::ZERO; 2] });
        self.next
    }

    /// Blocks all packets in one direction, until undone.
    pub fn block(&mut self, from: NodeSet, to: NodeSet) -> u64 {
        self.next += 1;
        self.blocks.push(Block { id: self.next, from, to, spares_tcp: false });
        self.next
    }

    /// Blocks UDP in one direction, until undone.
    pub fn block_udp(&mut self, from: NodeSet, to: NodeSet) -> u64 {
        self.next += 1;
        self.blocks.push(Block { id: self.next, from, to, spares_tcp: true });
        self.next
    }

    /// Puts these nodes behind a NAT.
    pub fn hide(&mut self, inside: NodeSet) {
        self.nats.push(inside);
    }

    /// Undoes a [`Fabric::set`] or a [`Fabric::block`].
    pub fn undo(&mut self, id: u64) {
        self.rules.retain(|rule| rule.id != id);
        self.blocks.retain(|block| block.id != id);
    }

    /// Whether the traffic of some nodes may wait for that of others.
    pub(super) fn has_queues(&self) -> bool {
        self.rules.iter().any(|rule| rule.link.quality.bandwidth.is_some())
    }

    /// Whether packets of any transport pass from one node to another.
    pub fn passes(&self, from: usize, to: usize) -> bool {
        self.carries(Transport::Tcp, from, to)
    }

    /// Whether the packets of one transport pass from one node to another.
    pub fn carries(&self, over: Transport, from: usize, to: usize) -> bool {
        let mut blocks =
            self.blocks.iter().filter(|one| over == Transport::Quic || !one.spares_tcp);
        !blocks.any(|block| block.from.has(from) && block.to.has(to))
    }

    /// Whether `from` can dial `to`, ignoring partitions.
    pub fn may_dial(&self, from: usize, to: usize) -> bool {
        self.nats.iter().all(|inside| !inside.has(to) || inside.has(from))
    }

    /// The quality of the link between two nodes.
    pub fn quality(&self, from: usize, to: usize) -> Quality {
        let rule = self.rules.iter().rev().find(|rule| rule.direction(from, to).is_some());
        rule.map_or(self.usual, |rule| rule.link.quality)
    }

    /// The delay of one packet, or `None` if it is lost.
    pub fn packet(
        &self,
        over: Transport,
        from: usize,
        to: usize,
        rng: &mut impl Rng,
    ) -> Option<Duration> {
        let quality = self.quality(from, to);
        let lost = !self.carries(over, from, to) || draw(quality.loss_ppm, rng);
        (!lost).then(|| quality.delay(rng))
    }

    /// The delivery of a datagram of `bytes`, or `None` if it is lost or the link's queue is full.
    pub fn datagram(
        &mut self,
        now: Time,
        (from, to): (usize, usize),
        bytes: usize,
        rng: &mut impl Rng,
    ) -> Option<Transit> {
        if !self.carries(Transport::Quic, from, to) {
            return None;
        }
        let rule = self.rules.iter_mut().rev().find_map(|rule| {
            let direction = rule.direction(from, to)?;
            Some((rule, direction))
        });
        let (quality, queued) = match rule {
            Some((rule, direction)) if rule.waits(now, direction) > MAX_QUEUEING_TIME => {
                (rule.link.quality, None)
            }
            Some((rule, direction)) => (rule.link.quality, Some(rule.queue(now, direction, bytes))),
            None => (self.usual, Some(self.usual.serialize(bytes))),
        };
        let takes = quality.delay(rng).saturating_add(queued?);
        let is_lost = draw(quality.loss_ppm, rng);
        let in_order = !draw(quality.reorder_ppm, rng);
        let twice = draw(quality.duplicate_ppm, rng);
        let again = twice.then(|| takes.saturating_add(quality.delay(rng)));
        (!is_lost).then_some(Transit { takes, in_order, again })
    }

    /// The delivery of a message of `bytes`, including retransmissions. Ignores partitions.
    pub fn transit(
        &mut self,
        now: Time,
        (from, to): (usize, usize),
        bytes: usize,
        rng: &mut impl Rng,
    ) -> Transit {
        let rule = self.rules.iter_mut().rev().find_map(|rule| {
            let direction = rule.direction(from, to)?;
            Some((rule, direction))
        });
        let (quality, queued) = match rule {
            Some((rule, direction)) => (rule.link.quality, rule.queue(now, direction, bytes)),
            None => (self.usual, self.usual.serialize(bytes)),
        };
        let mut takes = quality.delay(rng).saturating_add(queued);
        // A probe timeout is about three times the latency (RFC 9002, section 6.2), and doubles.
        let mut again = (quality.latency * 3).max(Duration::from_millis(30));
        for _ in 0..MAX_LOSSES_IN_A_ROW {
            if !draw(quality.loss_ppm, rng) {
                break;
            }
            takes = takes.saturating_add(again);
            again = (again * 2).min(Duration::from_secs(3));
        }
        let in_order = !draw(quality.reorder_ppm, rng);
        let twice = draw(quality.duplicate_ppm, rng);
        Transit { takes, in_order, again: twice.then(|| takes.saturating_add(quality.delay(rng))) }
    }
}

impl Rule {
    /// The current queueing delay.
    fn waits(&self, now: Time, direction: usize) -> Duration {
        self.busy.get(direction).map_or(Duration::ZERO, |busy| busy.since(now))
    }

    fn direction(&self, from: usize, to: usize) -> Option<usize> {
        let NetworkLink { one, other, .. } = &self.link;
        match () {
            () if one.has(from) && other.has(to) => Some(0),
            () if other.has(from) && one.has(to) => Some(1),
            () => None,
        }
    }

    /// Queues `bytes` behind earlier traffic.
    fn queue(&mut self, now: Time, direction: usize, bytes: usize) -> Duration {
        let takes = self.link.quality.serialize(bytes);
        let Some(busy) = self.busy.get_mut(direction).filter(|_| !takes.is_zero()) else {
            return Duration::ZERO;
        };
        *busy = now.max(*busy).plus(takes);
        busy.since(now)
    }
}

impl Quality {
    fn delay(&self, rng: &mut impl Rng) -> Duration {
        let jitter = u64::try_from(self.jitter.as_micros()).unwrap_or(u64::MAX / 8);
        if jitter == 0 {
            return self.latency;
        }
        // The product of two random numbers favours short delays.
        let (one, two) = (rng.random_range(0..=jitter), rng.random_range(0..=1024u64));
        let longer = if draw(10_000, rng) { 5 } else { 1 };
        self.latency.saturating_add(Duration::from_micros(one * two / 1024 * longer))
    }

    fn serialize(&self, bytes: usize) -> Duration {
        match self.bandwidth {
            Some(rate) => {
                Duration::from_micros((bytes as u64).saturating_mul(1_000_000) / rate.max(1))
            }
            None => Duration::ZERO,
        }
    }
}

/// Returns true with a probability of `ppm` in a million.
pub(crate) fn draw(ppm: u32, rng: &mut impl Rng) -> bool {
    ppm > 0 && rng.random_range(0..1_000_000u32) < ppm
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Seeded;

    #[test]
    fn a_partition_is_directional_and_can_be_undone() {
        let mut fabric = Fabric::new(Quality::default());
        let cut = fabric.block(NodeSet::of([0, 1]), NodeSet::of([2]));
        assert!(!fabric.passes(1, 2) && fabric.passes(2, 1) && fabric.passes(0, 1));
        fabric.undo(cut);
        assert!(fabric.passes(1, 2));
    }

    #[test]
    fn nodes_behind_a_nat_are_reached_only_from_inside() {
        let mut fabric = Fabric::new(Quality::default());
        fabric.hide(NodeSet::of([2, 3]));
        assert!(fabric.may_dial(2, 0) && fabric.may_dial(3, 2) && !fabric.may_dial(0, 2));
    }

    #[test]
    fn messages_share_the_bandwidth_of_a_link() {
        let mut fabric = Fabric::new(Quality::default());
        let quality = Quality {
            latency: Duration::from_millis(10),
            jitter: Duration::ZERO,
            bandwidth: Some(1000),
            ..Quality::default()
        };
        fabric.set(NetworkLink { one: NodeSet::of([0]), other: NodeSet::of([1, 2]), quality });
        let mut rng = Seeded::new(1);
        let mut takes =
            |from, to| fabric.transit(Time::ZERO, (from, to), 500, &mut rng).takes.as_millis();
        assert_eq!([takes(0, 1), takes(0, 2), takes(1, 0)], [510, 1010, 510]);
    }

    #[test]
    fn packet_loss_appears_as_latency() {
        let quality = Quality { loss_ppm: 500_000, ..Quality::default() };
        let mut fabric = Fabric::new(quality);
        let mut rng = Seeded::new(7);
        let takes: Vec<Duration> =
            (0..1000).map(|_| fabric.transit(Time::ZERO, (0, 1), 100, &mut rng).takes).collect();
        let late = takes.iter().filter(|takes| **takes > Duration::from_millis(20)).count();
        assert!((450..550).contains(&late), "{late}");
    }
}
