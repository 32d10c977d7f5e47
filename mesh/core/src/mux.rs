//! Multiplexes calls, with their streamed bodies, over the single stream to one peer.
//!
//! A [`Mux`] is one side of that stream. It never waits and never does I/O. Its driver keeps it
//! behind a mutex that is held for one method at a time:
//!
//! - **to call**: [`Mux::open`], then [`Mux::send`] for a streamed body;
//! - **the reading task** decodes frames, hands each to [`Mux::receive`], and does what the
//!   [`Event`] says; the event carries the driver's own handle of the call, so no second table is
//!   needed;
//! - **the writing task** asks [`Mux::take`] for the frames that are due, encodes them outside the
//!   lock, and sleeps while [`Mux::has_outgoing`] is false. Frames leave in an order that the
//!   multiplexer decides: heads before bodies, so that a small call never waits behind a big one;
//! - **to answer**: [`Mux::reply`] or [`Mux::fail`], then [`Mux::send`] for a streamed body;
//! - **to leave**: [`Mux::drain`], and once the calls have ended, [`Mux::seal`];
//! - **when the stream is gone**: [`Mux::close`] gives back every call with the error for its
//!   owner.
//!
//! A call ends with its response: with a reply without a body, with the last part of the reply's
//! body, with an error, or with a cancel. Whatever still arrives for it was already in flight, and
//! is counted and ignored. A frame that no honest peer could have sent is a [`Violation`]: the
//! driver closes the stream.
//!
//! Streamed bodies are flow-controlled by credit, per call and direction, as in HTTP/2 (RFC 9113,
//! section 5.2): [`WINDOW`] bytes to begin with, and as many again as the receiver has consumed
//! ([`Mux::consumed`]).
//!
//! Bounds: [`Limits::calls`] calls in each direction, [`Limits::queued_bytes`] of payload waiting
//! for the writer before new work is refused or held back, [`WINDOW`] bytes of each body.

mod body;
mod compression;
mod event;
mod outcome;
mod queue;
mod receive;
mod table;

pub use compression::FrameHistory;
pub use event::Event;
pub use outcome::{Closed, Lost, OpenError, ReplyError, Sent, Violation};

use bytes::Bytes;
use wattle_contracts::call::{CallError, CallHeader, CallRoute, ErrorKind};
use wattle_contracts::id::NodeId;
use wattle_contracts::wire::{Frame, FrameHead, MAX_FRAME, Side};

use body::{Inflow, Outflow};
use queue::Queue;
use table::Table;

/// The initial flow control window of a body, in bytes. It is part of the protocol: both sides
/// start with it.
pub const WINDOW: u32 = 256 * 1024;

/// Maximum size of one chunk of a body, in bytes.
pub const CHUNK: usize = 32 * 1024;

/// Maximum payload of a call or a reply, in bytes. Anything longer is streamed.
pub const MAX_PAYLOAD: usize = MAX_FRAME - 64 * 1024;

/// The limits of one stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum number of calls in flight in each direction.
    pub calls: usize,
    /// Maximum number of bytes queued for the writer. Above it, calls and replies cause further
    /// calls to be refused, and bodies are held back. Replies to accepted calls are still queued,
    /// up to [`REPLIES`] times this limit.
    pub queued_bytes: usize,
}

/// Limit on the queued replies to a peer that does not read them, as a multiple of
/// [`Limits::queued_bytes`].
pub const REPLIES: usize = 8;

impl Default for Limits {
    fn default() -> Self {
        Self { calls: 1024, queued_bytes: 8 * 1024 * 1024 }
    }
}

/// One side of the stream to one peer. `O` is the driver's handle of an outgoing call, and `I` that
/// of an incoming call; usually both are channels.
#[derive(Debug)]
pub struct Mux<O, I> {
    limits: Limits,
    /// Calls that this node made.
    outgoing: Table<Outgoing<O>>,
    /// Calls that the peer made.
    incoming: Table<Incoming<I>>,
    queue: Queue,
    /// The number of the next call that this node makes.
    next: u64,
    /// The highest number that the peer has used.
    seen: u64,
    /// The highest number among this node's calls that the peer may run.
    last_runnable: u64,
    /// This node's id, once it accepts no more calls.
    sealed_by: Option<NodeId>,
    peer_drains: bool,
    closed: bool,
    counters: Counters,
}

#[derive(Debug)]
struct Outgoing<O> {
    handle: O,
    request: Outflow,
    reply: Inflow,
}

#[derive(Debug)]
struct Incoming<I> {
    handle: I,
    request: Inflow,
    reply: Outflow,
}

/// The metrics of one stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counters {
    /// Calls that this node made.
    pub opened: u64,
    /// Calls of the peer that were accepted.
    pub accepted: u64,
    /// Calls of the peer that were refused as `overloaded`.
    pub refused: u64,
    /// Frames for calls that had already ended.
    pub late_frames: u64,
}

