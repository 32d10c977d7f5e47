//! Executes the outputs of a node's state machine in the simulation.

use wattle_contracts::control::Control;
use wattle_contracts::record::{RecordBody, RecordKey};
use wattle_contracts::signed_statement::SignedStatement;
use wattle_mesh_core::line::Transport;
use wattle_mesh_core::membership::{MembershipChange, reach};
use wattle_mesh_core::node::Output;
use wattle_mesh_core::redial::{Dial, DialTarget};
use wattle_mesh_core::statement::{About, AboutStatement, Load, Runs, Topic};

use super::{Cx, Effect, Machine, Then};
use crate::mutant::Mutant;
use crate::simulated_mesh::address;
use crate::simulated_mesh::disk::Op;
use crate::simulated_mesh::event::SimEvent;

impl Machine {
    /// Executes the state machine's outputs since its last input.
    pub(super) fn perform_outputs(&mut self, cx: &mut Cx<'_>) {
        self.streams.flush(cx);
        while let Some(output) = self.node.poll_output() {
            self.perform_output(output, cx);
        }
    }

    fn perform_output(&mut self, output: Output<u64>, cx: &mut Cx<'_>) {
        match output {
            // Peer lists are not exchanged if each node is limited to some peers.
            Output::Send { message: Control::Peers(_), .. } if self.known_peers.is_some() => {}
            Output::Send { to, message } => self.tell(to, message, cx),
            Output::Dial(dial) => self.dial(dial, None, cx),
            Output::DialOver(transport, dial) => self.dial(dial, Some(transport), cx),
            Output::DialTogether { node, .. } => cx.out.push(Effect::DialTogether { node }),
            Output::Close(connection) => self.close(connection, cx),
            Output::TimedOut(connection) => cx.out.push(Effect::Close { connection }),
            Output::Probe { connection, probe } => cx.out.push(Effect::Probe { connection, probe }),
            Output::Use { .. } | Output::SummaryRefused { .. } => {}
            Output::Gossip(peer) => self.gossip.exchange(peer, &mut self.node, cx),
            Output::Publish(report) if self.settings.gossip => {
                self.publish_statement(reach::TOPIC, &report, cx);
            }
            Output::Publish(_) => {}
            Output::Remember(known) => {
                cx.out.push(Effect::Write { ops: vec![Op::Remember(known)], then: Then::Nothing });
            }
            Output::WriteSummary(summary) => {
                self.put_record(RecordKey::Cell(self.cell.clone()), RecordBody::Cell(summary), cx);
            }
            Output::Member(change) => self.note_change(change, cx),
            Output::RecordPeers => self.record_peers_changed(cx),
            Output::Changed => self.changed = true,
        }
    }

    fn dial(&mut self, Dial { target, addresses }: Dial, over: Option<Transport>, cx: &mut Cx<'_>) {
        let transport = over.unwrap_or(Transport::Quic);
        if matches!(target, DialTarget::Node(node) if !self.may_know(node))
            || !addresses.iter().any(|address| transport.is_offered_at(address))
        {
            return self.end_attempt(&target, over, cx);
        }
        if self.is_broken(Mutant::NoRedial) && !self.dialled.insert(target.clone()) {
            return;
        }
        cx.out.push(Effect::Dial { target, over, addresses });
    }

    fn note_change(&mut self, change: MembershipChange, cx: &mut Cx<'_>) {
        match change {
            MembershipChange::NodeStatus { node, to, .. } => {
                cx.happens(SimEvent::Stands { of: node, to })
            }
            MembershipChange::SignedStatement { node, topic } if topic == Topic::About.name() => {
                self.hear_version(node, cx);
            }
            MembershipChange::SignedStatement { node, topic } if topic == Topic::Timers.name() => {
                self.hear_timer_notes(node, cx);
            }
            MembershipChange::StatementRefused { named, why } => {
                cx.happens(SimEvent::Fault(format!("a statement of {}: {why}", named.short())));
            }
            _ => {}
        }
    }

    pub(super) fn sign_statement<T: serde::Serialize>(
        &mut self,
        topic: &str,
        statement: &T,
        cx: &mut Cx<'_>,
    ) -> Option<SignedStatement> {
        let (number, reserved) = self.sequence.next(cx.wall);
        if let Some(reserved) = reserved {
            let ops = vec![Op::Said(reserved)];
            cx.out.push(Effect::Write { ops, then: Then::Nothing });
        }
        SignedStatement::sign(&self.key, topic, number, statement).ok()
    }

    /// Publishes a statement of this node to all others.
    fn publish_statement<T: serde::Serialize>(
        &mut self,
        topic: &str,
        statement: &T,
        cx: &mut Cx<'_>,
    ) {
        let Some(statement) = self.sign_statement(topic, statement, cx) else { return };
        self.node.handle_statement(cx.now, statement.clone());
        self.gossip.publish(statement);
    }

    pub(super) fn publish_about(&mut self, cx: &mut Cx<'_>) {
        let mut labels = self.labels_to_say(&self.labels);
        labels.extend(self.backlog.labels.clone());
        labels.extend(self.outcomes.labels.clone());
        let about = About { labels, http: Some(address(self.me)), ..About::default() };
        let statement = AboutStatement { about, addresses: self.with_tcp(address(self.me)) };
        self.publish_statement(Topic::About.name(), &statement, cx);
    }

    pub(super) fn publish_runs(&mut self, runs: &Runs, cx: &mut Cx<'_>) {
        self.publish_statement(Topic::Runs.name(), runs, cx);
    }

    pub(super) fn publish_load(&mut self, load: &Load, cx: &mut Cx<'_>) {
        self.publish_statement(Topic::Load.name(), load, cx);
    }

    /// Numbers of known nodes and of live nodes, including this one.
    pub(crate) fn member_counts(&self) -> (usize, usize) {
        use wattle_mesh_core::membership::NodeStatus;
        let nodes = || self.node.membership().nodes();
        let alive = nodes().filter(|node| node.status() == NodeStatus::Alive);
        (nodes().count(), alive.count())
    }
}
