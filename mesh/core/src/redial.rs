//! Decides which nodes to dial, at which addresses and when. This loop forms a mesh, and heals it
//! after a partition.
//!
//! Hints come from many sources, and are ranked by trustworthiness ([`HintSource`]). A node that was
//! ever admitted is never forgotten or given up, because a mesh that gives up on dead nodes stays
//! partitioned. Attempts on one target back off exponentially with jitter (the "equal jitter" of
//! Brooker, "Exponential Backoff and Jitter", 2015) up to [`Config::slowest`]. First-hand evidence
//! that the target is up resets the backoff. So does the return of a node that was lost at about
//! the same time, since their common cause is most likely over.
//!
//! The driver gets the targets to dial from [`Redial::due`], no later than at [`Redial::wake_at`],
//! and reports the result of each attempt with [`Redial::connected`], [`Redial::answered`] or
//! [`Redial::failed`].
//!
//! Bounds: [`MAX_HINTED`] targets that were never admitted, of which the least trustworthy and
//! oldest are evicted; [`MAX_ADDRESSES`] addresses for each; [`Config::at_once`] concurrent
//! attempts, or fewer while this node is late ([`Redial::late`]), of which hints get at most half
//! (`dial_slots`); a rate of attempts (`DIAL_RATE`). Admitted nodes are bounded by the certificates that the mesh's authority has
//! signed.

mod connection;
mod dial_slots;
mod peer_exchange;
mod target;

pub use connection::{DuplicateConnection, by_preference, superfluous, which_stays};
pub use peer_exchange::{MAX_HINTS, PeerExchange, PeerExchangeRound, hints_for};
pub use target::{DialTarget, HintSource};

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rand::{Rng, RngExt as _};
use wattle_contracts::id::NodeId;

use super::local_health;
use super::time::Time;
use super::token_bucket::{Rate, TokenBucket};
use dial_slots::DialSlots;
use target::Entry;

/// Maximum number of targets that were never admitted.
pub const MAX_HINTED: usize = 4096;

/// Maximum number of addresses for one target and transport.
pub const MAX_ADDRESSES: usize = 16;

/// The longest address, in bytes.
pub const MAX_ADDRESS: usize = 256;

/// The rate of attempts: 50 a second, after the burst that a node needs to join a large cell. The limit of concurrent
/// attempts does not bound it, if they end quickly.
pub(crate) const DIAL_RATE: Rate = Rate { burst: 256, every: Duration::from_millis(20) };

/// Timing and limits of dialling.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Config {
    /// The wait after the first failure. Each further one doubles it.
    pub first: Duration,
    /// The longest wait, for a target that has failed many times.
    pub slowest: Duration,
    /// Minimum interval between two resets of a target's backoff.
    pub fresh_every: Duration,
    /// Delay before the node with the higher id dials a node that it has just learned of. The other
    /// node most likely dials too, and one connection is enough.
    pub courtesy: Duration,
    /// Timeout of an attempt whose result is not reported.
    pub timeout: Duration,
    /// Maximum number of concurrent attempts.
    pub at_once: usize,
    /// Delay of its timeouts above which a node counts as busy.
    pub late: Duration,
    /// Nodes that were lost within this time of each other were most likely lost to the same
    /// partition.
    pub same_cut: Duration,
    /// Once one of those nodes is back, the others are tried within this time by the side with the
    /// lower id, and within the same time after that by the higher.
    pub spread: Duration,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            first: Duration::from_millis(500),
            slowest: Duration::from_secs(60),
            fresh_every: Duration::from_secs(5),
            courtesy: Duration::from_millis(300),
            timeout: Duration::from_secs(15),
            at_once: 16,
            late: local_health::TOLERANCE,
            same_cut: Duration::from_secs(15),
            spread: Duration::from_secs(2),
        }
    }
}

/// An attempt to make.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dial {
    /// The target to dial.
    pub target: DialTarget,
    /// Its addresses, the most promising first.
    pub addresses: Vec<String>,
}

/// Everything that might be dialled.
#[derive(Debug)]
pub struct Redial {
    me: NodeId,
    config: Config,
    targets: BTreeMap<DialTarget, Entry>,
    /// Attempts under way.
    dialling: BTreeSet<DialTarget>,
    linked: BTreeSet<NodeId>,
    /// Nodes that are not dialled.
    resting: Arc<BTreeSet<NodeId>>,
    /// Further targets that are not dialled.
    barred: BTreeSet<DialTarget>,
    /// The times at which the nodes were lost that have just returned after failed attempts.
    back: BTreeSet<Time>,
    /// The current limit of concurrent attempts, which is lowered while this node is late.
    at_once: usize,
    budget: TokenBucket,
}

