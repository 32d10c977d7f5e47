//! The nodes of other cells, as their summaries describe them. A summary that changes replaces only
//! the nodes of its own cell.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use wattle_contracts::id::{CellName, Labels, NodeId};
use wattle_contracts::record::{CellMember, Summary};
use wattle_contracts::trust::UnixMillis;

use crate::cells::author::CONTENTION_WINDOW;
use crate::cells::listing::{self, Presence, Sighting};
use crate::cells::{Config, KnownSummary, ranked};
use crate::membership::NodeStatus;
use crate::statement::Runs;

/// Time for which a node that has left is still shown. Calls wait for it if it is restarting.
const LEFT_LINGER: Duration = Duration::from_secs(30);

/// Maximum time by which a cell's last contact with a node may follow that node's move to another cell.
const MOVE_DETECTION: Duration = Duration::from_secs(120);

/// Number of consecutive contradictions between two writers after which a cell counts as split.
const SPLIT_AFTER: u32 = 2;

/// A node of another cell, as that cell's summary describes it.
#[derive(Debug)]
pub struct RemoteMember {
    cell: CellName,
    entry: SummaryEntry,
    /// Its components and failures; `None` if it has neither, as most nodes do.
    runs: Option<Box<Runs>>,
    sighting: Sighting,
    is_reached: bool,
    is_young: bool,
    is_bridge: bool,
    is_gone: bool,
    revision: u64,
}

#[derive(Debug)]
enum SummaryEntry {
    /// The member at this index.
    Member(Arc<Summary>, usize),
    Absent(Box<CellMember>),
}

impl RemoteMember {
    /// The cell that it is in.
    pub fn cell(&self) -> &CellName {
        &self.cell
    }

    /// Whether this cell reaches that one.
    pub fn is_reached(&self) -> bool {
        self.is_reached
    }

    /// Whether a summary that is still trusted lists it as alive.
    pub fn is_current(&self) -> bool {
        self.is_young && self.was_up()
    }

    /// Whether the last summary lists it as alive, however old that is.
    pub fn was_up(&self) -> bool {
        self.sighting.presence == Presence::Up
    }

    /// Its status, unless there is a connection to it.
    pub fn status(&self) -> NodeStatus {
        match self.sighting.presence {
            Presence::Left => NodeStatus::Left,
            _ if self.is_current() && self.is_reached => NodeStatus::Alive,
            _ => NodeStatus::Unreachable,
        }
    }

    /// Whether it is a bridge of its cell, by rank.
    pub fn is_bridge(&self) -> bool {
        self.is_bridge
    }

    /// Whether it left so long ago that it is no longer shown.
    pub fn is_gone(&self) -> bool {
        self.is_gone
    }

    /// A number that changes whenever anything else here does.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Its labels, including the reserved ones.
    pub fn labels(&self) -> Option<&Labels> {
        self.member().map(|member| &member.labels)
    }

    /// The components that it serves, and those that it can't run.
    pub fn runs(&self) -> &Runs {
        static NOTHING: LazyLock<Runs> = LazyLock::new(Runs::default);
        self.runs.as_deref().unwrap_or(&NOTHING)
    }

    /// Its entry in the summary.
    pub fn member(&self) -> Option<&CellMember> {
        match &self.entry {
            SummaryEntry::Member(summary, place) => summary.members.get(*place),
            SummaryEntry::Absent(member) => Some(member),
        }
    }

    pub(super) fn sighting(&self) -> Sighting {
        self.sighting
    }

    /// The weight of this entry if two cells list the node, as they do after it has moved.
    pub(super) fn weight(&self) -> (bool, Option<UnixMillis>) {
        (self.is_current(), self.sighting.at)
    }

    /// Whether this entry replaces another cell's. A much later one does even if the node is down, since the cell that
    /// it has moved from may never write again.
    fn outweighs(&self, other: &Self) -> bool {
        match self.sighting.at.zip(other.sighting.at) {
            Some((own, other)) if own.max(other) > own.min(other).plus(MOVE_DETECTION) => {
                own > other
            }
            _ => self.weight() > other.weight(),
        }
    }
}

/// A cell whose summary is written in turns by two nodes that don't reach each other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SplitCell {
    /// The cell.
    pub cell: CellName,
    /// One node of each part.
    pub writers: [NodeId; 2],
}

/// The nodes of all other cells.
#[derive(Debug, Default)]
pub(super) struct RemoteMembers {
    members: BTreeMap<NodeId, RemoteMember>,
    /// The entries of nodes for which another cell has a weightier one.
    outweighed: Vec<(NodeId, RemoteMember)>,
    merged: BTreeMap<CellName, MergedCell>,
    revision: u64,
}

/// The inputs from which the nodes of one cell were built.
#[derive(Debug)]
struct MergedCell {
    summary: Arc<Summary>,
    writer: NodeId,
    is_reached: bool,
    is_young: bool,
    /// The time at which its entries change although the summary does not.
    until: Option<UnixMillis>,
    nodes: Vec<NodeId>,
    rival: Option<RivalWriter>,
}

/// The previous writer of a summary, which the current one does not reach.
#[derive(Debug, Clone, Copy)]
struct RivalWriter {
    node: NodeId,
    turns: u32,
    until: UnixMillis,
}

