//! Writes keys in batches of bounded size, except for those that the store has already.

use std::collections::BTreeMap;

use anyhow::{Result, bail, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use wattle_contracts::provider::{
    KeyValueOperation as Op, KeyValueReply, KeyValueRequest, StoredValue,
};
use wattle_node_api::CopyCount;
use wattle_node_local::timestamp;
use wattle_node_providers::keyvalue::KeyPage;
use wattle_node_storage::state::KeyOf;

use super::reader::values;
use super::{Entry, KEYS_AT_ONCE, KeyStore};

/// Size of one batch in bytes, unless a single value is larger. The store may be behind a slow link.
const BATCH_BYTES: usize = 512 << 10;

/// Maximum number of buckets whose present values are read at once.
const BUCKETS_AT_ONCE: usize = 8;

/// A bucket that no app is expected to use.
const UNUSED_BUCKET: &str = "wattle-copy-check";

/// The values that the keys of one bucket should have.
type Batch = BTreeMap<String, Option<StoredValue>>;

/// Writes keys of one store. The last ones wait for [`Self::flush`].
pub(crate) struct KeyWriter<'a> {
    store: &'a dyn KeyStore,
    count: CopyCount,
    buckets: Buckets,
    /// The entries that wait, by bucket, with their number and their size.
    waiting: BTreeMap<String, Batch>,
    waiting_keys: usize,
    waiting_bytes: usize,
}

/// Whether the store is known to keep buckets apart. On Redis, a prefix without `{bucket}` merges them.
enum Buckets {
    NoneWritten,
    /// All keys so far are in the bucket of this one.
    OneWritten(KeyOf),
    Separate,
}

impl<'a> KeyWriter<'a> {
    pub(crate) fn new(store: &'a dyn KeyStore) -> Self {
        Self {
            store,
            count: CopyCount::default(),
            buckets: Buckets::NoneWritten,
            waiting: BTreeMap::new(),
            waiting_keys: 0,
            waiting_bytes: 0,
        }
    }

    /// The keys that it was given, without those that had expired, and the changes that it has made.
    pub(crate) fn count(&self) -> CopyCount {
        self.count
    }

    /// Fails unless the store answers requests.
    pub(crate) async fn reach(&self) -> Result<()> {
        self.store.ask(UNUSED_BUCKET, Op::Exists(String::new())).await.map(drop)
    }

    /// Sets or deletes a key. Returns whether a batch was written.
    pub(crate) async fn write(&mut self, ((bucket, key), value): Entry) -> Result<bool> {
        let value = value.filter(|value| value.is_live(timestamp::now().0));
        let bytes = bucket.len() + key.len() + value.as_ref().map_or(0, |it| it.value.len());
        if value.is_some() {
            self.check_buckets(&bucket, &key).await?;
            self.count.read.entries += 1;
            self.count.read.bytes += bytes as u64;
        }

        let is_full = self.waiting_keys == KeyValueRequest::MAX_KEYS
            || self.waiting_bytes + bytes > BATCH_BYTES;
        if is_full {
            self.flush().await?;
        }
        self.waiting_keys += 1;
        self.waiting_bytes += bytes;
        self.waiting.entry(bucket).or_default().insert(key, value);
        Ok(is_full)
    }

    /// Writes the entries that wait.
    pub(crate) async fn flush(&mut self) -> Result<()> {
        self.waiting_keys = 0;
        self.waiting_bytes = 0;
        let waiting = std::mem::take(&mut self.waiting).into_iter();
        let compared: Vec<_> =
            waiting.map(|(bucket, batch)| changes(self.store, bucket, batch)).collect();
        let operations: Vec<_> =
            stream::iter(compared).buffer_unordered(BUCKETS_AT_ONCE).concat().await;
        self.execute(operations).await
    }

    /// Deletes all keys.
    pub(crate) async fn clear(&mut self) -> Result<()> {
        let mut cursor = None;
        loop {
            let KeyPage { keys, next } = self.store.keys(cursor).await?;
            self.delete(keys).await?;
            cursor = next;
            if cursor.is_none() {
                return Ok(());
            }
        }
    }

