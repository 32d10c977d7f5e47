//! A delivery on the subscriber's node: chooses the next message to handle, and builds the reply.

use std::collections::VecDeque;
use std::fmt::Display;
use std::time::Duration;

use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{ComponentId, NodeId, Subject};
use wattle_contracts::message::{
    BatchOutcome, Delivery, DeliveryReply, DeliveryStop, Envelope, Formers, FromLog, Group,
    IdOwner, MessageId, Stamp,
};
use wattle_contracts::wire::reasons::Reason;

use super::refused::check_subscription;
use super::{Inbox, MessageRouter, Refused, Remembered};
use crate::time::Time;

/// Time after which a delivery begins no further message, so that the publisher learns of its
/// progress.
pub(super) const DELIVERY_TIME_SLICE: Duration = Duration::from_secs(5);

/// A delivery in progress. Its messages are handled one by one, skipping those that were handled
/// before.
///
/// The driver must pass each message from [`Handling::next`] to the component and report the
/// result, until there are no more. It must store each handled message on disk, and report that
/// too. When [`Handling::is_done`], it sends the reply. It must always call [`Handling::end`].
///
/// A driver may offer the component the message's [`Handling::followers`] too. It then gets the result to report from
/// [`Handling::batch_ended`].
#[derive(Debug)]
pub struct Handling {
    group: Group,
    /// The original id of the publisher's node.
    publisher: NodeId,
    /// Its present id.
    sender: NodeId,
    subject: Subject,
    floor: u64,
    messages: VecDeque<(u64, Vec<u8>)>,
    begun: Time,
    /// The message that the component is handling.
    current: Option<Memory>,
    /// A copy of that message if it has followers, since their batch may be undone.
    first_of_batch: Option<(u64, Vec<u8>)>,
    /// Whether a batch was undone. The remaining messages get a transaction each, which shows the one that is at fault.
    is_one_by_one: bool,
    /// Number of that batch's messages that are begun even after the time slice. Otherwise the next delivery would put them
    /// into a batch with the same slow message, and so once for each of them.
    to_repeat: usize,
    handled: u32,
    /// Number of handled messages that are not on disk yet.
    unwritten: usize,
    write_error: Option<String>,
    stopped: Option<DeliveryStop>,
    /// Whether no further message is begun.
    is_over: bool,
}

/// How a node remembers that it has handled a message.
#[derive(Debug, Clone, Copy)]
enum Memory {
    /// By the sequence of the delivery.
    Single(u64),
    /// As the end of a run that begins at `first`.
    Run { id: MessageId, first: u64, floor: u64 },
    /// Not at all: its inbox does, and can go back in time without this node.
    InInbox,
}

/// A durable message without its body, as its publisher has sent it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Arrival {
    /// The receiving group.
    pub group: Group,
    /// Its identity.
    pub stamp: Stamp,
    /// Whether it is a row of a log, which can send it again.
    pub is_row: bool,
    /// The groups that may have handled it instead of this one, and the stores that may have sent it.
    pub formerly: Formers,
    /// What that log has added for this delivery.
    pub log: Option<FromLog>,
}

impl Arrival {
    /// Whether there is no message, and the sender only asks the inbox for its position.
    pub fn is_question(&self) -> bool {
        self.log.as_ref().is_some_and(|log| log.question.is_some())
    }
}

/// The conditions for beginning the next message, which only the driver knows.
#[derive(Debug, Clone, Copy)]
pub struct Conditions {
    /// Whether the publisher's node still waits for the reply.
    pub is_awaited: bool,
    /// Whether the component may be given messages on this node.
    pub is_available: bool,
}

/// The next step of a delivery.
#[derive(Debug, PartialEq, Eq)]
pub enum Next {
    /// Give the component this message, with this body.
    Handle(MessageId, Vec<u8>),
    /// A message that was handled before is skipped.
    Repeated,
    /// No further message is begun.
    End,
}

impl Handling {
    /// Begins a delivery, unless another one blocks it.
    pub fn begin(now: Time, delivery: Delivery, inbox: &mut Inbox) -> Result<Self, Refused> {
        let publisher = delivery.remembered_as();
        let Delivery { publisher: sender, group, floor, subject, messages, .. } = delivery;
        inbox.begin(&group, publisher, &subject, floor)?;
        Ok(Self {
            group,
            publisher,
            sender,
            subject,
            floor,
            messages: messages.into(),
            begun: now,
            current: None,
            first_of_batch: None,
            is_one_by_one: false,
            to_repeat: 0,
            handled: 0,
            unwritten: 0,
            write_error: None,
            stopped: None,
            is_over: false,
        })
    }

