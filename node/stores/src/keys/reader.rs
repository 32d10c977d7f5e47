//! Reads an embedded store from a snapshot, and any other in batches.

use std::collections::{BTreeSet, VecDeque};

use anyhow::{Context as _, Result, bail, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::task::spawn_blocking;
use wattle_contracts::provider::{
    KeyValueOperation as Op, KeyValueReply, KeyValueRequest, StoredValue,
};
use wattle_node_local::timestamp;
use wattle_node_storage::state::{KeyOf, KeySnapshot};

use super::{Entry, KEYS_AT_ONCE, KeyStore};
use crate::data_access::is_journal_entry;

/// The size of the values that are taken from a snapshot at once, in bytes.
const SNAPSHOT_BYTES: usize = 1 << 20;

/// Divisor of the batch size when the values of a batch exceed one response.
const SMALLER_BY: usize = 8;

/// Reads keys of one store.
pub(crate) struct KeyReader<'a> {
    store: &'a dyn KeyStore,
    /// The source of the keys after `listed`; `None` at its end.
    source: Option<Source>,
    /// The keys whose values are not read yet. A store may list a key twice.
    listed: BTreeSet<KeyOf>,
    ready: VecDeque<Entry>,
    batch_size: usize,
}

enum Source {
    Snapshot(Box<KeySnapshot>),
    /// The cursor of the next page.
    Listing(Option<String>),
}

impl<'a> KeyReader<'a> {
    /// A reader of all keys.
    pub(crate) async fn all(store: &'a dyn KeyStore) -> Result<Self> {
        let snapshot = store.snapshot().await?.map(Box::new);
        let source = snapshot.map_or(Source::Listing(None), Source::Snapshot);
        Ok(Self { source: Some(source), ..Self::of(store, Vec::new()) })
    }

    /// A reader of these `keys`.
    pub(crate) fn of(store: &'a dyn KeyStore, keys: Vec<KeyOf>) -> Self {
        Self {
            store,
            source: None,
            listed: keys.into_iter().collect(),
            ready: VecDeque::new(),
            batch_size: KeyValueRequest::MAX_KEYS,
        }
    }

    /// The next key that exists; `None` after the last.
    pub(crate) async fn next_value(&mut self) -> Result<Option<(KeyOf, StoredValue)>> {
        while let Some((key, value)) = self.next().await? {
            if let Some(value) = value {
                return Ok(Some((key, value)));
            }
        }
        Ok(None)
    }

    /// The next key, which may be gone since it was listed; `None` after the last.
    pub(crate) async fn next(&mut self) -> Result<Option<Entry>> {
        while let Some(((bucket, key), value)) = self.next_stored().await? {
            if !is_journal_entry(&bucket, &key)? {
                return Ok(Some(((bucket, key), value)));
            }
        }
        Ok(None)
    }

    async fn next_stored(&mut self) -> Result<Option<Entry>> {
        while self.ready.is_empty() {
            if let Some((bucket, _)) = self.listed.first().cloned() {
                self.read_batch(bucket).await?;
                continue;
            }
            match self.source.take() {
                Some(Source::Snapshot(snapshot)) => self.read_snapshot(snapshot).await?,
                Some(Source::Listing(cursor)) => {
                    let page = self.store.keys(cursor).await?;
                    self.listed.extend(page.keys);
                    self.source = page.next.map(|next| Source::Listing(Some(next)));
                    self.batch_size = KeyValueRequest::MAX_KEYS;
                }
                None => break,
            }
        }

        Ok(self.ready.pop_front())
    }

    async fn read_snapshot(&mut self, mut snapshot: Box<KeySnapshot>) -> Result<()> {
        let read = move || {
            let mut entries = VecDeque::new();
            let mut bytes = 0;
            while bytes < SNAPSHOT_BYTES && entries.len() < KeyValueRequest::MAX_KEYS {
                let Some((key, stored)) = snapshot.next_key()? else { return Ok((entries, None)) };
                bytes += stored.value.len();
                entries.push_back((key, Some(stored)));
            }
            anyhow::Ok((entries, Some(Source::Snapshot(snapshot))))
        };
        (self.ready, self.source) = spawn_blocking(read).await??;
        Ok(())
    }

    /// Reads the first listed keys, which are in `bucket`, or else makes the next batch smaller.
    async fn read_batch(&mut self, bucket: String) -> Result<()> {
        let batch =
            self.listed.iter().take_while(|(other, _)| *other == bucket).take(self.batch_size);
        let keys: Vec<String> = batch.map(|(_, key)| key.clone()).collect();

        match values(self.store, &bucket, &keys).await {
            Ok(values) => {
                for value in values {
                    self.ready.extend(self.listed.pop_first().map(|key| (key, value)));
                }
            }
            // Their values may be too large for one response.
            Err(_) if keys.len() > 1 => self.batch_size = (keys.len() / SMALLER_BY).max(1),
            Err(error) => {
                return Err(error)
                    .context(format!("key {keys:?} of bucket `{bucket}` can't be read"));
            }
        }
        Ok(())
    }
}

/// The value of each of these `keys`.
pub(super) async fn values(
    store: &dyn KeyStore,
    bucket: &str,
    keys: &[String],
) -> Result<Vec<Option<StoredValue>>> {
    let found = match store.ask(bucket, Op::GetMany(keys.to_vec())).await? {
        KeyValueReply::Values(found) => found,
        other => bail!("unexpected response from a store: {other:?}"),
    };
    ensure!(found.len() == keys.len(), "the store's response does not fit the request");

    let asked: Vec<_> = found.into_iter().map(|one| with_expiry(store, bucket, one)).collect();
    stream::iter(asked).buffered(KEYS_AT_ONCE).try_collect().await
}

/// `None` also if the key has expired, or was deleted, since it was `found`.
async fn with_expiry(
    store: &dyn KeyStore,
    bucket: &str,
    found: Option<(String, Vec<u8>)>,
) -> Result<Option<StoredValue>> {
    let Some((key, value)) = found else { return Ok(None) };
    let ask = || store.ask(bucket, Op::TimeToLive(key.clone()));
    // A store that tells whether the key exists, and fails this before and after, has no expiry that this node may use.
    let reply = match ask().await {
        Ok(reply) => reply,
        Err(error) if store.must_tell_expiry() => return Err(error),
        Err(_) => {
            let exists = store.ask(bucket, Op::Exists(key.clone())).await?;
            ask().await.unwrap_or(exists)
        }
    };

    let lifetime = match reply {
        KeyValueReply::TimeToLive(lifetime) => lifetime,
        KeyValueReply::Exists(exists) => exists.then_some(None),
        other => bail!("unexpected response from a store: {other:?}"),
    };
    let expiry = |ttl: u64| timestamp::now().0.saturating_add(ttl);
    Ok(lifetime.map(|ttl| StoredValue { value, expires_at_millis: ttl.map(expiry) }))
}
