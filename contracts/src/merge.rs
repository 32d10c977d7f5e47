//! Stores in `each-side` mode: the reports of their replicas.

use serde::{Deserialize, Serialize};

use crate::id::NodeId;

/// The state of one replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MergeState {
    /// It serves reads and writes.
    Serving,
    /// It is getting the data, and does not serve yet.
    Copying,
    /// It is no longer wanted on its node, and is deleted once another replica has all its writes.
    Retiring,
}

/// A replica that another one exchanges changes with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MergePeer {
    /// Its node.
    pub node: NodeId,
    /// The number of writes that it lacks; `None` if it has not answered yet.
    pub lag: Option<u64>,
}

/// The report of one replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MergeStatus {
    /// Its state.
    pub state: MergeState,
    /// The number of writes that it has seen, its own included.
    pub writes: u64,
    /// The checksum of its data. Replicas that have seen the same writes have the same one.
    pub checksum: u64,
    /// The number of keys with a concurrent write that lost.
    pub conflicts: u64,
    /// The replicas that it sends its changes to.
    pub peers: Vec<MergePeer>,
    /// A problem that needs an operator.
    pub problem: Option<String>,
}
