//! The liveness of other nodes: their statements, the probes, and this node's reachability report.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::Rng;
use wattle_contracts::control::{Control, Probe};
use wattle_contracts::id::NodeId;
use wattle_contracts::signed_statement::SignedStatement;

use super::{MeshNode, Output, Statements};
use crate::keepalive::ONE_WAY;
use crate::local_health::{Announcement, LocalHealth};
use crate::membership::probe::{Action, Config, ProbedMember, Prober};
use crate::membership::reach::{ReachReport, Reporter};
use crate::membership::{self, Evidence, LEFT, MemberState, MembershipChange, NodeStatus};
use crate::redial::{DialTarget, HintSource};
use crate::time::Time;

/// The probes in flight, and the nodes' statements.
#[derive(Debug)]
pub(super) struct Liveness {
    statements: BTreeMap<NodeId, Statements>,
    prober: Prober,
    reporter: Reporter,
    /// Whether the report may have changed since the last check.
    has_moved: bool,
    /// The time until which an unfinished handshake counts; zero if there is none.
    unfinished_handshakes: Time,
    /// The time of the membership's next tick.
    settles: Time,
    /// The next time at which the prober has work, unless something changes first.
    probes: Time,
    /// The nodes of other cells whose last connection was closed while they responded. Bounded by the admitted nodes.
    parted: BTreeSet<NodeId>,
}

impl Liveness {
    pub(super) fn new() -> Self {
        Self {
            statements: BTreeMap::new(),
            prober: Prober::new(Config::default()),
            reporter: Reporter::default(),
            has_moved: true,
            unfinished_handshakes: Time::ZERO,
            settles: Time::ZERO,
            probes: Time::ZERO,
            parted: BTreeSet::new(),
        }
    }

    pub(super) fn wake_at(&self) -> Time {
        self.settles.min(self.probes).min(self.report_at())
    }

    /// Has the prober look at the members again.
    pub(super) fn probe_soon(&mut self) {
        self.probes = Time::ZERO;
    }

    /// Extends the running probes by a time in which this process did not run.
    pub(super) fn postpone(&mut self, by: Duration, health: LocalHealth) {
        self.prober.postpone(by, health);
    }

    /// The change to report, if any. Connections between cells come and go with the calls, and the summary of its cell
    /// tells the status of a node without one. The end of such a connection is therefore no news about the node.
    fn reportable(&mut self, change: MembershipChange) -> Option<MembershipChange> {
        match change {
            MembershipChange::NodeStatus { node, to, .. } if self.parted.contains(&node) => {
                if matches!(to, NodeStatus::Alive | NodeStatus::Left) {
                    self.parted.remove(&node);
                }
                let from = Some(NodeStatus::Alive);
                (to == NodeStatus::Left).then_some(MembershipChange::NodeStatus { node, from, to })
            }
            change => Some(change),
        }
    }

    fn report_at(&self) -> Time {
        self.reporter.due_at(self.has_moved || self.unfinished_handshakes > Time::ZERO)
    }
}

impl<C: Copy + Ord> MeshNode<C> {
    /// A node's statements about itself, if it has made any.
    pub fn statements(&self, node: NodeId) -> Option<&Statements> {
        self.liveness.statements.get(&node)
    }

    /// Handles statements, whichever node relayed them. The addresses in them become dial hints.
    pub fn handle_statements(
        &mut self,
        now: Time,
        statements: impl IntoIterator<Item = SignedStatement>,
        rng: &mut impl Rng,
    ) {
        for statement in statements {
            let node = statement.node;
            if self.handle_statement(now, statement) && !self.is_connected(node) {
                let said = self.statements(node).map(|said| said.about.addresses.clone());
                self.add_hint(
                    now,
                    DialTarget::Node(node),
                    said.unwrap_or_default(),
                    HintSource::Told,
                );
            }
        }
        self.dial_due(now, rng);
    }

    /// Handles a signed statement of this node or another. Returns whether it is new.
    pub fn handle_statement(&mut self, now: Time, statement: SignedStatement) -> bool {
        let mut changes = Vec::new();
        let statement = Evidence::SignedStatement(Box::new(statement));
        self.membership.handle(now, statement, &mut changes);
        let is_news =
            changes.iter().any(|change| matches!(change, MembershipChange::SignedStatement { .. }));
        self.note(changes);
        is_news
    }

