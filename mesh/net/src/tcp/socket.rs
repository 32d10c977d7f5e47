//! A TCP socket, and what is measured of it.

use std::io::{self, IoSlice};
#[cfg(target_os = "linux")]
use std::os::fd::AsRawFd as _;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

#[cfg(target_os = "linux")]
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::line::{Gauge, Reading};

/// Unsent bytes above which the kernel accepts no more. By default it queues megabytes, and a
/// call would wait behind them.
#[cfg(target_os = "linux")]
const MAX_UNSENT_BYTES: u32 = 16 * 1024;

/// Size of the IP and TCP headers of a segment, with timestamps.
const IPV4_HEADER_BYTES: u64 = 52;
const IPV6_HEADER_BYTES: u64 = 72;

/// Number of a peer's first bytes that are kept, to recognise another protocol.
const GREETING_BYTES: usize = 5;

/// A connected socket. Dropping it closes the connection.
#[derive(Debug)]
pub(crate) struct Socket(Arc<Meter>);

/// The measurements of a socket, which outlive it.
#[derive(Debug)]
pub(crate) struct Meter(Mutex<State>);

#[derive(Debug)]
struct State {
    stream: Option<TcpStream>,
    header_bytes: u64,
    handshake: Option<Handshake>,
    /// The part of the round trip that the kernel does not see, because it lies behind a proxy.
    #[cfg(target_os = "linux")]
    hidden_round_trip: Duration,
    /// Payload received, as of `reading`.
    #[cfg(target_os = "linux")]
    payload_bytes: u64,
    reading: Reading,
}

/// Observes the handshakes, in which the two nodes take turns: the time from a message to the
/// response is a round trip from end to end.
#[derive(Debug, Default)]
struct Handshake {
    sent_at: Option<Instant>,
    shortest_turn: Option<Duration>,
    greeting: Vec<u8>,
}

impl Socket {
    /// Wraps a stream on which the TLS handshake is about to begin.
    pub(super) fn new(stream: TcpStream) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        #[cfg(target_os = "linux")]
        if let Err(error) = SockRef::from(&stream).set_tcp_notsent_lowat(MAX_UNSENT_BYTES) {
            tracing::debug!(%error, "can't limit a socket's send queue");
        }
        let is_ipv4 = stream.local_addr()?.is_ipv4();
        Ok(Self(Arc::new(Meter(Mutex::new(State {
            stream: Some(stream),
            header_bytes: if is_ipv4 { IPV4_HEADER_BYTES } else { IPV6_HEADER_BYTES },
            handshake: Some(Handshake::default()),
            #[cfg(target_os = "linux")]
            hidden_round_trip: Duration::ZERO,
            #[cfg(target_os = "linux")]
            payload_bytes: 0,
            reading: Reading::default(),
        })))))
    }

    pub(super) fn meter(&self) -> Arc<Meter> {
        self.0.clone()
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        let mut state = self.0.state();
        state.refresh();
        state.stream = None;
    }
}

impl Meter {
    /// The first bytes that the peer has sent.
    pub(super) fn greeting(&self) -> Vec<u8> {
        self.state().handshake.as_ref().map(|seen| seen.greeting.clone()).unwrap_or_default()
    }

    /// Stops timing turns, because both nodes now send at will.
    pub(super) fn end_handshake(&self) {
        let mut state = self.state();
        state.refresh();
        state.handshake = None;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Gauge for Arc<Meter> {
    fn read(&self) -> Reading {
        let mut state = self.state();
        state.refresh();
        state.reading
    }
}

impl State {
    fn stream(&mut self) -> io::Result<Pin<&mut TcpStream>> {
        self.stream.as_mut().map(Pin::new).ok_or_else(|| io::ErrorKind::NotConnected.into())
    }

    /// Without the kernel's statistics, the round trip is that of the handshake, and the MTU is unknown.
    #[cfg(not(target_os = "linux"))]
    fn refresh(&mut self) {
        if let Some(turn) = self.handshake.as_ref().and_then(|seen| seen.shortest_turn) {
            self.reading.round_trip = turn;
        }
    }

    /// Estimates the traffic where the kernel does not count it: one segment for each read or write.
    fn count(&mut self, sent: usize, received: usize) {
        if cfg!(not(target_os = "linux")) {
            let packet = |bytes| if bytes == 0 { 0 } else { bytes as u64 + self.header_bytes };
            self.reading.sent_bytes += packet(sent);
            self.reading.received_bytes += packet(received);
        }
    }

    #[cfg(target_os = "linux")]
    fn refresh(&mut self) {
        let Some(info) = self.stream.as_ref().and_then(tcp_info) else { return };
        let first_hop = Duration::from_micros(info.tcpi_rtt.into());
        if let Some(turn) = self.handshake.as_ref().and_then(|seen| seen.shortest_turn) {
            self.hidden_round_trip = turn.saturating_sub(first_hop);
        }
        let headers = |segments: u32| u64::from(segments) * self.header_bytes;
        self.reading.round_trip = first_hop + self.hidden_round_trip;
        self.reading.mtu = u16::try_from(info.tcpi_pmtu).unwrap_or(u16::MAX);
        // The counters of segments wrap around.
        let sent = info.tcpi_bytes_acked.max(info.tcpi_bytes_sent) + headers(info.tcpi_segs_out);
        self.reading.sent_bytes = self.reading.sent_bytes.max(sent);
        // A proxy acknowledges for a peer that is gone, so bare acknowledgements are no sign of
        // life. They are counted with the next payload.
        let payload = info.tcpi_bytes_received.saturating_sub(self.payload_bytes);
        if payload > 0 {
            self.payload_bytes = info.tcpi_bytes_received;
            let received = self.payload_bytes + headers(info.tcpi_segs_in);
            self.reading.received_bytes = received.max(self.reading.received_bytes + payload);
        }
    }
}

/// The kernel's statistics of a connection (tcp(7)). Fields that the kernel lacks are zero.
#[cfg(target_os = "linux")]
#[allow(unsafe_code, reason = "neither rustix nor socket2 reads TCP_INFO")]
fn tcp_info(stream: &TcpStream) -> Option<libc::tcp_info> {
    let mut length = libc::socklen_t::try_from(size_of::<libc::tcp_info>()).ok()?;
    // SAFETY: the struct consists of integers, so any bytes are valid. The descriptor is open while
    // `stream` is borrowed, and the kernel writes at most `length` bytes.
    unsafe {
        let mut info: libc::tcp_info = std::mem::zeroed();
        let (socket, into) = (stream.as_raw_fd(), (&raw mut info).cast());
        let status =
            libc::getsockopt(socket, libc::IPPROTO_TCP, libc::TCP_INFO, into, &raw mut length);
        (status == 0).then_some(info)
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (mut state, before) = (self.0.state(), into.filled().len());
        ready!(state.stream()?.poll_read(cx, into))?;
        state.count(0, into.filled().len() - before);
        if let Some(seen) = &mut state.handshake {
            let missing = GREETING_BYTES.saturating_sub(seen.greeting.len());
            seen.greeting.extend(into.filled().iter().skip(before).take(missing));
            if let Some(turn) = seen.sent_at.take().map(|at| at.elapsed()) {
                seen.shortest_turn = Some(seen.shortest_turn.map_or(turn, |old| old.min(turn)));
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        from: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(from)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        from: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut state = self.0.state();
        if let Some(seen) = &mut state.handshake {
            seen.sent_at.get_or_insert_with(Instant::now);
        }
        let written = ready!(state.stream()?.poll_write_vectored(cx, from))?;
        state.count(written, 0);
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.state().stream()?.poll_shutdown(cx)
    }
}
