//! The quorum of a replicated store, estimated from the nodes' statements.
//!
//! Only the replicas know the store's members, so each of them announces whether it reaches a majority. A tiebreaker
//! announces nothing, and any node with its labels may be the one. The rules for counting are those of [`StoreStatus`].

use wattle_contracts::id::NodeId;
use wattle_contracts::record::ReplicationMode;

use super::{
    DataLocation, DeployedPart, ObservedNode, PartInstance, ReplicaTrouble, StoreStatus,
    VoterCondition,
};

impl<'a> PartInstance<'a> {
    /// The trouble that `node` announces for this store, with its text.
    pub fn trouble(&self, node: NodeId) -> Option<(ReplicaTrouble, &'a str)> {
        let (_, why) = self.failing.iter().find(|(other, _)| other.id == node)?;
        Some((ReplicaTrouble::of(why), why))
    }

    fn condition(&self, node: NodeId) -> VoterCondition {
        self.trouble(node).map_or(VoterCondition::Sound, |(_, why)| VoterCondition::of(why))
    }

    fn has_trouble(&self, node: NodeId, kind: ReplicaTrouble) -> bool {
        self.trouble(node).is_some_and(|(found, _)| found == kind)
    }
}

/// The working voters of a replicated store, and the number of them that it needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Quorum {
    /// The replicas that can serve it.
    pub replicas: Vec<NodeId>,
    /// The nodes of which one is its tiebreaker.
    pub tiebreakers: Vec<NodeId>,
    needed: usize,
}

impl Quorum {
    /// The quorum of `instance` among the nodes for which `is_up` holds; `None` unless it has replicas.
    pub fn of<'a>(
        part: &DeployedPart<'a>,
        instance: &PartInstance<'a>,
        is_up: impl Fn(&ObservedNode<'a>) -> bool,
    ) -> Option<Self> {
        let replication =
            part.spec.replication().filter(|_| instance.data == Some(DataLocation::Replicated))?;
        let up = instance.serving.iter().filter(|node| is_up(node)).map(|node| node.id);
        let replicas: Vec<NodeId> =
            up.filter(|node| instance.condition(*node) != VoterCondition::Down).collect();
        let says = |kind| replicas.iter().filter(|node| instance.has_trouble(**node, kind)).count();
        let count = instance.serving.len();
        let has_tie = replication.tiebreaker.is_some() && count.is_multiple_of(2);
        let counts = has_tie && says(ReplicaTrouble::Degraded) == 0;
        let tiebreakers = part.tiebreakers.iter().filter(|node| counts && is_up(node));
        let tiebreakers: Vec<NodeId> =
            tiebreakers.map(|node| node.id).filter(|node| !replicas.contains(node)).collect();
        let working = replicas.len() + usize::from(!tiebreakers.is_empty());
        let needed = match replication.mode {
            _ if says(ReplicaTrouble::NoQuorum) == replicas.len() => working + 1,
            ReplicationMode::EachSide => 1,
            // After a take-over, nodes that are no longer members still seem to be.
            ReplicationMode::Majority => {
                working.min(StoreStatus::majority(count + usize::from(has_tie)))
            }
        };
        Some(Self { replicas, tiebreakers, needed })
    }

    /// Whether the store serves with only the nodes for which `remains` holds.
    pub fn holds(&self, remains: impl Fn(NodeId) -> bool) -> bool {
        let breaks_tie =
            !self.tiebreakers.is_empty() && self.tiebreakers.iter().all(|node| remains(*node));
        let replicas =
            self.replicas.iter().filter(|node| remains(**node)).take(self.needed).count();
        replicas > 0 && replicas + usize::from(breaks_tie) >= self.needed
    }

    /// Whether it survives the loss of any `count` nodes, as far as the number of its replicas shows.
    pub fn survives(&self, count: usize) -> bool {
        self.replicas.len() >= self.needed + count
    }
}
