//! One peer's call stream, as the caller sees it.

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use libp2p::Stream;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;
use wattle_contracts::call::{CallError, CallHeader, ErrorKind};
use wattle_contracts::id::NodeId;
use wattle_contracts::wire::Side;
use wattle_mesh_core::mux::{Closed, Limits, Mux};

use super::codec::Encoder;
use super::inbox::Inbox;
use super::meter::{Direction, Meter};
use super::outbox::{Duplex, FrameQueue};
use super::read::{self, Ended};
use super::signal::Signal;
use super::source::{End, send_body};
use crate::body::BodyStream;
use crate::line::{Counted, Line, TrafficKind};
use crate::member_registry::MemberRegistry;
use crate::metrics::Metrics;
use crate::relay::Relays;
use crate::service::{PeerService, Reply};

/// Number of pending frames that triggers an immediate write, so that the peer can process them
/// while this node produces more. If all were left to the writer task, the two nodes would take
/// turns.
pub(super) const FRAMES_PER_WRITE: usize = 16;

/// Maximum time for reading what had arrived before the connection was lost.
const LAST_READ_TIME: Duration = Duration::from_millis(100);

/// The limits and shared services of a link.
#[derive(Clone)]
pub(crate) struct LinkConfig {
    pub(crate) limits: Limits,
    /// Maximum total size of the arguments of one peer's in-flight calls, in bytes.
    pub(crate) held_bytes: usize,
    pub(crate) service: Arc<dyn PeerService>,
    /// Relays calls that are addressed to other nodes.
    pub(crate) relays: Arc<Relays>,
    /// The members.
    pub(crate) registry: Arc<MemberRegistry>,
    pub(crate) metrics: Arc<Metrics>,
}

/// The state of an outgoing call.
#[derive(Debug)]
pub(crate) struct OutCall {
    /// Taken when the reply begins.
    pub(super) answer: Option<oneshot::Sender<Result<Reply, CallError>>>,
    /// The body of the reply.
    pub(super) inbox: Option<Arc<Inbox>>,
    /// Signals the task that sends the request body.
    pub(super) sender: Option<Arc<Signal>>,
}

impl OutCall {
    /// Fails the call.
    pub(super) fn fail(mut self, error: CallError) {
        match (self.answer.take(), &self.inbox) {
            (Some(answer), _) => {
                let _ = answer.send(Err(error));
            }
            (None, Some(inbox)) => inbox.end(Err(error)),
            (None, None) => {}
        }
    }
}

impl Drop for OutCall {
    fn drop(&mut self) {
        if let Some(sender) = &self.sender {
            sender.gone();
        }
    }
}

/// The state of an incoming call.
#[derive(Debug)]
pub(crate) struct InCall {
    /// Signals the task that serves the call.
    pub(super) server: Arc<Signal>,
    /// The body of the call.
    pub(super) inbox: Option<Arc<Inbox>>,
}

impl Drop for InCall {
    fn drop(&mut self) {
        self.server.gone();
        if let Some(inbox) = &self.inbox {
            inbox.end(Err(CallError::new(ErrorKind::Cancelled, "the call has ended")));
        }
    }
}

/// The calls to and from one peer.
pub(crate) struct PeerLink {
    pub(super) peer: NodeId,
    mux: Mutex<Mux<OutCall, InCall>>,
    pub(super) stream: Duplex,
    pub(crate) line: Arc<Line>,
    outbox: FrameQueue,
    /// Notified when the write queue has capacity again.
    pub(super) room: Notify,
    /// Number of calls waiting for capacity.
    waiting: AtomicUsize,
    /// Total size of the arguments of the peer's in-flight calls, in bytes.
    pub(super) held: AtomicUsize,
    pub(super) config: LinkConfig,
    /// The first reason why the stream has ended.
    closed: Mutex<Option<String>>,
    disconnected: Notify,
}

impl PeerLink {
    /// Creates a link on a new stream of this protocol `version`. It is driven by [`PeerLink::run`].
    pub(crate) fn new(
        peer: NodeId,
        stream: Stream,
        version: u16,
        line: Arc<Line>,
        config: LinkConfig,
    ) -> Arc<Self> {
        Arc::new(Self {
            peer,
            mux: Mutex::new(Mux::new(config.limits)),
            stream: Duplex::new(Counted::new(stream, line.clone(), TrafficKind::Calls)),
            outbox: FrameQueue::new(Encoder::new(line.clone(), version)),
            line,
            room: Notify::new(),
            waiting: AtomicUsize::new(0),
            held: AtomicUsize::new(0),
            config,
            closed: Mutex::new(None),
            disconnected: Notify::new(),
        })
    }

    /// The node at the other end.
    pub(crate) fn peer(&self) -> NodeId {
        self.peer
    }

