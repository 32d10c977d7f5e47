//! One key: the writes to it that no other write has replaced, and the value that follows from them.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use wattle_contracts::consensus::raw_bytes;
use wattle_contracts::id::Digest;
use wattle_contracts::provider::StoredValue;
use wattle_contracts::wire;

use super::{Dot, MergeError, Vector, frames, malformed};

/// A key with concurrent writes of different values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Conflict {
    /// The write that reads return.
    pub kept: Written,
    /// The others, newest first.
    pub lost: Vec<Written>,
}

/// One side of a [`Conflict`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Written {
    /// The time on its writer's clock, in milliseconds since the Unix epoch.
    pub at_millis: u64,
    /// The value. For increments it is their sum, with a sign.
    pub value: Bytes,
}

/// A change to one key.
pub(super) enum Write {
    Set(StoredValue),
    Add(i128),
    Expire(Option<u64>),
    Delete,
    /// Deletes a key that has expired. Increments that arrive later carry the deadline, so no tallies are needed.
    Purge,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) dot: Dot,
    /// Its writer's clock, but later than every entry that the writer held.
    at_millis: u64,
    /// The key's deadline. That of the latest entry applies.
    expires_at_millis: Option<u64>,
    content: Content,
    /// The increments that it has overwritten, by the first dot of their run. Their writers may be continuing those runs.
    overwritten: BTreeMap<Dot, Tally>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum Content {
    Value(#[serde(with = "raw_bytes")] Bytes),
    /// The sum of a *run*: the increments of one writer, from its write `since` on.
    Count {
        since: u64,
        total: i128,
    },
    Deadline,
    Deleted,
}

/// The sum of a run up to its write `number`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Tally {
    number: u64,
    total: i128,
}

impl Entry {
    /// Whether it has no effect on the value of its key.
    pub(super) fn is_tombstone(&self) -> bool {
        self.content == Content::Deleted && self.overwritten.is_empty()
    }

    /// Its contribution to the checksum of a replica, under the key `name`.
    pub(super) fn checksum(&self, name: &str) -> Result<u64, MergeError> {
        if self.is_tombstone() {
            return Ok(0);
        }
        let [a, b, c, d, e, f, g, h, ..] = *Digest::of(&wire::encode(&(name, self))?).as_bytes();
        Ok(u64::from_be_bytes([a, b, c, d, e, f, g, h]))
    }

    fn order(&self) -> (u64, Dot) {
        (self.at_millis, self.dot)
    }

    fn value(&self) -> Option<&Bytes> {
        if let Content::Value(value) = &self.content { Some(value) } else { None }
    }

    fn run(&self) -> Option<(Dot, Tally)> {
        let Content::Count { since, total } = self.content else { return None };
        Some((Dot { number: since, ..self.dot }, Tally { number: self.dot.number, total }))
    }
}

/// The entries of a key, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Row(pub(super) Vec<Entry>);

impl Row {
    pub(super) fn decode(mut bytes: &[u8]) -> Result<Self, MergeError> {
        let mut entries: Vec<Entry> = Vec::new();
        while !bytes.is_empty() {
            entries.push(wire::decode_large(frames::take(&mut bytes)?)?);
        }
        let is_sorted = entries.is_sorted_by(|first, second| first.order() < second.order());
        if is_sorted { Ok(Self(entries)) } else { Err(malformed("a key's writes are unordered")) }
    }

    pub(super) fn encode(&self) -> Result<Vec<u8>, MergeError> {
        let mut bytes = Vec::new();
        for entry in &self.0 {
            frames::push(&mut bytes, &wire::encode(entry)?);
        }
        Ok(bytes)
    }

    pub(super) fn holds(&self, dot: Dot) -> bool {
        self.0.iter().any(|entry| entry.dot == dot)
    }

    /// The values that were set, with the dots of their writes.
    pub(super) fn values(&self) -> impl DoubleEndedIterator<Item = (Dot, &Bytes)> {
        self.0.iter().filter_map(|entry| Some((entry.dot, entry.value()?)))
    }

    /// The value of the key, which may have expired: the latest one that was set, plus all increments that no write has
    /// overwritten.
    pub(super) fn value(&self) -> Option<StoredValue> {
        let set = self.values().next_back().map(|(_, value)| value);
        let sum = self.increments().and_then(|added| {
            let sum = set.map_or(Some(0), |value| number(value))?.saturating_add(added);
            Some(sum.clamp(i64::MIN.into(), u64::MAX.into()).to_string().into_bytes())
        });
        let value = sum.or_else(|| set.map(|value| value.to_vec()))?;
        Some(StoredValue { value, expires_at_millis: self.deadline() })
    }

    pub(super) fn deadline(&self) -> Option<u64> {
        self.0.iter().rfind(|entry| entry.content != Content::Deleted)?.expires_at_millis
    }

    /// The time of the oldest tombstone.
    pub(super) fn deleted_at(&self) -> Option<u64> {
        self.0.iter().find(|entry| entry.is_tombstone()).map(|entry| entry.at_millis)
    }

    /// The time of the oldest value.
    pub(super) fn set_at(&self) -> Option<u64> {
        self.0.iter().find(|entry| entry.value().is_some()).map(|entry| entry.at_millis)
    }

