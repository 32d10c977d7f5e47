//! The replica of a store in `each-side` mode: the rows of `wattle_mesh_core::merge`.
//!
//! The value of each key is also kept where an unreplicated store has it, and reads use only that.

use std::collections::BTreeSet;

use anyhow::{Context as _, Error, Result};
use redb::{ReadOnlyTable, ReadableTable, TableDefinition, WriteTransaction};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::provider::StoredValue;
use wattle_contracts::wire;
use wattle_mesh_core::merge::{Changes, Head, Replica, Stage, Table, name_of, split_name};

use super::expiry::{self, EXPIRIES};
use super::reader::RowReader;
use super::rows::{now_millis, open_if_exists};
use super::{KeyValueTables, VALUES, spacer};
use crate::cost::for_store;
use crate::state::{Database, catch_damage};

/// Each name begins with the store and a zero byte, as those of [`EXPIRIES`] do.
pub(in crate::state) const MERGING: TableDefinition<'_, &str, &[u8]> =
    TableDefinition::new("merging");

/// Maximum number of rows that one write deletes.
const PART_ROWS: usize = 8_192;

/// The name of the row with the nodes that were last known to have a replica.
const HOLDERS: &str = "holders";

/// One step of a replica on this node.
pub type MergeStep<'a> = Replica<'a, MergeRows<'a>>;

type Visit<'a> = dyn FnMut(&str, &[u8]) -> Result<bool> + 'a;

/// The table in a transaction of either kind.
trait Rows {
    fn row(&self, name: &str) -> Result<Option<Vec<u8>>>;

    fn visit(&self, from: &str, until: &str, visit: &mut Visit<'_>) -> Result<()>;
}

impl<T: ReadableTable<&'static str, &'static [u8]>> Rows for T {
    fn row(&self, name: &str) -> Result<Option<Vec<u8>>> {
        Ok(self.get(name)?.map(|row| row.value().to_vec()))
    }

    fn visit(&self, from: &str, until: &str, visit: &mut Visit<'_>) -> Result<()> {
        for row in self.range(from..)? {
            let (name, row) = row?;
            if name.value() >= until || !visit(name.value(), row.value())? {
                break;
            }
        }
        Ok(())
    }
}

/// The rows of one store.
pub struct MergeRows<'a> {
    table: Option<&'a dyn Rows>,
    store: &'a str,
}

fn row_of(store: &str, name: &str) -> String {
    [store, "\0", name].concat()
}

impl Table for MergeRows<'_> {
    type Error = Error;

    fn get(&self, name: &str) -> Result<Option<Vec<u8>>> {
        self.table.map_or(Ok(None), |table| table.row(&row_of(self.store, name)))
    }

    fn scan(
        &self,
        from: &str,
        until: &str,
        mut visit: impl FnMut(&str, &[u8]) -> Result<bool>,
    ) -> Result<()> {
        let Some(table) = self.table else { return Ok(()) };
        table.visit(&row_of(self.store, from), &row_of(self.store, until), &mut |name, row| {
            visit(name.get(self.store.len() + 1..).unwrap_or_default(), row)
        })
    }
}

/// A replica at one moment. The database keeps deleted rows until this is dropped.
pub struct MergeSnapshot {
    table: Option<ReadOnlyTable<&'static str, &'static [u8]>>,
    store: String,
}

impl MergeSnapshot {
    /// Runs a step that changes nothing. It may block.
    pub fn read<T>(&self, read: impl FnOnce(&MergeStep<'_>) -> Result<T>) -> Result<T> {
        let table = self.table.as_ref().map(|table| table as &dyn Rows);
        let rows = MergeRows { table, store: &self.store };
        catch_damage(|| read(&Replica::open(&rows)?))
    }
}

/// The replica of one store, which need not exist.
#[derive(Clone)]
pub struct MergeTables {
    tables: KeyValueTables,
    id: ComponentId,
    store: String,
}

impl MergeTables {
    /// The replica of `store` in `tables`.
    pub fn new(tables: KeyValueTables, store: &ComponentId) -> Self {
        Self { tables, id: store.clone(), store: store.to_string() }
    }

    /// Sets whether writes that bypass the replica are refused. They would never reach another one.
    pub fn claim(&self, is_claimed: bool) {
        self.tables.guard.set_replicated(&self.store, is_claimed);
    }

    /// The replica as it is now. Refused if it has lost data.
    pub fn snapshot(&self) -> Result<MergeSnapshot> {
        let database = &self.tables.database;
        let table = Database::read_again(|| open_if_exists(&database.read()?, MERGING))?;
        database.losses().get().check(&self.store)?;
        Ok(MergeSnapshot { table, store: self.store.clone() })
    }

