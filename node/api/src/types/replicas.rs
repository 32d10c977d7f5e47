//! The replicas of a store, and take-overs.

use serde::{Deserialize, Serialize};
use wattle_contracts::id::NodeId;
use wattle_contracts::record::ReplicationMode;

use crate::ReplicaRole;

/// The replicas of one store at one site, as they report themselves.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaSet {
    /// The behaviour during a partition.
    pub mode: ReplicationMode,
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
}

impl ReplicaSet {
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
    /// The generation, term and index of the end of its log, if it has all the data and so can take over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log: Option<(u64, u64, u64)>,
    /// A problem that it reports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// The name of the question that makes a replica the only one of its store. Its argument is the store's site, and
/// its answer an [`AssignStatus`](crate::AssignStatus).
pub const TAKE_OVER_QUESTION: &str = "take-over-store";
