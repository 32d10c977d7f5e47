//! The data of a replica that has made way for another copy, and the decision that it is no longer needed.
//!
//! A replica never deletes its data for a copy that it does not have yet. It sets the data aside, and the driver deletes
//! it once a complete copy is known to have all its writes. Otherwise it is a fork, and stays until an operator decides.

use serde::{Deserialize, Serialize};
use wattle_contracts::consensus::{Lineage, Position, ReplicaState, ReplicaStatus};
use wattle_contracts::id::NodeId;

use super::Timeline;

/// The maximum number of take-overs that are retraced.
const MAX_ANCESTORS: usize = 64;

/// The place of data in the histories of its store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Aside {
    /// Its lineage; `None` if it never was a replica's.
    pub lineage: Option<Lineage>,
    /// The Raft id of that replica.
    pub replica: u64,
    /// The last entry that it includes.
    pub last: Position,
    /// The entry of its last write, or a later one.
    pub newest_write: Position,
    /// The lineage that has fenced it.
    pub successor: Option<Lineage>,
    /// Whether the store has turned out to lack that entry, whatever the lineages say.
    pub is_refuted: bool,
    /// Whether it is complete, and has no known damage.
    pub is_whole: bool,
}

impl Aside {
    /// Whether this is the data that `again` describes. A crash makes a replica repeat the work.
    pub fn covers(&self, again: &Self) -> bool {
        self.lineage.is_some()
            && (self.lineage, self.replica, self.last) == (again.lineage, again.replica, again.last)
            && self.is_whole >= again.is_whole
    }

    /// Whether `current` has all acknowledged writes of this data. `known` are any other lineages of the store.
    pub fn is_part_of(&self, current: Lineage, known: &[Lineage]) -> bool {
        let Some(own) = self.lineage.filter(|_| !self.is_refuted) else { return false };
        let mut lineage = current;
        for _ in 0..MAX_ANCESTORS {
            if lineage.id == own.id {
                return true;
            }
            // A write is acknowledged in its own term, so every log that ends at or after its position has it.
            let Some((parent, _)) = lineage.parent.filter(|(_, last)| self.newest_write <= *last)
            else {
                return false;
            };
            let mut all = known.iter().chain(&self.successor).chain([&own]);
            let Some(next) = all.find(|other| other.id == parent) else { return false };
            lineage = *next;
        }
        false
    }

    /// Whether it is a history with writes that the greatest of the `known` lineages may lack.
    pub fn is_fork(&self, known: &[Lineage]) -> bool {
        let all = known.iter().chain(&self.successor).chain(&self.lineage).copied();
        let current = Lineage::greatest(all);
        self.lineage.is_some() && current.is_some_and(|current| !self.is_part_of(current, known))
    }

    /// Whether the `timeline` of the store's leader lacks its last write. It is the last check before a deletion.
    pub fn is_refuted_by(&self, timeline: &Timeline) -> bool {
        timeline.contradicts(self.newest_write)
    }

    /// Whether the data can be deleted, because the replica on its own node has all of it again.
    pub fn is_replaced_by(&self, own: &ReplicaStatus, known: &[Lineage]) -> bool {
        let works = matches!(own.state, ReplicaState::Leader | ReplicaState::Follower);
        // A copy may end before the point that this data had reached. The log brings the rest.
        let has_caught_up = own.last >= self.newest_write && own.leader.is_some();
        works
            && own.has_data
            && own.problem.is_none()
            && has_caught_up
            && self.is_part_of(own.lineage, known)
    }

    /// Whether the data on `node` can be deleted, because the store has its `replicas` without that node.
    pub fn is_replaced_elsewhere(
        &self,
        node: NodeId,
        leader: &ReplicaStatus,
        replicas: usize,
        known: &[Lineage],
    ) -> bool {
        let copies = leader
            .members
            .iter()
            .filter(|one| one.member.is_voter && !one.member.is_tiebreaker && one.lag == Some(0));
        leader.members.iter().all(|one| one.member.node != node)
            && copies.count() >= replicas
            && self.is_replaced_by(leader, known)
    }
}
