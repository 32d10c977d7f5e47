//! Key-value stores that are components: `wasi:keyvalue` of one component, linked to another one that exports it.

use std::future::ready;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::future::BoxFuture;
use wattle_contracts::call::{CallError, CallRoute};
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::{KeyValueOperation as Op, KeyValueReply, KeyValueRequest};
use wattle_mesh_core::routing::RemoteNode;
use wattle_mesh_net::{BodyStream, Reply};
use wattle_node_base::state::upgrade;
use wattle_node_providers::keyvalue::granted;
use wattle_runtime::{Actor, CallContext, KeyValue, KeyValueError};

use super::receive;
use crate::calls::CallRouter;
use crate::calls::grants::AuthorizedCall;
use crate::calls::provider_calls::{encode, nested, reply_in_parts};

/// A component as the store of another one.
pub(super) struct ComponentStore {
    pub(super) router: Weak<CallRouter>,
    /// The component that uses the store.
    pub(super) source: ComponentId,
    /// The component that exports the contract.
    pub(super) target: ComponentId,
}

impl ComponentStore {
    async fn ask(
        &self,
        context: &CallContext,
        bucket: &str,
        operation: Op,
    ) -> Result<KeyValueReply, KeyValueError> {
        let router = upgrade(&self.router)?;
        let request = KeyValueRequest { bucket: bucket.into(), operation };
        // Avoid encoding and sending an oversized request.
        request.check().map_err(|why| KeyValueError::Other(why.to_string()))?;
        let desired = router.state.desired();
        let (source, target) = (&self.source, &self.target);
        let linked =
            router.authorizer.authorize_store_egress(&desired, source, target, &request)?;
        let link =
            linked.ok_or_else(|| router.authorizer.deny_store_egress(source, target, &request))?;
        let reply = match router.linked_here(&desired, link) {
            Some(actor) => actor.key_value(nested(context), request).await?,
            None => router.forward_to_store(RemoteNode::Any, link, context, &request).await?,
        };
        Ok(granted(reply, &link.options.grant))
    }
}

impl KeyValue for ComponentStore {
    fn handle<'a>(
        &'a self,
        context: &'a CallContext,
        bucket: &'a str,
        operation: Op,
    ) -> BoxFuture<'a, Result<KeyValueReply, KeyValueError>> {
        match operation {
            // As with every store, what is wrong with a bucket shows with the first operation on it.
            Op::Open => Box::pin(ready(Ok(KeyValueReply::Done))),
            operation => Box::pin(self.ask(context, bucket, operation)),
        }
    }
}

impl CallRouter {
    /// Serves an incoming operation on a store that a local component implements.
    pub(in crate::calls) async fn serve_component_store(
        &self,
        authorized: &AuthorizedCall,
        (actor, context): (Arc<Actor>, CallContext),
        (route, payload, body): (&CallRoute, Bytes, Option<BodyStream>),
    ) -> Result<Reply, CallError> {
        let (request, _permit) = receive::<KeyValueRequest>(&route.target, payload, body).await?;
        let link = self.authorizer.authorize_store_ingress(authorized, route, &request)?;
        let answer = granted(actor.key_value(context, request).await?, &link.options.grant);
        Ok(reply_in_parts(encode(&route.target, &answer)?))
    }
}
