//! The frames to and from one client, with the detection of dead peers.
//!
//! A client that sends faster than its messages are handled is never closed for that. The gateway stops reading, and TCP
//! slows the client down.

use std::future::poll_fn;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::{FutureExt as _, SinkExt as _, StreamExt as _};
use tokio::io::{self, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::{coop, yield_now};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::error::ProtocolError;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};
use wattle_contracts::websocket::{CloseStatus, MAX_MESSAGE_BYTES, WebSocketMessage};

use super::read_budget::MeteredSocket;
use crate::websockets::{CloseCause, SendQueue};

/// Initial size of the read buffer, and the size up to which small frames are written together, in bytes.
const BUFFER_BYTES: usize = 4 << 10;

/// Maximum size of the write buffer, in bytes. Only the pongs for a client that never reads can fill it.
const MAX_WRITE_BUFFER_BYTES: usize = 64 << 10;

/// Number of pings within the idle timeout.
const PINGS_PER_TIMEOUT: u32 = 6;

const MIN_PING_INTERVAL: Duration = Duration::from_millis(500);

/// Number of messages of a burst after which other tasks get the thread.
const MESSAGES_PER_TURN: u64 = 8;

/// Maximum number of bytes that are read and discarded after the close frame.
const MAX_DISCARDED_BYTES: u64 = 16 << 20;

/// The connection to one client.
pub(super) struct ClientTransport<'q> {
    stream: WebSocketStream<MeteredSocket>,
    queue: &'q SendQueue,
    pings: Interval,
    is_ping_due: bool,
    /// The number of ping intervals since the client's last message or pong.
    silent_intervals: u32,
    /// The number of messages that were read without waiting.
    burst: u64,
}

impl<'q> ClientTransport<'q> {
    pub(super) async fn new(socket: MeteredSocket, queue: &'q SendQueue, idle: Duration) -> Self {
        let config = WebSocketConfig::default()
            .read_buffer_size(BUFFER_BYTES)
            .write_buffer_size(BUFFER_BYTES)
            .max_write_buffer_size(MAX_WRITE_BUFFER_BYTES)
            .max_frame_size(Some(MAX_MESSAGE_BYTES))
            .max_message_size(Some(MAX_MESSAGE_BYTES));
        let stream = WebSocketStream::from_raw_socket(socket, Role::Server, Some(config)).await;
        let period = (idle / PINGS_PER_TIMEOUT).max(MIN_PING_INTERVAL);
        let mut pings = interval_at(Instant::now() + period, period);
        pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self { stream, queue, pings, is_ping_due: false, silent_intervals: 0, burst: 0 }
    }

    /// Writes queued messages until the client sends one, or the connection begins to close.
    pub(super) async fn receive(&mut self) -> Result<WebSocketMessage, CloseCause> {
        loop {
            let received = poll_fn(|cx| self.poll_receive(cx)).await?;
            self.silent_intervals = 0;
            self.burst += 1;
            if self.burst.is_multiple_of(MESSAGES_PER_TURN) {
                yield_now().await;
            }
            match received {
                Err(cause) => self.queue.close(cause),
                Ok(Message::Close(frame)) => {
                    let status = frame.map(|CloseFrame { code, reason }| CloseStatus {
                        code: code.into(),
                        reason: reason.as_str().into(),
                    });
                    self.queue.abort(CloseCause::Client(status));
                }
                Ok(Message::Text(text)) => return Ok(WebSocketMessage::Text(text.as_str().into())),
                Ok(Message::Binary(bytes)) => return Ok(WebSocketMessage::Binary(bytes.to_vec())),
                Ok(Message::Ping(_) | Message::Pong(_) | Message::Frame(_)) => {}
            }
        }
    }

    /// Writes queued messages while `call` runs. Nothing is read meanwhile, so TCP slows the client down.
    pub(super) async fn write_during<F: Future + Unpin>(&mut self, mut call: F) -> F::Output {
        poll_fn(|cx| {
            // A task that wakes itself is rescheduled, which wakes another thread too.
            self.queue.set_writer(None);
            let outcome = call.poll_unpin(cx);
            if outcome.is_pending() {
                self.write(cx);
            }
            outcome
        })
        .await
    }

