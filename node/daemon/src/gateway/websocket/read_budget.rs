//! Charges the read buffers of large messages to their app.
//!
//! Tungstenite grows its buffer for each frame header, never shrinks it, and does not show what it holds. So the headers
//! are also followed here, on their way to it.

use std::io::{self, Cursor};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, Empty, ReadBuf};
use tokio::sync::Semaphore;
use tokio_tungstenite::tungstenite::protocol::frame::FrameHeader;
use tokio_tungstenite::tungstenite::protocol::frame::coding::OpCode;
use tokio_util::either::Either;
use wattle_contracts::websocket::MAX_MESSAGE_BYTES;

/// Size up to which a message needs no budget, in bytes.
const FREE_BYTES: usize = 4 << 10;

/// Maximum size of a frame header, in bytes.
const MAX_HEADER_BYTES: usize = 14;

/// A client's socket, whose reads fail with [`io::ErrorKind::OutOfMemory`] if a message exceeds the budget.
pub(super) struct MeteredSocket {
    socket: Either<TokioIo<Upgraded>, Empty>,
    meter: FrameMeter,
}

impl MeteredSocket {
    /// `budget` has one permit for each byte.
    pub(super) fn new(socket: Upgraded, budget: Arc<Semaphore>) -> Self {
        Self { socket: Either::Left(TokioIo::new(socket)), meter: FrameMeter::new(budget) }
    }

    /// Whether a large message was read, and the bytes so far end with a complete message.
    pub(super) fn can_release(&self) -> bool {
        self.meter.charged > 0 && self.meter.is_between_messages()
    }

    /// Moves the socket out. The charge stays behind, and ends when this is dropped.
    pub(super) fn detach(&mut self) -> Self {
        let socket = std::mem::replace(&mut self.socket, Either::Right(tokio::io::empty()));
        Self { socket, meter: FrameMeter::new(Arc::clone(&self.meter.budget)) }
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
        let start = buffer.filled().len();
        ready!(Pin::new(&mut self.socket).poll_read(cx, buffer))?;
        Poll::Ready(self.meter.follow(buffer.filled().get(start..).unwrap_or_default()))
    }
}

impl AsyncWrite for MeteredSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

/// The position in a stream of frames, and the charge for its largest message.
struct FrameMeter {
    budget: Arc<Semaphore>,
    charged: usize,
    /// The start of an incomplete header.
    header: Vec<u8>,
    payload_left: usize,
    /// The size of the fragments so far, while a message lacks its last one.
    fragments: Option<usize>,
}

impl FrameMeter {
    fn new(budget: Arc<Semaphore>) -> Self {
        Self { budget, charged: 0, header: Vec::new(), payload_left: 0, fragments: None }
    }

    fn is_between_messages(&self) -> bool {
        self.header.is_empty() && self.payload_left == 0 && self.fragments.is_none()
    }

    fn follow(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let payload = self.payload_left.min(bytes.len());
            self.payload_left -= payload;
            let used = if payload > 0 { payload } else { self.follow_header(bytes)? };
            bytes = bytes.get(used..).unwrap_or_default();
        }
        Ok(())
    }

    /// Returns the number of `bytes` that belong to the header.
    fn follow_header(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let known = self.header.len();
        self.header.extend(bytes.iter().take(MAX_HEADER_BYTES - known));
        let mut cursor = Cursor::new(&self.header);
        // Tungstenite reports an invalid header when it gets there, and reads no further.
        let Ok(Some((header, length))) = FrameHeader::parse(&mut cursor) else {
            return Ok(bytes.len());
        };
        let used = cursor.position() as usize - known;
        self.header.clear();
        self.payload_left = usize::try_from(length).unwrap_or(usize::MAX);
        let size = self.payload_left.saturating_add(self.fragments.unwrap_or(0));
        if matches!(header.opcode, OpCode::Data(_)) {
            self.fragments = (!header.is_final).then_some(size);
        }
        let more = size.min(MAX_MESSAGE_BYTES).saturating_sub(self.charged);
        if size > FREE_BYTES && more > 0 {
            self.budget
                .try_acquire_many(more as u32)
                .map_err(|_| io::ErrorKind::OutOfMemory)?
                .forget();
            self.charged += more;
        }
        Ok(used)
    }
}

impl Drop for FrameMeter {
    fn drop(&mut self) {
        self.budget.add_permits(self.charged);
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
        fn the_largest_message_is_charged_however_it_is_split(
            messages in vec(vec(0..3000_usize, 1..4), 1..4),
            chunk in 1..40_usize,
            garbage in vec(any::<u8>(), 0..100),
        ) {
            let budget = Arc::new(Semaphore::new(MAX_MESSAGE_BYTES));
            let mut meter = FrameMeter::new(Arc::clone(&budget));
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
                    meter.follow(part).unwrap();
                }
            }
            let largest = messages.iter().map(|sizes| sizes.iter().sum::<usize>()).max();
            prop_assert_eq!(meter.charged, largest.filter(|size| *size > FREE_BYTES).unwrap_or(0));
            garbage.chunks(chunk).try_for_each(|part| meter.follow(part)).unwrap();
            drop(meter);
            prop_assert_eq!(budget.available_permits(), MAX_MESSAGE_BYTES);
        }
    }
}
