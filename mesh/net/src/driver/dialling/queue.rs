//! Keeps an attempt from repeating a pending dial.
//!
//! A lost node is dialled as a join address, as a node, and after a stall or for the return to QUIC. When the link returns, all of
//! those dials would succeed at once, and each handshake takes a second at 64 kbit/s.
//!
//! Bounds: one entry for each pending dial, each attempt and each join address.

use std::collections::BTreeMap;

use libp2p::Multiaddr;
use libp2p::swarm::ConnectionId;
use wattle_contracts::id::NodeId;
use wattle_mesh_core::line::Transport;
use wattle_mesh_core::redial::DialTarget;

use super::Attempt;
use crate::discovery::JoinTarget;

/// The attempts that wait for a dial of the same node at the same addresses.
#[derive(Debug, Default)]
pub(super) struct DialQueue {
    pending: BTreeMap<ConnectionId, Pending>,
    /// The node that last responded at each join address.
    owners: BTreeMap<String, NodeId>,
}

#[derive(Debug)]
struct Pending {
    node: NodeId,
    addresses: Vec<Multiaddr>,
    waiting: Vec<Attempt>,
}

impl DialQueue {
    /// Records the node that has responded at a join address. A host name is always dialled, since it may lead elsewhere by now.
    pub(super) fn set_owner(&mut self, address: &str, node: NodeId) {
        if address.parse::<JoinTarget>().is_ok_and(|join| !join.is_name()) {
            self.owners.insert(address.to_owned(), node);
        }
    }

    /// Records a dial that has begun.
    pub(super) fn begin(&mut self, dial: ConnectionId, attempt: &Attempt, addresses: &[Multiaddr]) {
        if let Some(node) = self.node_of(attempt) {
            let pending = Pending { node, addresses: addresses.to_vec(), waiting: Vec::new() };
            self.pending.insert(dial, pending);
        }
    }

    /// Queues an attempt behind a dial that covers all of its addresses. Returns whether there is one.
    pub(super) fn enqueue(&mut self, attempt: &Attempt, addresses: &[Multiaddr]) -> bool {
        let node = self.node_of(attempt).filter(|_| !addresses.is_empty());
        let covers = |dial: &&mut Pending| {
            Some(dial.node) == node && addresses.iter().all(|at| dial.addresses.contains(at))
        };
        let Some(dial) = self.pending.values_mut().find(covers) else { return false };
        if !dial.waiting.contains(attempt) {
            dial.waiting.push(attempt.clone());
        }
        true
    }

    /// Takes the waiting attempts that can't improve on a new connection to `node` over `transport`.
    pub(super) fn take_needless(&mut self, node: NodeId, transport: Transport) -> Vec<Attempt> {
        let mut needless = Vec::new();
        for dial in self.pending.values_mut().filter(|dial| dial.node == node) {
            needless.extend(dial.waiting.extract_if(.., |one| one.transport() >= transport));
        }
        needless
    }

    /// Ends a dial, and returns the attempts that have waited for it.
    pub(super) fn end(&mut self, dial: ConnectionId) -> Vec<Attempt> {
        self.pending.remove(&dial).map(|dial| dial.waiting).unwrap_or_default()
    }

    fn node_of(&self, attempt: &Attempt) -> Option<NodeId> {
        match &attempt.target {
            DialTarget::Node(node) => Some(*node),
            DialTarget::Address(address) => self.owners.get(address).copied(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_attempt_waits_only_for_a_dial_of_the_same_node_at_all_its_addresses() {
        let [office, other] = [1, 2].map(|byte| NodeId::from_bytes([byte; 32]));
        let at = [1, 2, 3].map(|host| format!("/ip4/192.0.2.{host}/udp/4747/quic-v1"));
        let at = at.map(|text| text.parse::<Multiaddr>().unwrap());
        let node = |id| Attempt { target: DialTarget::Node(id), over: None };
        let join = Attempt { target: DialTarget::Address("192.0.2.1:4747".into()), over: None };
        let retry = Attempt { over: Some(Transport::Quic), ..node(office) };
        let (mut queue, dial) = (DialQueue::default(), ConnectionId::new_unchecked(1));

        queue.begin(dial, &node(office), &at[..2]);
        assert!(!queue.enqueue(&join, &at[..1]), "its node is unknown");
        assert!(!queue.enqueue(&node(other), &at[..1]));
        assert!(!queue.enqueue(&retry, &at) && !queue.enqueue(&retry, &[]));
        queue.set_owner("192.0.2.1:4747", office);
        assert!(queue.enqueue(&join, &at[..1]) && queue.enqueue(&join, &at[..1]));
        assert_eq!(queue.take_needless(office, Transport::Tcp), []);
        assert_eq!(queue.take_needless(other, Transport::Quic), []);
        assert_eq!(queue.take_needless(office, Transport::Quic), [join]);

        assert!(queue.enqueue(&retry, &at[..2]));
        assert_eq!(queue.end(dial), std::slice::from_ref(&retry));
        assert!(!queue.enqueue(&retry, &at[..2]));
    }
}
