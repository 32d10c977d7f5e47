//! Adapts yamux's connections and streams to libp2p's traits.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use futures::{AsyncRead, AsyncWrite};
use libp2p::core::muxing::{StreamMuxer, StreamMuxerEvent};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::PollSemaphore;
use wattle_mesh_core::line::Transport;
use yamux::{ConnectionError, Mode};

use super::batching::{Batching, HEADER_BYTES, RECORD_BYTES};
use super::handshake::{Secured, TlsStream};
use crate::line::Line;

/// Maximum number of streams of both nodes together. yamux ends a connection that exceeds it.
const MAX_STREAMS: usize = 128;

/// Maximum number of streams that this node opens. Further ones wait, as in QUIC. Less than half
/// of [`MAX_STREAMS`], because a stream ends later at the peer.
const MAX_OUTBOUND: usize = 48;

/// Bytes by which the receive windows of all streams together may grow on a long, fast line.
const WINDOW_GROWTH_BYTES: usize = 8 * 1024 * 1024;

/// The streams of a connection to an admitted peer.
pub(crate) struct Muxer {
    connection: yamux::Connection<Batching<TlsStream>>,
    /// Streams that the peer has opened, and that the swarm has not taken yet.
    inbound: VecDeque<yamux::Stream>,
    outbound: PollSemaphore,
    is_lost: Arc<AtomicBool>,
    pub(crate) line: Arc<Line>,
}

impl Muxer {
    pub(crate) fn new(secured: Secured, is_dialler: bool) -> Self {
        secured.meter.end_handshake();
        let windows = MAX_STREAMS * yamux::DEFAULT_CREDIT as usize + WINDOW_GROWTH_BYTES;
        let mut config = yamux::Config::default();
        config
            .set_max_num_streams(MAX_STREAMS)
            .set_max_connection_receive_window(Some(windows))
            .set_split_send_size(RECORD_BYTES - HEADER_BYTES);
        let is_lost = Arc::<AtomicBool>::default();
        let stream = Batching::new(secured.stream, is_lost.clone());
        let mode = if is_dialler { Mode::Client } else { Mode::Server };
        Self {
            connection: yamux::Connection::new(stream, config, mode),
            inbound: VecDeque::new(),
            outbound: PollSemaphore::new(Arc::new(Semaphore::new(MAX_OUTBOUND))),
            is_lost,
            line: Line::new(Transport::Tcp, secured.meter),
        }
    }

    /// Reads and writes the socket, until the connection ends.
    fn poll_socket(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        loop {
            match ready!(self.connection.poll_next_inbound(cx)) {
                Some(Ok(stream)) if self.inbound.len() < MAX_STREAMS => {
                    self.inbound.push_back(stream);
                }
                // Dropping a stream resets it.
                Some(Ok(_)) => {}
                Some(Err(error)) => return Poll::Ready(cause(error)),
                None => return Poll::Ready(cause(ConnectionError::Closed)),
            }
        }
    }
}

impl Drop for Muxer {
    fn drop(&mut self) {
        self.is_lost.store(true, Ordering::Release);
    }
}

fn cause(error: ConnectionError) -> io::Error {
    let closed = || io::Error::new(io::ErrorKind::ConnectionAborted, "closed by peer");
    match error {
        ConnectionError::Io(error)
        | ConnectionError::Decode(yamux::FrameDecodeError::Io(error)) => match error.kind() {
            io::ErrorKind::UnexpectedEof => closed(),
            _ => error,
        },
        ConnectionError::Closed => closed(),
        other => io::Error::other(other),
    }
}

impl StreamMuxer for Muxer {
    type Substream = Stream;
    type Error = io::Error;

    /// The swarm calls [`Self::poll`] just before, which registers its waker.
    fn poll_inbound(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<Stream>> {
        let Some(stream) = self.inbound.pop_front() else { return Poll::Pending };
        Poll::Ready(Ok(Stream { stream, is_lost: self.is_lost.clone(), _permit: None }))
    }

    fn poll_outbound(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<Stream>> {
        let permit = ready!(self.outbound.poll_acquire(cx));
        let stream = ready!(self.connection.poll_new_outbound(cx)).map_err(cause)?;
        Poll::Ready(Ok(Stream { stream, is_lost: self.is_lost.clone(), _permit: permit }))
    }

    /// Writes what the socket accepts now, and leaves the rest to `drop`. Waiting for more would
    /// never end on a dead line.
    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let _ = self.poll_socket(cx);
        Poll::Ready(Ok(()))
    }

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<StreamMuxerEvent>> {
        self.poll_socket(cx).map(Err)
    }
}

/// Both directions of a stream.
pub(crate) struct Stream {
    stream: yamux::Stream,
    is_lost: Arc<AtomicBool>,
    _permit: Option<OwnedSemaphorePermit>,
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let bytes = ready!(Pin::new(&mut self.stream).poll_read(cx, into))?;
        // yamux reports a lost connection as the regular end of each stream.
        if bytes == 0 && !into.is_empty() && self.is_lost.load(Ordering::Acquire) {
            let lost = io::Error::new(io::ErrorKind::NotConnected, "connection lost");
            return Poll::Ready(Err(lost));
        }
        Poll::Ready(Ok(bytes))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        from: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, from)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.stream.is_write_closed() {
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.stream).poll_close(cx)
    }
}
