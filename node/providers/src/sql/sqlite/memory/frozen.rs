//! One committed state of databases in memory, as a simulated read-only copy has it.

use std::future::ready;
use std::sync::Arc;

use futures::future::BoxFuture;
use wattle_contracts::provider::{SqlError, SqlErrorKind, SqlReply, SqlStatement};

use super::{MemoryDatabases, connect};
use crate::error::BackendError;
use crate::sql::{Databases, Transaction};

const REFUSAL: &str = "the database is a read-only copy on this node";

#[derive(Clone)]
struct Frozen(Arc<MemoryDatabases>);

/// Nothing changes, so a transaction is just a sequence of queries.
struct FrozenTransaction {
    databases: Frozen,
    name: String,
}

impl MemoryDatabases {
    /// A copy of the committed data, which refuses writes.
    pub fn frozen(&self) -> Result<Arc<dyn Databases>, SqlError> {
        let copy = Self::default();
        for (name, original) in &*self.open.lock() {
            let _charged = copy.quota.enter();
            copy.database(name)?.lock().committed = connect(Some(&original.lock().committed))?;
        }
        Ok(Arc::new(Frozen(Arc::new(copy))))
    }
}

impl Frozen {
    fn query(&self, name: &str, statement: &SqlStatement) -> Result<SqlReply, SqlError> {
        let _charged = self.0.quota.enter();
        let database = self.0.database(name)?;
        let mut database = database.lock();
        // `spin:sqlite` reads the counters before a write, which must get the refusal below.
        database.committed.counters().note_transaction();
        if database.is_write(statement) {
            return Err(SqlError::new(SqlErrorKind::Refused, REFUSAL));
        }
        database.run(statement)
    }
}

impl Databases for Frozen {
    fn run<'a>(
        &'a self,
        database: &'a str,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>> {
        Box::pin(ready(self.query(database, &statement)))
    }

    fn begin<'a>(
        &'a self,
        database: &'a str,
    ) -> BoxFuture<'a, Result<Box<dyn Transaction>, SqlError>> {
        let transaction = FrozenTransaction { databases: self.clone(), name: database.into() };
        Box::pin(ready(Ok(Box::new(transaction) as Box<dyn Transaction>)))
    }

    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        self.0.check()
    }
}

impl Transaction for FrozenTransaction {
    fn run(&mut self, statement: SqlStatement) -> BoxFuture<'_, Result<SqlReply, SqlError>> {
        self.databases.run(&self.name, statement)
    }

    fn end(self: Box<Self>, _: bool) -> BoxFuture<'static, Result<(), SqlError>> {
        Box::pin(ready(Ok(())))
    }
}