impl RemoteMembers {
    pub(super) fn get(&self, node: NodeId) -> Option<&RemoteMember> {
        self.members.get(&node)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (NodeId, &RemoteMember)> {
        self.members.iter().map(|(node, member)| (*node, member))
    }

    pub(super) fn split_cells(&self) -> impl Iterator<Item = SplitCell> {
        self.merged.iter().filter_map(|(cell, merged)| {
            let rival = merged.rival.filter(|rival| rival.turns >= SPLIT_AFTER)?;
            let writers = [rival.node.min(merged.writer), rival.node.max(merged.writer)];
            Some(SplitCell { cell: cell.clone(), writers })
        })
    }

    /// Updates the nodes of the cells whose summary or reachability has changed, and returns them.
    pub(super) fn merge<'a>(
        &mut self,
        wall: UnixMillis,
        summaries: impl Iterator<Item = KnownSummary<'a>>,
        is_reached: impl Fn(&CellName) -> bool,
    ) -> Vec<NodeId> {
        let (mut changed, mut cells) = (Vec::new(), Vec::new());
        for known in summaries {
            cells.push(known.cell);
            let is_reached = is_reached(known.cell);
            let is_same = self.merged.get(known.cell).is_some_and(|merged| {
                Arc::ptr_eq(&merged.summary, known.summary)
                    && (merged.is_reached, merged.is_young) == (is_reached, known.is_young)
                    && merged.until.is_none_or(|until| wall <= until)
            });
            if !is_same {
                let before = self.remove(known.cell, &mut changed);
                let rival = before.and_then(|before| before.rival_of(wall, &known));
                self.add(wall, &known, (is_reached, rival), &mut changed);
            }
        }
        if cells.len() < self.merged.len() {
            let gone = self.merged.keys().filter(|cell| !cells.contains(cell));
            for cell in gone.cloned().collect::<Vec<_>>() {
                self.remove(&cell, &mut changed);
            }
        }
        if !changed.is_empty() {
            for (node, member) in std::mem::take(&mut self.outweighed) {
                self.insert(node, member);
            }
        }
        changed
    }

    fn remove(&mut self, cell: &CellName, changed: &mut Vec<NodeId>) -> Option<MergedCell> {
        let merged = self.merged.remove(cell)?;
        for node in &merged.nodes {
            if self.members.get(node).is_some_and(|member| member.cell == *cell) {
                self.members.remove(node);
            }
        }
        self.outweighed.retain(|(_, member)| member.cell != *cell);
        changed.extend(&merged.nodes);
        Some(merged)
    }

    fn add(
        &mut self,
        wall: UnixMillis,
        known: &KnownSummary<'_>,
        (is_reached, rival): (bool, Option<RivalWriter>),
        changed: &mut Vec<NodeId>,
    ) {
        let KnownSummary { cell, summary, writer, written, is_young } = *known;
        let entries = listing::entries(summary, written);
        let up = entries.iter().filter(|(_, sighting)| sighting.presence == Presence::Up);
        let mut bridges = ranked(cell, up.map(|(member, _)| member.node));
        bridges.truncate(Config::default().bridges);
        let (mut nodes, mut until) = (Vec::new(), rival.map(|rival| rival.until));
        self.revision += 1;
        for (place, (member, sighting)) in entries.into_iter().enumerate() {
            let (node, runs) = (member.node, listing::runs(&member));
            let has_left = sighting.presence == Presence::Left;
            let shown_until = sighting.at.map(|at| at.plus(LEFT_LINGER));
            let shown_until = shown_until.filter(|until| has_left && wall <= *until);
            until = until.into_iter().chain(shown_until).min();
            let entry = match member {
                Cow::Borrowed(_) => SummaryEntry::Member(Arc::clone(summary), place),
                Cow::Owned(member) => SummaryEntry::Absent(Box::new(member)),
            };
            let member = RemoteMember {
                cell: cell.clone(),
                entry,
                runs: (runs != Runs::default()).then(|| Box::new(runs)),
                sighting,
                is_reached,
                is_young,
                is_bridge: bridges.contains(&node),
                is_gone: has_left && shown_until.is_none(),
                revision: self.revision,
            };
            self.insert(node, member);
            nodes.push(node);
        }
        changed.extend(&nodes);
        let summary = Arc::clone(summary);
        let merged = MergedCell { summary, writer, is_reached, is_young, until, nodes, rival };
        self.merged.insert(cell.clone(), merged);
    }

    fn insert(&mut self, node: NodeId, mut member: RemoteMember) {
        match self.members.entry(node) {
            Entry::Vacant(entry) => _ = entry.insert(member),
            Entry::Occupied(mut entry) => {
                if member.outweighs(entry.get()) {
                    member = entry.insert(member);
                }
                self.outweighed.push((node, member));
            }
        }
    }
}

impl MergedCell {
    /// The writer that contends with the one of the `next` summary, if there is one.
    fn rival_of(&self, wall: UnixMillis, next: &KnownSummary<'_>) -> Option<RivalWriter> {
        let lists = |summary: &Summary, node| summary.members.iter().any(|one| one.node == node);
        let rival = self.rival.filter(|rival| wall <= rival.until);
        if next.writer == self.writer {
            return rival.filter(|rival| !lists(next.summary, rival.node));
        }
        let turns = rival.map_or(0, |rival| rival.turns).saturating_add(1);
        let rival = RivalWriter { node: self.writer, turns, until: wall.plus(CONTENTION_WINDOW) };
        (!lists(next.summary, self.writer) && !lists(&self.summary, next.writer)).then_some(rival)
    }
}

#[cfg(test)]
mod tests;
