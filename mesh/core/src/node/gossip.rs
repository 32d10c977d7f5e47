//! Spreads statements within the cell, and decides when chitchat exchanges digests.
//!
//! A new statement is pushed to the connected nodes of the cell, and forwarded to those that its
//! author does not reach. Exchanges only repair what a push has missed, so they are rare while the
//! connections in the cell stay the same. Heartbeats are then too rare to detect a failure, and the
//! reachability reports decide whether an unconnected node is alive.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::seq::IteratorRandom as _;
use rand::{Rng, RngExt as _};
use wattle_contracts::control::Control;
use wattle_contracts::id::NodeId;
use wattle_contracts::signed_statement::SignedStatement;

use super::{MeshNode, Output};
use crate::gossip::{Config, GossipBudget, IDLE_ROUNDS, PushBudget};
use crate::membership::probe::Probed;
use crate::membership::reach::{self, Seen};
use crate::membership::{Evidence, MemberState, MembershipChange, NodeStatus};
use crate::statement::Topic;
use crate::time::Time;

/// Maximum number of statements in one message.
pub const MAX_PUSHED: usize = 12;

/// Number of exchanges in a busy round, as in chitchat.
const EXCHANGES_PER_ROUND: usize = 3;

/// Number of busy rounds after a connection in the cell has changed.
const BUSY_ROUNDS: u32 = 10;

/// Size of one node in a digest, in bytes.
const DIGEST_BYTES_PER_NODE: usize = 106;

/// Number of nodes up to which an idle cell has one exchange per node in [`IDLE_ROUNDS`]. In a larger
/// one they are rarer, by a factor of at most [`MAX_IDLE_STRETCH`].
const NODES_PER_IDLE_STRETCH: usize = 40;
const MAX_IDLE_STRETCH: u32 = 6;

/// Number of rounds for which no node must reach a node before it counts as dead.
const ROUNDS_UNTIL_DEAD: u32 = 8;

/// The same for a node that has already failed a probe.
const ROUNDS_UNTIL_SILENT_IS_DEAD: u32 = 3;

/// Size of a statement without its body, in bytes.
const STATEMENT_OVERHEAD: usize = 120;

/// The gossip schedule, and the statements that wait to be pushed.
#[derive(Debug)]
pub(super) struct Gossip {
    round: Duration,
    exchanges: GossipBudget,
    pushes: PushBudget,
    last_round: Time,
    next_round: Time,
    busy_until: Time,
    /// Whether a connection in the cell has changed since the last round.
    is_stirred: bool,
    /// Bounded by the topics of the known nodes.
    news: BTreeSet<(NodeId, Topic)>,
    /// The known nodes that no node reaches, each with the time from which it counts as dead.
    missed: BTreeMap<NodeId, Time>,
}

impl Gossip {
    pub(super) fn wake_at(&self) -> Time {
        let push = if self.news.is_empty() { Time::NEVER } else { self.pushes.allowed_at() };
        self.round_at().min(push)
    }

    /// Extends the time until a missed node counts as dead.
    pub(super) fn postpone(&mut self, by: Duration) {
        self.missed.values_mut().for_each(|deadline| *deadline = deadline.plus(by));
    }

    fn round_at(&self) -> Time {
        if self.is_stirred { self.last_round.plus(self.round) } else { self.next_round }
    }
}

impl<C: Copy + Ord> MeshNode<C> {
    /// Starts gossip, with `round` as the interval between two busy rounds.
    pub fn start_gossip(&mut self, now: Time, round: Duration) {
        self.gossip = Some(Gossip {
            round,
            exchanges: GossipBudget::new(Config::with_rounds_of(round), now),
            pushes: PushBudget::default(),
            last_round: now,
            next_round: Time::NEVER,
            busy_until: now,
            is_stirred: true,
            news: BTreeSet::new(),
            missed: BTreeMap::new(),
        });
    }

    /// Gossips at the full rate for some rounds.
    pub fn hurry_gossip(&mut self) {
        if let Some(gossip) = &mut self.gossip {
            gossip.is_stirred = true;
        }
    }

    /// Handles statements that a peer has pushed.
    pub fn handle_pushed(
        &mut self,
        now: Time,
        from: NodeId,
        mut statements: Vec<SignedStatement>,
        rng: &mut impl Rng,
    ) {
        if !self.is_near(from) {
            return;
        }
        statements.truncate(MAX_PUSHED);
        statements.retain(|one| one.node != self.config.id && Topic::pushed(&one.topic).is_some());
        for statement in statements.iter().filter(|statement| statement.node == from) {
            // The peer was restored from a backup, and has to renumber its statement.
            if let Some(held) = self.membership.superseding(statement).cloned() {
                self.send(from, Control::Goodbye(Box::new(held)));
            }
        }
        self.handle_statements(now, statements, rng);
    }

