//! Plans of the nodes in a mesh, and of calls.

use std::sync::Arc;
use std::time::Duration;

use wattle_contracts::id::{CellName, ComponentId, ContractId, Labels};

/// The configuration of a node.
#[derive(Debug, Clone, Default)]
pub struct NodePlan {
    /// The display name.
    pub name: String,
    /// Its labels.
    pub labels: Labels,
    /// The nodes whose addresses it is given.
    pub join: Vec<usize>,
    /// The only nodes that it may know, or `None` for all.
    pub known_peers: Option<Vec<usize>>,
    /// The wire version that it is limited to, if not the newest.
    pub reads: Option<u16>,
}

impl NodePlan {
    /// The cell that it is in, by its labels.
    pub fn cell(&self) -> CellName {
        let label = self.labels.get(CellName::LABEL);
        label.and_then(|name| name.parse().ok()).unwrap_or_default()
    }
}

/// A planned call.
#[derive(Debug, Clone)]
pub struct CallPlan {
    /// The calling component, or `None` for an operator.
    pub from: Option<ComponentId>,
    /// The target of an operator's call.
    pub to: Option<ComponentId>,
    /// The contract.
    pub contract: ContractId,
    /// The function.
    pub function: String,
    /// The size of its arguments, in bytes.
    pub bytes: usize,
    /// Its arguments in WAVE text, if a real component reads them.
    pub arguments: Option<Arc<str>>,
    /// The call's timeout.
    pub time: Duration,
}
