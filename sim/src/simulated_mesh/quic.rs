//! Real QUIC connections: quinn's state machines (`quinn-proto`) in virtual time, over simulated datagrams.
//! QUIC handles handshakes, retransmission, congestion and closes; the
//! [`fabric`](super::fabric) adds loss, delay, duplication and partitions.
//!
//! Each running node has an endpoint and its own clock. The trace records the sizes and times of datagrams but
//! not their bytes, which depend on random TLS keys.

mod credentials;
mod end;
mod frame;
mod host;

use std::collections::BTreeMap;
use std::fmt;
use std::net::{Ipv6Addr, SocketAddr};
use std::time::{Duration, Instant};

use rand::Rng as _;
use wattle_contracts::key::SigningKey;
use wattle_contracts::wire;
use wattle_mesh_core::line::Transport;
use wattle_mesh_core::redial::DialTarget;
use wattle_mesh_core::time::Time;

use self::credentials::QuicCredentials;
use self::end::{Lane, News};
use self::frame::Frame;
use self::host::{Host, Pumped};
use super::{Event, ForNode, SimulatedMesh};
use crate::machine::Payload;

/// The port of every node.
const PORT: u16 = 4433;
/// The lifetime of a NAT mapping.
const NAT_TIMEOUT: Duration = Duration::from_secs(120);
/// Number of idle timeouts after which an unclaimed payload is dropped.
const KEPT_ASIDE: u32 = 24;

/// The QUIC layer of the network.
pub(super) struct Net {
    /// The instant that represents virtual time zero in quinn.
    base: Instant,
    /// Without certificates, a node has no connections.
    certificates: Vec<Option<QuicCredentials>>,
    hosts: Vec<Option<Host>>,
    /// The arrival time of the last in-order datagram, by sender and receiver.
    last: BTreeMap<(usize, usize), Time>,
    /// The time of the last datagram sent, by sender and receiver.
    sent: BTreeMap<(usize, usize), Time>,
    /// Payloads in flight that have no encoding, each with its send time.
    aside: BTreeMap<u64, (Time, Payload)>,
    next: u64,
}

/// A scheduled connection event.
#[derive(Debug)]
pub(super) enum Due {
    Datagram { from: usize, to: usize, bytes: Vec<u8> },
    Timer { node: usize, life: u64, end: u64, at: Time },
    Patience { node: usize, life: u64, end: u64 },
}

impl fmt::Debug for Net {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Net").field("hosts", &self.hosts).finish_non_exhaustive()
    }
}

impl Net {
    /// A network of nodes with these keys.
    pub(super) fn new<'a>(keys: impl Iterator<Item = &'a SigningKey>) -> Self {
        let certificates: Vec<_> = keys.map(|key| QuicCredentials::new(key).ok()).collect();
        Self {
            base: Instant::now(),
            hosts: certificates.iter().map(|_| None).collect(),
            certificates,
            last: BTreeMap::new(),
            sent: BTreeMap::new(),
            aside: BTreeMap::new(),
            next: 0,
        }
    }
}

/// The address of a node.
fn address_of(number: usize) -> SocketAddr {
    let number = u128::try_from(number).unwrap_or(u128::MAX);
    SocketAddr::new(Ipv6Addr::from_bits((0xfd << 120) | number).into(), PORT)
}

impl SimulatedMesh {
    /// A node's clock as an instant for quinn.
    fn instant(&self, number: usize) -> Option<Instant> {
        let local = self.nodes.get(number)?.clocks.local(self.now);
        self.quic.as_ref()?.base.checked_add(local.elapsed())
    }

    /// The QUIC host of a running node.
    fn host(&mut self, number: usize) -> Option<&mut Host> {
        let node = self.nodes.get(number).filter(|node| node.machine.is_some())?;
        let net = self.quic.as_mut()?;
        let slot = net.hosts.get_mut(number)?;
        if slot.as_ref().is_none_or(|host| host.life != node.life) {
            let endpoint = net.certificates.get(number)?.as_ref()?.endpoint(&mut self.rng);
            *slot = Some(Host::new(node.life, endpoint));
        }
        slot.as_mut()
    }

    fn life_of(&self, number: usize) -> u64 {
        self.nodes.get(number).map_or(0, |node| node.life)
    }

    pub(super) fn quic_dial(&mut self, from: usize, target: DialTarget, addresses: &[String]) {
        let number = match &target {
            DialTarget::Node(node) => self.number_of(*node),
            DialTarget::Address(text) => self.by_address.get(text).copied(),
        };
        let known = addresses.iter().any(|text| self.by_address.get(text).copied() == number);
        let patience = self.settings.timing.first_response();
        let to = number.filter(|to| *to != from && known);
        let Some(peer) = to.and_then(|to| Some((to, self.id_of(to)?))) else {
            let fails = self.now.plus(patience);
            return self.plan(fails, from, ForNode::DialFailed(target, None));
        };
        self.next_pipe += 1;
        let (id, seed) = (self.next_pipe, self.rng.next_u64());
        let config = self.quic.as_ref().and_then(|net| net.certificates.get(from)?.as_ref());
        let config = config.map(|certificates| certificates.dialling(seed));
        let (Some(now), Some(config)) = (self.instant(from), config) else { return };
        let Some(host) = self.host(from) else { return };
        if !host.dial(id, now, config, peer, target.clone()) {
            return self.plan(self.now, from, ForNode::DialFailed(target, None));
        }
        self.schedule_timeout(from, id, peer.0);
        self.pump(from, id);
    }

