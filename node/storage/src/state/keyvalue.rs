//! The embedded key-value store: every bucket of every `wasi:keyvalue` provider that has its
//! home on this node.

mod departure;
mod error;
mod guard;
mod handoff;
mod list;
mod outside;
mod receive;
mod spacer;
mod transfer;

use std::sync::Arc;

use anyhow::{Context as _, Error, Result, bail};
use redb::{ReadOnlyTable, ReadableTable, Table, TableDefinition, TableError, WriteTransaction};
use tokio::sync::{Mutex, Semaphore};
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::{KeyValueOperation, KeyValueReply, KeyValueRequest};

use self::guard::{Guard, Held};
use self::list::Marks;
use super::database::SharedLosses;
use super::{Database, ProviderFiles, catch_damage};

pub use self::departure::Departure;
pub use self::error::StoreReadError;
pub(super) use self::guard::HANDOFFS;
pub use self::guard::KeyOf;
pub use self::handoff::{Access, Handoff, Sender, StoreAway};
pub use self::outside::Outside;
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
    /// Held while the handoff state of a store changes.
    handoffs: Arc<Mutex<()>>,
    /// Held while a copy is begun or deleted.
    copies: Arc<Mutex<()>>,
    /// The files of stores, which take part in their handoffs.
    files: Option<ProviderFiles>,
}

impl KeyValueTables {
    /// Creates a handle on the key-value tables in `database`.
    pub fn new(database: Database) -> Self {
        Self {
            database,
            marks: Arc::default(),
            readers: Arc::new(Semaphore::new(MAX_READERS)),
            guard: Arc::new(Guard::new()),
            handoffs: Arc::default(),
            copies: Arc::default(),
            files: None,
        }
    }

    /// Makes the handoff of a store cover its SQL databases and blobs in `files`, besides its keys.
    pub fn with_files(self, files: ProviderFiles) -> Self {
        Self { files: Some(files), ..self }
    }

