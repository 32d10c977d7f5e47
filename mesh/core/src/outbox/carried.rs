//! Messages that bundles carry across an air gap.
//!
//! A *stream* is the messages of one publishing node for one group. The node that takes them from a bundle keeps them in
//! a queue of its own outbox, and delivers them *under their publisher's id and sequences*. The subscriber's
//! [`Inbox`](super::Inbox) thus recognizes a message on whichever path it comes again: in another bundle, from another
//! node, or over the network.
//!
//! That queue is only a cache. The publisher keeps each message until a position in an inventory shows that it is
//! settled, so every floor stays valid, and a lost disk on the way loses nothing. A queue whose subscriber is behind a
//! further gap is packed like any other.
//!
//! Bounds: [`MAX_STREAMS`] streams, each with the limits of its providers.

mod batch;
mod confirming;
mod gap;
mod given_up;
mod packing;
mod position;
mod recall;
mod senders;
mod taking;
mod withheld;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{AppName, CellName, NodeId};
use wattle_contracts::message::{Group, GroupSite, MessageId};
use wattle_contracts::record::Retries;
use wattle_contracts::wire;

pub use self::batch::{Batch, BatchError, CarriedMessage, Pass};
pub(super) use self::confirming::{PARKED_FOR_FORMER_GROUP, is_parked_across_gap};
pub use self::gap::Gap;
use self::given_up::GivenUp;
pub(super) use self::given_up::Unhandled;
pub use self::packing::{Draft, PackRequest, Packing};
use self::recall::Withdrawn;
use self::taking::Taking;
pub use self::taking::{Intake, IntakeProblem};
use self::withheld::Runs;
pub use self::withheld::Withheld;
use super::{Action, Epoch, Outbox, OutboxTime, Reach, Sending, SequenceMap, Settled};
use crate::time::Time;

/// Maximum number of streams that a node takes.
const MAX_STREAMS: usize = 16_384;

/// The messages of one publishing node for one group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Stream {
    /// The receiving group.
    pub group: Group,
    /// The original id of the publishing node.
    pub publisher: NodeId,
}

/// The source of a message that came in a bundle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// Its id in its publisher's outbox.
    pub id: MessageId,
    /// Whether it was parked and retried, which makes it a message of this node.
    pub is_retried: bool,
}

/// A stored fact about a stream. The driver passes all values to [`Outbox::load_streams`] at the start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamRow {
    /// Its key.
    pub key: String,
    /// Its value; `None` deletes it.
    pub value: Option<Vec<u8>>,
}

/// The identity under which a [`Sending`] of carried messages is delivered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OnBehalf {
    /// The original id of their publisher.
    pub publisher: NodeId,
    /// The floor, in the publisher's sequences.
    pub floor: u64,
    /// The publisher's sequence of each message.
    pub sequences: Vec<u64>,
    /// The proof for the receiving node.
    pub pass: Option<Box<Pass>>,
}

/// The name of a queue.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct QueueKey {
    pub(super) group: Group,
    /// The publisher of a carried stream; `None` for this node's own messages.
    pub(super) origin: Option<NodeId>,
}

/// An outbox's state about air gaps.
#[derive(Debug, Default)]
pub(super) struct Carried {
    /// By this node's sequence.
    pub(super) origins: SequenceMap<Origin>,
    /// The ids of those that were retried, each with this node's sequence.
    retried: BTreeSet<(MessageId, u64)>,
    /// The queues whose subscribers are behind a gap.
    pub(super) gaps: BTreeMap<QueueKey, Gap>,
    /// Those queues, until they have drained, and the queues of carried streams.
    pub(super) crossings: BTreeMap<QueueKey, Crossing>,
    /// The site of the route for which each of the crossings was last packed.
    packed_for: BTreeMap<QueueKey, CellName>,
    custody: BTreeMap<Stream, Custody>,
    given_up: BTreeMap<Stream, GivenUp>,
    withdrawn: BTreeMap<QueueKey, Withdrawn>,
    /// The deletions of the messages that frames have [recalled](recall) since the last step.
    pub(super) recalled: Vec<Action>,
    /// This node's sequences of the recalled messages, until they have left the disk.
    deleting: BTreeSet<u64>,
    /// The intakes that are being stored.
    taking: BTreeMap<Stream, Taking>,
}

/// The progress of a queue across a gap.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Crossing {
    /// The node to which a carried stream goes.
    node: Option<NodeId>,
    /// The highest of this node's sequences that the other side has taken.
    pub(super) arrived: u64,
    /// The highest of this node's sequences that was in a one-way bundle.
    packed: u64,
    /// The highest sequence of the stream that has left the queue without a confirmation.
    dropped: Option<u64>,
}

