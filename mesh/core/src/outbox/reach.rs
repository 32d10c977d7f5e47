//! The reachable nodes, and the choice among them for a group's messages.

use std::time::Duration;

use wattle_contracts::id::{CellName, NodeId, Subject};
use wattle_contracts::message::{Group, GroupSite};
use wattle_contracts::record::Retries;

use super::{Gap, OutboxTime};

/// The nodes that are currently reachable.
pub trait Reach {
    /// Whether the node is reachable.
    fn connected(&self, node: NodeId) -> bool;
    /// The reachable nodes that run the handler of `group`, best first: see [`by_preference`].
    fn serving(&self, group: &Group) -> Vec<NodeId>;
    /// The time at which `site` lost its last member, if it has none.
    fn vacated(&self, site: &GroupSite) -> Option<OutboxTime>;
    /// Whether `site` is closed: see [`MessageRouter::is_closed`](super::MessageRouter::is_closed).
    fn is_closed(&self, _: &GroupSite) -> bool {
        false
    }
    /// Whether this node and `node` have both completed their upgrade to Wattle 0.4.
    fn reads_envelopes(&self, _node: NodeId) -> bool {
        false
    }
    /// Whether that holds for all known nodes.
    fn all_read_envelopes(&self) -> bool {
        false
    }
    /// See [`MessageRouter::has_handler`](super::MessageRouter::has_handler).
    fn has_handler(&self, _: &Group, _: &Subject) -> bool {
        true
    }
    /// The settings of a group's subscriptions.
    fn retries(&self, _: &Group) -> Retries {
        Retries::default()
    }
    /// See [`MessageRouter::has_inbox`](super::MessageRouter::has_inbox).
    fn has_inbox(&self, _: &Group, _: NodeId) -> bool {
        false
    }
    /// The air gap to the subscriber of a group: see [`MessageRouter::gap`](super::MessageRouter::gap).
    fn gap(&self, _: &Group) -> Option<Gap> {
        None
    }
    /// Whether a group is behind the line of an online site: see
    /// [`MessageRouter::needs_line_of`](super::MessageRouter::needs_line_of).
    fn needs_line_of(&self, _: &CellName, _: &Group) -> bool {
        false
    }
}

/// Another node that might receive messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeliveryCandidate {
    /// The node.
    pub node: NodeId,
    /// Whether calls can be sent to it.
    pub is_reachable: bool,
    /// Whether it says that it runs the component that handles the messages.
    pub runs_handler: bool,
    /// The round trip to it, where it is known.
    pub round_trip: Option<Duration>,
}

/// The nodes that can handle messages, the best first: this one, if it is given as `own` because it
/// runs the handler, and then the nearest.
pub fn by_preference(
    own: Option<NodeId>,
    others: impl IntoIterator<Item = DeliveryCandidate>,
) -> Vec<NodeId> {
    let serving = others.into_iter().filter(|other| other.is_reachable && other.runs_handler);
    let mut others: Vec<(Duration, NodeId)> =
        serving.map(|other| (other.round_trip.unwrap_or(Duration::MAX), other.node)).collect();
    others.sort_unstable();
    own.into_iter().chain(others.into_iter().map(|(_, node)| node)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_go_to_this_node_or_to_the_nearest_that_runs_their_handler() {
        let node = |byte| NodeId::from_bytes([byte; 32]);
        let candidate = |byte, millis: Option<u64>| DeliveryCandidate {
            node: node(byte),
            is_reachable: true,
            runs_handler: true,
            round_trip: millis.map(Duration::from_millis),
        };
        let others = [
            candidate(2, None),
            candidate(3, Some(20)),
            candidate(4, Some(10)),
            DeliveryCandidate { is_reachable: false, ..candidate(5, Some(1)) },
            DeliveryCandidate { runs_handler: false, ..candidate(6, Some(1)) },
        ];
        assert_eq!(by_preference(None, others), [node(4), node(3), node(2)]);
        assert_eq!(by_preference(Some(node(9)), others), [node(9), node(4), node(3), node(2)]);
    }
}
