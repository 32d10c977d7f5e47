//! The two stores of a copy, each on this node or on another one.

use std::sync::Arc;

use anyhow::{Context as _, Result, bail};
use futures::future::BoxFuture;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::provider::{KeyValueOperation, KeyValueReply, KeyValueRequest};
use wattle_node_providers::keyvalue::KeyPage;
use wattle_node_storage::state::KeySnapshot;

use crate::admin::StoreAdmin;
use crate::admin::transfer_protocol::{Answer, Transfer};
use crate::keys::KeyStore;

const NO_EXPIRY: &str =
    "keys that expire can't be written to the destination, whose node needs Wattle 0.3 for them";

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

impl KeyStore for ProviderStore {
    fn ask<'a>(
        &'a self,
        bucket: &'a str,
        what: KeyValueOperation,
    ) -> BoxFuture<'a, Result<KeyValueReply>> {
        let is_write = what.is_write();
        let request = KeyValueRequest { bucket: bucket.into(), operation: what };
        Box::pin(async move {
            let reply = match self.elsewhere {
                None => self.stores.providers.execute(&self.store, request).await?,
                Some((node, session)) => {
                    let expires =
                        matches!(request.operation, KeyValueOperation::SetExpiring { .. });
                    let mut answer =
                        self.ask_node(node, &Transfer::Operate { session, request }).await;
                    if expires {
                        answer = answer.context(NO_EXPIRY);
                    }
                    match answer? {
                        Answer::Reply(reply) => reply,
                        other => bail!("unexpected response from node {}: {other:?}", node.short()),
                    }
                }
            };
            match reply {
                KeyValueReply::Failed(why) => bail!("`{}`: {why}", self.store),
                KeyValueReply::NoSuchStore | KeyValueReply::AccessDenied if is_write => {
                    bail!("`{}` refuses the bucket `{bucket}`", self.store)
                }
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

    fn snapshot(&self) -> BoxFuture<'_, Result<Option<KeySnapshot>>> {
        Box::pin(async move {
            match self.elsewhere {
                None => Ok(self.stores.providers.key_snapshot(&self.store).await?),
                Some(_) => Ok(None),
            }
        })
    }
}
