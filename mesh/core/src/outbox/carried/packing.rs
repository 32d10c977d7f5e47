//! Chooses the messages for a bundle, one frame at a time.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use wattle_contracts::bundle::Holding;
use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::message::MAX_BODY;

use super::batch::fits;
use super::position::Position;
use super::{Batch, CarriedMessage, Pass, QueueKey, Withheld, is_parked_across_gap};
use crate::outbox::{Action, Outbox, OutboxTime, Reach, Settled, Unfit, cost};

/// Size in bytes, with the overhead of its messages, at which a frame ends. A size limit cuts between frames.
const FRAME_BYTES: u64 = 256 << 10;

/// The bundle for which a node packs its messages.
#[derive(Debug, Clone, Copy)]
pub struct PackRequest<'a> {
    /// The original id of this node.
    pub me: NodeId,
    /// Its key.
    pub key: &'a SigningKey,
    /// The offline site of the route.
    pub site: &'a CellName,
    /// The holdings of the other end.
    pub theirs: &'a [Holding],
    /// If no answer can come back: the age at which a message that was packed before leaves the outbox.
    pub one_way: Option<Duration>,
}

/// The messages that remain to be packed. Those that are published meanwhile wait for the next bundle.
#[derive(Debug)]
pub struct Packing {
    rests: VecDeque<Rest>,
    is_one_way: bool,
    /// The queue and the last message of the previous frame.
    previous: Option<(QueueKey, u64)>,
}

/// The rest of one queue.
#[derive(Debug)]
struct Rest {
    key: QueueKey,
    /// The next frame, without messages.
    head: Batch,
    /// The first and the last of this node's sequences; `None` if it only reports a loss, or recalls.
    bounds: Option<(u64, u64)>,
    /// Whether the other end has holes, and so must also hear that nothing is withheld.
    has_holes: bool,
}

/// A frame without the bodies, which are on disk.
#[derive(Debug)]
pub struct Draft {
    key: QueueKey,
    batch: Batch,
    sequences: Vec<u64>,
    has_holes: bool,
}

impl Draft {
    /// The sequences under which this node stores the bodies.
    pub fn sequences(&self) -> &[u64] {
        &self.sequences
    }
}

impl Outbox {
    /// Begins a section with the messages that the other end lacks. The `actions` must be on disk before a frame leaves.
    pub fn begin_packing(
        &mut self,
        time: OutboxTime,
        request: PackRequest<'_>,
        reach: &impl Reach,
        actions: &mut Vec<Action>,
    ) -> Packing {
        self.find_gaps(reach, actions);
        let gaps = self.carried.gaps.iter().filter(|(_, gap)| gap.site == *request.site);
        let mut keys: Vec<QueueKey> = gaps.map(|(key, _)| key.clone()).collect();
        if let Some(window) = request.one_way {
            keys.iter().for_each(|key| self.age_out(key, time, window, actions));
        }

        // The messages for or from an online site wait for its line as well, and never age out.
        for (key, queue) in &self.queues {
            if key.origin.is_none()
                && queue.len() > 0
                && reach.needs_line_of(request.site, &key.group)
            {
                // As a crossing, the queue chooses the same node for them as the other end does.
                self.carried.update(key, actions, |_| {});
                keys.push(key.clone());
            }
        }

        // Once a shared subscriber is removed, no record says which site may confirm its messages.
        for key in keys.iter().filter(|key| key.group.site.is_none()) {
            self.carried.set_packed_for(key, Some(request.site), actions);
        }

        // Without answers, nothing is confirmed, and this node would never learn that a hole is left.
        let names_withheld = request.one_way.is_none() && reach.all_read_envelopes();
        let mut rests: VecDeque<Rest> =
            keys.into_iter().filter_map(|key| self.rest_of(key, request, names_withheld)).collect();

        // No position ever shows the end of a copy that has not arrived, so only a bundle with other frames recalls it.
        let has_frames = !rests.is_empty();
        for key in self.carried.withdrawn.keys().filter(|_| names_withheld) {
            let may_have_come =
                has_frames && reach.gap(&key.group).is_some_and(|gap| gap.site == *request.site);
            if let Some(recall) = self.recall_of(key, request, may_have_come, actions) {
                rests.push_front(recall);
            }
        }
        Packing { rests, is_one_way: request.one_way.is_some(), previous: None }
    }

