//! The positions of streams in an inventory, and the messages that they confirm.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use wattle_contracts::bundle::{CargoKind, Holding};
use wattle_contracts::id::{CellName, NodeId, Subject};
use wattle_contracts::wire;

use super::{Custody, GivenUp, QueueKey, Stream, Unhandled, is_covered};
use crate::outbox::{Action, Epoch, Outbox, Queue, Reach, Settled};

/// Maximum number of parked messages in a position. Its floor stays below the others.
const MAX_PARKED: usize = 1024;

/// Maximum number of runs of settled messages above the floors of a route's positions. Later ones are confirmed with the floor.
const MAX_PASSED: usize = 4096;

/// The beginning of the reason of [`parked_on`], which is stored.
const PARKED_ON: &str = "it is parked on node ";

/// The reason of such a message once that node no longer has it.
const LOST_WHILE_PARKED: &str =
    "it was parked across the air gap, on a node that was then restored: retry or drop it here";

/// One node's progress in a stream.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Position {
    /// For each epoch, the highest sequence that it has taken, and the one below which all are settled or parked.
    epochs: Vec<(u64, u64)>,
    /// The messages that it has parked.
    parked: BTreeSet<u64>,
    /// The node to which it delivers.
    node: Option<NodeId>,
    /// Follows the released fields unless it is empty. A node of 0.3 ignores it.
    #[serde(skip)]
    details: Details,
}

/// The results that a floor can't express.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Details {
    given_up: GivenUp,
    /// The first and the last sequence of each run above a floor in which no message waits, in order. Without them, a subject that
    /// fails or has lost its subscriber would keep all later messages in their publisher's outbox.
    passed: Vec<(u64, u64)>,
}

impl Position {
    /// The positions in `stream` among `holdings`, with their nodes.
    pub(super) fn all_of(stream: &Stream, holdings: &[Holding]) -> Vec<(NodeId, Self)> {
        let name = stream.to_string();
        let own = holdings.iter().filter(|one| one.kind == CargoKind::MESSAGES && one.name == name);
        own.filter_map(|one| Some((one.node, Self::decode(&one.position)?))).collect()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (mut position, rest): (Self, _) = wire::decode_first(bytes).ok()?;
        if !rest.is_empty() {
            position.details = wire::decode_first(rest).ok()?.0;
        }
        Some(position)
    }

    fn encode(&self) -> Option<Vec<u8>> {
        let mut bytes = wire::encode(self).ok()?;
        if !self.details.given_up.is_empty() || !self.details.passed.is_empty() {
            bytes.extend(wire::encode(&self.details).ok()?);
        }
        Some(bytes)
    }

    pub(super) fn has_taken(&self, sequence: u64) -> bool {
        is_covered(self.epochs.iter().map(|(taken, _)| *taken), sequence)
    }

    /// Whether it still has a message up to `last` to deliver.
    pub(super) fn holds_any_up_to(&self, last: u64) -> bool {
        let open = self.epochs.iter().filter(|(taken, floor)| floor <= taken);
        open.map(|(_, floor)| floor).chain(self.parked.first()).any(|first| *first <= last)
    }

    fn has_settled(&self, sequence: u64) -> bool {
        let is_below =
            |(taken, floor): &(u64, u64)| is_covered([*taken], sequence) && sequence < *floor;
        let passed = &self.details.passed;
        let run = passed.get(passed.partition_point(|(_, last)| *last < sequence));
        let is_passed = run.is_some_and(|(first, _)| *first <= sequence);
        (self.epochs.iter().any(is_below) || is_passed) && !self.parked.contains(&sequence)
    }
}

/// The reason why the nodes that have settled the message `sequence` gave it up, unless one of them has handled it.
fn why_unhandled(positions: &[(NodeId, Position)], sequence: u64) -> Option<Unhandled> {
    let settling = positions.iter().filter(|(_, at)| at.has_settled(sequence));
    settling.map(|(_, at)| at.details.given_up.get(sequence)).reduce(Option::and)?
}

