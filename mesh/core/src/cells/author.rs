//! Decides when a cell's summary is written.
//!
//! The first live node by rank writes it, only if there is another cell to read it, only when it
//! changes or gets old, and never faster than [`MAX_BYTES_PER_SECOND`] allows. Two nodes that can't
//! see each other, and both believe that they rank first, take turns every half minute.

use std::time::Duration;

use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::record::{CellMember, Summary};
use wattle_contracts::trust::UnixMillis;
use wattle_contracts::wire;

use super::ranked;
use crate::time::Time;

/// Interval at which an unchanged summary is rewritten, so that it stays trusted.
pub const REWRITE_INTERVAL: Duration = Duration::from_secs(10 * 60);

/// Minimum interval between two different summaries.
pub const MIN_WRITE_INTERVAL: Duration = Duration::from_secs(2);

/// Maximum average rate at which a cell writes summaries, in bytes per second.
pub const MAX_BYTES_PER_SECOND: usize = 1024;

/// Maximum size of a written summary, in bytes: half of what other nodes accept. If a cell needs
/// more, its lowest-ranked nodes are left out.
const MAX_BYTES: usize = Summary::MAX_BYTES / 2;

/// Builds the summary of a cell from as many members as fit, by rank. Returns it with its size in
/// bytes.
pub fn draft(cell: &CellName, members: Vec<CellMember>) -> (Summary, usize) {
    let order = ranked(cell, members.iter().map(|member| member.node));
    let place = |node| order.iter().position(|other| *other == node);
    let mut mine = Summary { members };
    mine.members.sort_by_cached_key(|member| place(member.node));
    mine.members.truncate(Summary::MAX_MEMBERS);
    loop {
        let bytes = wire::encode(&mine).map_or(usize::MAX, |bytes| bytes.len());
        if bytes <= MAX_BYTES || mine.members.len() <= 1 {
            return (mine, bytes);
        }
        mine.members.truncate(mine.members.len() * 9 / 10);
    }
}

/// A node that has just started does not know the members yet. It waits this long before it writes
/// the first summary, and longer before it drops members from an existing one.
const STARTUP_DELAY: Duration = Duration::from_secs(2);
const STARTUP_SHRINK_DELAY: Duration = Duration::from_secs(20);

/// Minimum interval between writes while another node writes conflicting summaries.
const CONTENDED_WRITE_INTERVAL: Duration = Duration::from_secs(30);

/// Time after this node's last write in which another node's write counts as contention.
const CONTENTION_WINDOW: Duration = Duration::from_secs(120);

/// The summary of this node's cell, as it was last written.
#[derive(Debug, Clone, Copy)]
pub struct Current<'a> {
    /// The node that wrote it.
    pub writer: NodeId,
    /// The time at which it was written.
    pub at: UnixMillis,
    /// Its content.
    pub summary: &'a Summary,
}

/// Decides when this node writes.
#[derive(Debug)]
pub struct Author {
    me: NodeId,
    started: Time,
    wrote: Option<Time>,
}

impl Author {
    /// A node that starts now.
    pub fn new(me: NodeId, now: Time) -> Self {
        Self { me, started: now, wrote: None }
    }

    /// Whether this node, as the first of its cell, should replace `current` with `mine`, whose
    /// size is `bytes`.
    pub fn is_due(
        &self,
        now: Time,
        wall: UnixMillis,
        current: Option<Current<'_>>,
        mine: &Summary,
        bytes: usize,
    ) -> bool {
        let Some(current) = current else {
            return now >= self.started.plus(STARTUP_DELAY)
                && self.has_waited(now, MIN_WRITE_INTERVAL);
        };
        if current.summary == mine {
            return wall >= current.at.plus(REWRITE_INTERVAL)
                && self.has_waited(now, MIN_WRITE_INTERVAL);
        }
        let lists = |summary: &Summary, node| summary.members.iter().any(|m| m.node == node);
        let misses = current.summary.members.iter().any(|member| !lists(mine, member.node));
        if misses && now < self.started.plus(STARTUP_SHRINK_DELAY) {
            return false;
        }
        let contested = current.writer != self.me
            && self.wrote.is_some_and(|then| now.since(then) < CONTENTION_WINDOW);
        if contested {
            return self.has_waited(now, CONTENDED_WRITE_INTERVAL);
        }
        let seconds = u64::try_from(bytes / MAX_BYTES_PER_SECOND).unwrap_or(u64::MAX);
        self.has_waited(now, MIN_WRITE_INTERVAL.max(Duration::from_secs(seconds)))
    }

    /// Records that the summary was written.
    pub fn wrote(&mut self, now: Time) {
        self.wrote = Some(now);
    }

    fn has_waited(&self, now: Time, wait: Duration) -> bool {
        self.wrote.is_none_or(|then| now.since(then) >= wait)
    }
}