    /// Brings a peer of this cell up to date on a new connection. Pushes on an earlier one may be lost.
    pub(super) fn greet(&mut self, peer: NodeId) {
        let own = self.membership.node(self.config.id).filter(|_| self.gossip.is_some());
        let Some(own) = own else { return };
        let statements =
            Topic::GOSSIPED.iter().filter_map(|topic| own.signed_statement(topic.name()));
        let statements = statements.cloned().collect();
        self.send(peer, Control::Statements(statements));
        self.exchange_with(peer);
    }

    /// Repairs what pushes to `peer` have missed. chitchat does not carry the notes on timers, so those go beside it.
    fn exchange_with(&mut self, peer: NodeId) {
        let others = self.membership.nodes().filter(|node| node.id() != peer);
        let near = others.filter(|node| node.id() == self.config.id || self.is_near(node.id()));
        let notes = near.filter_map(|node| node.signed_statement(Topic::Timers.name()));
        let notes: Vec<SignedStatement> = notes.cloned().collect();
        for chunk in notes.chunks(MAX_PUSHED) {
            self.send(peer, Control::Statements(chunk.to_vec()));
        }
        self.out.push_back(Output::Gossip(peer));
    }

    /// Records a change that gossip has to spread, or to react to.
    pub(super) fn note_for_gossip(&mut self, change: &MembershipChange) {
        let Some(gossip) = &mut self.gossip else { return };
        match change {
            MembershipChange::NodeStatus { node, .. } => {
                gossip.is_stirred |= self.cells.is_near(*node);
            }
            MembershipChange::SignedStatement { node, topic } => {
                let Some(topic) = Topic::pushed(topic) else { return };
                gossip.news.insert((*node, topic));
                gossip.is_stirred |= topic == Topic::Reach
                    && self.membership.node(*node).is_some_and(MemberState::has_reported_change);
            }
            MembershipChange::StatementRefused { .. } => {}
        }
    }

    /// Runs the round and the pushes that are due.
    pub(super) fn check_gossip(&mut self, now: Time, rng: &mut impl Rng) {
        let Some(mut gossip) = self.gossip.take() else { return };
        if !gossip.news.is_empty() && gossip.pushes.allowed_at() <= now {
            self.push_news(now, &mut gossip);
        }
        let verdicts = (gossip.round_at() <= now).then(|| {
            let verdicts = self.judge_neighbours(now, &mut gossip);
            self.start_exchanges(now, &mut gossip, rng);
            verdicts
        });
        self.gossip = Some(gossip);
        if let Some((live, dead)) = verdicts {
            self.handle_verdicts(now, live, dead);
        }
    }

    /// Handles the nodes that some node of the cell reaches again, and those that none reaches any more.
    pub fn handle_verdicts(&mut self, now: Time, live: BTreeSet<NodeId>, dead: BTreeSet<NodeId>) {
        if !live.is_empty() || !dead.is_empty() {
            self.evidence(now, Evidence::Gossip { live, dead });
        }
    }

    /// The other known nodes of this cell.
    fn neighbours(&self) -> impl Iterator<Item = &MemberState> {
        self.membership
            .nodes()
            .filter(|node| node.id() != self.config.id && self.is_near(node.id()))
    }

    /// Returns the neighbours that have become live, and those that have become dead. A node is live if it responds,
    /// or if a live node reports a connection to it.
    fn judge_neighbours(
        &self,
        now: Time,
        gossip: &mut Gossip,
    ) -> (BTreeSet<NodeId>, BTreeSet<NodeId>) {
        let (mut reached, mut others): (Vec<_>, Vec<_>) =
            self.neighbours().partition(|node| node.answers());
        let mut live = BTreeSet::new();
        while let Some(node) = reached.pop() {
            if node.is_live_by_gossip() != Some(true) {
                live.insert(node.id());
            }
            if let Some(report) = node.report().filter(|_| node.status() != NodeStatus::Left) {
                reached.extend(others.extract_if(.., |other| report.direct(other.id()).is_some()));
            }
        }
        let (before, mut dead) = (std::mem::take(&mut gossip.missed), BTreeSet::new());
        for node in others.into_iter().filter(|node| node.is_live_by_gossip() != Some(false)) {
            let is_silent = node.found() == Some(Probed::Silent);
            let rounds = if is_silent { ROUNDS_UNTIL_SILENT_IS_DEAD } else { ROUNDS_UNTIL_DEAD };
            match before.get(&node.id()).copied().unwrap_or(now.plus(gossip.round * rounds)) {
                deadline if deadline <= now => _ = dead.insert(node.id()),
                deadline => _ = gossip.missed.insert(node.id(), deadline),
            }
        }
        (live, dead)
    }

