//! The serving end of calls to components, and of HTTP requests that leave the mesh from this node.

use std::sync::Arc;

use bytes::Bytes;
use tokio::time::Instant;
use wattle_contracts::call::{CallError, CallHeader, CallRoute, Encoding, ErrorKind};
use wattle_contracts::record::ProviderSpec;
use wattle_contracts::websocket;
use wattle_mesh_net::{BodyStream, Reply};
use wattle_node_api::COMMAND;
use wattle_node_providers::http::http_client::{self, NoResponse};
use wattle_node_providers::http::http_message::{self, OUTGOING};
use wattle_node_providers::http::outgoing;
use wattle_runtime::{Actor, CallContext, OutageWatch};

use super::CallRouter;
use super::commands::command_here;
use super::grants::AuthorizedCall;
use super::operator_calls::wave_here;
use super::provider_calls::Provided;
use super::sleeping::in_turn;
use super::websocket::serve_event;
use crate::peers::not_running;
use crate::providers::without_home;

impl CallRouter {
    /// Answers a call for a component that runs here.
    pub(crate) async fn serve_component(
        &self,
        header: CallHeader,
        payload: Bytes,
        body: Option<BodyStream>,
    ) -> Result<Reply, CallError> {
        let actor = self.awake(&header).await?;
        if let Some(backlog) = self.replicas.backlog(&header.route.target) {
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
                let mut context = context_of(header);
                let watch = OutageWatch::begin(&mut context);
                let result = actor.call(context, contract, function, &payload).await;
                // The caller may be a message handler, which then uses up no try.
                match (result, watch.end()) {
                    (Ok(results), outage) => Ok(Reply {
                        body: outage.map(BodyStream::from_bytes),
                        ..Reply::new(results)
                    }),
                    (Err(error), Some(outage)) if error.kind == ErrorKind::Trapped => {
                        Err(OutageWatch::explain(&outage, error))
                    }
                    (Err(error), _) => Err(error),
                }
            }
            // Boxed to keep the futures of component calls small.
            _ => Box::pin(self.serve_otherwise(actor, header, payload, body)).await,
        }
    }

    /// The component that a call is for, woken if it sleeps.
    pub(super) async fn awake(&self, header: &CallHeader) -> Result<Arc<Actor>, CallError> {
        let target = &header.route.target;
        let actor = match self.running.actor(target) {
            Some(actor) => Some(actor),
            // Boxed, since it is rare.
            None => Box::pin(self.wake_here(target, Instant::now() + header.time_left)).await,
        };
        actor.ok_or_else(|| {
            CallError::new(ErrorKind::Unreachable, not_running(target, self.state.id()))
        })
    }

    /// As [`CallRouter::serve_component`], for a call that does not bring values: of an operator, to a provider, or over HTTP.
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
                    Encoding::Signed => {
                        self.authorizer.authorize_operator_call(header, &payload).await?
                    }
                    _ => std::str::from_utf8(&payload).map_err(|_| {
                        CallError::new(ErrorKind::Internal, "the arguments are not valid UTF-8")
                    })?,
                };
                let (contract, function) = (&header.route.contract, &header.route.function);
                if *contract == *COMMAND {
                    let lines = command_here(&actor, context, arguments, body).await?;
                    return Ok(Reply { payload: Bytes::new(), body: Some(lines) });
                }
                wave_here(&actor, context, contract, function, arguments).await.map(Reply::new)
            }
            _ if header.route.contract == *websocket::HANDLER => {
                Box::pin(serve_event(actor, context, &payload)).await
            }
            // Its caller is on this node, too: the component has come here while the call was retried.
            _ if let Some(provided) = Provided::by(&header.route) => {
                let mut header = header.clone();
                let authorized = self.authorizer.admit(self.state.id(), &mut header).await?;
                // Boxed, as above.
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
        if !self.providers.serves_call(without_home(spec)) {
            let message = format!("`{provider}` is not served by this node");
            return Err(CallError::new(ErrorKind::Unreachable, message));
        }
        if header.route.contract != *OUTGOING {
            return Err(self.deny_contract(&header.route, &*OUTGOING));
        }
        let (request, answer) = http_message::request_in(&payload, body)?;
        let asked = outgoing::asked(&request)?;
        http_client::served(hosts, request.uri())
            .map_err(|denial| self.authorizer.deny_unserved(&header.route, &denial))?;
        let bytes = outgoing::announced(&request);
        let link =
            self.authorizer.authorize_request_ingress(authorized, &header.route, &asked, bytes)?;
        let request = outgoing::limited(request, &link.options.grant);
        let timeouts = answer.timeouts(header.time_left);
        match self.http_client.send(request, hosts, timeouts).await {
            Ok(response) => answer.response(response),
            Err(NoResponse::Failed(error)) => answer.failure(provider, error),
            Err(NoResponse::NotAllowed(denial)) => {
                Err(self.authorizer.deny_unserved(&header.route, &denial))
            }
        }
    }
}

pub(super) fn context_of(header: &CallHeader) -> CallContext {
    CallContext {
        source: header.route.source.clone(),
        deadline: Instant::now() + header.time_left,
        trace: header.trace,
        hops: header.hops,
        depth: 0,
        outage: None,
    }
}
