//! Notices the nodes of this cell that are behind a slow link, and so belong in another cell.
//!
//! A busy machine or a queue delays some packets, but distance delays all of them. So a link is slow only if no round
//! trip was short for a long time.
//!
//! Bounds: one entry for each connected node of this cell.

use std::collections::BTreeMap;
use std::time::Duration;

use wattle_contracts::id::NodeId;

use crate::time::Time;

/// The round trip from which on a link is slow. One that is slow stays so down to half of it.
pub const SLOW_ROUND_TRIP: Duration = Duration::from_millis(100);

/// Interval at which a driver passes the round trips to [`SlowLinks::handle`].
pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// Number of consecutive long round trips that make a link slow.
const SAMPLES: u32 = 30;

/// Time for which one short round trip proves that a node is near.
const PROOF_LIFETIME: Duration = Duration::from_secs(10 * 60);

/// The advice for a cell that has a slow link.
pub const REMEDY: &str = "give each site a cell of its own, so that gossip stays off that link: \
    on each node of the site, run `wattle up -d --label cell=NAME` with its other labels";

/// The round trips to the nodes of this cell.
#[derive(Debug, Default)]
pub struct SlowLinks {
    links: BTreeMap<NodeId, Samples>,
}

#[derive(Debug, Default, Clone, Copy)]
struct Samples {
    last_short: Option<Time>,
    long_in_a_row: u32,
    is_slow: bool,
}

impl SlowLinks {
    /// Handles the round trips to all connected nodes of this cell. Returns whether the slow ones have changed.
    pub fn handle(
        &mut self,
        now: Time,
        round_trips: impl IntoIterator<Item = (NodeId, Duration)>,
    ) -> bool {
        let before: Vec<NodeId> = self.slow().collect();
        let sample = |(node, round_trip)| {
            let known = self.links.get(&node).copied().unwrap_or_default();
            (node, known.with(now, round_trip))
        };
        self.links = round_trips.into_iter().map(sample).collect();
        !self.slow().eq(before)
    }

    /// The nodes that are behind a slow link.
    pub fn slow(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.links.iter().filter(|(_, samples)| samples.is_slow).map(|(node, _)| *node)
    }

    /// Whether `node` is behind a slow link.
    pub fn is_slow(&self, node: NodeId) -> bool {
        self.links.get(&node).is_some_and(|samples| samples.is_slow)
    }
}

impl Samples {
    fn with(self, now: Time, round_trip: Duration) -> Self {
        if round_trip < if self.is_slow { SLOW_ROUND_TRIP / 2 } else { SLOW_ROUND_TRIP } {
            return Self { last_short: Some(now), ..Self::default() };
        }
        let long_in_a_row = self.long_in_a_row.saturating_add(1);
        let is_near = self.last_short.is_some_and(|at| now.since(at) < PROOF_LIFETIME);
        Self { long_in_a_row, is_slow: long_in_a_row >= SAMPLES && !is_near, ..self }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NODE: NodeId = NodeId::from_bytes([1; 32]);

    /// The seconds at which the verdict changes, with one round trip for each second.
    fn changes(millis: impl IntoIterator<Item = u64>) -> Vec<u64> {
        let mut links = SlowLinks::default();
        let mut changes = |(second, millis): &(u64, u64)| {
            let now = Time::since_start(Duration::from_secs(*second));
            links.handle(now, [(NODE, Duration::from_millis(*millis))])
        };
        (1..).zip(millis).filter(|sample| changes(sample)).map(|(second, _)| second).collect()
    }

    #[test]
    fn a_distant_node_is_slow_after_half_a_minute_and_until_it_is_clearly_near() {
        assert_eq!(changes([[600; 40], [70; 40], [20; 40]].concat()), [30, 81]);
    }

    #[test]
    fn a_node_that_was_near_is_slow_only_after_ten_minutes() {
        assert_eq!(changes([1].into_iter().chain([600; 700])), [601]);
    }

    proptest! {
        #[test]
        fn a_busy_node_that_sometimes_responds_quickly_is_never_slow(
            stalls in prop::collection::vec((100u64..20_000, 0usize..500), 1..8),
        ) {
            let stall = |(millis, seconds)| [1].into_iter().chain(std::iter::repeat_n(millis, seconds));
            prop_assert!(changes(stalls.into_iter().flat_map(stall)).is_empty());
        }
    }
}
