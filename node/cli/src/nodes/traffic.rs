//! `wattle node ls --traffic`.

use std::collections::BTreeMap;
use std::time::Duration;

use indicatif::DecimalBytes;
use wattle_contracts::id::NodeId;
use wattle_mesh_net::TrafficKind;
use wattle_node_api::{NodesReply, TrafficInfo, TrafficReply};

use crate::output::table;

const DAY_SECONDS: u128 = 86_400;

/// Uptime from which a rate per day is shown. Before that, the handshakes of the start dominate it.
const REPRESENTATIVE_SECONDS: u64 = 3_600;

/// The table of the traffic with each peer, the busiest first. Sizes are decimal, as on a phone bill.
pub(super) fn describe(traffic: &TrafficReply, nodes: &NodesReply) -> String {
    if traffic.peers.is_empty() {
        return "no traffic: this node has had no connection to a listed node since it started\n"
            .into();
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
        let day = per_day(total(kinds), traffic.uptime_seconds).map_or("-".into(), size);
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
        indicatif::HumanDuration(Duration::from_secs(traffic.uptime_seconds)),
    )
}

/// The average of `bytes` per day, once the node has run long enough.
fn per_day(bytes: u64, uptime_seconds: u64) -> Option<u64> {
    let seconds = Some(uptime_seconds).filter(|seconds| *seconds >= REPRESENTATIVE_SECONDS)?;
    u64::try_from(u128::from(bytes) * DAY_SECONDS / u128::from(seconds)).ok()
}

fn size(bytes: u64) -> String {
    DecimalBytes(bytes).to_string()
}

#[cfg(test)]
mod tests {
    use super::per_day;

    #[test]
    fn a_rate_per_day_is_shown_only_after_an_hour() {
        assert_eq!(per_day(30_000, 0), None);
        assert_eq!(per_day(30_000, 3_599), None);
        assert_eq!(per_day(50_000, 3_600), Some(1_200_000));
    }
}
