//! The data of one replica in an ordered table, and its local writes.
//!
//! | name of a row | content |
//! | --- | --- |
//! | `c` KEY | nothing: the key has a conflict |
//! | `d` DOT | the key that holds this write |
//! | `e` TIME KEY | nothing: the key expires then |
//! | `i` | the difference that is being received |
//! | `k` KEY | the key's entries |
//! | `s` NUMBER | a part of that difference |
//! | `t` TIME KEY | nothing: the key has a tombstone from then |
//! | `z` | the [`Head`] |

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use wattle_contracts::provider::{
    KeyValueOperation as Op, KeyValueReply, KeyValueRequest, StoredValue, ValueChange,
};
use wattle_contracts::record::StoreSite;
use wattle_contracts::wire;

use super::row::{Conflict, Row, Write};
use super::{Dot, MergeError, Vector, malformed};

/// The age at which a tombstone is dropped. A replica that was away for longer is sent the whole store.
const TOMBSTONE_MILLIS: u64 = 30 * 24 * 3_600_000;

/// The time after its deadline at which a key is deleted, so that a slower clock elsewhere still finds it.
const EXPIRED_MILLIS: u64 = 60_000;

/// Maximum number of keys that one step reads or changes.
pub(super) const STEP_ROWS: usize = 8_192;

/// The size at which a step ends, in bytes.
pub(super) const STEP_BYTES: usize = 8 << 20;

/// The length of a number in the name of a row.
const DIGITS: usize = 16;

/// The length of the size of a bucket's name in the name of a key.
const SIZE_DIGITS: usize = 3;

const NO_SWAP: &str = "compare-and-swap needs one order of all writes, which a store with during_partition = \
     \"each-side\" does not have: use \"majority\"";

/// The rows of one replica at one moment.
pub trait Table {
    /// The failure of a read.
    type Error: From<MergeError>;

    /// Reads one row.
    fn get(&self, name: &str) -> Result<Option<Vec<u8>>, Self::Error>;

    /// Visits the rows from `from` up to, and without, `until` in order, while `visit` returns true.
    fn scan(
        &self,
        from: &str,
        until: &str,
        visit: impl FnMut(&str, &[u8]) -> Result<bool, Self::Error>,
    ) -> Result<(), Self::Error>;
}

/// The stage of a replica's life.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// It is new, and waits for the data of another replica.
    #[default]
    Copying,
    /// It takes over the data that the unreplicated store has on its node.
    Adopting,
    /// It has the data.
    Ready,
    /// Some of its rows were lost.
    Incomplete,
    /// Its data is being deleted.
    Erasing,
}

/// The state of a replica, other than its keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// Its stage.
    pub stage: Stage,
    /// The site whose data it has.
    pub site: Option<StoreSite>,
    /// The writes that it has seen.
    pub vector: Vector,
    /// The tombstones that were dropped, here or in a replica that it has merged.
    pub floor: Vector,
    /// The sum of the checksums of its entries. Replicas with the same vector have the same one.
    pub checksum: u64,
    /// The number of keys with a conflict.
    pub conflicts: u64,
    /// Whether a difference is complete, and not yet merged in full.
    pub is_merging: bool,
}

impl Head {
    /// The name of its row, which sorts last.
    pub const ROW: &str = "z";

    /// Whether the keys are exactly the outcome of the writes in `vector`.
    pub fn is_settled(&self) -> bool {
        self.stage == Stage::Ready && !self.is_merging
    }
}

/// The outcome of a step, to be written atomically.
#[derive(Debug, Default)]
pub struct Changes {
    /// The new content of rows of the [`Table`]; `None` deletes one.
    pub rows: BTreeMap<String, Option<Vec<u8>>>,
    /// The new value of keys, by [name](name_of), for reads.
    pub values: BTreeMap<String, Option<StoredValue>>,
    /// The values of writes that were replaced, each with the name of its key.
    pub released: Vec<(String, Bytes)>,
}

