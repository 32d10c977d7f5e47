//! This node's replicas of stores, as metrics.

use wattle_contracts::consensus::ReplicaState;
use wattle_contracts::id::NodeId;
use wattle_contracts::merge::MergeState;
use wattle_contracts::record::StoreInstance;
use wattle_mesh_core::roster::ClosedSites;
use wattle_node_stores::ProviderAccess as _;

use super::{Family, gauge};
use crate::providers::ProviderHost;

/// The state of one replica.
pub(super) struct ReplicaSample {
    instance: StoreInstance,
    is_leader: bool,
    has_quorum: bool,
    /// The other replicas whose lag it knows.
    lags: Vec<(NodeId, u64)>,
}

/// The replicas of this node, except those of `closed` sites: their stores have no quorum, and need none.
pub(super) fn samples(providers: &ProviderHost, closed: &ClosedSites) -> Vec<ReplicaSample> {
    let majority = providers.replicas().statuses().into_iter().map(|one| {
        let lags = one.status.members.iter().filter_map(|of| Some((of.member.node, of.lag?)));
        ReplicaSample {
            is_leader: one.status.state == ReplicaState::Leader,
            has_quorum: providers.has_quorum(&one.instance, &one.status),
            lags: lags.collect(),
            instance: one.instance,
        }
    });
    let each_side = providers.each_side().statuses().into_iter().map(|(instance, status)| {
        let lags = status.peers.iter().filter_map(|peer| Some((peer.node, peer.lag?))).collect();
        ReplicaSample {
            instance,
            is_leader: false,
            has_quorum: status.state == MergeState::Serving,
            lags,
        }
    });
    majority.chain(each_side).filter(|one| !closed.owns(&one.instance)).collect()
}

pub(super) fn families(replicas: &[ReplicaSample]) -> [Family; 3] {
    let families = [
        gauge("store_leader", "1 if this node's replica leads its store"),
        gauge(
            "store_quorum",
            "1 if this node's replica works, and reaches a majority or needs none",
        ),
        gauge("store_replica_lag", "Changes that the replica on a node lacks"),
    ];
    replicas.iter().fold(families, |[leader, quorum, lag], one| {
        let site = one.instance.site.as_ref().map(|site| site.value.clone()).unwrap_or_default();
        let labels = vec![("store", one.instance.store.to_string()), ("site", site)];
        let lag = one.lags.iter().fold(lag, |family, (node, count)| {
            family.with([labels.clone(), vec![("node", node.to_string())]].concat(), *count)
        });
        [
            leader.with(labels.clone(), one.is_leader.into()),
            quorum.with(labels, one.has_quorum.into()),
            lag,
        ]
    })
}
