//! HTTP requests to components of the mesh, served locally or by another node.

use std::sync::{Arc, LazyLock};

use http::{Request, Response};
use http_body_util::BodyExt as _;
use tokio::time::Instant;
use wattle_contracts::call::{CallError, CallHeader, Encoding, ErrorKind};
use wattle_contracts::http::{HttpFailure, HttpRequestOptions};
use wattle_contracts::id::{ComponentId, ContractId};
use wattle_contracts::record::LinkOptions;
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::links::ImportTarget;
use wattle_node_providers::http::http_message;
use wattle_node_providers::sql::Portable;
use wattle_runtime::{Actor, CallContext, HttpBody, HttpTimeouts, MovingDeadline};

use super::CallRouter;
use super::retry::{ForOlderNodes, RetryableCall};
use super::selection::UNCONSTRAINED;
use super::sleeping::in_turn;
use crate::peers::call_header;

static HANDLER: LazyLock<ContractId> = LazyLock::new(ContractId::http_handler);

impl CallRouter {
    /// Lets `target` answer `request`: here if it runs here and has room, else on a node where it runs.
    pub(crate) async fn http(
        self: &Arc<Self>,
        context: CallContext,
        target: &ComponentId,
        request: Request<HttpBody>,
    ) -> Result<Response<HttpBody>, CallError> {
        let router = Arc::clone(self);
        let target = target.clone();
        Portable::new(async move { router.http_along(context, &target, None, request).await }).await
    }

    /// As [`Self::http`], on a node that `link` allows.
    pub(super) async fn http_along(
        self: &Arc<Self>,
        context: CallContext,
        target: &ComponentId,
        link: Option<&ImportTarget>,
        request: Request<HttpBody>,
    ) -> Result<Response<HttpBody>, CallError> {
        let options: &LinkOptions = match link {
            Some(link) => &link.options,
            None => &UNCONSTRAINED,
        };
        if let Some(actor) = self.actor_with_room(target, options)
            && link.is_none_or(|link| self.answers(&self.state.desired(), link))
        {
            let request = http_message::for_component(request);
            if let Some(backlog) = self.replicas.backlog(target) {
                let time_left = context.deadline.saturating_duration_since(Instant::now());
                let call = Box::pin(actor.http(context, request));
                return Box::pin(in_turn(backlog, &actor, time_left, call)).await;
            }
            return actor.http(context, request).await;
        }
        let header = call_header(&context, target, &HANDLER, "handle", Encoding::Message);
        // Boxed, since most requests are served locally and their futures should stay small.
        let sent = self.http_over_mesh(options, header, request, HttpTimeouts::default());
        Box::pin(sent).await?.map_err(|HttpFailure { code, detail }| {
            let message = format!("`{target}` gave no response: {code} {detail}");
            CallError::new(ErrorKind::Internal, message)
        })
    }

    /// Whether a request for `target` would find a replica, here or on another node.
    pub(crate) fn can_serve(&self, desired: &DesiredState, target: &ComponentId) -> bool {
        self.running.actor(target).is_some()
            || self.is_callable_elsewhere(desired, target, &UNCONSTRAINED)
    }

    /// The local replica of `target`, unless it is full and another node can take the call.
    pub(super) fn actor_with_room(
        &self,
        target: &ComponentId,
        options: &LinkOptions,
    ) -> Option<Arc<Actor>> {
        let is_elsewhere = || self.is_callable_elsewhere(&self.state.desired(), target, options);
        self.running.actor(target).filter(|actor| !(actor.is_full() && is_elsewhere()))
    }

    /// Sends `request` to a node that serves the header's target, according to the link's options. The deadline
    /// restarts whenever the body makes progress. A failure of a host outside the mesh is not a failure of the call.
    pub(super) async fn http_over_mesh(
        &self,
        options: &LinkOptions,
        header: CallHeader,
        request: Request<HttpBody>,
        timeouts: HttpTimeouts,
    ) -> Result<Result<Response<HttpBody>, HttpFailure>, CallError> {
        let wanted = HttpRequestOptions {
            idle: header.time_left,
            connect: timeouts.connect,
            first_byte: timeouts.first_byte,
            between_bytes: timeouts.between_bytes,
            client: None,
        };
        let deadline = Arc::new(MovingDeadline::after(header.time_left));
        let moving = Arc::clone(&deadline);
        let request = request.map(|body| {
            HttpBody::new(body.map_frame(move |frame| {
                moving.put_off();
                frame
            }))
        });
        let sent = http_message::request_out(request, &wanted)?;
        let older = ForOlderNodes {
            request: sent.older,
            longest: timeouts.first_byte.map(|first| first + timeouts.connect.unwrap_or_default()),
        };
        let call = RetryableCall::new(header, sent.payload, sent.body).http(deadline, older);
        sent.response.read(self.send_along(options, call).await?)
    }
}
