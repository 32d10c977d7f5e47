//! Request and reply. A request travels as a [`LiveMessage`](super::LiveMessage), and its outcome is the response of that call.

use std::fmt::Display;

use serde::{Deserialize, Serialize};

use crate::call::CallError;
use crate::id::ContractId;
use crate::record::App;

/// The function of a `wattle:messaging` link that grants requests.
pub const REQUEST_FUNCTION: &str = "request";

/// The outcome of a request at one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RequestOutcome {
    /// The body of the reply.
    Reply(#[serde(with = "crate::wire::at_once")] Vec<u8>),
    /// There is no reply.
    Failed(MessageRequestError),
}

/// A request that got no reply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct MessageRequestError {
    /// The kind of failure.
    pub kind: RequestFailure,
    /// A description for users.
    pub message: String,
}

/// The kind of a [`MessageRequestError`]. If several subscribers fail, the greatest is reported, so those after which
/// a handler may have run come last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RequestFailure {
    /// The subject is invalid.
    BadSubject,
    /// Nothing subscribes to the subject.
    NoSubscribers,
    /// The provider or the subscriber's node does not carry requests.
    Unsupported,
    /// A rule refuses it.
    NotAllowed,
    /// The body is too large.
    TooLarge,
    /// The subscriber runs on no reachable node.
    Unreachable,
    /// The subscriber or a node is at its limit.
    Busy,
    /// The handler returned without a reply.
    Ignored,
    /// The handler failed, or was lost while it ran.
    Failed,
    /// No reply arrived in time.
    Timeout,
}

impl RequestFailure {
    /// An error of this kind.
    pub fn because(self, why: impl Display) -> MessageRequestError {
        MessageRequestError { kind: self, message: CallError::truncate(why.to_string()) }
    }

    /// Whether a subscriber exists and has not received the request, so that it may be sent again.
    pub fn is_outage(self) -> bool {
        matches!(self, Self::Unreachable | Self::Busy)
    }
}

impl App {
    /// Whether a component imports `wattle:requests`. Its `requester` is recorded as a function of `wattle:messaging`.
    pub(crate) fn uses_message_requests(&self) -> bool {
        let is = |id: &ContractId, package| (id.namespace(), id.package()) == ("wattle", package);
        self.components.values().flat_map(|spec| &spec.imports).any(|import| {
            let sends = import.functions.iter().any(|name| name == REQUEST_FUNCTION);
            is(&import.contract, "requests") || (is(&import.contract, "messaging") && sends)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire;

    #[test]
    fn the_bytes_of_a_request_outcome_are_those_of_release_0_3() {
        for (outcome, golden) in [
            (RequestOutcome::Reply(b"ok".to_vec()), "00026f6b"),
            (RequestOutcome::Failed(RequestFailure::Timeout.because("no")), "0109026e6f"),
        ] {
            let bytes = wire::encode(&outcome).unwrap();
            assert_eq!(hex::encode(&bytes), golden);
            assert_eq!(wire::decode::<RequestOutcome>(&bytes).unwrap(), outcome);
        }
    }
}
