//! The messages from bundles that have left this node's queues without being handled.
//!
//! A position confirms every message below its floor. Without this list, a publisher would take one that has expired or was dropped
//! here for handled, and would send it again when the inbox turns out to lack it.

use std::collections::BTreeSet;

use rangemap::RangeInclusiveMap;
use serde::{Deserialize, Serialize};
use wattle_contracts::message::Group;
use wattle_contracts::wire;

use super::{Carried, Row, Stream, StreamRow};
use crate::outbox::{Epoch, Outbox, Settled};

/// Maximum number of runs of one stream. Beyond it, the two oldest are joined, so no message ever counts as handled by mistake.
const MAX_RUNS: usize = 1024;

/// The reason why a message was not handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::outbox) enum Unhandled {
    Expired,
    Dropped,
}

/// The unhandled messages of one stream, by their publisher's sequences.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(from = "Vec<(u64, u64, Unhandled)>", into = "Vec<(u64, u64, Unhandled)>")]
pub(super) struct GivenUp {
    runs: RangeInclusiveMap<u64, Unhandled>,
    /// This node's and the publisher's sequence of the last one that was added.
    last: Option<(u64, u64)>,
    /// Whether the disk may list a message that is still here.
    is_ahead_on_disk: bool,
}

impl GivenUp {
    pub(super) fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    pub(super) fn get(&self, sequence: u64) -> Option<Unhandled> {
        self.runs.get(&sequence).copied()
    }

    /// Adds the message `sequence`, which has its `own` sequence in the queue of its stream unless it was retried.
    fn insert(&mut self, own: Option<u64>, sequence: u64, why: Unhandled) {
        // The publisher's sequences between two neighbours belong to other streams, and must not split a run.
        let previous = self.last.filter(|(own_before, before)| {
            own_before.checked_add(1) == own
                && *before < sequence
                && Epoch::of(*before) == Epoch::of(sequence)
        });
        self.runs.insert(previous.map_or(sequence, |(_, before)| before + 1)..=sequence, why);
        self.last = own.map(|own| (own, sequence));

        while self.runs.len() > MAX_RUNS
            && let Some(((first, why), (second, _))) =
                self.runs.first_range_value().zip(self.runs.iter().nth(1))
        {
            self.runs.insert(*first.start()..=*second.end(), *why);
        }
    }
}

impl From<Vec<(u64, u64, Unhandled)>> for GivenUp {
    fn from(runs: Vec<(u64, u64, Unhandled)>) -> Self {
        let valid = runs.into_iter().filter(|(first, last, _)| first <= last);
        Self {
            runs: valid.map(|(first, last, why)| (first..=last, why)).collect(),
            ..Self::default()
        }
    }
}

impl From<GivenUp> for Vec<(u64, u64, Unhandled)> {
    fn from(given_up: GivenUp) -> Self {
        given_up.runs.into_iter().map(|(run, why)| (*run.start(), *run.end(), why)).collect()
    }
}

impl Carried {
    /// Records that the message `own` is leaving the queues of `group`, if it came in a bundle.
    pub(in crate::outbox) fn give_up(&mut self, group: &Group, own: u64, why: Unhandled) {
        let Some((stream, sequence)) = self.place_of(group, own) else { return };
        let own = self.key(group, own).origin.map(|_| own);
        let given_up = self.given_up.entry(stream).or_default();
        if given_up.get(sequence) != Some(why) {
            given_up.insert(own, sequence, why);
        }
    }

    /// Takes a message off the list, because its deletion has not reached the disk, or joined runs have covered it while it waited.
    pub(in crate::outbox) fn take_back(&mut self, group: &Group, own: u64) {
        let Some((stream, sequence)) = self.place_of(group, own) else { return };
        if let Some(given_up) =
            self.given_up.get_mut(&stream).filter(|it| it.get(sequence).is_some())
        {
            given_up.runs.remove(sequence..=sequence);
            given_up.is_ahead_on_disk = true;
        }
    }

    /// The stream of a message that came in a bundle, and its sequence there.
    fn place_of(&self, group: &Group, own: u64) -> Option<(Stream, u64)> {
        let id = self.origins.get(own)?.id;
        Some((Stream { group: group.clone(), publisher: id.publisher }, id.sequence))
    }
}

impl Outbox {
    /// The rows that must be on disk before the results `settled` are. The driver stores the rows of two calls in their order.
    pub fn rows_before_settling(&mut self, settled: &[(Group, u64, Settled)]) -> Vec<StreamRow> {
        let carried = &mut self.carried;
        let mut streams = BTreeSet::new();
        for (group, own, how) in settled {
            let Some((stream, sequence)) = carried.place_of(group, *own) else { continue };
            if *how == Settled::Expired {
                carried.give_up(group, *own, Unhandled::Expired);
            }
            let given_up = carried.given_up.get(&stream);
            if given_up.is_some_and(|it| it.is_ahead_on_disk || it.get(sequence).is_some()) {
                streams.insert(stream);
            }
        }

        let row = |stream: Stream| {
            let key = format!("given up {stream}");
            let given_up = carried.given_up.get(&stream)?.clone();
            Some(StreamRow {
                key,
                value: Some(wire::encode(&Row::GivenUp(stream, given_up)).ok()?),
            })
        };
        streams.into_iter().filter_map(row).chain(carried.unsaved_withdrawals()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neighbours_share_a_run_and_no_message_is_forgotten_at_the_limit() {
        let mut given_up = GivenUp::default();
        (0..5000).for_each(|own| given_up.insert(Some(own), own * 3, Unhandled::Expired));
        assert_eq!(given_up.runs.len(), 1);

        let scattered = || (6000..10_000).step_by(2);
        scattered().for_each(|own| given_up.insert(Some(own), own * 3, Unhandled::Dropped));
        let stored: GivenUp = wire::decode(&wire::encode(&given_up).unwrap()).unwrap();
        assert_eq!(stored.runs.len(), MAX_RUNS);
        assert!((0..5000).chain(scattered()).all(|own| stored.get(own * 3).is_some()));
        assert_eq!([9997, 9998].map(|own| stored.get(own * 3)), [None, Some(Unhandled::Dropped)]);
    }
}
