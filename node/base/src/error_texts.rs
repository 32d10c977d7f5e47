//! Decides when this node [keeps an error text from other sites](wattle_mesh_core::error_texts).

use wattle_contracts::id::NodeId;
use wattle_contracts::record::StoreInstance;
use wattle_mesh_core::error_texts::{are_withheld, without_details};

use crate::state::NodeState;

impl NodeState {
    /// Whether the errors of its apps [`are_withheld`] from its reports.
    pub fn withholds_errors(&self) -> bool {
        self.mesh().is_some_and(|mesh| are_withheld(&mesh.rights(), mesh.view().is_partial))
    }

    /// Removes the details from the `problem` of a replica, if `reader` may not hold its store in a hardened mesh.
    pub fn withhold_problem(
        &self,
        reader: NodeId,
        instance: &StoreInstance,
        problem: &mut Option<String>,
    ) {
        if let Some(problem) = problem
            && self.mesh().is_some_and(|mesh| mesh.rights().is_confined(reader))
            && !self.may_hold(reader, instance)
        {
            *problem = without_details(problem);
        }
    }
}