/// What this node has taken of a stream.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Custody {
    /// The offline site of the route on which it came.
    site: CellName,
    /// The highest sequence of each epoch, in order. Every lower one is taken too, or was settled before.
    taken: Vec<u64>,
    pass: Pass,
    /// The node to which the sender had delivered.
    node: Option<NodeId>,
    /// The sender's [`Crossing::dropped`].
    dropped: Option<u64>,
    /// The lower sequences that it has not taken, because the sender has [`withheld`] them.
    #[serde(skip)]
    holes: Runs,
    /// Those that it has taken, and deleted upon a [`recall`].
    #[serde(skip)]
    recalled: Runs,
    /// The runs of the latest recall. Unlike those of a full list, they cover no message that must stay.
    #[serde(skip)]
    last_recall: Vec<(u64, u64)>,
}

#[derive(Serialize, Deserialize)]
enum Row {
    Crossing(QueueKey, Crossing),
    Custody(Stream, Custody),
    /// A node of 0.3 skips it.
    GivenUp(Stream, GivenUp),
    /// With the holes and the recalled messages. A node that can still return to 0.3 keeps neither.
    CustodyWithHoles(Stream, Custody, Runs, Runs, Vec<(u64, u64)>),
    /// A node of 0.3 skips it.
    Withdrawn(QueueKey, Withdrawn),
    /// A node of 0.3 skips it.
    PackedFor(QueueKey, CellName),
}

impl fmt::Display for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.group, self.publisher)
    }
}

impl Stream {
    fn queue(&self) -> QueueKey {
        QueueKey { group: self.group.clone(), origin: Some(self.publisher) }
    }
}

/// The part of a stored key that names the queue.
impl fmt::Display for QueueKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let origin = self.origin.map(|node| node.to_string()).unwrap_or_default();
        write!(f, "{} {origin}", self.group)
    }
}

impl QueueKey {
    pub(super) fn own(group: Group) -> Self {
        Self { group, origin: None }
    }

    /// The stream of this queue on the node whose original id is `me`.
    fn stream(&self, me: NodeId) -> Stream {
        Stream { group: self.group.clone(), publisher: self.origin.unwrap_or(me) }
    }

    fn row(&self, crossing: Option<&Crossing>) -> Action {
        let row = crossing.map(|crossing| Row::Crossing(self.clone(), crossing.clone()));
        let value = row.and_then(|row| wire::encode(&row).ok());
        Action::Save(StreamRow { key: format!("queue {self}"), value })
    }
}

/// Whether `sequence` is at most the one of its epoch among `highest`.
fn is_covered(highest: impl IntoIterator<Item = u64>, sequence: u64) -> bool {
    highest.into_iter().any(|last| Epoch::of(last) == Epoch::of(sequence) && sequence <= last)
}

impl Carried {
    /// Records that this node's message `own` came in a bundle.
    pub(super) fn add_origin(&mut self, own: u64, origin: Origin) {
        self.origins.insert(own, origin);
        self.retried.extend(origin.is_retried.then_some((origin.id, own)));
    }

    pub(super) fn remove_origin(&mut self, own: u64) {
        if let Some(origin) = self.origins.remove(own) {
            self.retried.remove(&(origin.id, own));
            self.deleting.remove(&own);
        }
    }

    /// The sequences in `range` that the retried messages of a queue's publisher had, for any group.
    fn retried_in(
        &self,
        key: &QueueKey,
        range: RangeInclusive<u64>,
    ) -> impl DoubleEndedIterator<Item = u64> {
        let retried = key.origin.map(|publisher| {
            let id = |sequence: &u64| MessageId { publisher, sequence: *sequence };
            self.retried.range((id(range.start()), 0)..=(id(range.end()), u64::MAX))
        });
        retried.into_iter().flatten().map(|(id, _)| id.sequence)
    }

    /// The queue in which `group` has the message `sequence`.
    pub(super) fn key(&self, group: &Group, sequence: u64) -> QueueKey {
        let origin = self.origins.get(sequence).filter(|origin| !origin.is_retried);
        QueueKey { group: group.clone(), origin: origin.map(|origin| origin.id.publisher) }
    }

    /// The sequence that one of this node's messages has in its stream.
    fn in_stream(&self, sequence: u64) -> u64 {
        let origin = self.origins.get(sequence).filter(|origin| !origin.is_retried);
        origin.map_or(sequence, |origin| origin.id.sequence)
    }

    fn custody_of(&self, key: &QueueKey) -> Option<&Custody> {
        self.custody.get(&key.stream(key.origin?))
    }

    /// The highest sequence of a queue's stream that was lost here, or on its way here.
    fn dropped(&self, key: &QueueKey) -> Option<u64> {
        let here = self.crossings.get(key).and_then(|crossing| crossing.dropped);
        here.max(self.custody_of(key).and_then(|custody| custody.dropped))
    }