/// The name of a key among those of all buckets.
pub fn name_of(bucket: &str, key: &str) -> String {
    format!("{:0SIZE_DIGITS$x}{bucket}{key}", bucket.len())
}

/// The bucket and the key of a [name](name_of).
pub fn split_name(name: &str) -> Result<(&str, &str), MergeError> {
    let split = name.split_at_checked(SIZE_DIGITS).and_then(|(size, rest)| {
        let is_canonical = size.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
        rest.split_at_checked(usize::from_str_radix(size, 16).ok().filter(|_| is_canonical)?)
    });
    let fits = |(bucket, key): &(&str, &str)| {
        bucket.len() <= KeyValueRequest::MAX_BUCKET && key.len() <= KeyValueRequest::MAX_KEY
    };
    split.filter(fits).ok_or_else(|| malformed("the name of a key is invalid"))
}

pub(super) fn dot_row(dot: Dot) -> String {
    format!("d{:0DIGITS$x}{:0DIGITS$x}", dot.writer, dot.number)
}

/// One step of a replica: it reads `table`, and collects [`Changes`]. After an error, they must be dropped.
pub struct Replica<'t, T> {
    pub(super) table: &'t T,
    pub(super) head: Head,
    pub(super) changes: Changes,
    stored: Option<Head>,
}

impl<'t, T: Table> Replica<'t, T> {
    /// Begins a step. An empty table is a replica that is [copying](Stage::Copying).
    pub fn open(table: &'t T) -> Result<Self, T::Error> {
        let stored = table.get(Head::ROW)?.map(|bytes| wire::decode_large::<Head>(&bytes));
        let stored = stored.transpose().map_err(MergeError::from)?;
        let head = stored.clone().unwrap_or_default();
        Ok(Self { table, head, changes: Changes::default(), stored })
    }

    /// Ends the step.
    pub fn finish(mut self) -> Result<Changes, MergeError> {
        if !self.changes.rows.is_empty() || self.head != self.stored.unwrap_or_default() {
            self.changes.rows.insert(Head::ROW.into(), Some(wire::encode(&self.head)?));
        }
        Ok(self.changes)
    }

    /// Its state.
    pub fn head(&self) -> &Head {
        &self.head
    }

    /// Whether the table has a replica.
    pub fn exists(&self) -> bool {
        self.stored.is_some()
    }

    /// Enters a stage, as a replica of `site`.
    pub fn enter(&mut self, stage: Stage, site: Option<StoreSite>) {
        (self.head.stage, self.head.site) = (stage, site);
        self.changes.rows.insert(Head::ROW.into(), None);
    }

    /// Executes a request that [writes](Op::is_write).
    pub fn execute(
        &mut self,
        writer: u64,
        now_millis: u64,
        KeyValueRequest { bucket, operation }: KeyValueRequest,
    ) -> Result<KeyValueReply, T::Error> {
        if self.head.stage != Stage::Ready {
            return Err(MergeError::NotReady.into());
        }
        let operations = match operation {
            Op::Swap { .. } => return Ok(KeyValueReply::Failed(NO_SWAP.into())),
            Op::SetMany(pairs) => {
                pairs.into_iter().map(|(key, value)| Op::Set(key, value)).collect()
            }
            Op::DeleteMany(keys) => keys.into_iter().map(Op::Delete).collect(),
            operation => vec![operation],
        };
        let mut last = KeyValueReply::Done;
        for operation in operations {
            let name = name_of(&bucket, operation.key().map_or("", String::as_str));
            let row = self.row(&name)?;
            let delta = match operation {
                Op::Increment(_, delta) => Some(i128::from(delta)),
                Op::Decrement(_, delta) => Some(-i128::from(delta)),
                _ => None,
            };
            let (is_expire, current) = (matches!(operation, Op::Expire { .. }), row.value());
            let exists = current.is_some();
            let (reply, change) = operation.apply(current, now_millis);
            last = reply;
            let write = match (change, delta) {
                (ValueChange::Put(_), Some(delta)) => Write::Add(delta),
                (ValueChange::Put(new), None) if is_expire => Write::Expire(new.expires_at_millis),
                (ValueChange::Put(new), None) => Write::Set(new),
                (ValueChange::Remove, _) if exists => Write::Delete,
                _ => continue,
            };
            self.write(writer, now_millis, &name, &row, write)?;
        }
        Ok(last)
    }

