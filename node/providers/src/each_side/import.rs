//! Writes many keys to a replica in one transaction, so that no reader and no other replica gets only some.

use std::sync::atomic::Ordering;

use anyhow::{Result, ensure};
use tokio::task::spawn_blocking;
use wattle_contracts::provider::StoredValue;
use wattle_mesh_core::merge::{MergeError, Stage, name_of};
use wattle_mesh_net::WallClock;
use wattle_node_storage::state::MergeStep;

use super::{MAX_RELEASED, MergingStore, release};

/// The size of the names and values that are in memory at once, in bytes, unless one is larger.
const STEP_BYTES: usize = 128 << 10;

/// The limits on the entries that an import writes, and on those that it deletes. All other writes of the node wait for its
/// transaction, and a `majority` replica takes a wait of five seconds for a hanging disk.
const MAX_ENTRIES: usize = 50_000;
const MAX_BYTES: usize = 32 << 20;

/// The number of keys that one step deletes.
const STEP_DELETIONS: usize = 1_024;

/// The size of the entries that an import writes, or of those that it deletes.
#[derive(Default)]
pub struct ImportSize {
    entries: usize,
    bytes: usize,
}

impl ImportSize {
    /// Counts an entry of the file, and fails beyond the limits.
    pub fn add(&mut self, entry: &ImportedEntry) -> Result<()> {
        self.count("file", entry.name.len() + entry.value.value.len())
    }

    /// An estimate of their size in the database, which has each value twice, in pages that may be half empty.
    pub fn disk_bytes(&self) -> u64 {
        4 * self.bytes as u64
    }

    fn count(&mut self, source: &str, bytes: usize) -> Result<()> {
        self.entries += 1;
        self.bytes += bytes;
        ensure!(
            self.entries <= MAX_ENTRIES && self.bytes <= MAX_BYTES,
            "the {source} has more than {MAX_ENTRIES} entries or {} MiB of keys and values, which is too much for an \
             atomic import in `each-side` mode, so nothing was imported; to accept that a failure leaves a part of the file \
             in the store, add --allow-partial",
            MAX_BYTES >> 20
        );
        Ok(())
    }
}

/// A key, or the name of a container or an object.
pub struct ImportedEntry {
    name: String,
    value: StoredValue,
}

impl ImportedEntry {
    /// A key with its value.
    pub fn key(bucket: &str, key: &str, value: StoredValue) -> Self {
        Self { name: name_of(bucket, key), value }
    }
}

impl MergingStore {
    /// The names of all its entries, without tombstones. Fails if they are too much for an import to delete.
    pub async fn names_to_replace(&self) -> Result<Vec<String>> {
        let mut names = Vec::new();
        let mut size = ImportSize::default();
        let mut after = None;
        loop {
            let keys = self.values.keys_after(&self.id.to_string(), after).await?;
            let Some(last) = keys.last().cloned() else { return Ok(names) };
            after = Some(last);

            let snapshot = self.tables.snapshot()?;
            let add_page = move |replica: &MergeStep<'_>| {
                for (bucket, key) in keys {
                    let name = name_of(&bucket, &key);
                    let bytes: usize = replica.values(&name)?.iter().map(|it| it.len()).sum();
                    size.count("store", name.len() + bytes)?;
                    names.push(name);
                }
                anyhow::Ok((names, size))
            };
            (names, size) = spawn_blocking(move || snapshot.read(add_page)).await??;
        }
    }

    /// Deletes the [`earlier`](Self::names_to_replace) entries, and writes those from `next`. Blocks.
    ///
    /// It is refused if `writer` is no longer the [present one](Self::writer): the replica was erased, with any imported bytes.
    pub fn import(
        &self,
        writer: u64,
        earlier: &[String],
        next: &mut dyn FnMut() -> Result<Option<ImportedEntry>>,
    ) -> Result<()> {
        let now = WallClock::default().now().0;
        let mut deletions = earlier.chunks(STEP_DELETIONS);
        let step = |replica: &mut MergeStep<'_>| {
            let is_open = !self.is_closed.load(Ordering::SeqCst) && self.writer() == writer;
            ensure!(is_open && replica.head().stage == Stage::Ready, MergeError::NotReady);

            if let Some(names) = deletions.next() {
                names.iter().try_for_each(|name| replica.adopt(writer, now, name, None))?;
                return Ok(true);
            }

            let mut bytes = 0;
            while bytes < STEP_BYTES {
                let Some(ImportedEntry { name, value }) = next()? else { return Ok(false) };
                bytes += name.len() + value.value.len();
                replica.adopt(writer, now, &name, Some(value))?;
            }
            Ok(true)
        };

        let mut replaced = Vec::new();
        let outcome = self.tables.write_atomically(step, |changes| {
            if self.released.is_some() && replaced.len() < MAX_RELEASED {
                replaced.extend(changes.released);
            }
        });
        if let (Ok(()), Some(released)) = (&outcome, &self.released) {
            release(released, replaced);
        }
        self.changed.notify_one();
        outcome
    }
}

#[cfg(test)]
mod tests {
    use anyhow::Context as _;
    use wattle_node_storage::state::{Database, KeyValueTables};

    use super::*;
    use crate::keyvalue::Store as _;

    #[tokio::test]
    async fn an_import_that_fails_after_several_steps_changes_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let tables = KeyValueTables::new(Database::open(&folder.path().join("db")).unwrap());
        let store = MergingStore::new(tables, "shop/prices".parse().unwrap());
        let enter = |replica: &mut MergeStep<'_>| {
            replica.enter(Stage::Ready, None);
            Ok(())
        };
        store.write(0, enter).await.unwrap();

        let entry = |key| ImportedEntry::key("b", key, StoredValue::permanent(vec![7; STEP_BYTES]));
        let mut earlier = Some(entry("earlier"));
        store.import(store.writer(), &[], &mut || Ok(earlier.take())).unwrap();
        let head = store.tables().head().unwrap();

        let names = store.names_to_replace().await.unwrap();
        let mut later = ["1", "2", "3"].into_iter().map(entry).map(Some);
        store
            .import(store.writer(), &names, &mut || later.next().context("unreadable"))
            .unwrap_err();
        assert_eq!(store.tables().head().unwrap(), head);
        assert_eq!(store.keys(None).await.unwrap().keys, [("b".to_owned(), "earlier".to_owned())]);
    }
}
