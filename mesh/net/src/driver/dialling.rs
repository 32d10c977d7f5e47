//! Performs dials. The state machine decides which nodes to dial, and when.

mod queue;

use std::collections::{BTreeMap, BTreeSet};

use libp2p::swarm::dial_opts::{DialOpts, PeerCondition};
use libp2p::swarm::{ConnectionId, DialError};
use libp2p::{Multiaddr, PeerId};
use tokio::task::JoinSet;
use wattle_contracts::id::NodeId;
use wattle_mesh_core::line::Transport;
use wattle_mesh_core::redial::DialTarget;

use super::Driver;
use crate::discovery::{JoinTarget, canonical, node_of, peer_id, transport_of};
use crate::probe::failed_dials;
use queue::DialQueue;

/// Maximum number of addresses dialled per host name.
const MAX_RESOLVED: usize = 4;

/// An attempt that the state machine has asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Attempt {
    pub(super) target: DialTarget,
    /// The transport of a fallback or of a return from it. `None` for the redial loop, which dials QUIC.
    pub(super) over: Option<Transport>,
}

impl Attempt {
    fn transport(&self) -> Transport {
        self.over.unwrap_or(Transport::Quic)
    }
}

/// The resolved addresses of a target.
#[derive(Debug)]
pub(super) struct Resolved {
    attempt: Attempt,
    addresses: Vec<Multiaddr>,
    /// The expected node, if the target names one.
    node: Option<NodeId>,
}

/// The pending dials.
#[derive(Debug, Default)]
pub(super) struct Dialling {
    attempts: BTreeMap<ConnectionId, Attempt>,
    resolving: JoinSet<Resolved>,
    queue: DialQueue,
    /// Join addresses that have already been logged as unresponsive.
    silent: BTreeSet<String>,
}

impl Dialling {
    /// The next target whose addresses are known.
    pub(super) async fn resolved(&mut self) -> Option<Resolved> {
        loop {
            match self.resolving.join_next().await? {
                Ok(resolved) => return Some(resolved),
                // Its attempt times out in the redial loop.
                Err(error) => tracing::warn!(%error, "failed to resolve addresses"),
            }
        }
    }

    /// Ends the attempt that produced this connection and returns its target, if this node dialled.
    pub(super) fn connected(
        &mut self,
        connection: ConnectionId,
        node: NodeId,
    ) -> Option<DialTarget> {
        let target = self.attempts.remove(&connection)?.target;
        if let DialTarget::Address(text) = &target {
            self.silent.remove(text);
            self.queue.set_owner(text, node);
        }
        Some(target)
    }

    /// Records a failed dial. Returns its attempt, unless another dial of it is pending.
    fn failed(&mut self, connection: ConnectionId) -> Option<Attempt> {
        let attempt = self.attempts.remove(&connection)?;
        (!self.attempts.values().any(|other| *other == attempt)).then_some(attempt)
    }

    /// Whether a join address may be about to respond over TCP.
    fn is_joining_over_tcp(&self) -> bool {
        let is_it = |attempt: &Attempt| {
            matches!(attempt.target, DialTarget::Address(_))
                && attempt.transport() == Transport::Tcp
        };
        !self.resolving.is_empty() || self.attempts.values().any(is_it)
    }

    /// Ends an attempt on a join address, and returns that address.
    pub(super) fn take_address(&mut self, connection: ConnectionId) -> Option<String> {
        match &self.attempts.get(&connection)?.target {
            DialTarget::Address(address) => {
                let address = address.clone();
                self.attempts.remove(&connection);
                Some(address)
            }
            DialTarget::Node(_) => None,
        }
    }
}