impl<O, I> Mux<O, I> {
    /// The multiplexer of a new stream.
    pub fn new(limits: Limits) -> Self {
        Self {
            limits,
            outgoing: Table::default(),
            incoming: Table::default(),
            queue: Queue::default(),
            next: 1,
            seen: 0,
            last_runnable: u64::MAX,
            sealed_by: None,
            peer_drains: false,
            closed: false,
            counters: Counters::default(),
        }
    }

    /// Makes a call. With `streams`, a body follows by [`Mux::send`] as [`Side::Caller`].
    pub fn open(
        &mut self,
        header: Box<CallHeader>,
        payload: Bytes,
        streams: bool,
        handle: O,
    ) -> Result<u64, OpenError> {
        if self.closed {
            return Err(OpenError::Closed);
        }
        if self.peer_drains {
            return Err(OpenError::Draining);
        }
        check_size(payload.len(), MAX_PAYLOAD)?;
        check_size(header.route.function.len(), CallRoute::MAX_FUNCTION)?;
        if self.outgoing.len() >= self.limits.calls || !self.heads_have_room() {
            return Err(OpenError::Overloaded);
        }
        let call = self.next;
        self.next = call.checked_add(1).ok_or(OpenError::Closed)?;
        let request = if streams { Outflow::open() } else { Outflow::none() };
        self.outgoing.insert(call, Outgoing { handle, request, reply: Inflow::none() });
        self.queue.push(Frame { head: FrameHead::Call { call, header, streams }, payload });
        self.counters.opened += 1;
        Ok(call)
    }

    /// Cancels a call of this node. Returns `None` if it has already ended.
    pub fn cancel(&mut self, call: u64) -> Option<O> {
        let entry = self.outgoing.remove(&call)?;
        self.queue.push(Frame::bare(FrameHead::Cancel { call }));
        Some(entry.handle)
    }

    /// Replies to a call of the peer. With `streams`, a body follows by [`Mux::send`] as
    /// [`Side::Callee`]; without, the call ends. Returns whether a body is to follow, which is
    /// false even with `streams` if the caller has declined it.
    pub fn reply(&mut self, call: u64, payload: Bytes, streams: bool) -> Result<bool, ReplyError> {
        let entry = self.incoming.get_mut(&call).ok_or(ReplyError::Gone)?;
        if entry.reply.is_open() {
            return Err(ReplyError::Gone);
        }
        let (size, limit) = (payload.len(), MAX_PAYLOAD);
        if size > limit {
            return Err(ReplyError::TooLarge { size, limit });
        }
        // An empty reply always fits, so that the caller gets a response.
        if size > 0 && self.queue.head_bytes() + size > REPLIES * self.limits.queued_bytes {
            return Err(ReplyError::Full { waiting: self.queue.head_bytes() });
        }
        let streams = streams && entry.reply.begin();
        if !streams {
            self.incoming.remove(&call);
        }
        self.queue.push(Frame { head: FrameHead::Reply { call, streams }, payload });
        Ok(streams)
    }

    /// Fails and ends a call of the peer, even in the middle of its reply's body. The caller may
    /// not see the parts of that body that are still queued.
    pub fn fail(&mut self, call: u64, error: CallError) -> Result<(), ReplyError> {
        self.incoming.remove(&call).ok_or(ReplyError::Gone)?;
        let error = CallError::new(error.kind, error.message);
        self.queue.push(Frame::bare(FrameHead::Error { call, error }));
        Ok(())
    }

    /// Sends a part of a body: the request's if `side` is the caller, the reply's if it is the
    /// callee. The bytes that were sent are removed from `part`.
    pub fn send(&mut self, call: u64, side: Side, part: &mut Bytes, last: bool) -> Sent {
        let has_room = self.queue.part_bytes() < self.limits.queued_bytes;
        let body = match side {
            Side::Caller => self.outgoing.get_mut(&call).map(|entry| &mut entry.request),
            Side::Callee => self.incoming.get_mut(&call).map(|entry| &mut entry.reply),
        };
        let Some(body) = body else {
            return Sent::Gone;
        };
        if body.is_unwanted() {
            return Sent::Unwanted;
        }
        if !body.is_open() {
            return Sent::Gone;
        }
        if !has_room {
            return Sent::Wait;
        }
        while let Some(payload) = body.next_chunk(part, last) {
            let last = last && part.is_empty();
            self.queue.push(Frame { head: FrameHead::Data { call, from: side, last }, payload });
        }
        if !part.is_empty() {
            return Sent::Wait;
        }
        if last && side == Side::Callee {
            self.incoming.remove(&call);
        }
        Sent::All
    }

