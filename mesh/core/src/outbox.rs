//! Durable messages, which survive a partition: this node stores each published message until every
//! subscribed group has handled it.
//!
//! The two halves are [`Outbox`] on the publisher's node, and [`Inbox`] on the subscriber's node,
//! with a [`Handling`] for each delivery. Together they guarantee:
//!
//! - **At least once.** A message that [`Outbox::written`] has confirmed is delivered to each group
//!   that was subscribed then, until a node acknowledges it, it expires, or its handler has failed
//!   too often (then it is parked, and an operator decides).
//! - **In order** per publisher's node, group and subject. While a message is retried, later
//!   messages of its subject wait; other subjects continue.
//! - **Once while the node stays the same.** Every delivery carries a floor: the sequence below
//!   which everything is settled. Above it, the receiver stores on disk what it has handled. The
//!   publisher runs at most [`Config::window`] messages ahead of the oldest unsettled one, which
//!   bounds that state.
//!
//! A group's messages stick to one node for as long as it is reachable, since only that node knows
//! what it has handled. While it is unknown whether a message was handled, another node is tried
//! only after the first has been unreachable, or has kept responding that the component does not
//! run there, for [`Config::move_after`]. That message may then be handled twice.
//!
//! This module does no I/O: the driver writes to disk, sends, and reports the outcome. A message
//! counts as settled only once that is on disk ([`Outbox::settled`]), so the floor sent to a
//! receiver never decreases, whatever crashes. After a restore from a backup, the node continues in
//! a new [`Epoch`].

mod age;
mod call;
mod epoch;
mod handling;
mod inbox;
mod limits;
mod queue;
mod reach;
mod refused;
mod space;
mod status;
mod subscriptions;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::Rng;
use wattle_contracts::id::{NodeId, Subject};
use wattle_contracts::message::{DeliveryReply, Group};
use wattle_contracts::trust::UnixMillis;

pub use self::age::{AgeClock, BootTime, ClockNote, OutboxTime};
pub use self::call::{CONTRACT, DELIVERY_FUNCTION, DELIVERY_TIMEOUT, call_header};
pub use self::epoch::Epoch;
pub use self::handling::{Conditions, Handling, Next};
pub use self::inbox::Inbox;
pub use self::limits::{Config, DISK_RETRY_DELAY, EXPIRY_CHECK_INTERVAL};
use self::queue::Queue;
pub use self::reach::{DeliveryCandidate, Reach, by_preference};
pub use self::refused::{Refused, check_delivery, is_from_publisher, is_passed_on};
use self::space::Space;
pub use self::space::{Full, is_within_share};
pub use self::status::{GroupStatus, ParkedMessage};
pub use self::subscriptions::{MessageOrigin, Subscriptions};
use super::time::Time;

/// Estimated disk overhead of a message besides its body and its subject, in bytes.
const BYTES_PER_MESSAGE: u64 = 128;

/// The messages that this node holds for others.
#[derive(Debug)]
pub struct Outbox {
    config: Config,
    /// The sequence of the next message.
    next: u64,
    space: Space,
    messages: BTreeMap<u64, Held>,
    queues: BTreeMap<Group, Queue>,
}

/// A message that is held; its body is on disk.
#[derive(Debug)]
struct Held {
    subject: Subject,
    size: u64,
    taken: OutboxTime,
    /// The groups that have not settled it.
    groups: BTreeSet<Group>,
}

/// A message as it is found on disk at the start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredMessage {
    /// Its sequence.
    pub sequence: u64,
    /// Its subject.
    pub subject: Subject,
    /// The size of its body, in bytes.
    pub size: usize,
    /// The time at which it was published.
    pub taken: OutboxTime,
    /// The groups that have not settled it, with the last failure where it is parked.
    pub groups: Vec<(Group, Option<String>)>,
}

/// The stored state of a group from before the start.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoredGroup {
    /// The node to which its messages went.
    pub node: Option<NodeId>,
    /// Number of its messages that have expired.
    pub expired: u64,
}

/// An action for the driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Send these messages, and report the result to [`Outbox::outcome`].
    Deliver(Sending),
    /// Store that a group is done with a message, then call [`Outbox::settled`].
    Settle {
        /// The group.
        group: Group,
        /// The message.
        sequence: u64,
        /// The result.
        how: Settled,
    },
    /// Store the node to which a group's messages go.
    Assign {
        /// The group.
        group: Group,
        /// The node.
        node: NodeId,
    },
}

/// Messages of one subject on their way to one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sending {
    /// The receiving group.
    pub group: Group,
    /// The receiving node.
    pub node: NodeId,
    /// The subject of the messages.
    pub subject: Subject,
    /// The sequences of the messages, in order.
    pub sequences: Vec<u64>,
    /// All messages of this group below this sequence are settled.
    pub floor: u64,
}