    /// Sends the remaining messages and the close frame, and waits until the client disconnects.
    pub(super) async fn close(mut self) -> Result<(), Error> {
        self.is_ping_due = false;
        // This also sends the reply to the client's close frame.
        poll_fn(|cx| self.poll_write(cx)).await?;
        match self.queue.close_cause() {
            None | Some(CloseCause::Lost) => return Ok(()),
            Some(CloseCause::Client(_)) => {}
            Some(cause) => {
                let CloseStatus { code, reason } = cause.status();
                self.stream
                    .close(Some(CloseFrame { code: code.into(), reason: reason.into() }))
                    .await?;
            }
        }
        // Closing a socket with unread data resets it, and the client might lose the close frame.
        let mut socket = self.stream.into_inner().into_inner();
        socket.shutdown().await?;
        io::copy(&mut socket.take(MAX_DISCARDED_BYTES), &mut io::sink()).await?;
        Ok(())
    }

    /// The outer error is that of a connection that is closing, the inner one that of this read.
    fn poll_receive(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Result<Message, CloseCause>, CloseCause>> {
        while self.pings.poll_tick(cx).is_ready() {
            self.is_ping_due = true;
            self.silent_intervals += 1;
        }
        self.write(cx);
        if let Some(cause) = self.queue.close_cause() {
            return Poll::Ready(Err(cause));
        }

        let is_silent = self.silent_intervals > PINGS_PER_TIMEOUT;
        if self.queue.is_nearly_full() {
            // Writing is under way, and wakes this task.
            return if is_silent {
                Poll::Ready(Ok(Err(CloseCause::SlowReader)))
            } else {
                Poll::Pending
            };
        }

        Poll::Ready(Ok(match self.stream.poll_next_unpin(cx) {
            Poll::Ready(Some(received)) => received.map_err(|error| cause_of(&error)),
            Poll::Ready(None) => Err(CloseCause::Lost),
            // Tokio makes a busy task yield, even if there is more to read.
            Poll::Pending if !coop::has_budget_remaining() => return Poll::Pending,
            // The client's pongs are behind the message that waits.
            Poll::Pending if self.stream.get_ref().awaits_budget() => {
                self.silent_intervals = 0;
                return Poll::Pending;
            }
            Poll::Pending if is_silent => Err(CloseCause::Unresponsive),
            Poll::Pending => {
                self.burst = 0;
                self.release_buffers(cx);
                return Poll::Pending;
            }
        }))
    }

    /// Replaces a stream whose buffers have grown, if they are empty. All complete frames must have been read from it.
    fn release_buffers(&mut self, cx: &mut Context<'_>) {
        if !self.stream.get_ref().can_release()
            || !matches!(self.stream.poll_flush_unpin(cx), Poll::Ready(Ok(())))
        {
            return;
        }
        let (config, socket) = (*self.stream.get_config(), self.stream.get_mut().detach());
        // Without a handshake, it is ready at once.
        let fresh = WebSocketStream::from_raw_socket(socket, Role::Server, Some(config));
        if let Some(fresh) = fresh.now_or_never() {
            self.stream = fresh;
        }
        cx.waker().wake_by_ref();
    }

    /// Writes as much as the socket accepts, and has the task woken when there is more to do.
    fn write(&mut self, cx: &mut Context<'_>) {
        self.queue.set_writer(Some(cx.waker()));
        if let Poll::Ready(Err(error)) = self.poll_write(cx) {
            self.queue.set_writer(None);
            self.queue.abort(cause_of(&error));
        }
    }

    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Error>> {
        loop {
            ready!(self.stream.poll_ready_unpin(cx))?;
            let ping = std::mem::take(&mut self.is_ping_due).then(|| Message::Ping(Bytes::new()));
            match ping.or_else(|| self.queue.pop().map(Message::Frame)) {
                Some(next) => self.stream.start_send_unpin(next)?,
                None => return self.stream.poll_flush_unpin(cx),
            }
        }
    }
}

fn cause_of(error: &Error) -> CloseCause {
    match error {
        Error::Capacity(_) => CloseCause::TooLarge,
        Error::Utf8(_) => CloseCause::InvalidText,
        Error::WriteBufferFull(_) => CloseCause::SlowReader,
        Error::Protocol(ProtocolError::ResetWithoutClosingHandshake) => CloseCause::Lost,
        Error::Protocol(_) => CloseCause::ProtocolViolation,
        _ => CloseCause::Lost,
    }
}