    /// Counts the keys on one page that `source` lacks, or `deletes` them. Returns the next cursor and the number of keys
    /// checked.
    pub(crate) async fn compare_page(
        &mut self,
        source: &dyn KeyStore,
        from: Option<String>,
        deletes: bool,
    ) -> Result<(Option<String>, usize)> {
        let KeyPage { keys, next } = self.store.keys(from).await?;
        let checked = keys.len();
        let asked: Vec<_> = keys.into_iter().map(|key| unless_in(source, key)).collect();
        let found: Vec<_> =
            stream::iter(asked).buffer_unordered(KEYS_AT_ONCE).try_collect().await?;

        let surplus: Vec<KeyOf> = found.into_iter().flatten().collect();
        if deletes {
            self.delete(surplus).await?;
        } else {
            self.count.kept += surplus.len() as u64;
        }
        Ok((next, checked))
    }

    async fn delete(&mut self, mut keys: Vec<KeyOf>) -> Result<()> {
        keys.sort_unstable();
        keys.dedup();
        let mut operations = Vec::new();
        for bucket in keys.chunk_by(|one, next| one.0 == next.0) {
            for part in bucket.chunks(KeyValueRequest::MAX_KEYS) {
                let operation = Op::DeleteMany(part.iter().map(|(_, key)| key.clone()).collect());
                operations.extend(part.first().map(|(name, _)| (name.clone(), operation)));
            }
        }
        self.execute(operations).await
    }

    /// Each key is in only one of the `operations`, so their order does not matter.
    async fn execute(&mut self, operations: Vec<(String, Op)>) -> Result<()> {
        let store = self.store;
        let mut asked = Vec::new();
        for (bucket, operation) in operations {
            match &operation {
                Op::DeleteMany(keys) => self.count.deleted += keys.len() as u64,
                Op::SetMany(pairs) => self.count.written += pairs.len() as u64,
                _ => self.count.written += 1,
            }
            asked.push(async move { store.ask(&bucket, operation).await.map(drop) });
        }
        stream::iter(asked).buffer_unordered(KEYS_AT_ONCE).try_collect().await
    }

    /// Before `key` is written: fails if its bucket is the second one, and would overwrite the keys of the first.
    async fn check_buckets(&mut self, bucket: &str, key: &str) -> Result<()> {
        match &self.buckets {
            Buckets::NoneWritten => self.buckets = Buckets::OneWritten((bucket.into(), key.into())),
            Buckets::OneWritten(written) if written.0 != bucket => {
                let (first, key) = written.clone();
                self.flush().await?;
                // A provider may refuse a bucket that it does not know.
                let elsewhere = self.store.ask(UNUSED_BUCKET, Op::Exists(key)).await;
                ensure!(
                    !matches!(elsewhere, Ok(KeyValueReply::Exists(true))),
                    "the destination does not keep buckets apart, so `{first}` and `{bucket}` would overwrite each other; \
                     on Redis, add {{bucket}}/ to its setting `prefix`"
                );
                self.buckets = Buckets::Separate;
            }
            Buckets::OneWritten(_) | Buckets::Separate => {}
        }
        Ok(())
    }
}

/// The operations that give the keys of `bucket` the values in `batch`.
async fn changes(store: &dyn KeyStore, bucket: String, batch: Batch) -> Vec<(String, Op)> {
    let keys: Vec<String> = batch.keys().cloned().collect();
    // A failure may only mean that the present values exceed one response. Then everything is written.
    let mut present = values(store, &bucket, &keys).await.unwrap_or_default().into_iter();

    let mut operations = Vec::new();
    let mut pairs = Vec::new();
    let mut surplus = Vec::new();
    for (key, wanted) in batch {
        let is_present = present.next().as_ref() == Some(&wanted);
        match wanted {
            Some(StoredValue { value, expires_at_millis: Some(expiry) }) => {
                let ttl_millis = expiry
                    .saturating_sub(timestamp::now().0)
                    .clamp(1, KeyValueRequest::MAX_TTL_MILLIS);
                operations.push(Op::SetExpiring { key, value, ttl_millis });
            }
            _ if is_present => {}
            Some(stored) => pairs.push((key, stored.value)),
            None => surplus.push(key),
        }
    }

    operations.extend((!pairs.is_empty()).then_some(Op::SetMany(pairs)));
    operations.extend((!surplus.is_empty()).then_some(Op::DeleteMany(surplus)));
    operations.into_iter().map(|operation| (bucket.clone(), operation)).collect()
}

async fn unless_in(store: &dyn KeyStore, (bucket, key): KeyOf) -> Result<Option<KeyOf>> {
    let reply = store.ask(&bucket, Op::Exists(key.clone())).await?;
    match reply {
        KeyValueReply::Exists(exists) => Ok((!exists).then_some((bucket, key))),
        other => bail!("unexpected response from a store: {other:?}"),
    }
}
