//! The bytes that a node has put on its site's line and on its disk.

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{AppName, ComponentId};

/// The name of the question that a node answers with its [`NodeCost`].
pub const COST_QUESTION: &str = "cost";

/// The cost of one node over the last day, or since it started.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct NodeCost {
    /// The time over which it was measured.
    pub seconds: u64,
    /// They add up to what was measured.
    pub parts: Vec<CostPart>,
}

/// The cost of a store, of an app's calls and messages, or of Wattle itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CostPart {
    /// The app, unless it is Wattle's own.
    pub app: Option<AppName>,
    /// The store, if it is that of one.
    pub store: Option<ComponentId>,
    /// Bytes to and from the nodes of other sites.
    pub line_bytes: u64,
    /// Bytes written to the disk, if the operating system counts them.
    pub disk_bytes: Option<u64>,
}
