//! Limits the number of an app's connections whose read buffers hold large messages.
//!
//! Tungstenite grows its buffer for each frame header, never shrinks it, and does not show what it holds. So the headers
//! are also followed here, on their way to it. One permit covers messages of any size: connections that held a part of
//! the budget and waited for more could block each other for good.

use std::io::{self, Cursor};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, Empty, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_tungstenite::tungstenite::protocol::frame::FrameHeader;
use tokio_tungstenite::tungstenite::protocol::frame::coding::OpCode;
use tokio_util::either::Either;
use tokio_util::sync::PollSemaphore;

/// Size up to which a message needs no budget, in bytes.
const FREE_BYTES: usize = 4 << 10;

/// Maximum size of a frame header, in bytes.
const MAX_HEADER_BYTES: usize = 14;

/// A client's socket, whose reads wait at a large message until its app has the budget for it.
pub(super) struct MeteredSocket {
    socket: Either<TokioIo<Upgraded>, Empty>,
    meter: FrameMeter,
    budget: PollSemaphore,
    permit: Option<OwnedSemaphorePermit>,
    /// The bytes of the read that showed a large message, until there is a permit.
    withheld: Vec<u8>,
}

impl MeteredSocket {
    pub(super) fn new(socket: Upgraded, budget: Arc<Semaphore>) -> Self {
        Self::over(Either::Left(TokioIo::new(socket)), budget)
    }

    fn over(socket: Either<TokioIo<Upgraded>, Empty>, budget: Arc<Semaphore>) -> Self {
        let budget = PollSemaphore::new(budget);
        Self { socket, meter: FrameMeter::default(), budget, permit: None, withheld: Vec::new() }
    }

    /// Whether a large message waits for a permit.
    pub(super) fn awaits_budget(&self) -> bool {
        self.meter.has_large && self.permit.is_none()
    }

    /// Whether a large message was read, and the bytes so far end with a complete message.
    pub(super) fn can_release(&self) -> bool {
        self.permit.is_some() && self.withheld.is_empty() && self.meter.is_between_messages()
    }

    /// Moves the socket out. The permit stays behind, and ends when this is dropped.
    pub(super) fn detach(&mut self) -> Self {
        let socket = std::mem::replace(&mut self.socket, Either::Right(tokio::io::empty()));
        Self::over(socket, self.budget.clone_inner())
    }

    pub(super) fn into_inner(self) -> impl AsyncRead + AsyncWrite + Unpin {
        self.socket
    }
}

impl AsyncRead for MeteredSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.withheld.is_empty() {
            let start = buffer.filled().len();
            ready!(Pin::new(&mut self.socket).poll_read(cx, buffer))?;
            let read = buffer.filled().get(start..).unwrap_or_default();
            self.meter.follow(read);
            if !self.awaits_budget() {
                return Poll::Ready(Ok(()));
            }
            self.withheld = read.to_vec();
            buffer.set_filled(start);
        }

        if self.permit.is_none() {
            // The budget is never closed.
            self.permit = ready!(self.budget.poll_acquire(cx));
        }
        let count = self.withheld.len().min(buffer.remaining());
        buffer.put_slice(self.withheld.drain(..count).as_slice());
        Poll::Ready(Ok(()))
    }
}

/// Writes to a client that has disconnected are discarded, so that the messages that it sent before are still handled.
/// Reading reports the end after them.
impl AsyncWrite for MeteredSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, bytes).map(|done| or_if_gone(done, bytes.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx).map(|done| or_if_gone(done, ()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

/// Replaces the error of a write to a client that has disconnected by `success`.
fn or_if_gone<T>(written: io::Result<T>, success: T) -> io::Result<T> {
    written.or_else(|error| match error.kind() {
        io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset => Ok(success),
        _ => Err(error),
    })
}

/// The position in a stream of frames.
#[derive(Default)]
struct FrameMeter {
    /// Whether a message has exceeded [`FREE_BYTES`].
    has_large: bool,
    /// The start of an incomplete header.
    header: Vec<u8>,
    payload_left: usize,
    /// The size of the fragments so far, while a message lacks its last one.
    fragments: Option<usize>,
}

impl FrameMeter {
    fn is_between_messages(&self) -> bool {
        self.header.is_empty() && self.payload_left == 0 && self.fragments.is_none()
    }

    fn follow(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let payload = self.payload_left.min(bytes.len());
            self.payload_left -= payload;
            let used = if payload > 0 { payload } else { self.follow_header(bytes) };
            bytes = bytes.get(used..).unwrap_or_default();
        }
    }

    /// Returns the number of `bytes` that belong to the header.
    fn follow_header(&mut self, bytes: &[u8]) -> usize {
        let known = self.header.len();
        self.header.extend(bytes.iter().take(MAX_HEADER_BYTES - known));
        let mut cursor = Cursor::new(&self.header);
        // Tungstenite reports an invalid header when it gets there, and reads no further.
        let Ok(Some((header, length))) = FrameHeader::parse(&mut cursor) else {
            return bytes.len();
        };
        let used = cursor.position() as usize - known;
        self.header.clear();
        self.payload_left = usize::try_from(length).unwrap_or(usize::MAX);
        let size = self.payload_left.saturating_add(self.fragments.unwrap_or(0));
        if matches!(header.opcode, OpCode::Data(_)) {
            self.fragments = (!header.is_final).then_some(size);
        }
        self.has_large |= size > FREE_BYTES;
        used
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use tokio_tungstenite::tungstenite::protocol::frame::Frame;
    use tokio_tungstenite::tungstenite::protocol::frame::coding::Data;

    use super::*;

    proptest! {
        #[test]
        fn a_large_message_is_noticed_however_it_is_split(
            messages in vec(vec(0..3000_usize, 1..4), 1..4),
            chunk in 1..40_usize,
            garbage in vec(any::<u8>(), 0..100),
        ) {
            let mut meter = FrameMeter::default();
            for sizes in &messages {
                let mut bytes = Vec::new();
                for (index, size) in sizes.iter().enumerate() {
                    if index > 0 {
                        Frame::ping(Vec::new()).format(&mut bytes).unwrap();
                    }
                    let kind = OpCode::Data(if index == 0 { Data::Binary } else { Data::Continue });
                    let mut frame = Frame::message(vec![0_u8; *size], kind, index + 1 == sizes.len());
                    frame.header_mut().mask = Some([1; 4]);
                    frame.format(&mut bytes).unwrap();
                }
                for (index, part) in bytes.chunks(chunk).enumerate() {
                    prop_assert_eq!(meter.is_between_messages(), index == 0);
                    meter.follow(part);
                }
            }
            let largest = messages.iter().map(|sizes| sizes.iter().sum::<usize>()).max();
            prop_assert_eq!(meter.has_large, largest.unwrap() > FREE_BYTES);
            garbage.chunks(chunk).for_each(|part| meter.follow(part));
        }
    }
}
