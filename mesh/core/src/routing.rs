//! Chooses the node for a call when several nodes could serve it.
//!
//! The link's requirements come first; [`NodeSelector`] applies them. Next comes this node: a
//! target that runs here is called here, without the router. The router chooses among the other
//! nodes, in this order:
//!
//! 1. **Healthy**: a node whose [breaker](BreakerState) is open is skipped, unless all are.
//! 2. **Nearest**: nodes of this cell, if any is left. Of those, the nodes whose round trip is at most one and a half times the shortest, or at most
//!    [`MAX_EXTRA_ROUND_TRIP`] longer. So all nodes of a local network are equally near, and a call
//!    crosses a wide area network only if it must. An unknown round trip counts as longer than any
//!    known one. A relayed one counts as [`DETOUR_PENALTY`] longer, since it costs the relay work.
//! 3. **Less busy of two**: of two random nodes, the one with fewer calls in flight (Mitzenmacher,
//!    "The Power of Two Choices in Randomized Load Balancing", 2001). A node's reported load is
//!    stale, and alone would send everybody to the same idle node, so this node's own calls in
//!    flight to it are added.
//!
//! A breaker belongs to a node, not to a component: one failing component does not open it while
//! others respond. An open breaker changes only the order, never whether a call is made. The caller
//! reports [`Router::began`] for each call, picked here or not, and then [`Router::ended`] exactly
//! once, even if the call could not be sent. To retry elsewhere, leave the nodes already tried out
//! of the candidates.
//!
//! Bound: [`MAX_PEERS`] nodes are remembered, and only those with a call in flight or a fault.

mod candidates;
#[cfg(test)]
pub(crate) mod fixture;
pub mod gateways;
mod link;
mod provider;
pub mod relay;
pub mod replay_cache;
pub mod replay_window;
mod selector;

pub use candidates::{CallTarget, KnownNode, LabelsMissing};
pub use link::{Share, carries, draw_link, provides};
pub use provider::{LocalNode, ProviderCall, RemoteNode, ServingNode};
pub use selector::{MeshView, NodeSelector};

use std::collections::BTreeMap;
use std::time::Duration;

use rand::{Rng, RngExt as _};
use wattle_contracts::call::ErrorKind;
use wattle_contracts::id::NodeId;

use crate::time::Time;

/// Margin above the shortest round trip within which a node still counts as near.
pub const MAX_EXTRA_ROUND_TRIP: Duration = Duration::from_millis(1);

/// Penalty that is added to the round trip of a relayed node.
pub const DETOUR_PENALTY: Duration = Duration::from_millis(10);

/// Number of consecutive faults that open a breaker.
pub const FAULTS_TO_OPEN: u32 = 3;

/// Time for which a breaker first stays open. It doubles after each failed probe.
pub const FIRST_BACKOFF: Duration = Duration::from_millis(500);

/// The longest that a breaker is open without a probe.
pub const MAX_BACKOFF: Duration = Duration::from_secs(30);

/// Maximum number of nodes that a router tracks. Calls to further nodes are made but not counted,
/// and their breakers stay closed.
pub const MAX_PEERS: usize = 4096;

/// Another node that could serve a call. A node that is draining, or is reachable neither directly
/// nor through a relay, is not a candidate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RouteCandidate {
    /// The node.
    pub node: NodeId,
    /// The round trip to it, where it has been measured.
    pub rtt: Option<Duration>,
    /// Whether it is reached through another node only ([`relay`]).
    pub detour: bool,
    /// Whether it is in another cell.
    pub in_other_cell: bool,
    /// Number of the target's calls in flight there, according to its last report.
    pub busy: u32,
}

/// Whether calls are sent to a node (the circuit breaker of Nygard, "Release It!", 2007).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BreakerState {
    /// Calls are sent.
    Closed,
    /// Calls are not sent, as long as there is another node.
    Open {
        /// When the next probe is due.
        until: Time,
    },
    /// The next call is a probe, if the node is among the nearest. Picking it reopens the breaker
    /// until the probe ends, or for another backoff if its end is never reported.
    HalfOpen,
}

