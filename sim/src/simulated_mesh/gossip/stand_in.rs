//! A gossip protocol for meshes in which chitchat would be too slow.
//!
//! A substitute for chitchat, which [`super::chitchat`] runs. It uses chitchat's exchange (a digest, then a
//! delta in each direction: van Renesse, Dumitriu, Gough, Thomas, "Efficient reconciliation and flow control
//! for anti-entropy protocols", 2008) with [`PEERS`] peers per round. Its failure detector has chitchat's rule
//! and a real node's parameters: a node is dead after eight times its usual interval of silence (Hayashibara,
//! Défago, Yared, Katayama, "The phi accrual failure detector", 2004).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use wattle_contracts::id::NodeId;
use wattle_contracts::signed_statement::SignedStatement;
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::time::Time;

use super::{GossipIo, PEERS};
use crate::machine::Payload;

/// Number of usual intervals of silence after which a node is considered dead.
const PHI: u128 = 8;
/// Number of intervals in the sampling window, and the weight of the initial guess.
const SAMPLES: u128 = 50;
const PRIOR: u128 = 5;
/// The size of a node's entry in a chitchat digest, in bytes.
const NAME: usize = 106;

/// A message of the stand-in.
#[derive(Debug, Serialize)]
pub(crate) enum StandInMessage {
    Digest(BTreeMap<NodeId, Beat>),
    /// The newer statements of the sender, and a digest of those that it wants.
    Delta(Vec<NodeDelta>, BTreeMap<NodeId, Beat>),
    Rest(Vec<NodeDelta>),
}

/// A node's generation, heartbeat and number of statements.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize)]
pub(crate) struct Beat {
    life: u64,
    heart: u64,
    statements: u64,
}

#[derive(Debug, Clone, Serialize)]
pub(crate) struct NodeDelta {
    node: NodeId,
    beat: Beat,
    #[serde(serialize_with = "plain")]
    statements: Vec<Arc<SignedStatement>>,
}

fn plain<S: serde::Serializer>(
    statements: &[Arc<SignedStatement>],
    to: S,
) -> Result<S::Ok, S::Error> {
    to.collect_seq(statements.iter().map(|statement| &**statement))
}

#[derive(Debug)]
pub(super) struct StandIn {
    me: NodeId,
    round: Duration,
    is_started: bool,
    known: BTreeMap<NodeId, Known>,
    live: BTreeSet<NodeId>,
    dead: BTreeSet<NodeId>,
}

#[derive(Debug, Default)]
struct Known {
    beat: Beat,
    /// By topic, each with the statement count at its publication.
    statements: BTreeMap<String, (u64, Arc<SignedStatement>)>,
    heard: Option<Time>,
    /// The number of heartbeat intervals, and their sum in microseconds.
    samples: u128,
    sum: u128,
}

impl StandIn {
    pub(super) fn new(me: NodeId, wall: UnixMillis, round: Duration) -> Self {
        let own =
            Known { beat: Beat { life: wall.0, heart: 1, statements: 0 }, ..Known::default() };
        let (live, dead) = (BTreeSet::new(), BTreeSet::new());
        Self { me, round, is_started: false, known: BTreeMap::from([(me, own)]), live, dead }
    }

    fn digest(&self) -> BTreeMap<NodeId, Beat> {
        let known = self.known.iter().filter(|(node, _)| !self.dead.contains(node));
        known.map(|(node, known)| (*node, known.beat)).collect()
    }

    /// The statements that are newer here than in a digest.
    fn newer(&self, theirs: &BTreeMap<NodeId, Beat>) -> Vec<NodeDelta> {
        let newer = |(node, known): (&NodeId, &Known)| {
            let has = theirs.get(node).copied().unwrap_or_default();
            if self.dead.contains(node) || has >= known.beat {
                return None;
            }
            let since = if has.life == known.beat.life { has.statements } else { 0 };
            let statements = known.statements.values().filter(|(told, _)| *told > since);
            let statements = statements.map(|(_, statement)| Arc::clone(statement)).collect();
            Some(NodeDelta { node: *node, beat: known.beat, statements })
        };
        self.known.iter().filter_map(newer).collect()
    }

