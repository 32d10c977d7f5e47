//! The identities of writes, and sets of them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The identity of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Dot {
    /// A random id that a replica takes at each start. One that was restored from a backup therefore repeats no dot.
    pub writer: u64,
    /// The writer's count of its writes, from 1.
    pub number: u64,
}

/// A version vector: the first writes of each writer.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vector(BTreeMap<u64, u64>);

impl Vector {
    /// The number of writes of `writer`.
    pub fn of(&self, writer: u64) -> u64 {
        self.0.get(&writer).copied().unwrap_or(0)
    }

    /// The last write of each writer.
    pub fn dots(&self) -> impl Iterator<Item = Dot> {
        self.0.iter().map(|(&writer, &number)| Dot { writer, number })
    }

    /// Whether it has this write.
    pub fn covers(&self, dot: Dot) -> bool {
        dot.number <= self.of(dot.writer)
    }

    /// Whether it has all writes of `other`.
    pub fn includes(&self, other: &Self) -> bool {
        other.dots().all(|dot| self.covers(dot))
    }

    /// The number of writes of `other` that it lacks.
    pub fn lacks(&self, other: &Self) -> u64 {
        let missing = other.dots().map(|dot| dot.number.saturating_sub(self.of(dot.writer)));
        missing.fold(0, u64::saturating_add)
    }

    /// The number of writes.
    pub fn total(&self) -> u64 {
        Self::default().lacks(self)
    }

    /// Adds a write, and the earlier ones of its writer.
    pub fn add(&mut self, dot: Dot) {
        if !self.covers(dot) {
            self.0.insert(dot.writer, dot.number);
        }
    }

    /// Adds the writes of `other`.
    pub fn join(&mut self, other: &Self) {
        other.dots().for_each(|dot| self.add(dot));
    }
}
