//! The logs of this node's `majority` replicas. They share the database's group commit, and so one sync.

use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use redb::{ReadableTable as _, TableDefinition, TableError, WriteTransaction};
use serde::{Deserialize, Serialize};
use wattle_contracts::consensus::Entry;
use wattle_contracts::id::ComponentId;
use wattle_contracts::record::{StoreInstance, StoreSite};
use wattle_contracts::trust::UnixMillis;
use wattle_contracts::wire;
use wattle_mesh_core::consensus::{DiskWrite, Meta, Saved, Standing, Timeline};

use super::{DamagedPage, Database, Stamp};

/// For each replica its entries, and then its [`Head`], so that an append changes one page. The table has the type that
/// backups of every release assume.
pub(super) const REPLICAS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("replicas");

/// The identity of a replica on this node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaName {
    /// The name under which its data and its log are kept.
    pub storage: ComponentId,
    /// The store.
    pub store: ComponentId,
    /// The site of the store.
    pub site: Option<StoreSite>,
    /// The store's contract.
    pub contract: String,
}

impl ReplicaName {
    /// The store and its site.
    pub fn instance(&self) -> StoreInstance {
        StoreInstance { store: self.store.clone(), site: self.site.clone() }
    }
}

#[derive(Serialize, Deserialize)]
enum Head {
    V1 { name: ReplicaName, meta: Meta, last: u64 },
}

/// The part of a replica's metadata that changes with its files.
///
/// A stamp is saved with it, and counts only while it is unchanged. Version 0.3 ignores stamps, so after a rollback it
/// may have replaced the files.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct Progress {
    id: u64,
    standing: Standing,
    applied: u64,
}

impl Progress {
    fn of(meta: &Meta) -> Self {
        Self { id: meta.id, standing: meta.standing.clone(), applied: meta.applied }
    }
}

/// The driver's metadata, saved together with a log.
#[derive(Debug, Default)]
pub struct LogNotes {
    /// The stamp of the last flush.
    pub stamp: Option<Arc<Stamp>>,
    /// The time of the last write, if that has changed.
    pub last_write: Option<UnixMillis>,
    /// The timeline, if that has changed.
    pub timeline: Option<Timeline>,
}

/// A handle on the logs; cheap to clone.
#[derive(Clone)]
pub struct ReplicaLogs {
    pub(super) database: Database,
}

impl ReplicaLogs {
    /// The logs in `database`.
    pub fn new(database: Database) -> Self {
        Self { database }
    }

    /// All replicas. Blocks. Those behind a damaged page are left out, and count as lost.
    pub fn list(&self) -> Result<Vec<(ReplicaName, Meta)>> {
        match self.list_unrepaired() {
            Err(error) if error.is::<DamagedPage>() => {
                self.database.repair(super::DATABASE, &|| false)?;
                self.list_unrepaired()
            }
            listed => listed,
        }
    }

    /// Rebuilds the database if it is damaged. Blocks.
    pub fn drop_damaged_pages(&self) -> Result<()> {
        self.database.drop_damaged_pages(&|| false)
    }

    /// All replicas, or an error if a page is damaged. Blocks.
    pub fn list_unrepaired(&self) -> Result<Vec<(ReplicaName, Meta)>> {
        Database::read_again(|| self.heads())
    }

    fn heads(&self) -> Result<Vec<(ReplicaName, Meta)>> {
        let table = match self.database.read()?.open_table(REPLICAS) {
            Err(TableError::TableDoesNotExist(_)) => return Ok(Vec::new()),
            table => table?,
        };
        let (mut found, mut from) = (Vec::new(), String::new());
        while let Some(row) = table.range::<&str>(&*from..)?.next().transpose()? {
            let storage = row.0.value().split('\0').next().unwrap_or_default().to_owned();
            if let Some(head) = table.get(&*head_key(&storage))? {
                let Head::V1 { name, meta, .. } = wire::decode(head.value())?;
                found.push((name, meta));
            }
            drop(row);
            from = format!("{storage}\x01");
        }
        Ok(found)
    }

    /// The saved state of a replica; the default if there is none. It has no log if that is damaged. Blocks.
    pub fn load(&self, storage: &ComponentId) -> Result<Saved> {
        let storage = storage.to_string();
        Database::read_again(|| {
            let table = match self.database.read()?.open_table(REPLICAS) {
                Err(TableError::TableDoesNotExist(_)) => return Ok(Saved::default()),
                table => table?,
            };
            let Some(head) = table.get(&*head_key(&storage))? else { return Ok(Saved::default()) };
            let Head::V1 { mut meta, last, .. } = wire::decode(head.value())?;
            let timeline = table.get(&*timeline_key(&storage))?;
            meta.timeline =
                timeline.and_then(|row| wire::decode(row.value()).ok()).unwrap_or_default();
            let base = meta.base.position.index;
            let read = super::catch_damage(|| {
                let (first, end) = (entry_key(&storage, base + 1), entry_key(&storage, last + 1));
                let rows = table.range::<&str>(&*first..&*end)?;
                rows.map(|row| Ok(wire::decode::<Entry>(row?.1.value())?))
                    .collect::<Result<Vec<_>>>()
            });
            match read {
                Ok(entries) if base + entries.len() as u64 == last => Ok(Saved { meta, entries }),
                Err(error) if !error.is::<DamagedPage>() && !error.is::<wire::WireError>() => {
                    Err(error)
                }
                _ => Ok(meta.without_log()),
            }
        })
    }

