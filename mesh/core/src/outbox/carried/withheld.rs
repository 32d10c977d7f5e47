//! The messages that a stream has passed over.
//!
//! A message that is parked at its sender is in no frame, and later ones cross without it. The far side would then take it for
//! settled, as it does everything below the last one. That is harmless until either end is restored: the sender may have it waiting
//! again, or may believe that it is parked over there. So a frame names such sequences, and the node that takes it keeps those that
//! it has never had as *holes*. A position confirms no hole, and no floor passes one.

use std::ops::RangeInclusive;

use rangemap::RangeInclusiveSet;
use serde::{Deserialize, Serialize};

use super::{Custody, QueueKey};
use crate::outbox::{Epoch, OnBehalf, Outbox, Sending};

/// Maximum number of runs in a frame or a position. The last one covers all further ones, and the sequences between them.
const MAX_RUNS: usize = 256;

/// Some sequences of a stream.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<(u64, u64)>", into = "Vec<(u64, u64)>")]
pub(super) struct Runs(RangeInclusiveSet<u64>);

/// The sequences of the unhandled messages that a sender does not pack.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Withheld {
    pub(super) sequences: Runs,
    /// A sequence of the epoch for which they are complete. A restored sender knows only a part of the earlier ones.
    complete_in: u64,
    /// The first and the last sequence of each run that it [takes back](super::recall). Such a frame has nothing else.
    pub(super) recalled: Vec<(u64, u64)>,
}

impl Withheld {
    pub(super) fn recalling(recalled: Vec<(u64, u64)>) -> Self {
        Self { recalled, ..Self::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sequences.is_empty() && self.recalled.is_empty()
    }
}

impl Runs {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn contains(&self, sequence: u64) -> bool {
        self.0.contains(&sequence)
    }

    /// Like [`Runs::contains`], without a last run that may stand for several.
    pub(super) fn contains_exactly(&self, sequence: u64) -> bool {
        let joined = self.0.last().filter(|_| self.0.len() == MAX_RUNS);
        self.contains(sequence) && joined.is_none_or(|joined| sequence < *joined.start())
    }

    pub(super) fn insert(&mut self, run: RangeInclusive<u64>) {
        self.0.insert(run);
        self.limit();
    }

    /// The parts of the runs that are in `range`.
    fn within(&self, range: RangeInclusive<u64>) -> impl Iterator<Item = RangeInclusive<u64>> {
        let (first, last) = range.clone().into_inner();
        let runs = self.0.overlapping(range);
        let parts = runs.map(move |run| first.max(*run.start())..=last.min(*run.end()));
        parts.filter(|part| !part.is_empty())
    }

    fn limit(&mut self) {
        if let Some((first, last)) = self.0.iter().nth(MAX_RUNS - 1).zip(self.0.last()) {
            self.0.insert(*first.start()..=*last.end());
        }
    }
}

impl FromIterator<RangeInclusive<u64>> for Runs {
    fn from_iter<T: IntoIterator<Item = RangeInclusive<u64>>>(runs: T) -> Self {
        let mut all = Self(runs.into_iter().filter(|run| !run.is_empty()).collect());
        all.limit();
        all
    }
}

impl From<Vec<(u64, u64)>> for Runs {
    fn from(runs: Vec<(u64, u64)>) -> Self {
        runs.into_iter().map(|(first, last)| first..=last).collect()
    }
}

impl From<Runs> for Vec<(u64, u64)> {
    fn from(runs: Runs) -> Self {
        runs.0.into_iter().map(RangeInclusive::into_inner).collect()
    }
}

impl Custody {
    /// Updates the holes after a frame with the `new` messages. `before` is [`Custody::taken`] before that frame.
    pub(super) fn note_withheld(
        &mut self,
        withheld: &Withheld,
        before: &[u64],
        new: impl Iterator<Item = u64>,
    ) {
        // A frame without news may be an old one.
        if self.taken == before {
            return;
        }

        let complete = Epoch::of(withheld.complete_in).sequences();
        let remaining: Vec<_> = self.holes.0.intersection(&withheld.sequences.0).collect();
        self.holes.0.remove(complete);
        self.holes.0.extend(remaining);

        for last in &self.taken {
            let epoch = Epoch::of(*last).sequences();
            let previous = before.iter().find(|previous| epoch.contains(previous));
            let first = previous.map_or(*epoch.start(), |previous| previous.saturating_add(1));
            self.holes.0.extend(withheld.sequences.within(first..=*last));
        }
        new.for_each(|sequence| self.holes.0.remove(sequence..=sequence));
        self.holes.limit();
    }
}

impl Outbox {
    /// The sequences that a queue withholds from frames that end with the sequence `last` of its stream.
    pub(super) fn withheld(&self, key: &QueueKey, last: u64) -> Withheld {
        let parked = self.queues.get(key).into_iter().flat_map(|queue| queue.set_aside());
        let parked = parked.map(|own| self.carried.in_stream(own)).map(|it| it..=it);
        match self.carried.custody_of(key) {
            Some(custody) => {
                let retried = self.carried.retried_in(key, 0..=last).map(|it| it..=it);
                let holes = custody.holes.within(0..=last);
                Withheld {
                    sequences: parked.chain(retried).chain(holes).collect(),
                    complete_in: last,
                    recalled: Vec::new(),
                }
            }
            None => Withheld {
                sequences: parked.chain(self.former_sequences(&key.group)).collect(),
                complete_in: self.next,
                recalled: Vec::new(),
            },
        }
    }

