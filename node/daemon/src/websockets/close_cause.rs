//! The reasons for which a WebSocket closes, and their close codes.

use wattle_contracts::websocket::{CloseStatus, MAX_MESSAGE_BYTES};

/// The reason why a connection closes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum CloseCause {
    /// The client has sent a close frame, which may be empty.
    Client(Option<CloseStatus>),
    Component(CloseStatus),
    NodeStopping,
    RouteRemoved,
    /// The transport has ended without a close frame.
    Lost,
    Unresponsive,
    ProtocolViolation,
    InvalidText,
    TooLarge,
    SlowReader,
    HandlerFailed,
    HandlerUnavailable,
}

impl CloseCause {
    /// The code and reason that the client and the component get.
    pub(crate) fn status(&self) -> CloseStatus {
        let (code, reason) = match self {
            Self::Client(Some(status)) | Self::Component(status) => return status.clone(),
            Self::NodeStopping => (1001, "the node is stopping"),
            Self::RouteRemoved => (1001, "the app or its route was removed"),
            Self::Unresponsive => (1001, "the client does not respond to pings"),
            Self::ProtocolViolation => (1002, "the client sent an invalid frame"),
            Self::Client(None) => (1005, ""),
            Self::Lost => (1006, "the connection was lost"),
            Self::InvalidText => (1007, "a text message is not valid UTF-8"),
            Self::SlowReader => (1008, "the client reads too slowly"),
            Self::TooLarge => {
                let reason = format!("a message exceeds {MAX_MESSAGE_BYTES} bytes");
                return CloseStatus { code: 1009, reason };
            }
            Self::HandlerFailed => (1011, "the component failed; see the app's log"),
            Self::HandlerUnavailable => (1013, "the component is unavailable; try again later"),
        };
        CloseStatus { code, reason: reason.into() }
    }

    /// Whether the client has broken a rule or a limit.
    pub(crate) fn is_violation(&self) -> bool {
        matches!(
            self,
            Self::ProtocolViolation | Self::InvalidText | Self::TooLarge | Self::SlowReader
        )
    }
}
