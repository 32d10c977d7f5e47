//! A database at the calling end. A transaction stays on the node that has begun it.

use std::sync::Arc;
use std::time::Duration;

use futures::TryFutureExt as _;
use futures::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::time::Instant;
use wattle_contracts::call::Source;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::provider::{
    SqlError, SqlErrorKind, SqlOperation as Op, SqlReply, SqlStatement,
};
use wattle_runtime::{
    CallContext, OpenTransaction, PendingCommits, SqlDatabase, SqlTransaction, TransactionRoute,
};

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
    ) -> impl Future<Output = Result<LinkReply, SqlError>> + Send;

    /// See [`TransactionRoute::commits_with_statements`]. The transaction is open on `node`.
    fn commits_with_statements(&self, node: NodeId) -> bool;
}

/// The response to an operation.
pub struct LinkReply {
    /// The reply of the serving node.
    pub reply: SqlReply,
    /// If a transaction has begun: the earlier commits for which the calling end must wait, since its statements don't.
    pub seen: Option<PendingCommits>,
}

impl From<SqlReply> for LinkReply {
    fn from(reply: SqlReply) -> Self {
        Self { reply, seen: None }
    }
}

/// The database at the end of a link, as a component uses it.
pub struct RoutedDatabase<L>(pub L);

impl<L: DatabaseLink> SqlDatabase for RoutedDatabase<L> {
    fn run<'a>(
        &'a self,
        context: &'a CallContext,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>> {
        Box::pin(self.0.ask(context, Op::Run(statement), None).map_ok(|asked| asked.reply))
    }

    fn begin<'a>(
        &'a self,
        context: &'a CallContext,
    ) -> BoxFuture<'a, Result<Arc<dyn SqlTransaction>, SqlError>> {
        Box::pin(async move {
            let LinkReply { reply: SqlReply::Begun { node, transaction }, seen } =
                self.0.ask(context, Op::Begin, None).await?
            else {
                return Err(SqlError::new(
                    SqlErrorKind::Other,
                    "the response does not contain a transaction",
                ));
            };
            let route = Pinned { database: self.0.clone(), node };
            Ok(Arc::new(OpenTransaction::behind(route, transaction, seen))
                as Arc<dyn SqlTransaction>)
        })
    }
}

/// The link to a database, pinned to the node that has a transaction open.
struct Pinned<L> {
    database: L,
    node: NodeId,
}

impl<L: DatabaseLink> TransactionRoute for Pinned<L> {
    fn ask(
        &self,
        context: &CallContext,
        operation: Op,
    ) -> impl Future<Output = Result<SqlReply, SqlError>> + Send {
        self.database.ask(context, operation, Some(self.node)).map_ok(|asked| asked.reply)
    }

    fn commits_with_statements(&self) -> bool {
        self.database.commits_with_statements(self.node)
    }

    fn tell(&self, operation: Op) {
        // There is no runtime when the process exits.
        let Ok(runtime) = Handle::try_current() else { return };
        let database = self.database.clone();
        let node = self.node;
        runtime.spawn(async move {
            let until = Instant::now() + ROLL_BACK_TIMEOUT;
            let context = CallContext::new(Source::Component(database.source().clone()), until);
            _ = database.ask(&context, operation, Some(node)).await;
        });
    }
}
