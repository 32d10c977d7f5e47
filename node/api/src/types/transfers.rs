//! Files and stores that are on their way between nodes.

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{AppName, Digest, NodeId};

/// The query of `GET /v1/transfers`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct TransfersQuery {
    /// The app whose files and stores are listed. Without it, the programs of the declared upgrade are.
    pub app: Option<AppName>,
    /// Only the nodes of this site of the app, as `LABEL=VALUE`.
    pub site: Option<String>,
}

/// The transfers in progress, as the nodes report them on request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransfersReply {
    /// The transfers, with the longest time left first.
    pub transfers: Vec<TransferInfo>,
    /// The number of nodes that may have more: they did not respond, or were too many to be queried.
    pub unknown_nodes: usize,
}

/// One transfer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferInfo {
    /// The component or store that it belongs to; else the app, or `Wattle VERSION`.
    pub name: String,
    /// The file; `None` for the data of a store.
    pub digest: Option<Digest>,
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// The number of bytes so far.
    pub done_bytes: u64,
    /// The number of bytes in all, if it is known. That of a store is an estimate.
    pub total_bytes: Option<u64>,
    /// The recent rate.
    pub bytes_per_second: u64,
    /// The estimated time until it is complete.
    pub seconds_left: Option<u64>,
    /// Whether it has advanced lately.
    pub is_arriving: bool,
}
