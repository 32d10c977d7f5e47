//! The bounded queue of the messages for one client.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Waker;

use bytes::Bytes;
use tokio_tungstenite::tungstenite::protocol::frame::Frame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{Data, OpCode};
use wattle_contracts::websocket::{WebSocketError, WebSocketMessage};

use super::{CloseCause, lock};

/// Maximum size of a queue, in bytes. A client that is further behind is disconnected.
const MAX_QUEUE_BYTES: usize = 5 << 20;

/// Size of a queue above which nothing is read from its client, whose messages would cause further replies, in bytes.
const PAUSE_BYTES: usize = 4 << 20;

/// Size of a queue above which senders yield to its writer, in bytes.
const BACKLOG_BYTES: usize = 32 << 10;

/// The memory of a queued message beyond its payload, in bytes.
const MESSAGE_OVERHEAD_BYTES: usize = 128;

/// Maximum payload of a sent frame, in bytes. The write buffer never shrinks, so larger messages are fragmented.
const MAX_FRAME_BYTES: usize = 16 << 10;

/// Number of messages for which an empty queue keeps its memory.
const IDLE_CAPACITY: usize = 8;

/// A message in one or more queues. It counts towards its app's total until it is dropped.
pub(super) struct QueuedMessage {
    kind: Data,
    payload: Bytes,
    app_total: Arc<AtomicUsize>,
}

impl QueuedMessage {
    pub(super) fn new(message: WebSocketMessage, app_total: &Arc<AtomicUsize>) -> Arc<Self> {
        let (kind, payload) = match message {
            WebSocketMessage::Text(text) => (Data::Text, text.into()),
            WebSocketMessage::Binary(bytes) => (Data::Binary, bytes.into()),
        };
        let message = Self { kind, payload, app_total: Arc::clone(app_total) };
        app_total.fetch_add(message.cost(), Ordering::Relaxed);
        Arc::new(message)
    }

    fn cost(&self) -> usize {
        self.payload.len() + MESSAGE_OVERHEAD_BYTES
    }
}

impl Drop for QueuedMessage {
    fn drop(&mut self) {
        self.app_total.fetch_sub(self.cost(), Ordering::Relaxed);
    }
}

/// The messages for one client, and the request to close its connection.
#[derive(Default)]
pub(crate) struct SendQueue(Mutex<Queue>);

#[derive(Default)]
struct Queue {
    messages: VecDeque<Arc<QueuedMessage>>,
    /// The number of bytes of the first message that were taken.
    offset: usize,
    bytes: usize,
    close_cause: Option<CloseCause>,
    writer: Option<Waker>,
}

impl SendQueue {
    /// Appends a message, and returns whether the queue has a backlog. An overflow closes the connection.
    pub(super) fn push(&self, message: &Arc<QueuedMessage>) -> Result<bool, WebSocketError> {
        let mut queue = lock(&self.0);
        if queue.close_cause.is_some() {
            return Err(WebSocketError::Closed);
        }
        if queue.bytes + message.cost() > MAX_QUEUE_BYTES {
            queue.abort(CloseCause::SlowReader);
            return Err(WebSocketError::Closed);
        }
        queue.bytes += message.cost();
        queue.messages.push_back(Arc::clone(message));
        queue.wake();
        Ok(queue.bytes > BACKLOG_BYTES)
    }

    /// Takes the next frame.
    pub(crate) fn pop(&self) -> Option<Frame> {
        let queue = &mut *lock(&self.0);
        let Some(message) = queue.messages.front() else {
            queue.messages.shrink_to(IDLE_CAPACITY);
            return None;
        };
        let end = message.payload.len().min(queue.offset + MAX_FRAME_BYTES);
        let is_final = end == message.payload.len();
        let kind = if queue.offset == 0 { message.kind } else { Data::Continue };
        let frame =
            Frame::message(message.payload.slice(queue.offset..end), OpCode::Data(kind), is_final);
        queue.offset = if is_final { 0 } else { end };
        if is_final {
            queue.bytes -= message.cost();
            queue.messages.pop_front();
        }
        Some(frame)
    }

    /// Closes the connection after the queued messages. The first cause counts.
    pub(crate) fn close(&self, cause: CloseCause) {
        let mut queue = lock(&self.0);
        queue.close_cause.get_or_insert(cause);
        queue.wake();
    }

    /// Closes the connection, and discards the queued messages.
    pub(crate) fn abort(&self, cause: CloseCause) {
        lock(&self.0).abort(cause);
    }

    pub(crate) fn close_cause(&self) -> Option<CloseCause> {
        lock(&self.0).close_cause.clone()
    }

    /// Sets the task that the next message or close wakes.
    pub(crate) fn set_writer(&self, writer: Option<&Waker>) {
        lock(&self.0).writer = writer.cloned();
    }

    /// Whether the client has to read before it may send more.
    pub(crate) fn is_nearly_full(&self) -> bool {
        self.bytes() > PAUSE_BYTES
    }

    pub(super) fn bytes(&self) -> usize {
        lock(&self.0).bytes
    }
}

impl Queue {
    fn abort(&mut self, cause: CloseCause) {
        self.wake();
        // A client that misses messages must not be told of a normal close.
        let earlier = self.close_cause.take().filter(|_| self.messages.is_empty());
        *self = Self { close_cause: earlier.or(Some(cause)), ..Self::default() };
    }

    fn wake(&mut self) {
        if let Some(writer) = self.writer.take() {
            writer.wake();
        }
    }
}
