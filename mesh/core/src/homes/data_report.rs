//! A node's statement about the place of a store's data.

use wattle_contracts::id::NodeId;

/// A statement that a node has data of a store. In a hardened mesh, it counts only if the reporter has a say in that store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DataReport {
    /// The node that states it.
    pub reporter: NodeId,
    /// The node that is said to have the data.
    pub holder: NodeId,
}

impl DataReport {
    /// The report of `node` on itself.
    pub fn own(node: NodeId) -> Self {
        Self { reporter: node, holder: node }
    }
}
