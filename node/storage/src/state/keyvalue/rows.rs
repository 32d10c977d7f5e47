//! Reads and writes the values of a store together with their deadlines.

use std::sync::Arc;

use anyhow::Result;
use redb::{
    AccessGuard, Key, ReadOnlyTable, ReadTransaction, ReadableTable as _, TableDefinition,
    TableError, Value, WriteTransaction,
};
use wattle_contracts::provider::StoredValue;
use wattle_mesh_net::WallClock;

use super::expiry::{self, EXPIRIES, WritableExpiries};
use super::guard::Guard;
use super::{KeyGap, KeyValueTables, VALUES, Values, WritableValues, spacer};
use crate::state::catch_damage;
use crate::state::database::SharedLosses;

/// A store, a bucket and a key.
pub(super) type Name<'a> = (&'a str, &'a str, &'a str);

/// A value in its page.
type Found<'a> = AccessGuard<'a, &'static [u8]>;

/// The clock of deadlines.
pub(super) fn now_millis() -> u64 {
    WallClock::default().now().0
}

/// The table, or `None` if nothing was written to it yet.
pub(super) fn open_if_exists<K: Key + 'static, V: Value + 'static>(
    transaction: &ReadTransaction,
    table: TableDefinition<'_, K, V>,
) -> Result<Option<ReadOnlyTable<K, V>>> {
    match transaction.open_table(table) {
        Ok(table) => Ok(Some(table)),
        Err(TableError::TableDoesNotExist(_)) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// The values and deadlines at one moment.
pub(super) struct RowReader {
    pub(super) values: Values,
    expiries: Option<ReadOnlyTable<&'static str, &'static [u8]>>,
    read_at_millis: Option<u64>,
}

impl RowReader {
    /// Opens the tables for reading `store`; `None` if nothing was written yet. Refused if that store has lost data.
    pub(super) fn open(tables: &KeyValueTables, store: &str) -> Result<Option<Self>> {
        Self::open_range(tables, store, &KeyGap::ALL)
    }

    /// The same for reading only `range`. Refused unless the store's losses are known to be elsewhere.
    pub(super) fn open_range(
        tables: &KeyValueTables,
        store: &str,
        range: &KeyGap,
    ) -> Result<Option<Self>> {
        let check = || {
            let losses = tables.database.losses().get();
            let gaps = losses.gaps(store);
            let may_overlap = gaps.is_empty() || gaps.iter().any(|gap| gap.overlaps(range));
            if may_overlap { losses.check(store) } else { Ok(()) }
        };

        // The snapshot lacks the rows of a gap that closes later, and opening the database again may find new losses.
        check()?;
        let transaction = tables.database.read()?;
        check()?;

        let Some(values) = open_if_exists(&transaction, VALUES)? else { return Ok(None) };
        let expiries = open_if_exists(&transaction, EXPIRIES)?;
        Ok(Some(Self { values, expiries, read_at_millis: tables.read_at_millis }))
    }

    pub(super) fn deadline(&self, name: Name<'_>) -> Result<Option<u64>> {
        self.expiries.as_ref().map_or(Ok(None), |table| expiry::get(table, name))
    }

    pub(super) fn has_expired(&self, name: Name<'_>) -> Result<bool> {
        Ok(self
            .deadline(name)?
            .is_some_and(|at_millis| at_millis <= self.read_at_millis.unwrap_or_else(now_millis)))
    }

    /// The value of a key that has not expired.
    pub(super) fn live(&self, name: Name<'_>) -> Result<Option<Found<'_>>> {
        match self.values.get(name)? {
            Some(value) if !self.has_expired(name)? => Ok(Some(value)),
            _ => Ok(None),
        }
    }
}

/// The checks before a write. They have no handle on the database, which its own writer thread must not drop.
pub(super) struct WriteChecks {
    guard: Arc<Guard>,
    losses: SharedLosses,
}

impl WriteChecks {
    pub(super) fn of(tables: &KeyValueTables) -> Self {
        Self { guard: Arc::clone(&tables.guard), losses: tables.database.losses().clone() }
    }
}

/// One bucket in a write.
pub(super) struct RowWriter<'t> {
    values: WritableValues<'t>,
    expiries: WritableExpiries<'t>,
    store: &'t str,
    bucket: &'t str,
}

impl<'t> RowWriter<'t> {
    /// Checks that `keys` may be changed now. Their pages are read first: damage found in the middle of a change would fail
    /// the other writes of the batch too.
    pub(super) fn open<'k>(
        transaction: &'t WriteTransaction,
        checks: &WriteChecks,
        store: &'t str,
        bucket: &'t str,
        keys: impl IntoIterator<Item = &'k String> + Clone,
    ) -> Result<Self> {
        checks.guard.write(store, bucket, keys.clone())?;
        checks.guard.imports.note_write(bucket);
        checks.losses.get().check(store)?;
        let values = transaction.open_table(VALUES)?;
        let expiries = transaction.open_table(EXPIRIES)?;
        catch_damage(|| {
            for key in keys {
                values.get((store, bucket, key.as_str()))?;
                expiry::get(&expiries, (store, bucket, key))?;
            }
            Ok(())
        })?;
        Ok(Self { values, expiries, store, bucket })
    }

    /// The value of a key, even if it has expired.
    pub(super) fn get(&self, key: &str) -> Result<Option<StoredValue>> {
        let name = (self.store, self.bucket, key);
        let Some(value) = self.values.get(name)? else { return Ok(None) };
        let expires_at_millis = expiry::get(&self.expiries, name)?;
        Ok(Some(StoredValue { value: value.value().to_vec(), expires_at_millis }))
    }

    /// Writes keys, each with its value and deadline.
    pub(super) fn put<'k>(
        &mut self,
        rows: impl ExactSizeIterator<Item = (&'k str, &'k [u8], Option<u64>)>,
    ) -> Result<()> {
        spacer::insert(&mut self.values, self.store, rows.len())?;
        for (key, value, at_millis) in rows {
            let name = (self.store, self.bucket, key);
            self.values.insert(name, value)?;
            expiry::set(&mut self.expiries, name, at_millis)?;
        }
        Ok(())
    }

    /// Deletes a key, and returns its size in bytes.
    pub(super) fn remove(&mut self, key: &str) -> Result<u64> {
        let name = (self.store, self.bucket, key);
        expiry::set(&mut self.expiries, name, None)?;
        Ok(self.values.remove(name)?.map_or(0, |value| (key.len() + value.value().len()) as u64))
    }
}