    /// Records that the delivery has got its turn after a wait, which does not count against its time slice. It handles nothing
    /// if `target` has lost its subscription meanwhile.
    pub fn turn_begun(&mut self, now: Time, target: &ComponentId, router: MessageRouter<'_>) {
        self.begun = now;
        let messages = (&self.group, &self.subject);
        if let Err(refused) = check_subscription(messages, self.sender, target, router) {
            self.stop(DeliveryReply::from(refused).stopped);
        }
    }

    /// The receiving group.
    pub fn group(&self) -> &Group {
        &self.group
    }

    /// The subject of the messages.
    pub fn subject(&self) -> &Subject {
        &self.subject
    }

    /// Returns the next step, once the component has finished the previous message.
    pub fn next(&mut self, now: Time, inbox: &Inbox, conditions: Conditions) -> Next {
        if self.is_over || self.current.is_some() {
            return Next::End;
        }
        let Some((sequence, body)) = self.messages.pop_front() else { return self.stop(None) };
        let memory = self.memory(sequence, &body);
        let known_as = match memory {
            Memory::Single(sequence) => Some(self.id(sequence)),
            Memory::Run { id, .. } => Some(id),
            Memory::InInbox => None,
        };
        if known_as.is_some_and(|id| inbox.is_settled(&self.group, id.publisher, id.sequence)) {
            self.handled += 1;
            return Next::Repeated;
        }
        let is_late = self.handled > 0 && now.since(self.begun) > DELIVERY_TIME_SLICE;
        if (is_late && self.to_repeat == 0) || !conditions.is_awaited {
            return self.stop(None);
        }
        if !conditions.is_available {
            // Not begun, so that it may go to another node at once.
            return self.stop(Some(DeliveryStop::NotHere));
        }
        self.current = Some(memory);
        self.to_repeat = self.to_repeat.saturating_sub(1);
        let has_followers = self.sharing().next().is_some();
        self.first_of_batch = has_followers.then(|| (sequence, body.clone()));
        Next::Handle(self.id(sequence), body)
    }

    /// The messages after that of [`Handling::next`] which may commit in one transaction with it.
    pub fn followers(&self) -> impl Iterator<Item = (MessageId, Vec<u8>)> {
        self.sharing().map(|(sequence, body)| (self.id(*sequence), body.clone()))
    }

    /// Records the outcome of a batch. Its last message becomes the one that the component is handling, and the driver
    /// must report the returned result for it. With `None`, the driver goes on with [`Handling::next`].
    pub fn batch_ended(&mut self, outcome: BatchOutcome) -> Option<Result<(), CallError>> {
        let first = self.first_of_batch.take();
        match (outcome, first) {
            (BatchOutcome::Ended { earlier, last }, _) => {
                for _ in 0..self.sharing().take(earlier).count() {
                    self.messages.pop_front();
                    self.handled += 1;
                }
                return Some(last);
            }
            (BatchOutcome::Undone { earlier }, Some(first)) => {
                self.messages.push_front(first);
                self.to_repeat = earlier;
            }
            // Without its body, the message can only be delivered again.
            (BatchOutcome::Undone { .. }, None) => self.is_over = true,
        }
        self.current = None;
        self.is_one_by_one = true;
        None
    }

    /// The identity and the body of a message from [`Handling::next`], as its publisher gave them.
    pub fn open(&self, id: MessageId, mut body: Vec<u8>) -> (Arrival, Vec<u8>) {
        let (Envelope { log, .. }, stamped) = Envelope::split(&body);
        let (carried, stamped) = Stamp::split_formers(stamped);
        let formerly = log.as_ref().map_or(carried, |log| Formers {
            groups: log.formerly.clone(),
            outbox: log.outbox,
            inherited: log.inherited.clone(),
        });
        let (stamp, published) = Stamp::split(stamped);
        body.drain(..body.len() - published.len());

        let is_row = stamp.is_some();
        let stamp =
            stamp.unwrap_or(Stamp { id, floor: self.floor, deadline: None, is_again: false });
        (Arrival { group: self.group.clone(), stamp, is_row, formerly, log }, body)
    }

    /// Records that the component has handled its message. Returns what the driver must store,
    /// and then report to [`Handling::written`].
    pub fn handled(&mut self, inbox: &mut Inbox) -> Option<Remembered> {
        let memory = self.current.take()?;
        self.handled += 1;
        let remembered = match memory {
            Memory::Single(sequence) => {
                let floor = inbox.handled(&self.group, self.publisher, sequence);
                Remembered::single(self.id(sequence), floor)
            }
            Memory::Run { id, first, floor } => inbox.handled_run(&self.group, id, first, floor),
            Memory::InInbox => return None,
        };
        self.unwritten += 1;
        Some(remembered)
    }