/// The final result of a message for a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Settled {
    /// It was handled.
    Handled,
    /// It expired.
    Expired,
    /// Its handler failed too often; it is kept until an operator decides. With the last failure.
    Parked(String),
}

/// The result of a [`Sending`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SendOutcome {
    /// The node answered.
    Answered(DeliveryReply),
    /// There was no response, for this reason, so the result is unknown.
    Lost(String),
}

impl Outbox {
    /// The sequence with which a node continues if its disk has `stored`. It is above every
    /// sequence ever used, even with a disk that was lost.
    pub fn next_sequence(stored: u64, wall: UnixMillis) -> u64 {
        stored.max(wall.0.saturating_mul(1000))
    }

    /// The outbox with what the disk holds. `next` is above every sequence that was ever used.
    pub fn new(
        config: Config,
        next: u64,
        stored: impl IntoIterator<Item = StoredMessage>,
        groups: impl IntoIterator<Item = (Group, StoredGroup)>,
    ) -> Self {
        let (messages, queues) = (BTreeMap::new(), BTreeMap::new());
        let mut outbox = Self { config, next, space: Space::default(), messages, queues };
        for (group, known) in groups {
            outbox.queues.insert(group, Queue::new(known));
        }
        for message in stored {
            outbox.load(message);
        }
        for queue in outbox.queues.values_mut() {
            queue.loaded(outbox.config.window);
        }
        outbox
    }

    fn load(&mut self, message: StoredMessage) {
        let StoredMessage { sequence, subject, size, taken, groups } = message;
        self.next = self.next.max(sequence.saturating_add(1));
        let recipients = groups.iter().map(|(group, _)| group.clone()).collect();
        self.hold(sequence, subject.clone(), size, taken, recipients);
        for (group, parked) in groups {
            let queue = self.queues.entry(group).or_default();
            match parked {
                Some(why) => queue.park(sequence, why),
                None => queue.push(sequence, &subject, size, true),
            }
        }
    }

    fn hold(
        &mut self,
        sequence: u64,
        subject: Subject,
        size: usize,
        taken: OutboxTime,
        groups: BTreeSet<Group>,
    ) {
        let size = cost(&subject, size);
        self.space.add(size, &groups);
        self.messages.insert(sequence, Held { subject, size, taken, groups });
    }

    /// Accepts a message, and returns its sequence. It is not sent before the driver calls
    /// [`Outbox::written`].
    pub fn publish(
        &mut self,
        time: OutboxTime,
        subject: &Subject,
        size: usize,
        groups: &BTreeSet<Group>,
    ) -> Result<u64, Full> {
        let sequence = self.next;
        if groups.is_empty() {
            self.next += 1;
            return Ok(sequence);
        }
        self.check_room(cost(subject, size), groups)?;
        self.next += 1;
        self.hold(sequence, subject.clone(), size, time, groups.clone());
        for group in groups {
            self.queues.entry(group.clone()).or_default().push(sequence, subject, size, false);
        }
        Ok(sequence)
    }

    /// Reports whether an accepted message has reached the disk. If not, it is dropped.
    pub fn written(&mut self, sequence: u64, on_disk: bool) {
        let Some(held) = self.messages.get(&sequence) else { return };
        for group in held.groups.clone() {
            let Some(queue) = self.queues.get_mut(&group) else { continue };
            if on_disk {
                queue.written(sequence);
            } else {
                queue.forget(sequence, self.next);
                self.release(sequence, &group);
            }
        }
    }

    /// Computes the actions that are due. `now` is the node's clock, and `time` the outbox's own.
    pub fn step(
        &mut self,
        now: Time,
        time: OutboxTime,
        reach: &impl Reach,
        actions: &mut Vec<Action>,
    ) {
        self.expire(time, actions);
        for (group, queue) in &mut self.queues {
            queue.send(now, group, &self.config, self.next, reach, actions);
        }
    }

    /// Expires the messages that are too old.
    pub fn expire(&mut self, time: OutboxTime, actions: &mut Vec<Action>) {
        let (messages, max_age) = (&self.messages, self.config.max_age);
        let is_old = |sequence: u64| {
            let taken = messages.get(&sequence).map_or(time, |held| held.taken);
            time.since(taken) > max_age
        };
        for (group, queue) in &mut self.queues {
            queue.expire(group, is_old, actions);
        }
    }

    /// Handles the result of a delivery.
    pub fn outcome(
        &mut self,
        now: Time,
        sending: &Sending,
        outcome: SendOutcome,
        random: &mut impl Rng,
        actions: &mut Vec<Action>,
    ) {
        if let Some(queue) = self.queues.get_mut(&sending.group) {
            queue.outcome(now, sending, outcome, &self.config, random, actions);
        }
    }

