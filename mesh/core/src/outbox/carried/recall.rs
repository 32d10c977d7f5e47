//! Takes back the copies that have crossed an air gap, and that their log has since withdrawn.
//!
//! A log withdraws a copy when it hands the message to another group, or gives it a new place. The far side would
//! keep its own for good if the group no longer takes it, and would deliver it late if that group returned. So a frame *recalls* it,
//! for as long as a position lists it as open. Later positions name it, since a restored sender may have it waiting again.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use rangemap::RangeInclusiveSet;
use serde::{Deserialize, Serialize};
use wattle_contracts::id::NodeId;
use wattle_contracts::message::Group;
use wattle_contracts::wire;

use super::position::Position;
use super::{Carried, QueueKey, Row, Stream, StreamRow};
use crate::outbox::{Action, Epoch, Outbox, Queue, Settled};
use crate::time::Time;

/// Maximum number of remembered ranges of one queue. The oldest is forgotten.
const MAX_RANGES: usize = 256;

/// Maximum number of runs that a frame recalls. The next bundle has the others.
pub(super) const MAX_RECALLED: usize = 4096;

/// The parts of a stream from which copies were withdrawn. The far side may have the only copy of a message outside them, as after a
/// restore of the sender.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Withdrawn {
    /// The first and the last sequence of the copies that were withdrawn together.
    ranges: VecDeque<(u64, u64)>,
    #[serde(skip)]
    is_unsaved: bool,
}

impl Carried {
    /// Records that the copy `own` is leaving a queue, after a bundle may have carried it.
    pub(in crate::outbox) fn note_withdrawn(&mut self, key: &QueueKey, own: u64) {
        let sequence = self.in_stream(own);
        // See `spare_up_to`.
        if self.crossings.get(key).is_none_or(|crossing| crossing.dropped >= Some(sequence)) {
            return;
        }

        let Withdrawn { ranges, is_unsaved } = self.withdrawn.entry(key.clone()).or_default();
        match ranges.back_mut() {
            Some((first, last)) if *is_unsaved && Epoch::of(*first) == Epoch::of(sequence) => {
                *first = sequence.min(*first);
                *last = sequence.max(*last);
            }
            _ => ranges.push_back((sequence, sequence)),
        }
        if ranges.len() > MAX_RANGES {
            ranges.pop_front();
        }
        *is_unsaved = true;
    }

    /// The first sequence of the withdrawn range of a queue that has `sequence`.
    pub(in crate::outbox) fn withdrawn_from(&self, key: &QueueKey, sequence: u64) -> Option<u64> {
        let ranges = self.withdrawn.get(key)?.ranges.iter();
        ranges.filter(|(first, last)| (*first..=*last).contains(&sequence)).map(|it| it.0).min()
    }

    /// Recalls nothing up to `last`, which leaves a queue unconfirmed. The far side may have the only copy of such a message.
    pub(in crate::outbox) fn spare_up_to(&mut self, key: &QueueKey, last: u64) {
        let Some(Withdrawn { ranges, is_unsaved }) = self.withdrawn.get_mut(key) else { return };
        for (first, _) in ranges.iter_mut().filter(|(first, _)| *first <= last) {
            *first = last.saturating_add(1);
            *is_unsaved = true;
        }
        ranges.retain(|(first, last)| first <= last);
    }

    /// The rows that have changed since [`Carried::save_withdrawals`].
    pub(super) fn unsaved_withdrawals(&self) -> impl Iterator<Item = StreamRow> {
        self.withdrawn.iter().filter(|(_, it)| it.is_unsaved).map(|(key, withdrawn)| StreamRow {
            key: format!("withdrawn {key}"),
            value: wire::encode(&Row::Withdrawn(key.clone(), withdrawn.clone())).ok(),
        })
    }

    /// Saves those rows. The next withdrawal begins a new range.
    pub(super) fn save_withdrawals(&mut self, actions: &mut Vec<Action>) {
        actions.extend(self.unsaved_withdrawals().map(Action::Save));
        self.withdrawn.values_mut().for_each(|withdrawn| withdrawn.is_unsaved = false);
    }
}