    /// Handles a handshake that did not finish, because the node does not receive the responses.
    pub fn handle_unfinished_handshake(&mut self, now: Time, node: NodeId) {
        let lasts = membership::Config::default().unfinished_handshake_lasts;
        self.liveness.unfinished_handshakes = now.plus(lasts);
        self.evidence(now, Evidence::InboundHandshake(node));
        self.has_changed = true;
    }

    /// Handles a keep-alive, a probe or its response.
    pub fn handle_probe(&mut self, now: Time, connection: C, probe: Probe, rng: &mut impl Rng) {
        let Some(from) = self.peer_of(connection) else { return };
        if let Probe::Ping { nonce } = probe {
            return self.out.push_back(Output::Probe { connection, probe: Probe::Ack { nonce } });
        }
        if let Probe::Ack { nonce } = probe
            && let Some(took) = self.keepalive.acknowledged(now, connection, nonce)
        {
            return self.evidence(now, Evidence::RoundTrip(from, took));
        }
        if let Some(lateness) = Announcement::read(now, probe) {
            return self.keepalive.announced(connection, lateness);
        }
        if probe == ONE_WAY {
            return;
        }
        // A leaf reads no other leaf's summary, so it would keep a node that has moved there as its own.
        if let Probe::PingFor { target, .. } = &probe
            && self.are_in_different_leaves(from, *target)
        {
            return;
        }
        let mut actions = Vec::new();
        self.liveness.prober.receive(now, from, probe, rng, &mut actions);
        self.execute_probe_actions(now, actions);
        self.liveness.probes = self.liveness.probes.min(self.liveness.prober.wake_at());
    }

    /// Handles a node's goodbye, whether direct or relayed. Returns whether it is accepted.
    pub fn handle_goodbye(&mut self, now: Time, from: NodeId, statement: SignedStatement) -> bool {
        let node = statement.node;
        let is_near = self.is_near(node);
        // Goodbyes are relayed only within a cell.
        if statement.topic != LEFT || (node != from && !(is_near && self.is_near(from))) {
            return false;
        }
        let is_news = self.handle_statement(now, statement.clone());
        if node == from {
            self.evidence(now, Evidence::Goodbye(from));
            self.handle_leaving(now, from);
        }
        if is_news && is_near {
            // Skip the peers that the leaving node has notified itself.
            let connected = |peer: &NodeId| {
                let report = self.membership.node(*peer).and_then(|known| known.report());
                report.is_some_and(|report| report.direct(node).is_some())
            };
            let others = self.near_peers().filter(|peer| *peer != node && *peer != from);
            let told: Vec<NodeId> = others.filter(|peer| !connected(peer)).collect();
            for peer in told {
                self.send(peer, Control::Goodbye(Box::new(statement.clone())));
            }
        }
        true
    }

    /// This node's reachability report.
    pub fn report(&self, now: Time) -> ReachReport {
        self.membership.report_within(
            now,
            |node| self.is_near(node),
            |node| self.is_connected(node),
        )
    }

    pub(super) fn evidence(&mut self, now: Time, evidence: Evidence) {
        let mut changes = Vec::new();
        // Most evidence is a round trip, which changes no status.
        let is_round_trip = matches!(evidence, Evidence::RoundTrip(..));
        let linked = if let Evidence::Linked(peer) = evidence { Some(peer) } else { None };
        self.membership.handle(now, evidence, &mut changes);
        if !is_round_trip {
            self.liveness.settles = self.membership.wake_at();
            self.liveness.probes = Time::ZERO;
            self.liveness.has_moved = true;
            self.hole_punching.schedule_check();
        }
        self.note(changes);

        // If it has returned before any change of status, the next suspicion would be hidden.
        if let Some(peer) = linked {
            self.liveness.parted.remove(&peer);
        }
    }

    /// Handles the end of the last connection to a peer.
    pub(super) fn unlink(&mut self, now: Time, peer: NodeId, was_overdue: bool) {
        let answers = self.membership.node(peer).is_some_and(MemberState::answers);
        if answers && !was_overdue && !self.is_near(peer) {
            self.liveness.parted.insert(peer);
        }
        self.evidence(now, Evidence::Unlinked(peer));
    }

