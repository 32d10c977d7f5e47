//! Dialling and peer exchange.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use rand::Rng;
use wattle_contracts::control::{Control, PeerHint};
use wattle_contracts::id::NodeId;

use super::{Config, MeshNode, Output, RemoteMember};
use crate::redial::{self, DialTarget, HintSource, MAX_HINTS, PeerExchange, Redial, hints_for};
use crate::time::Time;

/// Maximum wait between two attempts to dial a node. A longer one would delay the recovery from a
/// partition.
const MAX_REDIAL_INTERVAL: Duration = Duration::from_secs(15);

/// Timeout of an attempt whose result is not reported. The driver's own timeouts follow the round trip, and end it sooner.
pub(super) const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(180);

/// The details of a connection that this node dialled.
#[derive(Debug, Clone, Copy)]
pub struct Dialled<'a> {
    /// The dialled target; `None` for hole punching.
    pub target: Option<&'a DialTarget>,
    /// The address at which the peer answered.
    pub address: &'a str,
}

/// The state of dialling and peer exchange.
#[derive(Debug)]
pub(super) struct Dialling {
    redial: Redial,
    peer_exchange: PeerExchange,
    /// When the next attempt is due, if nothing changes before.
    due: Time,
    /// Nodes that are never dialled, and those of other cells that this one leaves to others.
    excluded: Arc<BTreeSet<NodeId>>,
    left_to_others: Arc<BTreeSet<NodeId>>,
    /// The join addresses that are targets only because the site's declaration names them.
    declared: BTreeSet<String>,
    has_stopped: bool,
    has_news: bool,
    remembered: Vec<(NodeId, Vec<String>)>,
}

impl Dialling {
    pub(super) fn new(config: &Config, now: Time, remembered: &[(NodeId, Vec<String>)]) -> Self {
        let redial = redial::Config {
            slowest: MAX_REDIAL_INTERVAL,
            timeout: ATTEMPT_TIMEOUT,
            ..Default::default()
        };
        let mut redial = Redial::new(config.id, redial);
        for (node, addresses) in remembered {
            redial.hint(
                now,
                DialTarget::Node(*node),
                addresses.iter().cloned(),
                HintSource::Remembered,
            );
        }
        Self {
            redial,
            peer_exchange: PeerExchange::new(config.peer_exchange_interval),
            due: Time::ZERO,
            excluded: Arc::default(),
            left_to_others: Arc::default(),
            declared: BTreeSet::new(),
            has_stopped: false,
            has_news: false,
            remembered: remembered.to_vec(),
        }
    }

    pub(super) fn wake_at(&self) -> Time {
        self.due.min(self.peer_exchange.wake_at())
    }

    pub(super) fn has_stopped(&self) -> bool {
        self.has_stopped
    }

    pub(super) fn connected(&mut self, now: Time, peer: NodeId, dialled: Option<Dialled<'_>>) {
        if let Some(Dialled { target: Some(DialTarget::Address(text)), .. }) = dialled {
            self.redial.answered(now, text, peer);
        }
        (self.has_news, self.due) = (true, Time::ZERO);
        self.redial.connected(now, peer, dialled.map(|dialled| dialled.address.to_owned()));
    }

    pub(super) fn disconnected(&mut self, now: Time, peer: NodeId, rng: &mut impl Rng) {
        self.due = Time::ZERO;
        self.redial.disconnected(now, peer, rng);
    }

    /// Requests a connection to `node` now.
    pub(super) fn need(&mut self, now: Time, node: NodeId) {
        self.due = Time::ZERO;
        self.redial.need(now, node);
    }

    /// Limits the wait for the next attempt on `node`.
    pub(super) fn hurry(&mut self, now: Time, node: NodeId, within: Duration, rng: &mut impl Rng) {
        self.due = self.due.min(self.redial.hurry(now, node, within, rng));
    }

    /// Reports the delay with which this node handles its timeouts.
    pub(super) fn late(&mut self, by: Duration) {
        self.redial.late(by);
    }

    /// Leaves these nodes of other cells to others.
    pub(super) fn leave_to_others(&mut self, nodes: &Arc<BTreeSet<NodeId>>) {
        if self.left_to_others != *nodes {
            self.left_to_others = Arc::clone(nodes);
            self.rest();
        }
    }

    /// Sets the targets that are not dialled, because they may be across an air gap.
    pub(super) fn bar(&mut self, targets: BTreeSet<DialTarget>) {
        if self.redial.bar(targets) {
            self.due = Time::ZERO;
        }
    }

    /// Sets the join addresses that the site's declaration names. One that a flag has given too stays a target.
    pub(super) fn declare(&mut self, now: Time, addresses: &[String]) {
        for former in self.declared.extract_if(.., |known| !addresses.contains(known)) {
            self.redial.forget(&DialTarget::Address(former));
        }

        for address in addresses {
            let target = DialTarget::Address(address.clone());
            if self.redial.source(&target).is_none() {
                self.redial.hint(now, target, [], HintSource::Flag);
                self.declared.insert(address.clone());
                self.due = Time::ZERO;
            }
        }
    }

    /// Has the addresses stored again, if the nodes to remember have changed.
    pub(super) fn remember_again(&mut self) {
        self.has_news = true;
    }

