//! The client for calls between the services of two nodes.
//!
//! A service defines its requests as a type that implements [`Request`], and sends them with [`NodeClient`]. The callee
//! recognises the [`Protocol`] by the call's route. These calls stay out of the routing statistics, because they say nothing
//! about how well a node serves components.

mod protocol;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, stream};
use serde::Serialize;
use wattle_contracts::call::{CallError, CallHeader, CallRoute, ErrorKind, TraceContext};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::wire::{self, WireError};
use wattle_mesh_net::{BodyStream, Mesh, Reply};
use wattle_node_providers::keyvalue::{in_parts, whole};

pub use self::protocol::Protocol;

/// Maximum number of nodes that [`NodeClient::call_many`] calls at once.
const MAX_CONCURRENT_CALLS: usize = 64;

/// A request of a protocol. It travels in the wire format, as a body if it is too long for one frame.
pub trait Request: Serialize {
    /// The protocol that it belongs to.
    const PROTOCOL: Protocol;

    /// The callee's response.
    type Response;

    /// Decodes the response.
    fn decode(response: Bytes) -> Result<Self::Response, WireError>;
}

/// Calls the services of other nodes.
///
/// Each timeout is that of a local network, and grows with the round trip to the callee. It covers the time until the
/// response begins.
#[derive(Clone, Copy)]
pub struct NodeClient<'a> {
    mesh: &'a Mesh,
    subject: Option<&'a ComponentId>,
}

impl<'a> NodeClient<'a> {
    /// A client for requests to a service as a whole.
    pub fn new(mesh: &'a Mesh) -> Self {
        Self { mesh, subject: None }
    }

    /// A client for requests about one store or component.
    #[must_use]
    pub fn about(self, subject: &'a ComponentId) -> Self {
        Self { subject: Some(subject), ..self }
    }

    /// Sends `request` to `node`. The future does not borrow the request, so a large one can be dropped meanwhile.
    pub fn call<R: Request>(
        self,
        node: NodeId,
        request: &R,
        timeout: Duration,
    ) -> impl Future<Output = Result<R::Response, CallError>> + use<'a, R> {
        self.exchange(node, R::PROTOCOL, wire::encode(request).map(Bytes::from), timeout)
            .map(decode::<R>)
    }

    /// Sends `request` to all `nodes`, several at once, and waits until each has responded or failed.
    pub async fn call_many<R: Request>(
        self,
        nodes: Vec<NodeId>,
        request: &R,
        timeout: Duration,
    ) -> BTreeMap<NodeId, Result<R::Response, CallError>> {
        let request = wire::encode(request).map(Bytes::from);
        let call = |node| {
            let response = self.exchange(node, R::PROTOCOL, request.clone(), timeout);
            response.map(move |response| (node, decode::<R>(response)))
        };
        stream::iter(nodes).map(call).buffer_unordered(MAX_CONCURRENT_CALLS).collect().await
    }

    /// Sends a call whose protocol has its own encoding, or streams its request or response.
    pub fn send(
        self,
        node: NodeId,
        route: Arc<CallRoute>,
        payload: Bytes,
        body: Option<BodyStream>,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Reply, CallError>> {
        Box::pin(self.mesh.call(node, self.header(node, route, timeout), payload, body))
    }

    /// Boxed and not generic, so that the call's large future is compiled once.
    fn exchange(
        self,
        node: NodeId,
        protocol: Protocol,
        request: Result<Bytes, WireError>,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Bytes, CallError>> {
        Box::pin(async move {
            let route = match self.subject {
                Some(subject) => Arc::new(protocol.route(subject)),
                None => protocol.service_route()?,
            };
            let (payload, body) = in_parts(request.map_err(internal)?);

            let header = self.header(node, route, timeout);
            let reply = self.mesh.call(node, header, payload, body).await?;
            whole(reply.payload, reply.body).await
        })
    }

    fn header(self, node: NodeId, route: Arc<CallRoute>, timeout: Duration) -> CallHeader {
        CallHeader {
            time_left: self.mesh.timeout(node, timeout),
            trace: TraceContext::default(),
            route,
            hops: 1,
            relay: None,
        }
    }
}

fn decode<R: Request>(response: Result<Bytes, CallError>) -> Result<R::Response, CallError> {
    R::decode(response?).map_err(internal)
}

fn internal(error: WireError) -> CallError {
    CallError::new(ErrorKind::Internal, error.to_string())
}
