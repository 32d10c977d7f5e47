//! A database at the calling end. A transaction stays on the node that has begun it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::time::Instant;
use wattle_contracts::call::Source;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::provider::{
    SqlError, SqlErrorKind, SqlOperation as Op, SqlReply, SqlStatement,
};
use wattle_runtime::{CallContext, SqlDatabase, SqlTransaction};

/// Timeout for notifying the node of an abandoned transaction, which also ends by itself.
const ROLL_BACK_TIMEOUT: Duration = Duration::from_secs(5);

/// The link from a component to one database: it authorizes each operation, and forwards it to the serving node.
pub trait DatabaseLink: Clone + Send + Sync + 'static {
    /// The calling component.
    fn source(&self) -> &ComponentId;

    /// Executes `operation`; on the node `at`, if that has its transaction open.
    fn ask(
        &self,
        context: &CallContext,
        operation: Op,
        at: Option<NodeId>,
    ) -> impl Future<Output = Result<SqlReply, SqlError>> + Send;
}

/// The database at the end of a link, as a component uses it.
pub struct RoutedDatabase<L>(pub L);

impl<L: DatabaseLink> SqlDatabase for RoutedDatabase<L> {
    fn run<'a>(
        &'a self,
        context: &'a CallContext,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>> {
        Box::pin(self.0.ask(context, Op::Run(statement), None))
    }

    fn begin<'a>(
        &'a self,
        context: &'a CallContext,
    ) -> BoxFuture<'a, Result<Arc<dyn SqlTransaction>, SqlError>> {
        Box::pin(async move {
            let SqlReply::Begun { node, transaction } =
                self.0.ask(context, Op::Begin, None).await?
            else {
                return Err(SqlError::new(
                    SqlErrorKind::Other,
                    "the response does not contain a transaction",
                ));
            };
            let (database, is_over) = (self.0.clone(), AtomicBool::default());
            let open = OpenTransaction { database, node, transaction, is_over };
            Ok(Arc::new(open) as Arc<dyn SqlTransaction>)
        })
    }
}

/// A transaction that a component has open.
struct OpenTransaction<L: DatabaseLink> {
    database: L,
    /// The node on which it is open, and its id there.
    node: NodeId,
    transaction: u64,
    /// Whether that node knows that the transaction has ended.
    is_over: AtomicBool,
}

impl<L: DatabaseLink> SqlTransaction for OpenTransaction<L> {
    fn run<'a>(
        &'a self,
        context: &'a CallContext,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>> {
        let operation = Op::RunIn(self.transaction, statement);
        Box::pin(self.database.ask(context, operation, Some(self.node)))
    }

    fn end<'a>(
        &'a self,
        context: &'a CallContext,
        commit: bool,
    ) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            let end = if commit { Op::Commit } else { Op::RollBack };
            let ended = self.database.ask(context, end(self.transaction), Some(self.node)).await;
            self.is_over.store(true, Ordering::Relaxed);
            ended.map(drop)
        })
    }
}

impl<L: DatabaseLink> Drop for OpenTransaction<L> {
    fn drop(&mut self) {
        if self.is_over.load(Ordering::Relaxed) {
            return;
        }
        // There is no runtime when the process exits.
        let Ok(runtime) = Handle::try_current() else { return };
        let (database, node, transaction) = (self.database.clone(), self.node, self.transaction);
        runtime.spawn(async move {
            let until = Instant::now() + ROLL_BACK_TIMEOUT;
            let context = CallContext::new(Source::Component(database.source().clone()), until);
            _ = database.ask(&context, Op::RollBack(transaction), Some(node)).await;
        });
    }
}
