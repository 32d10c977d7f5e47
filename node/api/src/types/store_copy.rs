//! Copying a store to another provider.

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::StoreSite;
use wattle_node_local::store_report::StoreSize;

/// A request for the nodes that take part in copying a store.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlanCopy {
    /// The destination store.
    pub to: ComponentId,
    /// Whether the apps switch to the destination afterwards.
    #[serde(default)]
    pub switch: bool,
    /// The site whose stores are meant, if any has `per`. The default is that of the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<StoreSite>,
}

/// The nodes that take part in a copy. They may be the same node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyPlan {
    /// The node that serves the source, and performs the copy.
    pub from: NodeId,
    /// The node that serves the destination.
    pub to: NodeId,
}

/// A request to let another node write to a store, sent to the node that serves it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct OpenStore {
    /// The node that will copy into the store.
    pub by: NodeId,
}

/// The response to [`OpenStore`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "kebab-case")]
pub enum OpenStatus {
    /// The store is open for as long as this response is read.
    Open {
        /// The id that the copying node presents.
        session: u64,
    },
    /// The store was not opened.
    Failed {
        /// The error message.
        why: String,
    },
}

/// A request to copy a store, sent to the node that serves it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CopyStore {
    /// The destination store.
    pub to: ComponentId,
    /// The node that serves the destination.
    pub node: NodeId,
    /// The session on that node, from [`OpenStatus::Open`].
    pub session: u64,
    /// Whether to delete keys that only the destination has.
    #[serde(default)]
    pub delete: bool,
    /// Whether the destination replaces the source afterwards.
    #[serde(default)]
    pub switch: bool,
}

/// The progress of a copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "kebab-case")]
pub enum CopyStatus {
    /// The keys of the destination are being looked up in the source.
    Comparing {
        /// The number of keys looked up so far.
        entries: u64,
    },
    /// The source is being read.
    Copying {
        /// The data read so far. It includes concurrent writes, so it may exceed `of`.
        done: StoreSize,
        /// The size of the source; unknown for a store outside the mesh.
        of: Option<StoreSize>,
    },
    /// The destination has all data of the source.
    Copied {
        /// The final counters.
        #[serde(flatten)]
        count: CopyCount,
        /// The reason why the keys that only the destination has are unknown.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        not_compared: Option<String>,
        /// Whether the destination now serves the source's calls.
        switched: bool,
    },
    /// The copy has failed, and the destination may have a part of the data.
    Failed {
        /// The error message.
        why: String,
    },
}

/// The counters of a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CopyCount {
    /// The data read from the source.
    #[serde(flatten)]
    pub read: StoreSize,
    /// The number of keys written, because the destination lacked them or had another value.
    pub written: u64,
    /// The number of keys deleted in the destination.
    pub deleted: u64,
    /// The number of keys that only the destination has.
    pub kept: u64,
}
