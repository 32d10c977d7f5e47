//! An operator's access to single messages: listing, skipping, retrying and deleting them.
//!
//! A message is named by its queue and its sequence. A sequence is never used again, so an outdated one finds nothing.

use std::time::Duration;

use wattle_contracts::id::Subject;
use wattle_contracts::message::Group;

use super::{Outbox, OutboxTime, Queue, QueueKey, Reach, Settled};
use crate::time::Time;

/// The reason with which a skipped message is parked.
const SKIPPED: &str = "skipped by an operator";

/// A message that waits or is parked in one queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeldMessage {
    /// The queue.
    pub group: Group,
    /// Its sequence.
    pub sequence: u64,
    /// Its subject.
    pub subject: Subject,
    /// Its age.
    pub age: Duration,
    /// Number of failures of its handler. It is not kept for a parked message.
    pub attempts: Option<u32>,
    /// Its state.
    pub state: MessageState,
}

/// The state of a [`HeldMessage`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MessageState {
    /// It waits for its turn, or for its subscriber.
    Waiting,
    /// It is being delivered.
    InFlight,
    /// It is sent again after this time.
    Backoff(Duration),
    /// It waits for an operator, for this reason.
    Parked(String),
}

/// The reason why a single message was not changed, or may not be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum MessageError {
    /// The queue has no such message.
    #[error("it has left its queue, or has a new sequence: list the messages again")]
    Gone,
    /// Its handler may be running.
    #[error("it is being delivered, and its handler has not responded yet: try again")]
    InFlight,
    /// It needs no skipping.
    #[error("it is parked already")]
    Parked,
    /// Skipping it here would not keep it from its handler.
    #[error("it crosses an air gap, and a bundle may have it already: skip it on the other side")]
    AcrossGap,
    /// See [`Outbox::copies_without_handler`].
    #[error(
        "it came in a bundle, and its group no longer subscribes to its subject: subscribe again, or drop it. If another \
         group has taken its place, its sender lists it under that group after the next bundle"
    )]
    NoHandler,
    /// It must not overtake this earlier message.
    #[error("it waits behind message {0} of its subject: retry or skip that one")]
    Behind(u64),
    /// It has no backoff to end.
    #[error(
        "it is neither parked nor in a backoff, and is sent as soon as its subscriber can take it: \
         see `wattle message outbox`"
    )]
    NotDelayed,
    /// The session of its log has ended during the change.
    #[error(
        "this node has stopped serving its database, and the change may be lost: list the messages again, and repeat \
         the command if it is unchanged"
    )]
    Interrupted,
}

