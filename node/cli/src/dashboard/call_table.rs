//! Call counters and rates, merged from reports that nodes made at different times.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use tokio::time::Instant;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_node_api::{CallStatsView, PeerCallCount};

use super::source::CallReport;

/// Minimum interval between two reports from which a rate is computed.
const SHORTEST_INTERVAL: Duration = Duration::from_millis(500);

/// The calls between nodes, and of components.
#[derive(Default)]
pub(super) struct CallTable {
    components: BTreeMap<ComponentId, BTreeMap<NodeId, CallStatsView>>,
    peers: BTreeMap<NodeId, BTreeMap<NodeId, Traffic>>,
}

/// Calls from one node to another.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(super) struct Traffic {
    total: u64,
    #[serde(skip_serializing_if = "is_zero")]
    failed: u64,
    /// Calls per second between the last two reports. It is rounded to two significant digits, so that small changes
    /// cause no update.
    #[serde(skip_serializing_if = "is_zero")]
    rate: u64,
    #[serde(skip)]
    at: Instant,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl CallTable {
    /// Merges a report. A node that did not respond keeps its previous counters, without a rate.
    pub(super) fn update(&mut self, now: Instant, report: CallReport) {
        self.components = report.components;
        for traffic in self.peers.values_mut().flat_map(BTreeMap::values_mut) {
            if now.duration_since(traffic.at) >= SHORTEST_INTERVAL {
                traffic.rate = 0;
            }
        }
        for (from, calls) in report.peers {
            let known = self.peers.entry(from).or_default();
            for calls in calls {
                let next = Traffic::after(known.get(&calls.to), now, calls.count);
                known.insert(calls.to, next);
            }
        }
    }

    /// Drops the nodes that are no longer known.
    pub(super) fn retain(&mut self, is_known: impl Fn(&NodeId) -> bool) {
        self.peers.retain(|from, others| {
            others.retain(|to, _| is_known(to));
            is_known(from)
        });
    }

    /// The call counters of a component on each node that has reported them.
    pub(super) fn of(&self, component: &ComponentId) -> Option<&BTreeMap<NodeId, CallStatsView>> {
        self.components.get(component)
    }

    /// The calls from each node to others.
    pub(super) fn between(&self) -> &BTreeMap<NodeId, BTreeMap<NodeId, Traffic>> {
        &self.peers
    }
}

impl Traffic {
    fn after(last: Option<&Self>, now: Instant, count: PeerCallCount) -> Self {
        let PeerCallCount { calls: total, failures: failed } = count;
        let rate = match last {
            // A node's counters start from zero after a restart.
            Some(last) if total >= last.total => {
                let millis = now.duration_since(last.at).max(SHORTEST_INTERVAL).as_millis();
                let calls = u128::from(total - last.total) * 1000;
                round(u64::try_from(calls.div_ceil(millis)).unwrap_or(u64::MAX))
            }
            _ => 0,
        };
        Self { total, failed, rate, at: now }
    }
}

/// Rounds to two significant digits.
fn round(number: u64) -> u64 {
    let mut unit = 1;
    while number / unit >= 100 {
        unit *= 10;
    }
    number / unit * unit
}

#[cfg(test)]
mod tests {
    use wattle_node_api::PeerCalls;

    use super::*;

    #[test]
    fn a_rate_is_computed_between_two_reports_and_ends_with_them() {
        let [from, to] = [1, 2].map(|byte| NodeId::from_bytes([byte; 32]));
        let (mut table, start) = (CallTable::default(), Instant::now());
        let mut report = |seconds, calls: Option<u64>| {
            let count = |calls| vec![PeerCalls { to, count: PeerCallCount { calls, failures: 0 } }];
            let peers = calls.map(|calls| (from, count(calls))).into_iter().collect();
            let report = CallReport { peers, ..CallReport::default() };
            table.update(start + Duration::from_secs(seconds), report);
            let traffic = &table.between()[&from][&to];
            (traffic.total, traffic.rate)
        };
        assert_eq!(report(0, Some(1000)), (1000, 0));
        assert_eq!(report(2, Some(3468)), (3468, 1200));
        assert_eq!(report(4, Some(3469)), (3469, 1));
        // Restarted, then unreachable.
        assert_eq!(report(6, Some(7)), (7, 0));
        assert_eq!(report(8, Some(27)), (27, 10));
        assert_eq!(report(10, None), (27, 0));
        table.retain(|node| *node == from);
        assert!(table.between()[&from].is_empty());
    }
}
