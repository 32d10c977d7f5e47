//! Publishing through a link to a component that exports `wattle:messaging/producer`.

use std::sync::Arc;

use wattle_contracts::call::{CallError, CallRoute, Encoding, ErrorKind};
use wattle_contracts::message::MessageId;
use wattle_contracts::provider::{PublishError, PublishReply, PublishRequest};
use wattle_contracts::record::AccessRequest;
use wattle_contracts::wire;
use wattle_mesh_core::links::ImportTarget;
use wattle_mesh_core::routing::RemoteNode;
use wattle_mesh_net::Reply;
use wattle_node_providers::keyvalue::in_parts;
use wattle_runtime::{Actor, CallContext};

use super::CallRouter;
use super::grants::AuthorizedCall;
use super::messaging::PRODUCER;
use super::provider_calls::{encode, nested, wire_error};
use crate::peers::call_header;

impl CallRouter {
    /// Gives a message to the component that `link` leads to, wherever that runs.
    pub(super) async fn publish_by_component(
        &self,
        context: &CallContext,
        link: &ImportTarget,
        request: PublishRequest,
    ) -> PublishReply {
        request.check()?;
        let asked = async {
            if let Some(actor) = self.linked_here(&self.state.desired(), link) {
                return self.ask_producer(&actor, nested(context), request).await;
            }
            let header =
                call_header(context, &link.to, &PRODUCER, request.function(), Encoding::Message);
            let request = in_parts(encode(&link.to, &request)?);
            let reply = self.forward(RemoteNode::Any, link, header, request).await?;
            wire::decode(&reply.payload).map_err(|error| wire_error(&link.to, &error))
        };
        asked.await.inspect_err(|error| context.note_failure(error)).map_err(
            |error: CallError| match error.kind {
                ErrorKind::NotAllowed | ErrorKind::NotLinked => {
                    PublishError::NotAllowed(error.message)
                }
                ErrorKind::Overloaded => PublishError::Full(error.message),
                _ => PublishError::Other(error.message),
            },
        )?
    }

    /// Handles a publish request from another node.
    pub(super) async fn serve_producer(
        &self,
        authorized: &AuthorizedCall,
        (actor, context): (Arc<Actor>, CallContext),
        route: &CallRoute,
        payload: &[u8],
    ) -> Result<Reply, CallError> {
        let unreadable = |error| wire_error(&route.target, &error);
        let request: PublishRequest = wire::decode(payload).map_err(unreadable)?;
        self.check_function(route, request.function())?;
        let (asked, bytes) = (AccessRequest::Publish(&request.subject), request.body.len() as u64);
        self.authorizer.authorize_request_ingress(authorized, route, &asked, bytes)?;
        let reply = match request.check() {
            Ok(()) => self.ask_producer(&actor, context, request).await?,
            Err(error) => Err(error),
        };
        Ok(Reply::new(wire::encode(&reply).map_err(unreadable)?))
    }

    async fn ask_producer(
        &self,
        actor: &Arc<Actor>,
        context: CallContext,
        request: PublishRequest,
    ) -> Result<PublishReply, CallError> {
        // If the component names no publisher, the message belongs to this node.
        let named = |(publisher, sequence): (String, u64)| MessageId {
            publisher: publisher.parse().unwrap_or(self.state.id()),
            sequence,
        };
        Ok(actor.publish(context, request).await?.map(|id| id.map(named)))
    }
}
