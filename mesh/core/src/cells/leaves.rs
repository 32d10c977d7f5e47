//! The plan for connections that end in a leaf.
//!
//! A leaf dials the hubs, and spreads over their nodes by a hash of its own name. A hub exchanges records with the
//! leaves that connect, and dials only those that stay away. Leaves connect to each other only while they reach no hub.

use std::time::Duration;

use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::record::Summary;

use super::remote_cell::{RemoteCell, seeker, sought};
use super::{CellPlan, Cells, KnownCell, ranked, reach};
use crate::time::Time;

/// Maximum number of unreached leaves that one node of a hub dials at a time. Most are behind a NAT or offline, and
/// each attempt occupies a slot until it times out.
pub const MAX_SOUGHT_LEAVES: usize = 8;

/// A leaf, with the current step of the search for it.
pub(super) type SearchedLeaf<'a> = (&'a CellName, &'a RemoteCell<'a>, usize);

impl Cells {
    /// Sets whether this node's cell is a leaf.
    pub fn set_leaf(&mut self, is_leaf: bool) {
        self.inputs.is_stale |= self.is_leaf != is_leaf;
        self.is_leaf = is_leaf;
    }

    /// Plans a hub's side of its connections to `leaves`. Returns the time at which that plan expires.
    pub(super) fn plan_as_hub(
        &self,
        now: Time,
        leaves: &[SearchedLeaf<'_>],
        plan: &mut CellPlan,
    ) -> Time {
        let (own, mut missing) = (&self.inputs.own, Vec::new());
        for (cell, RemoteCell { members, linked, holders }, step) in leaves {
            plan.bridges.extend(holders.keys());
            if !linked.is_empty() {
                plan.bridges.insert(self.me);
                plan.remote_peers.extend(linked);
                // One connection stays even if this side opened it, since the leaf may be unable to.
                let holding = holders.keys().copied().chain([self.me]);
                if ranked(cell, holding).first() == Some(&self.me) {
                    plan.kept.extend(members.ranked.iter().find(|node| linked.contains(node)));
                }
            } else if *step > 0 && seeker(own, *step) == Some(self.me) {
                missing.extend(sought(own, members, *step));
            }
        }
        if missing.len() <= MAX_SOUGHT_LEAVES {
            plan.wanted.extend(missing);
            return Time::NEVER;
        }
        let search = self.config.search.as_secs().max(1);
        let round = now.elapsed().as_secs() / search;
        let start = usize::try_from(round).unwrap_or(0).wrapping_mul(MAX_SOUGHT_LEAVES);
        let turn = missing.iter().cycle().skip(start % missing.len());
        plan.wanted.extend(turn.take(MAX_SOUGHT_LEAVES));
        Time::since_start(Duration::from_secs((round + 1) * search))
    }

    /// Plans a leaf's connections to the other `leaves` that it has met. `hub_step` is the lowest step of the searches
    /// for the hubs.
    pub(super) fn plan_as_leaf(
        &self,
        hub_step: Option<usize>,
        leaves: &[SearchedLeaf<'_>],
        plan: &mut CellPlan,
    ) {
        for (_, RemoteCell { members, linked, .. }, _) in leaves {
            // The other side may need this connection. If not, the side that opened it closes it.
            plan.remote_peers.extend(linked);
            if plan.is_stranded {
                plan.wanted.extend(linked);
            }
            if linked.is_empty() && hub_step != Some(0) {
                plan.wanted.extend(members.ranked.iter().take(self.config.bridges));
            }
        }
    }

    /// The summaries of the other cells that are hubs.
    pub fn hubs(&self) -> impl Iterator<Item = (&CellName, &Summary)> {
        let hubs = self.known.iter().filter(|(_, known)| !known.role.is_leaf());
        hubs.map(|(cell, known)| (cell, &*known.summary))
    }

    /// Whether a node of this cell is connected to a node that belongs neither to this cell nor to a hub.
    pub fn is_linked_to_leaf(&self) -> bool {
        let is_hub = |cell: &CellName| {
            self.known.get(cell).is_some_and(|KnownCell { role, .. }| !role.is_leaf())
        };
        let cell_of = |node: &NodeId| self.inputs.announced_cells.get(node);
        let mut own: Vec<u64> = self.inputs.own.iter().copied().map(reach::short).collect();
        own.sort_unstable();
        let is_leaf = |name: u64| {
            own.binary_search(&name).is_err() && !self.names.get(&name).is_some_and(is_hub)
        };
        let reports = self.inputs.near.values().filter_map(|near| near.report.as_deref());
        self.inputs.linked.iter().filter_map(cell_of).any(|cell| !is_hub(cell))
            || reports.flat_map(reach::ReachReport::connected).any(is_leaf)
    }
}
