//! The cell of each node, as reported by that node.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use wattle_contracts::id::{CellName, NodeId};

/// The cell that each peer declared at admission. Bounded by the number of certificates issued.
#[derive(Debug)]
pub(super) struct CellDirectory {
    own: CellName,
    nodes: Mutex<BTreeMap<NodeId, CellName>>,
}

impl CellDirectory {
    pub(super) fn new(own: CellName) -> Self {
        Self { own, nodes: Mutex::default() }
    }

    /// This node's own cell.
    pub(super) fn own(&self) -> &CellName {
        &self.own
    }

    pub(super) fn note(&self, node: NodeId, cell: CellName) {
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner).insert(node, cell);
    }

    /// Whether `node` is in this node's cell. A node that never connected counts as local, because
    /// such nodes are only learned of within a cell.
    pub(super) fn is_near(&self, node: NodeId) -> bool {
        let nodes = self.nodes.lock().unwrap_or_else(PoisonError::into_inner);
        nodes.get(&node).is_none_or(|cell| *cell == self.own)
    }

    /// The cell of a node. Defaults to this node's cell if it never connected.
    pub(super) fn of(&self, node: NodeId) -> CellName {
        let nodes = self.nodes.lock().unwrap_or_else(PoisonError::into_inner);
        nodes.get(&node).unwrap_or(&self.own).clone()
    }
}
