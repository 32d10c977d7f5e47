//! The embedded key-value store: every bucket of every `wasi:keyvalue` provider that has its
//! home on this node.

mod deferred;
mod departure;
mod error;
mod expiry;
mod gap;
mod guard;
mod handoff;
mod import_mark;
mod list;
mod merging;
mod outside;
mod reader;
mod receive;
mod replica;
mod resume;
mod rows;
mod snapshot;
mod spacer;
mod transfer;

use std::sync::Arc;

use anyhow::{Context as _, Error, Result};
use redb::{ReadOnlyTable, Table, TableDefinition, WriteTransaction};
use tokio::sync::{Mutex, Semaphore};
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::{
    KeyValueOperation, KeyValueReply, KeyValueRequest, StoredValue, ValueChange,
};

use self::deferred::DeferredStores;
use self::guard::{Guard, Held};
use self::list::Marks;
use self::reader::RowReader;
use self::rows::{RowWriter, WriteChecks, now_millis, open_if_exists};
use super::{Database, ProviderFiles};
use crate::cost::for_store;

pub use self::departure::Departure;
pub use self::error::StoreReadError;
pub(super) use self::expiry::{EXPIRIES, store_of_expiry};
pub use self::gap::KeyGap;
pub(super) use self::guard::HANDOFFS;
pub use self::guard::KeyOf;
pub use self::handoff::{Access, Handoff, Sender, StoreAway};
pub use self::import_mark::IMPORT_JOURNAL;
pub(super) use self::merging::{MERGING, mark_incomplete};
pub use self::merging::{MergeRows, MergeSnapshot, MergeStep, MergeTables};
pub use self::outside::Outside;
pub use self::replica::{Change, ReplicaRows};
pub use self::resume::RowRange;
pub use self::snapshot::KeySnapshot;
pub(super) use self::spacer::{SPACER_MARK, is_spacer, store_of};
pub use self::transfer::Row;

/// (provider, bucket, key) to value. Ordered, so that listing a bucket is a range.
pub(super) const VALUES: TableDefinition<'_, (&str, &str, &str), &[u8]> =
    TableDefinition::new("keyvalue");

/// Maximum number of concurrent bulk reads, each on a blocking thread. This also bounds their memory.
const MAX_READERS: usize = 4;

