//! Tracks the messages that the outbox holds for rows of databases.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::NodeId;
use wattle_contracts::message::MessageId;

/// Maximum number of settled messages that wait for the deletion of their rows. They stay if this node has stopped
/// serving their database. A row that is forgotten too early is relayed again by the next relay.
const MAX_SETTLED: usize = 1_000_000;

/// The relayed messages of one node, by their stable ids.
#[derive(Debug, Default)]
pub struct Copies {
    /// The stable id of each held sequence.
    ids: BTreeMap<u64, MessageId>,
    /// The number of sequences with each id. Retrying a parked message adds one.
    held: BTreeMap<MessageId, u32>,
    /// The messages that no group needs any more.
    settled: BTreeSet<MessageId>,
}

impl Copies {
    /// Whether the message `id` is held or settled.
    pub fn contains(&self, id: MessageId) -> bool {
        self.held.contains_key(&id) || self.settled.contains(&id)
    }

    /// Whether any message of `publisher` is held or settled.
    pub(super) fn has_any(&self, publisher: NodeId) -> bool {
        let first = self.held.range(MessageId { publisher, sequence: 0 }..).next();
        first.is_some_and(|(id, _)| id.publisher == publisher)
            || self.settled_of(publisher).next().is_some()
    }

    /// The settled messages of `publisher`, in order.
    pub(super) fn settled_of(&self, publisher: NodeId) -> impl Iterator<Item = MessageId> {
        let from = self.settled.range(MessageId { publisher, sequence: 0 }..).copied();
        from.take_while(move |id| id.publisher == publisher)
    }

    /// Forgets a settled message whose row is deleted.
    pub(super) fn forget(&mut self, id: MessageId) {
        self.settled.remove(&id);
    }

    pub(super) fn id_of(&self, sequence: u64) -> Option<MessageId> {
        self.ids.get(&sequence).copied()
    }

    /// Records that the outbox holds the message `id`, if it is a relayed one, under `sequence`.
    pub(super) fn hold(&mut self, sequence: u64, id: Option<MessageId>) {
        let Some(id) = id else { return };
        self.ids.insert(sequence, id);
        *self.held.entry(id).or_default() += 1;
    }

    /// Records that `sequence` has left the outbox: because it `is_settled`, or because it never reached the disk.
    pub(super) fn release(&mut self, sequence: u64, is_settled: bool) {
        let Some(id) = self.ids.remove(&sequence) else { return };
        match self.held.remove(&id) {
            Some(count @ 2..) => _ = self.held.insert(id, count - 1),
            _ if is_settled => _ = self.settled.insert(id),
            _ => {}
        }
        if self.settled.len() > MAX_SETTLED {
            self.settled.pop_first();
        }
    }
}
