//! A set of message ids whose size depends on the number of its runs.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use rangemap::RangeInclusiveSet;
use serde::{Deserialize, Serialize};
use wattle_contracts::id::NodeId;
use wattle_contracts::message::MessageId;

/// A set of message ids. A decoded one can have more ids than any loop can visit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Encoded", into = "Encoded")]
pub(in crate::outbox::log) struct IdSet(BTreeMap<NodeId, RangeInclusiveSet<u64>>);

/// The runs of each publisher, as the distances from one end of a run to the next. Those mostly fit into one byte.
#[derive(Serialize, Deserialize)]
struct Encoded(Vec<(NodeId, Vec<(u64, u64)>)>);

impl IdSet {
    pub(in crate::outbox::log) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(in crate::outbox::log) fn contains(&self, id: MessageId) -> bool {
        self.0.get(&id.publisher).is_some_and(|runs| runs.contains(&id.sequence))
    }

    pub(super) fn insert(&mut self, id: MessageId) {
        self.insert_run(id.publisher, id.sequence..=id.sequence);
    }

    pub(super) fn insert_all(&mut self, other: &Self) {
        other.runs().for_each(|(publisher, run)| self.insert_run(publisher, run));
    }

    /// Returns whether the set had the id.
    pub(in crate::outbox::log) fn remove(&mut self, id: MessageId) -> bool {
        let Some(runs) = self.0.get_mut(&id.publisher) else { return false };
        let was_there = runs.contains(&id.sequence);
        runs.remove(id.sequence..=id.sequence);
        if runs.is_empty() {
            self.0.remove(&id.publisher);
        }
        was_there
    }

    /// The ids in ascending order.
    pub(super) fn iter(&self) -> impl Iterator<Item = MessageId> {
        self.runs()
            .flat_map(|(publisher, run)| run.map(move |sequence| MessageId { publisher, sequence }))
    }

    /// The first id of each run.
    pub(super) fn run_starts(&self) -> impl Iterator<Item = MessageId> {
        self.runs().map(|(publisher, run)| MessageId { publisher, sequence: *run.start() })
    }

    /// At most `max_runs` runs of the ids from `first` on, and the id that follows them.
    pub(super) fn part(
        &self,
        first: Option<MessageId>,
        max_runs: usize,
    ) -> (Self, Option<MessageId>) {
        let mut runs = self.runs().filter_map(|(publisher, run)| {
            let id = |sequence| MessageId { publisher, sequence };
            let start = first.max(Some(id(*run.start())))?;
            (start <= id(*run.end())).then_some((start, *run.end()))
        });

        let mut part = Self::default();
        for (start, end) in runs.by_ref().take(max_runs) {
            part.insert_run(start.publisher, start.sequence..=end);
        }
        (part, runs.next().map(|(start, _)| start))
    }

    fn insert_run(&mut self, publisher: NodeId, run: RangeInclusive<u64>) {
        self.0.entry(publisher).or_default().insert(run);
    }

    fn runs(&self) -> impl Iterator<Item = (NodeId, RangeInclusive<u64>)> {
        self.0.iter().flat_map(|(publisher, runs)| runs.iter().map(|run| (*publisher, run.clone())))
    }
}

impl FromIterator<MessageId> for IdSet {
    fn from_iter<I: IntoIterator<Item = MessageId>>(ids: I) -> Self {
        let mut set = Self::default();
        ids.into_iter().for_each(|id| set.insert(id));
        set
    }
}

impl From<IdSet> for Encoded {
    fn from(set: IdSet) -> Self {
        let distances = |end: &mut u64, run: RangeInclusive<u64>| {
            let previous = std::mem::replace(end, *run.end());
            Some((run.start() - previous, run.end() - run.start()))
        };
        let all = set.0.into_iter();
        Self(
            all.map(|(publisher, runs)| (publisher, runs.into_iter().scan(0, distances).collect()))
                .collect(),
        )
    }
}

impl From<Encoded> for IdSet {
    fn from(encoded: Encoded) -> Self {
        let mut set = Self::default();
        for (publisher, runs) in encoded.0 {
            let mut end = 0u64;
            for (to_start, to_end) in runs {
                let start = end.saturating_add(to_start);
                end = start.saturating_add(to_end);
                set.insert_run(publisher, start..=end);
            }
        }
        set
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;
    use wattle_contracts::wire;

    use super::*;

    fn sequence() -> impl Strategy<Value = u64> {
        prop_oneof![0..20u64, u64::MAX - 3..]
    }

    proptest! {
        #[test]
        fn a_set_keeps_its_ids_through_changes_encoding_and_division(
            changes in prop::collection::vec((0..3u8, sequence(), any::<bool>()), 0..100),
            max_runs in 1..5usize,
        ) {
            let mut set = IdSet::default();
            let mut model = BTreeSet::new();
            for (publisher, sequence, inserts) in changes {
                let id = MessageId { publisher: NodeId::from_bytes([publisher; 32]), sequence };
                if inserts {
                    set.insert(id);
                    model.insert(id);
                } else {
                    prop_assert_eq!(set.remove(id), model.remove(&id));
                }
                prop_assert_eq!(set.is_empty(), model.is_empty());
            }
            prop_assert_eq!(&wire::decode::<IdSet>(&wire::encode(&set).unwrap()).unwrap(), &set);

            for first in &model {
                let (part, next) = set.part(Some(*first), max_runs);
                let mut rest = model.range(first..).copied();
                prop_assert!((1..=max_runs).contains(&part.runs().count()));
                prop_assert!(part.iter().all(|id| Some(id) == rest.next()));
                prop_assert_eq!(next, rest.next());
            }
        }

        #[test]
        fn any_distances_give_a_set_that_can_be_encoded(
            runs in prop::collection::vec((sequence(), sequence()), 0..6),
        ) {
            let set = IdSet::from(Encoded(vec![(NodeId::from_bytes([1; 32]), runs); 2]));
            prop_assert_eq!(IdSet::from(Encoded::from(set.clone())), set);
        }
    }
}