impl Outbox {
    /// The runs of a queue's stream to recall from the nodes with these `positions`. If a bundle `may_have_come` to them since, that
    /// includes the copies that they had not taken.
    ///
    /// `actions` repeats their deletions that are still under way, so that the frame waits for those. A copy that a crash brought back
    /// could count as handled. Nor can the recall wait for a later bundle, since this one may have the copies that replace them.
    pub(super) fn to_recall(
        &self,
        key: &QueueKey,
        positions: &[(NodeId, Position)],
        may_have_come: bool,
        actions: &mut Vec<Action>,
    ) -> Vec<(u64, u64)> {
        let is_due = |run: &RangeInclusive<u64>| {
            positions.iter().any(|(_, at)| at.may_hold(run))
                || (may_have_come && !positions.iter().any(|(_, at)| at.has_taken(*run.end())))
        };
        let ranges = self.carried.withdrawn.get(key).into_iter().flat_map(|it| &it.ranges);
        let mut runs: RangeInclusiveSet<u64> =
            ranges.map(|(first, last)| *first..=*last).filter(is_due).collect();

        let queue = self.queues.get(key).filter(|_| !runs.is_empty());
        for own in queue.into_iter().flat_map(Queue::all_held) {
            let sequence = self.carried.in_stream(own);
            if !self.is_withdrawn(own, &key.group) && !self.carried.deleting.contains(&own) {
                runs.remove(sequence..=sequence);
            } else if runs.contains(&sequence) {
                let group = key.group.clone();
                actions.push(Action::Settle { group, sequence: own, how: Settled::Handled });
            }
        }
        runs.into_iter().filter(is_due).take(MAX_RECALLED).map(RangeInclusive::into_inner).collect()
    }

    /// This node's and the publisher's sequence of each message of `stream` that is still here, and in one of the `runs`.
    pub(super) fn held_of(&self, stream: &Stream, runs: &[(u64, u64)]) -> Vec<(u64, u64)> {
        let runs = runs.iter().map(|(first, last)| *first..=*last);
        let runs: RangeInclusiveSet<u64> = runs.filter(|run| !run.is_empty()).collect();

        // A retried message has joined this node's own queue.
        let keys = [stream.queue(), QueueKey::own(stream.group.clone())];
        let queues =
            keys.iter().filter_map(|key| self.queues.get(key)).filter(|_| !runs.is_empty());
        let held = queues.flat_map(|queue| queue.sequences().chain(queue.set_aside()));
        held.filter_map(|own| Some((own, self.carried.origins.get(own)?.id)))
            .filter(|(_, id)| id.publisher == stream.publisher && runs.contains(&id.sequence))
            .map(|(own, id)| (own, id.sequence))
            .collect()
    }

    /// The runs of their stream that the results of [`Outbox::held_of`] cover. The publisher's sequences between two neighbours belong
    /// to other streams, and split no run.
    pub(super) fn runs_of(&self, held: &[(u64, u64)]) -> impl Iterator<Item = RangeInclusive<u64>> {
        let is_retried = |own: u64| self.carried.origins.get(own).is_some_and(|it| it.is_retried);
        let are_neighbours = move |&(own, sequence): &(u64, u64),
                                   &(next_own, next): &(u64, u64)| {
            own + 1 == next_own
                && sequence < next
                && Epoch::of(sequence) == Epoch::of(next)
                && !is_retried(next_own)
        };
        held.chunk_by(are_neighbours).filter_map(|run| Some(run.first()?.1..=run.last()?.1))
    }

    /// Recalls the copies again whose deletion a crash has cut short.
    pub(super) fn resume_recalls(&mut self) {
        let mut left = Vec::new();
        for (stream, custody) in &self.carried.custody {
            let held = self.held_of(stream, &custody.last_recall).into_iter();
            left.extend(held.map(|(own, _)| (stream.group.clone(), own)));
        }
        left.into_iter().for_each(|(group, own)| self.recall(&group, own));
    }

    /// Takes the recalled message `own` out of its queue. The next step has it deleted.
    pub(super) fn recall(&mut self, group: &Group, own: u64) {
        let key = self.carried.key(group, own);
        if let Some(queue) = self.queues.get_mut(&key).filter(|queue| queue.holds(own)) {
            queue.settle_any(group, own, Settled::Handled, &mut self.carried.recalled);
            self.carried.deleting.insert(own);
            // This node may have passed it on.
            self.carried.note_withdrawn(&key, own);
            self.next_check = Time::ZERO;
        }
    }
}
