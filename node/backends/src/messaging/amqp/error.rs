//! Failures of an AMQP connection.

use std::io;

use lapin::ErrorKind;
use lapin::protocol::{AMQPErrorKind, AMQPSoftError};
use tokio::time::timeout;
use wattle_node_providers::error::{BackendError, Variant};

use super::ANSWER_TIMEOUT;

/// The reason why a connection, or a request on it, has failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum AmqpError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Protocol(#[from] lapin::Error),
    #[error("it refuses {user}: {source}; check the login and its permissions on the virtual host")]
    Login { user: String, source: lapin::Error },
    #[error("no response within {0:?}")]
    Timeout(std::time::Duration),
    #[error("the connection was lost")]
    Lost,
    #[error("it has cancelled the subscription, as it does when the queue is deleted")]
    Cancelled,
    #[error("the exchange was deleted")]
    ExchangeDeleted,
    #[error("this node has ended the connection")]
    Ended,
}

impl From<AmqpError> for BackendError {
    fn from(error: AmqpError) -> Self {
        let variant: Variant = match &error {
            AmqpError::Io(_) | AmqpError::Timeout(_) | AmqpError::Lost => Self::Unreachable,
            AmqpError::Protocol(source) if !source.is_amqp_error() => Self::Unreachable,
            AmqpError::Login { .. } => Self::Denied,
            _ if error.refusal() == Some(&AMQPSoftError::ACCESSREFUSED) => Self::Denied,
            _ if error.is_not_found() => Self::Misconfigured,
            AmqpError::Protocol(_)
            | AmqpError::Cancelled
            | AmqpError::ExchangeDeleted
            | AmqpError::Ended => Self::Other,
        };
        variant(error.into())
    }
}

impl AmqpError {
    /// The code with which the broker has refused a request. That closes its channel, and not the connection.
    pub(super) fn refusal(&self) -> Option<&AMQPSoftError> {
        let Self::Protocol(error) = self else { return None };
        let ErrorKind::ProtocolError(error) = error.kind() else { return None };
        match error.kind() {
            AMQPErrorKind::Soft(code) => Some(code),
            AMQPErrorKind::Hard(_) => None,
        }
    }

    pub(super) fn is_not_found(&self) -> bool {
        self.refusal() == Some(&AMQPSoftError::NOTFOUND)
    }
}

/// Awaits a request to the broker, for at most [`ANSWER_TIMEOUT`].
pub(super) async fn in_time<T>(
    request: impl Future<Output = lapin::Result<T>>,
) -> Result<T, AmqpError> {
    Ok(timeout(ANSWER_TIMEOUT, request).await.map_err(|_| AmqpError::Timeout(ANSWER_TIMEOUT))??)
}
