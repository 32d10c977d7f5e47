//! Reads a store into a backup.

use std::fs::File;

use anyhow::{Context as _, Result, bail};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use wattle_contracts::provider::{KeyValueOperation as Op, KeyValueReply};
use wattle_node_local::timestamp;
use wattle_node_providers::blobstore::Containers;
use wattle_node_providers::error::BackendError;
use wattle_node_providers::sql::Databases;

use super::format::{Record, Section, Writer};
use super::{CONCURRENCY, Contents, ServedStore, Uploads, names_of};

/// Writes the records of `store`, and returns its number of keys, databases or objects. Expiry times are rounded up to a
/// multiple of `precision`, in milliseconds.
pub(super) async fn dump(
    store: &ServedStore,
    uploads: &Uploads,
    mut out: Writer,
    precision: u64,
) -> Result<u64> {
    let count = match store.open().await? {
        Contents::Keys => keys(store, &mut out, precision).await?,
        Contents::Databases(all) => databases(store, &*all, uploads, &mut out).await?,
        Contents::Containers(all) => objects(&*all, &mut out).await?,
    };
    out.flush().await?;
    Ok(count)
}

async fn keys(store: &ServedStore, out: &mut Writer, precision: u64) -> Result<u64> {
    let (mut count, mut cursor) = (0, None);
    loop {
        let page = store.keys(cursor).await?;
        let reads: Vec<_> = page
            .keys
            .into_iter()
            .map(|(bucket, key)| read_key(store, bucket, key, precision))
            .collect();
        let mut reads = stream::iter(reads).buffered(CONCURRENCY);
        while let Some(found) = reads.try_next().await? {
            if let Some((record, value)) = found {
                out.record(record, value.len() as u64, stream::iter([Ok(value.into())]).boxed())
                    .await?;
                count += 1;
            }
        }
        cursor = page.next;
        if cursor.is_none() {
            return Ok(count);
        }
    }
}

/// `None` if the key is gone since it was listed.
async fn read_key(
    store: &ServedStore,
    bucket: String,
    key: String,
    precision: u64,
) -> Result<Option<(Record, Vec<u8>)>> {
    let (value, ttl) =
        (store.ask(&bucket, Op::Get(key.clone())), store.ask(&bucket, Op::TimeToLive(key.clone())));
    let replies = futures::future::try_join(value, ttl).await?;
    match replies {
        (KeyValueReply::Value(Some(value)), KeyValueReply::TimeToLive(Some(ttl))) => {
            let expires_at =
                ttl.map(|ttl| timestamp::now().0.saturating_add(ttl).next_multiple_of(precision));
            Ok(Some((Record::Key { bucket, key, expires_at }, value)))
        }
        (KeyValueReply::Value(_), KeyValueReply::TimeToLive(_)) => Ok(None),
        _ => bail!("the store's response does not fit the request"),
    }
}

async fn databases(
    store: &ServedStore,
    all: &dyn Databases,
    uploads: &Uploads,
    out: &mut Writer,
) -> Result<u64> {
    let mut count = 0;
    for name in names_of(all)? {
        let folder = uploads.scratch()?;
        let path = folder.path().join("database");
        store
            .export(all, &name, path.clone())
            .await
            .with_context(|| format!("can't copy the database `{name}`"))?;
        let copy = Section::of(File::open(path)?)?;
        out.record(Record::Database(name), copy.size(), copy.data()).await?;
        count += 1;
    }
    Ok(count)
}

/// Omits containers and objects that are deleted meanwhile.
async fn objects(all: &dyn Containers, out: &mut Writer) -> Result<u64> {
    let mut count = 0;
    for container in all.names().await? {
        out.record(Record::Container(container.clone()), 0, stream::empty().boxed()).await?;
        let mut cursor = None;
        while let Some((names, next)) = unless_deleted(all.list(&container, cursor).await)? {
            for name in names {
                let found = unless_deleted(all.read(&container, &name, (0, u64::MAX)).await)?;
                if let Some((size, data)) = found {
                    out.record(Record::Object { container: container.clone(), name }, size, data)
                        .await?;
                    count += 1;
                }
            }
            cursor = next;
            if cursor.is_none() {
                break;
            }
        }
    }
    Ok(count)
}

fn unless_deleted<T>(outcome: Result<T, BackendError>) -> Result<Option<T>, BackendError> {
    match outcome {
        Err(BackendError::NotFound(_)) => Ok(None),
        outcome => outcome.map(Some),
    }
}
