//! The inputs of a plan, kept so that it is recomputed only when one of them changes.
//!
//! Most messages from the cell don't affect the plan, such as a report with a new round trip or
//! another sign of life. It depends on which nodes are alive, on the cells to which each neighbour
//! is connected, and on a few deadlines.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::trust::UnixMillis;

use super::{Cells, MAX_CELLS, Near, ReachReport, ranked};
use crate::time::Time;

#[derive(Debug)]
pub(super) struct PlanInputs {
    /// Whether the plan must be recomputed, regardless of the time.
    pub(super) is_stale: bool,
    /// The earliest time at which the passing of time changes the plan.
    pub(super) until: Time,
    /// The latest expiry among the expired summaries, and the earliest among the others.
    pub(super) walls: (Option<UnixMillis>, Option<UnixMillis>),
    /// The other live nodes of this cell.
    pub(super) near: BTreeMap<NodeId, Neighbour>,
    pub(super) linked: BTreeSet<NodeId>,
    pub(super) announced_cells: BTreeMap<NodeId, CellName>,
    /// A counter that grows whenever the set of nodes changes, in any cell.
    pub(super) nodes: u64,
    /// Whether the summaries have changed since `members_of` was computed.
    pub(super) is_news: bool,
    /// The live nodes of this cell by rank, this one among them.
    pub(super) own: Vec<NodeId>,
    pub(super) members_of: BTreeMap<CellName, CellMembers>,
    /// The nodes not to dial, cached for a set of wanted nodes.
    pub(super) not_dialled: Cached<BTreeSet<NodeId>, BTreeSet<NodeId>>,
    /// The relays for calls, cached for the gates of the cells.
    pub(super) gateways: Cached<BTreeMap<CellName, NodeId>, BTreeMap<NodeId, NodeId>>,
}

/// Another live node of this cell, as far as it matters here.
#[derive(Debug)]
pub(super) struct Neighbour {
    pub(super) node: NodeId,
    pub(super) linked: bool,
    /// The cells to which it holds a connection, according to `report`.
    pub(super) holds: BTreeSet<CellName>,
    pub(super) report: Option<Arc<ReachReport>>,
}

/// The nodes of another cell.
#[derive(Debug, Default)]
pub(super) struct CellMembers {
    /// Whether there is a summary of it.
    pub(super) has_summary: bool,
    /// Whether its summary states that it is a leaf.
    pub(super) is_leaf: bool,
    /// Its nodes, in the order in which they become bridges.
    pub(super) ranked: Vec<NodeId>,
    /// The nodes that announced themselves as its members.
    strangers: Vec<NodeId>,
}

impl CellMembers {
    /// All that were ever known to be its nodes.
    pub(super) fn known(&self) -> impl Iterator<Item = NodeId> {
        self.ranked.iter().chain(&self.strangers).copied()
    }
}

/// A large value, cached with the input from which it was computed.
#[derive(Debug, Default)]
pub(super) struct Cached<F, W> {
    pub(super) nodes: u64,
    pub(super) from: F,
    pub(super) what: Arc<W>,
}

impl<F, W: Eq> Cached<F, W> {
    pub(super) fn renew(&mut self, nodes: u64, from: F, what: W) {
        (self.nodes, self.from) = (nodes, from);
        if *self.what != what {
            self.what = Arc::new(what);
        }
    }
}

impl Default for PlanInputs {
    fn default() -> Self {
        Self {
            is_stale: true,
            until: Time::ZERO,
            walls: (None, None),
            near: BTreeMap::new(),
            linked: BTreeSet::new(),
            announced_cells: BTreeMap::new(),
            nodes: 0,
            is_news: true,
            own: Vec::new(),
            members_of: BTreeMap::new(),
            not_dialled: Cached::default(),
            gateways: Cached::default(),
        }
    }
}

impl PlanInputs {
    /// Whether the last plan is still valid.
    pub(super) fn is_valid(&self, now: Time, wall: UnixMillis) -> bool {
        let (over, young) = self.walls;
        !self.is_stale
            && now < self.until
            && over.is_none_or(|over| wall > over)
            && young.is_none_or(|young| wall <= young)
    }

