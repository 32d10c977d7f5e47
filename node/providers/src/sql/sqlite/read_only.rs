//! Queries on the exported file of a database, or on a view of it. Neither ever changes.

use std::path::PathBuf;
use std::sync::Arc;

use futures::future::{self, BoxFuture};
use wattle_contracts::provider::{SqlError, SqlErrorKind, SqlReply, SqlStatement};

use super::connection::Guarded;
use super::pool::Pool;
use super::replica::View;
use super::statement;
use crate::error::BackendError;
use crate::sql::{Databases, Transaction};

/// One file, under any name. Since it has no writer, a transaction is just a sequence of queries.
#[derive(Clone)]
pub(crate) struct ReadOnlyFile {
    pool: Arc<Pool>,
    refusal: String,
}

impl ReadOnlyFile {
    pub(crate) fn new(file: PathBuf, refusal: String) -> Self {
        Self { pool: Pool::read_only(file), refusal }
    }

    pub(super) fn of_view(view: Arc<View>, refusal: String) -> Self {
        Self { pool: Pool::of_view(view), refusal }
    }

    fn query(&self, request: SqlStatement) -> BoxFuture<'static, Result<SqlReply, SqlError>> {
        let Self { pool, refusal } = self.clone();
        Box::pin(async move {
            let run = move |connection: &Guarded| {
                // `spin:sqlite` reads the counters before a write, which must get the refusal below.
                connection.counters().note_transaction();
                let prepared = statement::prepare(connection, &request)?;
                if !prepared.readonly() {
                    return Err(SqlError::new(SqlErrorKind::Refused, refusal));
                }
                statement::run_prepared_alone(connection, prepared, &request)
            };
            pool.take().await?.finish(run).await
        })
    }
}

impl Databases for ReadOnlyFile {
    fn run<'a>(
        &'a self,
        _: &'a str,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>> {
        self.query(statement)
    }

    fn begin<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<Box<dyn Transaction>, SqlError>> {
        Box::pin(future::ok(Box::new(self.clone()) as Box<dyn Transaction>))
    }

    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(async move { Ok(Arc::clone(&self.pool).take().await?.finish(|_| Ok(())).await?) })
    }
}

impl Transaction for ReadOnlyFile {
    fn run(&mut self, statement: SqlStatement) -> BoxFuture<'_, Result<SqlReply, SqlError>> {
        self.query(statement)
    }

    fn end(self: Box<Self>, _: bool) -> BoxFuture<'static, Result<(), SqlError>> {
        Box::pin(future::ok(()))
    }
}
