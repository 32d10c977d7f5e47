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
//!   which everything is settled. Above it, the receiver stores on disk what it has handled. An
//!   [`Envelope`] keeps that state small while one subject fails. For an older node, the publisher
//!   runs at most [`Config::window`] messages ahead of the oldest unsettled one instead.
//!
//! A group's messages stick to one node for as long as it is reachable, since only that node knows
//! what it has handled. While it is unknown whether a message was handled, another node is tried
//! only after the first has been unreachable, or has kept responding that the component does not
//! run there, for [`Config::move_after`]. That message may then be handled twice. A group with an inbox
//! does not wait, since that recognizes the message on any node.
//!
//! A subscriber that can't keep up takes the sites in [`Turns`].
//!
//! A per-site subscriber has one queue for each site ([`MessageRouter`]). All queues share one
//! copy of a message.
//!
//! A message that is published in a transaction is a row of its database ([`OutboxWriter`]), and
//! is delivered from there ([`Outbox::open_log`]). Any other is also a row of a log on this node
//! ([`Outbox::accept_new`]). Messages for the other side of an air gap travel as
//! [`Batch`]es, into a queue of the outbox there.
//!
//! This module does no I/O: the driver writes to disk, sends, and reports the outcome. A message
//! counts as settled only once that is on disk ([`Outbox::settled`]), so the floor sent to a
//! receiver never decreases, whatever crashes. After a restore from a backup, the node continues in
//! a new [`Epoch`].

mod age;
mod call;
mod carried;
mod copies;
mod directory;
mod epoch;
mod handling;
mod inbox;
mod inbox_entry;
mod later;
mod limits;
mod log;
mod outbox_call;
mod parked;
mod provenance;
mod queue;
mod reach;
mod referral;
mod refused;
pub mod request;
mod router;
mod sequence_map;
mod single;
mod space;
mod status;
mod stranded;
mod subscriptions;
mod transactional;
mod turns;
mod unfit;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::{Rng, RngExt as _};
use wattle_contracts::id::{NodeId, Subject};
use wattle_contracts::message::{DeliveryReply, Envelope, Group};
use wattle_contracts::trust::UnixMillis;