    /// Records `value` as a write, unless the key has it already.
    pub fn adopt(
        &mut self,
        writer: u64,
        now_millis: u64,
        name: &str,
        value: Option<StoredValue>,
    ) -> Result<(), T::Error> {
        let row = self.row(name)?;
        if row.value() != value {
            self.write(writer, now_millis, name, &row, value.map_or(Write::Delete, Write::Set))?;
        }
        Ok(())
    }

    /// Drops some old tombstones. With a `writer`, also deletes some expired keys; one replica doing so is enough.
    pub fn clean(&mut self, writer: Option<u64>, now_millis: u64) -> Result<(), T::Error> {
        if !self.head.is_settled() {
            return Ok(());
        }
        if let Some(before) = now_millis.checked_sub(TOMBSTONE_MILLIS) {
            self.drop_tombstones(before)?;
        }
        let Some(writer) = writer else { return Ok(()) };
        let mut bytes = 0;
        for name in self.due('e', now_millis.saturating_sub(EXPIRED_MILLIS))? {
            let row = self.row(&name)?;
            self.write(writer, now_millis, &name, &row, Write::Purge)?;
            bytes += row.values().map(|(_, value)| value.len()).sum::<usize>();
            if bytes >= STEP_BYTES {
                break;
            }
        }
        Ok(())
    }

    /// Drops the tombstones of some keys that were deleted before a time. The replica must be [settled](Head::is_settled).
    pub fn drop_tombstones(&mut self, before_millis: u64) -> Result<(), T::Error> {
        for name in self.due('t', before_millis)? {
            let row = self.row(&name)?;
            let (dropped, kept): (Vec<_>, _) =
                row.0.iter().cloned().partition(|entry| entry.is_tombstone());
            dropped.iter().for_each(|entry| self.head.floor.add(entry.dot));
            self.replace(&name, &row, &Row(kept))?;
        }
        Ok(())
    }

    /// The time from which [`Self::clean`] has work.
    pub fn next_cleaning(&self, has_writer: bool) -> Result<Option<u64>, T::Error> {
        let first = |from: &str, until: &str, delay: u64| {
            let mut first = None;
            self.table.scan(from, until, |row, _| {
                first = row.get(1..=DIGITS).and_then(|time| u64::from_str_radix(time, 16).ok());
                Ok(false)
            })?;
            Ok::<_, T::Error>(first.map(|time| time.saturating_add(delay).saturating_add(1)))
        };
        let expiry = if has_writer { first("e", "f", EXPIRED_MILLIS)? } else { None };
        Ok(first("t", "u", TOMBSTONE_MILLIS)?.into_iter().chain(expiry).min())
    }

    /// The first key with a conflict from the name `from` on.
    pub fn next_conflict(&self, from: &str) -> Result<Option<(String, Conflict)>, T::Error> {
        let Some(name) = self.names(&format!("c{from}"), "d", 1, 1)?.pop() else { return Ok(None) };
        Ok(self.row(&name)?.conflict().map(|conflict| (name, conflict)))
    }

    /// Some names of keys from `from` on, deleted ones included.
    pub fn keys(&self, from: &str) -> Result<Vec<String>, T::Error> {
        self.names(&format!("k{from}"), "l", 1, STEP_ROWS)
    }

    /// The values of a key, the losers of a conflict included.
    pub fn values(&self, name: &str) -> Result<Vec<Bytes>, T::Error> {
        Ok(self.row(name)?.values().map(|(_, value)| value.clone()).collect())
    }

