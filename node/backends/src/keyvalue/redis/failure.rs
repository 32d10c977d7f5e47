//! Errors of the Redis backend.

use std::sync::Arc;
use std::{fmt, io};

use redis::{ParsingError, RedisError, ServerError};
use wattle_contracts::provider::KeyValueRequest;
use wattle_node_providers::error::{BackendError, Variant};

use super::PREFIX;
use super::connection::RESPONSE_TIMEOUT;
use crate::keyvalue::UnnamableKey;

/// A way to run Redis in which one address does not serve all keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Unsupported {
    #[error(
        "Redis Cluster is not supported, since each of its nodes has only some of the keys: use a server with \
         `cluster-enabled no`"
    )]
    Cluster,
    #[error(
        "Redis Sentinel is not supported: use a redis:// URL whose host name or proxy always leads to the primary"
    )]
    Sentinel,
}

/// The reason why an operation failed.
#[derive(Debug, Clone, thiserror::Error)]
pub(super) enum Failure {
    #[error("can't connect: {0}")]
    Connect(Arc<io::Error>),
    #[error(
        "the login of user `{user}` was refused; check the setting `username` and the secret `password`: {reply}"
    )]
    Login { user: String, reply: ErrorReply },
    #[error(transparent)]
    Unsupported(#[from] Unsupported),
    #[error("the connection was lost: {0}")]
    Lost(RedisError),
    #[error("no response within {RESPONSE_TIMEOUT:?}")]
    Timeout,
    #[error("{0}{advice}", advice = .0.advice())]
    Refused(ErrorReply),
    #[error("unexpected response: {0}")]
    Response(#[from] ParsingError),
    #[error("the value has more than {} bytes", KeyValueRequest::MAX_VALUE)]
    ValueTooLarge,
    /// The message is that of [`KeyValueRequest::check_values`].
    #[error("{0}")]
    ValuesTooLarge(String),
    #[error("`{0}` would overflow the 63-bit range of Redis counters")]
    Overflow(String),
    #[error(
        "the listing can't continue, because the server may have been restarted or replaced: begin it again"
    )]
    StaleCursor,
    #[error(transparent)]
    Unnamable(#[from] UnnamableKey),
    #[error(
        "its buckets can't be told apart: the setting `{PREFIX}`, `{0}`, has no `{{bucket}}` followed by a character \
         such as `/`"
    )]
    AmbiguousPrefix(String),
}

impl Failure {
    pub(super) fn connect(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self::Connect(Arc::new(io::Error::other(error)))
    }

    /// Whether the server is unreachable or can't serve its data yet, so that a standby should.
    pub(super) fn is_outage(&self) -> bool {
        match self {
            Self::Connect(_) | Self::Lost(_) | Self::Timeout => true,
            Self::Refused(reply) => matches!(reply.code(), "LOADING" | "MASTERDOWN"),
            _ => false,
        }
    }

    /// Whether the server may have executed the command.
    pub(super) fn is_in_doubt(&self) -> bool {
        matches!(self, Self::Lost(_) | Self::Timeout)
    }

    /// Whether the server refused the command in a way that a new connection may cure, as after a failover.
    pub(super) fn suggests_failover(&self) -> bool {
        let codes = ["READONLY", "MASTERDOWN", "NOREPLICAS", "LOADING", "NOAUTH"];
        matches!(self, Self::Refused(reply) if codes.contains(&reply.code()))
    }
}

impl From<Failure> for BackendError {
    fn from(failure: Failure) -> Self {
        let variant: Variant = match &failure {
            Failure::Connect(_) | Failure::Lost(_) | Failure::Timeout => Self::Unreachable,
            Failure::Login { .. } => Self::Denied,
            Failure::Unsupported(_) => Self::Unsupported,
            Failure::Refused(_) if failure.is_outage() => Self::Unreachable,
            Failure::Refused(reply) => match reply.code() {
                "NOAUTH" | "NOPERM" => Self::Denied,
                "OOM" => Self::Full,
                "READONLY" => Self::Misconfigured,
                _ => Self::Other,
            },
            Failure::Response(_) => Self::Protocol,
            Failure::AmbiguousPrefix(_) => Self::Misconfigured,
            Failure::ValueTooLarge
            | Failure::ValuesTooLarge(_)
            | Failure::Overflow(_)
            | Failure::StaleCursor
            | Failure::Unnamable(_) => Self::Rejected,
        };
        variant(failure.into())
    }
}

impl From<ServerError> for Failure {
    fn from(error: ServerError) -> Self {
        match error.code() {
            // From a cluster behind a proxy that hides its mode.
            "MOVED" | "ASK" | "CROSSSLOT" | "CLUSTERDOWN" => Unsupported::Cluster.into(),
            _ => Self::Refused(ErrorReply(error)),
        }
    }
}

/// An error that the server has sent.
#[derive(Debug, Clone)]
pub(super) struct ErrorReply(pub(super) ServerError);

impl ErrorReply {
    pub(super) fn code(&self) -> &str {
        self.0.code()
    }

    fn advice(&self) -> &'static str {
        match self.code() {
            "NOPERM" => {
                " (grant the user the rights in docs/reference/manifest.md, \"Settings of redis\")"
            }
            "OOM" => " (the server is full: delete keys or raise `maxmemory`)",
            "READONLY" => " (the `url` must lead to the primary)",
            _ => "",
        }
    }
}

impl fmt::Display for ErrorReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The error for an unknown command repeats its arguments, which may be a password.
        let details = self.0.details().unwrap_or_default();
        let details = details.split(", with args").next().unwrap_or_default();
        write!(f, "{} {details}", self.code())
    }
}
