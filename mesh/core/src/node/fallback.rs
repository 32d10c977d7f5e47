//! Falls back to TCP while QUIC gets no response, and returns to QUIC once it does.
//!
//! [`Redial`](crate::redial::Redial) decides when a target is dialled, and that attempt uses QUIC. This adds two kinds
//! of attempts:
//!
//! - TCP, if that attempt has not connected after a head start, or if a QUIC connection stalls.
//! - QUIC, with backoff, while the only connections to a peer are over TCP.
//!
//! The usual choice among [duplicate connections](crate::redial::which_stays) then moves the traffic.
//!
//! A stall after which QUIC responds again was a false alarm: the peer or this node was busy. Each one doubles the wait
//! before that peer is dialled over TCP, since the handshake would only add to the load.
//!
//! Bounds: one waiting and one running attempt for each target of the redial loop, and [`MAX_ATTEMPTS`] running attempts
//! for each transport. They have a [`TokenBucket`] of their own, so that the redial loop can't starve them.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::Rng;
use wattle_contracts::id::NodeId;

use super::dialling::ATTEMPT_TIMEOUT;
use super::{MeshNode, Output};
use crate::line::{self, Transport};
use crate::redial::{DIAL_RATE, Dial, DialTarget, HintSource, jittered};
use crate::time::Time;
use crate::token_bucket::TokenBucket;

/// QUIC's head start on a local network.
const HEAD_START: Duration = Duration::from_secs(1);

/// QUIC's head start while this node is overloaded, or while calls reach the target through the bridges. A second handshake
/// would then only add to the load of a busy node.
const LONG_HEAD_START: Duration = Duration::from_secs(4);

/// Maximum number of false alarms that count: TCP then waits 4 s longer.
const MAX_FALSE_ALARMS: u32 = 3;

/// Time after the last false alarm at which all of them are forgotten.
const FALSE_ALARMS_LAST: Duration = Duration::from_secs(120);

/// Maximum number of running attempts for each transport. Hints, which anybody can forge, get half of them.
const MAX_ATTEMPTS: usize = 32;

/// Delay before the first attempt to return to QUIC. Each further attempt doubles it.
const FIRST_RETRY: Duration = Duration::from_secs(2);

/// Maximum interval between attempts to return to QUIC.
const MAX_RETRY: Duration = Duration::from_secs(60);

/// The same on a metered line. An unanswered handshake sends about 10 kB to each address.
const MAX_METERED_RETRY: Duration = Duration::from_secs(4 * 3600);

/// A peer that is on TCP again within this time after its return to QUIC has relapsed. Each relapse in a row quadruples
/// the first delay.
const STABLE_AFTER: Duration = Duration::from_secs(600);

/// Maximum number of relapses that count: 34 minutes.
const MAX_RELAPSES: u32 = 5;

/// The attempts besides those of the redial loop.
#[derive(Debug, Default)]
pub(super) struct Fallback {
    /// The targets to dial over TCP, each with the earliest time.
    waiting: BTreeMap<DialTarget, Time>,
    /// The running attempts, each with its timeout.
    running: BTreeMap<(Transport, DialTarget), Time>,
    /// The peers that are on TCP, or were recently.
    retries: BTreeMap<NodeId, Retry>,
    false_alarms: BTreeMap<NodeId, FalseAlarms>,
    budget: TokenBucket,
}

/// The recent stalls of one peer's QUIC connections that have ended by themselves.
#[derive(Debug)]
struct FalseAlarms {
    count: u32,
    until: Time,
}

/// The backoff of the attempts to return to QUIC with one peer.
#[derive(Debug)]
struct Retry {
    state: RetryState,
    wait: Duration,
    relapses: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RetryState {
    /// The peer is on TCP, and the next attempt is due at this time.
    Due(Time),
    /// It has returned to QUIC at this time.
    Returned(Time),
    /// Its last connection was lost at this time.
    Lost(Time),
}

impl Retry {
    /// The time of the next attempt, or at which this entry expires.
    fn wake_at(&self) -> Time {
        match self.state {
            RetryState::Due(at) => at,
            RetryState::Returned(at) | RetryState::Lost(at) => at.plus(STABLE_AFTER),
        }
    }
}

impl Fallback {
    pub(super) fn wake_at(&self) -> Time {
        let retries = self.retries.values().map(Retry::wake_at);
        let times = self.waiting.values().chain(self.running.values()).copied().chain(retries);
        times.min().unwrap_or(Time::NEVER)
    }