    /// Reports that an [`Action::Settle`] has reached the disk.
    pub fn settled(&mut self, group: &Group, sequence: u64, how: Settled) {
        let Some(queue) = self.queues.get_mut(group) else { return };
        queue.settled(sequence, &how, self.next);
        if let Settled::Parked(why) = how {
            queue.park(sequence, why);
        } else {
            self.release(sequence, group);
        }
    }

    /// Requeues each message that is parked for `group`, with a new sequence and a full lifetime.
    /// Returns the old and new sequences, for the driver to store and then pass to
    /// [`Outbox::unparked`]. Meanwhile the messages don't count as parked, so no other operation
    /// takes them.
    pub fn unpark(&mut self, time: OutboxTime, group: &Group) -> Vec<(u64, u64)> {
        let parked = self.take_parked(group);
        let mut moved = Vec::new();
        for old in parked {
            let Some(held) = self.messages.get(&old) else { continue };
            let subject = held.subject.clone();
            let body = held.size.saturating_sub(cost(&subject, 0));
            let body = usize::try_from(body).unwrap_or(usize::MAX);
            let new = self.next;
            self.next += 1;
            self.hold(new, subject.clone(), body, time, [group.clone()].into());
            if let Some(queue) = self.queues.get_mut(group) {
                queue.push(new, &subject, body, false);
            }
            moved.push((old, new));
        }
        moved
    }

    /// Reports whether the new sequences of [`Outbox::unpark`] have replaced the old ones on disk.
    pub fn unparked(&mut self, group: &Group, moved: &[(u64, u64)], on_disk: bool) {
        for (old, new) in moved {
            self.written(*new, on_disk);
            self.left(group, *old, on_disk);
        }
    }

    /// Takes the messages that are parked for `group`, for the driver to delete and then pass to
    /// [`Outbox::dropped`]. Meanwhile they don't count as parked, so no other operation takes them.
    pub fn take_parked(&mut self, group: &Group) -> Vec<u64> {
        self.queues.get_mut(group).map(Queue::take_parked).unwrap_or_default()
    }

    /// Reports whether the messages from [`Outbox::take_parked`] were deleted from the disk. If
    /// not, they are parked again.
    pub fn dropped(&mut self, group: &Group, sequences: &[u64], on_disk: bool) {
        for sequence in sequences {
            self.left(group, *sequence, on_disk);
        }
    }

    /// Stops the delivery of all messages that wait for `group`, and returns their sequences. The
    /// driver records them as [`Settled::Handled`], then calls [`Outbox::settled`] for each. A
    /// message that is in flight may still reach its handler, but is not sent again.
    pub fn drop_waiting(&mut self, group: &Group) -> Vec<u64> {
        self.queues.get_mut(group).map(Queue::drop_waiting).unwrap_or_default()
    }

    fn left(&mut self, group: &Group, sequence: u64, on_disk: bool) {
        let gone = self.queues.get_mut(group).is_some_and(|queue| queue.left(sequence, on_disk));
        if gone {
            self.release(sequence, group);
        }
    }

    /// The next time at which [`Outbox::step`] may have work without any input.
    pub fn wake_at(&self, now: Time) -> Time {
        let wakes = self.queues.values().map(|queue| queue.wake_at(now, &self.config));
        let expiry = (!self.is_empty()).then(|| now.plus(EXPIRY_CHECK_INTERVAL));
        wakes.chain(expiry).min().unwrap_or(Time::NEVER)
    }

    /// Whether it holds nothing.
    pub fn is_empty(&self) -> bool {
        debug_assert!(!self.messages.is_empty() || self.space == Space::default());
        self.messages.is_empty()
    }

    /// Releases a message for one group, and drops it after the last group.
    fn release(&mut self, sequence: u64, group: &Group) {
        let Some(held) = self.messages.get_mut(&sequence) else { return };
        if held.groups.remove(group) {
            self.space.remove(held.size, group, &held.groups);
        }
        if held.groups.is_empty() {
            self.messages.remove(&sequence);
        }
    }
}

fn cost(subject: &Subject, size: usize) -> u64 {
    (size as u64).saturating_add(subject.as_str().len() as u64).saturating_add(BYTES_PER_MESSAGE)
}

/// The backoff after `failures` failures in a row: doubling, up to `most`, and between half and all
/// of that ("equal jitter"; Brooker, "Exponential Backoff And Jitter", 2015).
fn backoff(failures: u32, first: Duration, most: Duration, random: &mut impl Rng) -> Duration {
    let doubled = first.saturating_mul(2u32.saturating_pow(failures.saturating_sub(1).min(20)));
    let wait = doubled.min(most);
    wait.div_f64(2.0).saturating_add(wait.div_f64(2.0).mul_f64(random.random()))
}