    /// Records that the component has not handled its message, so that the later ones must wait.
    /// Returns whether the component received it and failed.
    pub fn not_handled(&mut self, error: &CallError) -> bool {
        let (stop, has_failed) = match error.kind {
            ErrorKind::Unreachable => (DeliveryStop::NotHere, false),
            ErrorKind::Overloaded => (DeliveryStop::Busy(error.message.clone()), false),
            // The message is not at fault. Every version retries this reply without counting a try.
            _ if Reason::Outage.matches(&error.message) => {
                (DeliveryStop::Busy(error.message.clone()), true)
            }
            // The publisher recognizes these by their beginning.
            _ if Reason::Rejected.matches(&error.message) => {
                (DeliveryStop::Failed(error.message.clone()), true)
            }
            _ if Reason::Late.matches(&error.message) => {
                (DeliveryStop::Failed(error.message.clone()), false)
            }
            _ => (DeliveryStop::Failed(error.to_string()), true),
        };
        self.current = None;
        self.stop(Some(stop));
        has_failed
    }

    /// Reports the result of storing one handled message.
    pub fn written(&mut self, result: Result<(), impl Display>) {
        self.unwritten = self.unwritten.saturating_sub(1);
        if let Err(error) = result {
            // The inbox remembers it, so that a redelivery is not handled again.
            let why = || format!("failed to record the handled messages: {error}");
            self.write_error.get_or_insert_with(why);
        }
    }

    /// The disk error that prevents any acknowledgement, if there is one.
    pub fn write_error(&self) -> Option<&str> {
        self.write_error.as_deref()
    }

    /// Whether no further message is begun, and all writes have succeeded or failed.
    pub fn is_done(&self) -> bool {
        self.is_over && self.unwritten == 0
    }

    /// The reply with the delivery's progress. It acknowledges nothing while any handled message is
    /// not on disk.
    pub fn reply(&self) -> DeliveryReply {
        let unwritten = || {
            (self.unwritten > 0).then(|| "the handled messages are not recorded on disk yet".into())
        };
        match self.write_error.clone().or_else(unwritten) {
            Some(why) => DeliveryReply { handled: 0, stopped: Some(DeliveryStop::Busy(why)) },
            None => DeliveryReply { handled: self.handled, stopped: self.stopped.clone() },
        }
    }

    /// Lets the next delivery of the same publisher, group and subject begin.
    pub fn end(&self, inbox: &mut Inbox) {
        inbox.end(&self.group, self.publisher, &self.subject);
    }

    /// Only messages that nothing but their inbox remembers form a batch, so that one commit settles them all.
    fn sharing(&self) -> impl Iterator<Item = &(u64, Vec<u8>)> {
        let may_share = !self.is_one_by_one && matches!(self.current, Some(Memory::InInbox));
        self.messages.iter().take_while(move |(sequence, body)| {
            may_share && matches!(self.memory(*sequence, body), Memory::InInbox)
        })
    }

    fn memory(&self, sequence: u64, body: &[u8]) -> Memory {
        let (Envelope { settled_from, log, .. }, stamped) = Envelope::split(body);
        match (log, Stamp::split(stamped).0, settled_from) {
            (Some(log), ..) if log.inbox.is_some() || log.question.is_some() => Memory::InInbox,
            // The sequence of a row changes when its node restarts, and its id does not.
            (Some(log), Some(Stamp { id, floor, .. }), _) if log.is_first => {
                // An id without an owner gets its outbox as one, so that no other sender can use it up.
                let owner =
                    log.outbox.filter(|_| IdOwner::of(id.publisher).is_none()).map(IdOwner::Store);
                let publisher =
                    owner.map_or(id.publisher, |it| it.publisher(*id.publisher.as_bytes()));
                Memory::Run { id: MessageId { publisher, ..id }, first: id.sequence, floor }
            }
            (.., Some(first)) => Memory::Run { id: self.id(sequence), first, floor: self.floor },
            (.., None) => Memory::Single(sequence),
        }
    }

    fn stop(&mut self, why: Option<DeliveryStop>) -> Next {
        (self.stopped, self.is_over) = (why, true);
        Next::End
    }

    fn id(&self, sequence: u64) -> MessageId {
        MessageId { publisher: self.publisher, sequence }
    }
}
