//! Writes the values of a store together with their deadlines.

use std::sync::Arc;

use anyhow::Result;
use redb::{
    Key, ReadOnlyTable, ReadTransaction, ReadableTable as _, TableDefinition, TableError, Value,
    WriteTransaction,
};
use wattle_contracts::provider::StoredValue;
use wattle_mesh_net::WallClock;

use super::expiry::{self, EXPIRIES, WritableExpiries};
use super::guard::Guard;
use super::{KeyValueTables, VALUES, WritableValues, spacer};
use crate::state::catch_damage;
use crate::state::database::SharedLosses;

/// A store, a bucket and a key.
pub(super) type Name<'a> = (&'a str, &'a str, &'a str);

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
