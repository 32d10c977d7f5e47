//! Keeps a delivery's floor below the messages that have left their queue without being handled.
//!
//! A subscriber's node takes all messages below the floor for handled. A message that is parked, or has lost its subscriber,
//! continues under a new sequence. But a backup of this node may have it waiting under the old one, and after a restore it would
//! be skipped.

use std::ops::RangeInclusive;

use wattle_contracts::message::Group;

use super::{Log, bereft_queue};
use crate::outbox::{Outbox, QueueKey, Sending};

impl Outbox {
    /// Lowers the floor of a delivery with envelopes. Those then name the settled messages above it, which the receiver
    /// remembers as runs.
    pub(in crate::outbox) fn spare_unhandled(&self, sending: &mut Sending) {
        let key = QueueKey::own(sending.group.clone());
        let own = self.queues.get(&key);
        let Some(queue) = own.filter(|_| sending.on_behalf.is_none()) else { return };
        let is_unknown = self.has_unplaced_rows();
        let displaced = &self.logs.links.displaced;
        // If the floor passed only the first of the withdrawn copies in a bundle, the others would overtake their messages.
        let withdrawn = self.carried.withdrawn_from(&key, sending.floor);
        let known =
            [queue.first_set_aside(), displaced.first().map(|(first, _)| *first), withdrawn];
        let lowest = if is_unknown { Some(0) } else { known.into_iter().flatten().min() };
        let Some(lowest) = lowest else { return };

        sending.floor = sending.floor.min(lowest);
        for (&sequence, envelope) in sending.sequences.iter().zip(&mut sending.envelopes) {
            // A row may have had any sequence between its first and its present one.
            let row = displaced.first().filter(|(first, _)| *first < sequence);
            let row = row.map(|_| self.logs.links.last_displaced.min(sequence - 1));
            let before = queue.unhandled_before(sequence).max(row).filter(|_| !is_unknown);
            envelope.settled_from = Some(before.map_or(sequence, |before| before + 1));
        }
    }

    /// The sequences under which the unhandled rows of `group` may have waited before.
    pub(in crate::outbox) fn former_sequences(&self, group: &Group) -> Vec<RangeInclusive<u64>> {
        if self.has_unplaced_rows() {
            let everything = 0..=self.next;
            return vec![everything];
        }

        let queues = [group.clone(), bereft_queue(&group.declared())];
        let queues = queues.map(|queue| self.queues.get(&QueueKey::own(queue)));
        let is_unhandled = |present: u64| queues.iter().flatten().any(|it| it.holds(present));
        let displaced = self.logs.links.displaced.iter().filter(|(_, it)| is_unhandled(*it));
        displaced.map(|(first, present)| *first..=present.saturating_sub(1)).collect()
    }

    fn has_unplaced_rows(&self) -> bool {
        self.logs.open.values().filter(|log| log.is_on_node()).any(Log::has_unplaced_rows)
    }
}
