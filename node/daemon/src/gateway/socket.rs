//! A client's socket, which can be inspected while another task reads and writes it.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll};

use futures::FutureExt as _;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;
use wattle_node_base::lock;

/// A connection's socket. It is closed when its last clone is dropped, even if there still is a
/// [`SocketView`]. Its lock is never held for longer than one system call.
#[derive(Debug, Clone)]
pub(super) struct Socket(Arc<Mutex<Shared>>);

/// Inspects a [`Socket`] without keeping it open.
#[derive(Debug, Clone)]
pub(super) struct SocketView(Weak<Mutex<Shared>>);

#[derive(Debug)]
struct Shared {
    stream: TcpStream,
    /// Whether everything that the owner wanted to write is written.
    is_flushed: bool,
}

/// The state of the client's side of the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClientSide {
    Open,
    /// It sends nothing more. It may still read, or be gone.
    Ended,
    /// The connection is closed.
    Closed,
}

impl Socket {
    pub(super) fn new(stream: TcpStream) -> Self {
        Self(Arc::new(Mutex::new(Shared { stream, is_flushed: true })))
    }

    pub(super) fn view(&self) -> SocketView {
        SocketView(Arc::downgrade(&self.0))
    }
}

impl SocketView {
    /// The client's state according to the operating system, even while unread bytes remain.
    pub(super) fn client_side(&self) -> ClientSide {
        let Some(shared) = self.0.upgrade() else { return ClientSide::Closed };
        let shared = lock(&shared);
        let ready = shared.stream.ready(Interest::READABLE | Interest::WRITABLE).now_or_never();
        match ready {
            Some(Ok(ready)) if ready.is_write_closed() => ClientSide::Closed,
            Some(Ok(ready)) if ready.is_read_closed() => ClientSide::Ended,
            Some(Err(_)) => ClientSide::Closed,
            _ => ClientSide::Open,
        }
    }

    /// Sends `bytes` between two messages of the owner, or nothing while one is under way.
    pub(super) fn interject(&self, bytes: &[u8]) -> io::Result<()> {
        let shared = self.0.upgrade().ok_or(io::ErrorKind::NotConnected)?;
        let shared = lock(&shared);
        if !shared.is_flushed {
            return Ok(());
        }
        match shared.stream.try_write(bytes) {
            Ok(written) if written == bytes.len() => Ok(()),
            // After a partial write, the owner's next bytes would corrupt the message.
            Ok(_) => Err(io::ErrorKind::WriteZero.into()),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(()),
            Err(error) => Err(error),
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut lock(&self.0).stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut shared = lock(&self.0);
        shared.is_flushed = false;
        Pin::new(&mut shared.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut shared = lock(&self.0);
        shared.is_flushed = false;
        Pin::new(&mut shared.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut shared = lock(&self.0);
        // Hyper flushes once nothing is left in its own buffer.
        shared.is_flushed = true;
        Pin::new(&mut shared.stream).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut lock(&self.0).stream).poll_shutdown(context)
    }
}