    /// Executes `request` in the store of `provider`, whose home is this node. A change is on disk when this returns.
    /// Changes wait during the last phase of a move. A request that this node does not serve is returned.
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
                    match (self.run(store.clone(), request).await, again) {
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
        let bucket = request.bucket;
        match request.operation {
            Op::Open => Ok(KeyValueReply::Done),
            Op::Get(key) => {
                let get = || self.get(&store, &bucket, &key);
                Database::read_again(get).map(KeyValueReply::Value)
            }
            Op::Exists(key) => {
                let exists = || self.exists(&store, &bucket, &key);
                Database::read_again(exists).map(KeyValueReply::Exists)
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
            Op::Decrement(..)
            | Op::Swap { .. }
            | Op::SetExpiring { .. }
            | Op::Expire { .. }
            | Op::TimeToLive(_) => {
                Ok(KeyValueReply::Failed("this store does not support the operation".into()))
            }
            Op::Increment(key, delta) => {
                let bytes = key.len() as u64;
                let (guard, losses) = (Arc::clone(&self.guard), self.database.losses().clone());
                let add = move |transaction: &WriteTransaction| {
                    guard.write(&store, &bucket, [&key])?;
                    let mut table = open_to_write(transaction, &losses, &store, &bucket, [&key])?;
                    increment(&mut table, &store, &bucket, &key, delta)
                };
                let sum = self.database.write_with_room(bytes, add).await?;
                Ok(KeyValueReply::Number(sum))
            }
        }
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
        match self.database.read()?.open_table(VALUES) {
            Ok(table) => Ok(Some(table)),
            Err(TableError::TableDoesNotExist(_)) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    fn get(&self, store: &str, bucket: &str, key: &str) -> Result<Option<Vec<u8>>> {
        let Some(table) = self.values(store)? else { return Ok(None) };
        Ok(table.get((store, bucket, key))?.map(|value| value.value().to_vec()))
    }

    fn exists(&self, store: &str, bucket: &str, key: &str) -> Result<bool> {
        let Some(table) = self.values(store)? else { return Ok(false) };
        Ok(table.get((store, bucket, key))?.is_some())
    }

    /// Fails as soon as the values exceed the limit, so that memory stays bounded.
    fn get_many(&self, store: &str, bucket: &str, keys: &[String]) -> Result<KeyValueReply> {
        let Some(table) = self.values(store)? else {
            return Ok(KeyValueReply::Values(vec![None; keys.len()]));
        };
        let mut values = Vec::with_capacity(keys.len());
        let mut bytes = 0;
        for key in keys {
            let Some(value) = table.get((store, bucket, key.as_str()))? else {
                values.push(None);
                continue;
            };
            bytes += value.value().len();
            KeyValueRequest::check_values(bytes).map_err(Error::msg)?;
            values.push(Some((key.clone(), value.value().to_vec())));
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
        let (guard, losses) = (Arc::clone(&self.guard), self.database.losses().clone());
        self.database
            .write_with_room(bytes, move |transaction| {
                guard.write(&store, &bucket, pairs.iter().map(|(key, _)| key))?;
                let keys = pairs.iter().map(|(key, _)| key);
                let mut table = open_to_write(transaction, &losses, &store, &bucket, keys)?;
                spacer::insert(&mut table, &store, pairs.len())?;
                for (key, value) in &pairs {
                    table.insert((&*store, &*bucket, &**key), value.as_slice())?;
                }
                Ok(KeyValueReply::Done)
            })
            .await
    }

    async fn delete(
        &self,
        store: String,
        bucket: String,
        keys: Vec<String>,
    ) -> Result<KeyValueReply> {
        let (guard, losses) = (Arc::clone(&self.guard), self.database.losses().clone());
        let remove = move |transaction: &WriteTransaction| {
            guard.write(&store, &bucket, &keys)?;
            let mut table = open_to_write(transaction, &losses, &store, &bucket, &keys)?;
            let mut bytes = 0;
            for key in &keys {
                let removed = table.remove((&*store, &*bucket, &**key))?;
                bytes += removed.map_or(0, |value| (key.len() + value.value().len()) as u64);
            }
            Ok(bytes)
        };
        let bytes = self.database.write(remove).await?;
        self.database.deleted(bytes);
        Ok(KeyValueReply::Done)
    }
}

/// The table, for changing `keys`. Their pages are read first: damage found in the middle of a change would fail the
/// other writes of the batch too.
fn open_to_write<'t, 'k>(
    transaction: &'t WriteTransaction,
    losses: &SharedLosses,
    store: &str,
    bucket: &str,
    keys: impl IntoIterator<Item = &'k String>,
) -> Result<WritableValues<'t>> {
    losses.get().check(store)?;
    let table = transaction.open_table(VALUES)?;
    catch_damage(|| {
        for key in keys {
            table.get((store, bucket, key.as_str()))?;
        }
        Ok(())
    })?;
    Ok(table)
}

fn failed(error: &Error) -> KeyValueReply {
    KeyValueReply::Failed(format!("{error:#}"))
}

/// Counters are stored as decimal digits, so that `get` can read them and `set` can initialize them.
fn increment(
    table: &mut WritableValues<'_>,
    store: &str,
    bucket: &str,
    key: &str,
    delta: u64,
) -> Result<u64> {
    let old = match table.get((store, bucket, key))? {
        None => 0,
        Some(value) => match std::str::from_utf8(value.value()).ok().and_then(|t| t.parse().ok()) {
            Some(number) => number,
            None => bail!("the value of `{key}` is not a number, so it can't be incremented"),
        },
    };
    let Some(sum) = u64::checked_add(old, delta) else {
        bail!("`{key}` would overflow a 64-bit integer");
    };
    spacer::insert(table, store, 1)?;
    table.insert((store, bucket, key), sum.to_string().as_bytes())?;
    Ok(sum)
}

#[cfg(test)]
mod tests;