    /// Changes the progress of a queue, and saves it if it is new.
    fn update(&mut self, key: &QueueKey, actions: &mut Vec<Action>, edit: impl Fn(&mut Crossing)) {
        let mut crossing = self.crossings.get(key).cloned().unwrap_or_default();
        edit(&mut crossing);
        if self.crossings.get(key) != Some(&crossing) {
            actions.push(key.row(Some(&crossing)));
            self.crossings.insert(key.clone(), crossing);
        }
    }

    /// Sets the site for which a queue is packed, and saves it if it is new.
    fn set_packed_for(
        &mut self,
        key: &QueueKey,
        site: Option<&CellName>,
        actions: &mut Vec<Action>,
    ) {
        let before = match site {
            Some(site) => self.packed_for.insert(key.clone(), site.clone()),
            None => self.packed_for.remove(key),
        };
        if before.as_ref() != site {
            let row = site.map(|site| Row::PackedFor(key.clone(), site.clone()));
            let value = row.and_then(|row| wire::encode(&row).ok());
            actions.push(Action::Save(StreamRow { key: format!("packed {key}"), value }));
        }
    }

    /// Records that `settled` are leaving a queue unconfirmed, so that the other side can report the loss.
    pub(super) fn drop_unconfirmed(
        &mut self,
        key: &QueueKey,
        mut settled: Vec<Action>,
        actions: &mut Vec<Action>,
    ) {
        let sequences = settled.iter().filter_map(|action| match action {
            Action::Settle { sequence, how: Settled::Expired | Settled::Handled, .. } => {
                Some(self.in_stream(*sequence))
            }
            _ => None,
        });
        let last = sequences.max();
        last.into_iter().for_each(|last| self.spare_up_to(key, last));
        if last.is_some() && self.gaps.contains_key(key) {
            self.update(key, actions, |crossing| crossing.dropped = crossing.dropped.max(last));
        }
        actions.append(&mut settled);
    }
}

/// Orders the serving nodes alike on every node that may deliver a stream, since only one knows what it has handled.
struct SameChoice<'a, R> {
    reach: &'a R,
    preferred: Option<NodeId>,
}

impl<R: Reach> Reach for SameChoice<'_, R> {
    fn connected(&self, node: NodeId) -> bool {
        self.reach.connected(node)
    }

    fn serving(&self, group: &Group) -> Vec<NodeId> {
        let mut nodes = self.reach.serving(group);
        nodes.sort_unstable_by_key(|node| (Some(*node) != self.preferred, *node));
        nodes
    }

    fn vacated(&self, site: &GroupSite) -> Option<OutboxTime> {
        self.reach.vacated(site)
    }

    fn is_closed(&self, site: &GroupSite) -> bool {
        self.reach.is_closed(site)
    }

    fn reads_envelopes(&self, node: NodeId) -> bool {
        self.reach.reads_envelopes(node)
    }

    fn retries(&self, group: &Group) -> Retries {
        self.reach.retries(group)
    }
}

impl Outbox {
    /// Adds the stored values of all [`StreamRow`]s to a new outbox.
    pub fn load_streams(&mut self, values: impl IntoIterator<Item = impl AsRef<[u8]>>) {
        for row in values.into_iter().filter_map(|value| wire::decode(value.as_ref()).ok()) {
            match row {
                Row::Custody(stream, custody) => _ = self.carried.custody.insert(stream, custody),
                Row::CustodyWithHoles(stream, custody, holes, recalled, last_recall) => {
                    self.carried
                        .custody
                        .insert(stream, Custody { holes, recalled, last_recall, ..custody });
                }
                Row::GivenUp(stream, all) => _ = self.carried.given_up.insert(stream, all),
                Row::Withdrawn(key, all) => _ = self.carried.withdrawn.insert(key, all),
                Row::PackedFor(key, site) => _ = self.carried.packed_for.insert(key, site),
                Row::Crossing(key, crossing) => {
                    let queue = self.queues.entry(key.clone()).or_default();
                    if let Some(node) = crossing.node {
                        queue.assign(node);
                        queue.loaded(self.config.window);
                    }
                    self.carried.crossings.insert(key, crossing);
                }
            }
        }

        for (key, queue) in &self.queues {
            let held = queue.sequences().chain(queue.set_aside());
            held.for_each(|own| self.carried.take_back(&key.group, own));
        }
        self.resume_recalls();
    }

