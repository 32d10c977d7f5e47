//! Reachability between nodes, as they report it. The two sides of a partition report different things.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::NodeId;

use crate::{MemberStatus, NodeInfo, Reachability};

/// The nodes that at least one node reaches, each with its cell. All nodes would report the same about the others.
pub struct Reached<'a>(BTreeMap<NodeId, &'a str>);

/// A partition: a node reaches another neither directly nor through a relay.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Cut {
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
}

impl<'a> Reached<'a> {
    /// Evaluates the reports of `nodes`.
    pub fn of(nodes: &'a [NodeInfo]) -> Self {
        // If two nodes were lost together, their last reports about each other prove neither alive.
        let is_heard =
            |node: &&NodeInfo| node.is_self || node.connected || node.status == MemberStatus::Alive;
        let by_id: BTreeMap<NodeId, &NodeInfo> = nodes.iter().map(|node| (node.id, node)).collect();
        let (mut heard, mut reached) =
            (Vec::from_iter(nodes.iter().filter(is_heard)), BTreeSet::new());
        while let Some(node) = heard.pop() {
            for (other, how) in &node.sees {
                if matches!(
                    how,
                    Reachability::Direct | Reachability::Relayed | Reachability::OneWay
                ) && reached.insert(*other)
                {
                    heard.extend(by_id.get(other).copied());
                }
            }
        }
        let is_reached =
            |node: &&NodeInfo| node.is_self || node.connected || reached.contains(&node.id);
        Self(nodes.iter().filter(is_reached).map(|node| (node.id, node.cell.as_str())).collect())
    }

    /// Whether any node reaches `node`.
    pub(crate) fn contains(&self, node: NodeId) -> bool {
        self.0.contains_key(&node)
    }

    /// The view that `node` has of the nodes in its cell that others reach, but it does not reach directly.
    pub fn missed_by(&self, node: &'a NodeInfo) -> BTreeMap<NodeId, &'a Reachability> {
        if !self.contains(node.id) {
            // Its report is outdated.
            return BTreeMap::new();
        }
        let is_near = |other: &NodeId| self.0.get(other) == Some(&node.cell.as_str());
        // A node that has only heard of another may not have needed a connection yet.
        let is_missed =
            |how: &Reachability| !matches!(how, Reachability::Direct | Reachability::HeardOf);
        let missed = node.sees.iter().filter(|(other, how)| is_near(other) && is_missed(how));
        missed.map(|(other, how)| (*other, how)).collect()
    }

    /// The partitions between pairs of nodes, each listed once.
    pub(crate) fn cuts(&self, nodes: &'a [NodeInfo]) -> Vec<Cut> {
        let is_cut =
            |how: &Reachability| matches!(how, Reachability::Suspect | Reachability::Unreachable);
        let missed = nodes.iter().map(|node| (node.id, self.missed_by(node)));
        let missed: BTreeMap<NodeId, BTreeMap<NodeId, &Reachability>> = missed.collect();
        let misses = |from: &NodeId, to: &NodeId| {
            missed.get(from).and_then(|missed| missed.get(to)).is_some_and(|how| is_cut(how))
        };
        let pairs =
            missed.iter().flat_map(|(from, others)| others.keys().map(move |to| (from, to)));
        let cuts = pairs.filter(|(from, to)| misses(from, to) && (from < to || !misses(to, from)));
        cuts.map(|(from, to)| Cut { from: *from, to: *to }).collect()
    }
}