    /// Its state; `None` if it does not exist.
    pub fn head(&self) -> Result<Option<Head>> {
        self.snapshot()?.read(|replica| Ok(replica.exists().then(|| replica.head().clone())))
    }

    /// The nodes that were last known to have a replica, while this one had none.
    pub fn holders(&self) -> Result<BTreeSet<NodeId>> {
        let Some(table) = self.snapshot()?.table else { return Ok(BTreeSet::new()) };
        let row = catch_damage(|| table.row(&row_of(&self.store, HOLDERS)))?;
        Ok(row.map(|row| wire::decode(&row)).transpose()?.unwrap_or_default())
    }

    /// Replaces the [`Self::holders`].
    pub async fn set_holders(&self, holders: &BTreeSet<NodeId>) -> Result<()> {
        let (name, row) = (row_of(&self.store, HOLDERS), wire::encode(holders)?);
        let set = move |transaction: &WriteTransaction| {
            transaction.open_table(MERGING)?.insert(name.as_str(), row.as_slice())?;
            Ok(())
        };
        self.tables.database.write(set).await
    }

    /// Runs a step that adds about `bytes`. Once it is on the disk, returns its outcome, and the changes that are not rows.
    pub async fn write<T, F>(&self, bytes: u64, step: F) -> Result<(T, Changes)>
    where
        T: Send + 'static,
        F: FnOnce(&mut MergeStep<'_>) -> Result<T> + Send + 'static,
    {
        let (database, store) = (&self.tables.database, self.store.clone());
        let losses = database.losses().clone();
        let write = move |transaction: &WriteTransaction| {
            losses.get().check(&store)?;
            let (outcome, mut changes) = run(transaction, &store, step)?;
            let freed = save(transaction, &store, &mut changes)?;
            Ok((outcome, changes, freed))
        };
        let id = self.id.clone();
        let (outcome, changes, freed) = match bytes {
            0 => for_store(id, database.write(write)).await?,
            // A value is kept twice.
            bytes => {
                for_store(id, database.write_with_room(bytes.saturating_mul(2), write)).await?
            }
        };
        if freed > 0 {
            database.deleted(freed);
        }
        Ok((outcome, changes))
    }

    /// Repeats `step` while it returns true, all in one transaction, which an error aborts. `on_step` gets the changes
    /// that are not rows. Blocks, and the node's other writes wait meanwhile.
    pub fn write_atomically(
        &self,
        mut step: impl FnMut(&mut MergeStep<'_>) -> Result<bool>,
        mut on_step: impl FnMut(Changes),
    ) -> Result<()> {
        let database = &self.tables.database;
        let mut freed = 0;
        database.write_or_abort(|transaction| {
            database.losses().get().check(&self.store)?;
            loop {
                let (has_more, mut changes) = run(transaction, &self.store, &mut step)?;
                let size = |(name, row): (&String, &Option<Vec<u8>>)| {
                    name.len() + row.as_ref().map_or(0, Vec::len)
                };
                // A value is kept twice.
                let bytes = 2 * changes.rows.iter().map(size).sum::<usize>() as u64;
                database.check_room(bytes)?;

                freed += save(transaction, &self.store, &mut changes)?;
                on_step(changes);
                if !has_more {
                    return Ok(());
                }
            }
        })?;

        database.deleted(freed);
        Ok(())
    }

    /// Records as writes of `writer` how the store's values differ from the replica's.
    pub async fn adopt(&self, writer: u64) -> Result<()> {
        let mut after = None;
        loop {
            let rows = self.tables.rows_after(&self.store, after).await?;
            let Some(last) = rows.last() else { break };
            after = Some((last.bucket.clone(), last.key.clone()));
            let bytes = rows.iter().map(super::Row::stored).sum();
            let adopt = move |replica: &mut MergeStep<'_>| {
                rows.into_iter().try_for_each(|row| {
                    let expires_at_millis = row.expires_at_millis;
                    let value = row.value.map(|value| StoredValue { value, expires_at_millis });
                    replica.adopt(writer, now_millis(), &name_of(&row.bucket, &row.key), value)
                })
            };
            self.write(bytes, adopt).await?;
        }
        let mut from = Some(String::new());
        while let Some(first) = from {
            let this = self.clone();
            let (deleted, next) = self.tables.bulk_read(move |_| this.deleted_keys(&first)).await?;
            from = next;
            let delete = move |replica: &mut MergeStep<'_>| {
                deleted.iter().try_for_each(|name| replica.adopt(writer, now_millis(), name, None))
            };
            self.write(0, delete).await?;
        }
        Ok(())
    }