/// The stored reason of a message that `node` has parked. Only that node's position releases it.
fn parked_on(node: NodeId) -> String {
    format!("{PARKED_ON}{}, across the air gap: retry or drop it there", node.short())
}

/// Whether `why` is the reason of a message that is parked across an air gap.
pub(in crate::outbox) fn is_parked_across_gap(why: &str) -> bool {
    why.starts_with(PARKED_ON)
}

impl Outbox {
    /// The names and positions of the streams that this node has taken on the route of `site`.
    pub fn holdings(&self, site: &CellName) -> Vec<(String, Vec<u8>)> {
        let streams = self.carried.custody.iter().filter(|(_, custody)| custody.site == *site);
        let mut room = MAX_PASSED;
        let encoded = |(stream, custody): (&Stream, &Custody)| {
            let mut position = self.position(stream, custody);
            position.details.passed.truncate(room);
            room -= position.details.passed.len();
            Some((stream.to_string(), position.encode()?))
        };
        streams.filter_map(encoded).collect()
    }

    pub(super) fn position(&self, stream: &Stream, custody: &Custody) -> Position {
        let queue = self.queues.get(&stream.queue());
        // A retried message has joined this node's own queue, and counts as parked until it is settled there.
        let own = self.queues.get(&QueueKey::own(stream.group.clone()));
        let retried = own.into_iter().flat_map(|own| own.sequences().chain(own.set_aside()));
        let parked = queue.into_iter().flat_map(|queue| queue.set_aside()).chain(retried);
        let parked = parked.filter_map(|sequence| self.carried.origins.get(sequence));
        let parked = parked.filter(|origin| origin.id.publisher == stream.publisher);
        let mut parked: BTreeSet<u64> = parked.map(|origin| origin.id.sequence).collect();
        let unlisted = parked.iter().nth(MAX_PARKED).copied();
        let unlisted = unlisted.map(|first| parked.split_off(&first)).unwrap_or_default();
        let with_floor = |taken: &u64| {
            let is_of_epoch = |sequence: &u64| Epoch::of(*sequence) == Epoch::of(*taken);
            let waiting = queue.into_iter().flat_map(|queue| queue.sequences());
            let waiting = waiting.map(|own| self.carried.in_stream(own)).find(is_of_epoch);
            let open = waiting.into_iter().chain(unlisted.iter().copied().find(is_of_epoch));
            (*taken, open.fold(taken.saturating_add(1), u64::min))
        };
        let epochs = custody.taken.iter().map(with_floor).collect();
        let given_up = self.carried.given_up.get(stream).cloned().unwrap_or_default();
        let mut passed = queue.map(|queue| self.passed_in(queue, custody)).unwrap_or_default();
        passed.retain(|(_, last)| unlisted.first().is_none_or(|first| last < first));
        let details = Details { given_up, passed };
        Position { epochs, parked, node: queue.and_then(|queue| queue.node()), details }
    }

    /// See [`Details::passed`].
    fn passed_in(&self, queue: &Queue, custody: &Custody) -> Vec<(u64, u64)> {
        let waiting: BTreeMap<u64, u64> =
            queue.sequences().map(|own| (self.carried.in_stream(own), own)).collect();
        let run_after = |(sequence, own): (&u64, &u64)| {
            let first = sequence.checked_add(1)?;
            let taken = *custody.taken.iter().find(|taken| is_covered([**taken], *sequence))?;
            let last = match waiting.range(first..).next() {
                // Nothing of this stream was between two neighbours.
                Some((_, next)) if *next == own + 1 => return None,
                Some((next, _)) => taken.min(next - 1),
                None => taken,
            };
            (first <= last).then_some((first, last))
        };
        waiting.iter().filter_map(run_after).take(MAX_PASSED).collect()
    }

