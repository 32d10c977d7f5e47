//! The route of a call to a provider, shared by all contracts: the choice of the serving node, forwarding to that node, and
//! the dispatch and checks there.
//!
//! A component can act as a provider by exporting the contract. Its calls have the same form between nodes as those of a
//! backend. A node that knows only backends refuses them as calls that no link grants.

use std::fmt::Display;
use std::sync::Arc;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{Semaphore, SemaphorePermit};
use wattle_contracts::call::{CallError, CallHeader, CallRoute, Encoding, ErrorKind};
use wattle_contracts::id::{ComponentId, LabelSelector, NodeId};
use wattle_contracts::record::{Denial, ProviderKind, ProviderSpec, Rule};
use wattle_contracts::wire::{self, WireError};
use wattle_mesh_core::desired_state::{DesiredState, Target};
use wattle_mesh_core::links::ImportTarget;
use wattle_mesh_core::routing::{LocalNode, ProviderCall, RemoteNode, ServingNode, carries};
use wattle_mesh_core::stores::LeaderCall;
use wattle_mesh_net::{BodyStream, Reply};
use wattle_node_providers::backends::LocalProvider;
use wattle_node_providers::keyvalue::{self, in_parts, whole};
use wattle_node_providers::replication::ReplicaAccess;
use wattle_node_providers::sql;
use wattle_node_storage::state::GatePass;
use wattle_runtime::{Actor, CallContext};

use super::CallRouter;
use super::grants::AuthorizedCall;
use super::inbound_calls::context_of;
use super::messaging::PRODUCER;
use super::retry::RetryableCall;
use crate::peers::not_running;
use crate::providers::{StoreEntry, too_old};

/// The route of one call.
pub(super) enum Route<'a> {
    Local(LocalProvider<'a>),
    Remote(RemoteNode),
}

/// This node as the caller along a link.
struct Caller<'a> {
    router: &'a CallRouter,
    desired: &'a DesiredState,
    link: &'a ImportTarget,
    /// False for a component that does not run here, and for a provider that is no longer declared.
    is_available: bool,
}

impl LocalNode for Caller<'_> {
    fn id(&self) -> NodeId {
        self.router.state.id()
    }

    fn current_id(&self, node: NodeId) -> NodeId {
        self.router.state.mesh().map_or(node, |mesh| mesh.present(node))
    }

    fn carries(&self, labels: &LabelSelector) -> bool {
        self.router.state.carries(labels)
    }

    fn may_answer(&self) -> bool {
        self.is_available && self.router.answers(self.desired, self.link)
    }
}

/// The contracts whose requests are not plain calls with values.
#[derive(Clone, Copy)]
pub(crate) enum Provided {
    Store,
    Databases,
    Containers,
    Messages,
}

impl Provided {
    /// The contract that a call's request belongs to.
    pub(crate) fn by(route: &CallRoute) -> Option<Self> {
        match &route.contract {
            _ if route.encoding != Encoding::Message => None,
            contract if *contract == *keyvalue::CONTRACT => Some(Self::Store),
            contract if *contract == *sql::CONTRACT => Some(Self::Databases),
            contract if *contract == *PRODUCER => Some(Self::Messages),
            contract if (contract.namespace(), contract.package()) == ("wasi", "blobstore") => {
                Some(Self::Containers)
            }
            _ => None,
        }
    }
}

/// The context of a nested call to a local component.
pub(super) fn nested(context: &CallContext) -> CallContext {
    CallContext { depth: context.depth.saturating_add(1), ..context.clone() }
}

impl CallRouter {
    /// Chooses the node that serves `call` along `link`. A target without a home is served here only if it `is_available`.
    pub(super) fn serving_node(
        &self,
        desired: &DesiredState,
        link: &ImportTarget,
        call: ProviderCall<'_>,
        is_available: bool,
    ) -> ServingNode {
        if call.needs_home
            && call.pinned.is_none()
            && let Ok(Target::Provider(spec)) = desired.target(&link.to)
        {
            let required = &link.options.require;
            match self.providers.access(&link.to, spec.replication_mode()) {
                ReplicaAccess::Unreplicated => {}
                ReplicaAccess::Here(_) if carries(desired.labels(), required) => {
                    return ServingNode::Local;
                }
                _ => return ServingNode::Remote(RemoteNode::Any),
            }
        }
        call.serving_node(&Caller { router: self, desired, link, is_available })
    }

