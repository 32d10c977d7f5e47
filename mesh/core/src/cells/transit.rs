//! Routes between two cells that can't connect, through a hub that both reach.
//!
//! A cell that misses another one asks for transit in its summary. A hub lists the asking cells that it is connected to
//! in its own summary, and the other cells reach them through that hub. Only direct connections are listed, so a route
//! crosses one hub, and can't loop. In a mesh whose cells all connect, the summaries contain none of this.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::{CellName, Labels};
use wattle_contracts::record::Summary;

use super::Cells;
use super::remote_cell::RemoteCell;

/// The hidden label of a cell that asks for transit.
const ASKS_LABEL: &str = "wattle.asks-transit";

/// The hidden label that lists the cells to which a hub offers transit.
pub(super) const OFFERS_LABEL: &str = "wattle.offers-transit";

/// Maximum number of cells to which one hub offers transit. Hubs come first.
const MAX_OFFERS: usize = 256;

/// Maximum number of search steps between two attempts to connect directly to a cell that is reached by transit.
const MAX_SEARCH_PAUSE: usize = 1024;

/// The statements of one summary about transit.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Transit {
    asks: bool,
    offers: BTreeSet<CellName>,
}

impl Transit {
    pub(super) fn of(summary: &Summary) -> Self {
        let label = |name: &str| summary.members.first()?.labels.get(name);
        let offers = label(OFFERS_LABEL).into_iter().flat_map(|names| names.split(','));
        let offers = offers.take(MAX_OFFERS).filter_map(|name| name.parse().ok()).collect();
        Self { asks: label(ASKS_LABEL).is_some(), offers }
    }
}

/// This cell's part in transit.
#[derive(Debug, Default)]
pub(super) struct TransitPlan {
    /// The hub through which each cell is reached that has no connection to this one.
    pub(super) through: BTreeMap<CellName, CellName>,
    /// The cells without a connection for which this one would ask.
    missed: Vec<CellName>,
    offers: Vec<CellName>,
}

impl Cells {
    /// Adds this cell's request and offers to its summary. A cell asks once the search for another has failed, and
    /// goes on asking, also across a restart, while it misses one.
    pub fn mark_transit(&self, summary: &mut Summary, previous: Option<&Summary>) {
        let (TransitPlan { missed, offers, .. }, search) = (&self.transit, self.config.search);
        let is_lasting = |cell: &CellName| {
            self.unreached.get(cell).is_some_and(|since| self.planned.since(*since) >= search)
        };
        let has_asked = || previous.is_some_and(|summary| Transit::of(summary).asks);
        let Some(first) = summary.members.first_mut() else { return };
        if missed.iter().any(is_lasting) || (!missed.is_empty() && has_asked()) {
            first.labels.insert(ASKS_LABEL.into(), "true".into());
        }
        if !offers.is_empty() {
            let names: Vec<String> = offers.iter().map(ToString::to_string).collect();
            first.labels.insert(OFFERS_LABEL.into(), names.join(","));
        }
    }

    pub(super) fn plan_transit(&self, cells: &BTreeMap<&CellName, RemoteCell<'_>>) -> TransitPlan {
        let online =
            cells.iter().filter(|(cell, _)| !self.offline_sites.separates(&self.cell, cell));
        let known = online.filter_map(|(cell, remote)| {
            Some((*cell, self.known.get(*cell)?, remote.is_reached()))
        });
        let (reached, unreached): (Vec<_>, Vec<_>) =
            known.partition(|(.., is_reached)| *is_reached);
        let hubs: Vec<_> = reached.iter().filter(|(_, known, _)| !known.role.is_leaf()).collect();
        let mut plan = TransitPlan::default();
        let all_hubs = self.hubs().count();
        for (cell, known, _) in &unreached {
            let is_hub = !known.role.is_leaf();
            let offering = hubs.iter().find(|(_, hub, _)| hub.transit.offers.contains(*cell));
            let offering = offering.filter(|_| is_hub || !self.is_leaf);
            plan.through.extend(offering.map(|(hub, ..)| ((*cell).clone(), (*hub).clone())));
            // A leaf asks only for a hub that is known to be up. Otherwise the death of a hub would make all leaves write.
            let has_other_hub = all_hubs > usize::from(is_hub);
            if offering.is_some() || (!self.is_leaf && has_other_hub) {
                plan.missed.push((*cell).clone());
            }
        }
        if !self.is_leaf {
            let mut asking: Vec<_> =
                reached.iter().filter(|(_, one, _)| one.transit.asks).collect();
            asking.sort_by_key(|(_, known, _)| known.role.is_leaf());
            plan.offers =
                asking.iter().take(MAX_OFFERS).map(|(cell, ..)| (*cell).clone()).collect();
        }
        plan
    }
}

/// Whether a cell that is reached by transit is dialled in this step of the search. The pauses double.
pub(super) fn is_searched(step: usize) -> bool {
    step.is_power_of_two() || step.is_multiple_of(MAX_SEARCH_PAUSE)
}

/// Removes the labels of transit from a node's labels.
pub(super) fn remove_marks(labels: &mut Labels) {
    labels.remove(ASKS_LABEL);
    labels.remove(OFFERS_LABEL);
}
