//! Adapts quinn's connections and streams to libp2p's traits.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _};
use futures::stream::{self, BoxStream, StreamExt as _};
use futures::{AsyncRead, AsyncWrite};
use libp2p::PeerId;
use libp2p::core::muxing::{StreamMuxer, StreamMuxerEvent};
use quinn::{Connecting, ConnectionError, RecvStream, SendStream, VarInt};
use rustls::pki_types::CertificateDer;
use tokio::time::{Instant, timeout};
use wattle_mesh_core::line::{self, Transport};

use crate::line::{Gauge, Line, Reading};
use crate::tls;

/// A pending handshake, which yields the peer and the connection.
pub(super) type Handshake = BoxFuture<'static, io::Result<(PeerId, Connection)>>;

/// Waits for the handshake. The peer's first message must arrive within `limit`, and the time that
/// it takes extends the timeout of the rest.
pub(super) fn handshake(mut connecting: Connecting, limit: Duration) -> Handshake {
    Box::pin(async move {
        let begun = Instant::now();
        let timed_out = |_| {
            let why = format!("the handshake timed out after {} s", begun.elapsed().as_secs());
            io::Error::new(io::ErrorKind::TimedOut, why)
        };
        timeout(limit, connecting.handshake_data()).await.map_err(timed_out)??;
        let limit = line::timeout(limit, begun.elapsed());
        let connection = timeout(limit, connecting).await.map_err(timed_out)??;
        let shown = connection.peer_identity();
        let shown = shown.and_then(|shown| shown.downcast::<Vec<CertificateDer<'_>>>().ok());
        let peer = tls::peer(shown.as_deref().map(Vec::as_slice))?;
        Ok((peer, Connection::new(connection)))
    })
}

type Streams = BoxStream<'static, Result<(SendStream, RecvStream), ConnectionError>>;

/// A connection to an authenticated peer.
pub(crate) struct Connection {
    connection: quinn::Connection,
    inbound: Streams,
    /// Outbound streams are opened on demand.
    outbound: Streams,
    line: Arc<Line>,
}

impl Connection {
    fn new(connection: quinn::Connection) -> Self {
        let each = || stream::repeat(connection.clone());
        let inbound = each().then(|on| async move { on.accept_bi().await }).boxed();
        let outbound = each().then(|on| async move { on.open_bi().await }).boxed();
        let line = Line::new(Transport::Quic, connection.clone());
        Self { connection, inbound, outbound, line }
    }

    pub(crate) fn line(&self) -> &Arc<Line> {
        &self.line
    }
}

impl Drop for Connection {
    /// quinn closes a connection with its last handle, and the line has one too.
    fn drop(&mut self) {
        self.connection.close(VarInt::from_u32(0), &[]);
    }
}

impl Gauge for quinn::Connection {
    fn read(&self) -> Reading {
        let stats = self.stats();
        // The IP and UDP headers.
        let header: u16 = if self.remote_address().is_ipv4() { 28 } else { 48 };
        Reading {
            round_trip: stats.path.rtt,
            sent_bytes: stats.udp_tx.bytes + stats.udp_tx.datagrams * u64::from(header),
            received_bytes: stats.udp_rx.bytes + stats.udp_rx.datagrams * u64::from(header),
            mtu: stats.path.current_mtu.saturating_add(header),
        }
    }
}

fn poll_stream(
    streams: &mut Streams,
    cx: &mut Context<'_>,
) -> Poll<Result<Stream, ConnectionError>> {
    let next = ready!(streams.next().poll_unpin(cx));
    let (send, receive) = next.unwrap_or(Err(ConnectionError::LocallyClosed))?;
    Poll::Ready(Ok(Stream { send, receive, is_finished: false }))
}

impl StreamMuxer for Connection {
    type Substream = Stream;
    type Error = ConnectionError;

    fn poll_inbound(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Stream, ConnectionError>> {
        poll_stream(&mut self.inbound, cx)
    }

    fn poll_outbound(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Stream, ConnectionError>> {
        poll_stream(&mut self.outbound, cx)
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Result<(), ConnectionError>> {
        // If the connection has already ended, report that reason.
        let ended = self.connection.close_reason();
        self.connection.close(VarInt::from_u32(0), &[]);
        Poll::Ready(match ended {
            None | Some(ConnectionError::LocallyClosed) => Ok(()),
            Some(error) => Err(error),
        })
    }

    fn poll(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Result<StreamMuxerEvent, ConnectionError>> {
        // The only event would be a new address, and connections don't migrate.
        Poll::Pending
    }
}

/// Both directions of a stream.
pub(crate) struct Stream {
    send: SendStream,
    receive: RecvStream,
    /// quinn refuses to finish a stream twice.
    is_finished: bool,
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        self.receive.poll_read(cx, into).map_err(io::Error::from)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        from: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.send).poll_write(cx, from).map_err(io::Error::from)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.is_finished {
            self.send.finish()?;
            self.is_finished = true;
        }
        Poll::Ready(Ok(()))
    }
}
