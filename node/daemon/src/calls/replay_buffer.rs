//! Bodies of calls that may be retried: the beginning is kept, up to a limit, and can be sent again.

use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Poll, ready};

use bytes::Bytes;
use futures::StreamExt as _;
use wattle_contracts::call::CallError;
use wattle_mesh_net::BodyStream;

/// Maximum buffered size of a body, in bytes. It equals a stream's window, which is sent before the callee reads
/// anything.
const MAX_KEPT_BYTES: usize = 256 * 1024;

/// A body that can be read from its beginning again, until more than [`MAX_KEPT_BYTES`] was read of
/// it.
pub(super) struct ReplayBuffer(Arc<Mutex<Source>>);

struct Source {
    rest: futures::stream::BoxStream<'static, Result<Bytes, CallError>>,
    kept: Vec<Bytes>,
    bytes: usize,
    ended: bool,
}

impl ReplayBuffer {
    pub(super) fn new(body: BodyStream) -> Self {
        let rest =
            futures::stream::unfold(
                body,
                |mut body| async move { Some((body.next().await?, body)) },
            );
        let source = Source { rest: rest.boxed(), kept: Vec::new(), bytes: 0, ended: false };
        Self(Arc::new(Mutex::new(source)))
    }

    /// Whether the body can still be sent from its beginning.
    pub(super) fn is_whole(&self) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).bytes <= MAX_KEPT_BYTES
    }

    /// The body from its beginning. One of these is read at a time.
    pub(super) fn stream(&self) -> BodyStream {
        let (source, mut at) = (Arc::clone(&self.0), 0);
        BodyStream::new(futures::stream::poll_fn(move |cx| {
            let mut source = source.lock().unwrap_or_else(PoisonError::into_inner);
            if let Some(part) = source.kept.get(at) {
                at += 1;
                return Poll::Ready(Some(Ok(part.clone())));
            }
            if source.ended {
                return Poll::Ready(None);
            }
            let next = ready!(source.rest.as_mut().poll_next(cx));
            match &next {
                Some(Ok(part)) => {
                    source.bytes = source.bytes.saturating_add(part.len());
                    if source.bytes <= MAX_KEPT_BYTES {
                        source.kept.push(part.clone());
                        at += 1;
                    } else {
                        source.kept.clear();
                        at = 0;
                    }
                }
                Some(Err(_)) | None => source.ended = true,
            }
            Poll::Ready(next)
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn body(parts: usize, size: usize) -> ReplayBuffer {
        let parts = (0..parts).map(move |part| Ok(Bytes::from(vec![part as u8; size])));
        ReplayBuffer::new(BodyStream::new(futures::stream::iter(parts)))
    }

    #[tokio::test]
    async fn a_body_can_be_replayed() {
        let body = body(5, 3);
        let mut first = body.stream();
        assert_eq!(first.next().await.unwrap().unwrap(), [0, 0, 0].as_slice());
        assert_eq!(first.next().await.unwrap().unwrap(), [1, 1, 1].as_slice());
        drop(first);
        assert!(body.is_whole());
        let whole = body.stream().collect(100).await.unwrap();
        assert_eq!(whole, [0, 0, 0, 1, 1, 1, 2, 2, 2, 3, 3, 3, 4, 4, 4].as_slice());
        assert_eq!(body.stream().collect(100).await.unwrap(), whole);
    }

    #[tokio::test]
    async fn a_long_body_is_read_only_once() {
        let body = body(9, MAX_KEPT_BYTES / 4);
        let whole = body.stream().collect(MAX_KEPT_BYTES * 3).await.unwrap();
        assert_eq!(whole.len(), MAX_KEPT_BYTES / 4 * 9);
        assert!(!body.is_whole());
    }
}