pub use self::age::{AgeClock, BootTime, ClockNote, OutboxTime};
pub use self::call::{
    CONTRACT, DELIVERY_FUNCTION, DELIVERY_TIMEOUT, LiveFunction, MessageCall, QUESTION_TIMEOUT,
    WRAPPED_DELIVERY_FUNCTION, call_header,
};
pub use self::carried::{
    Batch, BatchError, CarriedMessage, Draft, Gap, Intake, IntakeProblem, OnBehalf, Origin,
    PackRequest, Packing, Pass, Stream, StreamRow, Withheld,
};
use self::carried::{Carried, QueueKey, Unhandled};
use self::copies::Copies;
pub use self::directory::SiteDirectory;
pub use self::epoch::Epoch;
pub use self::handling::{Arrival, Conditions, Handling, Next};
pub use self::inbox::{Inbox, Remembered};
pub use self::inbox_entry::inbox_entry;
pub use self::later::{LaterQueue, LaterStep};
pub use self::limits::{Config, DISK_RETRY_DELAY, EXPIRY_CHECK_INTERVAL};
use self::log::Logs;
pub use self::log::{
    Accepted, Bodies, BodyQuery, CopiedMessage, Inquiry, LogContext, LogEntries, LogId, LogName,
    LogOutput, LogSession, LogTask, LostMessages, MessageOutcome, NewMessage, NodeReply, NodeTask,
    NodeWrite, Order, OrderError, ReadPace, Remaining, Replay, Routes, SkippedRow, Statements,
    Ticket, create_log_tables, fit_log_holdings, has_row, is_log_question, log_stores,
    logged_providers, mark_restored_outbox, outcome_query, read_outcome, relayed_log_holdings,
    store_name_query, unanswered_groups,
};
pub use self::outbox_call::{
    OutboxCall, OutboxCallError, PreparedCall, PreparedMessage, outcome_reply, reply_address,
};
pub(crate) use self::provenance::check_privacy;
pub use self::provenance::{
    IdScope, MessageGrants, MessagePeer, OriginCheck, OriginClaim, OriginRefusal, Provenance,
};
use self::queue::Queue;
pub use self::reach::{DeliveryCandidate, Reach, by_preference};
pub use self::referral::node_to_refer_to;
pub use self::refused::{Refused, check_delivery, is_from_publisher, is_passed_on};
pub use self::router::{MessageRouter, MissingSubscriber, PublishedFrom, SitePublishError};
use self::sequence_map::SequenceMap;
pub use self::single::{HeldMessage, MessageError, MessageState};
pub use self::space::{Full, PublishedThrough, is_within_share};
use self::space::{Held, Space};
pub use self::status::{GapStatus, GroupStatus, ParkedMessage};
pub use self::stranded::{grant_warning, receiver_warnings};
pub use self::subscriptions::{MessageOrigin, Subscriptions};
pub use self::transactional::{OutboxWriter, attach_counters, may_travel_with_commit};
pub use self::turns::{Turn, TurnRequest, Turns};
pub use self::unfit::{MAX_DELIVERED_BODY, Unfit};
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
    messages: SequenceMap<Held>,
    logs: Logs,
    copies: Copies,
    carried: Carried,
    /// The groups of the messages that are not on disk yet.
    writing: BTreeMap<u64, BTreeSet<Group>>,
    queues: BTreeMap<QueueKey, Queue>,
    /// The queues that have changed since their last step.
    changed: BTreeSet<QueueKey>,
    /// The times at which queues are due.
    due: BTreeSet<(Time, QueueKey)>,
    /// The time of the next step of all queues.
    next_check: Time,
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
    /// The provider that accepted it, if that is known.
    pub through: Option<PublishedThrough>,
    /// Its source, if it came in a bundle.
    pub origin: Option<Origin>,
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
    /// Store [`Outbox::rows_before_settling`] and that a group is done with a message, then call [`Outbox::settled`].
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
    /// Store or delete a row.
    Save(StreamRow),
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
    /// Their identity, if they came in a bundle.
    pub on_behalf: Option<OnBehalf>,
    /// One for each message, if the node reads them.
    pub envelopes: Vec<Envelope>,
    /// The log that asks the subscriber's inbox for its position, if there is no message.
    pub asks: Option<LogId>,
}