/// Chooses among the nodes that could answer a call, and remembers how earlier calls went.
#[derive(Debug, Clone, Default)]
pub struct Router {
    peers: BTreeMap<NodeId, Peer>,
}

#[derive(Debug, Clone, Default)]
struct Peer {
    /// Calls of this node to that one.
    under_way: u32,
    breaker: Breaker,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Breaker {
    Closed { faults: u32 },
    Open { until: Time, backoff: Duration, probing: bool },
}

impl Router {
    /// A router without any faults noted.
    pub fn new() -> Self {
        Self::default()
    }

    /// Chooses the node to call; `None` only if there is no candidate. If every breaker is open it
    /// is the one whose probe is due first: a call must be able to find out that a node is back.
    ///
    /// The choice depends on the order of the candidates: for runs that can be repeated, hand them
    /// in by node id.
    pub fn pick(
        &mut self,
        now: Time,
        candidates: &[RouteCandidate],
        random: &mut impl Rng,
    ) -> Option<NodeId> {
        let Some((leaves_cell, reach)) = self.reach(now, candidates) else {
            let first = candidates.iter().min_by_key(|c| (self.probe_due(c.node), c.node));
            return first.map(|candidate| candidate.node);
        };
        let near = || {
            let is_near = |c: &&RouteCandidate| {
                c.in_other_cell == leaves_cell && !self.is_open(now, c.node) && distance(c) <= reach
            };
            candidates.iter().filter(is_near)
        };
        if let Some(due) = near().find(|c| self.breaker(now, c.node) == BreakerState::HalfOpen) {
            if let Some(peer) = self.peers.get_mut(&due.node) {
                peer.breaker.probe(now);
            }
            return Some(due.node);
        }
        let (one, other) = draw_two(near().count(), random);
        let (one, other) = (near().nth(one)?, near().nth(other)?);
        let idler = if self.load(other) < self.load(one) { other } else { one };
        Some(idler.node)
    }

    /// Notes that a call to `node` begins.
    pub fn began(&mut self, node: NodeId) {
        if let Some(peer) = self.peer_mut(node) {
            peer.under_way = peer.under_way.saturating_add(1);
        }
    }

    /// Records the outcome of a call to `node` that began earlier.
    pub fn ended(&mut self, now: Time, node: NodeId, outcome: Result<(), ErrorKind>) {
        let Some(peer) = self.peer_mut(node) else {
            return;
        };
        peer.under_way = peer.under_way.saturating_sub(1);
        match outcome {
            Ok(()) => peer.breaker = Breaker::default(),
            Err(kind) => match kind {
                // The node is gone, full, stuck, or broken itself.
                ErrorKind::Unreachable
                | ErrorKind::Overloaded
                | ErrorKind::Deadline
                | ErrorKind::Internal => peer.breaker.fault(now),
                // The node has responded and is working, so this is not its fault.
                ErrorKind::NotLinked | ErrorKind::NotAllowed | ErrorKind::Trapped => {
                    peer.breaker = Breaker::default();
                }
                // Says nothing about the node.
                ErrorKind::Cancelled => {}
            },
        }
        self.drop_if_blank(node);
    }

    /// Records that `node` was called first but was slower than usual, and another node responded
    /// before it. After three times in a row, other nodes are preferred.
    pub fn lost_hedge(&mut self, now: Time, node: NodeId) {
        if let Some(peer) = self.peer_mut(node) {
            peer.breaker.fault(now);
        }
    }

