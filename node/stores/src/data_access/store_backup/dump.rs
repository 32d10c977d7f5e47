//! Reads a store into a backup: an embedded one from a snapshot, and an external one key by key.

use std::fs::{self, File};
use std::path::PathBuf;

use anyhow::Result;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use wattle_node_providers::blobstore::{ObjectSnapshot, SnapshotEntry};
use wattle_node_providers::sql::DatabasesSnapshot;
use wattle_node_storage::state::IMPORT_JOURNAL;

use super::atomic::{earlier_records, is_journal_entry};
use super::format::{Data, Record, Section, Writer};
use super::{Access, Contents, ServedStore, Uploads};
use crate::keys::KeyReader;

/// Writes the records of `store`, and returns its number of keys, databases or objects.
pub(super) async fn dump(store: &ServedStore, uploads: &Uploads, out: Writer) -> Result<u64> {
    let contents = store.open().await?;
    // Data that does not serve is never rolled back.
    if matches!(store.access, Access::Replica(_))
        && store.has_journal()
        && let Some(earlier) = earlier_records(store, &contents, uploads).await?
    {
        return records(earlier, out).await;
    }

    match contents {
        Contents::Keys => keys(store, out).await,
        Contents::Databases(all) => databases(all.snapshot().await?, uploads, out).await,
        Contents::Containers(all) => {
            let snapshot = all.snapshot().await?;
            spawn_blocking(move || objects(snapshot, out)).await?
        }
    }
}

/// Writes the records of an earlier backup, and counts them as [`dump`] does.
pub(in crate::data_access) async fn records(all: Section, mut out: Writer) -> Result<u64> {
    let mut all = all.records();
    let mut count = 0;
    while let Some((record, bytes)) = all.try_next().await? {
        count += u64::from(!matches!(record, Record::Container(_)));
        out.record(record, bytes.size(), bytes.data()).await?;
    }
    out.flush().await?;
    Ok(count)
}

async fn keys(store: &ServedStore, mut out: Writer) -> Result<u64> {
    let mut reader = KeyReader::all(store).await?;
    let mut count = 0;
    while let Some(((bucket, key), stored)) = reader.next_value().await? {
        let record = Record::Key { bucket, key, expires_at: stored.expires_at_millis };
        out.record(record, stored.value.len() as u64, data_of(stored.value)).await?;
        count += 1;
    }
    out.flush().await?;
    Ok(count)
}

async fn databases(snapshot: DatabasesSnapshot, uploads: &Uploads, out: Writer) -> Result<u64> {
    // All are copied before the first is sent, since their logs grow for as long as the snapshot is open.
    let scratch = uploads.scratch()?;
    let folder = scratch.path().to_owned();
    let files = spawn_blocking(move || snapshot.write_to(&folder)).await??;
    database_files(files, out).await
}

/// Writes a record for each database, and deletes its file.
pub(super) async fn database_files(files: Vec<(String, PathBuf)>, mut out: Writer) -> Result<u64> {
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
        SnapshotEntry::Container(IMPORT_JOURNAL) => Ok(()),
        SnapshotEntry::Container(name) => {
            runtime.block_on(out.record(Record::Container(name.into()), 0, stream::empty().boxed()))
        }
        SnapshotEntry::Object { container, name, size, data } => {
            if is_journal_entry(container, &name)? {
                return Ok(());
            }
            count += 1;
            let record = Record::Object { container: container.into(), name };
            runtime.block_on(out.record(record, size, data))
        }
    })?;
    runtime.block_on(out.flush())?;
    Ok(count)
}

fn data_of(value: Vec<u8>) -> Data {
    stream::iter([Ok(value.into())]).boxed()
}
