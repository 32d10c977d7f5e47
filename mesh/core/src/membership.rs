//! The members of the mesh and their status, as this node sees them.
//!
//! The input is evidence: connections, direct and indirect probes, gossip's verdicts, goodbyes,
//! signed statements, round trips and other nodes' reports. The output is a [`NodeStatus`] for each
//! node, and each change of it. Silence never removes a node: an admitted node stays known, as
//! [`NodeStatus::Unreachable`] at worst, until it responds again. Gossip libraries do the opposite:
//! they forget dead nodes after a grace period, and with them every path back (memberlist issue
//! 222, serf issue 605).
//!
//! Two kinds of partition are distinguished. A node that responds through a third node is alive
//! behind a partial partition ([`Membership::detours`] returns the relay). A node whose packets
//! arrive while the responses to them don't is behind a one-way partition
//! ([`Membership::is_one_way`]).
//!
//! Statements are stored as their nodes signed them: a relay can't change one, and an older one
//! never replaces a newer one.
//!
//! Bounds: [`MAX_HINTED`] nodes that are known only from others, of which the longest silent is
//! evicted; [`MAX_TOPICS`] statements of each node, of at most [`MAX_STATEMENT_BYTES`] bytes.
//! Admitted nodes are bounded by the certificates that the mesh's authority has signed.

pub mod clones;
pub mod contacts;
pub mod duplicates;
mod node;
pub mod own_key;
pub mod probe;
pub mod reach;
pub mod sequence;

pub use node::MemberState;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wattle_contracts::id::NodeId;
use wattle_contracts::signed_statement::SignedStatement;

use super::time::Time;
use node::Gossip;
use probe::Probed;
use reach::{ReachReport, Seen};

/// Maximum number of known nodes that were never admitted.
pub const MAX_HINTED: usize = 1024;

/// Maximum number of statements kept for one node.
pub const MAX_TOPICS: usize = 16;

/// The topic of a node's goodbye statement. It holds until the node makes a later statement, or
/// reconnects.
pub const LEFT: &str = "left";

/// The largest statement, in bytes of its body.
pub const MAX_STATEMENT_BYTES: usize = 64 * 1024;

/// The status of a node, as this node sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum NodeStatus {
    /// There is a connection to it, or the mesh hears from it through others.
    Alive,
    /// Something broke just now; it may be back in a moment.
    Suspect,
    /// No node reaches it. It stays a member, and is dialled forever.
    Unreachable,
    /// It has announced that it is leaving.
    Left,
}

impl NodeStatus {
    /// The name, as users see it.
    pub fn name(self) -> &'static str {
        match self {
            NodeStatus::Alive => "alive",
            NodeStatus::Suspect => "suspect",
            NodeStatus::Unreachable => "unreachable",
            NodeStatus::Left => "left",
        }
    }
}

/// Timeouts for changes of a node's status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Config {
    /// Time for which a disconnected node stays suspect if gossip has no verdict on it.
    pub suspect_for: Duration,
    /// Time after a disconnect in which gossip's verdict that the node is alive may be outdated. It
    /// is longer than the other nodes take to notice a failure and report it.
    pub gossip_lags: Duration,
    /// Time for which an unfinished handshake, whose responses don't arrive, indicates a one-way
    /// partition. It is longer than such a node waits between two attempts.
    pub unfinished_handshake_lasts: Duration,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            suspect_for: Duration::from_secs(10),
            gossip_lags: Duration::from_secs(20),
            unfinished_handshake_lasts: Duration::from_secs(45),
        }
    }
}

/// Something learned about a node.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Evidence {
    /// An admitted connection to it came up: the first one, if there are several.
    Linked(NodeId),
    /// The last connection to it is gone.
    Unlinked(NodeId),
    /// A new verdict from the cell's reachability reports. It says nothing about a node that is in
    /// neither set.
    Gossip {
        /// Nodes that some node of the cell reaches.
        live: BTreeSet<NodeId>,
        /// Nodes that none reaches.
        dead: BTreeSet<NodeId>,
    },
    /// It announced over its own connection that it is leaving.
    Goodbye(NodeId),
    /// It was probed, directly or through another node.
    Probed(NodeId, Probed),
    /// It began a handshake that did not finish, because it does not receive the responses.
    InboundHandshake(NodeId),
    /// A round trip to it was measured.
    RoundTrip(NodeId, Duration),
    /// A signed statement, from any node that relayed it.
    SignedStatement(Box<SignedStatement>),
}

