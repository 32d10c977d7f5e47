//! Calls that come from other nodes, passed to the service that answers them.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::future::BoxFuture;
use wattle_contracts::call::{CallError, CallHeader, ErrorKind, Relay, Source};
use wattle_contracts::id::{ComponentId, Digest, NodeId};
use wattle_mesh_core::authorization::ingress::is_websocket_command;
use wattle_mesh_core::desired_state::Target;
use wattle_mesh_core::routing::relay::may_relay;
use wattle_mesh_net::{ArtifactSource, BodyStream, Mesh, NodeView, PeerService, Reply};
use wattle_node_base::rpc::Protocol;
use wattle_node_base::state::{NodeState, upgrade};
use wattle_node_storage::state::ArtifactStore;
use wattle_node_stores::admin::StoreAdmin;
use wattle_node_stores::data_access::DataAccess;
use wattle_node_stores::each_side::EachSideHost;
use wattle_node_stores::followers::FollowerHost;
use wattle_node_stores::replicas::ReplicaHost;

use crate::alerts::Alerts;
use crate::bundles::Bundles;
use crate::calls::{
    CallAuthorizer, CallExecutor, CallRouter, Provided, is_migration, is_roll_back,
};
use crate::peers::not_running;
use crate::questions::QuestionService;
use crate::scheduler::StartChecker;
use crate::secrets::SecretService;
use crate::telemetry::{Tracer, end_span};
use crate::transfers;

/// Admits the calls of other nodes, and passes each to its service.
pub(crate) struct InboundDispatcher {
    pub(crate) state: Arc<NodeState>,
    pub(crate) authorizer: Arc<CallAuthorizer>,
    pub(crate) router: Arc<CallRouter>,
    pub(crate) secrets: Arc<SecretService>,
    pub(crate) stores: Arc<StoreAdmin>,
    pub(crate) data: DataAccess,
    pub(crate) start_checks: StartChecker,
    pub(crate) questions: Arc<QuestionService>,
    pub(crate) alerts: Arc<Alerts>,
    pub(crate) bundles: Arc<Bundles>,
    pub(crate) followers: Arc<FollowerHost>,
    pub(crate) each_side: Arc<EachSideHost>,
    pub(crate) replicas: Arc<ReplicaHost>,
    pub(crate) artifacts: ArtifactStore,
    pub(crate) executor: Arc<CallExecutor>,
    pub(crate) tracer: Tracer,
}

/// Answers other nodes on behalf of this one.
pub(crate) struct NodeService {
    pub(crate) dispatcher: Weak<InboundDispatcher>,
}

