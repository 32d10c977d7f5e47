//! Imports a backup into this node's replica of an `each-side` store, in one transaction of the node's database.
//!
//! Other replicas get only committed writes, so they merge either all of the import or none of it.

use std::io::Read as _;
use std::sync::Arc;

use anyhow::{Result, bail};
use futures::future::join_all;
use futures::{FutureExt as _, StreamExt as _};
use tokio::task::spawn_blocking;
use wattle_contracts::provider::{KeyValueRequest, StoredValue};
use wattle_node_local::timestamp;
use wattle_node_providers::each_side::{ImportSize, ImportedEntry, ObjectImport};
use wattle_node_storage::state::UncertainCommit;

use super::{in_doubt, not_imported};
use crate::data_access::DataAccess;
use crate::data_access::store_backup::format::{Record, Section};
use crate::data_access::store_backup::{CONCURRENCY, ServedStore, load};
use crate::each_side::LocalReplica;

/// Imports the checked `records`, and returns the number of keys or objects.
pub(super) async fn import(
    node: &DataAccess,
    store: &ServedStore,
    replica: &LocalReplica,
    records: Section,
    replace: bool,
) -> Result<u64> {
    let writer = replica.store.writer();
    let objects = replica.blobs.as_deref().map(ObjectImport::new);
    let mut entries = Entries { records: records.clone(), objects: objects.clone(), count: 0 };
    let unchecked = entries.clone();
    let size = spawn_blocking(move || unchecked.size()).await??;
    // The checks within the transaction don't see the pages that only its commit writes.
    node.uploads.check_room(size.disk_bytes()).map_err(|error| not_imported(&error))?;

    let names = Arc::clone(&replica.store);
    let commit = move |earlier: Vec<String>| async move {
        tracing::info!("an import is replacing the data of {}", store.id);
        let write = move || {
            names.import(writer, &earlier, &mut || entries.read())?;
            anyhow::Ok(entries.count)
        };
        match spawn_blocking(write).await? {
            // The restore point and the bytes must stay.
            Err(error) if error.is::<UncertainCommit>() => Ok(Err(in_doubt(&error))),
            Err(error) => Err(not_imported(&error)),
            Ok(count) => Ok(Ok(count)),
        }
    };

    let mut kept = 0;
    let work = async {
        if let Some(objects) = &objects {
            keep_bytes(objects, records, &mut kept).await.map_err(|error| not_imported(&error))?;
        }

        // The restore point must have all writes that the import discards.
        let _merging = replica.merging.write().await;
        let _pause = store.pause().await?;
        if replace {
            let earlier = replica.store.names_to_replace().await?;
            return node.undoably(&store.id, None, commit(earlier).boxed()).await;
        }
        load::ensure_empty(store, &store.open().await?).await?;
        commit(Vec::new()).await
    };
    let outcome = work.await;

    if let Some(objects) = objects.filter(|_| outcome.is_err())
        && let Err(error) = objects.discard(kept).await
    {
        tracing::warn!(store = %store.id, %error, "the bytes of a failed import stay until the next start");
    }
    outcome?
}

/// Stores the bytes of all objects. `count` is the number of those that it has begun, also after an error.
async fn keep_bytes(objects: &ObjectImport, records: Section, count: &mut u64) -> Result<()> {
    let mut batches = records.records().chunks(CONCURRENCY);
    while let Some(batch) = batches.next().await {
        let mut writes = Vec::new();
        for found in batch {
            if let (Record::Object { .. }, bytes) = found? {
                writes.push(objects.keep(*count, bytes.size(), bytes.data()));
                *count += 1;
            }
        }
        // A write that was dropped could arrive after the bytes are discarded.
        join_all(writes).await.into_iter().collect::<Result<(), _>>()?;
    }
    Ok(())
}

/// The records of a backup as the entries of a replica.
#[derive(Clone)]
struct Entries {
    records: Section,
    objects: Option<ObjectImport>,
    /// The number of keys or objects so far.
    count: u64,
}

impl Entries {
    /// Fails if they are too much for one transaction. Blocks.
    fn size(mut self) -> Result<ImportSize> {
        let mut size = ImportSize::default();
        while let Some(entry) = self.read()? {
            size.add(&entry)?;
        }
        Ok(size)
    }

    /// The next entry that has not expired. Blocks.
    fn read(&mut self) -> Result<Option<ImportedEntry>> {
        let now = timestamp::now().0;
        while let Some((record, mut bytes)) = self.records.next_record()? {
            let entry = match (record, &self.objects) {
                (Record::Key { expires_at: Some(time), .. }, None) if time <= now => continue,
                (Record::Key { bucket, key, expires_at }, None) => {
                    let mut value = vec![0; usize::try_from(bytes.size())?];
                    bytes.read_exact(&mut value)?;
                    let expires_at_millis =
                        expires_at.map(|time| time.min(now + KeyValueRequest::MAX_TTL_MILLIS));
                    ImportedEntry::key(&bucket, &key, StoredValue { value, expires_at_millis })
                }
                (Record::Container(name), Some(_)) => {
                    return Ok(Some(ObjectImport::container(&name)));
                }
                (Record::Object { container, name }, Some(objects)) => {
                    objects.object(self.count, bytes.size(), &container, &name)?
                }
                _ => bail!("a record does not belong to this kind of store"),
            };
            self.count += 1;
            return Ok(Some(entry));
        }
        Ok(None)
    }
}
