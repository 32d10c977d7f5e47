//! Notices writes that stay on a node which is not among a store's writers.
//!
//! A write does not tell which node has made it, so such a node may just be ahead with that of another writer. Only a write
//! that is still missing after [`Unmerged::PATIENCE`] is reported.

use std::collections::BTreeMap;
use std::time::Duration;

use wattle_contracts::id::NodeId;

use super::{Dot, Vector};
use crate::time::Time;

/// Maximum number of nodes that are watched.
const MAX_NODES: usize = 4_096;

/// For each watched node, one of its writes that the writers lack, and the time at which that is reported.
#[derive(Debug, Default)]
pub struct Unmerged(BTreeMap<NodeId, (Dot, Time)>);

impl Unmerged {
    /// The time that a write gets to arrive from a writer.
    pub const PATIENCE: Duration = Duration::from_secs(3);

    /// Notes that `node` has the writes `theirs`, and the writers have `merged`.
    pub fn note(&mut self, now: Time, node: NodeId, theirs: &Vector, merged: &Vector) {
        self.0.retain(|other, (dot, _)| {
            !merged.covers(*dot) && (*other != node || theirs.covers(*dot))
        });
        if let Some(dot) = theirs.dots().find(|dot| !merged.covers(*dot))
            && self.0.len() < MAX_NODES
        {
            self.0.entry(node).or_insert((dot, now.plus(Self::PATIENCE)));
        }
    }

    /// Whether a write of `node` has been missing for too long.
    pub fn is_overdue(&self, now: Time, node: NodeId) -> bool {
        self.0.get(&node).is_some_and(|(_, due)| *due <= now)
    }

    /// Ends the watch of the overdue nodes, and returns those whose write is not in `merged`.
    pub fn take_overdue(&mut self, now: Time, merged: &Vector) -> Vec<NodeId> {
        let overdue = self.0.extract_if(.., |_, (_, due)| *due <= now);
        overdue.filter(|(_, (dot, _))| !merged.covers(*dot)).map(|(node, _)| node).collect()
    }

    /// The next time after `now` at which a node becomes overdue.
    pub fn next_due(&self, now: Time) -> Option<Time> {
        self.0.values().map(|(_, due)| *due).filter(|due| *due > now).min()
    }
}
