//! An operator's queries on one snapshot of a database that apps are writing to.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use wattle_contracts::provider::{SqlError, SqlReply, SqlStatement};

use super::SqliteTransaction;
use super::connection::Guarded;
use super::pool::Pool;
use super::statement::{explain, prepare, run_prepared};
use crate::sql::Transaction;
use crate::sql::script::not_a_query;

/// A transaction without the turn to write. It is never committed.
pub(super) struct ReadTransaction {
    inner: SqliteTransaction,
    /// One for all statements, so that many short ones give way too.
    eviction: Shared<BoxFuture<'static, SqlError>>,
}

impl ReadTransaction {
    pub(super) async fn begin(pool: Arc<Pool>) -> Result<Self, SqlError> {
        let begin = |connection: &Guarded| {
            connection.run("BEGIN").map_err(explain)?;
            // The first read fixes the snapshot.
            connection.number("PRAGMA schema_version").map_err(explain)
        };
        let (_, connection) = Arc::clone(&pool).take_for_operator().await?.work(begin).await?;
        let eviction = async move { pool.eviction().await }.boxed().shared();
        Ok(Self { inner: SqliteTransaction::new(connection), eviction })
    }
}

impl Transaction for ReadTransaction {
    fn run(&mut self, statement: SqlStatement) -> BoxFuture<'_, Result<SqlReply, SqlError>> {
        let eviction = self.eviction.clone();
        let query = self.inner.work(move |connection| {
            let prepared = prepare(connection, &statement)?;
            if !prepared.readonly() {
                return Ok(SqlReply::Failed(not_a_query()));
            }

            // A function may write all the same, as `optimize()` of FTS3 does.
            let changes = connection.of_component().total_changes();
            let reply = run_prepared(connection, prepared, &statement)?;
            let has_written = connection.of_component().total_changes() != changes;
            Ok(if has_written { SqlReply::Failed(not_a_query()) } else { reply })
        });
        Box::pin(async move {
            tokio::select! {
                outcome = query => outcome,
                error = eviction => Err(error),
            }
        })
    }

    fn end(self: Box<Self>, _commit: bool) -> BoxFuture<'static, Result<(), SqlError>> {
        Box::new(self.inner).end(false)
    }
}