    /// Lowers the floor of a delivery from a bundle below the holes of its stream, and its parked and recalled messages. If the line
    /// returns, their publisher may send them by itself.
    pub(super) fn spare_carried(&self, key: &QueueKey, sending: &mut Sending) {
        let carried = &self.carried;
        let Some((queue, custody)) = self.queues.get(key).zip(carried.custody_of(key)) else {
            return;
        };
        let Some(OnBehalf { floor, .. }) = &mut sending.on_behalf else { return };

        // A floor counts only in its epoch, and a publisher that was restored twice may have a lower one than before.
        let oldest = *floor;
        let epoch = Epoch::of(oldest).sequences();
        let parked = queue.first_set_aside().into_iter().chain(queue.set_aside());
        let lowest = [
            parked.map(|own| carried.in_stream(own)).find(|it| epoch.contains(it)),
            carried.retried_in(key, epoch.clone()).next(),
            custody.holes.within(epoch.clone()).next().map(|hole| *hole.start()),
            custody.recalled.within(epoch).next().map(|run| *run.start()),
        ];
        *floor = lowest.into_iter().flatten().fold(oldest, u64::min);

        let envelopes = sending.sequences.iter().zip(&mut sending.envelopes);
        for (own, envelope) in
            envelopes.filter(|(_, it)| *floor < oldest || it.settled_from.is_some())
        {
            let sequence = carried.in_stream(*own);
            let previous = queue.unhandled_before(*own).map(|before| carried.in_stream(before));
            // Inside a joined run, the subscriber's node has to remember each handled message as a run of its own.
            let unhandled = [
                custody.recalled.within(0..=sequence).last().map(|run| *run.end()),
                previous,
                carried.retried_in(key, 0..=sequence).next_back(),
                custody.holes.within(0..=sequence).last().map(|hole| *hole.end()),
            ];
            let before = unhandled.into_iter().flatten().max();
            // If the previous one is below the floor, the epochs may be out of order, and an earlier one may be higher.
            let before = before.filter(|_| previous.is_none_or(|previous| previous >= *floor));
            envelope.settled_from = Some(before.map_or(sequence, |it| it.saturating_add(1)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_forgets_no_sequence_and_a_reversed_run_is_ignored() {
        let odd = || (1..2000).step_by(2);
        let runs = Runs::from(Vec::from_iter(odd().map(|it| (it, it)).chain([(4, 2)])));
        assert_eq!(runs.0.len(), MAX_RUNS);
        assert!(odd().all(|sequence| runs.contains(sequence)));
        assert!(![0, 2, 4, 2000].into_iter().any(|sequence| runs.contains(sequence)));
        assert!(runs.contains(1000) && !runs.contains_exactly(1000) && runs.contains_exactly(1));
    }
}
