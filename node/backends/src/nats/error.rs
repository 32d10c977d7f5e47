//! Failures of requests to a NATS server.

use std::time::Duration;

use async_nats::jetstream::{self, ErrorCode};
use wattle_node_providers::error::{BackendError, Variant};

/// The failure of a request.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum Error {
    #[error("{0}")]
    Connect(String),
    /// The server refused the login, or the login does not fit the server.
    #[error("{0}")]
    Login(String),
    /// The connection ended, for this reason. The server may have executed the request.
    #[error("the connection was lost ({0})")]
    Lost(String),
    /// The server may have executed the request.
    #[error("no response within {0:?}")]
    Timeout(Duration),
    #[error(
        "JetStream does not respond: check that it is enabled, and the setting `domain` if it runs on another server"
    )]
    NoResponders,
    #[error(transparent)]
    Denied(PermissionViolation),
    #[error(
        "a message of {size} bytes is too large: with its headers, it exceeds the server's `max_payload` of {most} bytes"
    )]
    TooLarge { size: usize, most: usize },
    #[error("{0:?} is empty or has white space, and can't be a subject")]
    BadSubject(String),
    #[error(transparent)]
    JetStream(jetstream::Error),
    #[error("unexpected response: {0}")]
    Unexpected(String),
}

impl From<Error> for BackendError {
    fn from(error: Error) -> Self {
        error.variant()(error.into())
    }
}

impl Error {
    /// The variant of [`BackendError`] that reports this error.
    pub(crate) fn variant(&self) -> Variant {
        match self {
            Self::Login(_) | Self::Denied(_) => BackendError::Denied,
            _ if self.is(ErrorCode::ACCOUNT_RESOURCES_EXCEEDED) => BackendError::Full,
            _ if self.is_outage() => BackendError::Unreachable,
            _ if self.is(ErrorCode::STREAM_NOT_FOUND) => BackendError::Misconfigured,
            Self::NoResponders => BackendError::Misconfigured,
            Self::TooLarge { .. } | Self::BadSubject(_) => BackendError::Rejected,
            Self::Unexpected(_) => BackendError::Protocol,
            _ => BackendError::Other,
        }
    }

    /// Whether JetStream responded with `code`.
    pub(crate) fn is(&self, code: ErrorCode) -> bool {
        matches!(self, Self::JetStream(error) if error.error_code() == code)
    }

    /// Whether the server or JetStream as a whole is unavailable, whatever the request was.
    pub(crate) fn is_outage(&self) -> bool {
        match self {
            Self::Connect(_) | Self::Login(_) | Self::Lost(_) | Self::Timeout(_) => true,
            _ if self.is(ErrorCode::ACCOUNT_RESOURCES_EXCEEDED) => true,
            _ if self.is(ErrorCode::JETSTREAM_NOT_ENABLED_FOR_ACCOUNT) => false,
            // As in HTTP: too many requests, or a server error.
            Self::JetStream(error) => error.code() == 429 || error.code() >= 500,
            Self::NoResponders
            | Self::Denied(_)
            | Self::TooLarge { .. }
            | Self::BadSubject(_)
            | Self::Unexpected(_) => false,
        }
    }
}

/// An operation that the user's permissions do not allow, with its subject.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PermissionViolation {
    #[error("no permission to publish to `{0}`: allow it for this user on the server")]
    Publish(String),
    #[error("no permission to subscribe to `{0}`: allow it for this user on the server")]
    Subscribe(String),
}

impl PermissionViolation {
    /// Parses the text of an `-ERR`. The protocol has neither a code for it nor a reference to the operation.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('"');
        let (kind, subject) = (parts.next()?.to_ascii_lowercase(), parts.next()?.to_owned());
        match kind.trim().strip_prefix("permissions violation for ")? {
            "subscription to" => Some(Self::Subscribe(subject)),
            _ => Some(Self::Publish(subject)),
        }
    }

    pub(crate) fn subject(&self) -> &str {
        let (Self::Publish(subject) | Self::Subscribe(subject)) = self;
        subject
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn only_a_permissions_violation_is_a_denial(subject in "[a-zA-Z$.*>]{1,20}", other in ".*") {
            let text = format!("Permissions Violation for Publish to \"{subject}\"");
            prop_assert_eq!(PermissionViolation::parse(&text), Some(PermissionViolation::Publish(subject.clone())));
            let text = format!("Permissions Violation for Subscription to \"{subject}\" using queue \"q\"");
            prop_assert_eq!(PermissionViolation::parse(&text), Some(PermissionViolation::Subscribe(subject)));
            prop_assert_eq!(PermissionViolation::parse(&other), None);
        }
    }
}
