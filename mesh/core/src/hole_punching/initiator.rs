//! The node that wants a direct connection.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::Rng;
use wattle_contracts::id::NodeId;

use crate::redial::{MAX_ADDRESS, jittered};
use crate::time::Time;

/// Maximum number of addresses at which a node is dialled at once. A neighbour sees one or two.
pub const MAX_DIRECT_ADDRESSES: usize = 4;

/// Timing and limits of hole punching.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Config {
    /// Time for which a node must be disconnected before the first request; most are dialled
    /// directly sooner. The wait doubles after each attempt.
    pub first: Duration,
    /// Number of attempts before the long pause.
    pub attempts: u32,
    /// Interval between all further attempts. The NAT may have changed by then.
    pub rest: Duration,
    /// Timeout for the neighbour's response to a request.
    pub patience: Duration,
    /// Maximum number of nodes that are requested at once.
    pub at_once: usize,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            first: Duration::from_secs(2),
            attempts: 5,
            rest: Duration::from_secs(15 * 60),
            patience: Duration::from_secs(10),
            at_once: 16,
        }
    }
}

/// An action for the driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Ask `neighbour` to introduce this node to `node`.
    Ask {
        /// The neighbour to ask.
        neighbour: NodeId,
        /// The node to reach.
        node: NodeId,
    },
    /// Dial `node` at these addresses, now.
    Dial {
        /// The node to dial.
        node: NodeId,
        /// Its multiaddresses, as text.
        addresses: Vec<String>,
    },
}

impl Config {
    /// The longest wait after this many attempts.
    fn wait(&self, attempts: u32) -> Duration {
        self.first.saturating_mul(1 << attempts.min(20))
    }
}

#[derive(Debug)]
struct PunchTarget {
    attempts: u32,
    next: Time,
    /// The neighbour that was asked last, until it responds.
    asked: Option<NodeId>,
    asked_at: Option<Time>,
}

/// The disconnected nodes, and the attempts to reach them.
///
/// Bounds: as many nodes as the caller reports as disconnected, and one address for each neighbour.
#[derive(Debug)]
pub struct Initiator {
    config: Config,
    targets: BTreeMap<NodeId, PunchTarget>,
    /// This node's address as each neighbour observes it.
    seen_at: BTreeMap<NodeId, String>,
}

impl Initiator {
    /// An initiator without targets.
    pub fn new(config: Config) -> Self {
        Self { config, targets: BTreeMap::new(), seen_at: BTreeMap::new() }
    }

    /// Sends the requests that are due. `away` are the nodes without a connection; `ways` returns
    /// the common neighbours for one of them, nearest first.
    pub fn tick(
        &mut self,
        now: Time,
        away: impl IntoIterator<Item = NodeId>,
        ways: impl Fn(NodeId) -> Vec<NodeId>,
        rng: &mut impl Rng,
        out: &mut Vec<Action>,
    ) {
        let away: BTreeSet<NodeId> = away.into_iter().collect();
        self.targets.retain(|node, _| away.contains(node));
        for node in away {
            let next = now.plus(self.config.first);
            let fresh = || PunchTarget { attempts: 0, next, asked: None, asked_at: None };
            self.targets.entry(node).or_insert_with(fresh);
        }
        let mut due: Vec<(Time, NodeId)> =
            self.targets.iter().map(|(node, targets)| (targets.next, *node)).collect();
        due.retain(|(next, _)| *next <= now);
        due.sort_unstable();
        for (_, node) in due.into_iter().take(self.config.at_once) {
            let Some(targets) = self.targets.get_mut(&node) else { continue };
            let ways = ways(node);
            // Rotate through the neighbours: one on this side of the NAT sees an address that is
            // useless to the other node.
            let turn = (targets.attempts as usize).checked_rem(ways.len());
            match turn.and_then(|turn| ways.get(turn)) {
                Some(neighbour) => targets.ask(now, self.config, node, *neighbour, rng, out),
                // There is no common neighbour yet; one may appear.
                None => targets.next = now.plus(self.config.first),
            }
        }
    }

    /// The next time at which [`Initiator::tick`] has work, unless the disconnected nodes change or
    /// a message arrives.
    pub fn wake_at(&self) -> Time {
        self.targets.values().map(|targets| targets.next).min().unwrap_or(Time::NEVER)
    }

    /// Handles a notice from `neighbour` that `node` has asked for this node.
    pub fn wanted(
        &mut self,
        now: Time,
        neighbour: NodeId,
        node: NodeId,
        rng: &mut impl Rng,
        out: &mut Vec<Action>,
    ) {
        // Ignore a node that is connected, or not known yet.
        let Some(targets) = self.targets.get_mut(&node) else { return };
        // The gap is half of this node's own minimum wait: short enough to follow the other node's
        // attempts, and long enough that two nodes that miss each other don't trigger each other
        // forever.
        let gap = self.config.wait(targets.attempts.min(self.config.attempts)) / 4;
        if targets.asked_at.is_none_or(|at| now.since(at) >= gap) {
            targets.ask(now, self.config, node, neighbour, rng, out);
        }
    }

    /// Handles a notice from `neighbour` that `node` is at these addresses and is dialling now.
    pub fn meet(
        &mut self,
        now: Time,
        neighbour: NodeId,
        node: NodeId,
        addresses: Vec<String>,
        out: &mut Vec<Action>,
    ) {
        let Some(targets) = self.targets.get_mut(&node) else { return };
        let lately = targets.asked_at.is_some_and(|at| now.since(at) < self.config.patience);
        if targets.asked != Some(neighbour) || !lately {
            return;
        }
        targets.asked = None;
        let mut addresses = addresses;
        addresses.retain(|address| !address.is_empty() && address.len() <= MAX_ADDRESS);
        addresses.truncate(MAX_DIRECT_ADDRESSES);
        if !addresses.is_empty() {
            out.push(Action::Dial { node, addresses });
        }
    }

    /// Records that `neighbour` sees this node at `address`. A changed address means another NAT or
    /// none, so all targets are retried.
    pub fn seen_at(&mut self, now: Time, neighbour: NodeId, address: String) {
        if address.len() > MAX_ADDRESS {
            return;
        }
        let known = self.seen_at.insert(neighbour, address.clone());
        if known.is_some_and(|known| known != address) {
            self.start_afresh(now);
        }
    }

    /// Retries all targets, because this node has moved.
    pub fn start_afresh(&mut self, now: Time) {
        let soon = now.plus(self.config.first);
        for targets in self.targets.values_mut() {
            targets.attempts = 0;
            targets.next = targets.next.min(soon);
        }
    }
}

impl PunchTarget {
    fn ask(
        &mut self,
        now: Time,
        config: Config,
        node: NodeId,
        neighbour: NodeId,
        rng: &mut impl Rng,
        out: &mut Vec<Action>,
    ) {
        self.attempts = self.attempts.saturating_add(1);
        let wait =
            if self.attempts < config.attempts { config.wait(self.attempts) } else { config.rest };
        self.next = now.plus(jittered(wait, rng));
        (self.asked, self.asked_at) = (Some(neighbour), Some(now));
        out.push(Action::Ask { neighbour, node });
    }
}
