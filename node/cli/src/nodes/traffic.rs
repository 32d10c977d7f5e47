//! `wattle node ls --traffic`.

use std::collections::BTreeMap;
use std::time::Duration;

use indicatif::DecimalBytes;
use wattle_contracts::id::NodeId;
use wattle_mesh_core::sites::cost::per_day;
use wattle_mesh_net::TrafficKind;
use wattle_node_api::{NodesReply, TrafficInfo, TrafficReply};

use crate::output::table;

/// The table of the traffic with each peer, the busiest first. Sizes are decimal, as on a phone bill.
pub(super) fn describe(traffic: &TrafficReply, nodes: &NodesReply) -> String {
    if traffic.peers.is_empty() {
        return "no traffic: this node has had no connection to a listed node since it started\n"
            .into();
    }
    let names = nodes.names();
    let uptime = Duration::from_secs(traffic.uptime_seconds);
    let both = |bytes: &TrafficInfo| bytes.sent + bytes.received;
    let total = |kinds: &BTreeMap<String, TrafficInfo>| kinds.values().map(both).sum::<u64>();
    let row = |(id, kinds): (&NodeId, &BTreeMap<String, TrafficInfo>)| {
        let node = nodes.nodes.iter().find(|node| node.id == *id);
        let line = node.map_or("-".into(), super::line);
        let sent = kinds.values().map(|bytes| bytes.sent).sum();
        let [calls, messages, stores, files, records, gossip, overhead] =
            TrafficKind::ALL.map(|kind| size(kinds.get(kind.name()).map_or(0, both)));
        let (peer, sent, received) = (names.short(*id), size(sent), size(total(kinds) - sent));
        let day = per_day(total(kinds), uptime).map_or("-".into(), size);
        [peer, line, day, sent, received, calls, messages, stores, files, records, gossip, overhead]
    };
    let mut peers: Vec<_> = traffic.peers.iter().collect();
    peers.sort_by_key(|(_, kinds)| std::cmp::Reverse(total(kinds)));
    let rows: Vec<_> = peers.into_iter().map(row).collect();
    let header = [
        "PEER", "LINE", "PER DAY", "SENT", "RECEIVED", "CALLS", "MESSAGES", "STORES", "FILES",
        "RECORDS", "GOSSIP", "OVERHEAD",
    ];
    format!(
        "{}{} in the {} since this node started\n",
        table(header, &rows),
        size(traffic.peers.values().map(total).sum()),
        indicatif::HumanDuration(uptime),
    )
}

fn size(bytes: u64) -> String {
    DecimalBytes(bytes).to_string()
}
