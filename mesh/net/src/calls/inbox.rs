//! Buffers the received parts of a body. The multiplexer's credit bounds their total size. Small
//! parts are coalesced, so that it bounds their number too.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use wattle_contracts::call::CallError;

/// Parts shorter than this are joined with their neighbours.
const SMALL_PART_BYTES: usize = 2048;

#[derive(Debug, Default)]
pub(super) struct Inbox {
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    parts: VecDeque<Bytes>,
    /// Small parts received after `parts`.
    joined: Vec<u8>,
    end: Option<Result<(), CallError>>,
    reader: Option<Waker>,
}

impl Inbox {
    pub(super) fn push(&self, part: Bytes) {
        let mut inner = self.lock();
        if inner.end.is_some() || part.is_empty() {
            return;
        }
        if part.len() < SMALL_PART_BYTES {
            inner.joined.extend_from_slice(&part);
            if inner.joined.len() >= SMALL_PART_BYTES {
                inner.settle();
            }
        } else {
            inner.settle();
            inner.parts.push_back(part);
        }
        wake(inner);
    }

    /// Marks the end of the body. Only the first call has an effect.
    pub(super) fn end(&self, how: Result<(), CallError>) {
        let mut inner = self.lock();
        if inner.end.is_none() {
            inner.end = Some(how);
            wake(inner);
        }
    }

    /// Polls for the next part. An error is returned after the parts that preceded it.
    pub(super) fn poll_next(&self, cx: &Context<'_>) -> Poll<Option<Result<Bytes, CallError>>> {
        let mut inner = self.lock();
        if inner.parts.is_empty() {
            inner.settle();
        }
        if let Some(part) = inner.parts.pop_front() {
            return Poll::Ready(Some(Ok(part)));
        }
        match inner.end.clone() {
            Some(Ok(())) => Poll::Ready(None),
            Some(Err(error)) => {
                // Report the error only once.
                inner.end = Some(Ok(()));
                Poll::Ready(Some(Err(error)))
            }
            None => {
                inner.reader = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }

    /// Whether the end has arrived, read or not.
    pub(super) fn has_ended(&self) -> bool {
        self.lock().end.is_some()
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Inner {
    fn settle(&mut self) {
        if !self.joined.is_empty() {
            let joined = std::mem::take(&mut self.joined);
            self.parts.push_back(joined.into());
        }
    }
}

/// Releases the lock before waking the reader, which needs it.
fn wake(mut inner: MutexGuard<'_, Inner>) {
    let reader = inner.reader.take();
    drop(inner);
    if let Some(reader) = reader {
        reader.wake();
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use wattle_contracts::call::ErrorKind;

    use super::*;

    #[tokio::test]
    async fn small_parts_are_joined_and_all_keep_their_order() {
        let inbox = Inbox::default();
        let mut expected = Vec::new();
        for (nth, size) in [1, 1, 5000, 2, 2000, 3000, 1].into_iter().enumerate() {
            let part = vec![nth as u8; size];
            expected.extend_from_slice(&part);
            inbox.push(part.into());
        }
        inbox.end(Err(CallError::new(ErrorKind::Trapped, "midway")));
        let (mut read, mut parts) = (Vec::new(), 0);
        let error = loop {
            match poll_fn(|cx| inbox.poll_next(cx)).await {
                Some(Ok(part)) => read.extend_from_slice(&part),
                Some(Err(error)) => break error,
                None => panic!("the error was lost"),
            }
            parts += 1;
        };
        assert_eq!(read, expected);
        assert!(parts < 7);
        assert_eq!(error.kind, ErrorKind::Trapped);
        assert!(poll_fn(|cx| inbox.poll_next(cx)).await.is_none());
    }
}
