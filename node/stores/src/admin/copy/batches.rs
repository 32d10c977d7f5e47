//! Writes the differences between two stores to the second, in batches of bounded size.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, bail, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use wattle_contracts::provider::{KeyValueOperation as Op, KeyValueReply, KeyValueRequest};
use wattle_node_api::CopyCount;
use wattle_node_providers::keyvalue::KeyPage;
use wattle_node_storage::state::KeyOf;

use super::ends::StoreEnd;

/// Maximum number of concurrent requests for single keys.
const LOOKED_UP_AT_ONCE: usize = 64;

/// Size of one write in bytes, unless a single value is larger. The other node may be behind a slow link.
const PART_BYTES: usize = 512 << 10;

/// Divisor of the batch size when the values of a batch exceed one response.
const SMALLER_BY: usize = 8;

/// A bucket that no app is expected to use.
const UNUSED_BUCKET: &str = "wattle-copy-check";

/// Two stores, and what was copied from the first to the second.
pub(super) struct Batches {
    from: Box<dyn StoreEnd>,
    to: Box<dyn StoreEnd>,
    count: CopyCount,
    buckets: Buckets,
}

/// Whether the second store is known to keep buckets apart. On Redis, a prefix without `{bucket}` merges them.
enum Buckets {
    NoneCopied,
    /// All keys so far are in the bucket of this one.
    OneCopied(KeyOf),
    Separate,
}

/// A value with its key, if there is one.
type Found = Option<(String, Vec<u8>)>;

impl Batches {
    pub(super) fn new(from: Box<dyn StoreEnd>, to: Box<dyn StoreEnd>) -> Self {
        Self { from, to, count: CopyCount::default(), buckets: Buckets::NoneCopied }
    }

    pub(super) fn count(&self) -> CopyCount {
        self.count
    }

    /// Checks one page of the destination's keys, and deletes those that the source lacks if `deletes` is set. Returns
    /// the next cursor and the number of keys checked.
    pub(super) async fn compare_page(
        &mut self,
        from: Option<String>,
        deletes: bool,
    ) -> Result<(Option<String>, usize)> {
        let KeyPage { keys, next } = self.to.keys(from).await?;
        let looked_at = keys.len();
        let asked: Vec<_> = keys.into_iter().map(|key| self.only_in_second(key)).collect();
        let asked = stream::iter(asked).buffer_unordered(LOOKED_UP_AT_ONCE);
        let found: Vec<Option<KeyOf>> = asked.try_collect().await?;
        let only: Vec<KeyOf> = found.into_iter().flatten().collect();
        if deletes {
            self.delete(only).await?;
        } else {
            self.count.kept += only.len() as u64;
        }
        Ok((next, looked_at))
    }

    /// Fails unless the second store answers requests.
    pub(super) async fn reach_second(&self) -> Result<()> {
        self.to.ask(UNUSED_BUCKET, Op::Exists(String::new())).await.map(drop)
    }

    /// Before `key` is written: fails if its bucket is the second one, and would overwrite the keys of the first.
    async fn check_buckets(&mut self, bucket: &str, key: &str) -> Result<()> {
        match &self.buckets {
            Buckets::NoneCopied => self.buckets = Buckets::OneCopied((bucket.into(), key.into())),
            Buckets::OneCopied((first, key)) if first != bucket => {
                // A provider may refuse a bucket that it does not know.
                let elsewhere = self.to.ask(UNUSED_BUCKET, Op::Exists(key.clone())).await;
                ensure!(
                    !matches!(elsewhere, Ok(KeyValueReply::Exists(true))),
                    "the destination does not keep buckets apart, so `{first}` and `{bucket}` would overwrite each other; \
                     on Redis, add {{bucket}}/ to its setting `prefix`"
                );
                self.buckets = Buckets::Separate;
            }
            Buckets::OneCopied(_) | Buckets::Separate => {}
        }
        Ok(())
    }

    async fn only_in_second(&self, (bucket, key): KeyOf) -> Result<Option<KeyOf>> {
        match self.from.ask(&bucket, Op::Exists(key.clone())).await? {
            KeyValueReply::Exists(is_there) => Ok((!is_there).then_some((bucket, key))),
            other => bail!("unexpected response from a store: {other:?}"),
        }
    }

