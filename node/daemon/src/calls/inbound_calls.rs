//! Calls that come from other nodes.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::time::Instant;
use wattle_contracts::call::{CallError, CallHeader, CallRoute, Encoding, ErrorKind, Source};
use wattle_contracts::id::{Digest, NodeId};
use wattle_contracts::record::ProviderSpec;
use wattle_contracts::wire;
use wattle_mesh_core::desired_state::Target;
use wattle_mesh_net::{ArtifactSource, BodyStream, Mesh, Reply, Service};
use wattle_node_api::COMMAND;
use wattle_node_providers::http::http_client::{self, NoResponse};
use wattle_node_providers::http::http_message::OUTGOING;
use wattle_node_providers::http::{http_message, outgoing};
use wattle_runtime::{Actor, CallContext};

use super::commands::command_here;
use super::grants::AuthorizedCall;
use super::node::Node;
use super::node_selection::not_running;
use super::operator_calls::wave_here;
use super::provider_calls::{Provided, without_home};
use super::questions::is_question;
use super::sleeping::in_turn;
use crate::telemetry::end_span;

/// The contract by which two nodes speak of a store that moves between them.
pub(crate) const STORE_TRANSFER: &str = "wattle:node/stores";

/// Answers other nodes on behalf of this one.
pub(crate) struct NodeService {
    pub(crate) node: Weak<Node>,
}

impl Service for NodeService {
    fn call(
        &self,
        from: NodeId,
        mut header: CallHeader,
        payload: Bytes,
        body: Option<BodyStream>,
    ) -> BoxFuture<'_, Result<Reply, CallError>> {
        Box::pin(async move {
            let (node, route) = (Node::of(&self.node)?, Arc::clone(&header.route));
            // A busy caller may not have read yet that this node leaves. By this answer it knows that another node can be
            // asked; a call that is begun would be cut off.
            if node.mesh().is_some_and(Mesh::is_leaving) {
                let message = not_running(&route.target, node.id());
                return Err(CallError::new(ErrorKind::Unreachable, message));
            }
            // Whose the messages are that came through others is only known when they are read, and of those
            // that are refused nothing shows it: what is recorded is who brought them.
            let origin = match route.source {
                Source::Messages => from,
                _ => header.origin(from),
            };
            // A delivery has several messages, each with a span of its own.
            let span = match route.source {
                Source::Messages => None,
                _ => node.span_in(origin, &mut header),
            };
            let outcome = node.serve(from, header, payload, body).await;
            end_span(span, &outcome);
            if let Err(error) = &outcome {
                node.note_denied(&route.source, Some(origin), &route.target.to_string(), error);
            }
            outcome
        })
    }

    fn artifact(&self, digest: Digest) -> BoxFuture<'_, Option<ArtifactSource>> {
        Box::pin(async move {
            let (size, file) = self.node.upgrade()?.artifacts().file(digest)?;
            Some(ArtifactSource { size, reader: Box::new(tokio::fs::File::from_std(file)) })
        })
    }

    fn artifact_holder(&self, peer: NodeId, digest: Digest) -> Option<NodeId> {
        let node = self.node.upgrade()?;
        let view = node.view().ok()?;
        let cell = &view.node(node.id())?.cell;
        // Never for a neighbour: two nodes with outdated lists would pass the request back and forth.
        if view.node(peer).is_some_and(|peer| peer.cell == *cell) {
            return None;
        }
        let mut neighbours = view.others().filter(|other| other.connected && other.cell == *cell);
        neighbours.find(|other| other.runs.artifacts.contains(&digest)).map(|other| other.id)
    }
}

impl Node {
    /// Answers a call for something that is on this node. It is not passed on: the caller's node
    /// chose this one, and knows better where else to go.
    async fn serve(
        self: &Arc<Self>,
        from: NodeId,
        mut header: CallHeader,
        payload: Bytes,
        body: Option<BodyStream>,
    ) -> Result<Reply, CallError> {
        if header.hops > CallHeader::MAX_HOPS {
            let message = format!("the call has passed {} nodes: it goes round", header.hops);
            return Err(CallError::new(ErrorKind::NotAllowed, message));
        }
        // What is not a call of a component has boxes of its own: each call's future would else have room for all of it,
        // and is moved several times.
        if header.route.source == Source::Messages {
            return Box::pin(self.serve_messages(from, &header, payload)).await;
        }
        if header.route.source == Source::Secrets {
            return Box::pin(self.reseal(header.origin(from), &header, &payload)).await;
        }
        if is_transfer(&header.route) {
            let (caller, store) = (header.origin(from), &header.route.target);
            return Box::pin(self.serve_transfer(caller, store, payload, body)).await;
        }
        let authorized = self.admit(from, &mut header).await?;
        if is_question(&header.route) {
            return Box::pin(self.serve_question(&header.route, &payload)).await;
        }
        match authorized.desired.target(&header.route.target)? {
            Target::Provider(spec) if spec.kind.is_key_value() => {
                let caller = header.origin(from);
                Box::pin(self.serve_key_value(&authorized, spec, caller, header, payload, body))
                    .await
            }
            Target::Provider(spec) => {
                Box::pin(self.serve_provider(&authorized, spec, header, (payload, body))).await
            }
            Target::Component(_) if let Some(provided) = Provided::by(&header.route) => {
                let (node, target) = (Arc::clone(self), header.route.target.clone());
                let authorized = authorized.clone();
                let call = Box::pin(async move {
                    node.serve_as_provider(provided, &authorized, header, (payload, body)).await
                });
                self.call_executor().run(&target, call).await
            }
            Target::Component(_) => {
                self.authorize_ingress(&authorized, &header.route, payload.len())?;
                let (node, target) = (Arc::clone(self), header.route.target.clone());
                let call = async move { node.serve_component(header, payload, body).await };
                self.call_executor().run(&target, call).await
            }
        }
    }