    /// The other offline sites whose messages this node has passed on to `site`, or to which it has passed on those of `site`.
    pub fn relayed_sites(&self, site: &CellName, reach: &impl Reach) -> BTreeSet<CellName> {
        let mut gaps = BTreeMap::new();
        let mut others = BTreeSet::new();
        for (Stream { group, .. }, Custody { site: from, .. }) in &self.carried.custody {
            let gap = gaps.entry(group).or_insert_with(|| reach.gap(group));
            if let Some(gap) = gap.as_ref().filter(|gap| gap.site == *site || from == site) {
                others.extend([from.clone(), gap.site.clone()]);
            }
        }
        others.remove(site);
        others
    }

    /// Finds the queues whose subscribers are behind a gap. Their providers get space of their own.
    pub(super) fn find_gaps(&mut self, reach: &impl Reach, actions: &mut Vec<Action>) {
        let carried = &mut self.carried;
        carried.save_withdrawals(actions);
        carried.gaps.clear();
        for (key, queue) in &self.queues {
            let is_used = queue.accounts().next().is_some();
            // A site sends nothing back that came from the office, or it would circle.
            let has_news = is_used || carried.dropped(key).is_some();
            let gap = has_news.then(|| reach.gap(&key.group)).flatten();
            if let Some(gap) = gap.filter(|gap| key.origin.is_none() || gap.peer == gap.site) {
                carried.gaps.insert(key.clone(), gap);
                carried.update(key, actions, |_| {});
            } else if key.origin.is_some() {
                carried.update(key, actions, |_| {});
            } else if !is_used
                && carried.crossings.contains_key(key)
                && reach.gap(&key.group).is_none()
            {
                carried.crossings.remove(key);
                carried.set_packed_for(key, None, actions);
                actions.push(key.row(None));
            }
        }
        let crossing = carried.crossings.keys().filter_map(|key| self.queues.get(key));
        self.space.set_crossing(crossing.flat_map(|queue| queue.accounts()));
    }

    /// The app through whose provider the message `sequence` was published, and its publisher if it came in a bundle.
    pub fn source_of(&self, sequence: u64) -> (Option<AppName>, Option<NodeId>) {
        let through = self.messages.get(sequence).and_then(|held| self.space.through(held.account));
        let origin = self.carried.origins.get(sequence);
        (through.map(|it| it.provider.app), origin.map(|it| it.id.publisher))
    }

    /// Writes the origin of each message into its envelope.
    fn claim_origins(&self, sending: &mut Sending) {
        for (envelope, sequence) in sending.envelopes.iter_mut().zip(&sending.sequences) {
            let (app, publisher) = self.source_of(*sequence);
            envelope.app = app;
            envelope.published_by = publisher.filter(|_| sending.on_behalf.is_none());
        }
    }

    /// Sends the messages of one queue that are ready.
    pub(super) fn send_queue(
        &mut self,
        now: Time,
        key: QueueKey,
        reach: &impl Reach,
        actions: &mut Vec<Action>,
    ) {
        let Some(queue) = self.queues.get_mut(&key) else { return };
        let (carried, group, config) = (&mut self.carried, &key.group, &self.config);
        let first_action = actions.len();
        if key.origin.is_none() && !carried.crossings.contains_key(&key) {
            queue.send(now, group, config, self.next, reach, actions);
        } else {
            let preferred = carried.custody_of(&key).and_then(|custody| custody.node);
            let mut sent = Vec::new();
            queue.send(now, group, config, self.next, &SameChoice { reach, preferred }, &mut sent);
            for action in sent {
                match (action, key.origin) {
                    (Action::Assign { node, .. }, Some(_)) => {
                        carried.update(&key, actions, |crossing| crossing.node = Some(node));
                    }
                    (Action::Deliver(mut sending), Some(publisher)) => {
                        for from in sending.envelopes.iter_mut().flat_map(|it| &mut it.settled_from)
                        {
                            *from = carried.in_stream(from.saturating_sub(1)).saturating_add(1);
                        }
                        let sequences = sending.sequences.iter().map(|own| carried.in_stream(*own));
                        sending.on_behalf = Some(OnBehalf {
                            publisher,
                            floor: carried.in_stream(sending.floor),
                            sequences: sequences.collect(),
                            pass: carried.custody_of(&key).map(|one| Box::new(one.pass.clone())),
                        });
                        actions.push(Action::Deliver(sending));
                    }
                    (action, _) => actions.push(action),
                }
            }
        }
        self.due.extend(queue.wake_at(now, config).map(|at| (at, key.clone())));

        for action in actions.iter_mut().skip(first_action) {
            if let Action::Deliver(sending) = action
                && !sending.envelopes.is_empty()
            {
                self.claim_origins(sending);
                self.spare_unhandled(sending);
                self.spare_carried(&key, sending);
                let from_logs = self.log_envelopes(sending);
                sending
                    .envelopes
                    .iter_mut()
                    .zip(from_logs)
                    .for_each(|(envelope, log)| envelope.log = log);
            }
        }
    }
}
