//! A snapshot of the node's database, copied while the node goes on writing.
//!
//! redb's file can't be copied while it is open: pages of several moments would be mixed. So the rows of one read
//! transaction are written to a new database.

use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use redb::{
    Key, ReadTransaction, ReadableTable as _, ReadableTableMetadata as _, TableDefinition,
    TableHandle as _, Value,
};
use wattle_node_local::data_dir;

use super::database::{Routine, TAIL};
use super::{Database, catch_damage, keyvalue, messages};

/// Approximate size of one transaction, in bytes.
const BYTES_PER_TRANSACTION: usize = 32 << 20;

/// Receives the number of rows copied, and the total. An error aborts the copy.
type OnProgress<'a> = dyn FnMut(u64, u64) -> Result<()> + 'a;

/// The database at one moment. Its file keeps deleted rows until this is dropped.
pub struct DatabaseSnapshot {
    read: ReadTransaction,
    /// The writes that waited in the tail.
    tail: Vec<Routine>,
}

impl DatabaseSnapshot {
    /// Fails if a repair has left out data, and no operator has accepted that.
    pub fn begin(database: &Database) -> Result<Self> {
        if let Some(store) = database.losses().get().first_irreplaceable() {
            bail!(
                "`{store}` has lost data that the previous backup may still have: restore that, or accept the loss \
                 (wattle store check says how)"
            );
        }
        let (read, tail) = catch_damage(|| database.read_with_tail(|_| true))?;
        Ok(Self { read, tail })
    }

    /// Writes all rows to a new database at `to`.
    pub fn copy_to(self, to: &Path, on_progress: &mut OnProgress<'_>) -> Result<()> {
        // redb would create a world-readable file.
        drop(data_dir::open_private(to)?);
        let Self { read, tail } = self;
        let to = builder().create(to)?;
        catch_damage(|| {
            // The copy has no tail.
            let names = read.list_tables()?.map(|table| table.name().to_owned());
            let names: Vec<String> = names.filter(|name| name != TAIL.name()).collect();
            let mut copy = Copy { read, to, done: 0, of: 0, on_progress };
            // First count the rows, then copy them.
            for counting in [true, false] {
                for name in &names {
                    copy.table(name, counting)?;
                }
            }

            let transaction = copy.to.begin_write()?;
            tail.iter().try_for_each(|write| write.apply(&transaction))?;
            Ok(transaction.commit()?)
        })
    }
}

/// Verifies the checksums of all pages of a database that is not in use. This changes its file.
pub fn check_database_copy(path: &Path) -> Result<()> {
    catch_damage(|| {
        ensure!(builder().open(path)?.check_integrity()?, "it fails the integrity check");
        Ok(())
    })
}

fn builder() -> redb::Builder {
    let mut builder = redb::Builder::new();
    builder.set_cache_size(2 * BYTES_PER_TRANSACTION);
    builder
}

struct Copy<'t, 'f> {
    read: ReadTransaction,
    to: redb::Database,
    done: u64,
    of: u64,
    on_progress: &'t mut OnProgress<'f>,
}

impl Copy<'_, '_> {
    /// Copies or counts one table. Its name determines its type; the names of record tables vary.
    fn table(&mut self, name: &str, counting: bool) -> Result<()> {
        let copied = match name {
            name if name == keyvalue::VALUES.name() => self.rows(keyvalue::VALUES, counting),
            name if name == messages::HEADS.name() => self.rows(messages::HEADS, counting),
            name if name == messages::BODIES.name() => self.rows(messages::BODIES, counting),
            name if name == messages::NEXT.name() => self.rows(messages::NEXT, counting),
            name if name == messages::CLOCK.name() => self.rows(messages::CLOCK, counting),
            name if name == messages::FLOORS.name() => self.rows(messages::FLOORS, counting),
            name if name == messages::HANDLED.name() => self.rows(messages::HANDLED, counting),
            name => self.rows(TableDefinition::<&str, &[u8]>::new(name), counting),
        };
        copied.with_context(|| format!("can't copy the table `{name}` of the database"))
    }

