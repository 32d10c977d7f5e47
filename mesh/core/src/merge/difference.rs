//! The changes that one replica has for another: collecting them in parts, and merging them.
//!
//! A merge begins only when all parts are on the receiver's disk. It then finishes without the sender, so a replica never
//! keeps writes that its vector does not cover.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use wattle_contracts::wire;

use super::replica::{STEP_ROWS, dot_row};
use super::row::Row;
use super::{Dot, MergeError, Replica, Stage, Table, Vector, frames, malformed, split_name};

/// The name of the row with the [`Incoming`] difference.
const INCOMING: &str = "i";

/// The keys in which a replica differs from those that have seen `base`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    /// Identifies the sender's snapshot from which the parts are read.
    pub id: u64,
    /// The writes that the receiver must have seen.
    pub base: Vector,
    /// The writes that the sender has seen.
    pub vector: Vector,
    /// The sender's dropped tombstones.
    pub floor: Vector,
    /// Whether it has all keys, in order, because tombstones that the receiver needs were dropped.
    pub is_whole: bool,
}

/// A part of a [`Difference`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Part {
    /// Its cursor, which is empty for the first part.
    pub from: String,
    /// The cursor of the next part; `None` after the last.
    pub next: Option<String>,
    /// Names of keys, each with its row.
    pub rows: Bytes,
}

/// A difference whose parts are kept until it is complete.
#[derive(Serialize, Deserialize)]
struct Incoming {
    difference: Difference,
    /// The number of parts that were received.
    parts: u64,
    /// The cursor of the next part.
    next: Option<String>,
    /// The number of parts that were merged.
    merged: u64,
    /// In a whole difference, the first name that was not merged yet.
    from: String,
}

fn part_row(number: u64) -> String {
    format!("s{number:016x}")
}

/// Decodes the keys of a part of `difference`.
fn rows_of(mut list: &[u8], difference: &Difference) -> Result<BTreeMap<String, Row>, MergeError> {
    let mut rows = BTreeMap::new();
    while !list.is_empty() {
        let name = str::from_utf8(frames::take(&mut list)?);
        let name = name.map_err(|_| malformed("the name of a key is not valid UTF-8"))?;
        split_name(name)?;
        let row = Row::decode(frames::take(&mut list)?)?;
        if !row.0.iter().all(|entry| difference.vector.covers(entry.dot)) {
            return Err(malformed("a write is missing from its sender's vector"));
        }
        rows.insert(name.to_owned(), row);
    }
    Ok(rows)
}

impl Part {
    /// The values in this part of `difference` that are new to its receiver.
    pub fn new_values(&self, difference: &Difference) -> Result<Vec<Bytes>, MergeError> {
        let mut values = Vec::new();
        for row in rows_of(&self.rows, difference)?.into_values() {
            let new = row.values().filter(|(dot, _)| !difference.base.covers(*dot));
            values.extend(new.map(|(_, value)| value.clone()));
        }
        Ok(values)
    }
}