/// A change caused by a piece of evidence.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum MembershipChange {
    /// A node's status has changed. `from` is `None` for a newly discovered node.
    NodeStatus {
        /// The node.
        node: NodeId,
        /// Its previous status.
        from: Option<NodeStatus>,
        /// Its new status.
        to: NodeStatus,
    },
    /// A node has made a new statement on a topic.
    SignedStatement {
        /// The node.
        node: NodeId,
        /// The topic.
        topic: String,
    },
    /// A statement was not accepted.
    StatementRefused {
        /// The node that it names, which need not be at fault.
        named: NodeId,
        /// The reason.
        why: &'static str,
    },
}

/// Every known node.
#[derive(Debug)]
pub struct Membership {
    me: NodeId,
    config: Config,
    nodes: BTreeMap<NodeId, MemberState>,
}

impl Membership {
    /// A membership with this node and the nodes that it had met before its last stop.
    pub fn new(
        me: NodeId,
        config: Config,
        now: Time,
        remembered: impl IntoIterator<Item = NodeId>,
    ) -> Self {
        let admitted = |id| (id, MemberState::new(id, now, true));
        let mut nodes: BTreeMap<NodeId, MemberState> =
            remembered.into_iter().map(admitted).collect();
        let mut own = MemberState::new(me, now, true);
        own.link(now);
        own.settle(now, config);
        nodes.insert(me, own);
        Self { me, config, nodes }
    }

    /// Handles evidence, and appends the resulting changes to `out`.
    pub fn handle(&mut self, now: Time, evidence: Evidence, out: &mut Vec<MembershipChange>) {
        match evidence {
            // This node knows itself best.
            Evidence::Linked(id)
            | Evidence::Unlinked(id)
            | Evidence::Goodbye(id)
            | Evidence::Probed(id, _)
            | Evidence::InboundHandshake(id)
                if id == self.me => {}
            Evidence::Linked(id) => self.learn(now, id, out, |node| node.link(now)),
            Evidence::Unlinked(id) => self.learn(now, id, out, |node| node.unlink(now)),
            Evidence::Goodbye(id) => self.learn(now, id, out, MemberState::leave),
            // A probe does not make a node known.
            Evidence::Probed(id, found) => {
                if self.nodes.contains_key(&id) {
                    self.learn(now, id, out, |node| node.probed(found));
                }
            }
            Evidence::InboundHandshake(id) => {
                if let Some(node) = self.nodes.get_mut(&id) {
                    node.unfinished_handshake(now);
                }
            }
            Evidence::RoundTrip(id, time) => {
                if let Some(node) = self.nodes.get_mut(&id) {
                    node.measured(time);
                }
            }
            Evidence::Gossip { live, dead } => {
                let dead = dead.into_iter().map(|id| (id, Gossip::Dead));
                let live = live.into_iter().map(|id| (id, Gossip::Live));
                let me = self.me;
                for (id, word) in dead.chain(live).filter(|(id, _)| *id != me) {
                    self.learn(now, id, out, |node| node.gossip(word));
                }
            }
            Evidence::SignedStatement(statement) => self.take_statement(now, *statement, out),
        }
    }

    /// Advances the time: a node that was suspect for long enough becomes unreachable.
    pub fn tick(&mut self, now: Time, out: &mut Vec<MembershipChange>) {
        for (id, node) in &mut self.nodes {
            let from = node.status();
            let to = node.settle(now, self.config);
            if from != to {
                out.push(MembershipChange::NodeStatus { node: *id, from: Some(from), to });
            }
        }
    }

