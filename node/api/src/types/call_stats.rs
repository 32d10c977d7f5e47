//! The call counters of components and of peers.

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{ComponentId, NodeId};

/// The call counters of a component on one node, since its current declaration was started there.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallStatsView {
    /// The number of calls.
    pub calls: u64,
    /// The number of failed calls, including HTTP responses with a 5xx status.
    pub failures: u64,
    /// The most recent failure.
    pub last_failure: Option<LastFailure>,
    /// The start time, in milliseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<u64>,
}

/// The last call that failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastFailure {
    /// The time, in milliseconds since the Unix epoch.
    pub at: u64,
    /// The error message.
    pub why: String,
}

/// A node's report about one of its components.
#[derive(Debug, Serialize, Deserialize)]
pub struct ComponentCalls {
    /// The component.
    pub component: ComponentId,
    /// Its call counters.
    #[serde(flatten)]
    pub stats: CallStatsView,
}

/// The calls from a node to one peer, since the node started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerCalls {
    /// The other node.
    pub to: NodeId,
    /// The counters.
    #[serde(flatten)]
    pub count: PeerCallCount,
}

/// The counters of calls to one peer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerCallCount {
    /// The number of finished calls.
    pub calls: u64,
    /// The number of those that failed. A cancelled call has not failed.
    pub failures: u64,
}