/// The node that `target` names, or to which its `entry` has last led.
fn node_at(target: &DialTarget, entry: &Entry) -> Option<NodeId> {
    match target {
        DialTarget::Node(node) => Some(*node),
        DialTarget::Address(_) => entry.led_to(),
    }
}

impl Redial {
    /// No target yet. `me` is never dialled.
    pub fn new(me: NodeId, config: Config) -> Self {
        Self {
            me,
            config,
            targets: BTreeMap::new(),
            dialling: BTreeSet::new(),
            linked: BTreeSet::new(),
            resting: Arc::default(),
            barred: BTreeSet::new(),
            back: BTreeSet::new(),
            at_once: config.at_once,
            budget: TokenBucket::default(),
        }
    }

    /// Reports the delay with which this node handles its timeouts. Handshakes are the most
    /// expensive work that it starts itself, so each late report halves the concurrent attempts,
    /// and each timely one adds one. Otherwise, when many nodes start together on one machine, the
    /// handshakes would delay each other until all time out and start again.
    pub fn late(&mut self, by: Duration) {
        self.at_once = if by > self.config.late {
            (self.at_once / 2).max(1)
        } else {
            (self.at_once + 1).min(self.config.at_once)
        };
    }

    /// Sets the nodes that are remembered but not dialled.
    pub fn rest(&mut self, nodes: Arc<BTreeSet<NodeId>>) {
        self.resting = nodes;
    }

    /// Sets the targets that are not dialled, whichever node they lead to. Returns whether they have changed.
    pub fn bar(&mut self, targets: BTreeSet<DialTarget>) -> bool {
        std::mem::replace(&mut self.barred, targets) != self.barred
    }

    /// All targets, each with its most trustworthy source.
    pub fn targets(&self) -> impl Iterator<Item = (&DialTarget, HintSource)> {
        self.targets.iter().map(|(target, entry)| (target, entry.source()))
    }

    /// A connection to `node` is needed now: it is dialled at once, unless that has just failed.
    pub fn need(&mut self, now: Time, node: NodeId) {
        if let Some(entry) = self.targets.get_mut(&DialTarget::Node(node)) {
            entry.need(now);
        }
    }

    /// Limits the wait for the next attempt on `node`, whatever its backoff is. Returns the time of that attempt if it has
    /// changed, and otherwise [`Time::NEVER`].
    pub fn hurry(&mut self, now: Time, node: NodeId, within: Duration, rng: &mut impl Rng) -> Time {
        let entry = self.targets.get_mut(&DialTarget::Node(node));
        let Some(entry) = entry.filter(|entry| entry.next() > now.plus(within)) else {
            return Time::NEVER;
        };
        // All shops lose their office at once, and would otherwise dial it in step.
        entry.hurry(now.plus(jittered(within, rng)));
        entry.next()
    }

    /// Adds a hint that `target` may be reached at `addresses`. Returns whether any address is new.
    pub fn hint(
        &mut self,
        now: Time,
        target: DialTarget,
        addresses: impl IntoIterator<Item = String>,
        source: HintSource,
    ) -> bool {
        if target == DialTarget::Node(self.me) {
            return false;
        }
        let known = self.targets.get(&target);
        let linked = known.is_some_and(|entry| self.is_linked(&target, entry));
        if known.is_none() && !self.has_room_for(source) {
            return false;
        }
        let first = match &target {
            DialTarget::Node(node) if source.is_mutual() && *node < self.me => {
                now.plus(self.config.courtesy)
            }
            _ => now,
        };
        let own = match &target {
            DialTarget::Address(address) => Some(address.clone()),
            DialTarget::Node(_) => None,
        };
        let entry = self.targets.entry(target).or_insert_with(|| Entry::new(first, source, now));
        entry.hinted(now, source);
        let mut news = false;
        for address in own.into_iter().chain(addresses) {
            news |= entry.add_address(now, address, source);
        }
        if !linked && (news || source.is_first_hand()) {
            entry.start_afresh(now, first, self.config.fresh_every);
        }
        news
    }

