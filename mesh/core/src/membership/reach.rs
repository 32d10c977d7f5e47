//! Reachability reports, in which each node tells the others about its connections.
//!
//! A single node can't distinguish a machine that is down from a partition, nor find a path around
//! the partition. With the other nodes' reports it can. A report is a signed statement on the topic
//! [`TOPIC`], so a relay can't change it.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::NodeId;

use crate::time::Time;

/// The topic of the statements that hold reports.
pub const TOPIC: &str = "reach";

/// Maximum number of nodes in one report. With 13 bytes for each, it still fits in a gossiped statement.
pub const MAX_REPORTED: usize = 1400;

/// The reachability of a node, as the reporter sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Seen {
    /// It responds over a direct connection.
    Direct {
        /// The round trip, in whole milliseconds.
        rtt_millis: u16,
    },
    /// It responds only through a third node.
    Relayed,
    /// Its packets arrive, but the responses to them don't.
    OneWay,
    /// It is not connected, but alive according to gossip.
    Heard,
    /// It may be gone.
    Suspect,
    /// No node reaches it.
    Unreachable,
    /// It has left.
    Left,
}

impl Seen {
    /// The name, as users see it.
    pub fn name(self) -> &'static str {
        match self {
            Seen::Direct { .. } => "direct",
            Seen::Relayed => "relayed",
            Seen::OneWay => "one-way",
            Seen::Heard => "heard-of",
            Seen::Suspect => "suspect",
            Seen::Unreachable => "unreachable",
            Seen::Left => "left",
        }
    }

    /// Whether both are equal apart from round trips.
    pub fn is_like(self, other: Seen) -> bool {
        std::mem::discriminant(&self) == std::mem::discriminant(&other)
    }
}

/// One node's view of the other nodes' reachability.
///
/// Nodes are identified by the first eight bytes of their ids. With 1,400 nodes, two collide by
/// chance once in 10^13 meshes. An attacker who generates such a key only gains a wrong row in a
/// table and calls that fail.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ReachReport {
    seen: BTreeMap<u64, Seen>,
}

impl ReachReport {
    /// A report with these entries, truncated to the first [`MAX_REPORTED`].
    pub fn new(seen: impl IntoIterator<Item = (NodeId, Seen)>) -> Self {
        let seen = seen.into_iter().take(MAX_REPORTED);
        Self { seen: seen.map(|(node, seen)| (short(node), seen)).collect() }
    }

    /// The entry for `node`, if there is one.
    pub fn of(&self, node: NodeId) -> Option<Seen> {
        self.seen.get(&short(node)).copied()
    }

    /// The entries, by the [`short`] ids of their nodes.
    pub fn entries(&self) -> impl Iterator<Item = (u64, Seen)> + '_ {
        self.seen.iter().map(|(node, seen)| (*node, *seen))
    }

    /// The round trip between the reporter and `node`, if it is connected to it.
    pub fn direct(&self, node: NodeId) -> Option<Duration> {
        match self.of(node)? {
            Seen::Direct { rtt_millis } => Some(Duration::from_millis(rtt_millis.into())),
            _ => None,
        }
    }

    /// The [`short`] ids of the nodes that it reports as connected.
    pub fn connected(&self) -> impl Iterator<Item = u64> + '_ {
        let direct = self.seen.iter().filter(|(_, seen)| matches!(seen, Seen::Direct { .. }));
        direct.map(|(node, _)| *node)
    }

    /// Whether both are equal apart from round trips.
    pub fn is_like(&self, other: &ReachReport) -> bool {
        self.seen.len() == other.seen.len()
            && self.seen.iter().zip(&other.seen).all(|((node, seen), (other_node, other_seen))| {
                node == other_node && seen.is_like(*other_seen)
            })
    }

    /// Whether no round trip is more than twice that in `other`, which is like this one, or the reverse.
    fn has_similar_round_trips(&self, other: &ReachReport) -> bool {
        self.seen.values().zip(other.seen.values()).all(|both| match both {
            (Seen::Direct { rtt_millis: one }, Seen::Direct { rtt_millis: other }) => {
                one.abs_diff(*other) <= one.min(other).saturating_add(JITTER_MILLIS)
            }
            _ => true,
        })
    }

    /// Whether it is no larger than an honest one.
    pub fn is_bounded(&self) -> bool {
        self.seen.len() <= MAX_REPORTED
    }
}

