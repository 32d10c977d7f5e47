//! WebSocket events from a gateway to a component, and commands from a component to gateways.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use tokio::time::Instant;
use wattle_contracts::call::{CallError, Encoding, TraceContext};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::websocket::{
    CONNECTIONS, HANDLER, OpenDecision, WebSocketCommand, WebSocketError, WebSocketEvent,
    WebSocketReply, gateway_of,
};
use wattle_contracts::wire;
use wattle_mesh_core::membership::NodeStatus;
use wattle_mesh_core::routing::gateways::receives_broadcast;
use wattle_mesh_net::Reply;
use wattle_runtime::{Actor, CallContext};

use super::CallRouter;
use super::provider_calls::wire_error;
use super::retry::RetryableCall;
use super::selection::UNCONSTRAINED;
use super::sleeping::in_turn;
use crate::peers::call_header;
use crate::websockets::WebSocketRegistry;

/// Timeout of a command at another gateway on the local network.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of gateways to which one broadcast is in flight.
const MAX_CONCURRENT_GATEWAYS: usize = 64;

impl CallRouter {
    /// The connections that this node holds.
    pub(crate) fn websockets(&self) -> &WebSocketRegistry {
        &self.websockets
    }

    /// Writes a warning about a connection to the log of its component.
    pub(crate) fn log_websocket(&self, target: &ComponentId, message: &str) {
        self.logs.push(target, TraceContext::default(), "warn", "websocket", message);
    }

    /// Lets `target` handle an event: here if it runs here and has room, else on a node where it runs.
    pub(crate) async fn websocket_event(
        &self,
        context: CallContext,
        target: &ComponentId,
        event: &WebSocketEvent,
    ) -> Result<Option<OpenDecision>, CallError> {
        if let Some(actor) = self.actor_with_room(target, &UNCONSTRAINED) {
            if let Some(backlog) = self.replicas.backlog(target) {
                let time_left = context.deadline.saturating_duration_since(Instant::now());
                let call = actor.handle_websocket(context, event.clone());
                return Box::pin(in_turn(backlog, &actor, time_left, call)).await;
            }
            return actor.handle_websocket(context, event.clone()).await;
        }
        let malformed = |error| wire_error(target, &error);
        let header = call_header(&context, target, &HANDLER, event.function(), Encoding::Message);
        let call = RetryableCall::new(header, wire::encode(event).map_err(malformed)?.into(), None);
        // Boxed, to keep the futures of local events small.
        let reply = Box::pin(self.send_along(&UNCONSTRAINED, call)).await?;
        wire::decode(&reply.payload).map_err(malformed)
    }

    /// Executes a checked command of `source` at the gateways that it concerns.
    pub(super) async fn websocket_command(
        &self,
        context: &CallContext,
        source: &ComponentId,
        command: WebSocketCommand,
    ) -> WebSocketReply {
        let Some(id) = command.connection() else {
            return Box::pin(self.broadcast(context, source, command)).await;
        };
        if self.websockets.holds(&source.app, id) {
            return self.websockets.execute(&source.app, command).await;
        }
        let gateway = gateway_of(id).filter(|gateway| *gateway != self.state.id());
        let gateway = gateway.ok_or(WebSocketError::Closed)?;
        // An id may have been stored long ago, so don't wait for a node that is known to be away.
        match self.state.view().map_err(unavailable)?.node(gateway).map(|node| node.status) {
            Some(NodeStatus::Left) => return Err(WebSocketError::Closed),
            Some(NodeStatus::Unreachable) => {
                return Err(unavailable(format_args!("node {} is unreachable", gateway.short())));
            }
            _ => {}
        }
        let payload = wire::encode(&command).map_err(unavailable)?.into();
        Box::pin(self.command_at(gateway, context, source, command.function(), payload)).await
    }

    /// Executes an admitted command of `source` from another node.
    pub(crate) async fn serve_websocket_command(
        &self,
        source: &ComponentId,
        payload: &[u8],
    ) -> Result<Reply, CallError> {
        let malformed = |error| wire_error(source, &error);
        let command: WebSocketCommand = wire::decode(payload).map_err(malformed)?;
        let reply = match command.check() {
            Ok(()) => self.websockets.execute(&source.app, command).await,
            Err(error) => Err(error),
        };
        Ok(Reply::new(wire::encode(&reply).map_err(malformed)?))
    }

    /// Waits for all gateways, so that the messages of one sender stay in order.
    async fn broadcast(
        &self,
        context: &CallContext,
        source: &ComponentId,
        command: WebSocketCommand,
    ) -> WebSocketReply {
        let (desired, view) = (self.state.desired(), self.state.view().map_err(unavailable)?);
        let (mut alive, mut missed) = (Vec::new(), 0);
        for node in view.others().filter(|node| node.about.http.is_some()) {
            match node.status {
                _ if !receives_broadcast(&desired, source, &node.about.labels) => {}
                NodeStatus::Left => {}
                NodeStatus::Unreachable => missed += 1,
                _ => alive.push(node.id),
            }
        }
        let function = command.function();
        let payload = if alive.is_empty() {
            Bytes::new()
        } else {
            wire::encode(&command).map_err(unavailable)?.into()
        };
        let mut total = self.websockets.execute(&source.app, command).await?;
        total.missed_gateways = missed;
        let mut replies = stream::iter(alive)
            .map(|gateway| self.command_at(gateway, context, source, function, payload.clone()))
            .buffer_unordered(MAX_CONCURRENT_GATEWAYS);
        while let Some(reply) = replies.next().await {
            match reply {
                Ok(one) => total.connections = total.connections.saturating_add(one.connections),
                Err(_) => total.missed_gateways += 1,
            }
        }
        Ok(total)
    }

    async fn command_at(
        &self,
        gateway: NodeId,
        context: &CallContext,
        source: &ComponentId,
        function: &str,
        payload: Bytes,
    ) -> WebSocketReply {
        let mut header = call_header(context, source, &CONNECTIONS, function, Encoding::Message);
        // A silent gateway must not use up the caller's time.
        header.time_left = (header.time_left / 2).min(self.state.timeout(gateway, COMMAND_TIMEOUT));
        let reply =
            self.peers.send_to(gateway, header, payload, None).await.map_err(unavailable)?;
        wire::decode(&reply.payload).map_err(unavailable)?
    }
}

/// Handles an event from another node's gateway.
pub(super) async fn serve_event(
    actor: Arc<Actor>,
    context: CallContext,
    payload: &[u8],
) -> Result<Reply, CallError> {
    let malformed = |error| wire_error(actor.id(), &error);
    let event = wire::decode(payload).map_err(malformed)?;
    let decision = actor.handle_websocket(context, event).await?;
    Ok(Reply::new(wire::encode(&decision).map_err(malformed)?))
}

pub(super) fn unavailable(why: impl std::fmt::Display) -> WebSocketError {
    WebSocketError::Unavailable(why.to_string())
}
