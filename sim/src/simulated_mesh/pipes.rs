//! Pipes: a model of connections, their messages, and how each side detects their loss. It follows QUIC with a
//! real node's timing, and simulates single packets only where they matter.

use std::collections::VecDeque;
use std::time::Duration;

use rand::Rng as _;
use wattle_contracts::call::CallHeader;
use wattle_contracts::wire;
use wattle_mesh_core::time::Time;

use super::{Event, SimulatedMesh};
use crate::machine::{Payload, SimFrame};

/// Maximum number of messages queued on a stalled connection.
const MAX_STALLED_MESSAGES: usize = 4096;
/// Maximum interval between retransmissions without a response.
const PROBE: Duration = Duration::from_secs(1);
/// Number of packets in each direction between two pings.
const PACKETS: usize = 3;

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
}

#[derive(Debug)]
struct End {
    node: usize,
    is_open: bool,
    /// The time of the last received packet.
    heard: Time,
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
        Self { node, is_open: true, heard: now, last: now, stalled, resumes: false }
    }
}

impl Pipe {
    /// Creates a connection between these two nodes.
    pub(super) fn new(dialler: usize, dialled: usize, now: Time) -> Self {
        Self { dialler: End::new(dialler, now), dialled: End::new(dialled, now) }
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
    fn way(&self, side: Side) -> (usize, usize) {
        (self.end(side).node, self.end(side.other()).node)
    }
}

impl SimulatedMesh {
    /// Sends a message.
    pub(super) fn send(&mut self, number: usize, id: u64, payload: Payload) {
        if self.quic.is_some() {
            return self.quic_send(number, id, payload);
        }
        let bytes = self.account(number, id, &payload);
        let Self { pipes, fabric, rng, now, queue, nodes, .. } = self;
        let Some(pipe) = pipes.get_mut(&id) else { return };
        let Some(side) = pipe.side_of(number) else { return };
        let (from, to) = pipe.way(side);
        let end = pipe.end_mut(side);
        if !end.is_open {
            return;
        }
        if !fabric.passes(from, to) || !end.stalled.is_empty() {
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
        let (from, to) = pipe.way(side);
        if !pipe.end(side.other()).is_open {
            return;
        }
        // A message caught in flight by a partition is retransmitted when it ends.
        if !self.fabric.passes(from, to) {
            let end = pipe.end_mut(side);
            if end.is_open && end.stalled.len() < MAX_STALLED_MESSAGES {
                end.stalled.push_back(payload);
            }
            return;
        }
        pipe.end_mut(side.other()).heard = self.now;
        self.trace.note_message(self.now, id, to, &[]);
        self.with(to, |machine, cx| machine.receive(id, payload, cx));
    }

    /// Retries stalled connections, since a partition may have ended.
    pub(super) fn links_changed(&mut self) {
        let Self { pipes, fabric, rng, now, queue, .. } = self;
        for (id, pipe) in pipes.iter_mut() {
            for side in [Side::Dialler, Side::Dialled] {
                let (from, to) = pipe.way(side);
                let end = pipe.end_mut(side);
                if !end.stalled.is_empty() && !end.resumes && fabric.passes(from, to) {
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
        let (from, to) = pipe.way(side);
        let end = pipe.end_mut(side);
        end.resumes = false;
        if !end.is_open || !self.fabric.passes(from, to) {
            return;
        }
        let stalled = std::mem::take(&mut end.stalled);
        for payload in stalled {
            self.arrive(id, side, payload);
        }
    }

    /// Checks in each direction whether packets still pass, once per ping interval.
    pub(super) fn beat(&mut self, id: u64) {
        let idle = self.settings.timing.idle_timeout;
        let Some(pipe) = self.pipes.get(&id) else { return };
        let mut passed = [None, None];
        for (slot, side) in passed.iter_mut().zip([Side::Dialler, Side::Dialled]) {
            let (from, to) = pipe.way(side);
            if pipe.end(side).is_open {
                let mut packets = (0..PACKETS).map(|_| self.fabric.packet(from, to, &mut self.rng));
                *slot = packets.find_map(|packet| packet);
            }
        }
        let mut idles = Vec::new();
        let Some(pipe) = self.pipes.get_mut(&id) else { return };
        for (packet, side) in passed.iter().zip([Side::Dialler, Side::Dialled]) {
            let end = pipe.end_mut(side.other());
            match packet {
                Some(_) => end.heard = self.now,
                None if end.is_open => idles.push((side.other(), end.heard.plus(idle))),
                None => {}
            }
        }
        let nodes = [pipe.dialler.node, pipe.dialled.node];
        if !pipe.dialler.is_open && !pipe.dialled.is_open {
            self.pipes.remove(&id);
            return;
        }
        // Both ends ping, and respond to the pings that they receive.
        let asked = [pipe.dialler.is_open, pipe.dialled.is_open].map(u64::from);
        let answered = passed.map(|packet| u64::from(packet.is_some()));
        self.traffic.pings += asked.iter().sum::<u64>() + answered.iter().sum::<u64>();
        for (side, at) in idles {
            self.queue.put(at.max(self.now), Event::Idle { pipe: id, side });
        }
        match passed {
            [Some(there), Some(back)] => {
                for number in nodes {
                    self.with(number, |machine, cx| machine.pinged(id, there + back, cx));
                }
            }
            _ => {
                for number in nodes {
                    self.with(number, |machine, cx| machine.unanswered(id, cx));
                }
            }
        }
        let ping = self.settings.timing.ping;
        self.queue.put(self.now.plus(ping), Event::Beat { pipe: id });
    }

    /// Closes a connection after its idle timeout, unless packets pass again.
    pub(super) fn idle(&mut self, id: u64, side: Side) {
        let idle = self.settings.timing.idle_timeout;
        let Some(pipe) = self.pipes.get_mut(&id) else { return };
        let end = pipe.end(side);
        if !end.is_open || self.now.since(end.heard) < idle {
            return;
        }
        let (from, to) = pipe.way(side.other());
        let passes = pipe.end(side.other()).is_open && self.fabric.passes(from, to);
        if passes && self.fabric.packet(from, to, &mut self.rng).is_some() {
            pipe.end_mut(side).heard = self.now;
            return;
        }
        self.close_side(id, side);
    }

    /// Closes a connection, and notifies the other side.
    pub(super) fn close(&mut self, number: usize, id: u64) {
        if self.quic.is_some() {
            return self.quic_close(number, id);
        }
        let Some(pipe) = self.pipes.get(&id) else { return };
        let Some(side) = pipe.side_of(number) else { return };
        let (from, to) = pipe.way(side);
        // The close arrives after earlier messages.
        let last = pipe.end(side).last.max(self.now);
        if let Some(takes) = self.fabric.packet(from, to, &mut self.rng) {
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
        self.with(number, |machine, cx| machine.disconnected(id, cx));
    }

    /// The connections of a node that is down, or goes down.
    pub(super) fn pipes_of(&self, number: usize) -> Vec<u64> {
        if self.quic.is_some() {
            return self.quic_up(number);
        }
        let of = |pipe: &Pipe| pipe.side_of(number).is_some_and(|side| pipe.end(side).is_open);
        self.pipes.iter().filter(|(_, pipe)| of(pipe)).map(|(id, _)| id).collect()
    }

    /// Drops the connections of a crashed node without notifying its peers.
    pub(super) fn drop_pipes(&mut self, number: usize) {
        for (_, pipe) in self.pipes.iter_mut() {
            if let Some(side) = pipe.side_of(number) {
                let end = pipe.end_mut(side);
                end.is_open = false;
                end.stalled.clear();
            }
        }
    }

    /// Counts and traces a sent payload.
    pub(super) fn account(&mut self, number: usize, pipe: u64, payload: &Payload) -> usize {
        use wattle_contracts::control::Control;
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