    fn start_exchanges(&mut self, now: Time, gossip: &mut Gossip, rng: &mut impl Rng) {
        if std::mem::take(&mut gossip.is_stirred) {
            gossip.busy_until = now.plus(gossip.round * BUSY_ROUNDS);
        }
        let is_up =
            |node: &&MemberState| matches!(node.status(), NodeStatus::Alive | NodeStatus::Suspect);
        let up: Vec<NodeId> = self.neighbours().filter(is_up).map(MemberState::id).collect();
        // Older releases take no pushes, and take rare heartbeats for a failure.
        let is_older =
            |node: &NodeId| self.statements(*node).is_some_and(|said| said.is_before_0_3());
        let is_busy =
            now < gossip.busy_until || !gossip.missed.is_empty() || up.iter().any(is_older);
        let count = if is_busy { EXCHANGES_PER_ROUND } else { 1 };
        let mut peers = self.near_peers().sample(rng, count);
        // The order of a sample is not random, and the budget may end it early.
        rand::seq::SliceRandom::shuffle(peers.as_mut_slice(), rng);
        let pause = if is_busy {
            gossip.round
        } else {
            let stretch = u32::try_from(up.len() / NODES_PER_IDLE_STRETCH + 1).unwrap_or(u32::MAX);
            let usual = gossip.round * IDLE_ROUNDS * stretch.min(MAX_IDLE_STRETCH);
            usual.mul_f64(rng.random_range(0.75..1.25))
        };
        // Count from the due time, since the driver's ticks would stretch each round.
        let due = gossip.next_round;
        let begun = if due <= now && now < due.plus(gossip.round) { due } else { now };
        gossip.last_round = begun;
        gossip.next_round =
            if is_busy || !peers.is_empty() { begun.plus(pause) } else { Time::NEVER };
        let bytes = (up.len() + 1) * DIGEST_BYTES_PER_NODE;
        peers.retain(|_| gossip.exchanges.begin(now, bytes));
        peers.into_iter().for_each(|peer| self.exchange_with(peer));
    }

    fn push_news(&mut self, now: Time, gossip: &mut Gossip) {
        let mut batches: BTreeMap<NodeId, Vec<SignedStatement>> = BTreeMap::new();
        while gossip.pushes.allowed_at() <= now
            && let Some((author, topic)) = self.next_news(gossip)
        {
            let known = self.membership.node(author);
            let Some(statement) = known.and_then(|node| node.signed_statement(topic.name())) else {
                continue;
            };
            let is_own = author == self.config.id;
            if is_own && topic.is_urgent() {
                gossip.exchanges.news(now);
            }
            for peer in self.near_peers().filter(|peer| is_own || self.forwards(author, *peer)) {
                gossip.pushes.charge(now, STATEMENT_OVERHEAD + statement.body.len());
                batches.entry(peer).or_default().push(statement.clone());
            }
        }
        for (peer, statements) in batches {
            for chunk in statements.chunks(MAX_PUSHED) {
                self.send(peer, Control::Statements(chunk.to_vec()));
            }
        }
    }

    /// Removes the next statement to push. This node's own come first, and notes on timers last, since they may never cease.
    fn next_news(&self, gossip: &mut Gossip) -> Option<(NodeId, Topic)> {
        let own = Topic::GOSSIPED.into_iter().map(|topic| (self.config.id, topic));
        let others = gossip.news.iter().copied().filter(|(_, topic)| *topic != Topic::Timers);
        let first = own.filter(|news| gossip.news.contains(news)).chain(others).next();
        first.and_then(|news| gossip.news.take(&news)).or_else(|| gossip.news.pop_first())
    }

    /// Whether this node forwards the statements of `author` to `peer`. Of the nodes that are connected to both, the one
    /// with the nearest id does. If there is none, all neighbours of `peer` do.
    fn forwards(&self, author: NodeId, peer: NodeId) -> bool {
        let Some(report) = self.membership.node(peer).and_then(MemberState::report) else {
            return false;
        };
        if !matches!(report.of(author), Some(Seen::Heard | Seen::Relayed | Seen::OneWay)) {
            return false;
        }
        let distance = |node| reach::short(node) ^ reach::short(author);
        let own = if self.is_connected(author) { distance(self.config.id) } else { u64::MAX };
        !self.neighbours().any(|other| {
            distance(other.id()) < own
                && report.direct(other.id()).is_some()
                && other.report().is_some_and(|theirs| theirs.direct(author).is_some())
        })
    }
}