    /// Copies one page of keys, and returns the next cursor.
    pub(super) async fn copy_page(&mut self, from: Option<String>) -> Result<Option<String>> {
        let KeyPage { keys, next } = self.from.keys(from).await?;
        self.copy(keys, false).await?;
        Ok(next)
    }

    /// Copies these keys from the source to the destination. A key that the source lacks is only deleted if `deletes`
    /// is set.
    pub(super) async fn copy(&mut self, keys: Vec<KeyOf>, deletes: bool) -> Result<()> {
        for (bucket, mut keys) in by_bucket(keys) {
            let mut most = KeyValueRequest::MAX_KEYS;
            while !keys.is_empty() {
                let part = keys.split_off(keys.len().saturating_sub(most));
                match self.from.ask(&bucket, Op::GetMany(part.clone())).await {
                    Ok(KeyValueReply::Values(values)) => {
                        self.write(&bucket, part, values, deletes).await?;
                    }
                    Ok(other) => bail!("unexpected response from a store: {other:?}"),
                    // Their values may be too large for one response.
                    Err(_) if part.len() > 1 => {
                        most = (part.len() / SMALLER_BY).max(1);
                        keys.extend(part);
                    }
                    Err(error) => {
                        let which = || format!("key {part:?} of bucket `{bucket}` can't be read");
                        return Err(error).with_context(which);
                    }
                }
            }
        }
        Ok(())
    }

    async fn write(
        &mut self,
        bucket: &str,
        keys: Vec<String>,
        mut values: Vec<Found>,
        deletes: bool,
    ) -> Result<()> {
        if let Some((key, _)) = values.iter().flatten().next() {
            self.check_buckets(bucket, key).await?;
        }
        for (key, value) in values.iter().flatten() {
            self.count.read.entries += 1;
            self.count.read.bytes += (bucket.len() + key.len() + value.len()) as u64;
        }
        let mut expiring = BTreeMap::new();
        let lifetimes = lifetimes(&*self.from, bucket, &values).await?;
        for (found, lifetime) in values.iter_mut().zip(lifetimes) {
            match lifetime {
                // It has expired, or was deleted, since it was read.
                None => *found = None,
                Some(ttl_millis) => {
                    expiring.extend(found.as_ref().map(|(key, _)| key.clone()).zip(ttl_millis));
                }
            }
        }
        let present = self.present(bucket, &keys, !expiring.is_empty()).await;
        let (changed, gone) = difference(keys, values, present.as_deref());
        let (timed, changed): (Vec<_>, Vec<_>) =
            changed.into_iter().partition(|(key, _)| expiring.contains_key(key));
        self.count.written += timed.len() as u64;
        let timed = timed.into_iter().filter_map(|(key, value)| {
            let ttl_millis = (*expiring.get(&key)?).clamp(1, KeyValueRequest::MAX_TTL_MILLIS);
            Some(self.to.ask(bucket, Op::SetExpiring { key, value, ttl_millis }))
        });
        let timed: Vec<_> = timed.collect();
        let written = stream::iter(timed).buffer_unordered(LOOKED_UP_AT_ONCE);
        let written: Result<Vec<KeyValueReply>> = written.try_collect().await;
        written.context("keys that expire can't be written to the destination, whose node needs Wattle 0.3 for them")?;
        for pairs in parts(changed) {
            let count = pairs.len() as u64;
            self.to.ask(bucket, Op::SetMany(pairs)).await?;
            self.count.written += count;
        }
        if deletes {
            self.delete(gone.into_iter().map(|key| (bucket.to_owned(), key)).collect()).await
        } else {
            Ok(())
        }
    }