    /// Reads and writes until the stream ends, and returns the reason. All in-flight calls fail then.
    pub(crate) async fn run(self: Arc<Self>) -> Ended {
        // Close the link even if this task is aborted. A call on a stream without a reader would never end.
        let _closing = Closing(&self);
        let mut reading = std::pin::pin!(read::run(&self));
        let writing = std::future::poll_fn(|cx| {
            self.outbox.poll(cx, &self.stream, |due, budget| self.take(due, budget))
        });
        let lost = async {
            tokio::select! {
                error = writing => error,
                () = self.disconnected.notified() => io::ErrorKind::NotConnected.into(),
            }
        };
        let ended = tokio::select! {
            ended = &mut reading => ended,
            error = lost => {
                // Unread frames may have responses, or tell which calls have not run.
                self.start_draining();
                _ = tokio::time::timeout(LAST_READ_TIME, reading).await;
                Ended::Lost(error)
            }
        };
        self.close(&ended.to_string());
        // Let the peer's reader see the end of the stream without waiting for the connection to close.
        let close = std::future::poll_fn(|cx| self.stream.poll_close(cx));
        let _ = tokio::time::timeout(Duration::from_millis(100), close).await;
        ended
    }

    /// Calls the peer. Dropping the future cancels the call.
    pub(crate) async fn call(
        self: &Arc<Self>,
        header: CallHeader,
        payload: Bytes,
        body: Option<BodyStream>,
    ) -> Result<Reply, CallError> {
        let deadline = Instant::now() + header.time_left;
        let meter = Meter::new(&self.line, &header.route);
        let body = meter.body(Direction::Sent, body);
        let (answer, answered) = oneshot::channel();
        let sender = body.as_ref().map(|_| Arc::new(Signal::default()));
        let handle = OutCall { answer: Some(answer), inbox: None, sender: sender.clone() };
        let call = self.open(header, payload, handle, deadline).await?;
        let mut under_way = CancelGuard { link: self, call, armed: true };
        self.flush();
        if let Some((body, signal)) = body.zip(sender) {
            tokio::spawn(send_request(self.clone(), call, body, signal));
        }
        match tokio::time::timeout_at(deadline, answered).await {
            Ok(Ok(outcome)) => {
                under_way.armed = false;
                let Reply { payload, body } = outcome?;
                meter.count(Direction::Received, payload.len());
                Ok(Reply { payload, body: meter.body(Direction::Received, body) })
            }
            Ok(Err(_)) => {
                Err(CallError::new(ErrorKind::Internal, "the call was dropped without a response"))
            }
            Err(_) => Err(deadline_error("the callee may still have run")),
        }
    }

    /// Queues a call, waiting for capacity if necessary.
    async fn open(
        &self,
        header: CallHeader,
        payload: Bytes,
        handle: OutCall,
        deadline: Instant,
    ) -> Result<u64, CallError> {
        let streams = handle.sender.is_some();
        if self.mux().has_room() {
            return Ok(self.mux().open(Box::new(header), payload, streams, handle)?);
        }
        // Boxed because this path is rare, and would otherwise enlarge every call's future.
        Box::pin(self.open_when_ready(header, payload, handle, deadline)).await
    }

    /// Waits for capacity, then queues the call.
    async fn open_when_ready(
        &self,
        mut header: CallHeader,
        payload: Bytes,
        handle: OutCall,
        deadline: Instant,
    ) -> Result<u64, CallError> {
        let streams = handle.sender.is_some();
        let _place = self.reserve_wait_slot()?;
        loop {
            let mut room = std::pin::pin!(self.room.notified());
            room.as_mut().enable();
            {
                let mut mux = self.mux();
                if mux.has_room() {
                    header.time_left = deadline.saturating_duration_since(Instant::now());
                    return Ok(mux.open(Box::new(header), payload, streams, handle)?);
                }
            }
            if let Some(reason) = self.reason() {
                return Err(CallError::unprocessed(ErrorKind::Unreachable, reason));
            }
            if tokio::time::timeout_at(deadline, room).await.is_err() {
                return Err(deadline_error("the call was not begun"));
            }
        }
    }