    /// Some keys of the replica from `from` on that have no value in the store, and the name to go on from.
    fn deleted_keys(&self, from: &str) -> Result<(Vec<String>, Option<String>)> {
        let names = self.snapshot()?.read(|replica| replica.keys(from))?;
        let next = names.last().map(|last| format!("{last}\0"));
        let (reader, mut deleted) = (RowReader::open(&self.tables, &self.store)?, Vec::new());
        for name in names {
            let (bucket, key) = split_name(&name)?;
            if reader.find(&(bucket.into(), key.into()))?.is_none() {
                deleted.push(name);
            }
        }
        Ok((deleted, next))
    }

    /// Deletes the replica, and unless `keeps_values` also the store's values. The head goes last, so that its stage outlasts
    /// an interruption.
    pub async fn erase(&self, keeps_values: bool) -> Result<()> {
        if !keeps_values {
            self.tables.clear_values(&self.store).await?;
        }
        loop {
            let (first, end) = (row_of(&self.store, ""), format!("{}\x01", self.store));
            let remove = move |transaction: &WriteTransaction| {
                let (mut table, mut names, mut bytes) =
                    (transaction.open_table(MERGING)?, Vec::new(), 0);
                table.visit(&first, &end, &mut |name, row| {
                    names.push(name.to_owned());
                    bytes += (name.len() + row.len()) as u64;
                    Ok(names.len() < PART_ROWS)
                })?;
                for name in &names {
                    table.remove(name.as_str())?;
                }
                Ok(bytes)
            };
            match self.tables.database.write(remove).await? {
                0 => return Ok(()),
                bytes => self.tables.database.deleted(bytes),
            }
        }
    }
}

/// Runs a step on the replica of `store`, and returns its outcome and its changes, which are not saved yet.
fn run<T>(
    transaction: &WriteTransaction,
    store: &str,
    step: impl FnOnce(&mut MergeStep<'_>) -> Result<T>,
) -> Result<(T, Changes)> {
    catch_damage(|| {
        let table = transaction.open_table(MERGING)?;
        let rows = MergeRows { table: Some(&table), store };
        let mut replica = Replica::open(&rows)?;
        Ok((step(&mut replica)?, replica.finish()?))
    })
}

/// Writes the rows and values of `changes`, and returns the size of the values that were deleted.
fn save(transaction: &WriteTransaction, store: &str, changes: &mut Changes) -> Result<u64> {
    let mut table = transaction.open_table(MERGING)?;
    let (mut values, mut expiries) =
        (transaction.open_table(VALUES)?, transaction.open_table(EXPIRIES)?);
    for (name, row) in std::mem::take(&mut changes.rows) {
        let name = row_of(store, &name);
        match row {
            Some(row) => drop(table.insert(name.as_str(), row.as_slice())?),
            None => drop(table.remove(name.as_str())?),
        }
    }
    if changes.values.values().any(Option::is_some) {
        spacer::insert(&mut values, store, changes.values.len())?;
    }
    let mut freed = 0;
    for (name, stored) in &changes.values {
        let (bucket, key) = split_name(name)?;
        let name = (store, bucket, key);
        expiry::set(&mut expiries, name, stored.as_ref().and_then(|it| it.expires_at_millis))?;
        match stored {
            Some(stored) => drop(values.insert(name, stored.value.as_slice())?),
            None => freed += values.remove(name)?.map_or(0, |old| 2 * old.value().len() as u64),
        }
    }
    Ok(freed)
}

/// Records that rows of `store` are lost, before that loss is accepted. Its vector would make its peers delete those keys too.
/// The lost rows may have been all that showed it to be a replica, so every store is marked. Blocks.
pub(in crate::state) fn mark_incomplete(database: &Database, store: &str) -> Result<()> {
    let name = row_of(store, Head::ROW);
    database.write_blocking(move |transaction| {
        let mut table = transaction.open_table(MERGING)?;
        let known = table.row(&name)?.and_then(|row| wire::decode_large::<Head>(&row).ok());
        let site = known.and_then(|head| head.site);
        let head = wire::encode(&Head { stage: Stage::Incomplete, site, ..Head::default() });
        table.insert(
            name.as_str(),
            head.context("can't mark the store as incomplete")?.as_slice(),
        )?;
        Ok(())
    })
}
