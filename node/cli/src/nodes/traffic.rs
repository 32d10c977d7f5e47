//! `wattle nodes --traffic`.

use std::collections::BTreeMap;
use std::time::Duration;

use indicatif::DecimalBytes;
use wattle_contracts::id::NodeId;
use wattle_mesh_net::TrafficKind;
use wattle_node_api::{NodesReply, TrafficInfo, TrafficReply};

use crate::output::table;

const DAY_SECONDS: u128 = 86_400;

/// The table of the traffic with each peer, the busiest first. Sizes are decimal, as on a phone bill.
pub(super) fn describe(traffic: &TrafficReply, nodes: &NodesReply) -> String {
    if traffic.peers.is_empty() {
        return "this node has not been connected to any of them since it started\n".into();
    }
    let names = nodes.names();
    let both = |bytes: &TrafficInfo| bytes.sent + bytes.received;
    let total = |kinds: &BTreeMap<String, TrafficInfo>| kinds.values().map(both).sum::<u64>();
    let row = |(id, kinds): (&NodeId, &BTreeMap<String, TrafficInfo>)| {
        let node = nodes.nodes.iter().find(|node| node.id == *id);
        let line = node.map_or("-".into(), super::line);
        let sent = kinds.values().map(|bytes| bytes.sent).sum();
        let [calls, messages, stores, files, records, gossip, overhead] =
            TrafficKind::ALL.map(|kind| size(kinds.get(kind.name()).map_or(0, both)));
        let (peer, sent, received) = (names.short(*id), size(sent), size(total(kinds) - sent));
        [peer, line, sent, received, calls, messages, stores, files, records, gossip, overhead]
    };
    let mut peers: Vec<_> = traffic.peers.iter().collect();
    peers.sort_by_key(|(_, kinds)| std::cmp::Reverse(total(kinds)));
    let rows: Vec<_> = peers.into_iter().map(row).collect();
    let header = [
        "PEER", "LINE", "SENT", "RECEIVED", "CALLS", "MESSAGES", "STORES", "FILES", "RECORDS",
        "GOSSIP", "OVERHEAD",
    ];
    let all: u64 = traffic.peers.values().map(total).sum();
    let per_day = u128::from(all) * DAY_SECONDS / u128::from(traffic.uptime_seconds.max(1));
    format!(
        "{}{} in the {} since this node started; at that rate, {} a day\n",
        table(header, &rows),
        size(all),
        indicatif::HumanDuration(Duration::from_secs(traffic.uptime_seconds)),
        size(u64::try_from(per_day).unwrap_or(u64::MAX))
    )
}

fn size(bytes: u64) -> String {
    DecimalBytes(bytes).to_string()
}
