//! Detects two nodes with one key, as after a disk image or a data folder was copied, and
//! distinguishes them from one node that moved or restarted.
//!
//! Gossip distinguishes the starts of a node, and counts the heartbeats of each. After a restart,
//! on any machine, the earlier start has no new heartbeats: old ones can only arrive for as long as
//! gossip takes to reach everybody. If the heartbeats of two starts keep advancing side by side,
//! two nodes are running.
//!
//! A member could forge heartbeats, so the only consequence is a warning to the operators.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wattle_contracts::id::NodeId;

use crate::time::Time;

/// The advice for the operators of both nodes.
pub const REMEDY: &str = "stop the copy and let it join as a node of its own, with a new data \
    folder: wattle up --data NEW-FOLDER --invite TOKEN (create the token with wattle invite on the \
    machine that has the mesh's key); see: wattle help cloned-machine. If nobody made a copy, the \
    key was stolen: stop the original node and run wattle node rotate-key there, which shuts the \
    other one out; see: wattle help stolen-key";

/// Number of heartbeats that must arrive one by one, alongside those of another start, before a
/// start counts as running.
const MIN_HEARTBEATS: u32 = 10;

/// Number of gossip rounds that those heartbeats must span: more than it takes to reach everybody.
const MIN_ROUNDS: u32 = 20;

/// Number of rounds without a heartbeat after which a start has ended. Each of two copies hears
/// nothing during the turn of the other.
const MAX_SILENT_ROUNDS: u32 = 40;

/// Number of rounds for which one new heartbeat of a second start raises a doubt. It spans the turns of
/// two nodes that displace each other's connections, since each must gossip during the turn of the other.
const DOUBT_ROUNDS: u32 = 60;

/// Gossip's heartbeat count for one start of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Heartbeat {
    /// The node.
    pub node: NodeId,
    /// Its start; a later start has a higher number.
    pub start: u64,
    /// The number of heartbeats since that start.
    pub count: u64,
}

/// Finds the keys that two nodes use at once.
#[derive(Debug)]
pub struct DuplicateDetector {
    round: Duration,
    starts: BTreeMap<(NodeId, u64), Start>,
    found: BTreeSet<NodeId>,
}

/// The heartbeats of one start that arrived while there was another start.
#[derive(Debug, Clone, Copy)]
struct Start {
    count: u64,
    arrived: u32,
    first: Time,
    last: Time,
}

impl Start {
    fn new(now: Time, count: u64) -> Self {
        Self { count, arrived: 0, first: now, last: now }
    }

    fn take(&mut self, now: Time, count: u64, silence: Duration) {
        if count <= self.count {
            return;
        }
        if now.since(self.last) > silence || self.arrived == 0 {
            *self = Self::new(now, count);
        }
        (self.count, self.last) = (count, now);
        self.arrived = self.arrived.saturating_add(1);
    }
}

impl DuplicateDetector {
    /// A detector for nodes that gossip once in every `round`.
    pub fn new(round: Duration) -> Self {
        Self { round, starts: BTreeMap::new(), found: BTreeSet::new() }
    }

    /// Handles gossip's current heartbeat counts. Nodes with a single start may be left out.
    /// Returns the nodes whose key is used twice, if that set has changed.
    pub fn observe(
        &mut self,
        now: Time,
        heartbeats: impl IntoIterator<Item = Heartbeat>,
    ) -> Option<&BTreeSet<NodeId>> {
        let silence = self.round * MAX_SILENT_ROUNDS;
        let mut before = std::mem::take(&mut self.starts);
        let mut restarted = BTreeSet::new();
        for Heartbeat { node, start, count } in heartbeats {
            let known = before.remove(&(node, start));
            if known.is_none() {
                restarted.insert(node);
            }
            let mut known = known.unwrap_or_else(|| Start::new(now, count));
            known.take(now, count, silence);
            self.starts.insert((node, start), known);
        }
        // Heartbeats from before the latest start say nothing about what runs alongside it.
        for ((node, _), start) in &mut self.starts {
            if restarted.contains(node) {
                *start = Start::new(now, start.count);
            }
        }
        let found = self.running_twice(now, silence);
        let is_news = found != self.found;
        self.found = found;
        is_news.then_some(&self.found)
    }