impl Outbox {
    /// The messages in the queues of `group` that are still to be delivered, and that are in memory. The oldest of each
    /// queue comes first.
    pub fn waiting<'a>(
        &'a self,
        now: Time,
        time: OutboxTime,
        group: &'a Group,
    ) -> impl Iterator<Item = HeldMessage> + 'a {
        self.included_queues(group).flat_map(move |queue| {
            queue.1.sequences().filter_map(move |sequence| self.held(now, time, queue, sequence))
        })
    }

    /// The message `sequence` in each queue of `group` in which it waits or is parked.
    pub fn find(
        &self,
        now: Time,
        time: OutboxTime,
        group: &Group,
        sequence: u64,
    ) -> Vec<HeldMessage> {
        let queues = self.included_queues(group);
        queues.filter_map(|queue| self.held(now, time, queue, sequence)).collect()
    }

    /// Parks a message, so that the later ones of its subject go on. The driver stores the result, then calls
    /// [`Outbox::settled`].
    pub fn skip(&mut self, group: &Group, sequence: u64) -> Result<Settled, MessageError> {
        if self.carried.gaps.contains_key(&self.carried.key(group, sequence)) {
            return Err(MessageError::AcrossGap);
        }
        let (queue, is_parked) = self.idle(group, sequence)?;
        if is_parked {
            return Err(MessageError::Parked);
        }
        queue.take_out(sequence);
        Ok(Settled::Parked(SKIPPED.into()))
    }

    /// Deletes a message that waits or is parked. The driver stores the result, then calls [`Outbox::settled`].
    pub fn drop_one(&mut self, group: &Group, sequence: u64) -> Result<Settled, MessageError> {
        self.idle(group, sequence)?.0.take_out(sequence);
        self.record_drop(sequence, group);
        Ok(Settled::Handled)
    }

    /// Ends the backoff of a message, or requeues a parked one. In that case, the result is as for [`Outbox::unpark`].
    pub fn retry_one(
        &mut self,
        time: OutboxTime,
        group: &Group,
        sequence: u64,
        reach: &impl Reach,
    ) -> Result<Vec<(u64, u64)>, MessageError> {
        let queue = self.queues.get(&self.carried.key(group, sequence));
        let subject = queue.and_then(|queue| queue.subject(sequence));
        if subject
            .is_some_and(|subject| self.is_copy_without_handler(group, sequence, &subject, reach))
        {
            return Err(MessageError::NoHandler);
        }

        let (queue, _) = self.idle(group, sequence)?;
        if queue.take_one_parked(sequence) {
            return Ok(self.requeue(time, group, vec![sequence]));
        }
        queue.hurry(sequence).map(|()| Vec::new())
    }

    /// The queue of a message that is to be changed, and whether it is parked there. One in flight is refused: its
    /// acknowledgement would contradict the change.
    fn idle(&mut self, group: &Group, sequence: u64) -> Result<(&mut Queue, bool), MessageError> {
        let key = self.carried.key(group, sequence);
        let queue = self.queues.get_mut(&key).ok_or(MessageError::Gone)?;
        let (_, state) = queue.state_of(Time::ZERO, sequence).ok_or(MessageError::Gone)?;
        if state == MessageState::InFlight {
            return Err(MessageError::InFlight);
        }
        self.changed.insert(key);
        Ok((queue, matches!(state, MessageState::Parked(_))))
    }

    /// The queues of `group` and of its instances.
    pub(super) fn included_queues<'a>(
        &'a self,
        group: &'a Group,
    ) -> impl Iterator<Item = (&'a QueueKey, &'a Queue)> {
        let from = self.queues.range(QueueKey::own(group.clone())..);
        from.take_while(move |(key, _)| group.includes(&key.group))
    }

    fn held(
        &self,
        now: Time,
        time: OutboxTime,
        (key, queue): (&QueueKey, &Queue),
        sequence: u64,
    ) -> Option<HeldMessage> {
        let (subject, state) = queue.state_of(now, sequence)?;
        Some(HeldMessage {
            group: key.group.clone(),
            sequence,
            subject: subject.clone(),
            age: time.since(self.messages.get(sequence)?.taken),
            attempts: queue.attempts(sequence),
            state,
        })
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;
    use rand::rngs::SmallRng;
    use wattle_contracts::id::NodeId;
    use wattle_contracts::message::{DeliveryReply, DeliveryStop, GroupSite};

    use super::*;
    use crate::outbox::{Action, Config, SendOutcome, Sending};

    const TIME: OutboxTime = OutboxTime(0);

    struct OneNode;

    impl Reach for OneNode {
        fn connected(&self, _: NodeId) -> bool {
            true
        }

        fn serving(&self, _: &Group) -> Vec<NodeId> {
            vec![NodeId::from_bytes([1; 32])]
        }

        fn vacated(&self, _: &GroupSite) -> Option<OutboxTime> {
            None
        }
    }

    /// An outbox with the messages 1 and 2 of one subject for `groups`.
    fn outbox(groups: &[Group]) -> Outbox {
        let mut outbox = Outbox::new(Config::default(), 1, [], []);
        let groups = groups.iter().cloned().collect();
        for _ in 0..2 {
            let sequence = outbox.publish(TIME, &"a".parse().unwrap(), 1, &groups, None).unwrap();
            outbox.written(sequence, true);
        }
        outbox
    }

    /// The deliveries that begin while the clock stands still.
    fn sent(outbox: &mut Outbox) -> Vec<Sending> {
        let mut actions = Vec::new();
        outbox.step_changed(Time::ZERO, TIME, &OneNode, &mut actions);
        let delivery = |action| match action {
            Action::Deliver(sending) => Some(sending),
            _ => None,
        };
        actions.into_iter().filter_map(delivery).collect()
    }

    fn fail(outbox: &mut Outbox, sending: &Sending) {
        let reply = DeliveryReply { handled: 0, stopped: Some(DeliveryStop::Failed("no".into())) };
        let mut random = SmallRng::seed_from_u64(1);
        let outcome = SendOutcome::Answered(reply);
        outbox.outcome(Time::ZERO, sending, outcome, &mut random, &mut Vec::new());
    }

    #[test]
    fn a_message_changes_only_between_its_attempts_and_takes_its_backoff_along() {
        let groups = ["shop".parse::<Group>().unwrap()];
        let mut outbox = outbox(&groups);
        let [group] = &groups;
        let first = sent(&mut outbox).remove(0);
        assert_eq!(outbox.skip(group, 1), Err(MessageError::InFlight));
        assert_eq!(outbox.drop_one(group, 2), Err(MessageError::InFlight));
        assert_eq!(outbox.retry_one(TIME, group, 1, &OneNode), Err(MessageError::InFlight));

        fail(&mut outbox, &first);
        assert_eq!(outbox.retry_one(TIME, group, 2, &OneNode), Err(MessageError::Behind(1)));
        assert!(sent(&mut outbox).is_empty());
        assert_eq!(outbox.retry_one(TIME, group, 1, &OneNode), Ok(Vec::new()));
        assert_eq!(outbox.retry_one(TIME, group, 1, &OneNode), Err(MessageError::NotDelayed));
        let second = sent(&mut outbox).remove(0);
        fail(&mut outbox, &second);

        let how = outbox.skip(group, 1).unwrap();
        assert_eq!(outbox.drop_one(group, 1), Err(MessageError::Gone));
        outbox.settled(group, 1, how);
        assert_eq!(sent(&mut outbox)[0].sequences, [2]);
        assert_eq!(outbox.retry_one(TIME, group, 1, &OneNode), Ok(vec![(1, 3)]));
    }

    #[test]
    fn a_change_leaves_the_message_in_the_queues_of_other_sites() {
        let groups = ["shop:cell=north", "shop:cell=south"].map(|it| it.parse::<Group>().unwrap());
        let mut outbox = outbox(&groups);
        let [north, south] = &groups;
        let how = outbox.drop_one(north, 1).unwrap();
        outbox.settled(north, 1, how);

        let found = outbox.find(Time::ZERO, TIME, &north.declared(), 1);
        assert_eq!(Vec::from_iter(found.iter().map(|message| &message.group)), [south]);
        assert_eq!(outbox.waiting(Time::ZERO, TIME, &north.declared()).count(), 3);
    }
}