    /// Reports that `bytes` of the other side's body were consumed, so that as many more may be
    /// sent.
    pub fn consumed(&mut self, call: u64, side: Side, bytes: usize) {
        let body = match side {
            Side::Caller => self.outgoing.get_mut(&call).map(|entry| &mut entry.reply),
            Side::Callee => self.incoming.get_mut(&call).map(|entry| &mut entry.request),
        };
        if let Some(bytes) = body.and_then(|body| body.consumed(bytes)) {
            self.queue.push(Frame::bare(FrameHead::Credit { call, from: side, bytes }));
        }
    }

    /// Declines the rest of the other side's body. On the callee's side, the call continues. On the
    /// caller's side, it ends if the reply has begun, and its handle is returned.
    pub fn stop(&mut self, call: u64, side: Side) -> Option<O> {
        let stop = Frame::bare(FrameHead::StopData { call, from: side });
        match side {
            Side::Callee => {
                if self.incoming.get_mut(&call)?.request.refuse() {
                    self.queue.push(stop);
                }
                None
            }
            Side::Caller => {
                let reply = &mut self.outgoing.get_mut(&call)?.reply;
                let begun = reply.is_open();
                if reply.refuse() {
                    self.queue.push(stop);
                }
                if begun { self.outgoing.remove(&call).map(|entry| entry.handle) } else { None }
            }
        }
    }

    /// Makes no new calls on this stream, as after the peer's [`Mux::drain`]: it is about to close.
    pub fn start_draining(&mut self) {
        self.peer_drains = true;
    }

    /// Whether no new calls can be made on this stream.
    pub fn is_draining(&self) -> bool {
        self.peer_drains || self.closed
    }

    /// Asks the peer to make no new calls. Calls in flight continue, including those that cross
    /// this frame on the wire; [`Mux::is_idle`] tells when they are done.
    pub fn drain(&mut self) {
        self.queue.push(Frame::bare(FrameHead::Drain));
    }

    /// Refuses all further calls of the peer, and tells it the last one that this node, `me`, has received.
    ///
    /// A busy peer may call before it reads either frame, and after this node has gone. Like HTTP/2's `GOAWAY`, the number
    /// lets it retry that call.
    pub fn seal(&mut self, me: NodeId) {
        self.sealed_by = Some(me);
        let payload = Bytes::copy_from_slice(&self.seen.to_le_bytes());
        self.queue.push(Frame { head: FrameHead::Drain, payload });
    }

    /// Moves frames that are due to `due`, in the order in which they are to be written, until
    /// they hold about `budget` bytes of payload, but always at least one if there is any.
    pub fn take(&mut self, due: &mut Vec<Frame>, budget: usize) {
        self.queue.take(due, budget);
    }

    /// Ends all calls because the stream was lost for `reason`. Later methods treat every call as
    /// gone.
    pub fn close(&mut self, reason: &str) -> Closed<O, I> {
        self.closed = true;
        let sent = self.queue.last_call_sent();
        self.queue = Queue::default();
        let lost = |(call, entry): (u64, Outgoing<O>)| {
            let may_have_run = call <= sent.min(self.last_runnable);
            let kind = ErrorKind::Unreachable;
            let error = if may_have_run {
                CallError::new(kind, format!("{reason}; the call had been sent, and may have run"))
            } else if call <= sent {
                CallError::unprocessed(kind, format!("{reason}; the call was not begun"))
            } else {
                CallError::unprocessed(kind, format!("{reason}; the call had not been sent"))
            };
            Lost { call, handle: entry.handle, may_have_run, error }
        };
        Closed {
            outgoing: table::drain_sorted(&mut self.outgoing).into_iter().map(lost).collect(),
            incoming: table::drain_sorted(&mut self.incoming)
                .into_iter()
                .map(|(call, entry)| (call, entry.handle))
                .collect(),
        }
    }

    /// Whether something is due to be written.
    pub fn has_outgoing(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Number of frames queued for the writer, excluding parts of bodies.
    pub fn due(&self) -> usize {
        self.queue.heads()
    }

    /// Whether less than [`Limits::queued_bytes`] is queued for the writer. Wait for this before
    /// streaming a body or replying with a long payload.
    pub fn has_room(&self) -> bool {
        self.heads_have_room() && self.queue.part_bytes() < self.limits.queued_bytes
    }

    /// Bodies that wait do not keep small calls from being made.
    fn heads_have_room(&self) -> bool {
        self.queue.head_bytes() < self.limits.queued_bytes
    }

    /// Whether no call is under way in either direction and nothing waits to be written.
    pub fn is_idle(&self) -> bool {
        self.outgoing.is_empty() && self.incoming.is_empty() && self.queue.is_empty()
    }

    /// Numbers of outgoing and incoming calls in flight.
    pub fn under_way(&self) -> (usize, usize) {
        (self.outgoing.len(), self.incoming.len())
    }

    /// The metrics so far.
    pub fn counters(&self) -> Counters {
        self.counters
    }
}

fn check_size(size: usize, limit: usize) -> Result<(), OpenError> {
    if size > limit { Err(OpenError::TooLarge { size, limit }) } else { Ok(()) }
}
