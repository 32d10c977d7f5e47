//! The positions of streams in an inventory.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use wattle_contracts::bundle::{CargoKind, Holding};
use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::wire;

use super::{Custody, GivenUp, QueueKey, Runs, Stream, Unhandled, is_covered};
use crate::outbox::{Epoch, Outbox, Queue};

/// Maximum number of parked messages in a position. Its floor stays below the others.
const MAX_PARKED: usize = 1024;

/// Maximum number of runs of settled messages above the floors of a route's positions. Later ones are confirmed with the floor.
const MAX_PASSED: usize = 4096;

/// One node's progress in a stream.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Position {
    /// For each epoch, the highest sequence that it has taken, and the one below which all are settled or parked.
    epochs: Vec<(u64, u64)>,
    /// The messages that it has parked.
    pub(super) parked: BTreeSet<u64>,
    /// The node to which it delivers.
    pub(super) node: Option<NodeId>,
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
    holes: Runs,
    recalled: Runs,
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
        let Details { given_up, passed, holes, recalled } = &self.details;
        if !given_up.is_empty() || !passed.is_empty() || !holes.is_empty() || !recalled.is_empty() {
            bytes.extend(wire::encode(&self.details).ok()?);
        }
        Some(bytes)
    }

    pub(super) fn has_taken(&self, sequence: u64) -> bool {
        is_covered(self.epochs.iter().map(|(taken, _)| *taken), sequence)
    }

    /// See [`Custody::holes`].
    pub(super) fn holes(&self) -> &Runs {
        &self.details.holes
    }

    /// Whether it has passed over `sequence` for certain: that is a hole, or was recalled.
    pub(super) fn has_skipped(&self, sequence: u64) -> bool {
        self.holes().contains_exactly(sequence) || self.details.recalled.contains_exactly(sequence)
    }

    /// Whether it may have done so. A full list also covers handled messages.
    pub(super) fn may_have_skipped(&self, sequence: u64) -> bool {
        self.holes().contains(sequence) || self.details.recalled.contains(sequence)
    }

    /// See [`Custody::recalled`].
    pub(super) fn recalled(&self) -> &Runs {
        &self.details.recalled
    }

    /// The reason why a message that it has settled was not handled.
    pub(super) fn why_unhandled(&self, sequence: u64) -> Option<Unhandled> {
        self.details.given_up.get(sequence)
    }

    pub(super) fn has_settled(&self, sequence: u64) -> bool {
        let is_below =
            |(taken, floor): &(u64, u64)| is_covered([*taken], sequence) && sequence < *floor;
        (self.epochs.iter().any(is_below) || self.has_passed(sequence..=sequence))
            && !self.parked.contains(&sequence)
    }

    /// Whether one of `sequences`, which are of one epoch, may be waiting or parked.
    pub(super) fn may_hold(&self, sequences: &RangeInclusive<u64>) -> bool {
        let may_wait = |(taken, floor): &(u64, u64)| {
            let open = *floor.max(sequences.start())..=*taken.min(sequences.end());
            !open.is_empty() && !self.has_passed(open)
        };
        self.epochs.iter().any(may_wait) || self.parked.range(sequences.clone()).next().is_some()
    }

    fn has_passed(&self, sequences: RangeInclusive<u64>) -> bool {
        let passed = &self.details.passed;
        let run = passed.get(passed.partition_point(|(_, last)| last < sequences.end()));
        run.is_some_and(|(first, _)| first <= sequences.start())
    }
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

    /// The publisher's sequences of the parked messages of `stream`.
    pub(super) fn parked_in(&self, stream: &Stream) -> BTreeSet<u64> {
        let queue = self.queues.get(&stream.queue());
        // A retried message has joined this node's own queue, and counts as parked until it is settled there.
        let own = self.queues.get(&QueueKey::own(stream.group.clone()));
        let retried = own.into_iter().flat_map(|own| own.sequences().chain(own.set_aside()));
        let parked = queue.into_iter().flat_map(|queue| queue.set_aside()).chain(retried);
        let parked = parked.filter_map(|sequence| self.carried.origins.get(sequence));
        let parked = parked.filter(|origin| origin.id.publisher == stream.publisher);
        parked.map(|origin| origin.id.sequence).collect()
    }

    fn position(&self, stream: &Stream, custody: &Custody) -> Position {
        let queue = self.queues.get(&stream.queue());
        let mut parked = self.parked_in(stream);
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
        let details = Details {
            given_up,
            passed,
            holes: custody.holes.clone(),
            recalled: custody.recalled.clone(),
        };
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
}