    pub(super) fn conflict(&self) -> Option<Conflict> {
        let written = |entry: &Entry| {
            Some(Written { at_millis: entry.at_millis, value: entry.value()?.clone() })
        };
        let mut values = self.0.iter().rev().filter_map(written);
        let kept = values.next()?;
        let mut lost: Vec<Written> = values.filter(|other| other.value != kept.value).collect();
        if let Some(added) = self.increments().filter(|_| number(&kept.value).is_none()) {
            let at_millis = self.0.iter().rfind(|entry| entry.run().is_some())?.at_millis;
            lost.push(Written { at_millis, value: format!("{added:+}").into() });
            lost.sort_by_key(|written| std::cmp::Reverse(written.at_millis));
        }
        (!lost.is_empty()).then_some(Conflict { kept, lost })
    }

    /// The row after a local write.
    pub(super) fn written(&self, dot: Dot, now_millis: u64, write: Write) -> Self {
        let latest = self.0.last().map_or(0, |entry| entry.at_millis.saturating_add(1));
        let entry = |content, expires_at_millis, overwritten| Entry {
            dot,
            at_millis: now_millis.max(latest),
            expires_at_millis,
            content,
            overwritten,
        };
        let overwrite = |content, deadline| {
            let mut tallies = self.tallies(self.0.iter().filter_map(Entry::run));
            // Its own runs end here, so nothing can continue them.
            tallies.retain(|run, _| run.writer != dot.writer);
            // A writer begins a run only when its last one is gone. Whoever merges this entry has seen that too.
            let last: BTreeMap<_, _> = tallies.keys().map(|run| (run.writer, run.number)).collect();
            tallies.retain(|run, _| last.get(&run.writer) == Some(&run.number));
            Self(vec![entry(content, deadline, tallies)])
        };
        let replace = |is_replaced: &dyn Fn(&Entry) -> bool, new| {
            let mut row = Self(self.0.iter().filter(|old| !is_replaced(old)).cloned().collect());
            row.0.push(new);
            row.0.sort_by_key(Entry::order);
            row
        };
        match write {
            Write::Set(StoredValue { value, expires_at_millis }) => {
                overwrite(Content::Value(value.into()), expires_at_millis)
            }
            Write::Delete => overwrite(Content::Deleted, None),
            Write::Purge => Self(vec![entry(Content::Deleted, None, BTreeMap::new())]),
            Write::Expire(deadline) => {
                let new = entry(Content::Deadline, deadline, BTreeMap::new());
                replace(&|old| old.content == Content::Deadline, new)
            }
            Write::Add(total) if !self.value().is_some_and(|value| value.is_live(now_millis)) => {
                overwrite(Content::Count { since: dot.number, total }, None)
            }
            Write::Add(delta) => {
                let is_own = |old: &Entry| old.dot.writer == dot.writer && old.run().is_some();
                let own = self.0.iter().find(|old| is_own(old));
                let run = own.and_then(Entry::run);
                let content = Content::Count {
                    since: run.map_or(dot.number, |(first, _)| first.number),
                    total: run.map_or(0, |(_, tally)| tally.total).saturating_add(delta),
                };
                let overwritten = own.map(|own| own.overwritten.clone()).unwrap_or_default();
                replace(&is_own, entry(content, self.deadline(), overwritten))
            }
        }
    }

    /// The merge of this row of a replica that has `seen` some writes with `theirs` of another one.
    pub(super) fn merged(&self, seen: &Vector, theirs: Self, they_saw: &Vector) -> Self {
        let stays = |entry: &&Entry| !they_saw.covers(entry.dot) || theirs.holds(entry.dot);
        let mut entries: Vec<Entry> = self.0.iter().filter(stays).cloned().collect();
        entries.extend(theirs.0.into_iter().filter(|entry| !seen.covers(entry.dot)));
        entries.sort_by_key(Entry::order);
        entries.dedup_by_key(|entry| entry.dot);
        Self(entries)
    }

    /// The latest tally of each run, of those that were overwritten and `more`.
    fn tallies(&self, more: impl Iterator<Item = (Dot, Tally)>) -> BTreeMap<Dot, Tally> {
        let overwritten = self.0.iter().flat_map(|entry| entry.overwritten.clone());
        let mut latest = BTreeMap::new();
        for (run, tally) in overwritten.chain(more) {
            let known = latest.entry(run).or_insert(tally);
            *known = tally.max(*known);
        }
        latest
    }

    /// The sum of the increments that no write has overwritten; `None` if there are none.
    fn increments(&self) -> Option<i128> {
        let mut runs = self.0.iter().filter_map(Entry::run).peekable();
        runs.peek()?;
        let overwritten = self.tallies(std::iter::empty());
        let rest = |(run, tally): (Dot, Tally)| {
            tally.total.saturating_sub(overwritten.get(&run).map_or(0, |seen| seen.total))
        };
        runs.map(rest).reduce(i128::saturating_add)
    }
}

fn number(value: &[u8]) -> Option<i128> {
    let number = str::from_utf8(value).ok()?.parse().ok()?;
    (i128::from(i64::MIN)..=i128::from(u64::MAX)).contains(&number).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_one_node_sets_and_another_decrements_stays_small() {
        let mut row = Row::default();
        for number in 1..=200 {
            let stock = Write::Set(StoredValue::permanent(b"10".to_vec()));
            row = row.written(Dot { writer: 1, number }, 0, stock);
            row = row.written(Dot { writer: 2, number }, 0, Write::Add(-1));
        }

        assert_eq!(row.value().unwrap().value, b"9");
        assert!(row.encode().unwrap().len() < 100);
    }
}
