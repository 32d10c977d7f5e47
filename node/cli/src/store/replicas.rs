//! The replicas of a store as text.

use serde::Serialize;
use wattle_node_api::{Names, NodeInfo, NodesReply, ReplicaInfo, ReplicaRole, ReplicaSet};

/// Maximum number of replicas that a summary names, and that a row lists in JSON.
const MAX_LISTED: usize = 8;

/// The part of a row of `wattle store ls` that only a replica has.
#[derive(Debug, Serialize)]
pub(super) struct ReplicaRow {
    role: ReplicaRole,
    lag: Option<u64>,
    /// The whole store, with its first members.
    replication: ReplicaSet,
    #[serde(skip)]
    pub(super) text: String,
}

impl ReplicaRow {
    pub(super) fn new(set: &ReplicaSet, member: &ReplicaInfo) -> Self {
        let members = set.members.iter().take(MAX_LISTED).cloned().collect();
        let text = [state(member)].into_iter().chain(outage(set)).collect::<Vec<_>>().join(", ");
        Self {
            role: member.role.clone(),
            lag: member.lag,
            replication: ReplicaSet { mode: set.mode.clone(), members, kept: Vec::new(), ..*set },
            text,
        }
    }

    pub(super) fn role(&self) -> ReplicaRole {
        self.role.clone()
    }
}

/// `till-1: leader; till-2: follower, 3 behind`.
pub(crate) fn summary(set: &ReplicaSet, names: &Names) -> String {
    let named = |one: &ReplicaInfo| format!("{}: {}", names.short(one.node), state(one));
    let mut all: Vec<String> = set.members.iter().take(MAX_LISTED).map(named).collect();
    all.extend(
        set.members
            .len()
            .checked_sub(MAX_LISTED)
            .filter(|more| *more > 0)
            .map(|more| format!("and {more} more")),
    );
    all.extend(outage(set));
    all.join("; ")
}

/// The node that answers for the store: its leader or, in each-side mode, a replica. Prefers the connected node.
pub(crate) fn serving_replica<'n>(set: &ReplicaSet, nodes: &'n NodesReply) -> Option<&'n NodeInfo> {
    let serves = |one: &&ReplicaInfo| {
        Some(one.node) == set.leader || (one.reachable && one.role == ReplicaRole::Replica)
    };
    let serving = set.members.iter().filter(serves);
    let serving = serving
        .filter_map(|one| Some((nodes.nodes.iter().find(|node| node.id == one.node)?, one.lag)));
    serving.min_by_key(|(node, lag)| (!node.is_self, lag.unwrap_or(u64::MAX))).map(|(node, _)| node)
}

fn outage(set: &ReplicaSet) -> Option<String> {
    (!set.quorum).then(|| if set.has_contact() { "no quorum" } else { "no contact" }.into())
}

fn state(member: &ReplicaInfo) -> String {
    let lag = member.lag.filter(|lag| *lag > 0).map(|lag| format!(", {lag} behind"));
    let away = if member.reachable { "" } else { ", can't be reached" };
    format!("{}{}{away}", member.role, lag.unwrap_or_default())
}