    /// The time at which a key was set; the earliest one, if that happened concurrently.
    pub fn set_at_millis(&self, name: &str) -> Result<Option<u64>, T::Error> {
        Ok(self.row(name)?.set_at())
    }

    pub(super) fn row(&self, name: &str) -> Result<Row, T::Error> {
        let row = format!("k{name}");
        Ok(match self.changes.rows.get(&row) {
            Some(changed) => Row::decode(changed.as_deref().unwrap_or_default())?,
            None => Row::decode(&self.table.get(&row)?.unwrap_or_default())?,
        })
    }

    /// Replaces the row of a key, with its indexes.
    pub(super) fn replace(&mut self, name: &str, old: &Row, new: &Row) -> Result<(), MergeError> {
        if old == new {
            return Ok(());
        }
        let (head, Changes { rows, values, released }) = (&mut self.head, &mut self.changes);
        for entry in old.0.iter().filter(|entry| !new.holds(entry.dot)) {
            head.checksum = head.checksum.wrapping_sub(entry.checksum(name)?);
            rows.insert(dot_row(entry.dot), None);
        }
        for entry in new.0.iter().filter(|entry| !old.holds(entry.dot)) {
            head.checksum = head.checksum.wrapping_add(entry.checksum(name)?);
            rows.insert(dot_row(entry.dot), Some(name.into()));
        }
        let gone = old.values().filter(|(dot, _)| !new.holds(*dot));
        released.extend(gone.map(|(_, value)| (name.to_owned(), value.clone())));
        let marks = |row: &Row| {
            let timed = |kind: char, time: u64| format!("{kind}{time:0DIGITS$x}{name}");
            [
                row.conflict().map(|_| format!("c{name}")),
                row.deadline().map(|time| timed('e', time)),
                row.deleted_at().map(|time| timed('t', time)),
            ]
        };
        let (before, after) = (marks(old), marks(new));
        let count = |[conflict, ..]: &[Option<String>; 3]| u64::from(conflict.is_some());
        head.conflicts = (head.conflicts + count(&after)).saturating_sub(count(&before));
        for (before, after) in
            before.into_iter().zip(after).filter(|(before, after)| before != after)
        {
            rows.extend(before.map(|mark| (mark, None)));
            rows.extend(after.map(|mark| (mark, Some(Vec::new()))));
        }
        rows.insert(format!("k{name}"), (!new.0.is_empty()).then(|| new.encode()).transpose()?);
        values.insert(name.into(), new.value());
        Ok(())
    }

    fn write(
        &mut self,
        writer: u64,
        now_millis: u64,
        name: &str,
        row: &Row,
        write: Write,
    ) -> Result<(), MergeError> {
        let number = self.head.vector.of(writer).checked_add(1);
        let dot = Dot {
            writer,
            number: number.ok_or_else(|| malformed("a writer's count is too high"))?,
        };
        self.head.vector.add(dot);
        self.replace(name, row, &row.written(dot, now_millis, write))
    }

    /// Some keys of the index `kind` whose time is before `before_millis`.
    fn due(&self, kind: char, before_millis: u64) -> Result<Vec<String>, T::Error> {
        let until = format!("{kind}{before_millis:0DIGITS$x}");
        self.names(&kind.to_string(), &until, 1 + DIGITS, STEP_ROWS)
    }

    /// The names of the first rows in a range, without their first `skipped` bytes.
    fn names(
        &self,
        from: &str,
        until: &str,
        skipped: usize,
        most: usize,
    ) -> Result<Vec<String>, T::Error> {
        let (mut names, mut bytes) = (Vec::new(), 0);
        self.table.scan(from, until, |row, content| {
            names.push(row.get(skipped..).unwrap_or_default().to_owned());
            bytes += row.len() + content.len();
            Ok(names.len() < most && bytes < STEP_BYTES)
        })?;
        Ok(names)
    }
}
