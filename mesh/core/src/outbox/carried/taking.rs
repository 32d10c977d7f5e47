//! Takes a frame of messages into the outbox.

use std::ops::RangeInclusive;

use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::message::{Group, MessageId, Stamp};
use wattle_contracts::wire;

use super::recall::MAX_RECALLED;
use super::{
    Batch, CarriedMessage, Custody, MAX_STREAMS, Origin, QueueKey, Row, Runs, Stream, StreamRow,
    is_covered,
};
use crate::outbox::{Epoch, MessageRouter, Outbox, OutboxTime, cost};

/// The new messages of a frame. The driver stores them and the row in one write, and then calls [`Outbox::taken`].
#[derive(Debug)]
pub struct Intake {
    /// Their stream, whose group is their only recipient.
    pub stream: Stream,
    /// Each with its sequence on this node.
    pub messages: Vec<(u64, Origin, CarriedMessage)>,
    /// The new state of the stream.
    pub row: StreamRow,
    /// What the operator should know.
    pub problems: Vec<IntakeProblem>,
}

/// The changes that take effect once an [`Intake`] is on disk.
#[derive(Debug)]
pub(super) struct Taking {
    custody: Custody,
    /// This node's sequences of the new messages, and of those that the frame recalls.
    new: Vec<u64>,
    recalled: Vec<u64>,
}

/// Messages of a stream that did not arrive, or were not taken.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IntakeProblem {
    /// Messages are lost.
    #[error(
        "messages of node {} for `{group}` are missing, up to sequence {last}: they left its outbox \
         before a bundle with them arrived here. Raise `keep` or `--since`, or carry bundles more often",
        publisher.short()
    )]
    Lost {
        /// The receiving group.
        group: Group,
        /// The publishing node.
        publisher: NodeId,
        /// The last one.
        last: u64,
    },
    /// This node lacks earlier messages.
    #[error(
        "messages for `{0}` are not taken, since this node lacks earlier ones. All of them come \
         again after the next answer"
    )]
    OutOfOrder(Group),
    /// The stream has used up the space of its provider, or the node has too many streams.
    #[error(
        "some messages for `{0}` are not taken, since their queue here is full. They come again: \
         see `wattle message outbox`"
    )]
    Full(Group),
    /// No app declares the group.
    #[error("messages for `{0}` are not taken, since no app here has that group")]
    UnknownGroup(Group),
    /// Another frame of the stream is being stored.
    #[error("messages for `{0}` are not taken, since another bundle is being taken. Try again")]
    Busy(Group),
}

fn custody_key(stream: &Stream) -> String {
    format!("stream {stream}")
}

impl Custody {
    pub(super) fn has(&self, sequence: u64) -> bool {
        is_covered(self.taken.iter().copied(), sequence)
    }

    fn row(&self, stream: &Stream) -> StreamRow {
        let row = if self.holes.is_empty() && self.recalled.is_empty() {
            Row::Custody(stream.clone(), self.clone())
        } else {
            Row::CustodyWithHoles(
                stream.clone(),
                self.clone(),
                self.holes.clone(),
                self.recalled.clone(),
                self.last_recall.clone(),
            )
        };
        StreamRow { key: custody_key(stream), value: wire::encode(&row).ok() }
    }

    fn add(&mut self, sequence: u64) {
        self.taken.retain(|other| Epoch::of(*other) != Epoch::of(sequence));
        self.taken.insert(self.taken.partition_point(|other| *other < sequence), sequence);
        if self.taken.len() > Epoch::MAX_REMEMBERED + 1 {
            self.taken.remove(0);
        }
    }
}

