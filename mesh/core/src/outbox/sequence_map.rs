//! A compact ordered map for messages, by their sequence.

use std::collections::{BTreeMap, VecDeque};

/// Maximum number of entries in one chunk.
const CHUNK: usize = 256;

/// An ordered map that stays dense while keys are added in ascending order, where a `BTreeMap` leaves its nodes half
/// empty. That halves the memory of a long queue.
#[derive(Debug)]
pub(super) struct SequenceMap<T> {
    /// Sorted chunks, none of them empty, each under a lower bound of its keys.
    chunks: BTreeMap<u64, VecDeque<(u64, T)>>,
    len: usize,
}

impl<T> Default for SequenceMap<T> {
    fn default() -> Self {
        Self { chunks: BTreeMap::new(), len: 0 }
    }
}

fn search<T>(chunk: &VecDeque<(u64, T)>, key: u64) -> Result<usize, usize> {
    chunk.binary_search_by_key(&key, |(key, _)| *key)
}

impl<T> SequenceMap<T> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) fn get(&self, key: u64) -> Option<&T> {
        let (_, chunk) = self.chunks.range(..=key).next_back()?;
        chunk.get(search(chunk, key).ok()?).map(|(_, value)| value)
    }

    pub(super) fn get_mut(&mut self, key: u64) -> Option<&mut T> {
        let (_, chunk) = self.chunks.range_mut(..=key).next_back()?;
        chunk.get_mut(search(chunk, key).ok()?).map(|(_, value)| value)
    }

    pub(super) fn insert(&mut self, key: u64, value: T) {
        if let Some(present) = self.get_mut(key) {
            *present = value;
            return;
        }
        self.len += 1;
        let mut new = VecDeque::new();
        if let Some((_, chunk)) = self.chunks.range_mut(..=key).next_back() {
            let (Ok(at) | Err(at)) = search(chunk, key);
            if chunk.len() < CHUNK {
                return chunk.insert(at, (key, value));
            }
            // The entry begins a new chunk, which takes over the entries after it.
            new = chunk.split_off(at);
            if chunk.is_empty() {
                self.chunks.retain(|_, chunk| !chunk.is_empty());
            }
        }
        new.push_front((key, value));
        self.chunks.insert(key, new);
    }

    pub(super) fn remove(&mut self, key: u64) -> Option<T> {
        let (&bound, chunk) = self.chunks.range_mut(..=key).next_back()?;
        let (_, value) = chunk.remove(search(chunk, key).ok()?)?;
        self.len -= 1;
        if chunk.is_empty() {
            self.chunks.remove(&bound);
        } else if chunk.len() < chunk.capacity() / 4 {
            chunk.shrink_to_fit();
        }
        Some(value)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (u64, &T)> {
        self.chunks.values().flatten().map(|(key, value)| (*key, value))
    }

    /// The entries from the key `from` on.
    pub(super) fn iter_from(&self, from: u64) -> impl Iterator<Item = (u64, &T)> {
        let first = self.chunks.range(..=from).next_back().map_or(0, |(bound, _)| *bound);
        let all = self.chunks.range(first..).flat_map(|(_, chunk)| chunk);
        all.map(|(key, value)| (*key, value)).skip_while(move |(key, _)| *key < from)
    }

    /// The highest key below `key`.
    pub(super) fn key_before(&self, key: u64) -> Option<u64> {
        self.chunks.range(..key).rev().find_map(|(_, chunk)| {
            let (Ok(at) | Err(at)) = search(chunk, key);
            chunk.get(at.checked_sub(1)?).map(|(before, _)| *before)
        })
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = u64> {
        self.iter().map(|(key, _)| key)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn it_behaves_like_a_map(
            steps in prop::collection::vec((any::<bool>(), 0..1500_u64, 1..400_u64, 1..3_usize), 0..20),
        ) {
            let (mut map, mut model) = (SequenceMap::default(), BTreeMap::new());
            for (is_insert, first, count, stride) in steps {
                for key in (first..first + count).step_by(stride) {
                    if is_insert {
                        map.insert(key, first);
                        model.insert(key, first);
                    } else {
                        prop_assert_eq!(map.remove(key), model.remove(&key));
                    }
                    prop_assert_eq!(map.get(key), model.get(&key));
                    prop_assert_eq!(map.key_before(key), model.range(..key).next_back().map(|it| *it.0));
                }
                prop_assert_eq!(map.len(), model.len());
                prop_assert!(map.iter().eq(model.iter().map(|(key, value)| (*key, value))));
                prop_assert!(map.chunks.values().all(|chunk| !chunk.is_empty()));
            }
        }
    }

    #[test]
    fn ascending_keys_waste_no_space() {
        let mut map = SequenceMap::default();
        (0..10 * CHUNK as u64).for_each(|key| map.insert(key, ()));
        assert_eq!(map.chunks.values().map(VecDeque::capacity).sum::<usize>(), map.len());
    }
}