impl PeerService for NodeService {
    fn call(
        &self,
        from: NodeId,
        mut header: CallHeader,
        payload: Bytes,
        body: Option<BodyStream>,
    ) -> BoxFuture<'_, Result<Reply, CallError>> {
        Box::pin(async move {
            let (dispatcher, route) = (upgrade(&self.dispatcher)?, Arc::clone(&header.route));
            // A busy caller may not know yet that this node is leaving. This response lets it retry elsewhere, whereas
            // a started call would be aborted.
            if dispatcher.state.mesh().is_some_and(Mesh::is_leaving) {
                let message = not_running(&route.target, dispatcher.state.id());
                return Err(CallError::new(ErrorKind::Unreachable, message));
            }
            // The origin of relayed messages is only known after decoding, and never for refused ones. So record the
            // node that delivered them.
            let origin = match route.source {
                Source::Messages => from,
                _ => header.origin(from),
            };
            // A delivery has several messages, each with a span of its own.
            let span = match route.source {
                Source::Messages => None,
                _ => dispatcher.tracer.span_in(origin, &mut header),
            };
            let outcome = dispatcher.serve(from, header, payload, body).await;
            end_span(span, &outcome);
            if let Err(error) = &outcome {
                dispatcher.authorizer.note_denied(
                    &route.source,
                    Some(origin),
                    &route.target.to_string(),
                    error,
                );
            }
            outcome
        })
    }

    fn artifact(&self, digest: Digest) -> BoxFuture<'_, Option<ArtifactSource>> {
        Box::pin(async move {
            let (size, file) = self.dispatcher.upgrade()?.artifacts.file(digest)?;
            Some(ArtifactSource { size, reader: Box::new(tokio::fs::File::from_std(file)) })
        })
    }

    fn artifact_holder(&self, peer: NodeId, digest: Digest) -> Option<NodeId> {
        let dispatcher = self.dispatcher.upgrade()?;
        let view = dispatcher.state.view().ok()?;
        let cell = &view.node(dispatcher.state.id())?.cell;
        // Never for a neighbour: two nodes with outdated lists would pass the request back and forth.
        if view.node(peer).is_some_and(|peer| peer.cell == *cell) {
            return None;
        }
        let connected = || view.others().filter(|other| other.connected && other.id != peer);
        let holds =
            |other: &&NodeView| other.cell == *cell && other.runs.artifacts.contains(&digest);
        if let Some(neighbour) = connected().find(holds) {
            return Some(neighbour.id);
        }
        // Two sites may know only this cell, and not each other.
        let (desired, theirs) = (dispatcher.state.desired(), &view.node(peer)?.cell);
        let users = desired.apps().flat_map(|app| {
            let components = app.components.iter();
            let users =
                components.filter(|(_, spec)| spec.artifacts().any(|(own, _)| own == digest));
            users.map(|(name, _)| ComponentId::new(app.name.clone(), name.clone()))
        });
        let users: Vec<_> = users.filter_map(|id| Some((desired.declaration(&id)?, id))).collect();
        let runs = |other: &&NodeView| {
            users.iter().any(|(declared, id)| other.runs.components.get(id) == Some(declared))
        };
        let mut third = connected().filter(|other| other.cell != *cell && other.cell != *theirs);
        third.find(runs).map(|other| other.id)
    }
}

impl InboundDispatcher {
    /// Answers a call for something that is on this node. It is not passed on: the caller's node
    /// chose this one, and knows better where else to go.
    async fn serve(
        &self,
        from: NodeId,
        mut header: CallHeader,
        payload: Bytes,
        body: Option<BodyStream>,
    ) -> Result<Reply, CallError> {
        if header.hops > CallHeader::MAX_HOPS {
            let message =
                format!("the call has passed through {} nodes: it is in a loop", header.hops);
            return Err(CallError::new(ErrorKind::NotAllowed, message));
        }
        if let Some(relay) = &header.relay {
            self.check_relays(from, relay)?;
        }
        // Everything but component calls is boxed, to keep each call's future small: it is moved several times.
        if header.route.source == Source::Messages {
            return Box::pin(self.serve_messages(from, &header, payload)).await;
        }
        if let Some(protocol) = Protocol::of(&header.route) {
            return Box::pin(self.serve_protocol(protocol, from, header, payload, body)).await;
        }
        if is_migration(&header.route) {
            return Box::pin(self.router.serve_migration(
                header.origin(from),
                &header.route.target,
                &payload,
            ))
            .await;
        }
        if is_roll_back(&header.route) {
            let router = Arc::clone(&self.router);
            let target = header.route.target.clone();
            // The provider may be a component, which would block the mesh thread.
            let call = Box::pin(async move {
                router.serve_roll_back(header.origin(from), &header, &payload).await
            });
            return self.executor.run_in_pool(&target, call).await;
        }
        let authorized = self.authorizer.admit(from, &mut header).await?;
        if is_websocket_command(&header.route) {
            return Box::pin(self.router.serve_websocket_command(&header.route.target, &payload))
                .await;
        }
        match authorized.desired.target(&header.route.target)? {
            Target::Provider(spec) if spec.kind.is_key_value() => {
                let caller = header.origin(from);
                Box::pin(self.router.serve_key_value(
                    &authorized,
                    spec,
                    caller,
                    header,
                    payload,
                    body,
                ))
                .await
            }
            Target::Provider(spec) => {
                Box::pin(self.router.serve_provider(&authorized, spec, header, (payload, body)))
                    .await
            }
            Target::Component(_) if let Some(provided) = Provided::by(&header.route) => {
                let (router, target) = (Arc::clone(&self.router), header.route.target.clone());
                let authorized = authorized.clone();
                let call = Box::pin(async move {
                    router.serve_as_provider(provided, &authorized, header, (payload, body)).await
                });
                self.executor.run(&target, call).await
            }
            Target::Component(_) => {
                self.authorizer.authorize_ingress(&authorized, &header.route, payload.len())?;
                let (router, target) = (Arc::clone(&self.router), header.route.target.clone());
                let call = async move { router.serve_component(header, payload, body).await };
                self.executor.run(&target, call).await
            }
        }
    }

