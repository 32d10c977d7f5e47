//! Chooses the node that runs a timer, among those that could.
//!
//! It is the first by rank on which the timer does not keep failing. So a timer stays where it succeeds, for instance on the only
//! machine with a cable to its device. If it fails on all nodes, they take turns. Each node derives this from the recorded runs,
//! and a node gives way by its own record, before any other can know of that.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::{ComponentId, LabelSelector, Labels, NodeId};
use wattle_contracts::record::TimerRun;

use super::TimerId;
use crate::placement::{Candidate, rank};

/// Number of calls in a row that may fail on a node, before the next run goes to another.
pub const MAX_FAILED_CALLS: u32 = 3;

/// The one of `hosts` that runs `timer`. Each timer has an order of its own, so that they are spread.
pub(super) fn first(
    timer: &TimerId,
    hosts: impl Iterator<Item = NodeId>,
    runs: &BTreeMap<NodeId, TimerRun>,
    older: &BTreeSet<NodeId>,
) -> Option<NodeId> {
    let name = ComponentId::new(timer.app.clone(), timer.name.clone());
    let labels = Labels::new();
    let hosts: Vec<Candidate<'_>> = hosts.map(|node| Candidate { node, labels: &labels }).collect();
    let ranked = rank(&name, &LabelSelector::new(), &hosts);

    // An older node goes by rank alone, and would wait for the one that has given way.
    if ranked.iter().any(|node| older.contains(node)) {
        return ranked.first().copied();
    }

    let gave_way = |node: &NodeId| {
        let run = runs.get(node)?;
        (run.failure.is_some() && run.failed >= MAX_FAILED_CALLS).then_some(run.planned)
    };
    ranked.into_iter().min_by_key(gave_way)
}
