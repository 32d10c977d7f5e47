//! Display names of nodes: the name, followed by the end of the id.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::NodeId;

use crate::{Client, ClientError, NodesReply};

/// The names of the nodes of a mesh. They need not be unique.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Names(BTreeMap<NodeId, String>);

impl Names {
    /// Fetches the names that a node knows.
    pub async fn known_to(client: &Client) -> Result<Self, ClientError> {
        Ok(client.get::<NodesReply>("/v1/nodes").await?.names())
    }

    /// The short id of `node`, preceded by its name if it has one.
    pub fn short(&self, node: NodeId) -> String {
        match self.0.get(&node) {
            Some(name) => format!("{name} {}", node.short()),
            None => node.short(),
        }
    }

    /// The display names of several nodes, separated by commas.
    pub fn all(&self, nodes: &[NodeId]) -> String {
        let all: Vec<String> = nodes.iter().map(|node| self.short(*node)).collect();
        if all.is_empty() { "-".into() } else { all.join(", ") }
    }

    /// The width of the longest display name, in columns.
    pub fn width(&self) -> usize {
        self.0.keys().map(|node| self.short(*node).chars().count()).max().unwrap_or_default()
    }
}

impl FromIterator<(NodeId, String)> for Names {
    fn from_iter<T: IntoIterator<Item = (NodeId, String)>>(names: T) -> Self {
        Self(names.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_shown_beside_the_id_and_never_instead_of_it() {
        let [one, other] = [1, 2].map(|byte| NodeId::from_bytes([byte; 32]));
        let names: Names = [(one, "kitchen".to_owned())].into_iter().collect();
        assert_eq!(names.short(one), format!("kitchen {}", one.short()));
        assert_eq!(names.all(&[other, one]), format!("{}, {}", other.short(), names.short(one)));
        assert_eq!((names.all(&[]), names.width()), ("-".into(), 16));
    }
}
