//! The two stores of a copy, each on this node or on another one.

use std::sync::Arc;

use anyhow::{Result, bail};
use futures::future::BoxFuture;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::provider::{KeyValueOperation, KeyValueReply, KeyValueRequest};
use wattle_node_providers::keyvalue::KeyPage;

use crate::admin::StoreAdmin;
use crate::admin::transfer_protocol::{Answer, Transfer};

/// A store that is read or written by a copy.
pub(super) trait StoreEnd: Send + Sync {
    /// Executes an operation in a bucket.
    fn ask(&self, bucket: &str, what: KeyValueOperation) -> BoxFuture<'_, Result<KeyValueReply>>;

    /// One page of the keys of all buckets, starting at the cursor `from`.
    fn keys(&self, from: Option<String>) -> BoxFuture<'_, Result<KeyPage>>;
}

/// A store that a provider of the mesh has.
pub(super) struct ProviderStore {
    pub(super) stores: Arc<StoreAdmin>,
    pub(super) store: ComponentId,
    /// The node that serves it, with the session in which this one may use it; `None` where this node serves it.
    pub(super) elsewhere: Option<(NodeId, u64)>,
}

impl ProviderStore {
    async fn ask_node(&self, node: NodeId, what: &Transfer) -> Result<Answer> {
        self.stores.ask_node_again(node, &self.store, what).await
    }
}

impl StoreEnd for ProviderStore {
    fn ask(&self, bucket: &str, what: KeyValueOperation) -> BoxFuture<'_, Result<KeyValueReply>> {
        let request = KeyValueRequest { bucket: bucket.into(), operation: what };
        Box::pin(async move {
            let reply = match self.elsewhere {
                None => self.stores.providers.execute(&self.store, request).await?,
                Some((node, session)) => {
                    match self.ask_node(node, &Transfer::Operate { session, request }).await? {
                        Answer::Reply(reply) => reply,
                        other => bail!("unexpected response from node {}: {other:?}", node.short()),
                    }
                }
            };
            match reply {
                KeyValueReply::Failed(why) => bail!("`{}`: {why}", self.store),
                reply => Ok(reply),
            }
        })
    }

    fn keys(&self, from: Option<String>) -> BoxFuture<'_, Result<KeyPage>> {
        Box::pin(async move {
            let Some((node, session)) = self.elsewhere else {
                return Ok(self.stores.providers.keys(&self.store, from).await?);
            };
            match self.ask_node(node, &Transfer::Keys { session, from }).await? {
                Answer::Keys(page) => Ok(page),
                other => bail!("unexpected response from node {}: {other:?}", node.short()),
            }
        })
    }
}
