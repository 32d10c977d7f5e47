//! The node's knowledge of the mesh, in the form that routing reads.

use wattle_contracts::id::{ComponentId, Labels, NodeId};
use wattle_contracts::record::Declaration;

use super::MeshNode;
use crate::membership::NodeStatus;
use crate::routing::{KnownNode, MeshView, RouteCandidate};

/// The node `id` as `by` knows it.
struct SeenNode<'a, C> {
    by: &'a MeshNode<C>,
    id: NodeId,
}

impl<C: Copy + Ord> MeshView for MeshNode<C> {
    fn known_nodes(&self) -> impl Iterator<Item = impl KnownNode> {
        self.everybody().map(|id| SeenNode { by: self, id })
    }

    fn known_node(&self, id: NodeId) -> Option<impl KnownNode> {
        self.status(id).map(|_| SeenNode { by: self, id })
    }

    fn is_out_of_port(&self, id: NodeId) -> bool {
        Self::is_out_of_port(self, id)
    }
}

impl<C: Copy + Ord> KnownNode for SeenNode<'_, C> {
    fn id(&self) -> NodeId {
        self.id
    }

    fn is_reachable(&self) -> bool {
        self.by.is_reachable(self.id)
    }

    fn status(&self) -> NodeStatus {
        self.by.status(self.id).unwrap_or(NodeStatus::Unreachable)
    }

    fn labels(&self) -> &Labels {
        self.by.labels(self.id)
    }

    fn serves(&self, target: &ComponentId) -> Option<&Declaration> {
        self.by.runs(self.id)?.components.get(target)
    }

    fn fails(&self, target: &ComponentId) -> Option<&Declaration> {
        Some(&self.by.runs(self.id)?.failing.get(target)?.declaration)
    }

    fn candidate(&self, target: &ComponentId) -> RouteCandidate {
        let load = self.by.statements(self.id).and_then(|said| said.load.as_deref());
        RouteCandidate {
            node: self.id,
            rtt: self.by.round_trip(self.id),
            detour: self.by.via(self.id).is_some(),
            in_other_cell: self.by.remote_member(self.id).is_some(),
            busy: load.map_or(0, |load| load.of(target).calls.into()),
        }
    }
}
