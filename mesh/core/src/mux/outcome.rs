//! The results and errors of the multiplexer's methods.

use wattle_contracts::call::{CallError, ErrorKind};

/// The reason why a call was not begun. Nothing was sent, so another node may be tried.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The limit of calls in flight or of queued bytes is reached.
    #[error("too many calls to that node are under way")]
    Overloaded,
    /// The peer shuts down and takes no new calls.
    #[error("that node is shutting down")]
    Draining,
    /// The stream is gone.
    #[error("the connection to that node is gone")]
    Closed,
    /// The arguments, or the name of the function, are too long for a frame.
    #[error("the arguments are too large for a call: {size} bytes, but the limit is {limit}")]
    TooLarge {
        /// Their size, in bytes.
        size: usize,
        /// The limit, in bytes.
        limit: usize,
    },
}

impl From<OpenError> for CallError {
    fn from(error: OpenError) -> Self {
        let kind = match error {
            OpenError::Overloaded => ErrorKind::Overloaded,
            OpenError::Draining | OpenError::Closed => ErrorKind::Unreachable,
            OpenError::TooLarge { .. } => ErrorKind::NotAllowed,
        };
        CallError::unprocessed(kind, format!("{error}; the call was not begun"))
    }
}

/// The reason why a reply was not sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ReplyError {
    /// The call is over: cancelled, answered, or its stream is gone.
    #[error("the caller is no longer waiting for this response")]
    Gone,
    /// The result is too long for a frame. The call is still open: fail it, or stream the result.
    #[error("the result is too large for a reply: {size} bytes, but the limit is {limit}")]
    TooLarge {
        /// Its size, in bytes.
        size: usize,
        /// The limit, in bytes.
        limit: usize,
    },
    /// The peer is not reading earlier replies. The call is still open: fail it.
    #[error("the caller has not read {waiting} bytes of earlier results")]
    Full {
        /// The size of the queued replies, in bytes.
        waiting: usize,
    },
}

/// The result of sending a part of a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub enum Sent {
    /// All of it is on its way.
    All,
    /// The rest has to wait for credit ([`RequestRoom`](super::Event::RequestRoom),
    /// [`ReplyRoom`](super::Event::ReplyRoom)), or for the writer
    /// ([`has_room`](super::Mux::has_room) after [`take`](super::Mux::take)).
    Wait,
    /// The peer does not want this body, and needs no more of it.
    Unwanted,
    /// The call is over.
    Gone,
}

/// A frame that no honest peer sends. The stream is to be closed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("protocol violation in call {call}: {why}")]
pub struct Violation {
    pub(super) call: u64,
    pub(super) why: &'static str,
}

/// The calls that [`close`](super::Mux::close) ends, ordered by number.
#[derive(Debug)]
pub struct Closed<O, I> {
    /// The calls that this node had made.
    pub outgoing: Vec<Lost<O>>,
    /// The calls that the peer had made: their work is to be cancelled.
    pub incoming: Vec<(u64, I)>,
}

/// A call of this node whose stream was lost.
#[derive(Debug)]
pub struct Lost<O> {
    /// The number of the call.
    pub call: u64,
    /// The driver's handle of the call.
    pub handle: O,
    /// Whether the call may have run: it had left this node, and no seal excludes it. If not, it
    /// may be made again elsewhere.
    pub may_have_run: bool,
    /// The error for the caller.
    pub error: CallError,
}