    /// Refuses a call that a third site has relayed, which may have changed its body.
    fn check_relays(&self, from: NodeId, relay: &Relay) -> Result<(), CallError> {
        let Some((origin, earlier)) = relay.path.split_first() else { return Ok(()) };
        let rights = self.state.mesh_started()?.rights();
        let mut relays = earlier.iter().copied().chain([from]);
        let Some(third) = relays.find(|node| !may_relay(&rights, *node, [*origin, relay.to]))
        else {
            return Ok(());
        };

        let message = format!(
            "node {} has relayed the call, and its site is not central (rule: site)",
            third.short()
        );
        Err(CallError::new(ErrorKind::NotAllowed, message))
    }

    /// Passes a call of another node's service to its counterpart here, which checks the caller.
    async fn serve_protocol(
        &self,
        protocol: Protocol,
        from: NodeId,
        mut header: CallHeader,
        payload: Bytes,
        body: Option<BodyStream>,
    ) -> Result<Reply, CallError> {
        let caller = header.origin(from);
        let route = Arc::clone(&header.route);
        if let Some(senders) = protocol.senders() {
            self.state.check_sender_here(senders, caller, &route.target)?;
        }

        // Boxed, so that a frequent call does not pay for the size of the largest future.
        match protocol {
            Protocol::Alerts => Box::pin(self.alerts.serve(caller, payload, body)).await,
            Protocol::Bundles => Box::pin(self.bundles.serve(caller, payload, body)).await,
            Protocol::EachSide => {
                Box::pin(self.each_side.serve(caller, &route.target, payload, body)).await
            }
            Protocol::Followers => {
                Box::pin(self.followers.serve(caller, &route.target, &payload)).await
            }
            Protocol::Parcels => self.state.parcels().serve(caller, &payload).map(Reply::new),
            Protocol::Questions => {
                let origin = Box::pin(self.authorizer.admit(from, &mut header)).await?.origin;
                Box::pin(self.questions.serve_question(origin, &header, payload, body)).await
            }
            Protocol::Replicas => Box::pin(self.replicas.serve(caller, payload, body)).await,
            Protocol::RestorePoints => self.data.serve_point(caller, payload, body).await,
            Protocol::Secrets => Box::pin(self.secrets.reseal(caller, &header, &payload)).await,
            Protocol::StartChecks => {
                let mesh = self.state.mesh_started()?;
                Box::pin(self.start_checks.serve(mesh, &route.target, &payload)).await
            }
            Protocol::Stores => {
                Box::pin(self.stores.serve_transfer(caller, &route.target, payload, body)).await
            }
            Protocol::Transfers => transfers::serve(self.state.mesh_started()?),
        }
    }

    /// Answers the messenger of another node.
    async fn serve_messages(
        &self,
        from: NodeId,
        header: &CallHeader,
        payload: Bytes,
    ) -> Result<Reply, CallError> {
        let starting = || CallError::new(ErrorKind::Unreachable, "this node is still starting");
        let messenger = self.state.messenger().ok_or_else(starting)?;
        messenger.serve(from, header, payload).await.map(Reply::new)
    }
}