    /// Notes that `node` is back by other evidence than a call, such as a new connection: closes
    /// its breaker.
    pub fn reconnected(&mut self, node: NodeId) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.breaker = Breaker::default();
            self.drop_if_blank(node);
        }
    }

    /// Forgets a node that has left the mesh. Calls to it that are under way may still end.
    pub fn forget(&mut self, node: NodeId) {
        self.peers.remove(&node);
    }

    /// The breaker of a node.
    pub fn breaker(&self, now: Time, node: NodeId) -> BreakerState {
        self.peers.get(&node).map_or(BreakerState::Closed, |peer| peer.breaker.state(now))
    }

    /// Number of this node's calls in flight to `node`.
    pub fn under_way(&self, node: NodeId) -> u32 {
        self.peers.get(&node).map_or(0, |peer| peer.under_way)
    }

    /// Whether the call has to leave this cell, and the longest round trip at which a candidate counts as near;
    /// `None` if every breaker is open.
    fn reach(&self, now: Time, candidates: &[RouteCandidate]) -> Option<(bool, Duration)> {
        let asked = candidates.iter().filter(|candidate| !self.is_open(now, candidate.node));
        let (leaves_cell, nearest) = asked.map(|one| (one.in_other_cell, distance(one))).min()?;
        let half_more = nearest.saturating_add(nearest / 2);
        Some((leaves_cell, half_more.max(nearest.saturating_add(MAX_EXTRA_ROUND_TRIP))))
    }

    fn is_open(&self, now: Time, node: NodeId) -> bool {
        matches!(self.breaker(now, node), BreakerState::Open { .. })
    }

    fn probe_due(&self, node: NodeId) -> Time {
        match self.peers.get(&node).map(|peer| &peer.breaker) {
            Some(Breaker::Open { until, .. }) => *until,
            _ => Time::ZERO,
        }
    }

    fn load(&self, candidate: &RouteCandidate) -> u32 {
        candidate.busy.saturating_add(self.under_way(candidate.node))
    }

    fn peer_mut(&mut self, node: NodeId) -> Option<&mut Peer> {
        if self.peers.len() >= MAX_PEERS {
            return self.peers.get_mut(&node);
        }
        Some(self.peers.entry(node).or_default())
    }

    fn drop_if_blank(&mut self, node: NodeId) {
        let is_blank = |peer: &Peer| peer.under_way == 0 && peer.breaker == Breaker::default();
        if self.peers.get(&node).is_some_and(is_blank) {
            self.peers.remove(&node);
        }
    }
}

impl Default for Breaker {
    fn default() -> Self {
        Self::Closed { faults: 0 }
    }
}

impl Breaker {
    fn state(&self, now: Time) -> BreakerState {
        match *self {
            Self::Closed { .. } => BreakerState::Closed,
            Self::Open { until, .. } if until <= now => BreakerState::HalfOpen,
            Self::Open { until, .. } => BreakerState::Open { until },
        }
    }

    fn probe(&mut self, now: Time) {
        if let Self::Open { until, backoff, probing } = self {
            *until = now.plus(*backoff);
            *probing = true;
        }
    }

    fn fault(&mut self, now: Time) {
        match self {
            Self::Closed { faults } if *faults + 1 < FAULTS_TO_OPEN => *faults += 1,
            Self::Closed { .. } => {
                let (until, backoff) = (now.plus(FIRST_BACKOFF), FIRST_BACKOFF);
                *self = Self::Open { until, backoff, probing: false };
            }
            Self::Open { until, backoff, probing: probing @ true } => {
                *backoff = backoff.saturating_mul(2).min(MAX_BACKOFF);
                *until = now.plus(*backoff);
                *probing = false;
            }
            // A call from before it opened, or one for which there was no other node.
            Self::Open { probing: false, .. } => {}
        }
    }
}

fn distance(candidate: &RouteCandidate) -> Duration {
    let detour = if candidate.detour { DETOUR_PENALTY } else { Duration::ZERO };
    candidate.rtt.unwrap_or(Duration::MAX).saturating_add(detour)
}

/// Two different positions below `count`, in random order; the same twice if there is only one.
fn draw_two(count: usize, random: &mut impl Rng) -> (usize, usize) {
    if count < 2 {
        return (0, 0);
    }
    let one = random.random_range(0..count);
    let other = random.random_range(0..count - 1);
    (one, if other < one { other } else { other + 1 })
}

#[cfg(test)]
mod tests;
