//! Databases that components can use.

use std::sync::Arc;

use futures::future::BoxFuture;
use wattle_contracts::provider::{SqlError, SqlReply, SqlStatement};

use super::CallContext;

/// An SQL database that a component has opened through `wattle:sql`.
pub trait SqlDatabase: Send + Sync + 'static {
    /// Runs a statement outside any transaction.
    fn run<'a>(
        &'a self,
        context: &'a CallContext,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>>;

    /// Begins a transaction.
    fn begin<'a>(
        &'a self,
        context: &'a CallContext,
    ) -> BoxFuture<'a, Result<Arc<dyn SqlTransaction>, SqlError>>;
}

/// An open transaction. Implementations must roll it back when it is dropped without having been ended.
pub trait SqlTransaction: Send + Sync + 'static {
    /// Runs a statement in it.
    fn run<'a>(
        &'a self,
        context: &'a CallContext,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>>;

    /// Commits the transaction if `commit` is set, and otherwise rolls it back.
    fn end<'a>(
        &'a self,
        context: &'a CallContext,
        commit: bool,
    ) -> BoxFuture<'a, Result<(), SqlError>>;
}
