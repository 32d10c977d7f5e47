//! The layer between yamux and TLS, which turns a frame into one TLS record and one system call.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use futures::{AsyncRead, AsyncWrite};

/// Maximum payload of a TLS record, in bytes.
pub(super) const RECORD_BYTES: usize = 16 * 1024;

/// Size of a yamux header, in bytes.
pub(super) const HEADER_BYTES: usize = 12;

/// The start of a yamux ping or pong: the version and the type.
const PING: [u8; 2] = [0, 2];

/// Collects yamux's writes until it flushes, which it does only between frames.
pub(super) struct Batching<S> {
    stream: S,
    batch: Vec<u8>,
    written: usize,
    /// Whether writing has begun and was not flushed yet. If not, `batch` starts with a header.
    is_sending: bool,
    /// Set when the connection fails or ends, before yamux ends the streams.
    is_lost: Arc<AtomicBool>,
}

impl<S: AsyncWrite + Unpin> Batching<S> {
    pub(super) fn new(stream: S, is_lost: Arc<AtomicBool>) -> Self {
        Self { stream, batch: Vec::new(), written: 0, is_sending: false, is_lost }
    }

    /// Whether the batch can wait for the next frame. yamux pings every ten seconds while there is
    /// traffic, which can't be turned off and would double the packets of a metered line. A late
    /// pong only makes it enlarge its windows sooner.
    fn can_wait(&self) -> bool {
        !self.is_sending && self.batch.chunks(HEADER_BYTES).all(|frame| frame.starts_with(&PING))
    }

    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.is_sending = true;
        while let Some(rest) = self.batch.get(self.written..).filter(|rest| !rest.is_empty()) {
            match ready!(Pin::new(&mut self.stream).poll_write(cx, rest)) {
                Ok(0) => return Poll::Ready(Err(self.lost(io::ErrorKind::WriteZero.into()))),
                Ok(bytes) => self.written += bytes,
                Err(error) => return Poll::Ready(Err(self.lost(error))),
            }
        }
        self.batch.clear();
        self.written = 0;
        Pin::new(&mut self.stream).poll_flush(cx).map_err(|error| self.lost(error))
    }

    fn lost(&self, error: io::Error) -> io::Error {
        self.is_lost.store(true, Ordering::Release);
        error
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Batching<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let read = ready!(Pin::new(&mut self.stream).poll_read(cx, into));
        if matches!(read, Ok(0) | Err(_)) {
            self.is_lost.store(true, Ordering::Release);
        }
        Poll::Ready(read)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Batching<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        from: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.batch.len() + from.len() > RECORD_BYTES {
            ready!(self.poll_send(cx))?;
        }
        self.batch.extend_from_slice(from);
        Poll::Ready(Ok(from.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.can_wait() {
            ready!(self.poll_send(cx))?;
            self.is_sending = false;
        }
        Poll::Ready(Ok(()))
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(cx))?;
        Pin::new(&mut self.stream).poll_close(cx)
    }
}

#[cfg(test)]
mod tests {
    use futures::AsyncWriteExt as _;

    use super::*;

    #[tokio::test]
    async fn a_ping_waits_for_the_next_frame_but_data_that_looks_like_one_does_not() {
        let ping = [0, 2, 0, 1, 0, 0, 0, 0, 0, 0, 0, 7];
        let header = [0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 12];
        let mut batching = Batching::new(Vec::new(), Arc::default());
        batching.write_all(&ping).await.unwrap();
        batching.flush().await.unwrap();
        assert!(batching.stream.is_empty());
        // The second batch is full before its last twelve bytes.
        for start in [&header[..], &[0; RECORD_BYTES]] {
            batching.write_all(start).await.unwrap();
            batching.write_all(&ping).await.unwrap();
            batching.flush().await.unwrap();
            assert!(batching.stream.ends_with(&[start, &ping].concat()));
        }
        assert!(batching.stream.starts_with(&ping));
    }
}