    /// Merges newer statements, and returns those that may be new to the node.
    fn take(&mut self, now: Time, told: &[NodeDelta]) -> Vec<Arc<SignedStatement>> {
        let mut news = Vec::new();
        for NodeDelta { node, beat, statements } in told {
            if *node == self.me {
                continue;
            }
            let known = self.known.entry(*node).or_default();
            if *beat <= known.beat {
                continue;
            }
            if beat.life != known.beat.life {
                *known = Known::default();
            } else if let Some(heard) = known.heard {
                let interval = now.since(heard);
                if interval <= self.round * 20 {
                    known.sample(interval);
                }
            }
            known.heard = Some(now);
            for statement in statements.iter().filter(|statement| statement.node == *node) {
                known
                    .statements
                    .insert(statement.topic.clone(), (beat.statements, Arc::clone(statement)));
                news.push(Arc::clone(statement));
            }
            known.beat = *beat;
        }
        news
    }

    /// Updates the set of live nodes. Returns true if it changed.
    fn judge(&mut self, now: Time) -> bool {
        let (mut live, mut dead) = (BTreeSet::new(), BTreeSet::new());
        for (node, known) in self.known.iter().filter(|(node, _)| **node != self.me) {
            let Some(heard) = known.heard else { continue };
            // chitchat considers a node alive after two heartbeats.
            let is_live = known.samples > 0 && known.is_beating(now.since(heard), self.round * 2);
            if is_live {
                live.insert(*node)
            } else {
                dead.insert(*node)
            };
        }
        let changed = (&live, &dead) != (&self.live, &self.dead);
        (self.live, self.dead) = (live, dead);
        changed
    }
}

impl Known {
    fn sample(&mut self, interval: Duration) {
        if self.samples == SAMPLES {
            self.sum -= self.sum / SAMPLES;
            self.samples -= 1;
        }
        self.samples += 1;
        self.sum += interval.as_micros();
    }

    fn is_beating(&self, silence: Duration, guess: Duration) -> bool {
        let sum = self.sum + PRIOR * guess.as_micros();
        silence.as_micros() * (self.samples + PRIOR) <= PHI * sum
    }
}

impl StandIn {
    pub(super) fn publish(&mut self, statement: SignedStatement) {
        if let Some(own) = self.known.get_mut(&self.me) {
            own.beat.statements += 1;
            own.statements
                .insert(statement.topic.clone(), (own.beat.statements, Arc::new(statement)));
        }
    }

    pub(super) fn advance(&mut self, io: &mut GossipIo<'_, '_>) {
        let now = io.cx.now;
        if !std::mem::replace(&mut self.is_started, true) {
            let first = now.plus(io.cx.rng.up_to(self.round));
            return io.advance_at(first);
        }
        if let Some(own) = self.known.get_mut(&self.me) {
            own.beat.heart += 1;
        }
        let peers = io.peers();
        let chosen = rand::seq::index::sample(io.cx.rng, peers.len(), PEERS.min(peers.len()));
        let chosen = chosen.into_iter().filter_map(|at| peers.get(at).copied());
        let bytes = self.known.len() * NAME;
        let chosen: Vec<NodeId> = chosen.filter(|_| io.budget.begin(now, bytes)).collect();
        if !chosen.is_empty() {
            let digest = payload(StandInMessage::Digest(self.digest()));
            chosen.into_iter().for_each(|peer| io.send(peer, digest.clone()));
        }
        if self.judge(now) {
            io.node.handle_gossip(now, (self.live.clone(), self.dead.clone()), [], io.cx.rng);
        }
        io.advance_at(now.plus(self.round));
    }

    pub(super) fn greet(&self, peer: NodeId, io: &mut GossipIo<'_, '_>) {
        io.send(peer, payload(StandInMessage::Digest(self.digest())));
    }

    pub(super) fn receive(
        &mut self,
        from: NodeId,
        message: &StandInMessage,
        io: &mut GossipIo<'_, '_>,
    ) {
        match message {
            StandInMessage::Digest(theirs) => {
                io.reply(from, payload(StandInMessage::Delta(self.newer(theirs), self.digest())));
            }
            StandInMessage::Delta(told, theirs) => {
                self.report(told, io);
                let rest = self.newer(theirs);
                if !rest.is_empty() {
                    io.send(from, payload(StandInMessage::Rest(rest)));
                }
            }
            StandInMessage::Rest(told) => self.report(told, io),
        }
    }

    /// Merges a delta, and passes its statements to the node.
    fn report(&mut self, told: &[NodeDelta], io: &mut GossipIo<'_, '_>) {
        let statements = self.take(io.cx.now, told);
        let statements = statements.iter().map(|statement| SignedStatement::clone(statement));
        io.node.handle_statements(io.cx.now, statements, io.cx.rng);
    }
}

fn payload(message: StandInMessage) -> Payload {
    Payload::Gossip(Arc::new(message))
}
