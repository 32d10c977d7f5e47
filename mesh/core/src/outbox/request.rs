//! The failures of a request: which of them allow another attempt, and which one its sender sees.

use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::message::{MessageRequestError, RequestFailure};
use wattle_contracts::wire::reasons::Reason;

/// Maximum number of a group's nodes that are offered one request. The next one is tried only after an
/// [outage](RequestFailure::is_outage), so at most one handles it.
pub const MAX_NODES: usize = 5;

/// Classifies the error of a handler on this node, whose kind shows whether it has started.
pub fn handler_failure(error: CallError) -> MessageRequestError {
    let kind = match error.kind {
        ErrorKind::Unreachable => RequestFailure::Unreachable,
        ErrorKind::Overloaded => RequestFailure::Busy,
        _ => RequestFailure::Failed,
    };
    kind.because(error.message)
}

/// Classifies the error of the call that carried a request for `target` to `node`.
pub fn call_failure(error: CallError, target: &ComponentId, node: NodeId) -> MessageRequestError {
    let is_unprocessed = error.is_unprocessed()
        || Reason::NotRunning { target, node }.matches(&error.message)
        || Reason::NotRelayed(node).matches(&error.message);
    let kind = match error.kind {
        ErrorKind::NotLinked => {
            let why = format!(
                "`{target}` runs on node {}, which needs Wattle 0.3 for requests",
                node.short()
            );
            return RequestFailure::Unsupported.because(why);
        }
        ErrorKind::Deadline => RequestFailure::Timeout,
        ErrorKind::Overloaded => RequestFailure::Busy,
        ErrorKind::Unreachable if is_unprocessed => RequestFailure::Unreachable,
        // That node has other subscriptions, as during an update.
        ErrorKind::NotAllowed => RequestFailure::Unreachable,
        _ => RequestFailure::Failed,
    };
    kind.because(error.message)
}

/// The failure to report of two. It claims that no handler has run only if both do.
pub fn worse(earlier: MessageRequestError, later: MessageRequestError) -> MessageRequestError {
    std::cmp::max_by_key(earlier, later, |error| error.kind)
}
