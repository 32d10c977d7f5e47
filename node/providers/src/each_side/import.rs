//! Writes any number of keys to a replica in one transaction, so that no reader and no other replica gets only some.

use std::sync::atomic::Ordering;

use anyhow::{Result, ensure};
use wattle_contracts::provider::StoredValue;
use wattle_mesh_core::merge::{MergeError, Stage, name_of};
use wattle_mesh_net::WallClock;
use wattle_node_storage::state::MergeStep;

use super::{MAX_RELEASED, MergingStore, release};

/// The size of the names and values that are in memory at once, in bytes, unless one is larger.
const STEP_BYTES: usize = 128 << 10;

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
    /// Writes the entries from `next`, and with `replace` deletes all others. Blocks.
    ///
    /// It is refused if `writer` is no longer the [present one](Self::writer): the replica was erased, with any imported bytes.
    pub fn import(
        &self,
        writer: u64,
        replace: bool,
        next: &mut dyn FnMut() -> Result<Option<ImportedEntry>>,
    ) -> Result<()> {
        let now = WallClock::default().now().0;
        let mut delete_from = replace.then(String::new);
        let step = |replica: &mut MergeStep<'_>| {
            let is_open = !self.is_closed.load(Ordering::SeqCst) && self.writer() == writer;
            ensure!(is_open && replica.head().stage == Stage::Ready, MergeError::NotReady);

            if let Some(from) = &delete_from {
                let names = replica.keys(from)?;
                delete_from = names.last().map(|last| format!("{last}\0"));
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
        store.import(store.writer(), false, &mut || Ok(earlier.take())).unwrap();
        let head = store.tables().head().unwrap();

        let mut later = ["1", "2", "3"].into_iter().map(entry).map(Some);
        store.import(store.writer(), true, &mut || later.next().context("unreadable")).unwrap_err();
        assert_eq!(store.tables().head().unwrap(), head);
        assert_eq!(store.keys(None).await.unwrap().keys, [("b".to_owned(), "earlier".to_owned())]);
    }
}
