//! Decides which summaries are trusted: those written by a member of the cell, as far as this node
//! can know.
//!
//! All hubs hold the same records, but the summaries that a node trusts depend on the nodes that
//! it has met. Nodes may differ in that without affecting replication.

use std::collections::BTreeMap;
use std::sync::Arc;

use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::record::{Summary, Version};

use super::transit::Transit;
use super::{CellRole, Cells, KnownCell, MAX_CELLS, at, metered, ranked, reach};

impl Cells {
    /// Updates the known summaries, each with the version of its record. This cell's own may be
    /// among them. `announced_cells` are the connected nodes, each with the cell that it announced.
    ///
    /// A summary is rejected if its writer is not in the cell: the writer announced another cell,
    /// or it is listed in another cell's unexpired summary and was not listed in this cell's. The
    /// cell's previous summary then stays trusted. Returns the cell and the writer of each rejected
    /// summary.
    pub fn hear<'a>(
        &mut self,
        summaries: impl Iterator<Item = (&'a CellName, Version, &'a Summary)>,
        announced_cells: &BTreeMap<NodeId, CellName>,
    ) -> Vec<(CellName, NodeId)> {
        let others = summaries.filter(|(cell, _, _)| **cell != self.cell);
        let (mut known, mut strangers) = (BTreeMap::new(), Vec::new());
        let mut is_news = false;
        // Number of already trusted summaries that may still follow.
        let mut waiting = self.known.len();
        for (cell, version, summary) in others {
            let old = self.known.get(cell);
            // Already trusted cells get a slot first.
            let has_place = old.is_some() || known.len() + waiting < MAX_CELLS;
            if !has_place {
                continue;
            }
            waiting -= usize::from(old.is_some());
            let is_same = |old: &KnownCell| old.version == version && *old.summary == *summary;
            if old.is_some_and(is_same) {
                known.extend(old.map(|old| (cell.clone(), old.clone())));
            } else if self.is_in(version, cell, announced_cells) {
                let nodes = summary.members.iter().map(|member| member.node);
                let ranked = ranked(cell, nodes.filter(|node| *node != self.me));
                let (role, summary) = (CellRole::of(summary), Arc::new(summary.clone()));
                let is_metered = metered::nodes(&summary).next().is_some();
                let transit = Transit::of(&summary);
                let new = KnownCell { version, summary, ranked, role, transit, is_metered };
                known.insert(cell.clone(), new);
                is_news = true;
            } else {
                known.extend(old.map(|old| (cell.clone(), old.clone())));
                strangers.push((cell.clone(), version.writer));
            }
        }
        is_news |= known.len() != self.known.len();
        self.known = known;
        if is_news {
            self.names.clear();
            for (cell, known) in &self.known {
                let nodes = known.ranked.iter().map(|node| (reach::short(*node), cell.clone()));
                self.names.extend(nodes);
            }
            self.summaries_changed();
        }
        strangers
    }

    /// Whether the writer may be in `cell`, by its own announcement or else by the summaries
    /// trusted so far. An unknown writer passes, since it may have just joined.
    fn is_in(
        &self,
        version: Version,
        cell: &CellName,
        announced_cells: &BTreeMap<NodeId, CellName>,
    ) -> bool {
        let writer = version.writer;
        if writer == self.me {
            return *cell == self.cell;
        }
        if let Some(said) = announced_cells.get(&writer) {
            return said == cell;
        }
        let lists =
            |known: &KnownCell| known.summary.members.iter().any(|member| member.node == writer);
        let is_listed = self.known.get(cell).is_some_and(lists);
        let young = |known: &KnownCell| at(version) <= self.believed_until(known);
        let is_elsewhere =
            |(other, known): (&CellName, &KnownCell)| other != cell && young(known) && lists(known);
        if is_listed {
            return true;
        }
        let mut elsewhere = self.known.iter().filter(|entry| is_elsewhere(*entry));
        let Some((_, old)) = elsewhere.next() else { return true };
        // Nobody rewrites the summary of a cell whose only node has moved. That node may found one new cell.
        old.summary.members.len() == 1
            && at(old.version) < at(version)
            && !self.known.contains_key(cell)
            && elsewhere.next().is_none()
    }
}
