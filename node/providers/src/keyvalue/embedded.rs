//! The embedded backend: a store in the database of its home.

use futures::future::BoxFuture;
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::{KeyValueReply, KeyValueRequest};
use wattle_node_storage::state::{KeySnapshot, KeyValueTables, StoreAway, StoreReadError};

use super::{KeyPage, Store};
use crate::error::BackendError;

/// A reply, or the request of a store that has left this node or provider.
pub(super) type Handled = Result<KeyValueReply, (StoreAway, KeyValueRequest)>;

/// The store of one provider. It has no connection, so creating it costs nothing.
#[derive(Clone, Copy)]
pub struct EmbeddedStore<'a> {
    tables: &'a KeyValueTables,
    provider: &'a ComponentId,
}

impl<'a> EmbeddedStore<'a> {
    /// The store of `provider` in `tables`.
    pub fn new(tables: &'a KeyValueTables, provider: &'a ComponentId) -> Self {
        Self { tables, provider }
    }

    /// [`Store::handle`] without a box, for a caller that follows a store that has left.
    #[expect(clippy::result_large_err, reason = "the request is handed back, to be sent elsewhere")]
    pub(super) fn try_handle(
        self,
        request: KeyValueRequest,
    ) -> impl Future<Output = Handled> + use<'a> {
        self.tables.handle(self.provider, request)
    }
}

impl Store for EmbeddedStore<'_> {
    fn handle(&self, request: KeyValueRequest) -> BoxFuture<'_, KeyValueReply> {
        Box::pin(async move {
            let handled = self.try_handle(request).await;
            handled.unwrap_or_else(|(away, _)| KeyValueReply::Failed(away.to_string()))
        })
    }

    /// The cursor is the last bucket and key, as JSON.
    fn keys(&self, from: Option<String>) -> BoxFuture<'_, Result<KeyPage, BackendError>> {
        Box::pin(async move {
            let after = from.map(|from| serde_json::from_str(&from)).transpose();
            let after = after.map_err(|error| BackendError::Rejected(error.into()))?;
            let keys = self.tables.keys_after(&self.provider.to_string(), after).await?;
            let next = keys.last().map(serde_json::to_string).transpose();
            Ok(KeyPage { next: next.map_err(BackendError::other)?, keys })
        })
    }

    fn snapshot(&self) -> BoxFuture<'_, Result<Option<KeySnapshot>, BackendError>> {
        Box::pin(async move { Ok(Some(self.tables.snapshot(&self.provider.to_string()).await?)) })
    }

    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(async move { self.keys(None).await.map(drop) })
    }
}

impl From<StoreReadError> for BackendError {
    fn from(error: StoreReadError) -> Self {
        match error {
            StoreReadError::Away(away) => Self::Moved(away.into()),
            StoreReadError::Damaged(error) => Self::Damaged(format!("{error:#}").into()),
            StoreReadError::Failed(error) => Self::other(format!("{error:#}")),
        }
    }
}
