//! The common neighbour's side of hole punching.

use std::collections::BTreeMap;
use std::time::Duration;

use wattle_contracts::id::NodeId;

use crate::time::Time;

/// Maximum number of requests that wait for their counterpart. Further ones are ignored; their
/// senders retry.
pub const MAX_ASKS: usize = 1024;

/// Time after which a request expires.
const REQUEST_LIFETIME: Duration = Duration::from_secs(5);

/// An action for the driver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RendezvousAction {
    /// Notify `node` that `by` has asked for it.
    Tell {
        /// The node to notify.
        node: NodeId,
        /// The node that asked.
        by: NodeId,
    },
    /// Send each node the other's observed address, now.
    Both(NodeId, NodeId),
}

/// The pending hole punching requests.
#[derive(Debug, Default)]
pub struct Rendezvous {
    /// The time of each request, by sender and target.
    asks: BTreeMap<(NodeId, NodeId), Time>,
}

impl Rendezvous {
    /// Handles a request for `node` from the neighbour `from`. `reached` is whether `node` is a
    /// neighbour too.
    pub fn asked(
        &mut self,
        now: Time,
        from: NodeId,
        node: NodeId,
        reached: bool,
    ) -> Option<RendezvousAction> {
        self.asks.retain(|_, at| now.since(*at) < REQUEST_LIFETIME);
        if !reached || from == node {
            return None;
        }
        if self.asks.remove(&(node, from)).is_some() {
            self.asks.remove(&(from, node));
            return Some(RendezvousAction::Both(from, node));
        }
        // Notify the target only once for each request.
        if self.asks.contains_key(&(from, node)) || self.asks.len() >= MAX_ASKS {
            return None;
        }
        self.asks.insert((from, node), now);
        Some(RendezvousAction::Tell { node, by: from })
    }
}