    /// Drops the messages that are older than `window`, and were in an earlier bundle.
    fn age_out(
        &mut self,
        key: &QueueKey,
        time: OutboxTime,
        window: Duration,
        actions: &mut Vec<Action>,
    ) {
        let packed = self.carried.crossings.get(key).map_or(0, |crossing| crossing.packed);
        let Some(queue) = self.queues.get_mut(key) else { return };
        let is_old = |sequence: &u64| {
            let held = self.messages.get(*sequence);
            *sequence <= packed && held.is_some_and(|held| time.since(held.taken) > window)
        };
        let mut settled = Vec::new();
        for sequence in queue.sequences().take_while(is_old).collect::<Vec<_>>() {
            queue.settle(&key.group, sequence, Settled::Handled, &mut settled);
        }
        for action in &settled {
            if let Action::Settle { group, sequence, .. } = action {
                self.record_drop(*sequence, group);
            }
        }
        self.carried.drop_unconfirmed(key, settled, actions);
    }

    fn rest_of(
        &self,
        key: QueueKey,
        request: PackRequest<'_>,
        names_withheld: bool,
    ) -> Option<Rest> {
        let (queue, carried) = (self.queues.get(&key)?, &self.carried);
        let stream = key.stream(request.me);
        // Its log is about to replace it by a copy, with a later sequence.
        if queue.waiting_from(0).any(|(sequence, ..)| self.is_uncopied(sequence)) {
            return None;
        }
        // If one node lacks a message that is not settled, it may be the only one left that can take the stream.
        let positions = Position::all_of(&stream, request.theirs);
        let is_taken = |own: &u64| {
            let sequence = carried.in_stream(*own);
            !positions.is_empty() && positions.iter().all(|(_, at)| at.has_taken(sequence))
        };
        let waiting = || queue.waiting_from(0).map(|(sequence, ..)| sequence);
        let after = waiting().take_while(is_taken).last().map(|own| carried.in_stream(own));
        let (custody, dropped) = (carried.custody_of(&key), carried.dropped(&key));
        let lacking = waiting().find(|own| !is_taken(own)).zip(waiting().last());
        // A node that has lost a parked message must show that in its position, before later ones hide it. Without
        // answers, its refusal would never end.
        let parked = queue.parked().filter(|(.., why)| is_parked_across_gap(why));
        let parked =
            parked.filter(|_| request.one_way.is_none()).map(|(own, ..)| carried.in_stream(own));
        let after =
            after.max(parked.filter(|it| positions.iter().all(|(_, at)| at.has_taken(*it))).max());
        // A loss is reported even if no message follows it, once nothing below it can still come.
        let unreported = dropped.filter(|last| {
            custody.is_none_or(|custody| custody.has(*last))
                && !positions.iter().any(|(_, at)| at.has_taken(*last))
        });
        let last = lacking.map(|(_, last)| last).or(unreported)?;
        let head = self.empty_frame(&key, request, last)?;
        let has_holes = positions.iter().any(|(_, at)| !at.holes().is_empty());
        let withheld = names_withheld.then(|| self.withheld(&key, head.pass.last));
        let head = Batch { after, dropped, withheld, ..head };
        Some(Rest { key, head, bounds: lacking, has_holes })
    }

    /// The frame that [recalls](super::recall) copies of a queue, if the other end may have any.
    fn recall_of(
        &self,
        key: &QueueKey,
        request: PackRequest<'_>,
        may_have_come: bool,
        actions: &mut Vec<Action>,
    ) -> Option<Rest> {
        let positions = Position::all_of(&key.stream(request.me), request.theirs);
        let recalled = self.to_recall(key, &positions, may_have_come, actions);
        let mut head = self.empty_frame(key, request, recalled.last()?.1)?;
        head.withheld = Some(Withheld::recalling(recalled));
        Some(Rest { key: key.clone(), head, bounds: None, has_holes: false })
    }

