//! The values of a whole store: read, counted and deleted in parts of bounded size.

use anyhow::Result;
use redb::{ReadableTable, WriteTransaction};
use serde::{Deserialize, Serialize};
use wattle_contracts::provider::StoredValue;
use wattle_node_local::store_report::StoreSize;

use super::expiry::{self, EXPIRIES};
use super::guard::KeyOf;
use super::reader::RowReader;
use super::{KeyValueTables, StoreReadError, VALUES, WritableValues, spacer};
use crate::state::{DamagedPage, catch_damage};

/// Maximum size of the keys and values in one part, in bytes.
pub(super) const PART_BYTES: usize = 4 << 20;

/// Maximum number of rows in one part.
pub(super) const PART_ROWS: usize = 8192;

/// The overhead of a row in addition to its names and value, in bytes.
const ROW_BYTES: usize = 32;

/// One key of a store with its value, or with none if it was deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    /// The bucket that contains the key.
    pub bucket: String,
    /// The key within the bucket.
    pub key: String,
    /// The value, or `None` for a deleted key.
    pub value: Option<Vec<u8>>,
    /// The key's deadline, in milliseconds since the Unix epoch. The released encoding of a row lacks it.
    #[serde(skip)]
    pub expires_at_millis: Option<u64>,
}

impl Row {
    fn new((bucket, key): KeyOf, stored: Option<StoredValue>) -> Self {
        let expires_at_millis = stored.as_ref().and_then(|stored| stored.expires_at_millis);
        Self { bucket, key, value: stored.map(|stored| stored.value), expires_at_millis }
    }

    /// The row's contribution to the size of its store, in bytes.
    pub fn stored(&self) -> u64 {
        let value =
            self.value.as_ref().map(|value| self.bucket.len() + self.key.len() + value.len());
        value.unwrap_or(0) as u64
    }

    /// The row's contribution to the size of a part, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let value = self.value.as_ref().map_or(0, Vec::len);
        self.bucket.len() + self.key.len() + value + ROW_BYTES
    }
}

impl KeyValueTables {
    /// The names of all stores of which there are values here, or of which a move is on record.
    pub async fn stores(&self) -> Result<Vec<String>> {
        self.guard.load(&self.database)?;
        let mut names: Vec<String> = self.guard.handoffs().into_keys().collect();
        let found = self.bulk_read(|tables| match catch_damage(|| tables.stores_with_rows()) {
            // Only a walk through all pages gets past a damaged one.
            Err(error) if error.is::<DamagedPage>() => {
                Ok(tables.database.inspect(&|| false)?.stores.into_iter().collect())
            }
            found => found,
        });
        names.extend(self.deferred.stores_with_values());
        names.extend(found.await?);
        names.sort_unstable();
        names.dedup();
        Ok(names)
    }

    pub(super) fn stores_with_rows(&self) -> Result<Vec<String>> {
        let Some(table) = self.all_values()? else { return Ok(Vec::new()) };
        let (mut found, mut from) = (Vec::<String>::new(), String::new());
        while let Some(row) = table.range((&*from, "", "")..)?.next() {
            let name = row?.0.value().0.to_owned();
            // The smallest name that sorts after this one.
            from = format!("{name}\0");
            if !spacer::is_spacer(&name) {
                found.push(name);
            }
        }
        Ok(found)
    }

    /// The size of `store`.
    pub async fn size(&self, store: &str) -> Result<StoreSize, StoreReadError> {
        let store = store.to_owned();
        self.bulk_read(move |tables| {
            let mut size = StoreSize::default();
            for row in RowReader::open(tables, &store)?.after(None)? {
                let ((bucket, key), found) = row?;
                size.entries += 1;
                size.bytes += (bucket.len() + key.len() + found.bytes().len()) as u64;
            }
            Ok(size)
        })
        .await
        .map_err(StoreReadError::from)
    }

    /// Whether `store` has any values.
    pub async fn has_values(&self, store: &str) -> Result<bool> {
        let store = store.to_owned();
        self.bulk_read(move |tables| tables.has_values_now(&store)).await
    }

