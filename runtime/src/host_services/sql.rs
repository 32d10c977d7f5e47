//! Databases that components can use.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::FutureExt as _;
use futures::future::{BoxFuture, OptionFuture, Shared};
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

    /// Runs the host's own `statements`, whose results nobody needs. They may wait for the next step, which then gets their error.
    ///
    /// A cancelled step may repeat one, which must then change nothing, or fail.
    fn stage<'a>(
        &'a self,
        context: &'a CallContext,
        statements: Vec<SqlStatement>,
    ) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            for statement in statements {
                self.run(context, statement).await?;
            }
            Ok(())
        })
    }

    /// Commits the transaction if `commit` is set, and otherwise rolls it back.
    fn end<'a>(
        &'a self,
        context: &'a CallContext,
        commit: bool,
    ) -> BoxFuture<'a, Result<(), SqlError>>;
}

/// Commits that can be read, but that a power cut or a failover can still take back. Clones are equal.
#[derive(Clone)]
pub struct PendingCommits(Arc<CommitWait>);

struct CommitWait {
    outcome: Shared<BoxFuture<'static, Result<(), SqlError>>>,
    /// A later commit has proved them durable.
    is_confirmed: AtomicBool,
}

impl PendingCommits {
    /// The commits that are durable when `wait` succeeds. It must not depend on a later transaction or on its caller.
    pub fn new(wait: impl Future<Output = Result<(), SqlError>> + Send + 'static) -> Self {
        let outcome = wait.boxed().shared();
        Self(Arc::new(CommitWait { outcome, is_confirmed: AtomicBool::new(false) }))
    }

    /// Waits until they are durable. An error means that they may be lost.
    pub fn durable(&self) -> impl Future<Output = Result<(), SqlError>> + Send + use<> {
        let is_confirmed = self.0.is_confirmed.load(Ordering::Relaxed);
        let outcome = (!is_confirmed).then(|| self.0.outcome.clone());
        OptionFuture::from(outcome).map(|outcome| outcome.unwrap_or(Ok(())))
    }

    /// Notes that a commit after them is durable. Their own outcome may be late, or lost on its way from another node.
    pub(super) fn confirm(&self) {
        self.0.is_confirmed.store(true, Ordering::Relaxed);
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