impl<T: Table> Replica<'_, T> {
    /// Describes what this snapshot, named `id`, has for a replica that has seen `base`.
    pub fn offer(&self, id: u64, base: Vector) -> Result<Difference, MergeError> {
        if !self.head.is_settled() {
            return Err(MergeError::NotReady);
        }
        let (vector, floor) = (self.head.vector.clone(), self.head.floor.clone());
        // A new replica needs all keys anyway, and they are faster to read and to write in order.
        let is_whole = !base.includes(&floor) || base.total() == 0;
        Ok(Difference { id, base, vector, floor, is_whole })
    }

    /// Reads about `size` bytes of a difference that this snapshot has offered, from the cursor `from`.
    pub fn part(&self, difference: &Difference, from: &str, size: usize) -> Result<Part, T::Error> {
        let (mut rows, mut count, mut next) = (Vec::new(), 0, None);
        // Returns whether the part had room for the key.
        let mut add = |cursor: &str, name: &str, row: &[u8]| {
            if count > 0 && (count >= STEP_ROWS || rows.len() >= size) {
                next = Some(cursor.to_owned());
                return false;
            }
            frames::push(&mut rows, name.as_bytes());
            frames::push(&mut rows, row);
            count += 1;
            true
        };
        let Difference { base, vector, is_whole, .. } = difference;
        if *is_whole {
            self.table.scan(from.clamp("k", "l"), "l", |cursor, row| {
                Ok(add(cursor, cursor.get(1..).unwrap_or_default(), row))
            })?;
            return Ok(Part { from: from.into(), next, rows: rows.into() });
        }
        let mut has_room = true;
        for last in vector.dots().filter(|last| !base.covers(*last)) {
            let first = dot_row(Dot { number: base.of(last.writer) + 1, ..last });
            let until = format!("{}\0", dot_row(last));
            if !has_room || from >= until.as_str() {
                continue;
            }
            self.table.scan(from.max(&first), &until, |cursor, name| {
                let name = str::from_utf8(name).map_err(|_| malformed("an index is invalid"))?;
                let row = self.table.get(&format!("k{name}"))?.unwrap_or_default();
                let dots = Row::decode(&row)?.0.into_iter().map(|entry| entry.dot);
                // A key must be sent once: merging it again would undo a local write in between.
                if dots
                    .filter(|dot| !base.covers(*dot))
                    .min()
                    .is_some_and(|dot| dot_row(dot) == cursor)
                {
                    has_room = add(cursor, name, &row);
                }
                Ok(has_room)
            })?;
        }
        Ok(Part { from: from.into(), next, rows: rows.into() })
    }

    /// The id of the difference of which parts are missing, and the cursor of the first of them.
    pub fn receiving(&self) -> Result<Option<(u64, String)>, T::Error> {
        Ok(self.incoming()?.and_then(|known| Some((known.difference.id, known.next?))))
    }

    /// Like [`Self::receiving`], with the whole difference, unless this replica has seen all its writes meanwhile.
    pub fn resumable(&self) -> Result<Option<(Difference, String)>, T::Error> {
        let has_news = |known: &Incoming| !self.head.vector.includes(&known.difference.vector);
        Ok(self
            .incoming()?
            .filter(has_news)
            .and_then(|known| Some((known.difference, known.next?))))
    }

    /// Accepts a part. Afterwards, call [`Self::merge`] in further steps while the head says that it is merging.
    ///
    /// A first part abandons the difference that was being received, unless it is also the last of a partial one.
    pub fn receive(&mut self, difference: &Difference, part: &Part) -> Result<(), T::Error> {
        if self.head.is_merging || !matches!(self.head.stage, Stage::Copying | Stage::Ready) {
            return Err(MergeError::NotReady.into());
        }
        if !self.head.vector.includes(&difference.base) {
            return Err(MergeError::WrongBase.into());
        }
        let rows = rows_of(&part.rows, difference)?;
        if part.from.is_empty() && part.next.is_none() && !difference.is_whole {
            self.merge_rows(rows, difference)?;
            self.complete(difference);
            return Ok(());
        }
        let known = self.incoming()?;
        let parts = match known {
            _ if part.from.is_empty() => {
                let abandoned = 0..known.map_or(0, |known| known.parts);
                self.changes.rows.extend(abandoned.map(|number| (part_row(number), None)));
                0
            }
            Some(known)
                if known.difference == *difference && known.next.as_ref() == Some(&part.from) =>
            {
                known.parts
            }
            _ => return Err(MergeError::OutOfOrder.into()),
        };
        self.changes.rows.insert(part_row(parts), Some(part.rows.to_vec()));
        self.head.is_merging = part.next.is_none();
        let (difference, next) = (difference.clone(), part.next.clone());
        Ok(self.keep(&Incoming {
            difference,
            parts: parts + 1,
            next,
            merged: 0,
            from: String::new(),
        })?)
    }

    /// Merges the next keys of a difference that is complete. Local writes may come between the steps.
    pub fn merge(&mut self) -> Result<(), T::Error> {
        if !self.head.is_merging {
            return Ok(());
        }
        let missing = || malformed("a part of a merge is missing");
        let mut incoming = self.incoming()?.ok_or_else(missing)?;
        let part = self.table.get(&part_row(incoming.merged))?.ok_or_else(missing)?;
        let mut rows = rows_of(&part, &incoming.difference)?;
        let mut is_part_done = true;
        if incoming.difference.is_whole {
            // The sender does not have the local keys that lie between its own.
            rows = rows.split_off(&incoming.from);
            let is_last = incoming.merged + 1 == incoming.parts;
            let end = rows.keys().next_back().filter(|_| !is_last).cloned();
            let mut local = self.keys(&incoming.from)?;
            let has_more = match local.last() {
                Some(last) => !self.keys(&format!("{last}\0"))?.is_empty(),
                None => false,
            };
            let is_in_part = |name: &String| end.as_ref().map_or(is_last, |end| name <= end);
            if let Some(last) = local.last().filter(|last| has_more && is_in_part(last)) {
                is_part_done = end.as_ref() == Some(last);
                rows.retain(|name, _| name <= last);
            }
            local.retain(is_in_part);
            local.into_iter().for_each(|name| _ = rows.entry(name).or_default());
            if let Some(last) = rows.keys().next_back() {
                incoming.from = format!("{last}\0");
            }
        }
        self.merge_rows(rows, &incoming.difference)?;
        if is_part_done {
            self.changes.rows.insert(part_row(incoming.merged), None);
            incoming.merged += 1;
        }
        if incoming.merged < incoming.parts {
            return Ok(self.keep(&incoming)?);
        }
        self.changes.rows.insert(INCOMING.into(), None);
        self.complete(&incoming.difference);
        Ok(())
    }

    fn merge_rows(
        &mut self,
        rows: BTreeMap<String, Row>,
        from: &Difference,
    ) -> Result<(), T::Error> {
        for (name, theirs) in rows {
            let own = self.row(&name)?;
            let merged = own.merged(&self.head.vector, theirs, &from.vector);
            self.replace(&name, &own, &merged)?;
        }
        Ok(())
    }

    fn complete(&mut self, difference: &Difference) {
        self.head.vector.join(&difference.vector);
        self.head.floor.join(&difference.floor);
        self.head.is_merging = false;
        if self.head.stage == Stage::Copying {
            self.head.stage = Stage::Ready;
        }
    }

    fn incoming(&self) -> Result<Option<Incoming>, T::Error> {
        let incoming = self.table.get(INCOMING)?.map(|bytes| wire::decode_large(&bytes));
        Ok(incoming.transpose().map_err(MergeError::from)?)
    }

    fn keep(&mut self, incoming: &Incoming) -> Result<(), MergeError> {
        self.changes.rows.insert(INCOMING.into(), Some(wire::encode(incoming)?));
        Ok(())
    }
}
