//! Simulates dialling and handshakes.

use std::time::Duration;

use wattle_contracts::id::NodeId;
use wattle_mesh_core::line::Transport;
use wattle_mesh_core::redial::DialTarget;
use wattle_mesh_core::time::Time;

use super::pipes::Pipe;
use super::{Event, ForNode, SimulatedMesh, address};

/// Timeout of a handshake that gets no response.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Approximate number of packets per side in a handshake: QUIC's two flights, the certificates, and their
/// confirmation. An unanswered dialler sends its first packet as often before it times out.
const HANDSHAKE_PACKETS: u64 = 4;

impl SimulatedMesh {
    /// `over` is the transport of a fallback or of a return from it, and `None` for the redial loop.
    pub(super) fn dial(
        &mut self,
        from: usize,
        (target, over): (DialTarget, Option<Transport>),
        addresses: &[String],
    ) {
        let transport = over.unwrap_or(Transport::Quic);
        self.traffic.dials += HANDSHAKE_PACKETS;
        if self.quic.is_some() && transport == Transport::Quic {
            return self.quic_dial(from, target, addresses);
        }
        let number = match &target {
            DialTarget::Node(node) => self.number_of(*node),
            DialTarget::Address(text) => self.by_address.get(text).copied(),
        };
        let known = addresses.iter().any(|text| self.by_address.get(text).copied() == number);
        let fails = self.now.plus(HANDSHAKE_TIMEOUT);
        let Some(to) = number.filter(|to| *to != from && known) else {
            return self.plan(fails, from, ForNode::DialFailed(target, over));
        };
        let is_open = self.fabric.may_dial(from, to)
            || (transport == Transport::Quic && self.was_contacted_by(from, to));
        let is_there = self.is_up(to) && is_open;
        let there = self.fabric.packet(transport, from, to, &mut self.rng);
        let back = self.fabric.packet(transport, to, from, &mut self.rng);
        match (is_there, there, back) {
            (true, Some(there), Some(back)) => {
                // A round trip for QUIC, and one for the certificates.
                let at = self.now.plus((there + back) * 2);
                let life = |number: usize| self.nodes.get(number).map_or(0, |node| node.life);
                let (from, to) = ((from, life(from)), (to, life(to)));
                self.queue.put(at, Event::Established { from, to, target, over });
            }
            (true, Some(_), None) => {
                if let Some(by) = self.nodes.get(from).map(|node| node.id) {
                    self.plan(fails, to, ForNode::InboundHandshake(by));
                }
                self.plan(fails, from, ForNode::DialFailed(target, over));
            }
            _ => self.plan(fails, from, ForNode::DialFailed(target, over)),
        }
    }

    /// Dials a node that dials this one at the same moment: the packets of each open its own NAT for
    /// the other's. The second of the two gets through.
    pub(super) fn dial_together(&mut self, from: usize, node: NodeId) {
        let Some(to) = self.number_of(node) else { return };
        self.unfinished_handshakes.insert((from, to), self.now);
        self.dial(from, (DialTarget::Node(node), None), &[address(node)]);
    }

    /// Whether the NAT in front of `to` admits packets from `from`.
    fn was_contacted_by(&self, from: usize, to: usize) -> bool {
        let lately = |at: &Time| self.now.since(*at) < HANDSHAKE_TIMEOUT;
        let both = [(from, to), (to, from)];
        both.iter().all(|way| self.unfinished_handshakes.get(way).is_some_and(lately))
    }

    pub(super) fn established(
        &mut self,
        (from, from_life): (usize, u64),
        (to, to_life): (usize, u64),
        (target, over): (&DialTarget, Option<Transport>),
    ) {
        let transport = over.unwrap_or(Transport::Quic);
        let life = |number: usize| self.nodes.get(number).map(|node| node.life);
        if life(from) != Some(from_life) {
            return;
        }
        let passes =
            self.fabric.carries(transport, from, to) && self.fabric.carries(transport, to, from);
        let is_refused = (self.is_mixed && self.is_too_old(from, to))
            || self.machine(to).is_some_and(|machine| machine.is_draining());
        if !passes || is_refused || life(to) != Some(to_life) || !self.is_up(to) {
            let fails = self.now.plus(HANDSHAKE_TIMEOUT);
            return self.plan(fails, from, ForNode::DialFailed(target.clone(), over));
        }
        let ids = (self.id_of(from), self.id_of(to));
        let (Some(from_id), Some(to_id)) = ids else { return };
        self.traffic.dials += HANDSHAKE_PACKETS;
        let cells = (self.cell_of(from), self.cell_of(to));
        let (Some(from_cell), Some(to_cell)) = cells else { return };
        self.next_pipe += 1;
        let (id, now) = (self.next_pipe, self.now);
        let round_trip = self.fabric.quality(from, to).latency * 2;
        let pipe = Pipe::new(from, to, now, round_trip, transport);
        self.pipes.insert(id, pipe);
        self.with(to, |machine, cx| {
            machine.connected((id, from_id, &from_cell), transport, None, cx);
            machine.heard(id, 0, round_trip, cx);
        });
        self.with(from, |machine, cx| {
            machine.connected((id, to_id, &to_cell), transport, Some(target), cx);
            machine.heard(id, 0, round_trip, cx);
        });
    }

    /// Whether the records of one of the two need a version that the other one does not read.
    fn is_too_old(&self, one: usize, other: usize) -> bool {
        let refuses = |one: usize, other: usize| match (self.machine(one), self.machine(other)) {
            (Some(one), Some(other)) => other.reads() < one.needs(),
            _ => false,
        };
        refuses(one, other) || refuses(other, one)
    }
}