    /// The stamp that the files of the replica with the saved `meta` must have, if one is known. Blocks.
    pub fn stamp(&self, storage: &ComponentId, meta: &Meta) -> Result<Option<Stamp>> {
        if !meta.standing.relies_on_data() {
            return Ok(None);
        }
        Database::read_again(|| {
            let table = self.database.read()?.open_table(REPLICAS)?;
            let Some(row) = table.get(&*stamp_key(&storage.to_string()))? else { return Ok(None) };
            let (progress, stamp): (Progress, Stamp) = wire::decode(row.value())?;
            Ok((progress == Progress::of(meta)).then_some(stamp))
        })
    }

    /// The time at which the log last got a write, if that is known. Blocks.
    pub fn last_write(&self, storage: &ComponentId) -> Option<UnixMillis> {
        let read = Database::read_again(|| {
            let table = self.database.read()?.open_table(REPLICAS)?;
            let row = table.get(&*time_key(&storage.to_string()))?;
            Ok(row.and_then(|row| wire::decode(row.value()).ok()))
        });
        read.ok()?
    }

    /// Makes `writes` in one transaction, with the `notes`. With `room`, it is refused unless the disk
    /// has that many bytes to spare.
    pub async fn write(
        &self,
        name: ReplicaName,
        writes: Vec<DiskWrite>,
        notes: LogNotes,
        room: Option<u64>,
    ) -> Result<()> {
        let change = move |transaction: &WriteTransaction| write(transaction, name, writes, &notes);
        match room {
            Some(bytes) => self.database.write_with_room(bytes, change).await,
            None => self.database.write(change).await,
        }
    }

    /// The bytes that may still be stored; `None` if the free space is unknown.
    pub fn room(&self) -> Option<u64> {
        self.database.room()
    }

    /// Deletes the log and the metadata of a replica.
    pub async fn delete(&self, storage: &ComponentId) -> Result<()> {
        let (first, end) = (format!("{storage}\0"), format!("{storage}\x01"));
        let delete = move |transaction: &WriteTransaction| {
            Ok(transaction
                .open_table(REPLICAS)?
                .retain_in::<&str, _>(&*first..&*end, |_, _| false)?)
        };
        self.database.write(delete).await
    }

    /// Takes the vote of all replicas, in a database that was restored from a backup. Blocks.
    pub fn detach_all(&self) -> Result<()> {
        for (name, _) in self.list()? {
            let key = head_key(&name.storage.to_string());
            self.database.write_blocking(move |transaction| {
                let mut table = transaction.open_table(REPLICAS)?;
                let row = table.get(&*key)?.context("a replica has disappeared")?;
                let Head::V1 { name, mut meta, last } = wire::decode(row.value())?;
                drop(row);
                meta.mark_restored();
                table.insert(&*key, wire::encode(&Head::V1 { name, meta, last })?.as_slice())?;
                Ok(())
            })?;
        }
        Ok(())
    }
}

fn write(
    transaction: &WriteTransaction,
    name: ReplicaName,
    writes: Vec<DiskWrite>,
    notes: &LogNotes,
) -> Result<()> {
    let (storage, mut table) = (name.storage.to_string(), transaction.open_table(REPLICAS)?);
    let head = head_key(&storage);
    // The range of the entries that the table may have.
    let (mut base, mut end, before) = match table.get(&*head)?.map(|row| wire::decode(row.value()))
    {
        Some(Ok(Head::V1 { meta, last, .. })) => {
            (meta.base.position.index, last, Some(Progress::of(&meta)))
        }
        _ => (0, u64::MAX - 1, None),
    };
    let mut newest = None;
    for DiskWrite { meta, entries, last, .. } in writes {
        let next_base = meta.base.position.index;
        ensure!(next_base <= last, "the log of `{storage}` ends before its base");
        for (after, upto) in [(base, next_base.min(end)), (last, end)] {
            if after < upto {
                let (first, stop) = (entry_key(&storage, after + 1), entry_key(&storage, upto + 1));
                table.retain_in::<&str, _>(&*first..&*stop, |_, _| false)?;
            }
        }
        for entry in &entries {
            let key = entry_key(&storage, entry.position.index);
            table.insert(&*key, wire::encode(entry)?.as_slice())?;
        }
        if meta.standing == Standing::Retired {
            table.remove(&*time_key(&storage))?;
        }
        (base, end, newest) = (next_base, last, Some(meta));
    }
    if let Some(time) = notes.last_write {
        table.insert(&*time_key(&storage), wire::encode(&time)?.as_slice())?;
    }
    if let Some(timeline) = &notes.timeline {
        table.insert(&*timeline_key(&storage), wire::encode(timeline)?.as_slice())?;
    }
    if let Some(meta) = newest {
        let progress = Progress::of(&meta);
        if before.as_ref() != Some(&progress) {
            let key = stamp_key(&storage);
            match notes.stamp.as_deref() {
                Some(stamp) => table.insert(&*key, wire::encode(&(progress, stamp))?.as_slice())?,
                None => table.remove(&*key)?,
            };
        }
        table.insert(&*head, wire::encode(&Head::V1 { name, meta, last: end })?.as_slice())?;
    }
    Ok(())
}

