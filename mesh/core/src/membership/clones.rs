//! Makes a cloned node known beyond its cell, and notices the clone of a cell's only node.
//!
//! Statements stay within a cell, so only neighbours can [compare them](super::duplicates). They add the keys that are
//! used twice to their own labels, which the cell's summary passes on. A node without neighbours learns of its clone from
//! that summary: the record comes back with its own signature, and with contents that it never wrote.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use wattle_contracts::id::{Labels, NodeId};
use wattle_contracts::record::Summary;

use crate::time::Time;

/// The label with the ids.
const LABEL: &str = "wattle.cloned";

/// Maximum number of ids in it.
const MAX_REPORTED: usize = 8;

/// Number of its own last summaries that a node recognizes.
const REMEMBERED_SUMMARIES: usize = 4;

/// Time within which two foreign summaries show a clone. One alone may be from before a restore.
const EVIDENCE_TIME: Duration = Duration::from_secs(120);

/// Adds the `cloned` nodes to a node's labels.
pub fn announce(labels: &mut Labels, cloned: &BTreeSet<NodeId>) {
    let ids: Vec<String> = cloned.iter().take(MAX_REPORTED).map(ToString::to_string).collect();
    if !ids.is_empty() {
        labels.insert(LABEL.into(), ids.join(" "));
    }
}

/// The cloned nodes that a node with these labels reports.
pub fn reported(labels: &Labels) -> impl Iterator<Item = NodeId> {
    let ids = labels.get(LABEL).into_iter().flat_map(|ids| ids.split(' '));
    ids.take(MAX_REPORTED).filter_map(|id| id.parse().ok())
}

/// Removes the report from a node's labels.
pub fn remove(labels: &mut Labels) {
    labels.remove(LABEL);
}

/// The evidence that another machine writes summaries with this node's key.
#[derive(Debug, Default)]
pub struct SecondWriter {
    written: VecDeque<Summary>,
    /// The times at which the last two foreign summaries arrived, the earlier one first.
    foreign: [Option<Time>; 2],
}

impl SecondWriter {
    /// Notes a summary that this node writes.
    pub fn wrote(&mut self, summary: &Summary) {
        self.written.push_front(summary.clone());
        self.written.truncate(REMEMBERED_SUMMARIES);
    }

    /// Notes a new summary with this node's signature.
    pub fn read(&mut self, now: Time, summary: &Summary) {
        // Before its first write, it can only have read a summary of its own last run.
        if !self.written.is_empty() && !self.written.contains(summary) {
            let [_, last] = self.foreign;
            self.foreign = [last, Some(now)];
        }
    }

    /// Whether there is such a machine.
    pub fn exists(&self, now: Time) -> bool {
        let [earlier, _] = self.foreign;
        earlier.is_some_and(|at| now.since(at) < EVIDENCE_TIME)
    }
}

#[cfg(test)]
mod tests {
    use wattle_contracts::record::CellMember;

    use super::*;

    const NODE: NodeId = NodeId::from_bytes([1; 32]);

    fn at(seconds: u64) -> Time {
        Time::since_start(Duration::from_secs(seconds))
    }

    fn summary(address: &str) -> Summary {
        let addresses = vec![address.to_owned()];
        let member =
            CellMember { node: NODE, addresses, labels: Labels::new(), serves: Default::default() };
        Summary { members: vec![member] }
    }

    #[test]
    fn only_repeated_summaries_that_a_node_never_wrote_show_a_clone() {
        let mut writer = SecondWriter::default();
        writer.read(at(0), &summary("last run"));
        writer.wrote(&summary("own"));
        writer.read(at(1), &summary("own"));
        writer.read(at(2), &summary("before the restore"));
        assert!(!writer.exists(at(3)));

        writer.read(at(4), &summary("clone"));
        assert!(writer.exists(at(5)));
        assert!(!writer.exists(at(4).plus(EVIDENCE_TIME)));
    }

    #[test]
    fn a_report_travels_in_the_labels_and_adds_none_while_all_is_well() {
        let mut labels = Labels::new();
        announce(&mut labels, &BTreeSet::new());
        assert!(labels.is_empty());

        announce(&mut labels, &[NODE].into());
        assert_eq!(reported(&labels).collect::<Vec<_>>(), [NODE]);
    }
}
