//! `wasi:blobstore`, at the calling and at the serving end. The data of an object travels as the body of a call.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use wattle_contracts::call::{CallError, CallHeader, Encoding, ErrorKind};
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::{BlobOperation as Op, BlobReply, BlobRequest, ObjectId};
use wattle_contracts::record::{AccessRequest, Denial, Rule};
use wattle_contracts::wire;
use wattle_mesh_core::authorization::egress::EgressCall;
use wattle_mesh_core::desired_state::Target;
use wattle_mesh_core::links::ImportTarget;
use wattle_mesh_core::routing::RemoteNode;
use wattle_mesh_net::{BodyStream, Reply};
use wattle_node_providers::backends::LocalProvider;
use wattle_node_providers::blobstore::{body_of, data_of, limited, serve};
use wattle_node_providers::pauses::LocalData;
use wattle_node_stores::ProviderAccess as _;
use wattle_runtime::{BlobAnswer, BlobData, CallContext, MovingDeadline};

use super::CallRouter;
use super::grants::AuthorizedCall;
use super::provider_calls::{Route, encode, unreadable_request, wire_error};
use crate::peers::{call_header, contract};

/// Idle timeout of an object that is written on another node. It is long because the component may be computing, and a
/// server may be slow to assemble the parts.
const MAX_IDLE: Duration = Duration::from_secs(600);

impl CallRouter {
    /// Executes `request` for a component of this node.
    pub(super) async fn ask_containers(
        &self,
        context: &CallContext,
        source: &ComponentId,
        request: BlobRequest,
        data: Option<BlobData>,
    ) -> Result<BlobAnswer, CallError> {
        let (desired, function) = (self.state.desired(), request.function());
        let contract = contract(request.interface())?;
        let import = self.authorizer.import(&desired, source, &contract)?;
        // As with stores, the container's name selects among several providers.
        let named = |container: &str| {
            let none = || CallError::new(ErrorKind::Internal, "an import without any link");
            import.named(container).ok_or_else(none)
        };
        let link = named(&request.container)?;
        if let Op::CopyObject { to, .. } | Op::MoveObject { to, .. } = &request.operation
            && named(&to.container)?.to != link.to
        {
            return self.copy_between_providers(context, source, request).await;
        }
        let link = {
            let asked = AccessRequest::Containers(request.containers());
            let leaving = EgressCall { source, contract: &contract, function, asked };
            if request.operation.is_write() {
                self.authorizer.authorize_write_egress(&desired, &leaving, &link.to)?;
            }
            self.authorizer.authorize_egress(&leaving, &link.to, [(import.contract(), link)], 0)?
        };
        let data = data.map(|data| limited(data, &link.options.grant));
        let provider = &link.to;
        let route = self.route_along(&desired, link, context, None, "blob store")?;
        // Nothing stays open between operations, so the home is checked for each.
        if !link.options.require.is_empty()
            && let Target::Provider(spec) = desired.target(provider)?
            && let Some(home) = spec.node.filter(|_| spec.replication.is_none())
        {
            self.check_home(link, self.state.mesh().map_or(home, |mesh| mesh.present(home)))?;
        }
        let (route, _pass) = self.enter(provider, route).await?;
        let to = match route {
            Route::Local(server) => {
                return self.execute_blob_request(provider, server, request, data).await;
            }
            Route::Remote(to) => to,
        };
        let payload = encode(provider, &request)?;
        let header = call_header(context, provider, &contract, function, Encoding::Message);
        let reply = match data {
            Some(data) => self.send_data(to, link, header, payload, data).await?,
            None => self.forward(to, link, header, (payload, None)).await?,
        };
        let answer = wire::decode(&reply.payload).map_err(|error| wire_error(provider, &error))?;
        Ok(BlobAnswer { reply: answer, data: reply.body.map(data_of) })
    }

    /// Executes `request` on this node, after any restore of the store.
    async fn execute_blob_request(
        &self,
        provider: &ComponentId,
        server: LocalProvider<'_>,
        request: BlobRequest,
        data: Option<BlobData>,
    ) -> Result<BlobAnswer, CallError> {
        let folder = self.state.provider_files().of(provider);
        let _pass =
            self.providers.pauses().admit(provider, LocalData::Blobs(&folder), true).await?;
        serve(&*self.providers, (provider, server), request, data).await
    }

