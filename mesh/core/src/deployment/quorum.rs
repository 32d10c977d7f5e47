//! The quorum of a replicated store, estimated from the nodes' statements.
//!
//! Only the replicas know the store's members, so each of them announces whether it reaches a majority. A tiebreaker
//! announces nothing, and any node with its labels may be the one. This module estimates the voters, and
//! [`StoreStatus`] decides whether they are enough.

use wattle_contracts::id::NodeId;
use wattle_contracts::record::ReplicationMode;

use super::{
    DataLocation, DeployedPart, ObservedNode, PartInstance, ReplicaTrouble, StoreStatus,
    VoterCondition,
};

impl PartInstance<'_> {
    /// The trouble that `node` announces for this store.
    fn trouble(&self, node: NodeId) -> Option<ReplicaTrouble> {
        let (_, why) = self.failing.iter().find(|(other, _)| other.id == node)?;
        Some(ReplicaTrouble::of(why))
    }

    fn condition(&self, node: NodeId) -> VoterCondition {
        self.trouble(node).map_or(VoterCondition::Sound, ReplicaTrouble::condition)
    }
}

/// The working voters of a replicated store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Quorum {
    /// The replicas that can serve it.
    pub replicas: Vec<NodeId>,
    /// The nodes of which one is its tiebreaker.
    pub tiebreakers: Vec<NodeId>,
    /// The number of all voters; `None` if each replica serves alone.
    voters: Option<usize>,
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
        let troubles = || replicas.iter().map(|node| instance.trouble(*node));
        let lacks_quorum = troubles().all(|trouble| trouble == Some(ReplicaTrouble::NoQuorum));

        let count = instance.serving.len();
        let has_tie = replication.tiebreaker.is_some() && count.is_multiple_of(2);
        let counts = has_tie && !troubles().flatten().any(ReplicaTrouble::is_warning);
        // An offline site has no tiebreaker in the office, not even during a port call.
        let is_near = |node: &ObservedNode<'a>| {
            instance.serving.iter().any(|one| one.is_across_gap == node.is_across_gap)
        };
        let tiebreakers =
            part.tiebreakers.iter().filter(|node| counts && is_up(node) && is_near(node));
        let tiebreakers: Vec<NodeId> =
            tiebreakers.map(|node| node.id).filter(|node| !replicas.contains(node)).collect();

        let working = replicas.len() + usize::from(!tiebreakers.is_empty());
        let voters = match replication.mode {
            // The replicas know better: at least half of the voters are missing.
            _ if lacks_quorum => Some(2 * working),
            ReplicationMode::EachSide => None,
            // After a take-over, former members still seem to be voters. The store serves, so fewer than half are missing.
            ReplicationMode::Majority => Some((count + usize::from(has_tie)).min(2 * working - 1)),
        };
        Some(Self { replicas, tiebreakers, voters })
    }

    /// Whether the store serves with only the nodes for which `remains` holds.
    pub fn holds(&self, remains: impl Fn(NodeId) -> bool) -> bool {
        // Any candidate may be the tiebreaker, so the first stands for it only if all remain.
        let breaks_tie = self.tiebreakers.iter().all(|node| remains(*node));
        let tiebreaker = self.tiebreakers.first().filter(|_| breaks_tie);
        let mut replicas = self.replicas.iter().filter(|node| remains(**node)).peekable();
        replicas.peek().is_some() && self.serves_with(replicas.chain(tiebreaker).copied())
    }

    /// Whether it survives the loss of any `count` nodes, as far as the number of its replicas shows.
    pub fn survives(&self, count: usize) -> bool {
        self.serves_with(self.replicas.iter().skip(count).copied())
    }

    fn serves_with(&self, mut working: impl Iterator<Item = NodeId>) -> bool {
        match self.voters {
            Some(total) => StoreStatus::estimated(working, total).serves(),
            None => working.next().is_some(),
        }
    }
}
