//! Relays calls for other nodes: a bounded number, never twice, and never under another node's
//! name.
//!
//! A loop is detected in three ways: by the call's number, which the relay already knows; by the
//! nodes on its path; and by the length of that path.
//!
//! Bound: [`MAX_RELAYED_CALLS`] calls in flight.

use std::collections::BTreeSet;

use wattle_contracts::call::{CallError, ErrorKind, Relay};
use wattle_contracts::id::NodeId;
use wattle_contracts::wire::reasons::Reason;

use crate::invoke::retry::may_retry;
use crate::rights::Rights;

/// Maximum number of calls that a node relays at once.
pub const MAX_RELAYED_CALLS: usize = 4096;

/// The reason why a call is not relayed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RelayRefusal {
    /// It has been here already.
    #[error("the call is in a relay loop")]
    GoesRound,
    /// Too many nodes have relayed it.
    #[error("the call has reached the limit of relay hops")]
    TooFar,
    /// This node is relaying too many calls.
    #[error("it is relaying too many calls")]
    Full,
    /// This node does not reach the target either.
    #[error("it can't reach that node either")]
    NoWay,
}

/// Marks the error of a relayed call to `to` as unprocessed if the relay did not forward the call.
pub fn from_relay(error: CallError, to: NodeId) -> CallError {
    if Reason::NotRelayed(to).matches(&error.message) {
        CallError::unprocessed(error.kind, error.message)
    } else {
        error
    }
}

/// The error that the node `relay` passes back after it has tried to forward a call to `to`. The wire does not carry that a
/// call was unprocessed, so such an error becomes a refusal.
pub fn passed_back(error: CallError, relay: NodeId, to: NodeId) -> CallError {
    let is_refusal = Reason::NotRelayed(to).matches(&error.message);
    if may_retry(&error) && !is_refusal { RelayRefusal::NoWay.error(relay, to) } else { error }
}

impl RelayRefusal {
    /// The error with which the node `relay` refuses a call to `to`.
    pub fn error(self, relay: NodeId, to: NodeId) -> CallError {
        let (kind, reason) = (self.kind(), Reason::NotRelayed(to).with(self));
        CallError::new(kind, format!("node {}{reason}", relay.short()))
    }

    /// The error that the caller gets.
    pub fn kind(self) -> ErrorKind {
        match self {
            RelayRefusal::GoesRound | RelayRefusal::TooFar => ErrorKind::NotAllowed,
            RelayRefusal::Full => ErrorKind::Overloaded,
            RelayRefusal::NoWay => ErrorKind::Unreachable,
        }
    }
}

/// Checks that a relayed call may be forwarded to `peer`, which must relay it further if
/// `is_relayed`.
pub fn check_next(relay: &Relay, peer: NodeId, is_relayed: bool) -> Result<(), RelayRefusal> {
    if is_relayed && relay.path.len() >= Relay::MAX {
        return Err(RelayRefusal::NoWay);
    }
    if relay.path.contains(&peer) { Err(RelayRefusal::GoesRound) } else { Ok(()) }
}

/// Whether `relay` may carry a call between the nodes `ends`. It can read the call and forge the response, so in a hardened
/// mesh it must be central, or at the site of one end.
pub fn may_relay(rights: &Rights, relay: NodeId, ends: [NodeId; 2]) -> bool {
    if !rights.is_hardened() || rights.is_central(relay) {
        return true;
    }

    // Either of the two may be on its way to another site.
    let is_with = |node, other| rights.site_of(other).is_some_and(|site| rights.is_at(node, &site));
    ends.into_iter().any(|end| is_with(relay, end) || is_with(end, relay))
}

/// The calls that a node is relaying.
#[derive(Debug, Default)]
pub struct RelayGuard {
    under_way: BTreeSet<(NodeId, u64)>,
}