    /// Settles the messages that `theirs`, the holdings of the other end of a route, confirm. `me` is this node's
    /// original id.
    pub fn confirm(
        &mut self,
        me: NodeId,
        theirs: &[Holding],
        reach: &impl Reach,
        actions: &mut Vec<Action>,
    ) {
        self.find_gaps(reach, actions);
        let first_action = actions.len();
        for key in self.queues.keys().cloned().collect::<Vec<_>>() {
            let positions = Position::all_of(&key.stream(me), theirs);
            if !positions.is_empty()
                && (key.origin.is_none() || self.carried.gaps.contains_key(&key))
            {
                self.confirm_queue(&key, &positions, actions);
            }
        }
        self.log_confirmed(theirs, actions.get(first_action..).unwrap_or_default());
    }

    fn confirm_queue(
        &mut self,
        key: &QueueKey,
        positions: &[(NodeId, Position)],
        actions: &mut Vec<Action>,
    ) {
        let early = self.unconfirmable(key);
        let Some(queue) = self.queues.get_mut(key) else { return };
        let carried = &mut self.carried;
        let first_of_queue = actions.len();
        let (mut arrived, mut node) = (0, None);
        for own in queue.sequences().collect::<Vec<_>>() {
            let sequence = carried.in_stream(own);
            let holders = || positions.iter().filter(|(_, at)| at.has_taken(sequence));
            let Some((_, holder)) = holders().next() else { continue };
            (arrived, node) = (own, holder.node.or(node));
            if let Some((on, _)) = holders().find(|(_, at)| at.parked.contains(&sequence)) {
                queue.settle(&key.group, own, Settled::Parked(parked_on(*on)), actions);
            } else if holders().any(|(_, at)| at.has_settled(sequence)) && !early.contains(&own) {
                queue.settle(&key.group, own, Settled::Handled, actions);
            }
        }
        for (on, position) in positions {
            let reason = parked_on(*on);
            let is_done = |own, why: &str| {
                why == reason
                    && position.has_settled(carried.in_stream(own))
                    && !early.contains(&own)
            };
            queue.settle_parked(&key.group, is_done, actions);

            // A node that lacks a message which it has parked was restored. Once it takes later ones, its position would pass that
            // one as if it were handled. If it lists the message again, the earlier inventory was only outdated.
            let new_reason = |(own, subject, why): (u64, &Subject, &str)| {
                let sequence = carried.in_stream(own);
                let new = if position.parked.contains(&sequence) {
                    (why == LOST_WHILE_PARKED).then(|| reason.clone())
                } else {
                    (why == reason && !position.has_taken(sequence))
                        .then(|| LOST_WHILE_PARKED.into())
                };
                Some((own, subject.clone(), new?))
            };
            for (own, subject, why) in queue.parked().filter_map(new_reason).collect::<Vec<_>>() {
                queue.park(own, subject, why.clone());
                actions.push(Action::Settle {
                    group: key.group.clone(),
                    sequence: own,
                    how: Settled::Parked(why),
                });
            }
        }

        // If the site comes online, the rest must go to the node that knows what it has handled.
        let node = node.filter(|node| queue.node() != Some(*node));
        if let Some(node) = node {
            queue.assign(node);
            let group = key.group.clone();
            actions.extend(key.origin.is_none().then_some(Action::Assign { group, node }));
        }
        if carried.crossings.contains_key(key) {
            carried.update(key, actions, |crossing| {
                crossing.arrived = arrived;
                crossing.node = key.origin.and(node).or(crossing.node);
            });
        }

        for action in actions.iter_mut().skip(first_of_queue) {
            if let Action::Settle { sequence: own, how: how @ Settled::Handled, .. } = action {
                match why_unhandled(positions, self.carried.in_stream(*own)) {
                    Some(Unhandled::Expired) => *how = Settled::Expired,
                    Some(Unhandled::Dropped) => self.record_drop(*own, &key.group),
                    None => {}
                }
            }
        }
    }
}
