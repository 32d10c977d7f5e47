//! Keeps a leaf's [private](ReportKind::is_private) reports from the other leaves of a hardened mesh.
//!
//! They go where the leaf's values go, and also to the hubs whose bound labels select them for shared work. Those answer the
//! leaf's calls, and need to know which version it runs. The role that a cell states gives it none of them.
//!
//! A node may hold a report from before its writer's cell became a leaf, or from before its writer moved. It must not get the
//! successor, so it is offered only the date of that, and drops its copy.

use std::collections::BTreeSet;

use wattle_contracts::control::ElementId;
use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::record::{Hlc, Record, RecordKey, ReportKind};

use super::leaf_mark::leaf_of;
use super::scopes::RecordScope;
use super::{Output, Records};
use crate::cells::role::Workloads;
use crate::cells::vetting::Judge;

impl Records {
    /// The private reports that `node` may hold.
    pub(super) fn private_clearance(&self, node: NodeId) -> RecordScope {
        match self.clearance(node) {
            RecordScope::Leaf(cell) if self.leaves.working_hubs.contains(&cell) => RecordScope::All,
            scope => scope,
        }
    }

    /// Whether `record` is a private report that `node` may not hold.
    pub(super) fn is_withheld_from(&self, node: NodeId, record: &Record) -> bool {
        let Some(rights) = self.hardened() else { return false };
        let is_known = node == self.me || rights.is_recorded(node);
        let is_cleared = |leaf: &CellName| is_known && self.private_clearance(node).includes(leaf);

        is_private(&record.key)
            && record.version.writer != node
            && leaf_of(record).is_some_and(|leaf| !is_cleared(&leaf))
    }

    /// Offers the dates of those `newer` elements that `peer` may not hold, and of which it has an earlier version.
    pub(super) fn announce_withheld<'a>(
        &self,
        peer: NodeId,
        newer: impl IntoIterator<Item = &'a ElementId>,
        out: &mut Vec<Output>,
    ) {
        let lines = newer.into_iter().filter_map(|id| {
            let record = &self.set.ranges.get(id)?.record;
            self.is_withheld_from(peer, record).then_some((*id, record.version.at))
        });
        self.send_receipt_lines(peer, lines.collect(), out);
    }

    /// Whether this node is to drop `held` on the offer of the version `at`, since it would not get that.
    pub(super) fn is_replaced_in_private(&self, held: &Record, at: Hlc) -> bool {
        held.version.at < at && self.is_private_of_other_leaf(held)
    }

    /// Whether the writer of `record` is at another leaf now, and keeps the next version from this node.
    pub fn is_private_of_other_leaf(&self, record: &Record) -> bool {
        let writer = record.version.writer;
        let Some(rights) = self.hardened() else { return false };
        let is_other_leaf = |site: CellName| {
            self.is_confined_cell(&site)
                && !self.is_hub(&site)
                && !self.private_clearance(self.me).includes(&site)
        };

        is_private(&record.key)
            && writer != self.me
            && rights.site_of(writer).is_some_and(is_other_leaf)
    }

    /// The hubs that are not central, and have shared work. It reads all keys if any such cell states that role.
    pub(super) fn find_working_hubs(&self) -> BTreeSet<CellName> {
        let Some(rights) = self.hardened().filter(|_| self.set.scopes.has_leaves()) else {
            return BTreeSet::new();
        };
        let stated = self
            .set
            .scopes
            .complete()
            .filter(|cell| self.is_confined_cell(cell) && self.is_hub(cell));
        let mut hubs: BTreeSet<CellName> = stated.cloned().collect();
        if hubs.is_empty() {
            return hubs;
        }

        let declared = self.set.iter().filter(|record| Workloads::depends_on(&record.key));
        let declared: Vec<_> = declared.cloned().collect();
        let judge = Judge::new(rights, &declared);
        hubs.retain(|hub| self.summary_of(hub).is_some_and(|it| judge.has_shared_work(hub, it)));
        hubs
    }
}

/// Whether the records of `key` are private reports.
pub(super) fn is_private(key: &RecordKey) -> bool {
    ReportKind::of(key).is_some_and(ReportKind::is_private)
}