    /// Forwards a request with the data of an object. The response follows all of the data, so an idle timeout applies
    /// instead of a deadline.
    async fn send_data(
        &self,
        to: RemoteNode,
        link: &ImportTarget,
        mut header: CallHeader,
        payload: Bytes,
        data: BlobData,
    ) -> Result<Reply, CallError> {
        let deadline = Arc::new(MovingDeadline::after(MAX_IDLE));
        let moving = Arc::clone(&deadline);
        let body = body_of(data.inspect(move |_| moving.put_off()).boxed());
        header.time_left = CallHeader::MAX_TIME_LEFT;
        let sent = self.forward(to, link, header, (payload, Some(body)));
        deadline.limit(sent).await.unwrap_or_else(|_| {
            let message = format!("the transfer of the object stalled for {MAX_IDLE:?}");
            Err(CallError::new(ErrorKind::Deadline, message))
        })
    }

    /// Copies or moves an object to a container of another provider: its data goes through this node.
    fn copy_between_providers<'a>(
        &'a self,
        context: &'a CallContext,
        source: &'a ComponentId,
        request: BlobRequest,
    ) -> BoxFuture<'a, Result<BlobAnswer, CallError>> {
        Box::pin(async move {
            let BlobRequest { container, operation } = request;
            let (object, ObjectId { container: target, object: name }, is_move) = match operation {
                Op::CopyObject { object, to } => (object, to, false),
                Op::MoveObject { object, to } => (object, to, true),
                _ => {
                    return Err(CallError::new(
                        ErrorKind::Internal,
                        "the operation is not a copy or a move",
                    ));
                }
            };
            let read = Op::GetData { object: object.clone(), start: 0, end: u64::MAX };
            let read = BlobRequest { container: container.clone(), operation: read };
            let found = self.ask_containers(context, source, read, None).await?;
            // Return the failure as the response.
            let BlobAnswer { reply: BlobReply::Data(_), data: Some(data) } = found else {
                return Ok(found);
            };
            let write = BlobRequest { container: target, operation: Op::WriteData(name) };
            let written = self.ask_containers(context, source, write, Some(data)).await?;
            if !is_move || written.reply != BlobReply::Done {
                return Ok(written);
            }
            let delete = BlobRequest { container, operation: Op::DeleteObject(object) };
            self.ask_containers(context, source, delete, None).await
        })
    }

    /// Answers an operation that has come from another node.
    pub(super) async fn serve_containers(
        &self,
        authorized: &AuthorizedCall,
        server: LocalProvider<'_>,
        header: CallHeader,
        payload: Bytes,
        body: Option<BodyStream>,
    ) -> Result<Reply, CallError> {
        let route = &header.route;
        let provider = &route.target;
        let request: BlobRequest =
            wire::decode(&payload).map_err(|error| unreadable_request(provider, &error))?;
        let answer = match request.check() {
            Ok(()) => {
                // The links were looked up for the route's contract; another contract might have wider grants.
                if route.contract.to_string() != request.interface() {
                    let what = format!("the request is for `{}`", request.interface());
                    return Err(self
                        .authorizer
                        .deny_unserved(route, &Denial::new(Rule::Contract, what)));
                }
                self.check_function(route, request.function())?;
                if request.operation.is_write() {
                    self.authorizer.authorize_write_ingress(authorized, route)?;
                }
                let link = {
                    let asked = AccessRequest::Containers(request.containers());
                    self.authorizer.authorize_request_ingress(authorized, route, &asked, 0)?
                };
                let _pass = self.providers.enter_served_store(provider, &server).await?;
                let data = body.map(|body| limited(data_of(body), &link.options.grant));
                self.execute_blob_request(provider, server, request, data).await?
            }
            Err(why) => BlobReply::Failed(why.to_string()).into(),
        };
        let payload = encode(provider, &answer.reply)?;
        Ok(Reply { payload, body: answer.data.map(body_of) })
    }
}