impl Driver {
    /// Starts resolving a target's addresses, in order to dial it.
    pub(super) fn begin_attempt(&mut self, attempt: Attempt, mut addresses: Vec<String>) {
        // Addresses reported by other nodes are untrusted.
        addresses.retain(|text| {
            !parse(std::slice::from_ref(text)).is_empty()
                || self.config.join.iter().any(|join| join.to_string() == *text)
                || self.machine.is_declared_address(text)
        });
        if attempt.transport() == Transport::Tcp
            && (!self.config.tcp || self.is_refused_over_quic(&attempt.target))
        {
            return self.give_up(&attempt);
        }
        self.dialling.resolving.spawn(resolve(attempt, addresses));
    }

    /// Whether a target has responded with a refusal, which it would repeat over TCP.
    fn is_refused_over_quic(&self, target: &DialTarget) -> bool {
        self.refusals.all().iter().any(|refusal| {
            let at = refusal.address.as_ref().filter(|at| transport_of(at) == Transport::Quic);
            at.is_some_and(|at| match target {
                DialTarget::Node(node) => refusal.peer == *node,
                DialTarget::Address(text) => {
                    text.parse::<JoinTarget>().is_ok_and(|join| join.is_at(at))
                }
            })
        })
    }

    /// Dials a resolved target.
    pub(super) fn dial(&mut self, resolved: Resolved) {
        if self.leaving {
            return;
        }
        let Resolved { attempt, mut addresses, node } = resolved;
        if node.is_some() {
            // Behind two NATs, both nodes may have the same private address. Dialling it would
            // reach this node.
            let own = self.listening.borrow();
            addresses.retain(|address| !own.contains(address));
        }
        if self.dialling.queue.enqueue(&attempt, &addresses) {
            return;
        }
        let dials = match node.map(peer_id) {
            _ if addresses.is_empty() => Vec::new(),
            Some(Some(peer)) => vec![to_node(peer, addresses.clone(), attempt.over.is_some())],
            Some(None) => Vec::new(),
            None => {
                let addresses = addresses.iter().take(MAX_RESOLVED).cloned();
                addresses.map(|a| DialOpts::unknown_peer_id().address(a).build()).collect()
            }
        };
        let mut under_way = false;
        for options in dials {
            let connection = options.connection_id();
            match self.swarm.dial(options) {
                Ok(()) => {
                    under_way = true;
                    self.metrics.dials.one();
                    self.dialling.attempts.insert(connection, attempt.clone());
                    self.dialling.queue.begin(connection, &attempt, &addresses);
                }
                Err(error) => tracing::debug!(?attempt, %error, "failed to start a dial"),
            }
        }
        if !under_way {
            self.give_up(&attempt);
        }
    }

    /// Ends or resumes the waiting attempts after a new connection, whichever side has dialled it.
    pub(super) fn settle_waiting(
        &mut self,
        connection: ConnectionId,
        node: NodeId,
        over: Transport,
    ) {
        for attempt in self.dialling.queue.take_needless(node, over) {
            // The connection itself ends the redial loop's attempt on its node.
            if attempt != (Attempt { target: DialTarget::Node(node), over: None }) {
                self.give_up(&attempt);
            }
        }
        self.resume_waiting(connection);
    }

    fn resume_waiting(&mut self, dial: ConnectionId) {
        for attempt in self.dialling.queue.end(dial) {
            let addresses = self.machine.addresses().addresses_of(&attempt.target);
            self.begin_attempt(attempt, addresses);
        }
    }

    /// Handles a failed dial.
    pub(super) fn on_dial_failed(&mut self, connection: ConnectionId, error: &DialError) {
        if !self.on_own_key_dialled(connection, error) {
            self.fail_attempt(connection, error);
            self.log_tcp_failures();
        }
        self.resume_waiting(connection);
    }

    /// Logs the causes that `wattle node ls` shows, once it is clear that no other address of an invitation responds.
    fn log_tcp_failures(&self) {
        let view = self.view.borrow().clone();
        let is_shown = |node| view.node(node).is_some_and(|node| node.connected);
        if !self.dialling.is_joining_over_tcp()
            && self.connections.values().all(|connection| is_shown(connection.node))
        {
            for dial in failed_dials(&self.dialler, &view) {
                self.dialler.failures.log(&dial, self.dialler.is_join(&dial.address));
            }
        }
    }

