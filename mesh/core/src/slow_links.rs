//! Notices the nodes of this cell that are behind a slow link, and so belong in another cell.
//!
//! A busy machine or a queue delays some packets, but distance delays all of them. So a link is *long* only if no round
//! trip was short for a long time. It is *thin* if files move slowly although they keep a queue on it.
//!
//! Bounds: one entry for each connected node of this cell.

use std::collections::BTreeMap;
use std::time::Duration;

use wattle_contracts::id::NodeId;

use crate::time::Time;

/// The round trip from which on a link is slow. One that is slow stays so down to half of it.
const SLOW_ROUND_TRIP: Duration = Duration::from_millis(100);

/// Interval at which a driver passes samples to [`SlowLinks::handle`].
pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// The bytes of files in one interval that prove a link to be wide: 1 Mbit/s.
const FAST_BYTES: u64 = 125_000;

/// Number of consecutive bad samples that make a link slow.
const SAMPLES: u32 = 30;

/// Time for which one short round trip proves that a node is near.
const PROOF_LIFETIME: Duration = Duration::from_secs(10 * 60);

/// The meaning of "slow", for operators.
pub const SYMPTOM: &str =
    "its round trip stays above 100 ms, or files cross it at less than 1 Mbit/s";

/// The advice for a cell that has a slow link.
pub const REMEDY: &str = "give each site its own label `cell`, so that gossip stays off that link: \
    on each node of the site, run `wattle node leave`, and then `wattle up -d --label cell=NAME` with its other labels";

/// The links to the nodes of this cell.
#[derive(Debug, Default)]
pub struct SlowLinks {
    links: BTreeMap<NodeId, Link>,
}

/// The measurements of one link at one moment.
#[derive(Debug, Clone, Copy)]
pub struct Sample {
    /// The shortest recent round trip.
    pub round_trip: Duration,
    /// The current round trip, with the time in queues.
    pub loaded_round_trip: Duration,
    /// The bytes of files that have crossed the connection so far.
    pub file_bytes: u64,
}

#[derive(Debug, Default, Clone, Copy)]
struct Link {
    last_short: Option<Time>,
    long_in_a_row: u32,
    is_long: bool,
    file_bytes: u64,
    /// The number of samples in which files have moved slowly, since the queue was last empty.
    crawled: u32,
    is_thin: bool,
}

impl SlowLinks {
    /// Handles the samples of all connected nodes of this cell. Returns whether the slow ones have changed.
    pub fn handle(
        &mut self,
        now: Time,
        samples: impl IntoIterator<Item = (NodeId, Sample)>,
    ) -> bool {
        let before: Vec<NodeId> = self.slow().collect();
        let update = |(node, sample): (NodeId, Sample)| {
            let mut link = self.links.get(&node).copied().unwrap_or_default();
            link.measure_distance(now, sample.round_trip);
            link.measure_rate(sample);
            (node, link)
        };
        self.links = samples.into_iter().map(update).collect();
        !self.slow().eq(before)
    }

    /// The nodes that are behind a slow link.
    pub fn slow(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.links.keys().copied().filter(|node| self.is_slow(*node))
    }

    /// Whether `node` is behind a slow link.
    pub fn is_slow(&self, node: NodeId) -> bool {
        self.links.get(&node).is_some_and(|link| link.is_long || link.is_thin)
    }
}

impl Link {
    fn measure_distance(&mut self, now: Time, round_trip: Duration) {
        if round_trip < if self.is_long { SLOW_ROUND_TRIP / 2 } else { SLOW_ROUND_TRIP } {
            (self.last_short, self.long_in_a_row) = (Some(now), 0);
        } else {
            self.long_in_a_row = self.long_in_a_row.saturating_add(1);
        }
        let is_near = self.last_short.is_some_and(|at| now.since(at) < PROOF_LIFETIME);
        self.is_long = self.long_in_a_row >= SAMPLES && !is_near;
    }

    fn measure_rate(&mut self, sample: Sample) {
        let before = std::mem::replace(&mut self.file_bytes, sample.file_bytes);
        let moved = sample.file_bytes.saturating_sub(before);
        if moved >= FAST_BYTES {
            (self.crawled, self.is_thin) = (0, false);
        } else if sample.loaded_round_trip < SLOW_ROUND_TRIP {
            self.crawled = 0;
        } else if moved > 0 {
            self.crawled = self.crawled.saturating_add(1);
            self.is_thin |= self.crawled >= SAMPLES;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NODE: NodeId = NodeId::from_bytes([1; 32]);

    /// The seconds at which the verdict changes. Each second has the shortest and the current round trip in
    /// milliseconds, and the bytes of files.
    fn changes_with_files(seconds: impl IntoIterator<Item = (u64, u64, u64)>) -> Vec<u64> {
        let (mut links, mut file_bytes) = (SlowLinks::default(), 0);
        let mut changes = |&(second, (shortest, current, bytes)): &(u64, (u64, u64, u64))| {
            file_bytes += bytes;
            let [round_trip, loaded_round_trip] = [shortest, current].map(Duration::from_millis);
            let now = Time::since_start(Duration::from_secs(second));
            links.handle(now, [(NODE, Sample { round_trip, loaded_round_trip, file_bytes })])
        };
        (1..).zip(seconds).filter(|sample| changes(sample)).map(|(second, _)| second).collect()
    }

    fn changes(millis: impl IntoIterator<Item = u64>) -> Vec<u64> {
        changes_with_files(millis.into_iter().map(|millis| (millis, millis, 0)))
    }

    #[test]
    fn a_near_node_is_slow_from_a_long_slow_transfer_until_a_fast_one() {
        let (crawling, idle, fast) = ((5, 300, 8_000), (5, 5, 0), (5, 300, 1_000_000));
        assert_eq!(changes_with_files([[crawling; 40], [idle; 40], [fast; 40]].concat()), [30, 81]);
        let slow_sender = [(5, 5, 8_000); 100];
        assert!(changes_with_files(slow_sender).is_empty());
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