type Values = ReadOnlyTable<(&'static str, &'static str, &'static str), &'static [u8]>;

type WritableValues<'t> = Table<'t, (&'static str, &'static str, &'static str), &'static [u8]>;

/// Everything stored under `wasi:keyvalue` on this node.
#[derive(Clone)]
pub struct KeyValueTables {
    database: Database,
    /// The resume points of listings.
    marks: Arc<Marks>,
    /// Permits for bulk reads.
    readers: Arc<Semaphore>,
    /// Tracks the writes and moves of stores.
    guard: Arc<Guard>,
    /// The changes of replicas that are not written yet.
    deferred: Arc<DeferredStores>,
    /// Held while the handoff state of a store changes.
    handoffs: Arc<Mutex<()>>,
    /// Held while a copy is begun or deleted.
    copies: Arc<Mutex<()>>,
    /// The files of stores, which take part in their handoffs.
    files: Option<ProviderFiles>,
    /// The time at which this handle reads, if not that of the wall clock.
    read_at_millis: Option<u64>,
}

impl KeyValueTables {
    /// Creates a handle on the key-value tables in `database`.
    pub fn new(database: Database) -> Self {
        Self {
            database,
            marks: Arc::default(),
            readers: Arc::new(Semaphore::new(MAX_READERS)),
            guard: Arc::new(Guard::new()),
            deferred: Arc::default(),
            handoffs: Arc::default(),
            copies: Arc::default(),
            files: None,
            read_at_millis: None,
        }
    }

    /// Makes the handoff of a store cover its SQL databases and blobs in `files`, besides its keys.
    pub fn with_files(self, files: ProviderFiles) -> Self {
        Self { files: Some(files), ..self }
    }

    /// A handle whose reads hide the keys that have expired at `millis`, whatever this node's clock says.
    pub fn reading_at(&self, millis: u64) -> Self {
        Self { read_at_millis: Some(millis), ..self.clone() }
    }

    /// Executes `request` in the store of `provider`, whose home is this node. A change is on disk when this returns.
    /// Changes wait during the last phase of a move. A request that this node does not serve is returned.
    #[expect(clippy::result_large_err, reason = "the request is handed back, to be sent elsewhere")]
    pub async fn handle(
        &self,
        provider: &ComponentId,
        mut request: KeyValueRequest,
    ) -> Result<KeyValueReply, (StoreAway, KeyValueRequest)> {
        if let Err(why) = request.check() {
            return Ok(KeyValueReply::Failed(why.to_string()));
        }
        let store = provider.to_string();
        loop {
            let mut released = self.guard.watch();
            let error = match self.admit(&store).await {
                Ok(()) => {
                    let again = self.guard.is_leaving(&store).then(|| request.clone());
                    let run = for_store(provider.clone(), self.run(store.clone(), request));
                    match (run.await, again) {
                        (Err(error), Some(again)) if guard::is_refusal(&error) => {
                            request = again;
                            error
                        }
                        (Err(error), _) => return Ok(failed(&error)),
                        (Ok(reply), _) => return Ok(reply),
                    }
                }
                Err(error) => error,
            };
            match error.downcast::<StoreAway>() {
                Ok(away) => return Err((away, request)),
                Err(error) if error.is::<Held>() => _ = released.changed().await,
                Err(error) => return Ok(failed(&error)),
            }
        }
    }

    /// Checks that the handoff state of a store allows this node, its home, to serve it. A refusal is a [`StoreAway`].
    pub async fn admit(&self, store: &str) -> Result<()> {
        self.guard.load(&self.database)?;
        let access = || Handoff::access(self.guard.handoff(store).as_ref());
        if access() == Access::Adopt {
            self.adopt(store).await?;
        }
        match access() {
            Access::Refuse(away) => Err(away.into()),
            Access::Serve | Access::Adopt => Ok(()),
        }
    }

    async fn run(&self, store: String, request: KeyValueRequest) -> Result<KeyValueReply> {
        use KeyValueOperation as Op;
        // A replica that was closed may have left some.
        if request.operation.is_write() {
            self.write_deferred(&store).await?;
        }

        let bucket = request.bucket;
        match request.operation {
            Op::Open => Ok(KeyValueReply::Done),
            operation @ (Op::Get(_) | Op::Exists(_) | Op::TimeToLive(_)) => {
                Database::read_again(|| self.read(&store, &bucket, &operation))
            }
            Op::GetMany(keys) => {
                self.bulk_read(move |tables| tables.get_many(&store, &bucket, &keys)).await
            }
            Op::ListKeys(cursor) => {
                self.bulk_read(move |tables| tables.list(&store, &bucket, cursor)).await
            }
            Op::Set(key, value) => self.set(store, bucket, vec![(key, value)]).await,
            Op::SetMany(pairs) => self.set(store, bucket, pairs).await,
            Op::Delete(key) => self.delete(store, bucket, vec![key]).await,
            Op::DeleteMany(keys) => self.delete(store, bucket, keys).await,
            operation @ (Op::Increment(..)
            | Op::Decrement(..)
            | Op::Swap { .. }
            | Op::SetExpiring { .. }
            | Op::Expire { .. }) => self.update(store, bucket, operation).await,
        }
    }

    /// Writes the [deferred] changes of `store`, if it is a replica and has any.
    async fn write_deferred(&self, store: &str) -> Result<()> {
        if self.deferred.changes(store).is_none() {
            return Ok(());
        }
        Box::pin(ReplicaRows::new(self.clone(), store).write_after_deferred(Vec::new())).await
    }

    /// The table, for reading `store`. Refused if that store has lost data.
    fn values(&self, store: &str) -> Result<Option<Values>> {
        // In this order, since opening the database again may find losses.
        let table = self.all_values()?;
        self.database.losses().get().check(store)?;
        Ok(table)
    }

    /// The table, or `None` if nothing was written yet.
    fn all_values(&self) -> Result<Option<Values>> {
        open_if_exists(&self.database.read()?, VALUES)
    }

    /// Executes an operation that reads one key.
    fn read(
        &self,
        store: &str,
        bucket: &str,
        operation: &KeyValueOperation,
    ) -> Result<KeyValueReply> {
        let key = (bucket.to_owned(), operation.key().cloned().unwrap_or_default());
        let rows = RowReader::open(self, store)?;
        let mut current = None;
        if let Some(found) = rows.find(&key)? {
            let is_needed = matches!(operation, KeyValueOperation::Get(_));
            let value = if is_needed { found.bytes().to_vec() } else { Vec::new() };
            current = Some(StoredValue { value, expires_at_millis: rows.deadline(&key, &found)? });
        }
        Ok(operation.clone().apply(current, self.read_at_millis.unwrap_or_else(now_millis)).0)
    }

    /// Fails as soon as the values exceed the limit, so that memory stays bounded.
    fn get_many(&self, store: &str, bucket: &str, keys: &[String]) -> Result<KeyValueReply> {
        let rows = RowReader::open(self, store)?;
        let mut values = Vec::with_capacity(keys.len());
        let mut bytes = 0;
        for key in keys {
            let key = (bucket.to_owned(), key.clone());
            match rows.find(&key)? {
                Some(found) if !rows.has_expired(&key, &found)? => {
                    bytes += found.bytes().len();
                    KeyValueRequest::check_values(bytes).map_err(Error::msg)?;
                    values.push(Some((key.1, found.bytes().to_vec())));
                }
                _ => values.push(None),
            }
        }
        Ok(KeyValueReply::Values(values))
    }

    /// Runs a bulk read on a blocking thread, once a permit is free.
    async fn bulk_read<T, F>(&self, read: F) -> Result<T>
    where
        T: Send + 'static,
        F: Fn(&Self) -> Result<T> + Send + 'static,
    {
        let place = Arc::clone(&self.readers).acquire_owned().await?;
        let tables = self.clone();
        let read = move || {
            let _place = place;
            Database::read_again(|| read(&tables))
        };
        tokio::task::spawn_blocking(read).await.context("reading the store was aborted")?
    }

    async fn set(
        &self,
        store: String,
        bucket: String,
        pairs: Vec<(String, Vec<u8>)>,
    ) -> Result<KeyValueReply> {
        let bytes: u64 = pairs.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum();
        let checks = WriteChecks::of(self);
        let set = move |transaction: &WriteTransaction| {
            let keys = pairs.iter().map(|(key, _)| key);
            let mut rows = RowWriter::open(transaction, &checks, &store, &bucket, keys)?;
            rows.put(pairs.iter().map(|(key, value)| (key.as_str(), value.as_slice(), None)))?;
            Ok(KeyValueReply::Done)
        };
        self.database.write_polled(self.database.with_room(bytes, set)).await
    }

    /// Executes a write that depends on the current value of its key, or on the time.
    async fn update(
        &self,
        store: String,
        bucket: String,
        operation: KeyValueOperation,
    ) -> Result<KeyValueReply> {
        let key = operation.key().cloned().unwrap_or_default();
        let bytes = (key.len() + operation.value_sizes().sum::<usize>()) as u64;
        let checks = WriteChecks::of(self);
        let update = move |transaction: &WriteTransaction| {
            let mut rows = RowWriter::open(transaction, &checks, &store, &bucket, [&key])?;
            let (reply, change) = operation.apply(rows.get(&key)?, now_millis());
            match change {
                ValueChange::Keep => {}
                ValueChange::Put(StoredValue { value, expires_at_millis }) => {
                    rows.put([(key.as_str(), value.as_slice(), expires_at_millis)].into_iter())?;
                }
                ValueChange::Remove => _ = rows.remove(&key)?,
            }
            Ok(reply)
        };
        self.database.write_polled(self.database.with_room(bytes, update)).await
    }

    async fn delete(
        &self,
        store: String,
        bucket: String,
        keys: Vec<String>,
    ) -> Result<KeyValueReply> {
        let checks = WriteChecks::of(self);
        let remove = move |transaction: &WriteTransaction| {
            let mut rows = RowWriter::open(transaction, &checks, &store, &bucket, &keys)?;
            keys.iter().map(|key| rows.remove(key)).sum::<Result<u64>>()
        };
        let bytes = self.database.write_polled(remove).await?;
        self.database.deleted(bytes);
        Ok(KeyValueReply::Done)
    }
}

fn failed(error: &Error) -> KeyValueReply {
    KeyValueReply::Failed(format!("{error:#}"))
}

#[cfg(test)]
mod tests;
