//! Reads a store into a backup: an embedded one from a snapshot, and an external one key by key.

use std::fs::{self, File};

use anyhow::{Result, bail};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use wattle_contracts::provider::{KeyValueOperation as Op, KeyValueReply};
use wattle_node_local::timestamp;
use wattle_node_providers::blobstore::{ObjectSnapshot, SnapshotEntry};
use wattle_node_providers::sql::DatabasesSnapshot;
use wattle_node_storage::state::KeySnapshot;

use super::format::{Data, Record, Section, Writer};
use super::{Access, CONCURRENCY, Contents, ServedStore, Uploads};

/// Writes the records of `store`, and returns its number of keys, databases or objects.
pub(super) async fn dump(store: &ServedStore, uploads: &Uploads, out: Writer) -> Result<u64> {
    match store.open().await? {
        Contents::Keys => match key_snapshot(store).await? {
            Some(snapshot) => spawn_blocking(move || keys(snapshot, out)).await?,
            None => external_keys(store, out).await,
        },
        Contents::Databases(all) => databases(all.snapshot().await?, uploads, out).await,
        Contents::Containers(all) => {
            let snapshot = all.snapshot().await?;
            spawn_blocking(move || objects(snapshot, out)).await?
        }
    }
}

/// `None` for an external store.
async fn key_snapshot(store: &ServedStore) -> Result<Option<KeySnapshot>> {
    if matches!(store.access, Access::Provider(_)) {
        return Ok(store.providers.key_snapshot(&store.id).await?);
    }
    Ok(Some(store.place().tables.snapshot(&store.id.to_string()).await?))
}

/// Blocks.
fn keys(mut snapshot: KeySnapshot, mut out: Writer) -> Result<u64> {
    let runtime = Handle::current();
    let mut count = 0;
    while let Some(((bucket, key), stored)) = snapshot.next_key()? {
        let record = Record::Key { bucket, key, expires_at: stored.expires_at_millis };
        runtime.block_on(out.record(record, stored.value.len() as u64, data_of(stored.value)))?;
        count += 1;
    }
    runtime.block_on(out.flush())?;
    Ok(count)
}

async fn databases(snapshot: DatabasesSnapshot, uploads: &Uploads, mut out: Writer) -> Result<u64> {
    // All are copied before the first is sent, since their logs grow for as long as the snapshot is open.
    let scratch = uploads.scratch()?;
    let folder = scratch.path().to_owned();
    let files = spawn_blocking(move || snapshot.write_to(&folder)).await??;

    let count = files.len() as u64;
    for (name, file) in files {
        let copy = Section::of(File::open(&file)?)?;
        fs::remove_file(file)?;
        out.record(Record::Database(name), copy.size(), copy.data()).await?;
    }
    out.flush().await?;
    Ok(count)
}

/// Blocks.
fn objects(snapshot: Box<dyn ObjectSnapshot>, mut out: Writer) -> Result<u64> {
    let runtime = Handle::current();
    let mut count = 0;
    snapshot.walk(&mut |entry| match entry {
        SnapshotEntry::Container(name) => {
            runtime.block_on(out.record(Record::Container(name.into()), 0, stream::empty().boxed()))
        }
        SnapshotEntry::Object { container, name, size, data } => {
            count += 1;
            let record = Record::Object { container: container.into(), name };
            runtime.block_on(out.record(record, size, data))
        }
    })?;
    runtime.block_on(out.flush())?;
    Ok(count)
}

async fn external_keys(store: &ServedStore, mut out: Writer) -> Result<u64> {
    let (mut count, mut cursor) = (0, None);
    loop {
        let page = store.keys(cursor).await?;
        let reads: Vec<_> =
            page.keys.into_iter().map(|(bucket, key)| read_key(store, bucket, key)).collect();
        let mut reads = stream::iter(reads).buffered(CONCURRENCY);
        while let Some(found) = reads.try_next().await? {
            if let Some((record, value)) = found {
                out.record(record, value.len() as u64, data_of(value)).await?;
                count += 1;
            }
        }
        cursor = page.next;
        if cursor.is_none() {
            out.flush().await?;
            return Ok(count);
        }
    }
}

/// `None` if the key is gone since it was listed.
async fn read_key(
    store: &ServedStore,
    bucket: String,
    key: String,
) -> Result<Option<(Record, Vec<u8>)>> {
    let (value, ttl) =
        (store.ask(&bucket, Op::Get(key.clone())), store.ask(&bucket, Op::TimeToLive(key.clone())));
    let replies = futures::future::try_join(value, ttl).await?;
    match replies {
        (KeyValueReply::Value(Some(value)), KeyValueReply::TimeToLive(Some(ttl))) => {
            let expires_at = ttl.map(|ttl| timestamp::now().0.saturating_add(ttl));
            Ok(Some((Record::Key { bucket, key, expires_at }, value)))
        }
        (KeyValueReply::Value(_), KeyValueReply::TimeToLive(_)) => Ok(None),
        _ => bail!("the store's response does not fit the request"),
    }
}

fn data_of(value: Vec<u8>) -> Data {
    stream::iter([Ok(value.into())]).boxed()
}
