//! `wattle:websocket` between nodes: the events that a gateway sends to a component, and the commands that a component
//! sends to a gateway.

use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

use crate::http::HttpFields;
use crate::id::{ContractId, NodeId};
use crate::record::ComponentSpec;

/// The contract of calls that carry a [`WebSocketEvent`].
pub static HANDLER: LazyLock<ContractId> =
    LazyLock::new(|| ContractId::fixed("wattle", "websocket", "handler"));

/// The contract of calls that carry a [`WebSocketCommand`].
pub static CONNECTIONS: LazyLock<ContractId> =
    LazyLock::new(|| ContractId::fixed("wattle", "websocket", "connections"));

/// Maximum size of a message in either direction, in bytes.
pub const MAX_MESSAGE_BYTES: usize = 256 << 10;

/// Maximum size of a connection's state, in bytes.
pub const MAX_STATE_BYTES: usize = 4 << 10;

/// Maximum length of a group's name and of a connection's id, in bytes.
const MAX_NAME_BYTES: usize = 256;

/// Maximum length of the reason in a close frame, in bytes (RFC 6455, section 5.5).
const MAX_REASON_BYTES: usize = 123;

impl ComponentSpec {
    /// Whether the component exports [`HANDLER`].
    pub fn handles_websockets(&self) -> bool {
        self.exports.iter().any(|export| HANDLER.covers(export))
    }
}

/// The id of a connection that `gateway` holds.
pub fn connection_id(gateway: NodeId, random: u128) -> String {
    format!("{gateway}.{random:032x}")
}

/// The node that holds the connection with this id.
pub fn gateway_of(connection: &str) -> Option<NodeId> {
    connection.split_once('.')?.0.parse().ok()
}

/// A complete message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum WebSocketMessage {
    /// UTF-8 text.
    Text(String),
    /// Any bytes.
    Binary(Vec<u8>),
}

impl WebSocketMessage {
    /// The payload.
    pub fn as_bytes(&self) -> &[u8] {
        match self {
            Self::Text(text) => text.as_bytes(),
            Self::Binary(bytes) => bytes,
        }
    }
}

/// The content of a close frame.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CloseStatus {
    /// The close code (RFC 6455, section 7.4).
    pub code: u16,
    /// An explanation for people.
    pub reason: String,
}

/// An event of one connection. The reply is an optional [`OpenDecision`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebSocketEvent {
    /// The connection's id.
    pub connection: String,
    /// The state with which the connection was accepted.
    pub state: String,
    /// The kind of event, with its data.
    pub kind: WebSocketEventKind,
}

/// The kinds of [`WebSocketEvent`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum WebSocketEventKind {
    /// A client requests a connection.
    Open {
        /// The target of its request.
        path_with_query: String,
        /// The headers of its request.
        headers: HttpFields,
        /// The subprotocols that it offers.
        protocols: Vec<String>,
    },
    /// The client has sent a message.
    Message(WebSocketMessage),
    /// The connection has closed.
    Close(CloseStatus),
}

impl WebSocketEvent {
    /// The function of [`HANDLER`] that handles it.
    pub fn function(&self) -> &'static str {
        match self.kind {
            WebSocketEventKind::Open { .. } => "on-open",
            WebSocketEventKind::Message(_) => "on-message",
            WebSocketEventKind::Close(_) => "on-close",
        }
    }
}

/// A component's response to a request for a connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum OpenDecision {
    /// The connection opens.
    Accept {
        /// The chosen subprotocol.
        protocol: Option<String>,
        /// The state for its later events.
        state: String,
    },
    /// The client gets an HTTP error.
    Refuse {
        /// The status of the response.
        status: u16,
        /// Its body.
        reason: String,
    },
}

/// An operation on the connections of the caller's app. The reply is a [`WebSocketReply`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum WebSocketCommand {
    /// Queues a message for the connection with this id.
    Send(String, WebSocketMessage),
    /// Closes the connection with this id.
    Close(String, CloseStatus),
    /// Adds the connection with this id to a group.
    Join(String, String),
    /// Removes the connection with this id from a group.
    Leave(String, String),
    /// Queues a message for the group with this name.
    Broadcast(String, WebSocketMessage),
}

impl WebSocketCommand {
    /// Its function in [`CONNECTIONS`].
    pub fn function(&self) -> &'static str {
        match self {
            Self::Send(..) => "send",
            Self::Close(..) => "close",
            Self::Join(..) => "join",
            Self::Leave(..) => "leave",
            Self::Broadcast(..) => "broadcast",
        }
    }

    /// The id of its connection; `None` for a broadcast.
    pub fn connection(&self) -> Option<&str> {
        match self {
            Self::Send(id, _) | Self::Close(id, _) | Self::Join(id, _) | Self::Leave(id, _) => {
                Some(id)
            }
            Self::Broadcast(..) => None,
        }
    }

    /// Checks the arguments against their limits.
    pub fn check(&self) -> Result<(), WebSocketError> {
        let id = self.connection().unwrap_or_default();
        check_size("the connection's id", id.as_bytes(), MAX_NAME_BYTES)?;
        if let Self::Send(_, message) | Self::Broadcast(_, message) = self {
            check_size("the message", message.as_bytes(), MAX_MESSAGE_BYTES)?;
        }
        match self {
            Self::Send(..) => Ok(()),
            Self::Close(
                _,
                CloseStatus { code: 1000..=1003 | 1007..=1013 | 3000..=4999, reason },
            ) => check_size("the reason", reason.as_bytes(), MAX_REASON_BYTES),
            Self::Close(_, CloseStatus { code, .. }) => Err(WebSocketError::Invalid(format!(
                "{code} can't be sent as a close code; use 1000, or 4000 to 4999 for your own"
            ))),
            Self::Join(_, group) | Self::Leave(_, group) | Self::Broadcast(group, _) => {
                if group.is_empty() {
                    return Err(WebSocketError::Invalid("the group's name is empty".into()));
                }
                check_size("the group's name", group.as_bytes(), MAX_NAME_BYTES)
            }
        }
    }
}

fn check_size(what: &str, bytes: &[u8], limit: usize) -> Result<(), WebSocketError> {
    let size = bytes.len();
    if size <= limit {
        return Ok(());
    }
    Err(WebSocketError::Invalid(format!("{what} has {size} bytes, and the limit is {limit}")))
}

/// The outcome of a [`WebSocketCommand`].
pub type WebSocketReply = Result<WebSocketDelivery, WebSocketError>;

/// The reach of a command.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebSocketDelivery {
    /// The number of connections to which it was applied.
    pub connections: u32,
    /// The number of gateways that did not respond.
    pub missed_gateways: u32,
}

/// The failure of a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum WebSocketError {
    /// The app has no such connection, or it is closing.
    #[error("the connection is closed")]
    Closed,
    /// An argument is invalid or exceeds a limit.
    #[error("{0}")]
    Invalid(String),
    /// The connection's gateway did not respond.
    #[error("{0}")]
    Unavailable(String),
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire;

    #[test]
    fn events_and_commands_keep_their_encoding() {
        let kind = WebSocketEventKind::Message(WebSocketMessage::Text("hi".into()));
        let event = WebSocketEvent { connection: "c".into(), state: "s".into(), kind };
        assert_eq!(wire::encode(&event).unwrap(), b"\x01c\x01s\x01\x00\x02hi");
        let command = WebSocketCommand::Broadcast("g".into(), WebSocketMessage::Binary(vec![7]));
        assert_eq!(wire::encode(&command).unwrap(), b"\x04\x01g\x01\x01\x07");
    }
}
