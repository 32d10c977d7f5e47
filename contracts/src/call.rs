//! The description of a call: its caller, target and deadline, and its errors.

mod operator_call;
mod proof;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use operator_call::{OperatorCall, OperatorCallProof};
pub use proof::CallProof;

use crate::id::{ComponentId, ContractId, NodeId};

/// The kind of a call's failure. Users see these names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ErrorKind {
    /// The import has no link, or the target does not exist.
    NotLinked,
    /// A rule refuses the call.
    NotAllowed,
    /// No node that could serve the call is currently reachable.
    Unreachable,
    /// A bounded queue on the path is full. The call was not started.
    Overloaded,
    /// The deadline passed first. The call may have run.
    Deadline,
    /// The callee's code trapped, or ran into one of its limits.
    Trapped,
    /// The caller gave up. The call may have run.
    Cancelled,
    /// An unexpected error on the reporting node.
    Internal,
}

impl ErrorKind {
    /// Every kind.
    pub const ALL: [ErrorKind; 8] = [
        ErrorKind::NotLinked,
        ErrorKind::NotAllowed,
        ErrorKind::Unreachable,
        ErrorKind::Overloaded,
        ErrorKind::Deadline,
        ErrorKind::Trapped,
        ErrorKind::Cancelled,
        ErrorKind::Internal,
    ];

    /// The name, as in JSON and in messages.
    pub fn name(self) -> &'static str {
        match self {
            ErrorKind::NotLinked => "not-linked",
            ErrorKind::NotAllowed => "not-allowed",
            ErrorKind::Unreachable => "unreachable",
            ErrorKind::Overloaded => "overloaded",
            ErrorKind::Deadline => "deadline",
            ErrorKind::Trapped => "trapped",
            ErrorKind::Cancelled => "cancelled",
            ErrorKind::Internal => "internal",
        }
    }

    /// The HTTP status (RFC 9110) with which a gateway reports this kind.
    pub fn http_status(self) -> u16 {
        match self {
            ErrorKind::NotLinked => 404,
            ErrorKind::NotAllowed => 403,
            ErrorKind::Unreachable | ErrorKind::Overloaded => 503,
            ErrorKind::Deadline => 504,
            ErrorKind::Trapped | ErrorKind::Internal => 500,
            ErrorKind::Cancelled => 499,
        }
    }
}

impl fmt::Display for ErrorKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The error of a failed call: its kind and a message for the caller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{kind}: {message}")]
pub struct CallError {
    /// The kind of failure.
    pub kind: ErrorKind,
    /// The operation, its target, and the cause of the failure.
    pub message: String,
    /// Known on the caller's node only: not sent to others.
    #[serde(skip)]
    unprocessed: bool,
}

impl CallError {
    /// The maximum length of a message on the wire, in bytes.
    pub const MAX_MESSAGE: usize = 4096;

    /// Creates an error of `kind`. The message is truncated to [`CallError::MAX_MESSAGE`].
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: Self::truncate(message.into()), unprocessed: false }
    }

    /// Truncates an error message to [`CallError::MAX_MESSAGE`] and frees the excess memory.
    pub fn truncate(mut message: String) -> String {
        if message.len() > Self::MAX_MESSAGE {
            let end = (0..=Self::MAX_MESSAGE).rev().find(|at| message.is_char_boundary(*at));
            message.truncate(end.unwrap_or(0));
            message.shrink_to_fit();
        }
        message
    }

    /// The failure of a call that was not processed: a retry, on any node, can't make it run twice.
    pub fn unprocessed(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { unprocessed: true, ..Self::new(kind, message) }
    }

    /// Whether the call was not processed at all.
    pub fn is_unprocessed(&self) -> bool {
        self.unprocessed
    }

    /// Converts this error into a failure of the calling component, whose own call was processed.
    pub fn of_caller(&self) -> Self {
        Self { unprocessed: false, ..self.clone() }
    }
}

/// The origin of a call.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Source {
    /// A component of an app.
    Component(ComponentId),
    /// A node's HTTP server, for a request from outside the mesh.
    Gateway,
    /// An operator, through a node's API.
    Operator,
    /// A node that delivers messages to their subscribers.
    Messages,
    /// A node that asks another one for a secret of a component that it runs.
    Secrets,
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::Component(id) => id.fmt(f),
            Source::Gateway => f.write_str("the HTTP gateway"),
            Source::Operator => f.write_str("an operator"),
            Source::Messages => f.write_str("the delivery of messages"),
            Source::Secrets => f.write_str("the re-sealing of secrets"),
        }
    }
}