    /// Schedules the timeout of a handshake and the admission after it.
    fn schedule_timeout(&mut self, node: usize, end: u64, peer: usize) {
        // The node measures it in the handshake, and allows for two exchanges.
        let round_trip = self.fabric.quality(node, peer).latency * 2;
        let first_response = self.settings.timing.first_response();
        let at = self.now.plus(wattle_mesh_core::line::timeout(first_response, round_trip * 2));
        let life = self.life_of(node);
        self.queue.put(at, Event::Quic(Due::Patience { node, life, end }));
    }

    pub(super) fn quic_send(&mut self, number: usize, id: u64, payload: Payload) {
        let bytes = self.account(number, id, &payload);
        let lane = match payload {
            Payload::Call(_) | Payload::Replica(_) => Lane::Calls,
            _ => Lane::Control,
        };
        let frame = match payload {
            Payload::Control(control) => wire::encode(&control).ok().map(Frame::Control),
            made_up => self.store_payload(made_up).map(|key| Frame::Aside { key, bytes }),
        };
        let end = self.host(number).and_then(|host| host.end(id));
        if let (Some(end), Some(frame)) = (end, frame) {
            end.say(lane, &frame);
            self.pump(number, id);
        }
    }

    /// Stores a payload that has no encoding until it arrives.
    fn store_payload(&mut self, payload: Payload) -> Option<u64> {
        let forgets = self.settings.timing.idle_timeout * KEPT_ASIDE;
        let net = self.quic.as_mut()?;
        while let Some(first) = net.aside.first_entry()
            && self.now.since(first.get().0) > forgets
        {
            first.remove();
        }
        net.next += 1;
        net.aside.insert(net.next, (self.now, payload));
        Some(net.next)
    }

    pub(super) fn quic_close(&mut self, number: usize, id: u64) {
        let Some(now) = self.instant(number) else { return };
        let Some(end) = self.host(number).and_then(|host| host.end(id)) else { return };
        let was_up = end.is_up();
        end.close(now);
        self.pump(number, id);
        if was_up {
            self.with(number, |machine, cx| machine.disconnected(id, cx));
        }
    }

    /// The connections of a node that are up.
    pub(super) fn quic_up(&self, number: usize) -> Vec<u64> {
        let host = self.quic.as_ref().and_then(|net| net.hosts.get(number)?.as_ref());
        let host = host.filter(|host| host.life == self.life_of(number));
        host.map(|host| host.up().collect()).unwrap_or_default()
    }

    pub(super) fn quic_due(&mut self, due: Due) {
        let (node, life, id) = match due {
            Due::Datagram { from, to, bytes } => return self.datagram(from, to, &bytes),
            Due::Timer { node, life, end, .. } | Due::Patience { node, life, end } => {
                (node, life, end)
            }
        };
        if self.life_of(node) != life || !self.is_up(node) {
            return;
        }
        match due {
            Due::Timer { at, .. } => {
                let Some(end) = self.host(node).and_then(|host| host.end(id)) else { return };
                if end.armed == Some(at) {
                    end.armed = None;
                    self.pump(node, id);
                }
            }
            Due::Patience { .. } => self.patience_ends(node, id),
            Due::Datagram { .. } => {}
        }
    }

    fn patience_ends(&mut self, number: usize, id: u64) {
        let Some(now) = self.instant(number) else { return };
        let Some(end) = self.host(number).and_then(|host| host.end(id)) else { return };
        if end.is_shaking_hands() || end.is_at_the_door() {
            let (target, peer) = (end.target.clone(), end.peer);
            end.close(now);
            self.pump(number, id);
            self.came_to_nothing(number, target, peer.0);
        }
    }

    fn came_to_nothing(&mut self, number: usize, target: Option<DialTarget>, peer: usize) {
        match (target, self.id_of(peer)) {
            (Some(target), _) => {
                self.with(number, |machine, cx| machine.dial_failed(&target, None, cx));
            }
            (None, Some(by)) => {
                _ = self.with(number, |machine, cx| machine.unfinished_handshake(by, cx))
            }
            (None, None) => {}
        }
    }

    /// Delivers a datagram.
    fn datagram(&mut self, from: usize, to: usize, bytes: &[u8]) {
        if !self.is_up(to) || !self.is_admitted(from, to) {
            return;
        }
        let (Some(now), Some(peer)) = (self.instant(to), self.id_of(from)) else { return };
        let new = self.next_pipe + 1;
        let Some(host) = self.host(to) else { return };
        match host.take(new, now, (from, peer), bytes) {
            Ok(id) => {
                if id == new {
                    self.next_pipe = new;
                    if self.machine(to).is_some_and(|machine| machine.is_draining()) {
                        return self.quic_close(to, id);
                    }
                    self.schedule_timeout(to, id, from);
                }
                self.pump(to, id);
                self.heard(to, id, bytes.len());
            }
            Err(Some(answer)) => self.emit(to, from, answer),
            Err(None) => {}
        }
    }

