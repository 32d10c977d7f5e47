//! The replicas of a store, and take-overs.

use serde::{Deserialize, Serialize};
use wattle_contracts::id::NodeId;
use wattle_mesh_core::deployment::StoreStatus;

use crate::{KeptCopyInfo, ReplicaRole, StoreMode};

/// The replicas of one store at one site, as they report themselves.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaSet {
    /// The behaviour during a partition.
    pub mode: StoreMode,
    /// The number of replicas that it should have, without a tiebreaker: as declared, or the eligible nodes for `"all"`.
    pub declared: u32,
    /// The node that serves it. An each-side store has none.
    pub leader: Option<NodeId>,
    /// Whether it serves: it has a leader that reaches a majority, or in each-side mode, a replica that is in sync.
    pub quorum: bool,
    /// Whether it serves with all the replicas for which nodes exist, and with no others. Some may be unreachable.
    pub settled: bool,
    /// Whether it is settled, and all its replicas work.
    pub complete: bool,
    /// The number of take-overs that it has had.
    pub generation: u64,
    /// The replicas.
    pub members: Vec<ReplicaInfo>,
    /// While it has forks: the time of the leader's last write, in milliseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_write: Option<u64>,
    /// While it has forks or no quorum: the reachable copies with which it could continue.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept: Vec<KeptCopyInfo>,
}

impl ReplicaSet {
    /// Whether more than half of the voters respond and work.
    pub fn has_majority(&self) -> bool {
        let voters = self.members.iter().filter(|one| one.voter);
        StoreStatus::of_working(voters.map(|one| (one.node, one.reachable && one.role.works())))
            .serves()
    }

    /// The epoch of its leader.
    pub fn serving_epoch(&self) -> Option<u64> {
        let leader = self.members.iter().find(|one| Some(one.node) == self.leader)?;
        leader.log.map(|(epoch, ..)| epoch)
    }

    /// Whether a reachable replica has all the data, and so can take over.
    pub fn has_whole_replica(&self) -> bool {
        self.members.iter().any(|one| one.log.is_some())
    }

    /// Whether no reachable node has a replica's data, not even damaged or set aside.
    pub fn is_lost(&self) -> bool {
        !self.has_whole_replica()
            && self.kept.is_empty()
            && self.members.iter().all(|one| !one.reachable || one.role == ReplicaRole::Learner)
    }

    /// Whether any replica that could serve has responded. Otherwise the store may be serving beyond a broken line.
    pub fn has_contact(&self) -> bool {
        self.members.iter().any(|one| one.reachable && one.role != ReplicaRole::Tiebreaker)
    }
}

/// One replica of a store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaInfo {
    /// Its node.
    pub node: NodeId,
    /// Its role.
    pub role: ReplicaRole,
    /// Whether it counts for the quorum.
    pub voter: bool,
    /// Whether its node has responded.
    pub reachable: bool,
    /// The number of changes that it lacks, if that is known.
    pub lag: Option<u64>,
    /// The epoch, term and index of the end of its log, if it has all the data and so can take over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log: Option<(u64, u64, u64)>,
    /// A problem that it reports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// The name of the question that makes a replica the only one of its store. Its argument is the store's site, and
/// its answer a [`ContinueStatus`](crate::ContinueStatus).
pub const TAKE_OVER_QUESTION: &str = "take-over-store";
