//! The homes of *elected* stores: per-site stores, and stores that were declared before any node had their labels.
//!
//! The app's record names no home for them. Each node writes its claims into a record of its own
//! ([`HomeClaims`](wattle_contracts::record::HomeClaims)). The [`HomeDirectory`] reads all claims, and the
//! [`HomeElection`] of each node decides what that node claims. See `docs/internals/decisions/0044`.

mod data_report;
mod directory;
mod election;
mod introduction;
mod state;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use wattle_contracts::id::{LabelSelector, NodeId};
use wattle_contracts::record::StoreInstance;

pub use self::data_report::DataReport;
pub use self::directory::{HomeDirectory, HomeDirectoryBuilder};
pub use self::election::{ElectionInputs, ElectionOutput, HomeElection, LocalStores};
pub use self::introduction::{Introduction, ROUND_TIMEOUT};
pub use self::state::{HomeState, HomeWait};

/// An elected store, as it applies to one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ElectedStore {
    /// The instance that the node uses.
    pub instance: StoreInstance,
    /// The nodes that are eligible as its home.
    pub on: LabelSelector,
    /// The state of its home.
    pub state: HomeState,
    /// The home to which the node sends its calls. In a conflict, that is the one that it had before.
    pub home: Option<NodeId>,
    /// The nodes that follow the same home as this node, including itself; `None` unless several homes have data.
    pub own_side: Option<BTreeSet<NodeId>>,
    /// False if only a version that does not run on the node yet declares the store.
    pub is_in_force: bool,
}
