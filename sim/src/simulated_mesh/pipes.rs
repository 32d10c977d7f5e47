//! Pipes: a model of connections, their messages, and how each side detects their loss. It follows QUIC with a
//! real node's timing, and simulates single packets only where they matter.

use std::collections::VecDeque;
use std::time::Duration;

use rand::RngExt as _;
use wattle_contracts::call::CallHeader;
use wattle_contracts::control::{Control, Probe};
use wattle_contracts::wire;
use wattle_mesh_core::keepalive::ONE_WAY;
use wattle_mesh_core::line::Transport;
use wattle_mesh_core::time::Time;

use super::{Event, ForNode, SimulatedMesh};
use crate::machine::{Payload, SimFrame};

/// Maximum number of messages queued on a stalled connection.
const MAX_STALLED_MESSAGES: usize = 4096;
/// Maximum interval between retransmissions without a response.
const PROBE: Duration = Duration::from_secs(1);
/// Number of transmissions of one keep-alive.
const PACKETS: usize = 4;

/// An end of a connection: the dialler or the dialled node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Side {
    Dialler,
    Dialled,
}

impl Side {
    fn other(self) -> Self {
        match self {
            Side::Dialler => Side::Dialled,
            Side::Dialled => Side::Dialler,
        }
    }
}

/// A connection.
#[derive(Debug)]
pub(super) struct Pipe {
    dialler: End,
    dialled: End,
    round_trip: Duration,
    over: Transport,
}

#[derive(Debug)]
struct End {
    node: usize,
    is_open: bool,
    /// The arrival time of the last message from this end.
    last: Time,
    /// The messages from this end that a partition holds up.
    stalled: VecDeque<Payload>,
    /// Whether a retransmission is scheduled.
    resumes: bool,
}

impl End {
    fn new(node: usize, now: Time) -> Self {
        let stalled = VecDeque::new();
        Self { node, is_open: true, last: now, stalled, resumes: false }
    }
}

impl Pipe {
    /// Creates a connection between these two nodes.
    pub(super) fn new(
        dialler: usize,
        dialled: usize,
        now: Time,
        round_trip: Duration,
        over: Transport,
    ) -> Self {
        Self { dialler: End::new(dialler, now), dialled: End::new(dialled, now), round_trip, over }
    }

    fn end(&self, side: Side) -> &End {
        match side {
            Side::Dialler => &self.dialler,
            Side::Dialled => &self.dialled,
        }
    }

    fn end_mut(&mut self, side: Side) -> &mut End {
        match side {
            Side::Dialler => &mut self.dialler,
            Side::Dialled => &mut self.dialled,
        }
    }

    fn side_of(&self, node: usize) -> Option<Side> {
        match () {
            () if self.dialler.node == node => Some(Side::Dialler),
            () if self.dialled.node == node => Some(Side::Dialled),
            () => None,
        }
    }

    /// The sender and receiver of this end's messages.
    pub(super) fn way(&self, side: Side) -> (usize, usize) {
        (self.end(side).node, self.end(side.other()).node)
    }
}

impl SimulatedMesh {
    /// Whether a connection is real QUIC. TCP is always a pipe.
    fn is_real_quic(&self, id: u64) -> bool {
        self.quic.is_some() && self.pipes.get(&id).is_none()
    }

    /// Sends a message.
    pub(super) fn send(&mut self, number: usize, id: u64, payload: Payload) {
        if self.is_real_quic(id) {
            return self.quic_send(number, id, payload);
        }
        let bytes = self.account(number, id, &payload);
        let Self { pipes, fabric, rng, now, queue, nodes, .. } = self;
        let Some(pipe) = pipes.get_mut(&id) else { return };
        let Some(side) = pipe.side_of(number) else { return };
        let ((from, to), over) = (pipe.way(side), pipe.over);
        let end = pipe.end_mut(side);
        if !end.is_open {
            return;
        }
        if !fabric.carries(over, from, to) || !end.stalled.is_empty() {
            if end.stalled.len() < MAX_STALLED_MESSAGES {
                end.stalled.push_back(payload);
            }
            return;
        }
        let transit = fabric.transit(*now, (from, to), bytes, rng);
        if let Some(node) = nodes.get_mut(to) {
            node.bytes_received += bytes as u64;
        }
        let slow = nodes.get(to).map_or(Duration::ZERO, |node| node.slow);
        let mut at = now.plus(transit.takes + slow);
        // QUIC never duplicates or reorders calls. Control messages suffer both here, which is harsher than
        // QUIC, and the state machines must tolerate it.
        let is_control = !matches!(payload, Payload::Call(_) | Payload::Replica(_));
        if transit.in_order || !is_control {
            at = at.max(end.last);
            end.last = at;
        }
        if let Some(again) = transit.again.filter(|_| is_control) {
            let payload = payload.clone();
            queue.put(now.plus(again + slow), Event::Arrive { pipe: id, side, payload });
        }
        queue.put(at, Event::Arrive { pipe: id, side, payload });
    }

