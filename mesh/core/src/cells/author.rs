//! Decides what a cell's summary lists, and when it is written.
//!
//! The first live node by rank writes it, only if there is another cell to read it, only when it
//! changes or gets old, and never faster than [`MAX_BYTES_PER_SECOND`] allows. Two nodes that can't
//! see each other, and both believe that they rank first, take turns every half minute.
//!
//! Each summary starts from the previous one, so a node that is down stays listed whichever node
//! writes next.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wattle_contracts::id::{CellName, Labels, NodeId};
use wattle_contracts::record::{CellMember, Summary};
use wattle_contracts::trust::UnixMillis;
use wattle_contracts::wire;

use super::listing::{self, ListedNode, Presence, Sighting};
use super::{Config, metered, ranked};
use crate::membership::NodeStatus;
use crate::time::Time;

/// Interval at which an unchanged summary is rewritten, so that it stays trusted.
pub const REWRITE_INTERVAL: Duration = Duration::from_secs(10 * 60);

/// Minimum interval between two different summaries.
pub const MIN_WRITE_INTERVAL: Duration = Duration::from_secs(2);

/// The same, if the second one lists a new or returned node. Other cells don't call it until then.
const NEWCOMER_WRITE_INTERVAL: Duration = Duration::from_millis(250);

/// Maximum average rate at which a cell writes summaries, in bytes per second.
pub const MAX_BYTES_PER_SECOND: usize = 1024;

/// Maximum size of a written summary's live nodes, in bytes: half of what other nodes accept. If a
/// cell needs more, its lowest-ranked nodes are left out.
const MAX_BYTES: usize = Summary::MAX_BYTES / 2;

/// Maximum size of the nodes that are not alive, in bytes.
const MAX_ABSENT_BYTES: usize = Summary::MAX_BYTES / 4;

/// Total length of a summary's failure reasons above which they are shortened, in characters.
const MAX_FAILURE_CHARS: usize = 8 * 1024;

/// Maximum number of listed nodes that have left. Each makes the summary larger, and so its changes slower.
const MAX_LEFT: usize = 64;

/// Number of those that keep their addresses. The others are listed only for their names and labels.
const MAX_LEFT_WITH_ADDRESSES: usize = 16;

/// Time for which a node that has just started waits for its cell's summary, before it writes the
/// first one.
const STARTUP_DELAY: Duration = Duration::from_millis(500);

/// Time for which a node that has just started keeps listing members that it has not met yet.
const STARTUP_PATIENCE: Duration = Duration::from_secs(20);

/// The same for a node that has just read of them in another node's summary.
const INTRODUCTION_PATIENCE: Duration = Duration::from_secs(3);

/// Minimum interval between writes while another node writes conflicting summaries.
const CONTENDED_WRITE_INTERVAL: Duration = Duration::from_secs(30);

/// Time after this node's last write in which another node's write counts as contention.
pub const CONTENTION_WINDOW: Duration = Duration::from_secs(120);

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

/// A node of this cell, as the author sees it.
#[derive(Debug, Clone)]
pub struct CellMate {
    /// The node.
    pub node: NodeId,
    /// Its status.
    pub status: NodeStatus,
    /// Its statements, if it has described itself since the author started.
    pub member: Option<CellMember>,
    /// The time of the last contact, if it is not alive.
    pub last_contact: Option<UnixMillis>,
}

/// Decides what this node writes, and when.
#[derive(Debug)]
pub struct Author {
    me: NodeId,
    started: Time,
    wrote: Option<Time>,
    /// The time at which it last read a summary of this cell by a new writer.
    read: Option<Time>,
    /// The other writers so far. Bounded by [`Summary::MAX_MEMBERS`].
    writers: BTreeSet<NodeId>,
}

impl Author {
    /// A node that starts now.
    pub fn new(me: NodeId, now: Time) -> Self {
        Self { me, started: now, wrote: None, read: None, writers: BTreeSet::new() }
    }

