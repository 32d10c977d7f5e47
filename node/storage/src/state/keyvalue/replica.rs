//! The rows of a store that is a `majority` replica, which only its log may change.

use std::sync::Arc;

use anyhow::{Result, ensure};
use redb::{ReadableTable as _, WriteTransaction};
use tokio::task::spawn_blocking;
use wattle_contracts::provider::{KeyValueRequest, StoredValue};

use super::expiry::{self, EXPIRIES};
use super::guard::KeyOf;
use super::outside::Outside;
use super::reader::RowReader;
use super::rows::{now_millis, open_if_exists};
use super::transfer::following;
use super::{IMPORT_JOURNAL, KeyGap, KeyValueTables, StoreReadError, VALUES, spacer};
use crate::cost::for_store;
use crate::state::{Database, IsCancelled, catch_damage};

/// A key with its value, or with none if it is deleted.
pub type Change = (KeyOf, Option<StoredValue>);

/// The size that a row counts for besides its names and its value, in bytes.
const ROW_BYTES: usize = 32;

/// The room on the disk below which no change is deferred, in bytes. A deletion must make room at once.
const MIN_ROOM_TO_DEFER: u64 = 64 << 20;

/// The rows of one replica.
#[derive(Clone)]
pub struct ReplicaRows {
    tables: KeyValueTables,
    store: Arc<str>,
}

impl ReplicaRows {
    /// The rows of `store` in `tables`.
    pub fn new(tables: KeyValueTables, store: &str) -> Self {
        Self { tables, store: store.into() }
    }

    /// Refuses all later writes of the embedded backend. The earlier ones are on disk when this returns.
    pub async fn claim(&self, is_new: bool) -> Result<(), StoreReadError> {
        let (guard, store) = (Arc::clone(&self.tables.guard), Arc::clone(&self.store));
        if is_new {
            let claim = move |_: &WriteTransaction| {
                guard.set_replicated(&store, true);
                Ok(())
            };
            self.tables.database.write(claim).await?;
        } else {
            guard.set_replicated(&store, true);
            // Failing here would cost the replica its place, and the others may need the rest of its rows.
            if !self.gaps().is_empty() {
                return Ok(());
            }
        }
        Ok(Database::read_again(|| RowReader::open(&self.tables, &self.store).map(drop))?)
    }

    /// Leaves the rows to the embedded backend.
    pub fn release(&self) {
        self.tables.guard.set_replicated(&self.store, false);
    }

    /// Decides how the leader handles `request`. A write is tracked during a switch, and waits in its last phase.
    pub async fn admit(&self, request: &KeyValueRequest) -> Result<Outside> {
        self.tables.admit_named(&self.store, request).await
    }

    /// Fails unless the disk has `bytes` to spare.
    pub fn check_room(&self, bytes: u64) -> Result<()> {
        self.tables.database.check_room(bytes)
    }

    /// The value of a key, even if it has expired.
    pub fn get(&self, key: &KeyOf) -> Result<Option<StoredValue>, StoreReadError> {
        Ok(Database::read_again(|| RowReader::open(&self.tables, &self.store)?.get(key))?)
    }

    /// Some of the keys that have expired.
    pub async fn expired(&self) -> Result<Vec<KeyOf>> {
        let store = Arc::clone(&self.store);
        let read = move |tables: &KeyValueTables| {
            let table = open_if_exists(&tables.database.read()?, EXPIRIES)?;
            table.map_or(Ok(Vec::new()), |table| expiry::expired(&table, &store, now_millis()))
        };
        self.tables.bulk_read(read).await
    }

    /// About `size` bytes of the rows after a key, and whether more follow.
    pub async fn after(
        &self,
        after: Option<KeyOf>,
        size: usize,
    ) -> Result<(Vec<Change>, bool), StoreReadError> {
        self.within(KeyGap { after, through: None }, size).await
    }

    /// About `size` bytes of the rows in `range`, and whether more follow. Damage elsewhere does not matter.
    pub async fn within(
        &self,
        range: KeyGap,
        size: usize,
    ) -> Result<(Vec<Change>, bool), StoreReadError> {
        let store = Arc::clone(&self.store);
        let read = move |tables: &KeyValueTables| {
            let rows = RowReader::open_range(tables, &store, &range)?;
            let mut changes = Vec::new();
            let mut bytes = 0;
            for row in rows.rows(&following(range.after.as_ref()), range.through.as_ref())? {
                let (key, found) = row?;
                if bytes >= size && !changes.is_empty() {
                    return Ok((changes, true));
                }
                let stored = rows.stored(&key, &found)?;
                bytes += key.0.len() + key.1.len() + stored.value.len() + ROW_BYTES;
                changes.push((key, Some(stored)));
            }
            Ok((changes, false))
        };
        Ok(self.tables.bulk_read(read).await?)
    }

    /// Writes the deferred changes and then `changes`, with the next write of the database if that comes soon.
    pub async fn write(&self, changes: Vec<Change>) -> Result<(), StoreReadError> {
        Ok(self.write_after_deferred(changes).await?)
    }