    /// Delivers a message from `side`.
    pub(super) fn arrive(&mut self, id: u64, side: Side, payload: Payload) {
        let Some(pipe) = self.pipes.get_mut(&id) else { return };
        let ((from, to), over) = (pipe.way(side), pipe.over);
        if !pipe.end(side.other()).is_open {
            return;
        }
        // A message caught in flight by a partition is retransmitted when it ends.
        if !self.fabric.carries(over, from, to) {
            let end = pipe.end_mut(side);
            if end.is_open && end.stalled.len() < MAX_STALLED_MESSAGES {
                end.stalled.push_back(payload);
            }
            return;
        }
        let round_trip = pipe.round_trip;
        self.trace.note_message(self.now, id, to, &[]);
        self.with(to, |machine, cx| {
            machine.heard(id, 0, round_trip, cx);
            machine.receive(id, payload, cx);
        });
    }

    /// Retries stalled connections, since a partition may have ended.
    pub(super) fn links_changed(&mut self) {
        let Self { pipes, fabric, rng, now, queue, .. } = self;
        for (id, pipe) in pipes.iter_mut() {
            for side in [Side::Dialler, Side::Dialled] {
                let ((from, to), over) = (pipe.way(side), pipe.over);
                let end = pipe.end_mut(side);
                if !end.stalled.is_empty() && !end.resumes && fabric.carries(over, from, to) {
                    end.resumes = true;
                    let wait = Duration::from_micros(rng.random_range(0..=micros(PROBE)));
                    queue.put(now.plus(wait), Event::Resume { pipe: id, side });
                }
            }
        }
    }

    /// Retransmits the stalled messages in order.
    pub(super) fn resume(&mut self, id: u64, side: Side) {
        let Some(pipe) = self.pipes.get_mut(&id) else { return };
        let ((from, to), over) = (pipe.way(side), pipe.over);
        let end = pipe.end_mut(side);
        end.resumes = false;
        if !end.is_open || !self.fabric.carries(over, from, to) {
            return;
        }
        let stalled = std::mem::take(&mut end.stalled);
        for payload in stalled {
            self.arrive(id, side, payload);
        }
    }

    /// Sends a keep-alive or the response to a probe. Its packets and their acknowledgements are signs
    /// of life even while messages wait for a retransmission. They take no time here.
    pub(super) fn probe(&mut self, number: usize, id: u64, probe: Probe) {
        if probe != ONE_WAY || self.is_real_quic(id) {
            self.send(number, id, Payload::Control(Control::Probe(probe)));
        }
        let Some(pipe) = self.pipes.get_mut(&id) else { return };
        let Some(side) = pipe.side_of(number).filter(|side| pipe.end(*side).is_open) else {
            return;
        };
        let over = pipe.over;
        let ((from, to), is_open) = (pipe.way(side), pipe.end(side.other()).is_open);
        let (mut has_arrived, mut is_acknowledged, mut is_lost) = (false, false, false);
        for _ in 0..PACKETS {
            let there = self.fabric.packet(over, from, to, &mut self.rng).filter(|_| is_open);
            has_arrived |= there.is_some();
            let back = there.and_then(|_| self.fabric.packet(over, to, from, &mut self.rng));
            if let Some((there, back)) = there.zip(back) {
                (pipe.round_trip, is_acknowledged) = (there + back, true);
                break;
            }
            is_lost = true;
        }
        let round_trip = pipe.round_trip;
        self.traffic.pings += 1 + u64::from(has_arrived);
        // The peer's process sends the acknowledgement.
        let resumes = self.resumes_at(to);
        for (node, has_heard) in [(to, has_arrived), (from, is_acknowledged)] {
            if has_heard && let Some(at) = resumes {
                self.plan(at, node, ForNode::Heard(id, round_trip));
            } else if has_heard {
                self.with(node, |machine, cx| machine.heard(id, 0, round_trip, cx));
            }
        }
        if is_lost {
            self.with(from, |machine, cx| machine.unanswered(id, cx));
        }
    }

