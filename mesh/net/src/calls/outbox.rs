//! The writing half of a link.
//!
//! One write carries all pending frames. Usually the writer task performs it. The task that queued
//! a frame may also write, unless another task is already writing or the stream is full.

use std::io;
use std::pin::Pin;
use std::sync::{Mutex, MutexGuard, PoisonError, TryLockError};
use std::task::{Context, Poll};

use futures::task::AtomicWaker;
use futures::{AsyncRead, AsyncWrite};
use wattle_contracts::wire::Frame;

use super::codec::Encoder;
use crate::line::Counted;

/// Maximum payload of one write, in bytes.
const WRITE_BYTES: usize = 128 * 1024;

/// A buffer that grew beyond this size for a large frame is shrunk afterwards.
const MAX_KEPT_BUFFER_BYTES: usize = 4 * WRITE_BYTES;

/// A stream whose halves are used by different tasks. The lock is held for one poll.
#[derive(Debug)]
pub(super) struct Duplex(Mutex<Counted>);

impl Duplex {
    pub(super) fn new(stream: Counted) -> Self {
        Self(Mutex::new(stream))
    }

    pub(super) fn poll_read(
        &self,
        cx: &mut Context<'_>,
        into: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.lock()).poll_read(cx, into)
    }

    fn poll_write(&self, cx: &mut Context<'_>, from: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.lock()).poll_write(cx, from)
    }

    pub(super) fn poll_close(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.lock()).poll_close(cx)
    }

    fn lock(&self) -> MutexGuard<'_, Counted> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Frames that are encoded and not yet written.
#[derive(Debug)]
pub(super) struct FrameQueue {
    writing: Mutex<Writing>,
    /// The writing task.
    waker: AtomicWaker,
}

#[derive(Debug)]
struct Writing {
    encoder: Encoder,
    bytes: Vec<u8>,
    written: usize,
    due: Vec<Frame>,
}

impl FrameQueue {
    pub(super) fn new(encoder: Encoder) -> Self {
        let writing = Writing { encoder, bytes: Vec::new(), written: 0, due: Vec::new() };
        Self { writing: Mutex::new(writing), waker: AtomicWaker::new() }
    }

    /// Writes as many pending frames as possible without waiting. `take` supplies them, up to the
    /// given number of bytes.
    pub(super) fn flush(&self, stream: &Duplex, take: impl FnMut(&mut Vec<Frame>, usize)) {
        let mut writing = match self.writing.try_lock() {
            Ok(writing) => writing,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            // The current writer may have checked the queue before the new frame was added.
            Err(TryLockError::WouldBlock) => return self.waker.wake(),
        };
        let mut nobody = Context::from_waker(futures::task::noop_waker_ref());
        // An error recurs in the writer task, which handles it.
        if !matches!(writing.poll(&mut nobody, stream, take), Poll::Ready(Ok(()))) {
            drop(writing);
            self.waker.wake();
        }
    }

    /// Polls the writer task's work, which completes only with an error.
    pub(super) fn poll(
        &self,
        cx: &mut Context<'_>,
        stream: &Duplex,
        take: impl FnMut(&mut Vec<Frame>, usize),
    ) -> Poll<io::Error> {
        self.waker.register(cx.waker());
        let mut writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        match writing.poll(cx, stream, take) {
            Poll::Ready(Err(error)) => Poll::Ready(error),
            Poll::Ready(Ok(())) | Poll::Pending => Poll::Pending,
        }
    }

    /// Wakes the writing task.
    pub(super) fn wake(&self) {
        self.waker.wake();
    }

    /// Whether everything that was encoded is written, and `check` holds too. No frame is taken in between.
    ///
    /// The writer locks the multiplexer while it holds this queue, so a caller that locked it first would deadlock.
    pub(super) fn is_empty_and(&self, check: impl FnOnce() -> bool) -> bool {
        let writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        writing.bytes.is_empty() && check()
    }
}

impl Writing {
    fn poll(
        &mut self,
        cx: &mut Context<'_>,
        stream: &Duplex,
        mut take: impl FnMut(&mut Vec<Frame>, usize),
    ) -> Poll<io::Result<()>> {
        loop {
            while let Some(rest) = self.bytes.get(self.written..).filter(|rest| !rest.is_empty()) {
                match stream.poll_write(cx, rest) {
                    Poll::Ready(Ok(0)) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    Poll::Ready(Ok(more)) => self.written += more,
                    Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                    Poll::Pending => return Poll::Pending,
                }
            }
            self.written = 0;
            self.bytes.clear();
            self.bytes.shrink_to(MAX_KEPT_BUFFER_BYTES);
            take(&mut self.due, WRITE_BYTES);
            if self.due.is_empty() {
                return Poll::Ready(Ok(()));
            }
            for frame in self.due.drain(..) {
                // The multiplexer checks sizes before it takes a frame: this can't fail.
                if let Err(error) = self.encoder.encode(frame, &mut self.bytes) {
                    tracing::error!(%error, "failed to encode a frame");
                }
            }
        }
    }
}