fn entry_key(storage: &str, index: u64) -> String {
    format!("{storage}\0e{index:016x}")
}

fn head_key(storage: &str) -> String {
    format!("{storage}\0h")
}

fn time_key(storage: &str) -> String {
    format!("{storage}\0t")
}

fn timeline_key(storage: &str) -> String {
    format!("{storage}\0u")
}

fn stamp_key(storage: &str) -> String {
    format!("{storage}\0s")
}

#[cfg(test)]
mod tests {
    use wattle_contracts::consensus::{EntryKind, Position};

    use super::*;

    fn change(base: u64, term: u64, indexes: std::ops::RangeInclusive<u64>) -> DiskWrite {
        let mut meta = Meta { standing: Standing::Member, term, ..Meta::default() };
        meta.base.position.index = base;
        let entry = |index| Entry {
            position: Position { term, index },
            kind: EntryKind::Effect,
            data: vec![index as u8; 3].into(),
        };
        DiskWrite { number: 0, meta, last: *indexes.end(), entries: indexes.map(entry).collect() }
    }

    fn name(storage: &str) -> ReplicaName {
        ReplicaName {
            storage: storage.parse().unwrap(),
            store: storage.parse().unwrap(),
            site: None,
            contract: "wasi:keyvalue".into(),
        }
    }

    #[tokio::test]
    async fn a_stamp_counts_only_for_the_progress_that_it_was_saved_with() {
        let folder = tempfile::tempdir().unwrap();
        let logs = ReplicaLogs::new(Database::open(&folder.path().join("state.redb")).unwrap());
        let own = name("shop/a");
        let stamp =
            Stamp::write(&folder.path().join("providers/shop/a"), None, Vec::new()).unwrap();
        let write = change(1, 1, 2..=9);
        let mut meta = write.meta.clone();
        let notes = LogNotes { stamp: Some(Arc::new(stamp.clone())), ..LogNotes::default() };
        logs.write(own.clone(), vec![write], notes, None).await.unwrap();
        assert_eq!(logs.stamp(&own.storage, &meta).unwrap(), Some(stamp));

        let continued_by_0_3 = Meta { applied: 5, ..meta.clone() };
        assert_eq!(logs.stamp(&own.storage, &continued_by_0_3).unwrap(), None);
        meta.mark_restored();
        assert_eq!(logs.stamp(&own.storage, &meta).unwrap(), None);
    }

    #[tokio::test]
    async fn a_log_is_loaded_as_its_writes_have_left_it() {
        let folder = tempfile::tempdir().unwrap();
        let logs = ReplicaLogs::new(Database::open(&folder.path().join("state.redb")).unwrap());
        let (own, other) = (name("shop/a"), name("shop/a-b"));
        logs.write(other.clone(), vec![change(0, 1, 1..=3)], LogNotes::default(), None)
            .await
            .unwrap();
        let mut expected = Saved::default();
        // Append, replace the end with less, compact, and jump ahead as after a copy.
        for writes in [
            vec![change(1, 1, 2..=9)],
            vec![change(1, 2, 5..=6), change(4, 2, 7..=7)],
            vec![change(20, 3, 21..=22)],
        ] {
            logs.write(own.clone(), writes.clone(), LogNotes::default(), None).await.unwrap();
            writes.into_iter().for_each(|write| expected.apply(write));
            assert_eq!(logs.load(&own.storage).unwrap(), expected);
        }

        logs.delete(&own.storage).await.unwrap();
        logs.detach_all().unwrap();
        let [(name, meta)] = logs.list().unwrap().try_into().unwrap();
        assert_eq!(name, other);
        assert_eq!(meta.standing, Standing::Detached { has_data: true, is_restored: true });
        assert_eq!(logs.load(&other.storage).unwrap().entries.len(), 3);
    }
}
