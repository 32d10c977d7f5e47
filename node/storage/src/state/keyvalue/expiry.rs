//! The deadlines of keys that expire, and the sweep that deletes those keys.
//!
//! An expiring key has two rows: one with its deadline, and an empty one that sorts by deadline. The table has the type that
//! backups of every release assume, and each name begins with the store, to which damage is attributed.

use anyhow::{Context as _, Result};
use redb::{ReadableTable, Table, TableDefinition, WriteTransaction};
use wattle_contracts::provider::KeyValueRequest;

use super::KeyValueTables;
use super::guard::KeyOf;
use super::rows::{Name, RowWriter, WriteChecks, now_millis, open_if_exists};

pub(in crate::state) const EXPIRIES: TableDefinition<'_, &str, &[u8]> =
    TableDefinition::new("expiries");

pub(super) type WritableExpiries<'t> = Table<'t, &'static str, &'static [u8]>;

/// Maximum number of keys or rows that one write deletes.
const PART_ROWS: usize = 1_000;

/// The length of a deadline in a name.
const DEADLINE_DIGITS: usize = 16;
/// The length of the size of a bucket's name in a name.
const SIZE_DIGITS: usize = 3;

fn by_key((store, bucket, key): Name<'_>) -> String {
    format!("{store}\0k{:0SIZE_DIGITS$x}{bucket}{key}", bucket.len())
}

fn by_deadline((store, bucket, key): Name<'_>, at_millis: u64) -> String {
    format!("{}{:0SIZE_DIGITS$x}{bucket}{key}", first_at(store, at_millis), bucket.len())
}

/// The smallest name of a row with this deadline.
fn first_at(store: &str, at_millis: u64) -> String {
    format!("{store}\0t{at_millis:0DEADLINE_DIGITS$x}")
}

/// The store of an encoded name.
pub(in crate::state) fn store_of_expiry(name: &[u8]) -> Option<&str> {
    str::from_utf8(name.split(|byte| *byte == 0).next()?).ok()
}

/// The deadline of a key, in milliseconds since the Unix epoch.
pub(super) fn get(
    table: &impl ReadableTable<&'static str, &'static [u8]>,
    name: Name<'_>,
) -> Result<Option<u64>> {
    if table.is_empty()? {
        return Ok(None);
    }
    let Some(row) = table.get(&*by_key(name))? else { return Ok(None) };
    let bytes = row.value().try_into().context("the expiry of a key is malformed")?;
    Ok(Some(u64::from_be_bytes(bytes)))
}

/// Replaces or removes the deadline of a key.
pub(super) fn set(
    table: &mut WritableExpiries<'_>,
    name: Name<'_>,
    at_millis: Option<u64>,
) -> Result<()> {
    let old = get(table, name)?;
    if old == at_millis {
        return Ok(());
    }
    if let Some(old) = old {
        table.remove(&*by_key(name))?;
        table.remove(&*by_deadline(name, old))?;
    }
    if let Some(at_millis) = at_millis {
        table.insert(&*by_key(name), at_millis.to_be_bytes().as_slice())?;
        table.insert(&*by_deadline(name, at_millis), b"".as_slice())?;
    }
    Ok(())
}

/// Removes some rows of a store, and returns their size in bytes.
pub(super) fn remove_part(table: &mut WritableExpiries<'_>, store: &str) -> Result<u64> {
    let mut names = Vec::new();
    for row in table.range(&*format!("{store}\0")..&*format!("{store}\x01"))?.take(PART_ROWS) {
        names.push(row?.0.value().to_owned());
    }
    for name in &names {
        table.remove(name.as_str())?;
    }
    Ok(names.iter().map(|name| name.len() as u64).sum())
}

/// The keys of a store that expired first.
pub(super) fn expired(
    table: &impl ReadableTable<&'static str, &'static [u8]>,
    store: &str,
    now_millis: u64,
) -> Result<Vec<KeyOf>> {
    let (first, end) = (first_at(store, 0), first_at(store, now_millis.saturating_add(1)));
    let key_of = |name: &str| {
        let (size, rest) = name.get(first.len()..)?.split_at_checked(SIZE_DIGITS)?;
        let (bucket, key) = rest.split_at_checked(usize::from_str_radix(size, 16).ok()?)?;
        Some((bucket.to_owned(), key.to_owned()))
    };
    let mut keys = Vec::new();
    for row in table.range(&*first..&*end)?.take(PART_ROWS) {
        keys.push(key_of(row?.0.value()).context("the expiry of a key is malformed")?);
    }
    Ok(keys)
}

impl KeyValueTables {
    /// Deletes a part of the expired keys of each store, and returns their number. A store that accepts no writes is skipped.
    pub async fn sweep(&self) -> Result<usize> {
        self.guard.load(&self.database)?;
        let mut count = 0;
        for store in self.bulk_read(Self::stores_with_expired_keys).await? {
            // Its replicas delete expired keys together, and a refused write would still sync the disk.
            if self.guard.is_replicated(&store) {
                continue;
            }
            match self.sweep_store(store.clone()).await {
                Ok(deleted) => count += deleted,
                Err(error) => {
                    tracing::debug!(store, error = format!("{error:#}"), "expired keys are kept");
                }
            }
        }
        Ok(count)
    }

    fn stores_with_expired_keys(&self) -> Result<Vec<String>> {
        let Some(table) = open_if_exists(&self.database.read()?, EXPIRIES)? else {
            return Ok(Vec::new());
        };
        let (mut stores, mut from) = (Vec::new(), String::new());
        loop {
            let Some(row) = table.range(&*from..)?.next().transpose()? else {
                return Ok(stores);
            };
            let store = store_of_expiry(row.0.value().as_bytes()).unwrap_or_default().to_owned();
            drop(row);
            from = format!("{store}\x01");
            if !expired(&table, &store, now_millis())?.is_empty() {
                stores.push(store);
            }
        }
    }

    async fn sweep_store(&self, store: String) -> Result<usize> {
        let checks = WriteChecks::of(self);
        let delete = move |transaction: &WriteTransaction| {
            let keys = expired(&transaction.open_table(EXPIRIES)?, &store, now_millis())?;
            let (mut count, mut bytes) = (0, 0);
            for (bucket, key) in &keys {
                // Each deletion is complete by itself, so an error leaves no partial write.
                bytes +=
                    RowWriter::open(transaction, &checks, &store, bucket, [key])?.remove(key)?;
                count += 1;
                if bytes >= KeyValueRequest::MAX_VALUES as u64 {
                    break;
                }
            }
            Ok((count, bytes))
        };
        let (count, bytes) = self.database.write(delete).await?;
        self.database.deleted(bytes);
        Ok(count)
    }
}
