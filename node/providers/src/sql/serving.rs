//! Executes a request on the node that serves its provider.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::provider::{
    SqlError, SqlErrorKind, SqlOperation as Op, SqlReply, SqlRequest,
};
use wattle_contracts::record::Backend;

use super::{ComponentDatabases, Databases, Managed, Owner, Transactions};
use crate::backends::{BackendSource, LocalProvider, Service};

/// Maximum duration of a transaction, whose locks block others.
pub const MAX_TRANSACTION_TIME: Duration = Duration::from_secs(30);

tokio::task_local! {
    /// The time at which the current request is cancelled, for a backend that would rather refuse it earlier.
    pub(super) static DEADLINE: Instant;
}

/// The databases of all providers that a node serves.
pub struct ServedDatabases<'a, B> {
    /// The serving node.
    pub node: NodeId,
    /// Its backends.
    pub backends: &'a B,
    /// Its open transactions.
    pub transactions: &'a Transactions,
}

impl<B: BackendSource> ServedDatabases<'_, B> {
    /// Executes `request` for a component on any node. It is cancelled at `until`.
    pub async fn execute(
        self,
        (node, component): (NodeId, &ComponentId),
        (provider, local): (&ComponentId, LocalProvider<'_>),
        request: SqlRequest,
        until: Instant,
    ) -> SqlReply {
        let SqlRequest { database, operation } = request;
        let owner = Owner {
            node,
            component: component.clone(),
            provider: provider.clone(),
            database: database.clone(),
        };
        let done = async {
            // An open transaction needs no backend: it may end while its store is handed to a replica.
            let (databases, transactions) = (self.open(provider, local), self.transactions);
            match operation {
                Op::Run(statement) => Managed(&*databases.await?).run(&database, statement).await,
                Op::Begin => {
                    let begun = Managed(&*databases.await?).begin(&database).await?;
                    let until = until.min(Instant::now() + MAX_TRANSACTION_TIME);
                    let transaction = transactions.insert(owner, begun, until)?;
                    Ok(SqlReply::Begun { node: self.node, transaction })
                }
                Op::RunIn(id, statement) => transactions.run(id, &owner, statement).await,
                Op::Commit(id) => transactions.end(id, &owner, true).await.map(|()| SqlReply::Done),
                Op::CommitWith(id, statements) => {
                    transactions.commit_with(id, &owner, statements).await.map(|()| SqlReply::Done)
                }
                Op::RollBack(id) => Ok(roll_back(transactions, &owner, id, until).await),
            }
        };
        reply_by(until, DEADLINE.scope(until, done)).await
    }

    async fn open(
        &self,
        provider: &ComponentId,
        local: LocalProvider<'_>,
    ) -> Result<Arc<dyn Databases>, SqlError> {
        match local {
            LocalProvider::Backend(backend) => {
                open_databases(self.backends, provider, backend).await
            }
            LocalProvider::Component(actor, context) => {
                Ok(Arc::new(ComponentDatabases { actor, context }))
            }
        }
    }
}

/// Rolls back the transaction `id` of `owner`, whose provider may no longer be declared.
pub async fn roll_back(
    transactions: &Transactions,
    owner: &Owner,
    id: u64,
    until: Instant,
) -> SqlReply {
    let done = async { transactions.end(id, owner, false).await.map(|()| SqlReply::Done) };
    reply_by(until, done).await
}

/// The reply of a request that is cancelled at `until`.
async fn reply_by(
    until: Instant,
    done: impl Future<Output = Result<SqlReply, SqlError>>,
) -> SqlReply {
    let late = || {
        let why = "the database did not respond before the call's timeout: the request may have \
             been executed";
        Err(SqlError::new(SqlErrorKind::Unavailable, why))
    };
    timeout_at(until, done).await.unwrap_or_else(|_| late()).unwrap_or_else(SqlReply::Failed)
}

/// The databases of `provider` on its `backend`.
pub async fn open_databases(
    backends: &(impl BackendSource + ?Sized),
    provider: &ComponentId,
    backend: &Backend,
) -> Result<Arc<dyn Databases>, SqlError> {
    match backends.open_backend(provider, backend).await {
        Ok(Service::Sql(databases)) => Ok(databases),
        Ok(_) => {
            Err(SqlError::new(SqlErrorKind::Other, format!("`{provider}` has no SQL databases")))
        }
        Err(why) => Err(SqlError::new(SqlErrorKind::Unavailable, why.to_string())),
    }
}