    fn fail_attempt(&mut self, connection: ConnectionId, error: &DialError) {
        self.metrics.dials_failed.one();
        tracing::debug!(%error, "a dial failed");
        let Some(attempt) = self.dialling.failed(connection) else { return };
        // Failures over TCP are logged separately, with their cause.
        if let DialTarget::Address(address) = &attempt.target
            && attempt.transport() == Transport::Quic
            && self.machine.addresses().is_missing(&attempt.target)
            && self.dialling.silent.insert(address.clone())
        {
            tracing::warn!(
                address,
                "no node of this mesh responded at a --join address; check that one is running \
                 there (wattle node ls) and that the firewall allows UDP to its port. \
                 Retrying ({error})"
            );
        }
        self.give_up(&attempt);
    }

    fn give_up(&mut self, Attempt { target, over }: &Attempt) {
        if let Some(transport) = over {
            return self.machine.handle_dial_over_failed(*transport, target);
        }
        let now = self.now();
        self.machine.handle_dial_failed(now, target, &mut self.rng);
        if let DialTarget::Node(node) = target {
            self.peers.set_dialling(*node, false);
        }
    }

    /// Dials a node that dials this one at the same moment (hole punching).
    pub(super) fn dial_together(&mut self, node: NodeId, addresses: &[String]) {
        let mut addresses = parse(addresses);
        addresses.retain(|address| transport_of(address) == Transport::Quic);
        let Some(peer) = peer_id(node).filter(|_| !addresses.is_empty()) else { return };
        tracing::debug!(%node, ?addresses, "dialling for hole punching");
        match self.swarm.dial(to_node(peer, addresses, false)) {
            Ok(()) => self.metrics.dials_together.one(),
            Err(error) => tracing::debug!(%node, %error, "failed to start a dial"),
        }
    }
}

fn to_node(peer: PeerId, addresses: Vec<Multiaddr>, even_if_connected: bool) -> DialOpts {
    // The peer may have connected while its address was being resolved.
    let condition =
        if even_if_connected { PeerCondition::Always } else { PeerCondition::Disconnected };
    DialOpts::peer_id(peer).condition(condition).addresses(addresses).build()
}

async fn resolve(attempt: Attempt, texts: Vec<String>) -> Resolved {
    let mut node = match &attempt.target {
        DialTarget::Node(node) => Some(*node),
        DialTarget::Address(_) => None,
    };
    let transport = attempt.transport();
    let mut addresses = Vec::new();
    for join in texts.iter().filter_map(|text| text.parse::<JoinTarget>().ok()) {
        // The redial loop has an attempt of its own for each join address. A slow name server must not delay this one.
        if node.is_some() && attempt.over.is_none() && join.is_name() && texts.len() > 1 {
            continue;
        }
        node = node.or(join.node());
        match join.resolve(transport).await {
            Ok(found) => addresses.extend(found),
            Err(why) => tracing::info!(address = %join, %why, "failed to resolve an address"),
        }
    }
    Resolved { attempt, addresses, node }
}

/// Parses addresses, and keeps those that can be dialled.
pub(super) fn parse(addresses: &[String]) -> Vec<Multiaddr> {
    let addresses = addresses.iter().filter_map(|text| text.parse::<Multiaddr>().ok());
    addresses.filter_map(|address| canonical(&address)).collect()
}

/// The inverse of [`parse`].
pub(super) fn texts<'a>(addresses: impl IntoIterator<Item = &'a Multiaddr>) -> Vec<String> {
    addresses.into_iter().filter_map(canonical).map(|address| address.to_string()).collect()
}

/// The node behind a connection. Admission lets in Ed25519 keys only.
pub(super) fn admitted(peer: &PeerId) -> Option<NodeId> {
    node_of(peer)
}
