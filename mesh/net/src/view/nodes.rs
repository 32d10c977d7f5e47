//! The nodes of a view. Successive views share the entries that have not changed.

use std::collections::BTreeMap;
use std::sync::Arc;

use wattle_contracts::id::NodeId;

use super::NodeView;

/// A map from ids to nodes.
#[derive(Debug, Clone, Default)]
pub struct NodeViews(pub(crate) BTreeMap<NodeId, Arc<NodeView>>);

impl NodeViews {
    /// The entry for `node`.
    pub fn get(&self, node: &NodeId) -> Option<&NodeView> {
        self.0.get(node).map(Arc::as_ref)
    }

    /// Whether there is an entry for `node`.
    pub fn contains_key(&self, node: &NodeId) -> bool {
        self.0.contains_key(node)
    }

    /// The ids, in order.
    pub fn keys(&self) -> impl ExactSizeIterator<Item = &NodeId> + Clone {
        self.0.keys()
    }

    /// The nodes, in the order of their ids.
    pub fn values(&self) -> impl ExactSizeIterator<Item = &NodeView> + Clone {
        self.0.values().map(Arc::as_ref)
    }

    /// The number of nodes.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there is no node.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl FromIterator<(NodeId, NodeView)> for NodeViews {
    fn from_iter<T: IntoIterator<Item = (NodeId, NodeView)>>(nodes: T) -> Self {
        Self(nodes.into_iter().map(|(id, node)| (id, Arc::new(node))).collect())
    }
}

impl<const N: usize> From<[(NodeId, NodeView); N]> for NodeViews {
    fn from(nodes: [(NodeId, NodeView); N]) -> Self {
        nodes.into_iter().collect()
    }
}
