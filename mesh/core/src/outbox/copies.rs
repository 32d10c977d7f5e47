//! Tracks the copies that the node's disk holds of the rows of logs.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::message::MessageId;

/// Maximum number of copies that were settled before their log has read their rows. They stay if this node has stopped
/// serving their database. A row that is forgotten too early is delivered again.
const MAX_SETTLED: usize = 1_000_000;

/// The copies on one node, by their stable ids.
#[derive(Debug, Default)]
pub(super) struct Copies {
    /// The stable id of each held sequence.
    ids: BTreeMap<u64, MessageId>,
    /// The sequences with each id. Retrying a parked message adds one.
    held: BTreeSet<(MessageId, u64)>,
    /// The messages that no group needs any more.
    settled: BTreeSet<MessageId>,
}

impl Copies {
    /// Whether the message `id` is held or settled.
    pub(super) fn contains(&self, id: MessageId) -> bool {
        self.settled.contains(&id) || !self.sequences_of(id).is_empty()
    }

    /// The sequences under which the message `id` is held.
    pub(super) fn sequences_of(&self, id: MessageId) -> Vec<u64> {
        self.held.range((id, 0)..=(id, u64::MAX)).map(|(_, sequence)| *sequence).collect()
    }

    /// Forgets a settled message of which its log knows.
    pub(super) fn forget(&mut self, id: MessageId) {
        self.settled.remove(&id);
    }

    pub(super) fn id_of(&self, sequence: u64) -> Option<MessageId> {
        self.ids.get(&sequence).copied()
    }

    /// Records that the outbox holds the message `id`, if it is a copy, under `sequence`.
    pub(super) fn hold(&mut self, sequence: u64, id: Option<MessageId>) {
        let Some(id) = id else { return };
        self.ids.insert(sequence, id);
        self.held.insert((id, sequence));
    }

    /// Records that `sequence` has left the outbox: because it `is_settled`, or because it never reached the disk.
    pub(super) fn release(&mut self, sequence: u64, is_settled: bool) {
        let Some(id) = self.ids.remove(&sequence) else { return };
        self.held.remove(&(id, sequence));
        if is_settled && self.sequences_of(id).is_empty() {
            self.settled.insert(id);
        }
        if self.settled.len() > MAX_SETTLED {
            self.settled.pop_first();
        }
    }
}