    /// Ends an attempt, whatever its result.
    pub(super) fn end(&mut self, transport: Transport, target: DialTarget) {
        self.running.remove(&(transport, target));
    }

    /// Records that a stalled QUIC connection to a peer has responded.
    pub(super) fn note_false_alarm(&mut self, now: Time, peer: NodeId) {
        let count = (self.count_false_alarms(now, peer) + 1).min(MAX_FALSE_ALARMS);
        self.false_alarms.insert(peer, FalseAlarms { count, until: now.plus(FALSE_ALARMS_LAST) });
    }

    /// Records the best transport among the connections of `me` to a peer; `None` if there is no connection.
    pub(super) fn connected_over(
        &mut self,
        now: Time,
        me: NodeId,
        peer: NodeId,
        best: Option<Transport>,
    ) {
        if best == Some(Transport::Tcp) {
            let new = Retry { state: RetryState::Lost(now), wait: FIRST_RETRY, relapses: 0 };
            self.retries.entry(peer).or_insert(new);
        }
        let Some(retry) = self.retries.get_mut(&peer) else { return };
        retry.state = match (retry.state, best) {
            (RetryState::Returned(_), Some(Transport::Tcp)) => {
                retry.relapses = (retry.relapses + 1).min(MAX_RELAPSES);
                retry.wait = FIRST_RETRY * 4u32.pow(retry.relapses);
                RetryState::Due(now.plus(staggered(retry.wait, me, peer)))
            }
            (RetryState::Lost(_), Some(Transport::Tcp)) => {
                RetryState::Due(now.plus(staggered(retry.wait, me, peer)))
            }
            (RetryState::Due(_), Some(Transport::Quic)) => RetryState::Returned(now),
            (RetryState::Due(_) | RetryState::Returned(_), None) => RetryState::Lost(now),
            (RetryState::Lost(_), Some(Transport::Quic)) => {
                retry.wait = FIRST_RETRY;
                RetryState::Lost(now)
            }
            (state, _) => state,
        };
    }

    fn count_false_alarms(&self, now: Time, peer: NodeId) -> u32 {
        let recent = self.false_alarms.get(&peer).filter(|alarms| now < alarms.until);
        recent.map_or(0, |alarms| alarms.count)
    }

    /// The extra wait before a peer is dialled over TCP.
    fn patience(&self, now: Time, peer: NodeId) -> Duration {
        let doublings = self.count_false_alarms(now, peer).checked_sub(1);
        doublings.map_or(Duration::ZERO, |doublings| HEAD_START * 2u32.pow(doublings))
    }

    /// Whether another attempt may begin, if `places` of them may run at once.
    fn has_room(&self, now: Time, transport: Transport, places: usize) -> bool {
        let running = self.running.keys().filter(|(over, _)| *over == transport).count();
        running < places && self.budget.allows(DIAL_RATE, now)
    }
}

/// Adds up to half to a wait, by a share that differs for each pair of nodes. Shops that fall back together then don't
/// return together.
fn staggered(wait: Duration, me: NodeId, peer: NodeId) -> Duration {
    let byte = |node: NodeId| node.as_bytes().last().copied().unwrap_or(0);
    wait + wait * u32::from(byte(me) ^ byte(peer)) / 512
}

impl<C: Copy + Ord> MeshNode<C> {
    /// Handles the failure of an [`Output::DialOver`].
    pub fn handle_dial_over_failed(&mut self, transport: Transport, target: &DialTarget) {
        self.fallback.end(transport, target.clone());
    }

    /// Whether an attempt on `target` is under way, over either transport.
    pub fn is_dialling(&self, target: &DialTarget) -> bool {
        self.addresses().is_dialling(target)
            || self.fallback.running.contains_key(&(Transport::Tcp, target.clone()))
    }

    /// Schedules the TCP attempt that follows an attempt of the redial loop.
    pub(super) fn give_head_start(&mut self, now: Time, dial: &Dial) {
        if !dial.addresses.iter().any(|address| Transport::Tcp.is_offered_at(address)) {
            return;
        }
        let node = self.addresses().leads_to(&dial.target);
        let is_relayed = node.is_some_and(|node| self.cells.gateways().contains_key(&node));
        let base = if is_relayed || self.health.is_late() { LONG_HEAD_START } else { HEAD_START };
        let wait = match dial.target {
            DialTarget::Node(node) => {
                let round_trip = self.membership.node(node).and_then(|one| one.round_trip());
                line::timeout(base, round_trip.unwrap_or_default())
                    + self.fallback.patience(now, node)
            }
            DialTarget::Address(_) => base,
        };
        self.fallback.waiting.entry(dial.target.clone()).or_insert(now.plus(wait));
    }