    /// Routes a call along `link` to a backend or component. Fails if the link leads to another provider than the `expected` kind.
    pub(super) fn route_along<'d>(
        &self,
        desired: &'d DesiredState,
        link: &ImportTarget,
        context: &CallContext,
        pinned: Option<NodeId>,
        expected: &str,
    ) -> Result<Route<'d>, CallError> {
        let provider = &link.to;
        let (call, backend, actor) = match desired.target(provider)? {
            Target::Provider(spec @ ProviderSpec { kind: ProviderKind::Backend(backend), .. }) => {
                (ProviderCall::to(spec), Some(&**backend), None)
            }
            Target::Provider(_) => {
                let message = format!("`{provider}` is not a {expected}");
                return Err(CallError::new(ErrorKind::NotLinked, message));
            }
            Target::Component(_) => (ProviderCall::default(), None, self.running.actor(provider)),
        };
        let (call, is_available) =
            (ProviderCall { pinned, ..call }, backend.is_some() || actor.is_some());
        match (self.serving_node(desired, link, call, is_available), backend, actor) {
            (ServingNode::Remote(to), ..) => Ok(Route::Remote(to)),
            (ServingNode::Local, Some(backend), _) => {
                Ok(Route::Local(LocalProvider::Backend(backend)))
            }
            (ServingNode::Local, None, Some(actor)) => {
                Ok(Route::Local(LocalProvider::Component(actor, nested(context))))
            }
            // The call is pinned to this node, and the component has stopped since.
            (ServingNode::Local, None, None) => {
                Err(CallError::new(ErrorKind::Unreachable, not_running(provider, self.state.id())))
            }
        }
    }

    /// Admits a new request along `route`, and redirects it if its store has moved away. A move waits for the pass.
    pub(super) async fn enter<'d>(
        &self,
        provider: &ComponentId,
        route: Route<'d>,
    ) -> Result<(Route<'d>, Option<GatePass>), CallError> {
        let Route::Local(server) = &route else { return Ok((route, None)) };
        Ok(match self.providers.enter_store(provider, server).await? {
            StoreEntry::Served(pass) => (route, pass),
            StoreEntry::Left => (Route::Remote(RemoteNode::Any), None),
        })
    }

    /// The component that `link` leads to, if this node serves the call.
    pub(super) fn linked_here(
        &self,
        desired: &DesiredState,
        link: &ImportTarget,
    ) -> Option<Arc<Actor>> {
        let actor = self.running.actor(&link.to);
        let serving = self.serving_node(desired, link, ProviderCall::default(), actor.is_some());
        actor.filter(|_| serving == ServingNode::Local)
    }

    /// Forwards a call along `link` to the node that serves it.
    pub(super) async fn forward(
        &self,
        to: RemoteNode,
        link: &ImportTarget,
        header: CallHeader,
        (payload, body): (Bytes, Option<BodyStream>),
    ) -> Result<Reply, CallError> {
        match (to, self.providers.mode_of(&link.to)) {
            (RemoteNode::Pinned(node), _) => {
                self.forward_pinned(&link.to, node, header, (payload, body)).await
            }
            (_, Some(mode)) => {
                let call = RetryableCall::new(header, payload, body);
                // Boxed, to keep the future of other calls small.
                Box::pin(self.send_to_replica(mode, &link.options, call)).await
            }
            (RemoteNode::Home(home), None) => self.send_home(home, header, payload, body).await,
            (RemoteNode::Any, None) => {
                self.send_along(&link.options, RetryableCall::new(header, payload, body)).await
            }
        }
    }

    /// Forwards a call to the `node` that has its state at `provider`, such as an open transaction.
    pub(super) async fn forward_pinned(
        &self,
        provider: &ComponentId,
        node: NodeId,
        header: CallHeader,
        (payload, body): (Bytes, Option<BodyStream>),
    ) -> Result<Reply, CallError> {
        let sent = self.peers.send_to(node, header, payload, body);
        if self.providers.mode_of(provider).is_none() {
            return sent.await;
        }
        Box::pin(self.while_leading(provider, node, LeaderCall::GRACE, sent)).await
    }

    /// Forwards an encoded request and decodes the reply. Either travels as a body if it is too long for one frame.
    pub(super) async fn forward_request<R: DeserializeOwned>(
        &self,
        to: RemoteNode,
        link: &ImportTarget,
        header: CallHeader,
        request: Bytes,
    ) -> Result<R, CallError> {
        let reply = self.forward(to, link, header, in_parts(request)).await?;
        decode_reply(&link.to, reply).await
    }

    /// Refuses a call that names another contract than the `served` one, which could match a wider link.
    pub(super) fn deny_contract(&self, route: &CallRoute, served: &dyn Display) -> CallError {
        let what = format!("`{}` serves `{served}`, and must be called by that name", route.target);
        self.authorizer.deny_unserved(route, &Denial::new(Rule::Contract, what))
    }

    /// Refuses a request for another function than the one that its route names, for which the links were looked up.
    pub(super) fn check_function(
        &self,
        route: &CallRoute,
        requested: &str,
    ) -> Result<(), CallError> {
        if route.function == requested { Ok(()) } else { Err(self.deny_function(route, requested)) }
    }

    /// The refusal of [`Self::check_function`].
    pub(super) fn deny_function(&self, route: &CallRoute, requested: &str) -> CallError {
        let what = format!("the request is for `{requested}`");
        self.authorizer.deny_unserved(route, &Denial::new(Rule::Function, what))
    }

    /// Answers a call from another node for a declared provider.
    pub(crate) async fn serve_provider(
        &self,
        authorized: &AuthorizedCall,
        spec: &ProviderSpec,
        header: CallHeader,
        (payload, body): (Bytes, Option<BodyStream>),
    ) -> Result<Reply, CallError> {
        let provider = &header.route.target;
        match &spec.kind {
            // Only the leader admits new requests. Open transactions go on, since the first leader waits for them.
            kind @ ProviderKind::Backend(backend)
                if kind.is_sql() && self.providers.mode_of(provider).is_some() =>
            {
                let server = LocalProvider::Backend(backend);
                self.serve_databases(authorized, server, header, payload, body).await
            }
            kind if kind.is_sql() => {
                let server = LocalProvider::Backend(self.providers.served_backend(provider, spec)?);
                self.serve_databases(authorized, server, header, payload, body).await
            }
            kind if kind.is_blob_store() => {
                let server = LocalProvider::Backend(self.providers.served_backend(provider, spec)?);
                self.serve_containers(authorized, server, header, payload, body).await
            }
            kind if kind.is_inference() => {
                self.serve_models(authorized, spec, &header, &payload).await
            }
            ProviderKind::HttpClient { hosts } => {
                self.serve_http_client(authorized, (spec, hosts), header, payload, body).await
            }
            _ => Err(too_old(provider)),
        }
    }

    /// Answers a request that has come for a component of this node.
    pub(crate) async fn serve_as_provider(
        &self,
        provided: Provided,
        authorized: &AuthorizedCall,
        header: CallHeader,
        (payload, body): (Bytes, Option<BodyStream>),
    ) -> Result<Reply, CallError> {
        let actor = self.awake(&header).await?;
        let context = context_of(&header);
        match provided {
            Provided::Store => {
                let call = (&*header.route, payload, body);
                self.serve_component_store(authorized, (actor, context), call).await
            }
            Provided::Databases => {
                let server = LocalProvider::Component(actor, context);
                self.serve_databases(authorized, server, header, payload, body).await
            }
            Provided::Containers => {
                let server = LocalProvider::Component(actor, context);
                self.serve_containers(authorized, server, header, payload, body).await
            }
            Provided::Messages => {
                self.serve_producer(authorized, (actor, context), &header.route, &payload).await
            }
        }
    }
}

