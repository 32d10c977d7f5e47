//! `wattle:websocket/connections`, backed by the gateways of the mesh.

use wasmtime::component::{HasSelf, Linker};
use wattle_contracts::websocket::{
    CloseStatus, WebSocketCommand, WebSocketError, WebSocketMessage,
};
use wattle_runtime_wasi::StoreData;

use self::wattle::websocket::connections::{self, Delivery, Error};
pub(crate) use self::wattle::websocket::types::Message;
use crate::state::State;

wasmtime::component::bindgen!({
    path: "../contracts/wit/wattle-websocket-0.1.0",
    world: "wattle:websocket/imports",
    imports: { default: async | trappable },
});

/// The version of the WIT that the bindings are generated from.
pub(super) const VERSION: &str = "0.1.0";

pub(super) fn add(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    connections::add_to_linker::<_, HasSelf<_>>(linker, |data| data)
}

/// The outer error traps the component. The inner one is returned to it.
type Outcome<T> = wasmtime::Result<Result<T, Error>>;

impl connections::Host for StoreData {
    async fn send(&mut self, connection: String, message: Message) -> Outcome<()> {
        Ok(execute(self, WebSocketCommand::Send(connection, message.into())).await?.map(drop))
    }

    async fn close(&mut self, connection: String, code: u16, reason: String) -> Outcome<()> {
        let status = CloseStatus { code, reason };
        Ok(execute(self, WebSocketCommand::Close(connection, status)).await?.map(drop))
    }

    async fn join(&mut self, connection: String, group: String) -> Outcome<()> {
        Ok(execute(self, WebSocketCommand::Join(connection, group)).await?.map(drop))
    }

    async fn leave(&mut self, connection: String, group: String) -> Outcome<()> {
        Ok(execute(self, WebSocketCommand::Leave(connection, group)).await?.map(drop))
    }

    async fn broadcast(&mut self, group: String, message: Message) -> Outcome<Delivery> {
        execute(self, WebSocketCommand::Broadcast(group, message.into())).await
    }
}

async fn execute(data: &mut StoreData, command: WebSocketCommand) -> Outcome<Delivery> {
    let state = State::of(data)?;
    let context = state.outbound()?.pass().await?;
    let actor = state.actor();
    let reply = match command.check() {
        Ok(()) => actor.host_services.websocket(context, &actor.id, command).await,
        Err(error) => Err(error),
    };
    Ok(match reply {
        Ok(reach) => {
            Ok(Delivery { connections: reach.connections, missed_gateways: reach.missed_gateways })
        }
        Err(WebSocketError::Closed) => Err(Error::Closed),
        Err(WebSocketError::Invalid(why)) => Err(Error::Invalid(why)),
        Err(WebSocketError::Unavailable(why)) => Err(Error::Unavailable(why)),
    })
}

impl From<Message> for WebSocketMessage {
    fn from(message: Message) -> Self {
        match message {
            Message::Text(text) => Self::Text(text),
            Message::Binary(bytes) => Self::Binary(bytes),
        }
    }
}

impl From<WebSocketMessage> for Message {
    fn from(message: WebSocketMessage) -> Self {
        match message {
            WebSocketMessage::Text(text) => Self::Text(text),
            WebSocketMessage::Binary(bytes) => Self::Binary(bytes),
        }
    }
}
