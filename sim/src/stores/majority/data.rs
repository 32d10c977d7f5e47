//! The model of a key-value store. Each value is the list of the writes that were appended to it, so it shows their order.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use bytes::Bytes;
use rand::RngExt as _;
use serde::{Deserialize, Serialize};
use wattle_contracts::wire;

use crate::rng::Seeded;

/// The keys below this one are lists that clients append to and read.
pub(super) const LISTS: u8 = 4;

/// The key that is older than the replicas, and that nothing writes.
pub(super) const COLD: u8 = LISTS;

/// The number of keys after `COLD`, of which each write sets one and deletes another.
const SCRATCH: u32 = 6;

/// The number of keys in a piece.
const PIECE: usize = 2;

pub(super) type List = Vec<u32>;
pub(super) type Values = BTreeMap<u8, List>;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Effect {
    pub(super) changes: Vec<(u8, Option<List>)>,
    /// The write, and its reply.
    pub(super) receipt: Option<(u32, List)>,
    /// Makes the effect large enough for several entries.
    pub(super) padding: String,
}

impl Effect {
    /// The effect of appending `write` to `key`.
    pub(super) fn append(values: &Values, key: u8, write: u32) -> Self {
        let mut list = values.get(&key).cloned().unwrap_or_default();
        list.push(write);
        let scratch = |number: u32| COLD + 1 + (number % SCRATCH) as u8;
        let changes = vec![
            (key, Some(list.clone())),
            (scratch(write), Some(vec![write])),
            (scratch(write / SCRATCH), None),
        ];
        Self { changes, receipt: Some((write, list)), padding: String::new() }
    }

    pub(super) fn encode(&self) -> Bytes {
        wire::encode(self).unwrap_or_default().into()
    }

    pub(super) fn apply(&self, values: &mut Values) {
        for (key, value) in &self.changes {
            match value {
                Some(list) => values.insert(*key, list.clone()),
                None => values.remove(key),
            };
        }
    }
}

/// The data of one node.
#[derive(Debug, Clone, Default)]
pub(super) struct Data {
    pub(super) values: Values,
    pub(super) flushed: Values,
    /// Whether all work on it fails.
    pub(super) is_damaged: bool,
    /// Whether the damage is that its folder is gone.
    pub(super) is_missing: bool,
}

impl Data {
    pub(super) fn initial() -> Self {
        let values = Values::from([(COLD, vec![0])]);
        Self { flushed: values.clone(), values, ..Self::default() }
    }

    /// Keeps an arbitrary part of the changes since the last flush.
    pub(super) fn lose_power(&mut self, rng: &mut Seeded) {
        let survivors = (0..=COLD + SCRATCH as u8).filter(|_| rng.random_ratio(1, 3));
        let changes = survivors.map(|key| (key, self.values.get(&key).cloned())).collect();
        Effect { changes, ..Effect::default() }.apply(&mut self.flushed);
        self.values.clone_from(&self.flushed);
    }

    pub(super) fn flip_bit(&mut self) {
        self.values.insert(COLD, vec![1]);
        self.flushed.insert(COLD, vec![1]);
    }

    pub(super) fn has_flipped_bit(&self) -> bool {
        self.values.get(&COLD).is_some_and(|value| *value != [0])
    }

    /// The piece at `cursor`, and the cursor of the next.
    pub(super) fn piece(&self, cursor: &[u8]) -> (Bytes, Option<Vec<u8>>) {
        let mut rest = self.values.range(cursor.first().copied().unwrap_or(0)..);
        let changes = rest.by_ref().take(PIECE).map(|(key, list)| (*key, Some(list.clone())));
        let effect = Effect { changes: changes.collect(), ..Effect::default() };
        (effect.encode(), rest.next().map(|(key, _)| vec![*key]))
    }
}

pub(super) fn checksum(bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    bytes.hash(&mut hasher);
    hasher.finish()
}
