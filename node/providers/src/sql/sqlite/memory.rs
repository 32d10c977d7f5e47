//! SQLite databases in memory, for the simulator. Statements follow the rules of the embedded backend, but nothing waits,
//! and time and randomness come from an [`SqlEnvironment`].
//!
//! A transaction works on a copy of its database, which replaces the original at the commit. Readers see the last commit
//! meanwhile, as they do with a write-ahead log.

mod environment;
mod frozen;

use std::collections::BTreeMap;
use std::future::ready;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use rusqlite::backup::{Backup, StepResult};
use wattle_contracts::provider::{SqlError, SqlErrorKind, SqlReply, SqlStatement};
use wattle_node_storage::state::Reserve;

pub use self::environment::SqlEnvironment;
use super::connection::{BUSY_TIMEOUT, Guarded};
use super::quota::Quota;
use super::statement::{self, explain};
use super::{MAX_DATABASES, too_many_databases};
use crate::error::BackendError;
use crate::sql::{Databases, Transaction};

/// The databases of one provider. Every future that they return is ready at once.
pub struct MemoryDatabases {
    open: Mutex<BTreeMap<String, Arc<Mutex<MemoryDatabase>>>>,
    /// Limits the heap, which holds the data too.
    quota: Arc<Quota>,
}

struct MemoryDatabase {
    committed: Guarded,
    /// Alive while a transaction is open.
    write_lock: Weak<()>,
}

struct MemoryTransaction {
    database: Arc<Mutex<MemoryDatabase>>,
    copy: Guarded,
    quota: Arc<Quota>,
    _write_lock: Arc<()>,
}

impl Default for MemoryDatabases {
    fn default() -> Self {
        Self { open: Mutex::default(), quota: Quota::in_memory() }
    }
}

impl MemoryDatabases {
    /// The time for which the embedded backend waits for one other writer. These databases fail as busy at once instead.
    pub const BUSY_TIMEOUT: Duration = BUSY_TIMEOUT;

    /// Whether `statement` is valid and may change `database`.
    pub fn is_write(&self, database: &str, statement: &SqlStatement) -> bool {
        self.database(database).is_ok_and(|database| database.lock().is_write(statement))
    }

    fn database(&self, name: &str) -> Result<Arc<Mutex<MemoryDatabase>>, SqlError> {
        let mut open = self.open.lock();
        if let Some(database) = open.get(name) {
            return Ok(Arc::clone(database));
        }
        if open.len() >= MAX_DATABASES {
            return Err(too_many_databases());
        }
        let database = MemoryDatabase { committed: connect(None)?, write_lock: Weak::new() };
        Ok(Arc::clone(open.entry(name.to_owned()).or_insert(Arc::new(Mutex::new(database)))))
    }
}

impl MemoryDatabase {
    fn is_write(&self, statement: &SqlStatement) -> bool {
        statement::prepare(&self.committed, statement).is_ok_and(|prepared| !prepared.readonly())
    }

    fn check_unlocked(&self) -> Result<(), SqlError> {
        if self.write_lock.strong_count() > 0 {
            return Err(SqlError::new(SqlErrorKind::Busy, "database is locked"));
        }
        Ok(())
    }

    fn run(&mut self, statement: &SqlStatement) -> Result<SqlReply, SqlError> {
        if let Err(locked) = self.check_unlocked()
            && self.is_write(statement)
        {
            return Err(locked);
        }
        let reply = statement::run_alone(&self.committed, statement);
        self.settle()?;
        reply
    }

    /// Rolls back a failed statement, and replaces a connection that the next caller must not get.
    fn settle(&mut self) -> Result<(), SqlError> {
        if !self.committed.settle() {
            self.committed = connect(Some(&self.committed))?;
        }
        Ok(())
    }
}

impl Databases for MemoryDatabases {
    fn run<'a>(
        &'a self,
        database: &'a str,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>> {
        let _charged = self.quota.enter();
        let reply = self.database(database).and_then(|database| database.lock().run(&statement));
        Box::pin(ready(reply))
    }

    fn begin<'a>(
        &'a self,
        database: &'a str,
    ) -> BoxFuture<'a, Result<Box<dyn Transaction>, SqlError>> {
        let _charged = self.quota.enter();
        let begun = self.database(database).and_then(|database| {
            let mut original = database.lock();
            original.check_unlocked()?;
            let copy = connect(Some(&original.committed))?;
            statement::begin(&copy)?;
            let (quota, _write_lock) = (Arc::clone(&self.quota), Arc::new(()));
            original.write_lock = Arc::downgrade(&_write_lock);
            drop(original);
            let transaction = MemoryTransaction { database, copy, quota, _write_lock };
            Ok(Box::new(transaction) as Box<dyn Transaction>)
        });
        Box::pin(ready(begun))
    }

    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(ready(Ok(())))
    }

    fn names(&self) -> Option<Vec<String>> {
        Some(self.open.lock().keys().cloned().collect())
    }
}

impl Transaction for MemoryTransaction {
    fn run(&mut self, statement: SqlStatement) -> BoxFuture<'_, Result<SqlReply, SqlError>> {
        let _charged = self.quota.enter();
        Box::pin(ready(statement::run(&self.copy, &statement)))
    }

    fn try_run(&mut self, statement: SqlStatement) -> BoxFuture<'_, Result<SqlReply, SqlError>> {
        let _charged = self.quota.enter();
        Box::pin(ready(statement::try_run(&self.copy, &statement)))
    }

    fn end(self: Box<Self>, commit: bool) -> BoxFuture<'static, Result<(), SqlError>> {
        let _charged = self.quota.enter();
        let mut ended = statement::end(&self.copy, commit);
        if commit && ended.is_ok() {
            let mut database = self.database.lock();
            database.committed = self.copy;
            ended = database.settle();
        }
        Box::pin(ready(ended))
    }
}

/// Opens a new database, which is empty or a copy of `original`.
fn connect(original: Option<&Guarded>) -> Result<Guarded, SqlError> {
    let mut connection = environment::connect().map_err(explain)?;
    if let Some(original) = original {
        let backup = Backup::new(original.of_component(), &mut connection).map_err(explain)?;
        if backup.step(-1).map_err(explain)? != StepResult::Done {
            return Err(SqlError::new(SqlErrorKind::Other, "the database can't be copied"));
        }
    }
    let settings = "PRAGMA foreign_keys = ON; PRAGMA temp_store = MEMORY";
    connection.execute_batch(settings).map_err(explain)?;
    // The empty path is on no disk, so this machine's free space has no effect.
    Guarded::restrict(connection, Reserve::of(Path::new(""))).map_err(explain)
}