/// The trace that a call is part of (W3C Trace Context, ids in the same sizes).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TraceContext {
    /// The trace id; zero if there is no trace.
    pub trace_id: u128,
    /// The calling span; zero if this trace is not sampled.
    pub parent_span: u64,
}

impl TraceContext {
    /// Whether nodes record spans for this trace. The node that started the trace decides for all.
    pub fn is_recorded(&self) -> bool {
        self.trace_id != 0 && self.parent_span != 0
    }
}

/// The encoding of the payload of a call and of its reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Encoding {
    /// Component values, encoded by their types, which both sides know.
    Values,
    /// WAVE text, from an operator who does not have the component: the callee's node reads and
    /// writes it.
    Wave,
    /// A message of this crate for the contract that is called (an HTTP head, a key-value
    /// request), where the contract hands out resources that can't leave their process.
    Message,
    /// WAVE text, preceded by the calling operator's signature ([`OperatorCallProof`]).
    Signed,
}

/// The caller and target of a call. Many calls share this part of the header, so it is sent only
/// once per stream ([`crate::wire::FrameEncoder`]).
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CallRoute {
    /// The caller.
    pub source: Source,
    /// The component or provider that is called.
    pub target: ComponentId,
    /// The contract called.
    pub contract: ContractId,
    /// The function of the contract.
    pub function: String,
    /// The encoding of the arguments and the result.
    pub encoding: Encoding,
}

/// The header of every call between nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallHeader {
    /// The time remaining until the deadline when the header was written.
    pub time_left: Duration,
    /// The trace it belongs to.
    pub trace: TraceContext,
    /// The caller and the target.
    pub route: Arc<CallRoute>,
    /// The number of nodes that the call has passed through.
    pub hops: u8,
    /// Relay information, if the caller can't reach the callee's node directly.
    pub relay: Option<Box<Relay>>,
}

/// The path of a call that other nodes relay.
///
/// Each relay appends the authenticated node from which it received the call. The callee's node therefore
/// authenticates only the last relay directly, and the caller by its signature ([`CallProof`]).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Relay {
    /// The node that serves the call.
    pub to: NodeId,
    /// The call's number, unique among the caller's calls in progress. A node that is already
    /// relaying this call refuses it.
    pub call: u64,
    /// The nodes that the call has passed through, starting with the caller's.
    pub path: Vec<NodeId>,
    /// The signature of the caller's node. Messages have none here, because they carry their own.
    pub proof: Option<Box<CallProof>>,
}

impl Relay {
    /// The maximum number of relays for one call: a bridge in the caller's cell and one in the callee's, and two
    /// in a hub between them. Wattle 0.2 refuses more than two.
    pub const MAX: usize = 4;
}

impl CallRoute {
    /// The longest name of a function that can be called, in bytes.
    pub const MAX_FUNCTION: usize = 1024;
}

impl CallHeader {
    /// The node that originated a call received from `from`. For a relayed call this is the start
    /// of its path, which the mesh has verified with the [`CallProof`].
    pub fn origin(&self, from: NodeId) -> NodeId {
        let first = self.relay.as_ref().and_then(|relay| relay.path.first());
        first.copied().unwrap_or(from)
    }

    /// The maximum number of hops, after which a call is refused as a routing loop.
    pub const MAX_HOPS: u8 = 8;

    /// The maximum timeout of a call from another node. Longer ones are clamped, so that a peer
    /// can't overflow the clock.
    pub const MAX_TIME_LEFT: Duration = Duration::from_secs(7 * 24 * 3600);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_message_is_truncated_at_a_character_boundary() {
        let error = CallError::new(ErrorKind::Trapped, "é".repeat(CallError::MAX_MESSAGE));
        assert!(error.message.len() <= CallError::MAX_MESSAGE);
        assert!(error.message.chars().all(|c| c == 'é'));
    }

    #[test]
    fn names_match_the_json_names() {
        for kind in ErrorKind::ALL {
            assert!(kind.http_status() >= 400);
            assert!(kind.name().chars().all(|c| c.is_ascii_lowercase() || c == '-'));
        }
    }
}
