//! Executes the state machine's outputs.

use std::collections::BTreeSet;
use std::time::Duration;

use libp2p::Multiaddr;
use libp2p::swarm::ConnectionId;
use tokio::sync::oneshot;
use wattle_contracts::control::{Control, PeerHint};
use wattle_contracts::id::NodeId;
use wattle_contracts::record::{RecordBody, RecordKey, Summary};
use wattle_mesh_core::cells::CellPlan;
use wattle_mesh_core::membership::MembershipChange;
use wattle_mesh_core::node::Output;
use wattle_mesh_core::redial::{Dial, DialTarget};

use super::Driver;
use super::dialling::{Attempt, parse};
use crate::discovery::to_announce;
use crate::gossip::GossipCommand;
use crate::records::Put;
use crate::statement::Topic;

/// Number of nodes above which the view is not rebuilt for every event. The cost of each rebuild and the rate of
/// events both grow with the nodes.
const MAX_UNTHROTTLED_VIEW: usize = 128;

/// The pause after such a rebuild, as a multiple of its duration, and its upper bound.
const VIEW_PAUSE: u32 = 9;
const MAX_VIEW_DELAY: Duration = Duration::from_secs(1);

impl Driver {
    /// Executes all pending outputs of the state machine.
    pub(super) fn perform_outputs(&mut self) {
        while let Some(output) = self.machine.poll_output() {
            self.perform(output);
        }
        let begun = self.now();
        if !self.is_view_stale || begun < self.next_view {
            return;
        }
        self.publish_view();
        if self.view.borrow().nodes.len() > MAX_UNTHROTTLED_VIEW {
            let now = self.now();
            self.next_view = now.plus((now.since(begun) * VIEW_PAUSE).min(MAX_VIEW_DELAY));
        }
    }

    fn perform(&mut self, output: Output<ConnectionId>) {
        match output {
            Output::Send { to, message } => {
                self.peers.tell(to, without_loopback(message));
            }
            Output::Dial(Dial { target, addresses }) => {
                if let DialTarget::Node(node) = target {
                    self.peers.set_dialling(node, true);
                }
                self.begin_attempt(Attempt { target, over: None }, addresses);
            }
            Output::DialOver(transport, Dial { target, addresses }) => {
                self.begin_attempt(Attempt { target, over: Some(transport) }, addresses);
            }
            Output::DialTogether { node, addresses } => self.dial_together(node, &addresses),
            Output::Close(connection) => _ = self.swarm.close_connection(connection),
            Output::TimedOut(connection) => {
                self.swarm.close_connection(connection);
                self.on_disconnected(connection, "the connection timed out");
            }
            Output::Probe { connection, probe } => {
                // A full queue keeps the connection alive by itself.
                let queue = self.connections.get(&connection).and_then(|one| one.control.as_ref());
                let _ = queue.map(|queue| queue.try_send(Control::Probe(probe)).is_ok());
            }
            Output::Use { peer, connection } => {
                let used = connection.and_then(|id| self.connections.get(&id)?.usable());
                if let Some(used) = &used {
                    self.peers.set_dialling(peer, false);
                    let transport = used.line.transport();
                    if self.peers.line(peer).is_some_and(|old| old.transport() != transport) {
                        tracing::info!(node = %peer, %transport, "switched to another transport");
                    }
                }
                self.peers.set(peer, used);
                self.send_time(peer);
                self.is_view_stale = true;
            }
            Output::Gossip(peer) => {
                let _ = self.says.try_send(GossipCommand::Exchange(peer));
            }
            Output::Publish(report) => match self.publisher.sign(Topic::Reach, &report) {
                Ok(said) => self.publish(said),
                Err(size) => tracing::warn!(size, "the reachability report is too long to publish"),
            },
            Output::Remember(known) => {
                let known: Vec<(NodeId, Vec<Multiaddr>)> =
                    known.iter().map(|(node, addresses)| (*node, parse(addresses))).collect();
                self.remember.send_replace(known);
            }
            Output::WriteSummary(summary) => self.write_summary(summary),
            Output::Member(change) => self.log_change(&change),
            // The last summary that a moved node wrote at its old site is no fault.
            Output::SummaryRefused { cell, writer }
                if self.registry.labels(writer).is_moved_from(&cell) => {}
            Output::SummaryRefused { cell, writer } => {
                self.metrics.summaries_refused.one();
                tracing::warn!(
                    %cell, %writer,
                    "ignored a site's summary that was written by a node outside that site; the \
                     previous summary still applies. Check what runs on that node"
                );
            }
            // The resulting changes are reported at the end, by `Output::Changed`.
            Output::RecordPeers => {}
            Output::Changed => {
                self.peers.set_detours(self.machine.routes());
                self.update_remote_nodes();
                self.registry.set_in_leaf(self.machine.cell_plan().is_leaf);
                self.log_cells();
                self.is_view_stale = true;
            }
        }
    }