    /// Removes a target, and ignores the result of its attempt.
    pub fn forget(&mut self, target: &DialTarget) {
        self.targets.remove(target);
        self.dialling.remove(target);
    }

    /// Records an admitted connection to `node`, dialled by either side. `address` is set if this
    /// node dialled.
    pub fn connected(&mut self, now: Time, node: NodeId, address: Option<String>) {
        self.linked.insert(node);
        self.dialling.remove(&DialTarget::Node(node));
        let fresh = || Entry::new(now, HintSource::InboundHandshake, now);
        let entry = self.targets.entry(DialTarget::Node(node)).or_insert_with(fresh);
        if let Some(lost) = entry.lost_and_failing() {
            self.back.insert(lost);
        }
        entry.admitted(now, address);
    }

    /// An attempt on an address of unknown owner led to `node`, which may be this one.
    pub fn answered(&mut self, now: Time, address: &str, node: NodeId) {
        let target = DialTarget::Address(address.to_string());
        self.dialling.remove(&target);
        if let Some(entry) = self.targets.get_mut(&target) {
            entry.answered_by(node);
        }
        if node != self.me {
            self.hint(now, DialTarget::Node(node), [address.to_string()], HintSource::Flag);
        }
    }

    /// The last connection to `node` is gone. It is tried again soon.
    pub fn disconnected(&mut self, now: Time, node: NodeId, rng: &mut impl Rng) {
        self.linked.remove(&node);
        let led_here = |entry: &&mut Entry| entry.led_to() == Some(node);
        if let Some(entry) = self.targets.get_mut(&DialTarget::Node(node)) {
            entry.lost(now);
            entry.reset(now.plus(jittered(self.config.first, rng)));
        }
        for entry in self.targets.values_mut().filter(led_here) {
            entry.reset(now.plus(jittered(2 * self.config.first, rng)));
        }
    }

    /// An attempt failed: no node answered, or another one, or this one was not admitted.
    pub fn failed(&mut self, now: Time, target: &DialTarget, rng: &mut impl Rng) {
        self.dialling.remove(target);
        if let Some(entry) = self.targets.get_mut(target) {
            entry.failed(now, self.config, rng);
        }
    }

    /// Whether an attempt on `target` is under way.
    pub fn is_dialling(&self, target: &DialTarget) -> bool {
        self.dialling.contains(target)
    }

    /// Takes the attempts to begin now: as many trusted targets and hints as there are slots for,
    /// longest waiting first.
    pub fn due(&mut self, now: Time, rng: &mut impl Rng) -> Vec<Dial> {
        self.expire(now, rng);
        self.retry_lost_together(now, rng);
        let mut due: Vec<(Time, HintSource, DialTarget, bool)> = self
            .targets
            .iter()
            .filter(|(target, entry)| entry.next() <= now && self.is_wanted(target, entry))
            .map(|(target, entry)| {
                (entry.next(), entry.source(), target.clone(), entry.is_trusted())
            })
            .collect();
        due.sort();
        let sure = due.iter().filter(|(.., is_trusted)| *is_trusted).count();
        let (mut sure, mut hints) = self.dial_slots().share(sure, due.len() - sure);
        due.retain(|(.., is_trusted)| {
            let left = if *is_trusted { &mut sure } else { &mut hints };
            let has_place = *left > 0;
            *left = left.saturating_sub(1);
            has_place
        });

        // Forged hints must not use up the budget, so trusted targets draw on it first.
        let trusted = due.iter().filter(|(.., is_trusted)| *is_trusted);
        let hinted = due.iter().filter(|(.., is_trusted)| !*is_trusted);
        let mut paid = BTreeSet::new();
        for (_, _, target, _) in trusted.chain(hinted) {
            if self.budget.allows(DIAL_RATE, now) {
                self.budget.spend(DIAL_RATE, now);
                paid.insert(target.clone());
            }
        }

        let mut dials = Vec::with_capacity(paid.len());
        for (_, _, target, _) in due {
            if let Some(entry) = self.targets.get_mut(&target).filter(|_| paid.contains(&target)) {
                let addresses = entry.begin(now);
                self.dialling.insert(target.clone());
                dials.push(Dial { target, addresses });
            }
        }
        dials
    }

