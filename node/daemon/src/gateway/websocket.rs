//! WebSockets at the gateway: admits a connection, lets its component decide, and starts its session.

mod handshake;
mod read_budget;
mod session;
mod transport;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use rustix::process::{Resource, getrlimit};
use tokio_util::task::TaskTracker;
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::ComponentId;
use wattle_contracts::websocket::{OpenDecision, WebSocketEvent, connection_id};
use wattle_mesh_core::routing::gateways::serves_websockets;
use wattle_node_base::state::NodeState;
use wattle_node_providers::http::http_message;
use wattle_runtime::{CallContext, HttpBody};

pub(super) use self::handshake::is_requested;
use self::session::Session;
use super::clients::{Clients, OverLimit};
use super::request::text_response;
use super::{GatewayOptions, MAX_CONNECTIONS_PER_ADDRESS};
use crate::calls::CallRouter;
use crate::websockets::CloseCause;

/// Maximum number of WebSockets. They don't count as HTTP connections.
const MAX_WEBSOCKETS: u64 = 16_384;

const NO_HANDLER: &str =
    "this route serves no WebSockets: its component does not export wattle:websocket/handler";

/// Serves the WebSockets of a gateway.
pub(crate) struct WebSocketServer {
    state: Arc<NodeState>,
    router: Arc<CallRouter>,
    /// Timeout for handling one event.
    timeout: Duration,
    /// Time after which a client that responds to no ping is disconnected.
    idle: Duration,
    clients: Arc<Clients>,
    max_per_app: usize,
    sessions: TaskTracker,
}

impl WebSocketServer {
    pub(crate) fn new(
        state: Arc<NodeState>,
        router: Arc<CallRouter>,
        options: &GatewayOptions,
    ) -> Arc<Self> {
        // A quarter of the file descriptors is left to the rest of the node, and a quarter of the slots to other apps.
        let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let max_total = MAX_WEBSOCKETS.min(files / 4 * 3) as usize;
        Arc::new(Self {
            state,
            router,
            timeout: options.timeout,
            idle: options.idle,
            clients: Arc::new(Clients::new(max_total, MAX_CONNECTIONS_PER_ADDRESS)),
            max_per_app: max_total / 4 * 3,
            sessions: TaskTracker::new(),
        })
    }

    /// Responds to a request for a WebSocket. `address` is the client's, unless it is a trusted proxy.
    pub(super) async fn open(
        self: &Arc<Self>,
        context: CallContext,
        target: &ComponentId,
        request: Request<Incoming>,
        address: Option<IpAddr>,
    ) -> Result<Response<HttpBody>, CallError> {
        if !self.serves(target) {
            return Ok(text_response(StatusCode::NOT_IMPLEMENTED, NO_HANDLER));
        }
        let mut request = http_message::for_component(request.map(drop));
        let key = match handshake::accept_key(&request) {
            Ok(key) => key,
            Err(error) => return Ok(error.response()),
        };
        let slot = self.clients.enter(address).map_err(|limit| match limit {
            OverLimit::Total => at_limit("the gateway", "add a gateway"),
            OverLimit::Address => {
                at_limit("the client's address", "name a proxy with --trusted-proxy")
            }
        })?;
        let connection = connection_id(self.state.id(), rand::random());
        let registration =
            self.router.websockets().register(connection.as_str().into(), target, self.max_per_app);
        let registration = registration.ok_or_else(|| at_limit("the app", "add a gateway"))?;
        let event =
            WebSocketEvent { connection, state: String::new(), kind: handshake::event(&request) };
        let malformed =
            || CallError::new(ErrorKind::Internal, "the reply to `on-open` is malformed");
        match self.router.websocket_event(context, target, &event).await?.ok_or_else(malformed)? {
            OpenDecision::Refuse { status, reason } => {
                Ok(text_response(StatusCode::from_u16(status).map_err(|_| malformed())?, &reason))
            }
            OpenDecision::Accept { protocol, state } => {
                let response = handshake::response(key, protocol).map_err(|_| malformed())?;
                // Either may have happened just before the connection was registered.
                if self.state.stopping().is_cancelled() {
                    registration.queue.close(CloseCause::NodeStopping);
                } else if !self.serves(target) {
                    registration.queue.close(CloseCause::RouteRemoved);
                }
                let (server, target) = (Arc::clone(self), target.clone());
                let session = Session { server, target, state, registration, _slot: slot };
                self.sessions.spawn(session.run(hyper::upgrade::on(&mut request)));
                Ok(response)
            }
        }
    }

    /// Closes the connections whose route is removed, until it is dropped.
    pub(super) async fn follow_routes(&self) {
        let mut changes = self.state.watch_desired();
        while changes.changed().await.is_ok() {
            self.router
                .websockets()
                .close_where(&CloseCause::RouteRemoved, |target| !self.serves(target));
        }
    }

    /// Closes all connections, and waits for `requests`, which may open more, and for the components' `on-close`.
    pub(super) async fn drain(&self, requests: impl Future<Output = ()>) {
        self.router.websockets().close_where(&CloseCause::NodeStopping, |_| true);
        requests.await;
        self.sessions.close();
        self.sessions.wait().await;
    }

    fn serves(&self, target: &ComponentId) -> bool {
        let desired = self.state.desired();
        serves_websockets(&desired, target, desired.labels())
    }
}

fn at_limit(who: &str, advice: &str) -> CallError {
    CallError::new(ErrorKind::Overloaded, format!("{who} is at its limit of WebSockets; {advice}"))
}