    /// Makes `changes` visible to readers. They may stay in memory until the next [`Self::write`].
    pub async fn defer(&self, changes: Vec<Change>) -> Result<(), StoreReadError> {
        // Requests look for the journal of an import in the database itself.
        let is_import = changes.iter().any(|((bucket, _), _)| bucket == IMPORT_JOURNAL);
        if is_import || self.tables.database.room().is_none_or(|room| room < MIN_ROOM_TO_DEFER) {
            return self.write(changes).await;
        }

        // Damage is reported now, as by a write, and not only with the flush.
        let rows = self.clone();
        let checked = spawn_blocking(move || rows.check_pages(&changes).map(|()| changes)).await;
        let changes = checked.map_err(anyhow::Error::from)??;
        match self.tables.deferred.get_or_insert(&self.store).add(changes).await {
            Ok(()) => Ok(()),
            Err(changes) => self.write(changes).await,
        }
    }

    /// The keys in damaged pages, and those that a rebuild has left out. Empty also if other data is lost too.
    pub async fn find_gaps(&self, is_cancelled: IsCancelled) -> Result<Vec<KeyGap>> {
        let database = self.tables.database.clone();
        let inspection = spawn_blocking(move || database.inspect(&*is_cancelled)).await??;
        Ok(inspection.gaps(&self.store))
    }

    /// Drops the damaged pages of the database. The store refuses all requests until the returned gaps are closed.
    pub async fn open_gaps(&self, is_cancelled: IsCancelled) -> Result<Vec<KeyGap>> {
        let database = self.tables.database.clone();
        spawn_blocking(move || database.drop_damaged_pages(&*is_cancelled)).await??;
        Ok(self.gaps())
    }

    /// Writes some of another replica's rows into an open `gap`.
    pub async fn fill(&self, gap: KeyGap, changes: Vec<Change>) -> Result<(), StoreReadError> {
        Ok(self.write_into(Some(gap), changes).await?)
    }

    /// Records that `gap` has all its rows again.
    pub async fn close_gap(&self, gap: KeyGap) -> Result<()> {
        let rows = self.clone();
        spawn_blocking(move || rows.tables.database.close_gap(&rows.store, &gap)).await?
    }

    fn gaps(&self) -> Vec<KeyGap> {
        self.tables.database.losses().get().gaps(&self.store).to_vec()
    }

    /// Reads the pages that `changes` will write. Blocks.
    fn check_pages(&self, changes: &[Change]) -> Result<()> {
        Database::read_again(|| {
            let rows = RowReader::open(&self.tables, &self.store)?;
            changes.iter().try_for_each(|(key, _)| rows.check_pages(key))
        })
    }

    pub(super) async fn write_after_deferred(&self, changes: Vec<Change>) -> Result<()> {
        match self.tables.deferred.get(&self.store) {
            Some(deferred) => deferred.write_with(changes, |all| self.write_into(None, all)).await,
            None if changes.is_empty() => Ok(()),
            None => self.write_into(None, changes).await,
        }
    }

    async fn write_into(&self, gap: Option<KeyGap>, changes: Vec<Change>) -> Result<()> {
        changes.iter().for_each(|((bucket, _), _)| self.tables.guard.imports.note_write(bucket));
        let (store, losses) = (Arc::clone(&self.store), self.tables.database.losses().clone());
        let write = move |transaction: &WriteTransaction| {
            if let Some(gap) = &gap {
                let is_open = losses.get().gaps(&store).contains(gap);
                ensure!(is_open, "the replica was replaced during its repair");
            } else {
                losses.get().check(&store)?;
            }
            let mut values = transaction.open_table(VALUES)?;
            let mut expiries = transaction.open_table(EXPIRIES)?;
            // Damage found in the middle of a change would fail the other writes of the batch too.
            catch_damage(|| {
                changes.iter().try_for_each(|((bucket, key), _)| {
                    values.get((&*store, &**bucket, &**key))?;
                    expiry::get(&expiries, (&store, bucket, key)).map(drop)
                })
            })?;
            spacer::insert(&mut values, &store, changes.len())?;
            let mut freed = 0;
            for ((bucket, key), stored) in &changes {
                let name = (&*store, &**bucket, &**key);
                expiry::set(
                    &mut expiries,
                    name,
                    stored.as_ref().and_then(|it| it.expires_at_millis),
                )?;
                match stored {
                    Some(stored) => drop(values.insert(name, stored.value.as_slice())?),
                    None => freed += values.remove(name)?.map_or(0, |old| old.value().len() as u64),
                }
            }
            Ok(freed)
        };
        let written = self.tables.database.write_soon(write);
        let freed = match self.store.parse() {
            Ok(store) => for_store(store, written).await?,
            Err(_) => written.await?,
        };
        self.tables.database.deleted(freed);
        Ok(())
    }

    /// Deletes all rows, also damaged ones, and any note of an earlier move.
    pub async fn clear(&self) -> Result<()> {
        let (database, store) = (self.tables.database.clone(), Arc::clone(&self.store));
        if database.losses().get().check(&store).is_ok() && self.tables.forget(&store).await.is_ok()
        {
            return Ok(());
        }
        spawn_blocking(move || database.repair(&store, &|| false)).await??;
        self.tables.forget(&self.store).await
    }
}