    /// Whether the NATs admit a datagram: the node inside must have sent one out first.
    fn is_admitted(&self, from: usize, to: usize) -> bool {
        let sent = self.quic.as_ref().and_then(|net| net.sent.get(&(to, from)));
        let lately = sent.is_some_and(|at| self.now.since(*at) < NAT_TIMEOUT);
        lately || self.fabric.may_dial(from, to)
    }

    /// Sends a datagram.
    fn emit(&mut self, from: usize, to: usize, bytes: Vec<u8>) {
        let length = u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        self.trace.note_message(self.now, length, from, &[]);
        let Self { quic: Some(net), fabric, nodes, queue, rng, now, .. } = self else { return };
        net.sent.insert((from, to), *now);
        let Some(transit) = fabric.datagram(*now, (from, to), bytes.len(), rng) else { return };
        let slow = nodes.get(to).map_or(Duration::ZERO, |node| node.slow);
        let mut at = now.plus(transit.takes + slow);
        if transit.in_order {
            let last = net.last.entry((from, to)).or_default();
            at = at.max(*last);
            *last = at;
        }
        if let Some(again) = transit.again {
            let bytes = bytes.clone();
            let again = now.plus(again + slow);
            queue.put(again, Event::Quic(Due::Datagram { from, to, bytes }));
        }
        queue.put(at, Event::Quic(Due::Datagram { from, to, bytes }));
    }

    /// Drives one end of a connection, and handles its output.
    fn pump(&mut self, number: usize, id: u64) {
        let Some(now) = self.instant(number) else { return };
        let Some(host) = self.host(number) else { return };
        let Some((target, (peer, _))) = host.end(id).map(|end| (end.target.clone(), end.peer))
        else {
            return;
        };
        let Pumped { news, sent } = host.pump(id, now);
        for datagram in sent {
            self.emit(number, peer, datagram);
        }
        self.arm(number, id);
        for piece in news {
            match piece {
                News::Up => self.is_up_now(number, id, target.as_ref()),
                News::Came(frame) => self.came(number, id, frame),
                News::Lost { was_up: true } => {
                    self.with(number, |machine, cx| machine.disconnected(id, cx));
                }
                News::Lost { was_up: false } => self.came_to_nothing(number, target.clone(), peer),
            }
        }
    }

    /// Schedules a wake-up for an end's next timer, by the node's own clock.
    fn arm(&mut self, number: usize, id: u64) {
        let Some(base) = self.quic.as_ref().map(|net| net.base) else { return };
        let wakes = self.host(number).and_then(|host| host.end(id)?.wakes());
        let (Some(wakes), Some(node)) = (wakes, self.nodes.get(number)) else { return };
        let after = wakes.saturating_duration_since(base) + Duration::from_nanos(999);
        let at = node.clocks.when(self.now, Time::since_start(after));
        let at = at.max(self.now.plus(Duration::from_micros(1)));
        let life = node.life;
        let Some(end) = self.host(number).and_then(|host| host.end(id)) else { return };
        if end.armed.is_none_or(|armed| at < armed) {
            end.armed = Some(at);
            self.queue.put(at, Event::Quic(Due::Timer { node: number, life, end: id, at }));
        }
    }

    fn is_up_now(&mut self, number: usize, id: u64, target: Option<&DialTarget>) {
        let Some(end) = self.host(number).and_then(|host| host.end(id)) else { return };
        let (other, peer) = end.peer;
        let Some(cell) = self.cell_of(other) else { return };
        self.with(number, |machine, cx| {
            machine.connected((id, peer, &cell), Transport::Quic, target, cx)
        });
    }

    /// Tells a node that a datagram has arrived on one of its connections.
    fn heard(&mut self, number: usize, id: u64, bytes: usize) {
        let Some(end) = self.host(number).and_then(|host| host.end(id)) else { return };
        let round_trip = end.round_trip();
        self.with(number, |machine, cx| machine.heard(id, bytes as u64, round_trip, cx));
    }

    /// Handles a frame on an established connection.
    fn came(&mut self, number: usize, id: u64, frame: Frame) {
        let payload = match frame {
            Frame::Control(bytes) => wire::decode(&bytes).ok().map(Payload::Control),
            Frame::Aside { key, .. } => {
                let kept = self.quic.as_mut().and_then(|net| net.aside.remove(&key));
                kept.map(|(_, payload)| payload)
            }
            Frame::MeshIdProof | Frame::Hello | Frame::Admitted => None,
        };
        if let Some(payload) = payload {
            self.trace.note_message(self.now, id, number, &[]);
            self.with(number, |machine, cx| machine.receive(id, payload, cx));
        }
    }
}
