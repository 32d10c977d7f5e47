//! Streams a command's standard output and standard error to its caller.

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::io::AsyncWrite;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use wasmtime_wasi::async_trait;
use wasmtime_wasi::cli::{IsTerminal, StdoutStream};
use wasmtime_wasi::p2::{OutputStream, Pollable, StreamError, StreamResult};
use wattle_contracts::call::{CallError, ErrorKind};

use crate::actor::CommandEvent;

/// Maximum amount of buffered output, in bytes. A command that gets further ahead blocks.
const MAX_QUEUED: usize = 1 << 20;

/// Maximum size of one write, in bytes.
const MAX_WRITE: usize = 64 << 10;

/// Maximum total output of one run, in bytes.
const MAX_OUTPUT: u64 = 1 << 30;

/// The sender of one run's output and exit status.
#[derive(Clone)]
pub(crate) struct CommandOutput {
    events: mpsc::UnboundedSender<QueuedEvent>,
    /// One permit for each byte that may still be queued.
    room: Arc<Semaphore>,
    /// Bytes that may still be written.
    left: Arc<AtomicU64>,
}

/// The events of a command, in order. Dropping it stops the command.
pub struct CommandEvents {
    events: mpsc::UnboundedReceiver<QueuedEvent>,
}

struct QueuedEvent {
    event: CommandEvent,
    /// Released when the event is read.
    _room: Option<OwnedSemaphorePermit>,
}

impl CommandEvents {
    /// The next event; [`CommandEvent::Ended`] is the last one.
    pub async fn next(&mut self) -> Option<CommandEvent> {
        self.events.recv().await.map(|queued| queued.event)
    }
}

impl CommandOutput {
    pub(crate) fn new() -> (Self, CommandEvents) {
        let (sender, events) = mpsc::unbounded_channel();
        let room = Arc::new(Semaphore::new(MAX_QUEUED));
        let left = Arc::new(AtomicU64::new(MAX_OUTPUT));
        (Self { events: sender, room, left }, CommandEvents { events })
    }

    pub(crate) fn stdout(&self) -> CommandStream {
        CommandStream { output: self.clone(), event: CommandEvent::Stdout }
    }

    pub(crate) fn stderr(&self) -> CommandStream {
        CommandStream { output: self.clone(), event: CommandEvent::Stderr }
    }

    /// Reports the end of the command.
    pub(crate) fn end(&self, outcome: Result<u8, CallError>) {
        self.send(CommandEvent::Ended(outcome), None);
    }

    /// Waits until the reader is gone.
    pub(crate) async fn closed(&self) {
        self.events.closed().await;
    }

    fn send(&self, event: CommandEvent, room: Option<OwnedSemaphorePermit>) {
        // Without a reader the command is being stopped.
        let _ = self.events.send(QueuedEvent { event, _room: room });
    }
}

/// One of the two streams.
#[derive(Clone)]
pub(crate) struct CommandStream {
    output: CommandOutput,
    event: fn(Bytes) -> CommandEvent,
}

impl IsTerminal for CommandStream {
    fn is_terminal(&self) -> bool {
        false
    }
}

impl StdoutStream for CommandStream {
    fn async_stream(&self) -> Box<dyn AsyncWrite + Send + Sync> {
        Box::new(Writer { stream: self.clone(), room: Mutex::default() })
    }

    fn p2_stream(&self) -> Box<dyn OutputStream> {
        Box::new(self.clone())
    }
}

impl OutputStream for CommandStream {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        let CommandOutput { room, left, .. } = &self.output;
        let size = bytes.len() as u64;
        let take = |left: u64| left.checked_sub(size);
        if left.try_update(Ordering::Relaxed, Ordering::Relaxed, take).is_err() {
            let message =
                format!("it wrote more than {} MiB, the limit of one run", MAX_OUTPUT >> 20);
            let error = CallError::new(ErrorKind::Trapped, message);
            return Err(StreamError::Trap(error.into()));
        }
        // Both streams may have been promised the same capacity. The queue then exceeds its limit
        // by one write.
        let wanted = bytes.len().min(room.available_permits());
        let permit = u32::try_from(wanted).ok();
        let permit = permit.and_then(|count| Arc::clone(room).try_acquire_many_owned(count).ok());
        self.output.send((self.event)(bytes), permit);
        Ok(())
    }

    fn flush(&mut self) -> StreamResult<()> {
        Ok(())
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        Ok(self.output.room.available_permits().min(MAX_WRITE))
    }
}

#[async_trait]
impl Pollable for CommandStream {
    async fn ready(&mut self) {
        // The semaphore is never closed, and the next write acquires the permits that it needs.
        let _ = self.output.room.acquire().await;
    }
}

/// One of the two streams, as a command writes to it through WASI 0.3.
struct Writer {
    stream: CommandStream,
    /// Completes when there is capacity again. Polled by one task at a time.
    room: Mutex<Option<BoxFuture<'static, ()>>>,
}

impl AsyncWrite for Writer {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let Self { stream, room } = self.get_mut();
        let room = room.get_mut().unwrap_or_else(PoisonError::into_inner);
        loop {
            if let Some(waiting) = room {
                ready!(waiting.as_mut().poll(context));
                *room = None;
            }
            let most = stream.check_write().map_err(io::Error::other)?;
            if most > 0 {
                let piece = bytes.get(..most).unwrap_or(bytes);
                stream.write(Bytes::copy_from_slice(piece)).map_err(io::Error::other)?;
                return Poll::Ready(Ok(piece.len()));
            }
            let mut stream = stream.clone();
            *room = Some(Box::pin(async move { stream.ready().await }));
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    #[tokio::test]
    async fn a_command_that_is_ahead_of_its_reader_waits() {
        let (output, mut events) = CommandOutput::new();
        let mut stdout = output.stdout();
        let mut written = 0;
        while let Ok(size @ 1..) = stdout.check_write() {
            stdout.write(vec![0; size].into()).unwrap();
            written += size;
        }
        assert_eq!(written, MAX_QUEUED);
        assert!(matches!(events.next().await, Some(CommandEvent::Stdout(_))));
        stdout.ready().await;
        assert_eq!(stdout.check_write().unwrap(), MAX_WRITE);
    }

    #[tokio::test]
    async fn a_command_for_wasi_0_3_waits_for_its_reader_too() {
        let (output, mut events) = CommandOutput::new();
        let mut stdout = Box::into_pin(output.stdout().async_stream());
        drop(output);
        let written = tokio::spawn(async move { stdout.write_all(&vec![0; 3 * MAX_QUEUED]).await });
        let mut read = 0;
        while let Some(CommandEvent::Stdout(piece)) = events.next().await {
            read += piece.len();
        }
        assert_eq!(read, 3 * MAX_QUEUED);
        written.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn both_streams_come_in_order_and_the_end_is_last() {
        let (output, mut events) = CommandOutput::new();
        output.stdout().write("a".into()).unwrap();
        output.stderr().write("b".into()).unwrap();
        output.end(Ok(3));
        drop(output);
        let Some(CommandEvent::Stdout(first)) = events.next().await else { panic!("no output") };
        let Some(CommandEvent::Stderr(second)) = events.next().await else { panic!("no error") };
        assert_eq!((first.as_ref(), second.as_ref()), (&b"a"[..], &b"b"[..]));
        assert!(matches!(events.next().await, Some(CommandEvent::Ended(Ok(3)))));
        assert!(events.next().await.is_none());
    }
}
