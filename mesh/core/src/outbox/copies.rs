//! Tracks the copies that the node's disk holds of the rows of logs.
//!
//! A *whole* copy was made for all queues that need its row, so those that it lacks have settled the message. A node of 0.3
//! relies on that, and so does a log that finds no progress for a row. Any other copy is *partial*, and is stored under an id
//! that 0.3 does not connect with the row.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::NodeId;
use wattle_contracts::message::MessageId;

/// Maximum number of copies that were settled before their log has read their rows. They stay if this node has stopped
/// serving their database. A row that is forgotten too early is delivered again.
const MAX_SETTLED: usize = 1_000_000;

/// The copies on one node, by their stable ids.
#[derive(Debug, Default)]
pub(super) struct Copies {
    /// The stable id of each held sequence, or its [`partial_id`].
    ids: BTreeMap<u64, MessageId>,
    /// The sequences with each id. Retrying a parked message adds one.
    held: BTreeSet<(MessageId, u64)>,
    /// The messages that no group needs any more.
    settled: BTreeSet<MessageId>,
}

/// The id under which a partial copy of the message `id` is stored.
pub(super) fn partial_id(id: MessageId) -> MessageId {
    MessageId { publisher: NodeId::from_bytes(id.publisher.as_bytes().map(|byte| !byte)), ..id }
}

impl Copies {
    /// Whether the message `id` has a whole copy, held or settled, and no partial one.
    pub(super) fn is_whole(&self, id: MessageId) -> bool {
        (self.settled.contains(&id) || self.held_as(id).next().is_some())
            && self.held_as(partial_id(id)).next().is_none()
    }

    /// The sequences of all copies of the message `id`.
    pub(super) fn sequences_of(&self, id: MessageId) -> Vec<u64> {
        self.held_as(id).chain(self.held_as(partial_id(id))).collect()
    }

    pub(super) fn sequences(&self) -> impl Iterator<Item = u64> {
        self.ids.keys().copied()
    }

    fn held_as(&self, id: MessageId) -> impl Iterator<Item = u64> {
        self.held.range((id, 0)..=(id, u64::MAX)).map(|(_, sequence)| *sequence)
    }

    /// Forgets a settled message of which its log knows.
    pub(super) fn forget(&mut self, id: MessageId) {
        self.settled.remove(&id);
        self.settled.remove(&partial_id(id));
    }

    /// Records that a queue has lost the copy `sequence` of the message `id` without having settled it.
    pub(super) fn make_partial(&mut self, sequence: u64, id: MessageId) {
        if self.held.remove(&(id, sequence)) {
            self.hold(sequence, Some(partial_id(id)));
        }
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
        if is_settled && self.held_as(id).next().is_none() {
            self.settled.insert(id);
        }
        if self.settled.len() > MAX_SETTLED {
            self.settled.pop_first();
        }
    }
}
