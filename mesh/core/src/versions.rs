//! Tracks the wire version that each member can read, so that no record is written that a member
//! can't read.
//!
//! Every node announces its version in a label. Nodes of Wattle 0.1 pass that label on, but have
//! none themselves. A member's last announcement counts, even while it is unreachable; no
//! announcement means [`VERSION`]. A record that needs a newer version is accepted only once every
//! member can read it. From then on, the records themselves state what the mesh needs
//! ([`Record::needs`]), so all nodes agree on it, and it never decreases.
//!
//! [`Record::needs`]: wattle_contracts::record::Record::needs

use std::collections::BTreeMap;

use wattle_contracts::id::{Labels, NodeId};
use wattle_contracts::wire::VERSION;

/// The label in which a node announces the version that it reads.
pub const LABEL: &str = "wattle.reads";

/// The wire version that each member last announced.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Versions {
    said: BTreeMap<NodeId, u16>,
}

impl Versions {
    /// Parses the output of [`to_text`](Self::to_text). Unreadable lines are skipped; those nodes
    /// are asked again.
    pub fn from_text(text: &str) -> Self {
        let said = text.lines().filter_map(|line| {
            let (node, version) = line.split_once(' ')?;
            Some((node.parse().ok()?, version.parse().ok()?))
        });
        Self { said: said.collect() }
    }

    /// Serializes the versions, with one line for each node.
    pub fn to_text(&self) -> String {
        self.said.iter().map(|(node, version)| format!("{node} {version}\n")).collect()
    }

    /// Adds the version that this node reads to its labels.
    pub fn announce(labels: &mut Labels, reads: u16) {
        labels.insert(LABEL.into(), reads.to_string());
    }

    /// Removes the announced version from a node's labels, and returns it.
    pub fn take(labels: &mut Labels) -> Option<u16> {
        labels.remove(LABEL).map(|text| text.parse().unwrap_or(VERSION).max(VERSION))
    }

    /// Records the version that a node has announced.
    pub fn hear(&mut self, node: NodeId, version: u16) {
        self.said.insert(node, version);
    }

    /// The version that `node` last announced.
    pub fn said(&self, node: NodeId) -> Option<u16> {
        self.said.get(&node).copied()
    }

    /// The version that `node` reads.
    pub fn of(&self, node: NodeId) -> u16 {
        self.said(node).unwrap_or(VERSION)
    }

    /// The oldest version that any node has reported.
    pub fn oldest(&self) -> Option<u16> {
        self.said.values().copied().min()
    }

    /// Forgets the nodes that are no longer members.
    pub fn retain(&mut self, is_member: impl Fn(NodeId) -> bool) {
        self.said.retain(|node, _| is_member(*node));
    }

    /// Those of the `members` that don't read `version`.
    pub fn behind(&self, version: u16, members: impl IntoIterator<Item = NodeId>) -> Vec<NodeId> {
        members.into_iter().filter(|member| self.of(*member) < version).collect()
    }
}

#[cfg(test)]
mod tests {
    use wattle_contracts::wire::NEWEST;

    use super::*;

    fn node(byte: u8) -> NodeId {
        NodeId::from_bytes([byte; 32])
    }

    #[test]
    fn a_silent_node_counts_as_the_oldest_version_and_the_latest_announcement_wins() {
        let members = || (1..=3).map(node);
        let mut versions = Versions::default();
        assert_eq!(versions.behind(VERSION, members()), []);
        assert_eq!(versions.behind(NEWEST, members()).len(), 3);
        versions.hear(node(1), NEWEST);
        versions.hear(node(2), NEWEST);
        assert_eq!(versions.behind(NEWEST, members()), [node(3)]);
        versions.hear(node(3), NEWEST + 1);
        assert_eq!(versions.behind(NEWEST, members()), []);
        // The node is rolled back to the previous version.
        versions.hear(node(1), VERSION);
        assert_eq!(versions.behind(NEWEST, members()), [node(1)]);
        versions.retain(|member| member != node(2));
        assert_eq!(versions.behind(NEWEST, members()), [node(1), node(2)]);
    }

    #[test]
    fn announced_versions_survive_a_restart_and_damage_loses_one_line() {
        let mut versions = Versions::default();
        versions.hear(node(1), 7);
        versions.hear(node(2), 6);
        let text = versions.to_text();
        assert_eq!(Versions::from_text(&text), versions);
        versions.said.remove(&node(1));
        assert_eq!(Versions::from_text(&text.replace(" 7", " x")), versions);
    }

    #[test]
    fn the_version_is_announced_in_a_hidden_label() {
        let mut labels: Labels = [("role".to_string(), "store".to_string())].into();
        let shown = labels.clone();
        assert_eq!(Versions::take(&mut labels), None);
        Versions::announce(&mut labels, NEWEST);
        assert_eq!(Versions::take(&mut labels), Some(NEWEST));
        assert_eq!(labels, shown);
    }
}