    /// Whether two starts of a node may both be running. Gossip must then run at its full rate, since
    /// the heartbeats of an idle cell are too rare to decide that.
    pub fn is_in_doubt(&self, now: Time) -> bool {
        let doubt = self.round * DOUBT_ROUNDS;
        let beats = |start: &Start| start.arrived > 0 && now.since(start.last) <= doubt;
        let mut once = BTreeSet::new();
        self.starts.iter().any(|((node, _), start)| beats(start) && !once.insert(*node))
    }

    fn running_twice(&self, now: Time, silence: Duration) -> BTreeSet<NodeId> {
        let runs = |start: &Start| {
            start.arrived >= MIN_HEARTBEATS
                && start.last.since(start.first) >= self.round * MIN_ROUNDS
                && now.since(start.last) <= silence
        };
        let running =
            self.starts.iter().filter(|(_, start)| runs(start)).map(|((node, _), _)| *node);
        let mut once = BTreeSet::new();
        running.filter(|node| !once.insert(*node)).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const ROUND: Duration = Duration::from_secs(1);

    fn at(second: u64) -> Time {
        Time::since_start(Duration::from_secs(second))
    }

    fn heartbeat(start: u64, count: u64) -> Heartbeat {
        Heartbeat { node: NodeId::from_bytes([7; 32]), start, count }
    }

    #[test]
    fn the_rare_heartbeats_of_an_idle_cell_raise_a_doubt_unless_one_start_has_ended() {
        for (step, expected) in [(1, true), (0, false)] {
            let mut detector = DuplicateDetector::new(ROUND);
            for turn in 0..3 {
                detector.observe(at(turn * 15), [heartbeat(1, turn * step), heartbeat(2, turn)]);
            }
            assert_eq!(detector.is_in_doubt(at(30)), expected);
            assert!(!detector.is_in_doubt(at(100)));
        }
    }

    proptest! {
        /// The two are heard in turns, since each displaces the other's connections.
        #[test]
        fn a_duplicate_key_is_detected_within_a_minute_and_until_one_node_stops(
            turn in 1u64..9,
            later in 0u64..500,
        ) {
            let mut detector = DuplicateDetector::new(ROUND);
            let (mut counts, mut found) = ([later, 0], None);
            for second in 0..60 {
                counts[usize::from(second / turn % 2 == 0)] = 1 + second + later;
                let both = [heartbeat(1, counts[0]), heartbeat(2, counts[1])];
                if let Some(nodes) = detector.observe(at(second), both) {
                    prop_assert!(found.is_none() && nodes.len() == 1, "{nodes:?} at {second}");
                    found = Some(second);
                }
            }
            prop_assert!(found.is_some());
            // One of the two was stopped.
            let ended = (60..120).find_map(|second| {
                let both = [heartbeat(1, counts[0]), heartbeat(2, counts[1] + second)];
                detector.observe(at(second), both).map(BTreeSet::len)
            });
            prop_assert_eq!(ended, Some(0));
        }

        /// Holds for any uptime, any number of restarts or moves, and whenever a healed partition
        /// delivers late heartbeats of ended starts.
        #[test]
        fn a_moved_or_restarted_node_is_not_a_duplicate(
            lives in prop::collection::vec((1u64..90, prop::collection::vec((0u64..200, 1u64..9), 0..5)), 1..8),
        ) {
            let mut detector = DuplicateDetector::new(ROUND);
            let mut ended: Vec<(u64, Vec<u64>)> = Vec::new();
            let mut second = 0;
            for (start, (length, heals)) in lives.iter().enumerate() {
                for beat in 0..*length {
                    second += 1;
                    let arrived = |times: &Vec<u64>| times.iter().filter(|time| **time <= second).count() as u64;
                    let old = ended.iter().enumerate();
                    let old = old.map(|(start, (count, late))| heartbeat(start as u64, count + arrived(late)));
                    let now = old.chain([heartbeat(start as u64, beat)]).collect::<Vec<_>>();
                    prop_assert_eq!(detector.observe(at(second), now), None);
                }
                // After each heal, a few of its last heartbeats come one after another.
                let late = heals.iter().flat_map(|(after, many)| (0..*many).map(move |n| second + after + n));
                ended.push((*length, late.take(usize::try_from(MIN_HEARTBEATS).unwrap() - 1).collect()));
            }
        }
    }
}