    /// A frame of a queue, whose pass covers this node's own messages up to `last`.
    fn empty_frame(&self, key: &QueueKey, request: PackRequest<'_>, last: u64) -> Option<Batch> {
        let custody = self.carried.custody_of(key);
        let pass = match key.origin {
            Some(_) => custody?.pass.clone(),
            None => Pass::issue(request.key, &key.group, last),
        };
        let node = self.queues.get(key).and_then(|queue| queue.node());
        Some(Batch {
            signer: NodeId::from_bytes(request.key.public()),
            stream: key.stream(request.me),
            pass,
            after: None,
            dropped: None,
            node: node.or(custody.and_then(|custody| custody.node)),
            messages: Vec::new(),
            withheld: None,
        })
    }

    /// The next frame. The driver calls it once the previous one is in the bundle, and passes the result to
    /// [`Outbox::finish_frame`].
    pub fn next_frame(
        &mut self,
        packing: &mut Packing,
        actions: &mut Vec<Action>,
    ) -> Option<Draft> {
        if let Some((key, last)) = packing.previous.take().filter(|_| packing.is_one_way) {
            self.carried.update(&key, actions, |one| one.packed = one.packed.max(last));
        }
        loop {
            let Rest { key, head, bounds, has_holes } = packing.rests.front_mut()?;
            let mut draft = Draft {
                key: key.clone(),
                batch: head.clone(),
                sequences: Vec::new(),
                has_holes: *has_holes,
            };
            let Some((from, last)) = bounds else {
                packing.rests.pop_front();
                return Some(draft);
            };
            let waiting = self.queues.get(key).into_iter().flat_map(|one| one.waiting_from(*from));
            let mut bytes = 0;
            for (own, subject, size) in waiting {
                if own > *last || bytes >= FRAME_BYTES {
                    break;
                }
                bytes += cost(subject, size);
                draft.sequences.push(own);
                draft.batch.messages.push(CarriedMessage {
                    sequence: self.carried.in_stream(own),
                    subject: subject.clone(),
                    through: self.messages.get(own).and_then(|one| self.space.through(one.account)),
                    body: Bytes::new(),
                });
            }
            if let Some(own) = draft.sequences.last() {
                *from = own.saturating_add(1);
                packing.previous = Some((key.clone(), *own));
                draft.sequences.iter().for_each(|sequence| self.log_packed(*sequence));
                return Some(draft);
            }
            packing.rests.pop_front();
        }
    }

    /// Adds the bodies to a frame. A message whose body is lost or too large is parked, which must be on disk before the frame leaves.
    pub fn finish_frame(
        &mut self,
        packing: &mut Packing,
        Draft { key, mut batch, sequences, has_holes }: Draft,
        bodies: Vec<Option<Vec<u8>>>,
        actions: &mut Vec<Action>,
    ) -> Batch {
        let has_any = !sequences.is_empty();
        let mut bodies = sequences.into_iter().zip(bodies);
        batch.messages.retain_mut(|message| match bodies.next() {
            Some((_, Some(body))) if fits(&body) => {
                message.body = body.into();
                true
            }
            lost => {
                batch
                    .withheld
                    .iter_mut()
                    .for_each(|it| it.sequences.insert(message.sequence..=message.sequence));
                if let Some(((own, body), queue)) = lost.zip(self.queues.get_mut(&key)) {
                    let unfit = body.and_then(|body| Unfit::too_large(body.len(), MAX_BODY));
                    let gone = || "its body is no longer on this node's disk".into();
                    let why = unfit.map_or_else(gone, |unfit| unfit.to_string());
                    queue.settle(&key.group, own, Settled::Parked(why), actions);
                }
                false
            }
        });
        if has_any && batch.messages.is_empty() {
            batch.dropped = None;
        }
        if let Some(Rest { head, .. }) = packing.rests.front_mut().filter(|_| has_any) {
            head.after = batch.messages.last().map(|last| last.sequence).or(head.after);
            head.withheld.clone_from(&batch.withheld);
        }
        batch.withheld.take_if(|withheld| withheld.is_empty() && !has_holes);
        batch
    }
}
