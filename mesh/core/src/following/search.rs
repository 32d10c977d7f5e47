//! Decides which nodes a follower asks for changes, and when it needs a new base.
//!
//! It asks its own site first, so that each change crosses a line once: to a tiebreaker, or to the follower with the lowest id.

use serde::{Deserialize, Serialize};
use wattle_contracts::id::NodeId;

use super::Point;

/// The part that the asked node has in a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SourceRole {
    /// It serves the store.
    Leader,
    /// It has another replica.
    Replica,
    /// It follows the store, and gets its changes.
    Follower,
    /// It follows the store, but has no source or no room.
    Stalled,
}

impl SourceRole {
    /// Whether it answers from an archive.
    pub fn is_follower(self) -> bool {
        matches!(self, Self::Follower | Self::Stalled)
    }
}

/// The state of a source after the follower has taken all that it had.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SourceReport {
    /// Its node.
    pub node: NodeId,
    /// Its role.
    pub role: SourceRole,
    /// Whether it is at the follower's site.
    pub is_near: bool,
    /// Its newest whole state.
    pub head: Option<Point>,
}

/// A follower's need for the leader to confirm the time up to which nothing has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Urgency {
    /// It needs only the changes.
    Routine,
    /// A regular confirmation is due, which another follower may pass on.
    Due,
    /// An operator waits for it.
    Demanded,
}

/// One round of a follower through its sources.
#[derive(Debug, Clone)]
pub struct SourceSearch {
    me: NodeId,
    urgency: Urgency,
    reports: Vec<SourceReport>,
    recorded_epoch: Option<u64>,
}

impl SourceSearch {
    /// The round of the node `me`.
    pub fn new(me: NodeId, urgency: Urgency) -> Self {
        Self { me, urgency, reports: Vec::new(), recorded_epoch: None }
    }

    /// Lets a leader with the `epoch` that the records name supply a base, whatever epoch an earlier source has claimed.
    pub fn trust_epoch(&mut self, epoch: u64) {
        self.recorded_epoch = Some(epoch);
    }

    /// Notes a report, and returns whether the follower, whose newest whole state is `own`, can wait for that source.
    pub fn settles(&mut self, report: SourceReport, own: Option<Point>) -> bool {
        self.reports.push(report);
        report.head == own
            && match report.role {
                SourceRole::Leader => own.is_some(),
                SourceRole::Replica => {
                    own.is_some() && report.is_near && self.urgency == Urgency::Routine
                }
                // The order keeps two followers from waiting for each other.
                SourceRole::Follower => report.node < self.me && self.urgency != Urgency::Demanded,
                SourceRole::Stalled => false,
            }
    }

    /// The source from which to take a new base, after no source has settled the round.
    pub fn base_source(&self, own: Option<Point>) -> Option<SourceReport> {
        let leader = self.reports.iter().filter(|it| it.role == SourceRole::Leader);
        let leader = leader.max_by_key(|it| it.head.map(Point::rank));
        if leader.is_some_and(|leader| leader.head == own) {
            return None;
        }

        let neighbours = self
            .reports
            .iter()
            .filter(|it| it.role.is_follower() && it.head.map(Point::rank) > own.map(Point::rank));
        // A leader that was taken over may not know it yet.
        let epoch = |point: Option<Point>| point.map(|point| point.stamp.epoch);
        let is_recorded =
            |head| self.recorded_epoch.is_some() && epoch(head) == self.recorded_epoch;
        let leader =
            leader.filter(|leader| epoch(leader.head) >= epoch(own) || is_recorded(leader.head));
        // A neighbour may still have the claimed epoch, and would pass it back.
        let limit = leader.filter(|leader| is_recorded(leader.head)).and(self.recorded_epoch);
        let neighbours = neighbours.filter(|it| limit.is_none() || epoch(it.head) <= limit);
        neighbours.max_by_key(|it| it.head.map(Point::rank)).or(leader).copied()
    }
}
