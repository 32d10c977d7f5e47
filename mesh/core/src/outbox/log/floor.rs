//! Keeps a delivery's floor below the messages that have left their queue without being handled.
//!
//! A subscriber's node takes all messages below the floor for handled. A message that is parked, or has lost its subscriber,
//! continues under a new sequence. But a backup of this node may have it waiting under the old one, and after a restore it would
//! be skipped.

use super::Log;
use crate::outbox::{Outbox, QueueKey, Sending};

impl Outbox {
    /// Lowers the floor of a delivery with envelopes. Those then name the settled messages above it, which the receiver
    /// remembers as runs.
    pub(in crate::outbox) fn spare_unhandled(&self, sending: &mut Sending) {
        let own = self.queues.get(&QueueKey::own(sending.group.clone()));
        let Some(queue) = own.filter(|_| sending.on_behalf.is_none()) else { return };
        let is_unknown =
            self.logs.open.values().filter(|log| log.is_on_node()).any(Log::has_unplaced_rows);
        let displaced = &self.logs.links.displaced;
        let known = [queue.first_set_aside(), displaced.first().map(|(first, _)| *first)];
        let lowest = if is_unknown { Some(0) } else { known.into_iter().flatten().min() };
        let Some(lowest) = lowest else { return };

        sending.floor = sending.floor.min(lowest);
        for (&sequence, envelope) in sending.sequences.iter().zip(&mut sending.envelopes) {
            let row = displaced.range(..(sequence, 0)).next_back().map(|(first, _)| *first);
            let before = queue.unhandled_before(sequence).max(row).filter(|_| !is_unknown);
            envelope.settled_from = Some(before.map_or(sequence, |before| before + 1));
        }
    }
}