    /// Extends the suspicions by a time in which this process did not run.
    pub fn postpone(&mut self, by: Duration) {
        self.nodes.values_mut().for_each(|node| node.postpone(by));
    }

    /// The next time at which [`Membership::tick`] may change something, unless evidence arrives
    /// first.
    pub fn wake_at(&self) -> Time {
        let at = |node: &MemberState| node.changes_at(self.config);
        self.nodes.values().map(at).min().unwrap_or(Time::NEVER)
    }

    /// The state of a node, if it is known.
    pub fn node(&self, id: NodeId) -> Option<&MemberState> {
        self.nodes.get(&id)
    }

    /// The statement held here because of which a different one, `statement`, is ignored.
    pub fn superseding(&self, statement: &SignedStatement) -> Option<&SignedStatement> {
        self.rival_of(statement).filter(|held| held.sequence >= statement.sequence)
    }

    /// The statement held here that a node which holds `statement` ignores. `None` if `statement` is forged.
    pub fn superseded_by(&self, statement: &SignedStatement) -> Option<&SignedStatement> {
        let held = self.rival_of(statement)?;
        (held.sequence <= statement.sequence && statement.is_genuine()).then_some(held)
    }

    /// The held statement of the same node on the same topic, if it differs.
    fn rival_of(&self, statement: &SignedStatement) -> Option<&SignedStatement> {
        let held = self.nodes.get(&statement.node)?.signed_statement(&statement.topic)?;
        (held != statement).then_some(held)
    }

    /// Whether the node is behind a one-way partition: it tries to connect, but does not receive
    /// the responses.
    pub fn is_one_way(&self, now: Time, id: NodeId) -> bool {
        self.nodes.get(&id).is_some_and(|node| node.is_one_way(now, self.config))
    }

    /// Every known node, this one included, in the order of their ids.
    pub fn nodes(&self) -> impl Iterator<Item = &MemberState> {
        self.nodes.values()
    }

    /// This node's reachability report. A connected node is reported as reached only if it is
    /// `usable`, since its connection may have just come up.
    pub fn report(&self, now: Time, usable: impl Fn(NodeId) -> bool) -> ReachReport {
        self.report_within(now, |_| true, usable)
    }

    /// Like [`Membership::report`], for the nodes of this cell and, as far as there is room, the connected nodes of
    /// other cells.
    pub fn report_within(
        &self,
        now: Time,
        is_near: impl Fn(NodeId) -> bool,
        usable: impl Fn(NodeId) -> bool,
    ) -> ReachReport {
        let others = || self.nodes.values().filter(|node| node.id() != self.me);
        let remote = others().filter(|node| node.is_linked() && !is_near(node.id()));
        let others = others().filter(|node| is_near(node.id())).chain(remote);
        let seen = |node: &MemberState| match node.seen(now, self.config) {
            Seen::Direct { .. } if !usable(node.id()) => Seen::Heard,
            seen => seen,
        };
        ReachReport::new(others.map(|node| (node.id(), seen(node))))
    }

    /// The relay for each node that this node does not reach directly: the node that has just
    /// probed it on this node's behalf, or else the nearest one that reports a connection to it.
    pub fn detours(&self) -> BTreeMap<NodeId, NodeId> {
        let neighbours: Vec<&MemberState> =
            self.nodes.values().filter(|node| node.id() != self.me && node.answers()).collect();
        // Most peers of a hub are in other cells, and send no report.
        let reporting: Vec<&&MemberState> =
            neighbours.iter().filter(|near| near.report().is_some()).collect();
        let away = self.nodes.values().filter(|node| {
            node.id() != self.me && !node.answers() && node.status() != NodeStatus::Left
        });
        away.filter_map(|node| {
            let asked = match node.found() {
                Some(Probed::Via(relay)) => neighbours.iter().find(|near| near.id() == relay),
                // The connection is the better guess as long as no other node has reached it
                // either.
                _ if node.is_linked() => return None,
                _ => None,
            };
            let relay = asked.map(|near| near.id()).or_else(|| {
                let ways = reporting.iter().filter_map(|near| way(near, node.id()));
                ways.min().map(|(_, relay)| relay)
            });
            relay.map(|relay| (node.id(), relay))
        })
        .collect()
    }