impl Outbox {
    /// Queues the new messages of a checked `batch` that came on the route of `site`.
    pub fn take(
        &mut self,
        time: OutboxTime,
        site: &CellName,
        batch: Batch,
        router: MessageRouter<'_>,
    ) -> Result<Intake, IntakeProblem> {
        let Batch { stream, pass, after, dropped, node, messages, withheld, .. } = batch;
        let (group, publisher) = (stream.group.clone(), stream.publisher);
        let known = self.carried.custody.get(&stream).cloned();
        let is_recall = messages.is_empty() && after.is_none() && dropped.is_none();
        if router.subscriptions.placement(&group).is_none() && !is_recall {
            return Err(IntakeProblem::UnknownGroup(group));
        } else if self.carried.taking.contains_key(&stream) {
            return Err(IntakeProblem::Busy(group));
        } else if known.is_none() && is_recall {
            // An empty position would make the sender repeat what another node has taken.
            let row = StreamRow { key: custody_key(&stream), value: None };
            return Ok(Intake { stream, messages: Vec::new(), row, problems: Vec::new() });
        } else if known.is_none() && self.carried.custody.len() >= MAX_STREAMS {
            return Err(IntakeProblem::Full(group));
        }
        let site = site.clone();
        let mut custody = match known {
            Some(known) if known.pass.last > pass.last => Custody { site, ..known },
            Some(known) => Custody { site, pass, node, ..known },
            None => Custody {
                site,
                taken: Vec::new(),
                pass,
                node,
                dropped: None,
                holes: Runs::default(),
                recalled: Runs::default(),
                last_recall: Vec::new(),
            },
        };
        let before = custody.taken.clone();
        let mut problems = Vec::new();
        let mut new = Vec::new();
        // The row is stored all the same: its position makes the sender start again.
        if after.is_some_and(|after| !custody.has(after)) {
            problems.push(IntakeProblem::OutOfOrder(group));
        } else {
            if let Some(last) = dropped.filter(|last| Some(*last) > custody.dropped) {
                let lost = IntakeProblem::Lost { group: group.clone(), publisher, last };
                problems.extend((!custody.has(last)).then_some(lost));
                custody.dropped = dropped;
            }
            if let Some(last) = dropped.filter(|last| messages.is_empty() && !custody.has(*last)) {
                custody.add(last);
            }
            // A publisher that gives up a row raises the floors of later ones. An inbox would then discard that row's copy.
            let holds = |last| self.holds_any_up_to(&stream, last);
            let holds_dropped = custody.dropped.is_some_and(holds);
            for mut message in messages {
                if custody.has(message.sequence) {
                    continue;
                }
                if holds_dropped && let (Some(stamp), body) = Stamp::split(&message.body) {
                    let (formers, _) = Stamp::split_formers(&message.body);
                    let stamped = Stamp { floor: 0, ..stamp }.wrap(body);
                    message.body = Stamp::wrap_formers(&formers, stamped).into();
                }
                let Some(queued) = self.queue_carried(time, &stream, message, router) else {
                    problems.push(IntakeProblem::Full(group));
                    break;
                };
                custody.add(queued.1.id.sequence);
                new.push(queued);
            }
        }
        let mut recalled = Vec::new();
        if let Some(withheld) = &withheld {
            let held = self.held_of(&stream, &withheld.recalled);
            self.runs_of(&held).for_each(|run| custody.recalled.insert(run));
            if !held.is_empty() {
                let runs = self.runs_of(&held).take(MAX_RECALLED);
                custody.last_recall = runs.map(RangeInclusive::into_inner).collect();
            }
            recalled.extend(held.iter().map(|(own, _)| *own));
            custody.note_withheld(withheld, &before, new.iter().map(|(.., it)| it.sequence));
        }

        let row = custody.row(&stream);
        let sequences = new.iter().map(|(sequence, ..)| *sequence).collect();
        self.carried.taking.insert(stream.clone(), Taking { custody, new: sequences, recalled });
        Ok(Intake { stream, messages: new, row, problems })
    }

    /// Whether this node still has a message of `stream` up to `last` to deliver.
    fn holds_any_up_to(&self, stream: &Stream, last: u64) -> bool {
        let waiting = self.queues.get(&stream.queue()).into_iter().flat_map(|it| it.sequences());
        let waiting = waiting.map(|own| self.carried.in_stream(own));
        waiting.chain(self.parked_in(stream)).any(|sequence| sequence <= last)
    }

    /// Accepts one message, unless its stream already has as much as its provider allows on the publisher's node.
    fn queue_carried(
        &mut self,
        time: OutboxTime,
        stream: &Stream,
        mut message: CarriedMessage,
        router: MessageRouter<'_>,
    ) -> Option<(u64, Origin, CarriedMessage)> {
        if let Some(through) = &mut message.through {
            through.relayed = None;
            through.limits =
                router.limits(&through.provider, &self.config).unwrap_or(through.limits);
        }
        let account = self.space.carried_account(message.through.as_ref());
        let (limits, size) = (self.space.limits(account), message.body.len());
        let max_messages =
            limits.max_messages.map_or(self.config.max_messages, |most| most as usize);
        let queue = self.queues.entry(stream.queue()).or_default();
        let bytes = queue.bytes().saturating_add(cost(&message.subject, size));
        if queue.held(|other| other == account) >= max_messages
            || (bytes > limits.max_bytes.unwrap_or(self.config.max_bytes) && queue.len() > 0)
        {
            return None;
        }
        let id = MessageId { publisher: stream.publisher, sequence: message.sequence };
        let origin = Origin { id, is_retried: false };
        self.carried.add_origin(self.next, origin);
        let groups = [stream.group.clone()].into();
        Some((self.accept(time, account, &message.subject, size, groups), origin, message))
    }

    /// Reports whether an [`Intake`] has reached the disk. If not, its messages are dropped.
    pub fn taken(&mut self, stream: &Stream, on_disk: bool) {
        let Some(Taking { custody, new, recalled }) = self.carried.taking.remove(stream) else {
            return;
        };
        if on_disk {
            self.carried.custody.insert(stream.clone(), custody);
            recalled.into_iter().for_each(|own| self.recall(&stream.group, own));
        }
        new.into_iter().for_each(|sequence| self.written(sequence, on_disk));
    }

    /// Number of messages from bundles that wait for a subscriber on this side of the gap.
    pub fn undelivered(&self) -> usize {
        let is_due = |key: &QueueKey| key.origin.is_some() && !self.carried.gaps.contains_key(key);
        self.queues.iter().filter(|(key, _)| is_due(key)).map(|(_, queue)| queue.len()).sum()
    }
}