    /// Whether a node that announces `cell` belongs to a cell other than `own`.
    pub(super) fn is_stranger(
        &self,
        me: NodeId,
        own: &CellName,
        node: NodeId,
        cell: &CellName,
    ) -> bool {
        cell != own && node != me && !self.near.contains_key(&node)
    }
}

impl Cells {
    /// Invalidates the plan after the trusted summaries have changed.
    pub(super) fn summaries_changed(&mut self) {
        self.inputs.is_news = true;
        // The reports were interpreted with the old names.
        self.inputs.near.values_mut().for_each(|near| near.report = None);
    }

    /// Stores the current inputs, and marks the plan as stale if they have changed.
    pub(super) fn update_inputs(
        &mut self,
        near: &[Near],
        linked: &BTreeSet<NodeId>,
        announced_cells: &BTreeMap<NodeId, CellName>,
    ) {
        let others = self.update_neighbours(near);
        if self.inputs.linked != *linked {
            self.inputs.linked.clone_from(linked);
            self.inputs.is_stale = true;
        }
        let moved = self.inputs.announced_cells != *announced_cells;
        if moved {
            self.inputs.announced_cells.clone_from(announced_cells);
        }
        if std::mem::take(&mut self.inputs.is_news) || others || moved {
            self.inputs.is_stale = true;
            self.inputs.nodes = self.inputs.nodes.saturating_add(1);
            self.inputs.own = ranked(&self.cell, self.inputs.near.keys().copied().chain([self.me]));
            self.inputs.members_of = self.members_of();
        }
    }

    /// Returns whether the set of live neighbours has changed.
    fn update_neighbours(&mut self, near: &[Near]) -> bool {
        let Self { inputs, names, .. } = self;
        let known = |near: &Near| inputs.near.contains_key(&near.node);
        let others = inputs.near.len() != near.len() || !near.iter().all(known);
        if others {
            let live: BTreeSet<NodeId> = near.iter().map(|near| near.node).collect();
            inputs.near.retain(|node, _| live.contains(node));
        }
        for Near { node, linked, report } in near {
            let known = inputs.near.entry(*node).or_insert_with(|| Neighbour {
                node: *node,
                linked: *linked,
                holds: BTreeSet::new(),
                report: None,
            });
            inputs.is_stale |= known.linked != *linked;
            known.linked = *linked;
            let is_same = match (&known.report, report) {
                (Some(known), Some(report)) => Arc::ptr_eq(known, report),
                (None, None) => known.holds.is_empty(),
                _ => false,
            };
            if !is_same {
                let connected = report.iter().flat_map(|report| report.connected());
                let cells = connected.filter_map(|name| names.get(&name).cloned());
                let holds: BTreeSet<CellName> = cells.collect();
                inputs.is_stale |= known.holds != holds;
                (known.holds, known.report) = (holds, report.clone());
            }
        }
        others
    }

    /// The nodes of the other cells, from their summaries and their own announcements.
    fn members_of(&self) -> BTreeMap<CellName, CellMembers> {
        let live = &self.inputs.near;
        let mut members_of = BTreeMap::<CellName, CellMembers>::new();
        for (cell, known) in &self.known {
            let members = known.ranked.iter().copied().filter(|node| !live.contains_key(node));
            let members = CellMembers {
                has_summary: true,
                is_leaf: known.role.is_leaf(),
                ranked: members.collect(),
                strangers: Vec::new(),
            };
            members_of.insert(cell.clone(), members);
        }
        for (node, cell) in &self.inputs.announced_cells {
            let is_kept = members_of.len() < MAX_CELLS || members_of.contains_key(cell);
            if is_kept && self.inputs.is_stranger(self.me, &self.cell, *node, cell) {
                members_of.entry(cell.clone()).or_default().strangers.push(*node);
            }
        }
        for (cell, members) in members_of.iter_mut().filter(|(_, members)| !members.has_summary) {
            members.ranked = ranked(cell, members.strangers.iter().copied());
        }
        members_of
    }
}
