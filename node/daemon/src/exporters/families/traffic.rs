//! The metrics of the traffic with each peer.

use std::collections::BTreeMap;

use wattle_contracts::id::NodeId;
use wattle_mesh_net::{Traffic, TrafficKind};

use super::{Family, counter};

pub(super) fn families(peers: &BTreeMap<NodeId, Traffic>) -> [Family; 2] {
    let families = [
        counter("peer_bytes_sent", "Bytes sent to a peer, by kind of traffic"),
        counter("peer_bytes_received", "Bytes received from a peer, by kind of traffic"),
    ];
    let families = families.map(|family| Family { is_summed: true, ..family });
    let samples = peers.iter().flat_map(|peer| TrafficKind::ALL.map(|kind| (peer, kind)));
    samples.fold(families, |[sent, received], ((peer, traffic), kind)| {
        let labels = || vec![("peer", peer.to_string()), ("kind", kind.name().to_owned())];
        let bytes = traffic.of(kind);
        [sent.with(labels(), bytes.sent), received.with(labels(), bytes.received)]
    })
}
