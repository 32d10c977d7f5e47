//! WebSockets. The gateway holds each connection, and calls a [`Handler`] for its events.

use crate::Result;
use crate::backend::websockets as backend;
use crate::http::{Request, StatusCode};
#[doc(inline)]
pub use crate::websocket_handler as handler;

/// A complete message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Message {
    /// A text message.
    Text(String),
    /// A binary message.
    Binary(Vec<u8>),
}

impl From<String> for Message {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl From<&str> for Message {
    fn from(text: &str) -> Self {
        Self::Text(text.into())
    }
}

impl From<Vec<u8>> for Message {
    fn from(bytes: Vec<u8>) -> Self {
        Self::Binary(bytes)
    }
}

/// A connection by its id, which is valid on every node. Operations on a closed one fail with `NotFound`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Connection(pub String);

impl Connection {
    /// Queues a message at the connection's gateway.
    pub fn send(&self, message: impl Into<Message>) -> Result<()> {
        backend::send(&self.0, message.into())
    }

    /// Closes the connection after its queued messages.
    pub fn close(&self, code: u16, reason: &str) -> Result<()> {
        backend::close(&self.0, code, reason)
    }

    /// Joins a group.
    pub fn join(&self, group: &str) -> Result<()> {
        backend::join(&self.0, group)
    }

    /// Leaves a group.
    pub fn leave(&self, group: &str) -> Result<()> {
        backend::leave(&self.0, group)
    }
}

/// The outcome of a broadcast.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Delivery {
    /// The number of connections for which the message was queued.
    pub connections: u32,
    /// The number of gateways that did not respond.
    pub missed_gateways: u32,
}

/// Queues a message for all connections in a group.
pub fn broadcast(group: &str, message: impl Into<Message>) -> Result<Delivery> {
    backend::broadcast(group, message.into())
}

/// The response to a request for a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Handshake {
    /// Opens the connection.
    Accept {
        /// A text that is passed to each later call, such as the user's name.
        state: String,
        /// One of the subprotocols in the header `sec-websocket-protocol`.
        protocol: Option<String>,
    },
    /// Responds with an error status and a body.
    Refuse(StatusCode, String),
}

impl Handshake {
    /// Opens the connection without a subprotocol.
    pub fn accept(state: impl Into<String>) -> Self {
        Self::Accept { state: state.into(), protocol: None }
    }
}

/// The events of a connection. They arrive in order, and each may reach another instance.
pub trait Handler {
    /// Accepts or refuses a connection. An error gives the same response as in an HTTP handler.
    fn open(connection: &Connection, request: Request) -> Result<Handshake>;

    /// Handles a message. An error closes the connection.
    fn message(connection: &Connection, state: &str, message: Message) -> Result<()>;

    /// Handles the end of a connection.
    fn close(_connection: &Connection, _state: &str, _code: u16, _reason: &str) -> Result<()> {
        Ok(())
    }
}

/// Exports a type that implements [`Handler`].
#[macro_export]
macro_rules! websocket_handler {
    ($handler:ty) => {
        const _: () = {
            type __Handler = $handler;

            #[cfg(not(target_family = "wasm"))]
            let _ = <__Handler as $crate::websockets::Handler>::open;
            #[cfg(target_family = "wasm")]
            {
                use $crate::host::websockets::handler;
        handler::export!(__Handler with_types_in handler);
            }
        };
    };
}
