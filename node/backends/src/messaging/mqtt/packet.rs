//! The packets of MQTT 3.1.1 and 5 in one form, so that the rest of the backend serves both.

use std::fmt;

use bytes::Bytes;

use super::error::Reason;

/// A version of the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Version {
    V311,
    V5,
}

impl Version {
    pub(super) fn other(self) -> Self {
        match self {
            Self::V311 => Self::V5,
            Self::V5 => Self::V311,
        }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::V311 => "3.1.1",
            Self::V5 => "5",
        })
    }
}

/// The contents of a CONNECT packet.
#[derive(Clone)]
pub(super) struct Login {
    pub(super) client_id: String,
    /// The user name and the password.
    pub(super) user: Option<(String, String)>,
    /// Whether the broker resumes and keeps a session. If not, it deletes the one that it has.
    pub(super) is_persistent: bool,
}

/// An application message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Message {
    pub(super) topic: String,
    pub(super) body: Bytes,
    pub(super) is_retained: bool,
    /// The bridge's mark, which only MQTT 5 carries.
    pub(super) mark: Option<String>,
}

/// The acknowledgement that a received message needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Receipt {
    AtLeastOnce(u16),
    /// The node never asks for QoS 2, but may inherit such a subscription with a fixed client id.
    ExactlyOnce(u16),
}

/// A packet for the broker. The numbers are packet ids.
pub(super) enum Outbound {
    Connect(Login),
    /// With QoS 1 if it has an id.
    Publish(Option<u16>, Message),
    Subscribe(u16, String),
    Unsubscribe(u16, String),
    Acknowledge(Receipt),
    Complete(u16),
    Ping,
    Disconnect,
}

/// The limits that a broker announces. One of 3.1.1 announces none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Limits {
    pub(super) max_packet: Option<u32>,
    pub(super) max_in_flight: Option<u16>,
    pub(super) keep_alive_seconds: Option<u16>,
    pub(super) lacks_qos_1: bool,
    pub(super) lacks_retain: bool,
}

/// A packet from the broker.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Inbound {
    Accepted(Limits),
    Refused(Reason),
    Message(Message, Option<Receipt>),
    /// A message that is too large to be read, with its topic.
    Skipped(String, Option<Receipt>),
    /// The response to the publish, subscribe or unsubscribe request with this id.
    Response(u16, Reason),
    Release(u16),
    Pong,
    Disconnect(Reason),
}