    /// Answers a call for a component that runs here.
    pub(super) async fn serve_component(
        &self,
        header: CallHeader,
        payload: Bytes,
        body: Option<BodyStream>,
    ) -> Result<Reply, CallError> {
        let actor = self.awake(&header).await?;
        if let Some(backlog) = self.replicas().backlog(&header.route.target) {
            let call = Box::pin(self.serve_on(Arc::clone(&actor), &header, payload, body));
            return Box::pin(in_turn(backlog, &actor, header.time_left, call)).await;
        }
        self.serve_on(actor, &header, payload, body).await
    }

    async fn serve_on(
        &self,
        actor: Arc<Actor>,
        header: &CallHeader,
        payload: Bytes,
        body: Option<BodyStream>,
    ) -> Result<Reply, CallError> {
        let CallRoute { encoding, contract, function, .. } = &*header.route;
        match encoding {
            Encoding::Values => {
                actor.call(context_of(header), contract, function, &payload).await.map(Reply::new)
            }
            // In a box: calls between components would have room for all of it.
            _ => Box::pin(self.serve_otherwise(actor, header, payload, body)).await,
        }
    }

    /// The component that a call is for, woken if it sleeps.
    pub(super) async fn awake(&self, header: &CallHeader) -> Result<Arc<Actor>, CallError> {
        let target = &header.route.target;
        let actor = match self.running().actor(target) {
            Some(actor) => Some(actor),
            // In a box: it is rare.
            None => Box::pin(self.wake_here(target, Instant::now() + header.time_left)).await,
        };
        actor.ok_or_else(|| CallError::new(ErrorKind::Unreachable, not_running(target, self.id())))
    }

    /// As [`Node::serve_component`], for a call that does not bring values: of an operator, to a provider, or over HTTP.
    async fn serve_otherwise(
        &self,
        actor: Arc<Actor>,
        header: &CallHeader,
        payload: Bytes,
        body: Option<BodyStream>,
    ) -> Result<Reply, CallError> {
        let mut context = context_of(header);
        match header.route.encoding {
            Encoding::Wave | Encoding::Signed => {
                let arguments = match header.route.encoding {
                    Encoding::Signed => self.authorize_operator_call(&header.route, &payload)?,
                    _ => std::str::from_utf8(&payload).map_err(|_| {
                        CallError::new(ErrorKind::Internal, "the arguments are no text")
                    })?,
                };
                let (contract, function) = (&header.route.contract, &header.route.function);
                if *contract == *COMMAND {
                    let lines = command_here(&actor, context, arguments, body).await?;
                    return Ok(Reply { payload: Bytes::new(), body: Some(lines) });
                }
                wave_here(&actor, context, contract, function, arguments).await.map(Reply::new)
            }
            // Its caller is on this node, too: the component has come here while the call was retried.
            _ if let Some(provided) = Provided::by(&header.route) => {
                let mut header = header.clone();
                let authorized = self.admit(self.id(), &mut header).await?;
                // In a box, as above.
                Box::pin(self.serve_as_provider(provided, &authorized, header, (payload, body)))
                    .await
            }
            _ => {
                let (request, answer) = http_message::request_in(&payload, body)?;
                context.deadline = Instant::now() + answer.idle(header.time_left);
                answer.response(actor.http(context, request).await?)
            }
        }
    }

    /// Whether `node` reads more than version 0.1 does.
    pub(super) fn reads_more(&self, node: NodeId) -> bool {
        let view = self.view();
        view.is_ok_and(|view| view.nodes.get(&node).is_some_and(|node| node.reads > wire::VERSION))
    }

    /// Answers a request from another node to a host outside of the mesh.
    pub(super) async fn serve_http_client(
        &self,
        authorized: &AuthorizedCall,
        (spec, hosts): (&ProviderSpec, &[String]),
        header: CallHeader,
        payload: Bytes,
        body: Option<BodyStream>,
    ) -> Result<Reply, CallError> {
        let provider = &header.route.target;
        if !self.serves_call(without_home(spec)) {
            let message = format!("`{provider}` is not served by this node");
            return Err(CallError::new(ErrorKind::Unreachable, message));
        }
        if header.route.contract != *OUTGOING {
            return Err(self.deny_contract(&header.route, &*OUTGOING));
        }
        let (request, answer) = http_message::request_in(&payload, body)?;
        let asked = outgoing::asked(&request)?;
        http_client::served(hosts, request.uri())
            .map_err(|denial| self.deny_unserved(&header.route, &denial))?;
        let bytes = outgoing::announced(&request);
        let link = self.authorize_request_ingress(authorized, &header.route, &asked, bytes)?;
        let request = outgoing::limited(request, &link.options.grant);
        let timeouts = answer.timeouts(header.time_left);
        match self.http_client().send(request, hosts, timeouts).await {
            Ok(response) => answer.response(response),
            Err(NoResponse::Failed(error)) => answer.failure(provider, error),
            Err(NoResponse::NotAllowed(denial)) => Err(self.deny_unserved(&header.route, &denial)),
        }
    }
}

/// Whether a call is about a store that moves.
fn is_transfer(route: &CallRoute) -> bool {
    route.contract == *STORE_TRANSFER
        && matches!(&route.source, Source::Component(source) if *source == route.target)
}

pub(super) fn context_of(header: &CallHeader) -> CallContext {
    CallContext {
        source: header.route.source.clone(),
        deadline: Instant::now() + header.time_left,
        trace: header.trace,
        hops: header.hops,
        depth: 0,
    }
}
