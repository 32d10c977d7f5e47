//! Embedded databases for a caller that may not change them. Its statements run on snapshots, which are never committed.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::provider::{SqlError, SqlErrorKind, SqlReply, SqlStatement};
use wattle_contracts::record::Backend;

use super::{Databases, Transaction};
use crate::backends::{BackendSource, Service};
use crate::error::BackendError;

/// Maximum number of snapshots of one store that one node has open, so that others get a connection too.
const MAX_SNAPSHOTS_OF_NODE: usize = 2;

/// The turns of the nodes that are reading.
#[derive(Default)]
pub struct ReaderTurns(Mutex<HashMap<(NodeId, ComponentId), Weak<Semaphore>>>);

impl ReaderTurns {
    /// Those of `node` for `store`.
    pub fn of(&self, node: NodeId, store: &ComponentId) -> Arc<Semaphore> {
        let mut all = self.0.lock();
        all.retain(|_, turns| turns.strong_count() > 0);

        let known = all.entry((node, store.clone())).or_default();
        let turns =
            known.upgrade().unwrap_or_else(|| Arc::new(Semaphore::new(MAX_SNAPSHOTS_OF_NODE)));
        *known = Arc::downgrade(&turns);
        turns
    }
}

/// Wraps backends, their databases or a transaction, and refuses the statements that write.
pub struct QueriesOnly<T> {
    inner: T,
    turns: Arc<Semaphore>,
    /// Held by a transaction.
    _turn: Option<OwnedSemaphorePermit>,
    refuse: Arc<dyn Fn() -> SqlError + Send + Sync>,
}

impl<T> QueriesOnly<T> {
    /// Wraps `inner`. `refuse` records a refusal, and returns its error.
    pub fn new(
        inner: T,
        turns: Arc<Semaphore>,
        refuse: impl Fn() -> SqlError + Send + Sync + 'static,
    ) -> Self {
        Self { inner, turns, _turn: None, refuse: Arc::new(refuse) }
    }

    fn wrap<U>(&self, inner: U, turn: Option<OwnedSemaphorePermit>) -> QueriesOnly<U> {
        QueriesOnly {
            inner,
            turns: Arc::clone(&self.turns),
            _turn: turn,
            refuse: Arc::clone(&self.refuse),
        }
    }
}

impl<B: BackendSource + Send + Sync> BackendSource for QueriesOnly<Arc<B>> {
    async fn open_backend(
        &self,
        provider: &ComponentId,
        backend: &Backend,
    ) -> Result<Service, BackendError> {
        match B::open_backend(&self.inner, provider, backend).await? {
            Service::Sql(databases) => Ok(Service::Sql(Arc::new(self.wrap(databases, None)))),
            _ => Err((self.refuse)().into()),
        }
    }
}

impl Databases for QueriesOnly<Arc<dyn Databases>> {
    fn run<'a>(
        &'a self,
        database: &'a str,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>> {
        Box::pin(async move {
            let mut snapshot = self.begin(database).await?;
            let reply = snapshot.run(statement).await?;
            snapshot.end(false).await.map(|()| reply)
        })
    }

    fn begin<'a>(
        &'a self,
        database: &'a str,
    ) -> BoxFuture<'a, Result<Box<dyn Transaction>, SqlError>> {
        Box::pin(async move {
            // Opening a database creates it, and a store has room for only so many.
            if self.inner.names().is_some_and(|all| all.iter().all(|name| name != database)) {
                let why = format!(
                    "none of the store's `writers` has created the database `{database}` yet"
                );
                return Err(SqlError::new(SqlErrorKind::NoSuchTable, why));
            }

            let turn = Arc::clone(&self.turns).acquire_owned().await.ok();
            let Some(snapshot) = self.inner.begin_read(database).await? else {
                return Err((self.refuse)());
            };
            Ok(Box::new(self.wrap(snapshot, turn)) as Box<dyn Transaction>)
        })
    }

    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        self.inner.check()
    }
}

impl Transaction for QueriesOnly<Box<dyn Transaction>> {
    fn run(&mut self, statement: SqlStatement) -> BoxFuture<'_, Result<SqlReply, SqlError>> {
        Box::pin(async move {
            match self.inner.run(statement).await? {
                SqlReply::Failed(_) => Err((self.refuse)()),
                reply => Ok(reply),
            }
        })
    }

    fn end(self: Box<Self>, _commit: bool) -> BoxFuture<'static, Result<(), SqlError>> {
        self.inner.end(false)
    }
}