    /// The next time at which [`Redial::due`] may return something, unless a result is reported
    /// first.
    pub fn wake_at(&self) -> Time {
        let timeout = self.config.timeout;
        let expiry = |target| self.targets.get(target).map(|entry| entry.begun().plus(timeout));
        let expiries = self.dialling.iter().filter_map(expiry);
        if self.dialling.len() >= self.at_once {
            return expiries.min().unwrap_or(Time::NEVER);
        }
        if !self.back.is_empty() {
            return Time::ZERO;
        }
        let hints_too = self.dial_slots().has_room_for_hints();
        let wanted = self.targets.iter().filter(|(target, entry)| {
            (hints_too || entry.is_trusted()) && self.is_wanted(target, entry)
        });
        let allowed = self.budget.available_at(DIAL_RATE, 1);
        let attempts = wanted.map(|(_, entry)| entry.next().max(allowed));
        attempts.chain(expiries).min().unwrap_or(Time::NEVER)
    }

    /// The nodes that were ever admitted, with their addresses, the most promising first: what
    /// the driver stores, and hints as [`HintSource::Remembered`] after a restart.
    pub fn to_remember(&self) -> impl Iterator<Item = (NodeId, Vec<String>)> + '_ {
        self.learned(Time::ZERO)
    }

    /// The nodes of [`Redial::to_remember`] that pass `filter`.
    pub fn admitted(
        &self,
        filter: impl Fn(NodeId) -> bool,
    ) -> impl Iterator<Item = (NodeId, Vec<String>)> {
        self.targets.iter().filter_map(move |(target, entry)| match target {
            DialTarget::Node(node) if entry.was_admitted() && filter(*node) => {
                Some((*node, entry.addresses()))
            }
            _ => None,
        })
    }

    /// The nodes of [`Redial::to_remember`] about which something was learned at `since` or later.
    pub fn learned(&self, since: Time) -> impl Iterator<Item = (NodeId, Vec<String>)> + '_ {
        self.targets.iter().filter_map(move |(target, entry)| match target {
            DialTarget::Node(node) if entry.was_admitted() && entry.learned() >= since => {
                Some((*node, entry.addresses()))
            }
            _ => None,
        })
    }

    /// The node of [`Redial::to_remember`] that is reached at `address`, as far as that is known.
    pub fn node_at(&self, address: &str) -> Option<NodeId> {
        self.targets.iter().find_map(|(target, entry)| match target {
            DialTarget::Node(node) if entry.was_admitted() && entry.knows(address) => Some(*node),
            _ => None,
        })
    }

    /// The addresses known for `node`, the most promising first.
    pub fn addresses(&self, node: NodeId) -> Vec<String> {
        self.addresses_of(&DialTarget::Node(node))
    }

    /// The addresses known for `target`, the most promising first.
    pub fn addresses_of(&self, target: &DialTarget) -> Vec<String> {
        self.targets.get(target).map(Entry::addresses).unwrap_or_default()
    }

    /// The most trustworthy source of `target`.
    pub fn source(&self, target: &DialTarget) -> Option<HintSource> {
        self.targets.get(target).map(Entry::source)
    }

    /// Whether `target` was admitted before, or named by an operator or this machine.
    pub fn is_trusted(&self, target: &DialTarget) -> bool {
        self.targets.get(target).is_some_and(Entry::is_trusted)
    }

    /// Whether `target` is known, and neither rests nor is barred.
    pub fn may_dial(&self, target: &DialTarget) -> bool {
        self.targets.get(target).is_some_and(|entry| self.is_allowed(target, entry))
    }

    /// Whether there is no connection to `target`, nor to a node that announces it.
    pub fn is_missing(&self, target: &DialTarget) -> bool {
        self.targets.get(target).is_some_and(|entry| !self.is_linked(target, entry))
            && !self.is_spare(target)
    }

    /// Whether all of these addresses are known for `node`.
    pub fn knows(&self, node: NodeId, addresses: &[String]) -> bool {
        let entry = self.targets.get(&DialTarget::Node(node));
        addresses.iter().all(|address| entry.is_some_and(|entry| entry.knows(address)))
    }

    /// The source from which `target` was first learned.
    pub fn found_by(&self, target: &DialTarget) -> Option<HintSource> {
        self.targets.get(target).map(Entry::found_by)
    }

    /// The numbers of known targets and of attempts in progress.
    pub fn counts(&self) -> (usize, usize) {
        (self.targets.len(), self.dialling.len())
    }

    fn dial_slots(&self) -> DialSlots {
        let sure = self.dialling.iter().filter(|target| self.is_trusted(target)).count();
        DialSlots { all: self.at_once, sure, hints: self.dialling.len() - sure }
    }

    /// The node that `target` names, or to which it has last led.
    pub fn leads_to(&self, target: &DialTarget) -> Option<NodeId> {
        node_at(target, self.targets.get(target)?)
    }

    fn is_linked(&self, target: &DialTarget, entry: &Entry) -> bool {
        match target {
            DialTarget::Node(node) => self.linked.contains(node),
            DialTarget::Address(_) => {
                entry.led_to().is_some_and(|node| node == self.me || self.linked.contains(&node))
            }
        }
    }

    /// Whether `target` is a further address of a connected node. An invitation has several, and a firewall may let
    /// only one through.
    fn is_spare(&self, target: &DialTarget) -> bool {
        let DialTarget::Address(text) = target else { return false };
        let entry = |node: &NodeId| self.targets.get(&DialTarget::Node(*node));
        self.linked.iter().filter_map(entry).any(|entry| entry.is_at(text))
    }

    fn is_allowed(&self, target: &DialTarget, entry: &Entry) -> bool {
        !node_at(target, entry).is_some_and(|node| self.resting.contains(&node))
            && !self.barred.contains(target)
    }

    fn is_wanted(&self, target: &DialTarget, entry: &Entry) -> bool {
        self.is_allowed(target, entry)
            && !self.is_linked(target, entry)
            && entry.has_addresses()
            && !self.dialling.contains(target)
            && !(entry.has_failed() && self.is_spare(target))
    }

    /// After unreachable nodes have returned, retries the nodes that were lost at about the same
    /// time.
    fn retry_lost_together(&mut self, now: Time, rng: &mut impl Rng) {
        let Config { same_cut, spread, fresh_every, .. } = self.config;
        let back = std::mem::take(&mut self.back);
        if back.is_empty() {
            return;
        }
        let together = |lost: Time| {
            let near = |other: &Time| lost.since(*other).max(other.since(lost)) <= same_cut;
            back.iter().any(near)
        };
        for (target, entry) in &mut self.targets {
            let DialTarget::Node(node) = target else { continue };
            if self.linked.contains(node) || !entry.lost_and_failing().is_some_and(together) {
                continue;
            }
            // Both sides do this, and one connection is enough.
            let first = if *node < self.me { now.plus(spread) } else { now };
            let at = first.plus(spread.mul_f64(rng.random_range(0.0..=1.0)));
            entry.start_afresh(now, at, fresh_every);
        }
    }

    /// Fails the attempts that have timed out.
    fn expire(&mut self, now: Time, rng: &mut impl Rng) {
        let timeout = self.config.timeout;
        let silent = |target: &&DialTarget| {
            self.targets.get(*target).is_none_or(|entry| entry.begun().plus(timeout) <= now)
        };
        let silent: Vec<DialTarget> = self.dialling.iter().filter(silent).cloned().collect();
        for target in silent {
            self.failed(now, &target, rng);
        }
    }

    /// Whether there is room for another target that was never admitted. If there are too many, the
    /// least trustworthy eighth is evicted, unless all rank above the newcomer.
    fn has_room_for(&mut self, newcomer: HintSource) -> bool {
        let hinted = |entry: &Entry| !entry.was_admitted();
        if self.targets.len() < MAX_HINTED
            || self.targets.values().filter(|entry| hinted(entry)).count() < MAX_HINTED
        {
            return true;
        }
        let mut may_go: Vec<(HintSource, Time, DialTarget)> = self
            .targets
            .iter()
            .filter(|(_, entry)| hinted(entry) && entry.source() >= newcomer)
            .filter(|(target, _)| !self.dialling.contains(*target))
            .map(|(target, entry)| (entry.source(), entry.heard(), target.clone()))
            .collect();
        may_go.sort_by(|a, b| b.0.cmp(&a.0).then_with(|| (a.1, &a.2).cmp(&(b.1, &b.2))));
        may_go.truncate(MAX_HINTED / 8);
        for (_, _, target) in &may_go {
            self.targets.remove(target);
        }
        !may_go.is_empty()
    }
}

/// Between half of `wait` and all of it.
pub(super) fn jittered(wait: Duration, rng: &mut impl Rng) -> Duration {
    let half = wait / 2;
    half + half.mul_f64(rng.random_range(0.0..=1.0))
}