    /// Reserves a slot among the calls that wait for capacity.
    fn reserve_wait_slot(&self) -> Result<impl Drop, CallError> {
        struct WaitingGuard<'a>(&'a AtomicUsize);
        impl Drop for WaitingGuard<'_> {
            fn drop(&mut self) {
                self.0.fetch_sub(1, Ordering::Relaxed);
            }
        }
        let place = WaitingGuard(&self.waiting);
        if self.waiting.fetch_add(1, Ordering::Relaxed) < self.config.limits.calls {
            Ok(place)
        } else {
            let text = format!("the send queue to {} is full", self.peer);
            Err(CallError::unprocessed(ErrorKind::Overloaded, text))
        }
    }

    /// Tells the peer that this node accepts no more calls.
    pub(crate) fn drain(&self) {
        self.mux().drain();
        self.flush();
    }

    /// Refuses all further calls of the peer, and tells it which ones this node, `me`, has received.
    pub(crate) fn seal(&self, me: NodeId) {
        self.mux().seal(me);
        self.flush();
    }

    /// Makes no new calls to the peer, which is about to close the stream.
    pub(crate) fn start_draining(&self) {
        self.mux().start_draining();
    }

    /// Whether new calls can be made to the peer.
    pub(crate) fn accepts_calls(&self) -> bool {
        !self.mux().is_draining()
    }

    /// Stops new calls to the peer if the link is idle, and returns whether it is. The stream can
    /// then be closed without losing a call that another task is about to make.
    pub(crate) fn drain_if_idle(&self) -> bool {
        self.outbox.is_empty_and(|| {
            let mut mux = self.mux();
            let is_idle = mux.is_idle();
            if is_idle {
                mux.start_draining();
            }
            is_idle
        })
    }

    /// Whether no call is in flight and everything is written.
    pub(crate) fn is_idle(&self) -> bool {
        self.outbox.is_empty_and(|| self.mux().is_idle())
    }

    /// Whether the stream is still open.
    pub(crate) fn is_open(&self) -> bool {
        self.reason().is_none()
    }

    /// Has [`PeerLink::run`] end the link, whose connection is gone for this reason.
    pub(crate) fn disconnect(&self, reason: &str) {
        self.first_reason(reason);
        self.start_draining();
        self.disconnected.notify_one();
    }

    /// Records why the stream has ended, unless that is known. Returns the recorded reason.
    fn first_reason(&self, reason: &str) -> String {
        let mut closed = self.closed.lock().unwrap_or_else(PoisonError::into_inner);
        closed.get_or_insert_with(|| reason.to_owned()).clone()
    }

    /// Fails every call.
    fn close(&self, reason: &str) {
        let reason =
            format!("the connection to {} is gone ({})", self.peer, self.first_reason(reason));
        let Closed { outgoing, incoming } = self.mux().close(&reason);
        for lost in outgoing {
            lost.handle.fail(lost.error);
        }
        drop(incoming);
        self.room.notify_waiters();
        self.outbox.wake();
    }

    /// Gets the pending frames written: immediately if at most one call is in flight or a batch is
    /// full, otherwise by the writer task, which can batch more. This gives a third more calls per
    /// second at 64 concurrent calls, and saves a task switch for a single call.
    pub(super) fn flush(&self) {
        let (under_way, due) = {
            let mux = self.mux();
            let (made, served) = mux.under_way();
            (made + served, mux.due())
        };
        if under_way > 1 && due < FRAMES_PER_WRITE {
            return self.outbox.wake();
        }
        self.outbox.flush(&self.stream, |due, budget| self.take(due, budget));
    }

    pub(super) fn mux(&self) -> MutexGuard<'_, Mux<OutCall, InCall>> {
        self.mux.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take(&self, due: &mut Vec<wattle_contracts::wire::Frame>, budget: usize) {
        let mut mux = self.mux();
        let was_full = !mux.has_room();
        mux.take(due, budget);
        if was_full && mux.has_room() {
            drop(mux);
            self.room.notify_waiters();
        }
    }

    fn reason(&self) -> Option<String> {
        self.closed.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl std::fmt::Debug for PeerLink {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PeerLink").field("peer", &self.peer).finish_non_exhaustive()
    }
}

/// Closes the link on drop, unless it is already closed.
struct Closing<'a>(&'a PeerLink);

impl Drop for Closing<'_> {
    fn drop(&mut self) {
        self.0.close("this node closed it");
    }
}

/// Cancels the call if it is dropped before the response arrives.
struct CancelGuard<'a> {
    link: &'a PeerLink,
    call: u64,
    armed: bool,
}

impl Drop for CancelGuard<'_> {
    fn drop(&mut self) {
        if self.armed {
            let handle = self.link.mux().cancel(self.call);
            drop(handle);
            self.link.flush();
        }
    }
}

fn deadline_error(what: &str) -> CallError {
    CallError::new(ErrorKind::Deadline, format!("timed out waiting for a response; {what}"))
}

/// Sends the body of an outgoing call.
async fn send_request(link: Arc<PeerLink>, call: u64, body: BodyStream, signal: Arc<Signal>) {
    if let End::Failed(error) = send_body(&link, call, Side::Caller, body, &signal).await {
        let handle = link.mux().cancel(call);
        link.flush();
        if let Some(handle) = handle {
            handle.fail(error);
        }
    }
}

/// The body received from the other side of a call.
pub(super) struct Arriving {
    pub(super) link: Arc<PeerLink>,
    pub(super) call: u64,
    /// The side that reads it.
    pub(super) side: Side,
    pub(super) inbox: Arc<Inbox>,
}

impl Arriving {
    pub(super) fn into_body(self) -> BodyStream {
        BodyStream::new(self)
    }
}

impl futures::Stream for Arriving {
    type Item = Result<Bytes, CallError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let next = std::task::ready!(self.inbox.poll_next(cx));
        if let Some(Ok(part)) = &next {
            let due = {
                let mut mux = self.link.mux();
                mux.consumed(self.call, self.side, part.len());
                mux.has_outgoing()
            };
            if due {
                self.link.flush();
            }
        }
        Poll::Ready(next)
    }
}

impl Drop for Arriving {
    fn drop(&mut self) {
        if !self.inbox.has_ended() {
            let handle = self.link.mux().stop(self.call, self.side);
            drop(handle);
            self.link.flush();
        }
    }
}