/// Encodes a request to `provider`, or its reply.
pub(super) fn encode(provider: &ComponentId, message: &impl Serialize) -> Result<Bytes, CallError> {
    wire::encode(message).map(Bytes::from).map_err(|error| wire_error(provider, &error))
}

/// A reply that travels as a body if it is too long for one frame.
pub(super) fn reply_in_parts(reply: Bytes) -> Reply {
    let (payload, body) = in_parts(reply);
    Reply { payload, body }
}

/// Waits for one of the `permits` if a request has a body, which is read into memory.
pub(super) async fn body_permit(
    permits: &Semaphore,
    has_body: bool,
) -> Option<SemaphorePermit<'_>> {
    if has_body { permits.acquire().await.ok() } else { None }
}

/// The error for a message of `provider` that can't be encoded or decoded.
pub(super) fn wire_error(provider: &ComponentId, error: &WireError) -> CallError {
    CallError::new(ErrorKind::Internal, format!("`{provider}`: {error}"))
}

/// The error for a request to `provider` that this node can't decode.
pub(super) fn unreadable_request(provider: &ComponentId, error: &WireError) -> CallError {
    let message = format!(
        "this node can't decode the request to `{provider}`; a later version may have sent it: \
         {error}"
    );
    CallError::new(ErrorKind::Internal, message)
}

/// Reads and decodes the reply of another node that serves `provider`.
pub(super) async fn decode_reply<R: DeserializeOwned>(
    provider: &ComponentId,
    Reply { payload, body }: Reply,
) -> Result<R, CallError> {
    let reply = whole(payload, body).await?;
    wire::decode_large(&reply).map_err(|error| wire_error(provider, &error))
}