/// The final result of a message for a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Settled {
    /// It was handled.
    Handled,
    /// It expired.
    Expired,
    /// Its handler failed too often, or its origin was refused for too long; it is kept until an operator decides. With the last failure.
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
        let mut outbox = Self {
            config,
            next,
            space: Space::default(),
            messages: SequenceMap::default(),
            logs: Logs::default(),
            copies: Copies::default(),
            carried: Carried::default(),
            writing: BTreeMap::new(),
            queues: BTreeMap::new(),
            changed: BTreeSet::new(),
            due: BTreeSet::new(),
            next_check: Time::ZERO,
        };
        for (group, known) in groups {
            outbox.queues.insert(QueueKey::own(group), Queue::new(known));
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
        let StoredMessage { sequence, subject, size, taken, through, origin, groups } = message;
        self.next = self.next.max(sequence.saturating_add(1));
        let recipients = groups.iter().map(|(group, _)| group.clone()).collect();
        let account = match origin.filter(|_| !groups.is_empty()) {
            Some(origin) => {
                self.carried.add_origin(sequence, origin);
                self.space.carried_account(through.as_ref())
            }
            None => self.space.account(through.as_ref()),
        };
        self.hold(sequence, (account, cost(&subject, size)), taken, &recipients);
        if !groups.is_empty() {
            self.copies.hold(sequence, through.and_then(|through| through.relayed));
        }
        for (group, parked) in groups {
            let queue = self.queues.entry(self.carried.key(&group, sequence)).or_default();
            match parked {
                Some(why) => queue.park(sequence, subject.clone(), why),
                None => queue.push(sequence, &subject, size, true),
            }
        }
    }

    /// Counts a message of `size` bytes against `account`, for each of `groups`.
    fn hold(
        &mut self,
        sequence: u64,
        (account, size): (u32, u64),
        taken: OutboxTime,
        groups: &BTreeSet<Group>,
    ) {
        if groups.is_empty() {
            return;
        }
        let size = u32::try_from(size).unwrap_or(u32::MAX);
        let queues = u32::try_from(groups.len()).unwrap_or(u32::MAX);
        let held = Held { taken, size, account, queues };
        self.space.add(sequence, &held, groups);
        self.messages.insert(sequence, held);
        for group in groups {
            let key = self.carried.key(group, sequence);
            self.queues.entry(key).or_default().hold(account, sequence);
        }
    }

    /// Accepts a message, and returns its sequence. It is not sent before the driver calls
    /// [`Outbox::written`].
    pub fn publish(
        &mut self,
        time: OutboxTime,
        subject: &Subject,
        size: usize,
        groups: &BTreeSet<Group>,
        through: Option<&PublishedThrough>,
    ) -> Result<u64, Full> {
        let relayed = through.and_then(|through| through.relayed);
        if groups.is_empty() {
            self.next += 1;
            return Ok(self.next - 1);
        }
        let account = self.space.account(through);
        self.make_room(account, cost(subject, size), groups, relayed.is_some())?;
        self.copies.hold(self.next, relayed);
        Ok(self.accept(time, account, subject, size, groups.clone()))
    }

    fn accept(
        &mut self,
        time: OutboxTime,
        account: u32,
        subject: &Subject,
        size: usize,
        groups: BTreeSet<Group>,
    ) -> u64 {
        let sequence = self.next;
        self.next += 1;
        self.hold(sequence, (account, cost(subject, size)), time, &groups);
        for group in &groups {
            if let Some(queue) = self.queues.get_mut(&self.carried.key(group, sequence)) {
                queue.push(sequence, subject, size, false);
            }
        }
        self.writing.insert(sequence, groups);
        sequence
    }

    /// Reports whether an accepted message has reached the disk. If not, it is dropped.
    pub fn written(&mut self, sequence: u64, on_disk: bool) {
        if !self.appended(sequence, on_disk) {
            self.copy_written(sequence, on_disk);
        }
    }

    fn copy_written(&mut self, sequence: u64, on_disk: bool) {
        if !on_disk {
            self.copies.release(sequence, false);
        }
        for group in self.writing.remove(&sequence).unwrap_or_default() {
            let key = self.carried.key(&group, sequence);
            let Some(queue) = self.queues.get_mut(&key) else { continue };
            if on_disk {
                queue.written(sequence);
            } else {
                queue.forget(sequence, self.next);
                self.log_unwritten(sequence, &group);
                self.release(sequence, &group);
            }
            self.changed.insert(key);
        }
    }

    /// Computes the actions that are due in all queues. `now` is the node's clock, and `time` the
    /// outbox's own.
    pub fn step(
        &mut self,
        now: Time,
        time: OutboxTime,
        reach: &impl Reach,
        actions: &mut Vec<Action>,
    ) {
        self.next_check = now.plus(EXPIRY_CHECK_INTERVAL);
        self.find_gaps(reach, actions);
        self.settle_given_up(actions);
        actions.append(&mut self.carried.recalled);
        self.expire(time, actions);
        self.changed.clear();
        self.due.clear();
        for (QueueKey { group, .. }, queue) in &mut self.queues {
            // The delay lets an operator replace a site's last node without losing its messages.
            let vacated = group.site.as_ref().and_then(|site| reach.vacated(site));
            queue.set_vacated(vacated.is_some());
            let is_closed = group.site.as_ref().is_some_and(|site| reach.is_closed(site));
            if is_closed || vacated.is_some_and(|since| time.since(since) > self.config.max_age) {
                queue.expire_all(group, actions);
            }
        }
        for key in self.queues.keys().cloned().collect::<Vec<_>>() {
            self.send_queue(now, key, reach, actions);
        }
    }

    /// Like [`Outbox::step`], if `reach` is the same as in the last step. Its cost does not depend
    /// on the number of idle queues.
    pub fn step_changed(
        &mut self,
        now: Time,
        time: OutboxTime,
        reach: &impl Reach,
        actions: &mut Vec<Action>,
    ) {
        if now >= self.next_check {
            return self.step(now, time, reach, actions);
        }
        while self.due.first().is_some_and(|(at, _)| *at <= now) {
            self.changed.extend(self.due.pop_first().map(|(_, key)| key));
        }
        for key in std::mem::take(&mut self.changed) {
            self.send_queue(now, key, reach, actions);
        }
    }

    /// Expires the messages that are too old. Those that cross an air gap have no default limit.
    pub fn expire(&mut self, time: OutboxTime, actions: &mut Vec<Action>) {
        for (key, queue) in &mut self.queues {
            let crosses = self.carried.crossings.contains_key(key);
            let default = if crosses { Duration::MAX } else { self.config.max_age };
            let is_old = |account: u32, sequence: u64| {
                let taken = self.messages.get(sequence).map_or(time, |held| held.taken);
                time.since(taken) > self.space.limits(account).max_age(default)
            };
            let mut expired = Vec::new();
            queue.expire(&key.group, is_old, &mut expired);
            self.carried.drop_unconfirmed(key, expired, actions);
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
        if let Some(log) = sending.asks {
            return self.answered(now, (log, sending), outcome, random);
        }
        let origin = sending.on_behalf.as_ref().map(|on_behalf| on_behalf.publisher);
        let key = QueueKey { group: sending.group.clone(), origin };
        let Some(queue) = self.queues.get_mut(&key) else { return };
        let first_action = actions.len();
        queue.outcome(now, sending, outcome.clone(), &self.config, random, actions);
        for action in actions.iter().skip(first_action) {
            if let Action::Settle { group, sequence, how: Settled::Handled } = action {
                self.carried.take_back(group, *sequence);
            }
        }
        if let SendOutcome::Answered(reply) = outcome
            && self.log_reply(sending, &reply)
        {
            self.queues.get_mut(&key).into_iter().for_each(Queue::clear_problem);
        }
        self.settle_uncopied(actions, first_action);
        self.changed.insert(key);
    }

    /// Reports that an [`Action::Settle`] has reached the disk.
    pub fn settled(&mut self, group: &Group, sequence: u64, how: Settled) {
        self.log_settled(sequence, group, &how);
        let is_parked = matches!(how, Settled::Parked(_));
        if is_parked && self.is_withdrawn(sequence, group) {
            return;
        }
        let key = self.carried.key(group, sequence);
        let Some(queue) = self.queues.get_mut(&key) else { return };
        // A long queue expires in batches, and the next one need not wait.
        if how == Settled::Expired {
            self.next_check = Time::ZERO;
            self.carried.give_up(group, sequence, Unhandled::Expired);
        }
        queue.settled(sequence, how, self.next);
        if !is_parked {
            self.release(sequence, group);
        }
        self.changed.insert(key);
    }

    /// The next time at which [`Outbox::step`] may have work without any input.
    pub fn wake_at(&self, now: Time) -> Time {
        let changed = self.changed.iter().filter_map(|key| self.queues.get(key));
        let changed = changed.filter_map(|queue| queue.wake_at(now, &self.config));
        let due = self.due.iter().map(|(at, _)| *at).find(|at| *at > now);
        let check = Some(self.next_check).filter(|at| *at > now);
        let check = check.unwrap_or_else(|| now.plus(EXPIRY_CHECK_INTERVAL));
        let check = (!self.is_empty()).then_some(check);
        changed.chain(due).chain(check).min().unwrap_or(Time::NEVER)
    }

    /// Whether it holds nothing.
    pub fn is_empty(&self) -> bool {
        debug_assert!(!self.messages.is_empty() || self.space.is_empty());
        self.messages.is_empty()
    }

    /// The queues of `group`: its own, and those of its instances.
    pub fn queues_of(&self, group: &Group) -> Vec<Group> {
        let from = self.queues.range(QueueKey::own(group.clone())..).map(|(key, _)| &key.group);
        let mut all: Vec<Group> = from.take_while(|queue| group.includes(queue)).cloned().collect();
        all.dedup();
        all
    }

    /// Releases a message for one group, and drops it after the last group.
    fn release(&mut self, sequence: u64, group: &Group) {
        let Some(held) = self.messages.get_mut(sequence) else { return };
        let queue = self.queues.get_mut(&self.carried.key(group, sequence));
        if !queue.is_some_and(|queue| queue.release(held.account, sequence)) {
            return;
        }
        held.queues = held.queues.saturating_sub(1);
        self.space.remove(sequence, held, group);
        let is_last = held.queues == 0;
        if is_last {
            self.messages.remove(sequence);
            self.carried.remove_origin(sequence);
            self.copies.release(sequence, true);
        }
        self.unlink(sequence, group, is_last);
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
