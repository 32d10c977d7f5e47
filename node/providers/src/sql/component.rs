//! The SQL databases of a component provider. Its results have the same limits as those of any backend.

use std::sync::Arc;

use futures::future::BoxFuture;
use wattle_contracts::provider::{SqlError, SqlReply, SqlStatement};
use wattle_runtime::{Actor, CallContext, ComponentTransaction};

use super::{Databases, RowCollector, Transaction};
use crate::error::BackendError;

/// A component's databases, for one request.
pub struct ComponentDatabases {
    /// The component.
    pub actor: Arc<Actor>,
    /// The context of the request.
    pub context: CallContext,
}

impl Databases for ComponentDatabases {
    fn run<'a>(
        &'a self,
        database: &'a str,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>> {
        Box::pin(async move {
            let ran = self.actor.sql(self.context.clone(), database, statement).await;
            checked(ran.map_err(SqlError::of_call)??)
        })
    }

    fn begin<'a>(
        &'a self,
        database: &'a str,
    ) -> BoxFuture<'a, Result<Box<dyn Transaction>, SqlError>> {
        Box::pin(async move {
            let begun = self.actor.begin_transaction(self.context.clone(), database).await;
            Ok(Box::new(begun.map_err(SqlError::of_call)??) as Box<dyn Transaction>)
        })
    }

    /// Always succeeds, since the scheduler monitors the component.
    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(std::future::ready(Ok(())))
    }
}

impl Transaction for ComponentTransaction {
    fn run(&mut self, statement: SqlStatement) -> BoxFuture<'_, Result<SqlReply, SqlError>> {
        Box::pin(
            async move { checked(Self::run(self, statement).await.map_err(SqlError::of_call)??) },
        )
    }

    fn end(self: Box<Self>, commit: bool) -> BoxFuture<'static, Result<(), SqlError>> {
        Box::pin(async move { Self::end(*self, commit).await.map_err(SqlError::of_call)? })
    }
}

fn checked(reply: SqlReply) -> Result<SqlReply, SqlError> {
    match reply {
        SqlReply::Rows(found) => RowCollector::checked(found),
        reply => Ok(reply),
    }
}