    /// Closes a connection, and notifies the other side.
    pub(super) fn close(&mut self, number: usize, id: u64) {
        if self.is_real_quic(id) {
            return self.quic_close(number, id);
        }
        let Some(pipe) = self.pipes.get(&id) else { return };
        let Some(side) = pipe.side_of(number) else { return };
        let ((from, to), over) = (pipe.way(side), pipe.over);
        // The close arrives after earlier messages.
        let last = pipe.end(side).last.max(self.now);
        if let Some(takes) = self.fabric.packet(over, from, to, &mut self.rng) {
            let at = last.max(self.now.plus(takes));
            self.queue.put(at, Event::Closed { pipe: id, side: side.other() });
        }
        self.close_side(id, side);
    }

    pub(super) fn close_side(&mut self, id: u64, side: Side) {
        let Some(pipe) = self.pipes.get_mut(&id) else { return };
        let end = pipe.end_mut(side);
        if !std::mem::take(&mut end.is_open) {
            return;
        }
        end.stalled.clear();
        let number = end.node;
        if !pipe.end(side.other()).is_open {
            self.pipes.remove(&id);
        }
        self.with(number, |machine, cx| machine.disconnected(id, cx));
    }

    /// The connections of a node that is down, or goes down.
    pub(super) fn pipes_of(&self, number: usize) -> Vec<u64> {
        let of = |pipe: &Pipe| pipe.side_of(number).is_some_and(|side| pipe.end(side).is_open);
        let pipes = self.pipes.iter().filter(|(_, pipe)| of(pipe)).map(|(id, _)| id);
        pipes.chain(self.quic_up(number)).collect()
    }

    /// Drops the connections of a crashed node without notifying its peers.
    pub(super) fn drop_pipes(&mut self, number: usize) {
        let mut closed = Vec::new();
        for (id, pipe) in self.pipes.iter_mut() {
            if let Some(side) = pipe.side_of(number) {
                let end = pipe.end_mut(side);
                end.is_open = false;
                end.stalled.clear();
                closed.extend((!pipe.end(side.other()).is_open).then_some(id));
            }
        }
        closed.iter().for_each(|id| self.pipes.remove(id));
    }

    /// Counts and traces a sent payload.
    pub(super) fn account(&mut self, number: usize, pipe: u64, payload: &Payload) -> usize {
        let encoded = payload.bytes();
        self.trace.note_message(self.now, pipe, number, &encoded);
        let bytes = encoded.len() + payload.inside();
        let traffic = &mut self.traffic;
        traffic.messages += 1;
        let is_record = matches!(payload, Payload::Control(Control::Records(_)));
        traffic.record_messages += u64::from(is_record);
        let kind = match payload {
            Payload::Control(Control::Records(_)) => &mut traffic.records,
            Payload::Gossip(_) | Payload::Control(Control::Gossip(_) | Control::Statements(_)) => {
                &mut traffic.gossip
            }
            Payload::Call(_) | Payload::Replica(_) => &mut traffic.calls,
            Payload::Control(_) | Payload::Witness(_) => &mut traffic.other,
        };
        *kind += bytes as u64;
        if let Some(node) = self.nodes.get_mut(number) {
            node.bytes += bytes as u64;
        }
        bytes
    }
}

impl Payload {
    /// The encoded payload. Calls are encoded without their simulated contents.
    fn bytes(&self) -> Vec<u8> {
        let bytes = match self {
            Payload::Control(control) => wire::encode(control),
            Payload::Gossip(message) => wire::encode(&**message),
            Payload::Witness(message) => wire::encode(&**message),
            Payload::Replica(frame) => wire::encode(&**frame),
            Payload::Call(frame) => match &**frame {
                SimFrame::Request { id, header, body } => {
                    let CallHeader { time_left, trace, route, hops, relay } = header;
                    wire::encode(&(id, (time_left, trace, &**route, hops, relay), body.summary()))
                }
                SimFrame::Response { id, result } => {
                    let result = result.as_ref().map(crate::machine::answer_size);
                    wire::encode(&(id, result.map_err(|error| error.kind)))
                }
                SimFrame::Drain => wire::encode(&0u8),
            },
        };
        bytes.unwrap_or_default()
    }

    fn inside(&self) -> usize {
        match self {
            Payload::Call(frame) => frame.payload_size(),
            _ => 0,
        }
    }
}

pub(super) fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