    fn rest(&mut self) {
        self.due = Time::ZERO;
        self.redial.rest(if self.excluded.is_empty() {
            Arc::clone(&self.left_to_others)
        } else {
            Arc::new(&*self.excluded | &*self.left_to_others)
        });
    }
}

impl<C: Copy + Ord> MeshNode<C> {
    /// Adds a hint from a peer, an operator or a discovery service that `target` may be reached at
    /// `addresses`.
    pub fn add_hint(
        &mut self,
        now: Time,
        target: DialTarget,
        addresses: impl IntoIterator<Item = String>,
        source: HintSource,
    ) {
        self.dialling.due = Time::ZERO;
        self.dialling.has_news |= self.dialling.redial.hint(now, target, addresses, source);
    }

    /// Handles a peer's list of the nodes that it knows.
    pub fn handle_peer_hints(
        &mut self,
        now: Time,
        from: NodeId,
        hints: Vec<PeerHint>,
        rng: &mut impl Rng,
    ) {
        // Nodes of other cells are learned from summaries instead. Their hints only introduce a
        // node that is alone to its neighbours.
        if !self.is_near(from) && self.near_peers().next().is_some() {
            return;
        }
        for PeerHint { node, addresses } in hints.into_iter().take(MAX_HINTS) {
            self.add_hint(now, DialTarget::Node(node), addresses, HintSource::Told);
        }
        self.dial_due(now, rng);
    }

    /// Handles a failed attempt.
    pub fn handle_dial_failed(&mut self, now: Time, target: &DialTarget, rng: &mut impl Rng) {
        self.dialling.due = Time::ZERO;
        self.dialling.redial.failed(now, target, rng);
        // It may have connected over TCP.
        if !matches!(target, DialTarget::Node(node) if self.is_connected(*node)) {
            self.note_outage(now, target);
        }
    }

    /// Handles an address that led to this node itself.
    pub fn handle_own_address(&mut self, now: Time, address: &str) {
        self.dialling.redial.answered(now, address, self.config.id);
    }

    /// Never dials these nodes.
    pub fn exclude(&mut self, nodes: Arc<BTreeSet<NodeId>>) {
        if self.dialling.excluded != nodes {
            self.dialling.excluded = nodes;
            self.dialling.rest();
        }
    }

    /// Stops all dialling, because this node is about to leave.
    pub fn stop_dialling(&mut self) {
        self.dialling.has_stopped = true;
    }

    /// Begins the attempts that are due.
    pub fn dial_due(&mut self, now: Time, rng: &mut impl Rng) {
        let dialling = &mut self.dialling;
        if dialling.has_stopped || now < dialling.due || self.cells.delays_dialling() {
            return;
        }
        let dials = dialling.redial.due(now, rng);
        dialling.due = dialling.redial.wake_at();
        for dial in dials {
            self.give_head_start(now, &dial);
            self.out.push_back(Output::Dial(dial));
        }
    }

    /// The known addresses of other nodes.
    pub fn addresses(&self) -> &Redial {
        &self.dialling.redial
    }

    /// Periodically sends the known nodes to the peers in this cell.
    pub(super) fn exchange_peers(&mut self, now: Time) {
        if now < self.dialling.peer_exchange.wake_at() {
            return;
        }
        let peers: Vec<NodeId> = self.near_peers().collect();
        let Some(round) = self.dialling.peer_exchange.due(now, peers.iter().copied()) else {
            return;
        };
        let news = self.hints(self.dialling.redial.learned(round.since));
        for peer in peers {
            if Some(peer) == round.whole {
                self.send_all_hints(peer)
            } else {
                self.send_hints(peer, news.clone())
            }
        }
    }

    /// Sends all other nodes to one peer.
    pub(super) fn send_all_hints(&mut self, peer: NodeId) {
        self.send_hints(peer, self.hints(self.dialling.redial.to_remember()));
    }

    /// Tells a node that its cell does not list yet about the connected nodes of that cell. The
    /// nodes of a new site know only the address in their invitation.
    pub(super) fn introduce_neighbours(&mut self, peer: NodeId) {
        if self.remote_member(peer).is_some_and(RemoteMember::is_current) {
            return;
        }
        let neighbours = self.remote_peers().filter(|node| self.cells.are_neighbours(*node, peer));
        let hint = |node| PeerHint { node, addresses: self.addresses().addresses(node) };
        let hints = neighbours.map(hint).collect();
        self.send_hints(peer, hints);
    }

    fn send_hints(&mut self, peer: NodeId, known: Vec<PeerHint>) {
        let hints = hints_for(peer, known);
        if !hints.is_empty() {
            self.send(peer, Control::Peers(hints));
        }
    }

    /// The hints about these nodes for the peers in this cell.
    fn hints(&self, known: impl Iterator<Item = (NodeId, Vec<String>)>) -> Vec<PeerHint> {
        let near = known.filter(|(node, _)| self.is_near(*node));
        near.map(|(node, addresses)| PeerHint { node, addresses }).collect()
    }

    /// Has the peers' addresses stored, if they have changed.
    pub(super) fn remember(&mut self) {
        if !std::mem::take(&mut self.dialling.has_news) {
            return;
        }
        let remember: Vec<_> =
            self.dialling.redial.admitted(|node| self.is_remembered(node)).collect();
        if remember != self.dialling.remembered {
            self.dialling.remembered.clone_from(&remember);
            self.out.push_back(Output::Remember(remember));
        }
    }
}
