//! The logs of this node's `majority` replicas. They share the database's group commit, and so one sync. Their routine
//! writes wait in the database's tail, so each read adds those.

mod write;

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use redb::{ReadTransaction, ReadableTable, TableDefinition, TableError, WriteTransaction};
use serde::{Deserialize, Serialize};
use wattle_contracts::consensus::Entry;
use wattle_contracts::id::ComponentId;
use wattle_contracts::record::{ProviderKind, StoreInstance, StoreSite};
use wattle_contracts::trust::UnixMillis;
use wattle_contracts::wire;
use wattle_mesh_core::consensus::{Meta, Saved, Standing};

pub use self::write::{LogNotes, LogWrite};
use super::database::{Routine, Subject};
use super::{DamagedPage, Database, Stamp};
use crate::cost::for_store;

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
        Database::read_again(|| {
            let (read, tail) = self.database.read_with_tail(|_| true)?;
            let mut all = match read.open_table(REPLICAS) {
                Err(TableError::TableDoesNotExist(_)) => return Ok(Vec::new()),
                table => heads(&table?)?,
            };
            let newer = tail.into_iter().filter_map(log_write);
            let mut newer: BTreeMap<_, _> =
                newer.map(|it| (it.storage().clone(), it.meta)).collect();
            for (name, meta) in &mut all {
                if let Some(newer) = newer.remove(&name.storage) {
                    *meta = newer;
                }
            }
            Ok(all)
        })
    }

    /// The saved state of a replica; the default if there is none. It has no log if that is damaged. Blocks.
    pub fn load(&self, storage: &ComponentId) -> Result<Saved> {
        Database::read_again(|| {
            let (read, newer) = self.read(storage)?;
            let storage = storage.to_string();
            let table = match read.open_table(REPLICAS) {
                Err(TableError::TableDoesNotExist(_)) => return Ok(Saved::default()),
                table => table?,
            };
            let Some(head) = table.get(&*head_key(&storage))? else { return Ok(Saved::default()) };
            let Head::V1 { meta, last, .. } = wire::decode(head.value())?;
            let (mut meta, last, newest) =
                newer.map_or((meta, last, Vec::new()), |it| (it.meta, it.last, it.entries));
            let timeline = table.get(&*timeline_key(&storage))?;
            meta.timeline =
                timeline.and_then(|row| wire::decode(row.value()).ok()).unwrap_or_default();

            let base = meta.base.position.index;
            let end = newest.first().map_or(last + 1, |entry| entry.position.index);
            let read = super::catch_damage(|| {
                let first = entry_key(&storage, base + 1);
                let end = entry_key(&storage, end);
                let rows = table.range(&*first..&*end)?;
                let older = rows.map(|row| Ok(wire::decode::<Entry>(row?.1.value())?));
                older.chain(newest.into_iter().map(Ok)).collect::<Result<Vec<_>>>()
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
            let (read, newer) = self.read(storage)?;
            let row = read.open_table(REPLICAS)?.get_owned(&*stamp_key(&storage.to_string()))?;
            let saved =
                row.map(|row| wire::decode::<(Progress, Stamp)>(row.value())).transpose()?;
            let newer = newer.and_then(|it| Some((Progress::of(&it.meta), it.stamp?)));
            let mut stamps = saved.into_iter().chain(newer);
            Ok(stamps.find(|(progress, _)| *progress == Progress::of(meta)).map(|(_, it)| it))
        })
    }

    /// The time at which the log last got a write, if that is known. Blocks.
    pub fn last_write(&self, storage: &ComponentId) -> Option<UnixMillis> {
        let read = Database::read_again(|| {
            let (read, newer) = self.read(storage)?;
            let row = read.open_table(REPLICAS)?.get_owned(&*time_key(&storage.to_string()))?;
            let saved = row.and_then(|row| wire::decode(row.value()).ok());
            Ok(newer.and_then(|it| it.last_write).or(saved))
        });
        read.ok()?
    }

    /// The database, and the later writes of one replica.
    fn read(&self, storage: &ComponentId) -> Result<(ReadTransaction, Option<LogWrite>)> {
        let own = Subject::Log(storage.clone());
        let (read, tail) = self.database.read_with_tail(|subject| *subject == own)?;
        Ok((read, tail.into_iter().find_map(log_write)))
    }

    /// Makes `write` durable. With `room`, it is refused unless the disk has that many bytes to spare.
    pub async fn write(&self, write: LogWrite, room: Option<u64>) -> Result<()> {
        write.check()?;
        let store = write.store().clone();
        let change = move |transaction: &WriteTransaction| write.apply(transaction);
        match room {
            Some(bytes) => for_store(store, self.database.write_with_room(bytes, change)).await,
            None => for_store(store, self.database.write(change)).await,
        }
    }

    /// The same for a write whose metadata [continues](Meta::continues) the saved one. It costs the disk much less.
    pub async fn write_routine(&self, write: LogWrite, room: Option<u64>) -> Result<()> {
        if write.timeline.is_some() {
            return self.write(write, room).await;
        }
        write.check()?;
        let store = write.store().clone();
        for_store(store, self.database.write_to_tail(Routine::Log(Box::new(write)), room)).await
    }

    /// The bytes that may still be stored; `None` if the free space is unknown.
    pub fn room(&self) -> Option<u64> {
        self.database.room()
    }

    /// Deletes the log and the metadata of a replica.
    pub async fn delete(&self, storage: &ComponentId) -> Result<()> {
        let first = format!("{storage}\0");
        let end = format!("{storage}\x01");
        let delete = move |transaction: &WriteTransaction| {
            Ok(transaction.open_table(REPLICAS)?.retain_in(&*first..&*end, |_, _| false)?)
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
                // Rows are in this database, and after a crash they may lack seconds of the log. Files are copied separately.
                match ProviderKind::embedded(&name.contract) {
                    Some(ProviderKind::KeyValue) => meta.mark_restored_with_log(),
                    _ => meta.mark_restored(),
                }
                table.insert(&*key, wire::encode(&Head::V1 { name, meta, last })?.as_slice())?;
                Ok(())
            })?;
        }
        Ok(())
    }
}

/// Takes the vote and the log of each replica that may have had writes in a tail that is lost.
pub(super) fn lose_tail(transaction: &WriteTransaction) -> Result<()> {
    let mut table = transaction.open_table(REPLICAS)?;
    for (name, meta) in heads(&table)? {
        if meta.standing == Standing::Member {
            tracing::error!(store = %name.instance(), "the end of the replica's log is lost");
            let storage = name.storage.to_string();
            let first = entry_key(&storage, 0);
            let end = entry_key(&storage, u64::MAX);
            table.retain_in(&*first..&*end, |_, _| false)?;

            let Saved { meta, .. } = meta.without_log();
            let head = Head::V1 { name, last: meta.base.position.index, meta };
            table.insert(&*head_key(&storage), wire::encode(&head)?.as_slice())?;
        }
    }
    Ok(())
}

fn log_write(write: Routine) -> Option<LogWrite> {
    match write {
        Routine::Log(write) => Some(*write),
        Routine::Note(..) => None,
    }
}

fn heads(
    table: &impl ReadableTable<&'static str, &'static [u8]>,
) -> Result<Vec<(ReplicaName, Meta)>> {
    let mut found = Vec::new();
    let mut from = String::new();
    while let Some(row) = table.range(&*from..)?.next().transpose()? {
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
mod tests;