    /// The nodes to which there is no connection and that have not left.
    pub fn away(&self) -> impl Iterator<Item = NodeId> {
        let away = |node: &&MemberState| !node.is_linked() && node.status() != NodeStatus::Left;
        self.nodes.values().filter(away).map(MemberState::id)
    }

    /// The responsive neighbours that report a connection to `node`, nearest first.
    pub fn ways(&self, node: NodeId) -> Vec<NodeId> {
        let neighbours = self.nodes.values().filter(|near| near.id() != self.me && near.answers());
        let mut ways: Vec<_> = neighbours.filter_map(|near| way(near, node)).collect();
        ways.sort_unstable();
        ways.into_iter().map(|(_, near)| near).collect()
    }

    /// The round trip to `node` through `relay`, if both legs are known.
    pub fn round_trip_through(&self, relay: NodeId, node: NodeId) -> Option<Duration> {
        let relay = self.nodes.get(&relay)?;
        Some(relay.round_trip()?.saturating_add(relay.report()?.direct(node)?))
    }

    fn learn(
        &mut self,
        now: Time,
        id: NodeId,
        out: &mut Vec<MembershipChange>,
        change: impl FnOnce(&mut MemberState),
    ) {
        let known = self.nodes.get(&id).map(MemberState::status);
        if known.is_none() {
            self.make_room();
        }
        let node = self.nodes.entry(id).or_insert_with(|| MemberState::new(id, now, false));
        change(node);
        let to = node.settle(now, self.config);
        if known != Some(to) {
            out.push(MembershipChange::NodeStatus { node: id, from: known, to });
        }
    }

    fn take_statement(
        &mut self,
        now: Time,
        statement: SignedStatement,
        out: &mut Vec<MembershipChange>,
    ) {
        let (id, topic) = (statement.node, statement.topic.clone());
        let known = self.nodes.get(&id);
        // An outdated statement is not worth a signature check.
        if known
            .and_then(|node| node.signed_statement(&topic))
            .is_some_and(|old| old.sequence >= statement.sequence)
        {
            return;
        }
        let topics = known.map_or(0, MemberState::topics);
        let is_new_topic = known.is_none_or(|node| node.signed_statement(&topic).is_none());
        let refused = if statement.body.len() > MAX_STATEMENT_BYTES || topic.len() > 64 {
            Some("it is too large")
        } else if is_new_topic && topics >= MAX_TOPICS {
            Some("that node has statements on too many topics")
        } else if topic == reach::TOPIC
            && !statement.decode::<ReachReport>().is_ok_and(|report| report.is_bounded())
        {
            Some("it is not a valid reachability report")
        } else if !statement.is_genuine() {
            Some("the node that it names did not sign it")
        } else {
            None
        };
        if let Some(why) = refused {
            out.push(MembershipChange::StatementRefused { named: id, why });
            return;
        }
        self.learn(now, id, out, |node| node.take_statement(now, statement));
        out.push(MembershipChange::SignedStatement { node: id, topic });
    }

    /// If too many nodes are known only from others, evicts the one that has been silent for
    /// longest.
    fn make_room(&mut self) {
        let hinted = || self.nodes.values().filter(|node| !node.was_admitted());
        if self.nodes.len() < MAX_HINTED || hinted().count() < MAX_HINTED {
            return;
        }
        let oldest = hinted().min_by_key(|node| (node.heard(), node.id())).map(MemberState::id);
        if let Some(oldest) = oldest {
            self.nodes.remove(&oldest);
        }
    }
}

/// The round trip to `node` through `near`, as far as both legs are known.
fn way(near: &MemberState, node: NodeId) -> Option<(Duration, NodeId)> {
    let rest = near.report()?.direct(node)?;
    Some((near.round_trip().unwrap_or(Duration::MAX).saturating_add(rest), near.id()))
}
