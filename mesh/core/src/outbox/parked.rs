//! An operator's changes: retrying and deleting messages.

use wattle_contracts::id::Subject;
use wattle_contracts::message::Group;

use super::carried::Unhandled;
use super::{Origin, Outbox, OutboxTime, Queue, QueueKey, Reach, cost};

impl Outbox {
    /// Requeues each message that is parked for `group`, with a new sequence and a full lifetime.
    /// Returns the old and new sequences, for the driver to store and then pass to
    /// [`Outbox::unparked`]. Meanwhile the messages don't count as parked, so no other operation
    /// takes them. [Copies without a handler](Outbox::copies_without_handler) stay parked.
    pub fn unpark(
        &mut self,
        time: OutboxTime,
        group: &Group,
        reach: &impl Reach,
    ) -> Vec<(u64, u64)> {
        let parked = self.parked_for(group);
        let parked = parked
            .filter(|(own, subject)| !self.is_copy_without_handler(group, *own, subject, reach));
        let mut parked: Vec<u64> = parked.map(|(own, _)| own).collect();
        parked.retain(|own| {
            let queue = self.queues.get_mut(&self.carried.key(group, *own));
            queue.is_some_and(|queue| queue.take_one_parked(*own))
        });
        self.requeue(time, group, parked)
    }

    /// Number of parked messages from bundles for which `group` has no handler. A retry here would deliver nothing, and only
    /// their publisher can hand them to another group.
    pub fn copies_without_handler(&self, group: &Group, reach: &impl Reach) -> usize {
        let parked = self.parked_for(group);
        parked
            .filter(|(own, subject)| self.is_copy_without_handler(group, *own, subject, reach))
            .count()
    }

    pub(super) fn is_copy_without_handler(
        &self,
        group: &Group,
        own: u64,
        subject: &Subject,
        reach: &impl Reach,
    ) -> bool {
        self.carried.origins.get(own).is_some() && !reach.has_handler(group, subject)
    }

    fn parked_for<'a>(&'a self, group: &'a Group) -> impl Iterator<Item = (u64, &'a Subject)> {
        let queues = self.included_queues(group).filter(move |(key, _)| key.group == *group);
        queues.flat_map(|(_, queue)| queue.parked()).map(|(own, subject, _)| (own, subject))
    }

    /// Like [`Outbox::unpark`], for `parked` messages that were taken from their queues.
    pub(super) fn requeue(
        &mut self,
        time: OutboxTime,
        group: &Group,
        parked: Vec<u64>,
    ) -> Vec<(u64, u64)> {
        let mut moved = Vec::new();
        for old in parked {
            let queue = self.queues.get(&self.carried.key(group, old));
            let subject = queue.and_then(|queue| queue.leaving_subject(old));
            let (Some(held), Some(subject)) = (self.messages.get(old), subject) else { continue };
            let body = u64::from(held.size).saturating_sub(cost(&subject, 0));
            let body = usize::try_from(body).unwrap_or(usize::MAX);
            let account = held.account;
            self.copies.hold(self.next, self.copies.id_of(old));
            self.relink(old, self.next, time);
            if let Some(origin) = self.carried.origins.get(old).copied() {
                self.carried.add_origin(self.next, Origin { is_retried: true, ..origin });
            }
            moved.push((old, self.accept(time, account, &subject, body, [group.clone()].into())));
        }
        moved
    }

    /// Reports whether the new sequences of [`Outbox::unpark`] have replaced the old ones on disk.
    pub fn unparked(&mut self, group: &Group, moved: &[(u64, u64)], on_disk: bool) {
        for (old, new) in moved {
            if on_disk {
                self.log_unparked(*new, group);
                // It may also be parked across an air gap, where another retry would repeat it.
                let key = self.carried.key(group, *old);
                if self.carried.gaps.contains_key(&key) {
                    self.carried.note_withdrawn(&key, *old);
                }
            }
            self.written(*new, on_disk);
            self.left(group, *old, on_disk);
        }
    }

    /// Takes the messages that are parked for `group`, for the driver to delete and then pass to
    /// [`Outbox::dropped`]. Meanwhile they don't count as parked, so no other operation takes them.
    pub fn take_parked(&mut self, group: &Group) -> Vec<u64> {
        let parked: Vec<u64> = self.queues_mut(group).flat_map(Queue::take_parked).collect();
        parked.iter().for_each(|own| self.carried.give_up(group, *own, Unhandled::Dropped));
        parked
    }

    /// Reports whether the messages from [`Outbox::take_parked`] were deleted from the disk. If
    /// not, they are parked again.
    pub fn dropped(&mut self, group: &Group, sequences: &[u64], on_disk: bool) {
        for sequence in sequences {
            if on_disk {
                self.record_drop(*sequence, group);
            } else {
                self.carried.take_back(group, *sequence);
            }
            self.left(group, *sequence, on_disk);
        }
    }

    /// Stops the delivery of all messages that wait for `group`, and returns their sequences. The
    /// driver records them as [`Settled::Handled`], then calls [`Outbox::settled`] for each. A
    /// message that is in flight may still reach its handler, but is not sent again.
    pub fn drop_waiting(&mut self, group: &Group) -> Vec<u64> {
        let sequences: Vec<u64> = self.queues_mut(group).flat_map(Queue::drop_waiting).collect();
        sequences.iter().for_each(|sequence| self.record_drop(*sequence, group));
        sequences
    }

    /// Tells the log or the publisher of a message that it leaves `group` without being handled.
    pub(super) fn record_drop(&mut self, sequence: u64, group: &Group) {
        self.carried.give_up(group, sequence, Unhandled::Dropped);
        self.log_dropped(sequence, group);
    }

    fn left(&mut self, group: &Group, sequence: u64, on_disk: bool) {
        let queue = self.queues.get_mut(&self.carried.key(group, sequence));
        let gone = queue.is_some_and(|queue| queue.left(sequence, on_disk));
        if gone {
            self.release(sequence, group);
        }
    }

    /// The queues of exactly this group: that of this node's messages, and one for each carried stream.
    fn queues_mut(&mut self, group: &Group) -> impl Iterator<Item = &mut Queue> {
        let from = self.queues.range_mut(QueueKey::own(group.clone())..);
        from.take_while(move |(key, _)| key.group == *group).map(|(_, queue)| queue)
    }
}