    /// The nodes to list: those of the `current` summary, updated with this node's own view.
    pub fn list(
        &self,
        (now, wall): (Time, UnixMillis),
        current: Option<Current<'_>>,
        mates: impl IntoIterator<Item = CellMate>,
    ) -> Vec<ListedNode> {
        let is_young = current.is_some_and(|one| {
            wall <= one.at.plus(metered::stretched(Config::default().lifetime, one.summary))
        });
        let is_starting = is_young && now < self.started.plus(STARTUP_PATIENCE);
        let is_introduced = self.read.is_some_and(|at| now.since(at) < INTRODUCTION_PATIENCE);
        let mut mates: BTreeMap<_, _> = mates.into_iter().map(|one| (one.node, one)).collect();
        let before = current.map(|current| listing::entries(current.summary, current.at));
        let mut listed = Vec::new();
        for (member, before) in before.unwrap_or_default() {
            let mate = mates.remove(&member.node);
            let status = mate.as_ref().map_or(NodeStatus::Unreachable, |mate| mate.status);
            let last_contact = mate.as_ref().and_then(|mate| mate.last_contact);
            let described = mate.and_then(|mate| mate.member);
            let is_awaited = is_starting || (is_young && is_introduced && described.is_none());
            let presence = match (presence_of(status), before.presence) {
                (Presence::Down, Presence::Up) if is_awaited => Presence::Up,
                (Presence::Down, Presence::Left) => Presence::Left,
                (presence, _) => presence,
            };
            // The previous summary may have been written just after the last contact.
            let at = if before.presence == Presence::Up {
                last_contact.or(before.at)
            } else {
                last_contact.max(before.at)
            };
            let mut member = described.unwrap_or_else(|| member.into_owned());
            listing::remove_marks(&mut member.labels);
            listed.push(ListedNode { member, sighting: Sighting { presence, at } });
        }
        for CellMate { node, status, member, last_contact } in mates.into_values() {
            let sighting = Sighting { presence: presence_of(status), at: last_contact };
            // A silent node that never described itself may belong to any cell.
            let member = member.or_else(|| (sighting.presence == Presence::Up).then(|| bare(node)));
            listed.extend(member.map(|member| ListedNode { member, sighting }));
        }
        listed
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
            return wall >= current.at.plus(metered::stretched(REWRITE_INTERVAL, mine))
                && self.has_waited(now, MIN_WRITE_INTERVAL);
        }
        if self.is_contended(now, current, mine) {
            return self.has_waited(now, CONTENDED_WRITE_INTERVAL);
        }
        let is_new = |member: &CellMember| {
            find(current.summary, member.node).is_none_or(|before| {
                listing::has_left(before) || (before.labels.is_empty() && !member.labels.is_empty())
            })
        };
        let has_newcomer = mine.members.iter().any(is_new);
        let least = if has_newcomer { NEWCOMER_WRITE_INTERVAL } else { MIN_WRITE_INTERVAL };
        let seconds = u64::try_from(bytes / MAX_BYTES_PER_SECOND).unwrap_or(u64::MAX);
        self.has_waited(now, least.max(Duration::from_secs(seconds)))
    }

    /// Records that the summary was written.
    pub fn wrote(&mut self, now: Time) {
        self.wrote = Some(now);
    }

    /// Records that a new summary of this cell has arrived from `writer`.
    pub fn read(&mut self, now: Time, writer: NodeId) {
        // A writer that is never reached must not be introduced anew by each of its summaries.
        let is_new = writer != self.me
            && self.writers.len() < Summary::MAX_MEMBERS
            && self.writers.insert(writer);
        if is_new {
            self.read = Some(now);
        }
    }

    /// Whether a node that this one does not reach has replaced its recent summary.
    fn is_contended(&self, now: Time, current: Current<'_>, mine: &Summary) -> bool {
        find(mine, current.writer).is_none()
            && !find(current.summary, current.writer).is_some_and(listing::has_left)
            && self.wrote.is_some_and(|then| now.since(then) < CONTENTION_WINDOW)
    }

    fn has_waited(&self, now: Time, wait: Duration) -> bool {
        self.wrote.is_none_or(|then| now.since(then) >= wait)
    }
}

/// Builds the summary that `writer` signs from as many nodes as fit, by rank. Returns it with its
/// size in bytes.
pub fn draft(cell: &CellName, writer: NodeId, mut nodes: Vec<ListedNode>) -> (Summary, usize) {
    let labels = nodes.iter_mut().map(|node| &mut node.member.labels);
    listing::shorten_failures(labels, MAX_FAILURE_CHARS);
    let (mut mine, mut others) = (Summary::default(), Vec::new());
    for mut node in nodes {
        if node.sighting.presence == Presence::Up {
            mine.members.push(node.member);
        } else if node.member.node == writer {
            listing::mark_left(&mut node.member);
            mine.members.push(node.member);
        } else {
            others.push(node);
        }
    }
    let order = ranked(cell, mine.members.iter().map(|member| member.node));
    let place = |node| order.iter().position(|other| *other == node);
    mine.members.sort_by_cached_key(|member| place(member.node));
    mine.members.truncate(Summary::MAX_MEMBERS);
    let size = |summary: &Summary| wire::encode(summary).map_or(usize::MAX, |bytes| bytes.len());
    // Calls need the nodes more than operators need their details.
    for place in (0..mine.members.len()).rev() {
        if size(&mine) <= MAX_BYTES {
            break;
        }
        mine.members
            .iter_mut()
            .skip(place)
            .for_each(|one| listing::remove_details(&mut one.labels));
    }
    while size(&mine) > MAX_BYTES && mine.members.len() > 1 {
        mine.members.truncate(mine.members.len() * 9 / 10);
    }
    let is_last = mine.members.iter().all(listing::has_left);
    if let Some(first) = mine.members.first_mut() {
        listing::add_absent(&mut first.labels, &absent(others, is_last), MAX_ABSENT_BYTES);
    }
    let bytes = size(&mine);
    (mine, bytes)
}

/// The nodes that are not alive, in the order in which they are listed: those that are down before
/// those that have left, and the latest first. Those that have left keep their components only if the
/// summary `is_last`, since it then has to tell which versions the cell ran.
pub fn absent(mut nodes: Vec<ListedNode>, is_last: bool) -> Vec<ListedNode> {
    nodes.retain(|node| node.sighting.presence != Presence::Up);
    nodes.sort_by_key(|node| (node.sighting.presence, Reverse(node.sighting.at), node.member.node));
    let down = nodes.partition_point(|node| node.sighting.presence == Presence::Down);
    nodes.truncate(down.min(Summary::MAX_MEMBERS) + MAX_LEFT);
    for node in nodes.iter_mut().skip(down) {
        if !is_last {
            node.member.serves.clear();
        }
        listing::remove_details(&mut node.member.labels);
    }
    for node in nodes.iter_mut().skip(down + MAX_LEFT_WITH_ADDRESSES) {
        node.member.addresses.clear();
    }
    nodes
}

fn presence_of(status: NodeStatus) -> Presence {
    match status {
        NodeStatus::Alive | NodeStatus::Suspect => Presence::Up,
        NodeStatus::Unreachable => Presence::Down,
        NodeStatus::Left => Presence::Left,
    }
}

fn bare(node: NodeId) -> CellMember {
    CellMember { node, addresses: Vec::new(), labels: Labels::new(), serves: BTreeMap::new() }
}

fn find(summary: &Summary, node: NodeId) -> Option<&CellMember> {
    summary.members.iter().find(|member| member.node == node)
}