/// Minimum interval between two reports.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// Minimum interval between two reports that differ only in round trips.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

/// The same if no round trip has halved or doubled.
const DRIFT_INTERVAL: Duration = Duration::from_secs(10 * 60);

/// Part of a round trip that a busy machine adds or saves by itself, in milliseconds.
const JITTER_MILLIS: u16 = 20;

/// A node's last reachability report, and the time at which the next is due.
#[derive(Debug, Default)]
pub struct Reporter {
    told: ReachReport,
    told_at: Time,
    checked_at: Time,
}

impl Reporter {
    /// Whether enough time has passed since the last report to consider the next one.
    pub fn is_due(&self, now: Time) -> bool {
        now.since(self.told_at) >= REPORT_INTERVAL
    }

    /// The earliest time of the next report. `moved` is whether anything but round trips has
    /// changed since the last check.
    pub fn due_at(&self, moved: bool) -> Time {
        if moved {
            self.told_at.plus(REPORT_INTERVAL)
        } else {
            self.checked_at.plus(REFRESH_INTERVAL)
        }
    }

    /// Whether `report` should be published: soon after a real change, and rarely for changed round
    /// trips.
    pub fn is_news(&mut self, now: Time, report: &ReachReport) -> bool {
        self.checked_at = now;
        let interval = match () {
            () if !report.is_like(&self.told) => REPORT_INTERVAL,
            () if !report.has_similar_round_trips(&self.told) => REFRESH_INTERVAL,
            () => DRIFT_INTERVAL,
        };
        now.since(self.told_at) >= interval && *report != self.told
    }

    /// Records that `report` was published.
    pub fn told(&mut self, now: Time, report: ReachReport) {
        (self.told, self.told_at) = (report, now);
    }
}

/// The short id by which a report names a node.
pub fn short(node: NodeId) -> u64 {
    node.as_bytes().first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

#[cfg(test)]
mod tests {
    use wattle_contracts::wire;

    use super::*;

    fn node(byte: u8) -> NodeId {
        NodeId::from_bytes([byte; 32])
    }

    #[test]
    fn a_report_is_small_and_round_trips_through_the_wire_format() {
        let direct = |rtt_millis| Seen::Direct { rtt_millis };
        let report = ReachReport::new((0..100).map(|byte| (node(byte), direct(u16::from(byte)))));
        let bytes = wire::encode(&report).unwrap();
        assert!(bytes.len() <= 1_150, "{} bytes", bytes.len());
        let read: ReachReport = wire::decode(&bytes).unwrap();
        assert_eq!(read, report);
        assert_eq!(read.direct(node(7)), Some(Duration::from_millis(7)));
        assert_eq!(read.of(node(200)), None);
    }

    #[test]
    fn changes_are_reported_promptly_and_round_trip_times_seldom() {
        let at = |millis| Time::since_start(Duration::from_millis(millis));
        let direct = |rtt_millis| ReachReport::new([(node(1), Seen::Direct { rtt_millis })]);
        let mut reporter = Reporter::default();
        assert!(!reporter.is_due(at(499)) && !reporter.is_news(at(499), &direct(1)));
        assert!(reporter.is_due(at(500)) && reporter.is_news(at(500), &direct(1)));
        reporter.told(at(500), direct(1));
        assert_eq!((reporter.due_at(true), reporter.due_at(false)), (at(1_000), at(30_500)));
        assert!(!reporter.is_news(at(60_000), &direct(1)));
        assert!(!reporter.is_news(at(30_499), &direct(50)));
        assert!(reporter.is_news(at(30_500), &direct(50)));
        assert!(!reporter.is_news(at(600_499), &direct(2)));
        assert!(reporter.is_news(at(600_500), &direct(2)));
        let relayed = ReachReport::new([(node(1), Seen::Relayed)]);
        assert!(reporter.is_news(at(1_000), &relayed));
    }

    #[test]
    fn a_changed_round_trip_time_alone_is_not_a_change() {
        let report = |seen| ReachReport::new([(node(1), seen)]);
        let direct = |rtt_millis| report(Seen::Direct { rtt_millis });
        assert!(direct(1).is_like(&direct(9)));
        assert!(!direct(1).is_like(&report(Seen::Relayed)));
        assert!(!direct(1).is_like(&ReachReport::default()));
    }
}
