//! WebSocket events into a component: `wattle:websocket/handler`.

use std::sync::LazyLock;

use futures::future::BoxFuture;
use wasmtime::component::{ComponentType, Lift, Lower};
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::ContractId;
use wattle_contracts::record::Work;
use wattle_contracts::websocket::{
    CloseStatus, MAX_STATE_BYTES, OpenDecision, WebSocketEvent, WebSocketEventKind,
};

use super::{Actor, Export};
use crate::host::websocket::Message;
use crate::host_services::CallContext;

/// The handler interface, in the version that is called.
static HANDLER: LazyLock<Option<ContractId>> =
    LazyLock::new(|| "wattle:websocket/handler@0.1.0".parse().ok());

/// `handler.request`.
#[derive(ComponentType, Lower)]
#[component(record)]
struct Request {
    #[component(name = "path-with-query")]
    path_with_query: String,
    headers: Vec<(String, Vec<u8>)>,
    protocols: Vec<String>,
}

/// `handler.acceptance`.
#[derive(ComponentType, Lift)]
#[component(record)]
struct Acceptance {
    protocol: Option<String>,
    state: String,
}

/// `handler.refusal`.
#[derive(ComponentType, Lift)]
#[component(record)]
struct Refusal {
    status: u16,
    reason: String,
}

impl Actor {
    /// Passes an event to the component, and returns its decision if the event opens a connection. For the other events,
    /// the error kind shows whether the handler started, as in [`Actor::handle_message`].
    pub fn handle_websocket(
        &self,
        context: CallContext,
        event: WebSocketEvent,
    ) -> BoxFuture<'_, Result<Option<OpenDecision>, CallError>> {
        Box::pin(async move {
            let decided = self.pass_event(context, event).await;
            self.shared.outcomes.of(Work::Call).inspect(|counter| counter.add(&decided));
            decided
        })
    }

    async fn pass_event(
        &self,
        context: CallContext,
        event: WebSocketEvent,
    ) -> Result<Option<OpenDecision>, CallError> {
        let export = self.export(HANDLER.as_ref(), event.function())?;
        let WebSocketEvent { connection, state, kind } = event;
        match kind {
            WebSocketEventKind::Open { path_with_query, headers, protocols } => {
                let request = Request { path_with_query, headers, protocols };
                return self.open_websocket(context, export, connection, request).await.map(Some);
            }
            WebSocketEventKind::Message(message) => {
                let arguments = (connection, state, Message::from(message));
                self.call_handler(context, export, arguments, "the message", |_| {}).await?;
            }
            WebSocketEventKind::Close(CloseStatus { code, reason }) => {
                let arguments = (connection, state, code, reason);
                self.call_handler(context, export, arguments, "the close", |_| {}).await?;
            }
        }
        Ok(None)
    }

    async fn open_websocket(
        &self,
        context: CallContext,
        export: &Export,
        connection: String,
        request: Request,
    ) -> Result<OpenDecision, CallError> {
        let (trace, offered) = (context.trace, request.protocols.clone());
        let (decision,): (Result<Acceptance, Refusal>,) =
            self.run_plain(context, export, (connection, request)).await?;
        let mistake = match decision {
            Ok(Acceptance { state, .. }) if state.len() > MAX_STATE_BYTES => {
                format!("a state of {} bytes; the limit is {MAX_STATE_BYTES}", state.len())
            }
            Ok(Acceptance { protocol: Some(protocol), .. }) if !offered.contains(&protocol) => {
                format!("the subprotocol `{protocol}`, which the client did not offer")
            }
            Ok(Acceptance { protocol, state }) => {
                return Ok(OpenDecision::Accept { protocol, state });
            }
            Err(Refusal { status: status @ 400..=599, reason }) => {
                return Ok(OpenDecision::Refuse { status, reason: CallError::truncate(reason) });
            }
            Err(Refusal { status, .. }) => {
                format!("a refusal with status {status}; use 400 to 599")
            }
        };
        let message = format!("`on-open` of {} returned {mistake}", self.id());
        Err(self.shared.failed(trace, "websocket", CallError::new(ErrorKind::Trapped, message)))
    }
}
