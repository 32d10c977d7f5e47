//! Splits a stream of bytes into messages that each follow their length.

use bytes::{Buf as _, Bytes, BytesMut};

/// A message whose length exceeds the limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a frame claims {0} bytes, which exceeds the limit")]
pub struct TooLong(pub usize);

/// The bytes that precede a message of `length` bytes.
pub fn length_prefix(length: usize) -> [u8; 4] {
    u32::try_from(length).unwrap_or(u32::MAX).to_le_bytes()
}

/// Collects the messages in bytes that may be split anywhere.
#[derive(Debug)]
pub struct Deframer {
    buffer: BytesMut,
    limit: usize,
}

impl Deframer {
    /// Accepts messages of at most `limit` bytes.
    pub fn new(limit: usize) -> Self {
        Self { buffer: BytesMut::new(), limit }
    }

    /// Appends the next bytes of the stream.
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// The next message, once all of it was pushed.
    pub fn pop(&mut self) -> Result<Option<BytesMut>, TooLong> {
        let Some((prefix, rest)) = self.buffer.split_first_chunk() else { return Ok(None) };
        let length = u32::from_le_bytes(*prefix) as usize;
        if length > self.limit {
            return Err(TooLong(length));
        }
        if rest.len() < length {
            return Ok(None);
        }
        self.buffer.advance(prefix.len());
        Ok(Some(self.buffer.split_to(length)))
    }

    /// Like [`Deframer::pop`], for a message that is not changed.
    pub fn pop_frozen(&mut self) -> Result<Option<Bytes>, TooLong> {
        Ok(self.pop()?.map(BytesMut::freeze))
    }

    /// Whether the stream may end here.
    pub fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }
}