impl RelayGuard {
    /// Accepts a call from the authenticated peer `from`, and adds that peer to its path. The
    /// returned id must be passed to [`RelayGuard::end`].
    pub fn begin(
        &mut self,
        from: NodeId,
        relay: &mut Relay,
    ) -> Result<(NodeId, u64), RelayRefusal> {
        if relay.path.len() >= Relay::MAX {
            return Err(RelayRefusal::TooFar);
        }
        if relay.path.contains(&from) {
            return Err(RelayRefusal::GoesRound);
        }
        // Numbers are per caller, so two callers that draw the same one don't collide.
        let id = (relay.path.first().copied().unwrap_or(from), relay.call);
        if self.under_way.contains(&id) {
            return Err(RelayRefusal::GoesRound);
        }
        if self.under_way.len() >= MAX_RELAYED_CALLS {
            return Err(RelayRefusal::Full);
        }
        relay.path.push(from);
        self.under_way.insert(id);
        Ok(id)
    }

    /// A call that began has ended.
    pub fn end(&mut self, id: (NodeId, u64)) {
        self.under_way.remove(&id);
    }

    /// Number of calls in flight.
    pub fn under_way(&self) -> usize {
        self.under_way.len()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    fn node(byte: u8) -> NodeId {
        NodeId::from_bytes([byte; 32])
    }

    fn call(number: u64, path: &[u8]) -> Relay {
        let path = path.iter().map(|byte| node(*byte)).collect();
        Relay { to: node(9), call: number, path, proof: None }
    }

    #[test]
    fn a_call_is_relayed_only_to_unvisited_nodes_and_within_the_hop_limit() {
        let short = call(1, &[1]);
        assert_eq!(check_next(&short, node(2), true), Ok(()));
        assert_eq!(check_next(&short, node(1), false), Err(RelayRefusal::GoesRound));
        let path: Vec<u8> = (1..).take(Relay::MAX).collect();
        let long = call(1, &path);
        assert_eq!(check_next(&long, node(99), false), Ok(()));
        assert_eq!(check_next(&long, node(99), true), Err(RelayRefusal::NoWay));
    }

    #[test]
    fn a_relay_records_the_previous_hop() {
        let mut passing = RelayGuard::default();
        let mut relay = call(1, &[]);
        let id = passing.begin(node(3), &mut relay).unwrap();
        assert_eq!(relay.path, [node(3)]);
        assert_eq!(passing.begin(node(3), &mut call(1, &[])), Err(RelayRefusal::GoesRound));
        // It comes back through another node.
        assert_eq!(passing.begin(node(4), &mut call(1, &[3])), Err(RelayRefusal::GoesRound));
        passing.begin(node(4), &mut call(1, &[])).unwrap();
        passing.end(id);
        passing.begin(node(3), &mut call(1, &[])).unwrap();
        assert_eq!(passing.begin(node(5), &mut call(2, &[3, 4, 6, 7])), Err(RelayRefusal::TooFar));
    }

    #[test]
    fn relayed_calls_are_bounded() {
        let mut passing = RelayGuard::default();
        for number in 0..MAX_RELAYED_CALLS as u64 {
            passing.begin(node(1), &mut call(number, &[])).unwrap();
        }
        let refused = passing.begin(node(2), &mut call(0, &[]));
        assert_eq!(refused, Err(RelayRefusal::Full));
        assert_eq!(RelayRefusal::Full.kind(), ErrorKind::Overloaded);
    }

    proptest! {
        /// For any routes, even wrong and changing ones, a call ends after a few hops, and no node
        /// relays the same call twice at once.
        #[test]
        fn a_call_never_loops(
            ways in prop::collection::vec(prop::collection::vec(0u8..6, 6), 1..6),
            number in any::<u64>(),
        ) {
            let mut nodes: BTreeMap<u8, RelayGuard> = BTreeMap::new();
            let (mut at, mut from, mut relay) = (1u8, 0u8, call(number, &[]));
            let mut passed = Vec::new();
            for step in 0.. {
                let mine = nodes.entry(at).or_default();
                if mine.begin(node(from), &mut relay).is_err() {
                    break;
                }
                prop_assert!(!passed.contains(&at));
                passed.push(at);
                let way = &ways[step % ways.len()];
                (from, at) = (at, way[usize::from(at)]);
            }
            prop_assert!(passed.len() <= Relay::MAX);
            let path: Vec<u8> = relay.path.iter().map(|id| id.as_bytes()[0]).collect();
            prop_assert_eq!(path.first(), Some(&0));
            prop_assert_eq!(path.get(1), passed.first().filter(|_| passed.len() > 1));
        }
    }
}
