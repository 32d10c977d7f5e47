//! Errors of a connection, and the reason codes of brokers.

use std::time::Duration;
use std::{fmt, io};

use wattle_node_providers::error::{BackendError, Variant};

use super::packet::Version;

/// A reason code of MQTT 5. Codes of 3.1.1 are translated to these.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Reason(pub(super) u8);

impl Reason {
    pub(super) const SUCCESS: Self = Self(0x00);
    pub(super) const GRANTED_QOS_0: Self = Self(0x00);
    pub(super) const UNSPECIFIED: Self = Self(0x80);
    pub(super) const UNSUPPORTED_VERSION: Self = Self(0x84);
    pub(super) const BAD_CLIENT_ID: Self = Self(0x85);
    pub(super) const BAD_LOGIN: Self = Self(0x86);
    pub(super) const NOT_AUTHORIZED: Self = Self(0x87);
    pub(super) const UNAVAILABLE: Self = Self(0x88);
    pub(super) const TAKEN_OVER: Self = Self(0x8E);
    pub(super) const FILTER_INVALID: Self = Self(0x8F);

    pub(super) fn is_success(self) -> bool {
        self.0 < Self::UNSPECIFIED.0
    }

    /// Whether it describes the state of the broker or the connection, and not a fault of one message.
    pub(super) fn is_transient(self) -> bool {
        matches!(
            self.0,
            0x00 | 0x88 | 0x89 | 0x8B | 0x8D | 0x8E | 0x91 | 0x96..=0x98 | 0x9C | 0x9D | 0xA0
        )
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.0 {
            0x80 => "no reason given",
            0x81 => "malformed packet",
            0x82 => "protocol error",
            0x84 => "unsupported protocol version",
            0x85 => "client id not valid",
            0x86 => "bad user name or password",
            0x87 => "not authorized",
            0x88 => "server unavailable",
            0x89 => "server busy",
            0x8A => "banned",
            0x8B => "server shutting down",
            0x8D => "keep-alive timeout",
            0x8F => "topic filter invalid",
            0x90 => "topic name invalid",
            0x95 => "packet too large",
            0x96 => "message rate too high",
            0x97 => "quota exceeded",
            0x98 => "administrative action",
            0x99 => "payload format invalid",
            0x9A => "retain not supported",
            0x9B => "QoS not supported",
            0xA2 => "wildcard subscriptions not supported",
            code => return write!(f, "reason code {code:#04X}"),
        })
    }
}

/// The reason why a connection failed or ended. Its text follows the broker's address.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("{0}")]
    Io(io::Error),
    #[error("no response within {0:?}")]
    Timeout(Duration),
    #[error(
        "it closed the connection during the login with MQTT {0}; check `protocol`, and whether this port needs \
         mqtts:// or a client certificate"
    )]
    ClosedAtLogin(Version),
    #[error("it does not speak MQTT {0}; remove the setting `protocol`, or set it to \"{other}\"", other = .0.other())]
    Version(Version),
    #[error("it refused the client id `{0}`; set `client_id` to one that it accepts")]
    ClientId(String),
    #[error("it refused the login ({0}); check `username`, the secret `password`, and `client_id`")]
    Login(Reason),
    #[error("it refused the connection ({0})")]
    Refused(Reason),
    // Mosquitto 2.0.11 and brokers of 3.1.1 give no reason.
    #[error(
        "it closed the connection, as a broker does when it stops, when it refuses a message, or when another node \
         connects with the same client id"
    )]
    Closed,
    #[error(
        "it closed the connection instead of granting the subscription to `{0}`; check the user's permissions"
    )]
    ClosedAtSubscribe(String),
    #[error("another node or program has taken over the connection by using the same client id")]
    TakenOver,
    #[error("it closed the connection ({0})")]
    Disconnected(Reason),
    #[error("invalid MQTT packet: {0}")]
    Packet(String),
    #[error("it sent a larger backlog than this node can buffer; reconnecting to fetch the rest")]
    Backlog,
    #[error("this node has ended the connection")]
    Stopped,
}

impl Error {
    /// The variant of [`BackendError`] that reports this error.
    pub(super) fn variant(&self) -> Variant {
        match self {
            Self::Io(_) | Self::Timeout(_) | Self::Closed | Self::ClosedAtLogin(_) => {
                BackendError::Unreachable
            }
            Self::Refused(reason) | Self::Disconnected(reason) if reason.is_transient() => {
                BackendError::Unreachable
            }
            Self::Login(_) | Self::Refused(_) | Self::ClosedAtSubscribe(_) => BackendError::Denied,
            Self::ClientId(_) | Self::TakenOver => BackendError::Misconfigured,
            Self::Version(_) => BackendError::Unsupported,
            Self::Packet(_) => BackendError::Protocol,
            Self::Disconnected(_) | Self::Backlog | Self::Stopped => BackendError::Other,
        }
    }

    /// Whether the broker may have ended the connection because of a message that it was sent.
    pub(super) fn may_be_refusal(&self) -> bool {
        match self {
            Self::Closed => true,
            Self::Disconnected(reason) => !reason.is_transient(),
            _ => false,
        }
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
        match error.kind() {
            BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof => Self::Closed,
            _ => Self::Io(error),
        }
    }
}

impl From<rumqttc::mqttbytes::Error> for Error {
    fn from(error: rumqttc::mqttbytes::Error) -> Self {
        Self::Packet(error.to_string())
    }
}

impl From<rumqttc_v4::mqttbytes::Error> for Error {
    fn from(error: rumqttc_v4::mqttbytes::Error) -> Self {
        Self::Packet(error.to_string())
    }
}
