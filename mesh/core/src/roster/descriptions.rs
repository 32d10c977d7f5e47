//! The names and labels that members last stated, which a node keeps even after their revocation.
//!
//! Records say who is a member, but not what it is called. Gossip forgets that at a restart, a mesh of one site has no
//! summary, and the summary of an older release drops an expired member. So each node remembers what it has seen. In a
//! mesh of one site it also tells its neighbours of the absent members, since a new node has no other source.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{CellName, Labels, NodeId};
use wattle_contracts::record::CellMember;

use crate::cells::listing::{self, ListedNode, Presence, Sighting};
use crate::names;

/// Maximum size of the absent members that a node adds to its own labels, in bytes.
const MAX_TOLD_BYTES: usize = 4096;

/// A node's last description of itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    /// Its name.
    pub name: Option<String>,
    /// Its labels, without the reserved ones.
    pub labels: Labels,
}

/// The last description of each member. Bounded by the number of keys that members have or had.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Descriptions {
    by_node: BTreeMap<NodeId, Description>,
    #[serde(skip)]
    is_changed: bool,
}

impl Description {
    /// The description in the labels that a node announces.
    pub fn of_labels(mut labels: Labels) -> Self {
        let name = names::take(&mut labels);
        labels.retain(|label, _| !label.starts_with(crate::rights::RESERVED_LABEL_PREFIX));
        Self { name, labels }
    }
}

impl Descriptions {
    /// Whether anything has changed since the last call. If so, it drops the nodes that `is_member` rejects.
    pub fn take_changes(&mut self, is_member: impl Fn(NodeId) -> bool) -> bool {
        if self.is_changed {
            self.by_node.retain(|node, _| is_member(*node));
        }
        std::mem::take(&mut self.is_changed)
    }

    /// The description of `node`.
    pub fn get(&self, node: NodeId) -> Option<&Description> {
        self.by_node.get(&node)
    }

    /// All descriptions.
    pub fn iter(&self) -> impl Iterator<Item = (NodeId, &Description)> {
        self.by_node.iter().map(|(node, description)| (*node, description))
    }

    /// Notes the `labels` that `node` announces.
    pub fn hear(&mut self, node: NodeId, labels: &Labels) {
        // A summary may list a new node before that has described itself.
        if !labels.is_empty() {
            let description = Description::of_labels(labels.clone());
            if self.get(node) != Some(&description) {
                self.by_node.insert(node, description);
                self.is_changed = true;
            }
        }
    }

    /// Notes the absent members of which a neighbour's `labels` [tell](Self::tell), unless they are known.
    pub fn hear_of_absent(&mut self, labels: &Labels, is_member: impl Fn(NodeId) -> bool) {
        for ListedNode { member, .. } in listing::absent_in(labels) {
            if self.get(member.node).is_none() && is_member(member.node) {
                self.hear(member.node, &member.labels);
            }
        }
    }

    /// The labels by which a node of `cell` tells its neighbours of those members of it that are absent.
    pub fn tell(&self, cell: &CellName, is_absent: impl Fn(NodeId) -> bool) -> Labels {
        let absent =
            self.iter().filter(|(node, it)| is_absent(*node) && CellName::of(&it.labels) == *cell);
        let listed = absent.map(|(node, description)| {
            let mut labels = description.labels.clone();
            if let Some(name) = &description.name {
                names::announce(&mut labels, name);
            }
            let member =
                CellMember { node, addresses: Vec::new(), labels, serves: BTreeMap::new() };
            ListedNode { member, sighting: Sighting { presence: Presence::Down, at: None } }
        });

        let mut labels = Labels::new();
        listing::add_absent(&mut labels, &listed.collect::<Vec<_>>(), MAX_TOLD_BYTES);
        labels
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u8) -> NodeId {
        NodeId::from_bytes([number; 32])
    }

    fn stated(name: &str) -> Labels {
        let pairs = [("wattle.name", name), ("wattle.reads", "5"), ("role", "till")];
        pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
    }

    #[test]
    fn a_description_outlasts_a_restart_but_not_its_member() {
        let mut known = Descriptions::default();
        known.hear(node(1), &stated("till-1"));
        known.hear(node(2), &stated("till-2"));
        known.hear(node(1), &Labels::new());

        assert!(known.take_changes(|member| member == node(1)));
        let saved = serde_json::to_vec(&known).unwrap();
        let mut known: Descriptions = serde_json::from_slice(&saved).unwrap();
        let labels = [("role".to_owned(), "till".to_owned())].into();
        assert_eq!(known.get(node(1)), Some(&Description { name: Some("till-1".into()), labels }));
        assert_eq!(known.get(node(2)), None);

        known.hear(node(1), &stated("till-1"));
        assert!(!known.take_changes(|_| true));
    }

    #[test]
    fn a_neighbour_tells_of_absent_members_but_renames_none() {
        let mut old = Descriptions::default();
        (1..=4).for_each(|number| old.hear(node(number), &stated("outdated")));
        let told = old.tell(&CellName::default(), |member| member != node(3));

        let mut new = Descriptions::default();
        new.hear(node(1), &stated("renamed"));
        new.hear_of_absent(&told, |member| member != node(4));
        let names: Vec<_> = new.iter().map(|(id, it)| (id, it.name.as_deref().unwrap())).collect();
        assert_eq!(names, [(node(1), "renamed"), (node(2), "outdated")]);
        assert_eq!(old.tell(&CellName::default(), |_| false), Labels::new());
    }
}