    fn write_summary(&mut self, summary: Summary) {
        // The result shows up in the records.
        let (answer, _) = oneshot::channel();
        let key = RecordKey::Cell(self.cell_directory.own().clone());
        if self.put(Put::Sign { key, body: RecordBody::Cell(summary), answer }) {
            self.metrics.summaries_written.one();
            tracing::debug!("wrote the summary of this site");
        }
    }

    /// Sends a request to the record replicator without waiting for the result. Returns false if it is busy.
    pub(super) fn put(&self, put: Put) -> bool {
        self.puts.as_ref().is_some_and(|puts| puts.try_send(put).is_ok())
    }

    fn update_remote_nodes(&self) {
        let far: BTreeSet<NodeId> = self.machine.remote_nodes().collect();
        self.peers.set_far(&far, &self.machine.cell_plan().remote_peers);
    }

    fn log_change(&self, change: &MembershipChange) {
        match change {
            MembershipChange::NodeStatus { node, from, to } => {
                let from = from.map_or("unknown", |status| status.name());
                tracing::info!(%node, from, to = to.name(), "a node's status changed");
            }
            MembershipChange::StatementRefused { named, why } => {
                self.metrics.facts_refused.one();
                tracing::debug!(node = %named, why, "a statement was refused");
            }
            _ => {}
        }
    }

    fn log_cells(&mut self) {
        let plan = self.machine.cell_plan();
        if *plan == self.logged_plan {
            return;
        }
        let (before, cell) = (&self.logged_plan, self.cell_directory.own());
        let is_bridge = |plan: &CellPlan| plan.bridges.contains(&self.node);
        match (is_bridge(before), is_bridge(plan)) {
            (false, true) => {
                self.metrics.ambassador_terms.one();
                tracing::info!(%cell, "this node connects its site to the other sites");
            }
            (true, false) => {
                tracing::info!(%cell, "this node no longer connects its site to the others")
            }
            _ => {}
        }
        match (before.is_leaf, plan.is_leaf) {
            (false, true) => {
                tracing::info!(%cell, "this site connects only to the central sites")
            }
            (true, false) => {
                tracing::info!(%cell, "this site is central, and connects to all others")
            }
            _ => {}
        }
        for (cell, is_reached) in &plan.cells {
            match (before.cells.get(cell).unwrap_or(&false), is_reached) {
                (false, true) => tracing::info!(%cell, "another site is reachable"),
                (true, false) => {
                    tracing::warn!(%cell, "another site is no longer reachable; see: wattle help no-contact")
                }
                _ => {}
            }
        }
        self.logged_plan = plan.clone();
    }
}

/// Removes loopback addresses from peer hints. On another machine they would lead to that machine.
fn without_loopback(message: Control) -> Control {
    let Control::Peers(hints) = message else { return message };
    let hints = hints.into_iter().map(|PeerHint { node, addresses }| PeerHint {
        node,
        addresses: to_announce(parse(&addresses)),
    });
    Control::Peers(hints.filter(|hint| !hint.addresses.is_empty()).collect())
}