    /// The same without waiting for other readers. Blocks.
    pub fn has_values_now(&self, store: &str) -> Result<bool> {
        if self.deferred.changes(store).is_some_and(|all| all.values().any(Option::is_some)) {
            return Ok(true);
        }
        crate::state::Database::read_again(|| {
            let Some(table) = self.values(store)? else { return Ok(false) };
            match table.range((store, "", "")..)?.next() {
                Some(row) => Ok(row?.0.value().0 == store),
                None => Ok(false),
            }
        })
    }

    /// The rows that come after a key, as many as fit in one part; none after the last.
    pub async fn rows_after(&self, store: &str, after: Option<KeyOf>) -> Result<Vec<Row>> {
        let store = store.to_owned();
        self.bulk_read(move |tables| {
            let (mut rows, mut bytes) = (Vec::new(), 0);
            let reader = RowReader::open(tables, &store)?;
            for row in reader.after(after.as_ref())? {
                if rows.len() >= PART_ROWS || bytes >= PART_BYTES {
                    break;
                }
                let (key, found) = row?;
                let stored = reader.stored(&key, &found)?;
                let row = Row::new(key, Some(stored));
                bytes += row.bytes();
                rows.push(row);
            }
            Ok(rows)
        })
        .await
    }

    /// The rows of the first of `keys`, as many as fit in one part.
    pub async fn rows_of(&self, store: &str, keys: Vec<KeyOf>) -> Result<Vec<Row>> {
        let store = store.to_owned();
        self.bulk_read(move |tables| {
            let (mut rows, mut bytes) = (Vec::new(), 0);
            let reader = RowReader::open(tables, &store)?;
            for key in keys.iter().take(PART_ROWS) {
                if bytes >= PART_BYTES {
                    break;
                }
                let row = Row::new(key.clone(), reader.get(key)?);
                bytes += row.bytes();
                rows.push(row);
            }
            Ok(rows)
        })
        .await
    }

    /// Deletes the values and the files of a store.
    pub async fn clear(&self, store: &str) -> Result<()> {
        if let Some((files, store)) = self.files_of(store) {
            tokio::task::spawn_blocking(move || files.delete(&store)).await??;
        }
        self.clear_values(store).await
    }

    /// Deletes the values of a store, a part at a time.
    pub(super) async fn clear_values(&self, store: &str) -> Result<()> {
        self.deferred.discard(store).await;
        loop {
            let of = store.to_owned();
            let remove = move |transaction: &WriteTransaction| {
                // The deadlines go last, so that an interruption makes no key permanent.
                match remove_part(&mut transaction.open_table(VALUES)?, &of)? {
                    0 => expiry::remove_part(&mut transaction.open_table(EXPIRIES)?, &of),
                    bytes => Ok(bytes),
                }
            };
            match self.database.write(remove).await? {
                0 => return Ok(()),
                bytes => self.database.deleted(bytes),
            }
        }
    }
}

/// The smallest possible key after `after`, or the smallest of all.
pub(super) fn following(after: Option<&KeyOf>) -> KeyOf {
    after.map(|(bucket, key)| (bucket.clone(), format!("{key}\0"))).unwrap_or_default()
}

/// Removes some rows of a store, and returns their size in bytes.
fn remove_part(table: &mut WritableValues<'_>, store: &str) -> Result<u64> {
    let (mut names, mut bytes) = (Vec::<KeyOf>::new(), 0);
    for row in table.range((store, "", "")..)? {
        let (name, value) = row?;
        let (of, bucket, key) = name.value();
        if of != store || names.len() >= PART_ROWS || bytes >= 4 * PART_BYTES {
            break;
        }
        bytes += bucket.len() + key.len() + value.value().len() + ROW_BYTES;
        names.push((bucket.into(), key.into()));
    }
    for (bucket, key) in &names {
        table.remove((store, &**bucket, &**key))?;
    }
    if names.is_empty() {
        spacer::remove(table, store)?;
    }
    Ok(bytes as u64)
}

#[cfg(test)]
mod tests;
