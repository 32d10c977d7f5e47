//! The keys of one store at one moment.
//!
//! While a read transaction is open, redb reuses no page, so each write to any store grows the node's database. A reader
//! on a slow line must not hold one for hours. The rows therefore move to a temporary file, as far as the disk has room.

use std::collections::VecDeque;
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

use anyhow::{Context as _, Result};
use wattle_contracts::provider::StoredValue;
use wattle_contracts::wire;

use super::reader::RowReader;
use super::rows::now_millis;
use super::transfer::{PART_BYTES, PART_ROWS};
use super::{KeyOf, KeyValueTables, StoreReadError};
use crate::state::{Database, catch_damage};

/// The keys that a store had at one moment, in order, without those that had expired.
pub struct KeySnapshot {
    database: Database,
    /// The rows that are returned next.
    ready: VecDeque<(KeyOf, StoredValue)>,
    /// The temporary file, and the places of the parts in it that follow those rows.
    spool: Option<File>,
    spooled: VecDeque<Range<u64>>,
    /// The read transaction, until its last row is taken, and the last key that was taken from it.
    reader: Option<RowReader>,
    taken: Option<KeyOf>,
}

impl KeyValueTables {
    /// Takes a snapshot of `store`.
    pub async fn snapshot(&self, store: &str) -> Result<KeySnapshot, StoreReadError> {
        self.admit(store).await?;
        let tables = self.reading_at(self.read_at_millis.unwrap_or_else(now_millis));
        let name = store.to_owned();
        let reader = tables.bulk_read(move |tables| RowReader::open(tables, &name)).await?;
        // A store that has left meanwhile may have lost rows already.
        self.admit(store).await?;

        Ok(KeySnapshot {
            database: self.database.clone(),
            ready: VecDeque::new(),
            spool: None,
            spooled: VecDeque::new(),
            reader: Some(reader),
            taken: None,
        })
    }
}

impl KeySnapshot {
    /// The next key with its value; `None` after the last. Blocks.
    pub fn next_key(&mut self) -> Result<Option<(KeyOf, StoredValue)>> {
        if self.ready.is_empty() {
            self.ready = self.next_part()?.into();
        }
        Ok(self.ready.pop_front())
    }

    fn next_part(&mut self) -> Result<Vec<(KeyOf, StoredValue)>> {
        if let Some((file, place)) = self.spool.as_ref().zip(self.spooled.pop_front()) {
            let mut bytes = vec![0; usize::try_from(place.end - place.start)?];
            file.read_exact_at(&mut bytes, place.start).context("can't read a temporary file")?;
            return Ok(wire::decode_large(&bytes)?);
        }

        let first = self.read_part()?;
        self.advance(&first);
        while self.reader.is_some() {
            let part = self.read_part()?;
            // On a full disk, the transaction stays open, and this part is read again when it is due.
            if !part.is_empty() && self.write_to_spool(&part).is_err() {
                break;
            }
            self.advance(&part);
        }
        Ok(first)
    }

    /// The rows that follow those that were taken; none after the last.
    fn read_part(&self) -> Result<Vec<(KeyOf, StoredValue)>> {
        let Some(reader) = &self.reader else { return Ok(Vec::new()) };
        catch_damage(|| {
            let mut part = Vec::new();
            let mut bytes = 0;
            for row in reader.after(self.taken.as_ref())? {
                if part.len() >= PART_ROWS || bytes >= PART_BYTES {
                    break;
                }
                let (key, found) = row?;
                if !reader.has_expired(&key, &found)? {
                    let stored = reader.stored(&key, &found)?;
                    bytes += key.0.len() + key.1.len() + stored.value.len();
                    part.push((key, stored));
                }
            }
            Ok(part)
        })
    }

    fn advance(&mut self, part: &[(KeyOf, StoredValue)]) {
        match part.last() {
            Some((key, _)) => self.taken = Some(key.clone()),
            None => self.reader = None,
        }
    }

    fn write_to_spool(&mut self, part: &[(KeyOf, StoredValue)]) -> Result<()> {
        let bytes = wire::encode(&part)?;
        let start = self.spooled.back().map_or(0, |last| last.end);
        let end = start + bytes.len() as u64;
        // The file takes less than half of the space that apps may use.
        anyhow::ensure!(self.database.room().is_none_or(|room| room / 2 > end), "there is no room");

        let file = match self.spool.take() {
            Some(file) => file,
            None => tempfile::tempfile_in(self.database.folder())?,
        };
        self.spool.insert(file).write_all_at(&bytes, start)?;
        self.spooled.push_back(start..end);
        Ok(())
    }
}