    /// Dials a peer over TCP, if its QUIC connections have stalled. If either end is overloaded, they get time to recover.
    pub(super) fn fall_back(&mut self, now: Time, peer: NodeId) {
        let health = self.health_with(peer);
        let recovery = if health.is_late() { health.stretch(HEAD_START) } else { Duration::ZERO };
        let wait = recovery.max(self.fallback.patience(now, peer));
        let has_tcp =
            self.addresses().addresses(peer).iter().any(|at| Transport::Tcp.is_offered_at(at));
        if has_tcp && self.may_redial(peer) {
            self.fallback.waiting.insert(DialTarget::Node(peer), now.plus(wait));
        }
    }

    /// Begins the attempts that are due.
    pub(super) fn dial_fallbacks(&mut self, now: Time, rng: &mut impl Rng) {
        self.fallback.running.retain(|_, timeout| now < *timeout);
        self.fallback.false_alarms.retain(|_, alarms| now < alarms.until);
        let due = self.fallback.waiting.iter().filter(|(_, at)| **at <= now);
        let source = |target| self.addresses().source(target);
        let mut due: Vec<_> = due
            .map(|(target, at)| (source(target) != Some(HintSource::Flag), *at, target.clone()))
            .collect();
        // The node that an operator has named may be the only one that is reachable.
        due.sort();
        for (.., target) in due {
            let places = MAX_ATTEMPTS / if self.addresses().is_trusted(&target) { 1 } else { 2 };
            if !self.needs_tcp(&target) {
                self.fallback.waiting.remove(&target);
            } else if self.fallback.has_room(now, Transport::Tcp, places) {
                self.fallback.waiting.remove(&target);
                self.dial_over(now, Transport::Tcp, target);
            }
        }
        self.retry_quic(now, rng);
    }

    fn needs_tcp(&self, target: &DialTarget) -> bool {
        match target {
            DialTarget::Node(peer) if !self.connections_to(*peer).is_empty() => {
                self.connections.are_all_stalled_quic(*peer)
            }
            // This is the second half of an attempt that was allowed, even if the target pauses since the first has failed.
            _ => self.addresses().is_missing(target),
        }
    }

    /// Whether a connected peer may be dialled again.
    fn may_redial(&self, peer: NodeId) -> bool {
        self.connections.has_dialled(peer) || self.addresses().may_dial(&DialTarget::Node(peer))
    }

    fn retry_quic(&mut self, now: Time, rng: &mut impl Rng) {
        let is_due = |retry: &Retry| retry.wake_at() <= now;
        let retries = &mut self.fallback.retries;
        retries.retain(|_, retry| matches!(retry.state, RetryState::Due(_)) || !is_due(retry));
        let due = retries.iter().filter(|(_, retry)| is_due(retry));
        let due: Vec<NodeId> = due.map(|(peer, _)| *peer).collect();
        for peer in due {
            if !self.fallback.has_room(now, Transport::Quic, MAX_ATTEMPTS) {
                return;
            }
            let is_metered = self.is_metered(peer);
            let slowest = if is_metered { MAX_METERED_RETRY } else { MAX_RETRY };
            if let Some(retry) = self.fallback.retries.get_mut(&peer) {
                let growth = if is_metered { 4 } else { 2 };
                retry.wait = (retry.wait * growth).min(slowest).max(retry.wait);
                retry.state = RetryState::Due(now.plus(jittered(retry.wait, rng)));
            }
            // A node of another cell that has dialled this one is most likely behind a NAT, and retries by itself.
            if self.connections.has_dialled(peer) || (self.is_near(peer) && self.may_redial(peer)) {
                self.dial_over(now, Transport::Quic, DialTarget::Node(peer));
            }
        }
    }

    fn dial_over(&mut self, now: Time, transport: Transport, target: DialTarget) {
        let mut addresses = self.addresses().addresses_of(&target);
        addresses.retain(|address| transport.is_offered_at(address));
        let key = (transport, target.clone());
        if addresses.is_empty()
            || self.dialling.has_stopped()
            || self.fallback.running.contains_key(&key)
        {
            return;
        }
        self.fallback.budget.spend(DIAL_RATE, now);
        self.fallback.running.insert(key, now.plus(ATTEMPT_TIMEOUT));
        self.out.push_back(Output::DialOver(transport, Dial { target, addresses }));
    }
}
