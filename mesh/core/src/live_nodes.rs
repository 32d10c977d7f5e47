//! The nodes that are alive and their statements, as one node sees them at one moment.

use wattle_contracts::id::{ComponentId, Labels, NodeId};

use crate::placement::Candidate;
use crate::statement::{Load, Runs};

/// A node that is alive, with its latest statements.
#[derive(Debug, Clone, Copy)]
pub struct LiveNode<'a> {
    /// The node.
    pub id: NodeId,
    /// Its labels.
    pub labels: &'a Labels,
    /// The replicas that it reports as running or failing.
    pub runs: &'a Runs,
    /// Its load, if it has reported one.
    pub load: Option<&'a Load>,
    /// Whether it is known from the summary of its cell, which contains no load.
    pub from_summary: bool,
}

/// All nodes that are alive, the observer included.
#[derive(Debug, Clone)]
pub struct LiveNodes<'a> {
    me: NodeId,
    /// Sorted by id.
    nodes: Vec<LiveNode<'a>>,
}

impl<'a> LiveNodes<'a> {
    /// The view of the node `me`. The order of `nodes` does not matter.
    pub fn new(me: NodeId, nodes: impl IntoIterator<Item = LiveNode<'a>>) -> Self {
        let mut nodes: Vec<_> = nodes.into_iter().collect();
        nodes.sort_by_key(|node| node.id);
        Self { me, nodes }
    }

    pub(crate) fn me(&self) -> NodeId {
        self.me
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.iter().map(|node| node.id)
    }

    pub(crate) fn get(&self, id: NodeId) -> Option<&LiveNode<'a>> {
        self.nodes.get(self.nodes.binary_search_by_key(&id, |node| node.id).ok()?)
    }

    /// Whether `node` reports a replica of `component`, in any version.
    pub(crate) fn runs(&self, node: NodeId, component: &ComponentId) -> bool {
        self.get(node).is_some_and(|node| node.runs.components.contains_key(component))
    }

    /// The nodes as candidates for placement.
    pub(crate) fn candidates(&self) -> Vec<Candidate<'a>> {
        self.nodes.iter().map(|node| Candidate { node: node.id, labels: node.labels }).collect()
    }
}
