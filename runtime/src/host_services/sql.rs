//! Databases that components can use.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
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
    /// Lets its statements return before the earlier commits that they see are durable, and returns those. The caller must
    /// then reveal nothing until they are. With `None`, the default, the statements wait by themselves.
    fn run_ahead(&self) -> Option<PendingCommits> {
        None
    }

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

/// Commits that can be read, but that a power cut or a failover can still take back. Clones are equal.
#[derive(Clone)]
pub struct PendingCommits(Arc<Shared<BoxFuture<'static, Result<(), SqlError>>>>);

impl PendingCommits {
    /// The commits that are durable when `wait` succeeds. It must not depend on a later transaction or on its caller.
    pub fn new(wait: impl Future<Output = Result<(), SqlError>> + Send + 'static) -> Self {
        Self(Arc::new(wait.boxed().shared()))
    }

    /// Waits until they are durable. An error means that they may be lost.
    pub fn durable(&self) -> impl Future<Output = Result<(), SqlError>> + Send + use<> {
        Shared::clone(&self.0)
    }

    /// The result of [`Self::durable`], if that is known by now.
    pub fn outcome(&self) -> Option<Result<(), SqlError>> {
        self.durable().now_or_never()
    }
}

impl PartialEq for PendingCommits {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}