    fn rows<K, V>(&mut self, table: TableDefinition<'_, K, V>, counting: bool) -> Result<()>
    where
        K: Key + 'static,
        V: Value + 'static,
    {
        let from = self.read.open_table(table)?;
        if counting {
            self.of += from.len()?;
            return Ok(());
        }
        let mut rows = from.iter()?;
        let mut is_over = false;
        while !is_over {
            let write = self.to.begin_write()?;
            let mut to = write.open_table(table)?;
            let mut bytes = 0;
            while bytes < BYTES_PER_TRANSACTION {
                let Some(row) = rows.next() else {
                    is_over = true;
                    break;
                };
                let (key, value) = row?;
                let (key, value) = (key.value(), value.value());
                bytes += K::as_bytes(&key).as_ref().len() + V::as_bytes(&value).as_ref().len();
                to.insert(&key, &value)?;
                self.done += 1;
                if self.done.is_multiple_of(1024) {
                    (self.on_progress)(self.done, self.of)?;
                }
            }
            drop(to);
            write.commit()?;
        }
        (self.on_progress)(self.done, self.of)
    }
}

#[cfg(test)]
mod tests {
    use redb::ReadableDatabase as _;
    use wattle_contracts::provider::{KeyValueOperation as Op, KeyValueReply, KeyValueRequest};

    use super::*;
    use crate::state::KeyValueTables;

    async fn set(database: &Database, key: &str, value: &[u8]) {
        let operation = Op::Set(key.into(), value.to_vec());
        let request = KeyValueRequest { bucket: "b".into(), operation };
        let store = "app/store".parse().unwrap();
        let reply = KeyValueTables::new(database.clone()).handle(&store, request).await.unwrap();
        assert!(!matches!(reply, KeyValueReply::Failed(_)), "{reply:?}");
    }

    fn values(path: &Path) -> Vec<(String, Vec<u8>)> {
        let database = redb::Database::open(path).unwrap();
        let read = database.begin_read().unwrap();
        let table = read.open_table(keyvalue::VALUES).unwrap();
        let row = |row: Result<(redb::AccessGuard<'_, _>, redb::AccessGuard<'_, &[u8]>), _>| {
            let (key, value) = row.unwrap();
            let (store, _, key): (&str, &str, &str) = key.value();
            (!keyvalue::is_spacer(store)).then(|| (key.to_owned(), value.value().to_vec()))
        };
        table.iter().unwrap().filter_map(row).collect()
    }

    #[tokio::test]
    async fn a_copy_keeps_the_deadlines_of_keys() {
        let folder = tempfile::tempdir().unwrap();
        let (path, to) = (folder.path().join("db"), folder.path().join("copy"));
        let database = Database::open(&path).unwrap();
        let tables = KeyValueTables::new(database.clone());
        let operation = Op::SetExpiring { key: "a".into(), value: vec![1], ttl_millis: 3_600_000 };
        let request = KeyValueRequest { bucket: "b".into(), operation };
        tables.handle(&"app/store".parse().unwrap(), request).await.unwrap();
        DatabaseSnapshot::begin(&database).unwrap().copy_to(&to, &mut |_, _| Ok(())).unwrap();
        let copy = KeyValueTables::new(Database::open(&to).unwrap());
        let rows = copy.rows_after("app/store", None).await.unwrap();
        assert!(rows[0].expires_at_millis.is_some());
        assert_eq!(rows, tables.rows_after("app/store", None).await.unwrap());
    }

    #[tokio::test]
    async fn a_copy_has_the_rows_of_one_moment_and_damage_to_it_is_found() {
        let folder = tempfile::tempdir().unwrap();
        let (path, to) = (folder.path().join("db"), folder.path().join("copy"));
        let database = Database::open(&path).unwrap();
        set(&database, "a", b"the first value").await;
        let snapshot = DatabaseSnapshot::begin(&database).unwrap();
        set(&database, "a", b"another").await;
        set(&database, "b", b"later").await;
        let mut told = Vec::new();
        let mut on_progress = |done, of| {
            told.push((done, of));
            Ok(())
        };
        snapshot.copy_to(&to, &mut on_progress).unwrap();
        assert_eq!(told.last(), Some(&(2, 2)), "the key and its spacer");
        check_database_copy(&to).unwrap();
        assert_eq!(values(&to), [("a".into(), b"the first value".to_vec())]);

        let mut bytes = std::fs::read(&to).unwrap();
        let at = bytes.windows(15).position(|part| part == b"the first value").unwrap();
        bytes[at] ^= 1;
        std::fs::write(&to, bytes).unwrap();
        check_database_copy(&to).unwrap_err();
    }
}
