//! Call routing, authorization and retries.
//!
//! A component's call begins in [`host_services`], takes one of its links ([`import_route`]), is authorized
//! ([`grants`]) and is sent to a node ([`selection`]), possibly more than once ([`retry`], [`repeated_calls`]). That
//! node receives it in [`crate::inbound`].
//!
//! A call of a provider is routed by [`provider_calls`]. Each contract has one module for the rest.

mod blobstore;
mod call_executor;
mod commands;
mod component_producer;
mod grants;
mod host_services;
mod http_calls;
mod import_route;
mod inbound_calls;
mod inference;
mod internal_requests;
mod keyvalue;
mod message_handlers;
pub(crate) mod messaging;
pub(crate) mod messenger;
mod migrations;
mod operator_calls;
mod pending_commits;
mod provider_calls;
mod repeated_calls;
mod replay_buffer;
mod replica_calls;
mod requests;
mod retry;
mod selection;
mod sleeping;
mod sockets;
mod sql;
mod websocket;

use std::sync::Arc;

use wattle_mesh_core::outbox::OutboxWriter;
use wattle_node_base::refresh::StateRefresher;
use wattle_node_base::running::Running;
use wattle_node_base::state::NodeState;
use wattle_node_providers::http::http_client::HttpClient;
use wattle_node_providers::sql::ReaderTurns;
use wattle_node_stores::followers::Followers;

pub(crate) use self::call_executor::CallExecutor;
pub(crate) use self::grants::CallAuthorizer;
pub(crate) use self::host_services::NodeHostServices;
pub(crate) use self::migrations::is_migration;
pub(crate) use self::provider_calls::Provided;
pub(crate) use self::repeated_calls::Repeats;
pub(crate) use self::sql::is_roll_back;
use crate::apps::Replicas;
use crate::peers::PeerClient;
use crate::providers::ProviderHost;
use crate::secrets::SecretService;
use crate::telemetry::{Logs, Tracer};
use crate::websockets::WebSocketRegistry;

/// Routes the calls of components, the gateway and operators to a component or provider, here or on another node.
pub(crate) struct CallRouter {
    state: Arc<NodeState>,
    refresher: Arc<StateRefresher>,
    peers: Arc<PeerClient>,
    authorizer: Arc<CallAuthorizer>,
    providers: Arc<ProviderHost>,
    secrets: Arc<SecretService>,
    running: Arc<Running>,
    replicas: Arc<Replicas>,
    executor: Arc<CallExecutor>,
    repeats: Arc<Repeats>,
    followers: Arc<Followers>,
    http_client: HttpClient,
    tracer: Tracer,
    logs: Arc<Logs>,
    outbox_writer: OutboxWriter,
    reader_turns: ReaderTurns,
    chosen_replicas: replica_calls::ChosenReplicas,
    socket_quotas: sockets::SocketQuotas,
    websockets: WebSocketRegistry,
}

impl CallRouter {
    #[expect(clippy::too_many_arguments, reason = "each handle is an argument of its own type")]
    pub(crate) fn new(
        state: Arc<NodeState>,
        refresher: Arc<StateRefresher>,
        peers: Arc<PeerClient>,
        authorizer: Arc<CallAuthorizer>,
        providers: Arc<ProviderHost>,
        secrets: Arc<SecretService>,
        running: Arc<Running>,
        replicas: Arc<Replicas>,
        executor: Arc<CallExecutor>,
        repeats: Arc<Repeats>,
        followers: Arc<Followers>,
        http_client: HttpClient,
        tracer: Tracer,
        logs: Arc<Logs>,
    ) -> Self {
        Self {
            state,
            refresher,
            peers,
            authorizer,
            providers,
            secrets,
            running,
            replicas,
            executor,
            repeats,
            followers,
            http_client,
            tracer,
            logs,
            outbox_writer: OutboxWriter::new(rand::random()),
            reader_turns: ReaderTurns::default(),
            chosen_replicas: Default::default(),
            socket_quotas: sockets::SocketQuotas::new(),
            websockets: WebSocketRegistry::default(),
        }
    }

    /// The host services for the components of this node.
    pub(crate) fn host_services(self: &Arc<Self>) -> NodeHostServices {
        NodeHostServices { router: Arc::downgrade(self) }
    }
}