    /// The destination's values, if the keys that have the source's values there need no write. That is not so if either
    /// store has an expiry for one of them.
    async fn present(&self, bucket: &str, keys: &[String], expires: bool) -> Option<Vec<Found>> {
        if expires {
            return None;
        }
        // A failure may only mean that the existing values exceed one response. Then write everything.
        let reply = self.to.ask(bucket, Op::GetMany(keys.to_vec())).await;
        let Ok(KeyValueReply::Values(present)) = reply else { return None };
        let lifetimes = lifetimes(&*self.to, bucket, &present).await.ok()?;
        let is_permanent = |(found, lifetime): (&Found, Option<Option<u64>>)| {
            found.is_none() || lifetime == Some(None)
        };
        present.iter().zip(lifetimes).all(is_permanent).then_some(present)
    }

    async fn delete(&mut self, keys: Vec<KeyOf>) -> Result<()> {
        for (bucket, mut keys) in by_bucket(keys) {
            while !keys.is_empty() {
                let rest = keys.len().saturating_sub(KeyValueRequest::MAX_KEYS);
                let part = keys.split_off(rest);
                let count = part.len() as u64;
                self.to.ask(&bucket, Op::DeleteMany(part)).await?;
                self.count.deleted += count;
            }
        }
        Ok(())
    }
}

/// The time to live of each key that was found, as in [`KeyValueReply::TimeToLive`].
async fn lifetimes(
    store: &dyn StoreEnd,
    bucket: &str,
    values: &[Found],
) -> Result<Vec<Option<Option<u64>>>> {
    let asked: Vec<_> = values.iter().map(|found| lifetime(store, bucket, found)).collect();
    stream::iter(asked).buffered(LOOKED_UP_AT_ONCE).try_collect().await
}

async fn lifetime(
    store: &dyn StoreEnd,
    bucket: &str,
    found: &Found,
) -> Result<Option<Option<u64>>> {
    let Some((key, _)) = found else { return Ok(None) };
    let ask = || store.ask(bucket, Op::TimeToLive(key.clone()));
    // A store that tells whether the key exists, and fails this before and after, has no expiry that this node may use.
    let reply = match ask().await {
        Ok(reply) => reply,
        Err(_) => {
            let exists = store.ask(bucket, Op::Exists(key.clone())).await?;
            ask().await.unwrap_or(exists)
        }
    };
    match reply {
        KeyValueReply::TimeToLive(lifetime) => Ok(lifetime),
        KeyValueReply::Exists(exists) => Ok(exists.then_some(None)),
        other => bail!("unexpected response from a store: {other:?}"),
    }
}

/// Groups keys by bucket. A listing may contain duplicates.
pub(super) fn by_bucket(keys: Vec<KeyOf>) -> impl Iterator<Item = (String, Vec<String>)> {
    let mut buckets = BTreeMap::<String, BTreeSet<String>>::new();
    for (bucket, key) in keys {
        buckets.entry(bucket).or_default().insert(key);
    }
    buckets.into_iter().map(|(bucket, keys)| (bucket, keys.into_iter().collect()))
}

/// Compares the source's `values` for `keys` with those `present` in the destination. Returns the pairs to write and
/// the surplus keys.
fn difference(
    keys: Vec<String>,
    values: Vec<Found>,
    present: Option<&[Found]>,
) -> (Vec<(String, Vec<u8>)>, Vec<String>) {
    let (mut changed, mut gone) = (Vec::new(), Vec::new());
    for (place, (key, value)) in keys.into_iter().zip(values).enumerate() {
        let there = present.map(|present| present.get(place).and_then(Option::as_ref));
        match (value, there) {
            (Some(pair), Some(Some(there))) if pair == *there => {}
            (Some(pair), _) => changed.push(pair),
            (None, Some(None)) => {}
            (None, _) => gone.push(key),
        }
    }
    (changed, gone)
}

/// Values in parts of about [`PART_BYTES`].
fn parts(pairs: Vec<(String, Vec<u8>)>) -> Vec<Vec<(String, Vec<u8>)>> {
    let (mut parts, mut part, mut bytes) = (Vec::new(), Vec::new(), 0);
    for pair in pairs {
        bytes += pair.0.len() + pair.1.len();
        part.push(pair);
        if bytes >= PART_BYTES {
            parts.push(std::mem::take(&mut part));
            bytes = 0;
        }
    }
    parts.extend(Some(part).filter(|part| !part.is_empty()));
    parts
}

#[cfg(test)]
mod tests;