    /// Records a sign of life from a peer.
    pub(super) fn heard_from(&mut self, now: Time, peer: NodeId) {
        let mut actions = Vec::new();
        self.liveness.prober.heard(peer, &mut actions);
        self.execute_probe_actions(now, actions);
    }

    pub(super) fn check_liveness(&mut self, now: Time, rng: &mut impl Rng) {
        if self.liveness.settles <= now {
            let mut changes = Vec::new();
            self.membership.tick(now, &mut changes);
            self.liveness.settles = self.membership.wake_at();
            self.note(changes);
            // Nodes that are known only from others may have been evicted.
            let membership = &self.membership;
            self.liveness.statements.retain(|node, _| membership.node(*node).is_some());
        }
        let Liveness { probes, prober, .. } = &mut self.liveness;
        // A peer that has responded since is probed later. While the members are unchanged, the
        // prober knows when.
        if *probes != Time::ZERO && *probes <= now {
            *probes = prober.wake_at();
        }
        if *probes <= now {
            self.probe(now, rng);
        }
        self.publish_report(now);
    }

    /// Probes the nodes whose connections are overdue, and those without one.
    fn probe(&mut self, now: Time, rng: &mut impl Rng) {
        let others = self.membership.nodes().filter(|node| node.id() != self.config.id);
        let others = others.filter(|node| node.is_linked() || self.is_near(node.id()));
        let here = others.filter(|node| node.status() != NodeStatus::Left);
        let member = |node: &MemberState| ProbedMember {
            node: node.id(),
            linked: node.is_linked(),
            is_overdue: self.is_overdue(node.id()),
            round_trip: self.longest_round_trip(node.id()),
            health: self.announced_health(node.id()),
        };
        let members: Vec<ProbedMember> = here.map(member).collect();
        // A leaf reaches only a few of a hub's peers, and a metered peer would pay for the probes.
        let leaves = &self.cell_plan().leaves;
        let is_spared =
            |peer: &NodeId| leaves.contains(self.cell_of(*peer)) || self.is_metered(*peer);
        let spared = self.remote_peers().filter(is_spared).collect();
        self.liveness.prober.exclude_relays(spared);
        let mut actions = Vec::new();
        self.liveness.prober.tick(now, &members, rng, &mut actions);
        self.execute_probe_actions(now, actions);
        self.liveness.probes = self.liveness.prober.wake_at();
    }

    /// Publishes the reachability report if it has changed.
    fn publish_report(&mut self, now: Time) {
        if now < self.liveness.report_at() {
            return;
        }
        self.liveness.has_moved = false;
        if self.liveness.unfinished_handshakes <= now {
            self.liveness.unfinished_handshakes = Time::ZERO;
        }
        let report = self.report(now);
        if self.liveness.reporter.is_news(now, &report) {
            self.out.push_back(Output::Publish(report.clone()));
            self.liveness.reporter.told(now, report);
        }
    }

    fn execute_probe_actions(&mut self, now: Time, actions: Vec<Action>) {
        for action in actions {
            match action {
                Action::Send(to, probe) => self.send(to, Control::Probe(probe)),
                Action::Found(node, how) => {
                    let found = |this: &Self| this.membership.node(node).and_then(|n| n.found());
                    let before = found(self);
                    self.evidence(now, Evidence::Probed(node, how));
                    self.has_changed |= found(self) != before;
                }
            }
        }
    }

    fn note(&mut self, changes: Vec<MembershipChange>) {
        for change in changes {
            (self.has_changed, self.liveness.has_moved) = (true, true);
            self.hole_punching.schedule_check();
            if let MembershipChange::NodeStatus { node, .. } = &change {
                self.unobserved.insert(*node);
            }
            if let MembershipChange::SignedStatement { node, topic } = &change
                && let Some(statement) =
                    self.membership.node(*node).and_then(|known| known.signed_statement(topic))
            {
                self.liveness.statements.entry(*node).or_default().take(statement);
            }
            self.note_for_gossip(&change);
            self.out.extend(self.liveness.reportable(change).map(Output::Member));
        }
    }
}
