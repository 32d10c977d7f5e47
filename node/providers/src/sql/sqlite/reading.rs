//! An operator's queries on one snapshot of a database that apps are writing to.

use std::sync::Arc;

use futures::future::BoxFuture;
use wattle_contracts::provider::{SqlError, SqlReply, SqlStatement};

use super::SqliteTransaction;
use super::connection::Guarded;
use super::pool::Pool;
use super::statement::{explain, prepare, run_prepared};
use crate::sql::Transaction;
use crate::sql::script::not_a_query;

/// A transaction without the turn to write. It is never committed.
pub(super) struct ReadTransaction(SqliteTransaction);

impl ReadTransaction {
    pub(super) async fn begin(pool: Arc<Pool>) -> Result<Self, SqlError> {
        let begin = |connection: &Guarded| {
            connection.run("BEGIN").map_err(explain)?;
            // The first read fixes the snapshot.
            connection.number("PRAGMA schema_version").map_err(explain)
        };
        let (_, connection) = pool.take_for_operator().await?.work(begin).await?;
        Ok(Self(SqliteTransaction(Some(connection))))
    }
}

impl Transaction for ReadTransaction {
    fn run(&mut self, statement: SqlStatement) -> BoxFuture<'_, Result<SqlReply, SqlError>> {
        Box::pin(self.0.work(move |connection| {
            let prepared = prepare(connection, &statement)?;
            if !prepared.readonly() {
                return Ok(SqlReply::Failed(not_a_query()));
            }

            // A function may write all the same, as `optimize()` of FTS3 does.
            let changes = connection.of_component().total_changes();
            let reply = run_prepared(connection, prepared, &statement)?;
            let has_written = connection.of_component().total_changes() != changes;
            Ok(if has_written { SqlReply::Failed(not_a_query()) } else { reply })
        }))
    }

    fn end(self: Box<Self>, _commit: bool) -> BoxFuture<'static, Result<(), SqlError>> {
        Box::new(self.0).end(false)
    }
}
