//! Performs dials. The state machine decides which nodes to dial, and when.

use std::collections::{BTreeMap, BTreeSet};

use libp2p::swarm::dial_opts::{DialOpts, PeerCondition};
use libp2p::swarm::{ConnectionId, DialError};
use libp2p::{Multiaddr, PeerId};
use tokio::task::JoinSet;
use wattle_contracts::id::NodeId;
use wattle_mesh_core::redial::DialTarget;

use super::Driver;
use crate::discovery::{JoinTarget, canonical, node_of, peer_id};

/// Maximum number of addresses dialled per host name.
const MAX_RESOLVED: usize = 4;

/// The resolved addresses of a target.
#[derive(Debug)]
pub(super) struct Resolved {
    target: DialTarget,
    addresses: Vec<Multiaddr>,
    /// The expected node, if the target names one.
    node: Option<NodeId>,
}

/// The pending dials.
#[derive(Debug, Default)]
pub(super) struct Dialling {
    attempts: BTreeMap<ConnectionId, DialTarget>,
    resolving: JoinSet<Resolved>,
    /// Join addresses that have already been logged as unresponsive.
    silent: BTreeSet<String>,
}

impl Dialling {
    /// Starts resolving a target's addresses, in order to dial it.
    pub(super) fn resolve(&mut self, target: DialTarget, addresses: Vec<String>) {
        self.resolving.spawn(resolve(target, addresses));
    }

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
    pub(super) fn connected(&mut self, connection: ConnectionId) -> Option<DialTarget> {
        let target = self.attempts.remove(&connection)?;
        if let DialTarget::Address(text) = &target {
            self.silent.remove(text);
        }
        Some(target)
    }

    /// Records a failed attempt. Returns its target, unless another attempt on it is pending.
    fn failed(&mut self, connection: ConnectionId, error: &DialError) -> Option<DialTarget> {
        let target = self.attempts.remove(&connection)?;
        if self.attempts.values().any(|other| *other == target) {
            return None;
        }
        if let DialTarget::Address(address) = &target
            && self.silent.insert(address.clone())
        {
            tracing::warn!(
                address,
                "no node of this mesh responded at a --join address; check that one is running \
                 there (wattle nodes) and that the firewall allows UDP to its port. Retrying \
                 ({error})"
            );
        }
        Some(target)
    }

    /// Ends an attempt on a join address, and returns that address.
    pub(super) fn take_address(&mut self, connection: ConnectionId) -> Option<String> {
        match self.attempts.get(&connection)? {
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
    /// Dials a resolved target.
    pub(super) fn dial(&mut self, resolved: Resolved) {
        if self.leaving {
            return;
        }
        let Resolved { target, mut addresses, node } = resolved;
        if node.is_some() {
            // Behind two NATs, both nodes may have the same private address. Dialling it would
            // reach this node.
            let own = self.listening.borrow();
            addresses.retain(|address| !own.contains(address));
        }
        let dials = match node.map(peer_id) {
            _ if addresses.is_empty() => Vec::new(),
            Some(Some(peer)) => vec![to_node(peer, addresses)],
            Some(None) => Vec::new(),
            None => {
                let addresses = addresses.into_iter().take(MAX_RESOLVED);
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
                    self.dialling.attempts.insert(connection, target.clone());
                }
                Err(error) => tracing::debug!(?target, %error, "failed to start a dial"),
            }
        }
        if !under_way {
            self.give_up(&target);
        }
    }

    /// Handles a failed dial.
    pub(super) fn on_dial_failed(&mut self, connection: ConnectionId, error: &DialError) {
        if self.on_own_key_dialled(connection, error) {
            return;
        }
        self.metrics.dials_failed.one();
        tracing::debug!(%error, "a dial failed");
        if let Some(target) = self.dialling.failed(connection, error) {
            self.give_up(&target);
        }
    }

    fn give_up(&mut self, target: &DialTarget) {
        let now = self.now();
        self.machine.handle_dial_failed(now, target, &mut self.rng);
        if let DialTarget::Node(node) = target {
            self.peers.set_dialling(*node, false);
        }
    }

    /// Dials a node that dials this one at the same moment (hole punching).
    pub(super) fn dial_together(&mut self, node: NodeId, addresses: &[String]) {
        let addresses = parse(addresses);
        let Some(peer) = peer_id(node).filter(|_| !addresses.is_empty()) else { return };
        tracing::debug!(%node, ?addresses, "dialling for hole punching");
        match self.swarm.dial(to_node(peer, addresses)) {
            Ok(()) => self.metrics.dials_together.one(),
            Err(error) => tracing::debug!(%node, %error, "failed to start a dial"),
        }
    }
}

fn to_node(peer: PeerId, addresses: Vec<Multiaddr>) -> DialOpts {
    DialOpts::peer_id(peer)
        // The peer may have connected while its address was being resolved.
        .condition(PeerCondition::Disconnected)
        .addresses(addresses)
        .build()
}

async fn resolve(target: DialTarget, mut texts: Vec<String>) -> Resolved {
    let mut node = match &target {
        DialTarget::Node(node) => {
            // Addresses reported by other nodes are untrusted.
            texts.retain(|text| !parse(std::slice::from_ref(text)).is_empty());
            Some(*node)
        }
        DialTarget::Address(_) => None,
    };
    let mut addresses = Vec::new();
    for text in texts {
        let found = match text.parse::<JoinTarget>() {
            Ok(join) => {
                node = node.or(join.node());
                join.resolve().await.map_err(|error| error.to_string())
            }
            Err(error) => Err(error.to_string()),
        };
        match found {
            Ok(found) => addresses.extend(found),
            Err(why) => tracing::info!(address = %text, %why, "failed to resolve an address"),
        }
    }
    Resolved { target, addresses, node }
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
