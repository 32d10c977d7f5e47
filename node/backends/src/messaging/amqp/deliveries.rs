//! Rewrites the broker's deliveries on their way to the library.
//!
//! A broker passes on what a publisher has sent: a routing key, a correlation id or a header's name may be any bytes.
//! The library closes the connection if it can't parse one of them, and the broker would then repeat the message without
//! end. So the library gets only what the node reads: the delivery mode, the mark, and the routing key as a header,
//! whose value may be binary.

use std::collections::HashMap;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BufMut as _, BytesMut};
use lapin::protocol::constants::{
    FRAME_BODY, FRAME_END, FRAME_HEADER, FRAME_HEARTBEAT, FRAME_METHOD,
};
use lapin::types::AMQPValue;
use lapin::types::parsing::parse_field_table;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::publisher::{PERSISTENT, TRANSIENT};
use crate::messaging::MARK;

/// The header in which the library gets a delivery's routing key.
pub(super) const ROUTING_KEY: &str = "routing-key";

/// The bytes of a frame before its payload: its type, its channel and the payload's size.
const FRAME_START_BYTES: usize = 7;
/// Maximum size of a frame's payload, in bytes. A broker does not split properties, and may exceed the agreed size.
const MAX_PAYLOAD_BYTES: usize = 64 << 20;
/// Maximum size of one read, in bytes.
const READ_BYTES: usize = 16 << 10;
/// Maximum size of a mark, in bytes. A longer one is no mesh's id.
const MAX_MARK_BYTES: usize = 255;

/// The class and method of `basic.deliver`.
const DELIVER: [u8; 4] = [0, 60, 0, 60];
/// The delivery tag and the flag `redelivered`, which follow the consumer tag.
const DELIVERY_TAG_BYTES: usize = 9;
/// The bytes of a content header before its properties: its class, its weight and the body's size.
const CONTENT_START_BYTES: usize = 12;

/// The flags of the first four properties, in their order.
const CONTENT_TYPE: u16 = 1 << 15;
const CONTENT_ENCODING: u16 = 1 << 14;
const HEADERS: u16 = 1 << 13;
const DELIVERY_MODE: u16 = 1 << 12;

/// A stream to a broker, whose deliveries are rewritten as they are read.
pub(super) struct Rewritten<S> {
    stream: S,
    rewriter: Rewriter,
}

impl<S> Rewritten<S> {
    pub(super) fn new(stream: S) -> Self {
        Self { stream, rewriter: Rewriter::default() }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Rewritten<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.rewriter.output.is_empty() {
            let mut bytes = [0; READ_BYTES];
            let mut read = ReadBuf::new(&mut bytes);
            ready!(Pin::new(&mut self.stream).poll_read(cx, &mut read))?;
            if read.filled().is_empty() {
                break;
            }
            self.rewriter.push(read.filled())?;
        }

        let count = self.rewriter.output.len().min(buffer.remaining());
        buffer.put_slice(&self.rewriter.output.split_to(count));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Rewritten<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[derive(Default)]
pub(super) struct Rewriter {
    /// The start of an incomplete frame.
    input: BytesMut,
    pub(super) output: BytesMut,
    /// The routing key of each channel's delivery whose content header comes next.
    keys: HashMap<u16, Vec<u8>>,
}

impl Rewriter {
    pub(super) fn push(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.input.extend_from_slice(bytes);
        while let Some(start) = self.input.first_chunk::<FRAME_START_BYTES>() {
            let mut start = start.as_slice();
            let kind = start.get_u8();
            let channel = start.get_u16();
            let size = start.get_u32() as usize;
            let is_known =
                [FRAME_METHOD, FRAME_HEADER, FRAME_BODY, FRAME_HEARTBEAT].contains(&kind);
            if !is_known || size > MAX_PAYLOAD_BYTES {
                let why = "its response is not AMQP 0.9.1: check the URL's port and scheme";
                return Err(io::Error::new(io::ErrorKind::InvalidData, why));
            }
            if self.input.len() <= FRAME_START_BYTES + size {
                break;
            }

            let frame = self.input.split_to(FRAME_START_BYTES + size + 1);
            let payload = frame.get(FRAME_START_BYTES..FRAME_START_BYTES + size);
            match payload.and_then(|payload| self.rewrite(kind, channel, payload)) {
                Some(payload) => put_frame(&mut self.output, kind, channel, &payload),
                None => self.output.extend_from_slice(&frame),
            }
        }
        Ok(())
    }

    /// The new payload of a frame, if it belongs to a delivery.
    fn rewrite(&mut self, kind: u8, channel: u16, payload: &[u8]) -> Option<Vec<u8>> {
        match kind {
            FRAME_METHOD => {
                let (_consumer, rest) = short_string(payload.strip_prefix(&DELIVER)?)?;
                let names = rest.get(DELIVERY_TAG_BYTES..)?;
                let (_exchange, rest) = short_string(names)?;
                self.keys.insert(channel, short_string(rest)?.0.to_vec());
                // Both names become empty.
                Some([payload.get(..payload.len() - names.len())?, &[0, 0]].concat())
            }
            FRAME_HEADER => {
                let key = self.keys.remove(&channel)?;
                let (start, properties) = payload.split_at_checked(CONTENT_START_BYTES)?;
                // In doubt, a message is durable.
                let (mode, mark) = mode_and_mark(properties).unwrap_or((PERSISTENT, None));
                Some(content_header(start, &key, mode, mark.as_deref()))
            }
            _ => None,
        }
    }
}

/// Splits a string of up to 255 bytes from the bytes that follow it.
fn short_string(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first()?;
    rest.split_at_checked(usize::from(*length))
}

fn mode_and_mark(properties: &[u8]) -> Option<(u8, Option<Vec<u8>>)> {
    let (flags, mut rest) = properties.split_first_chunk()?;
    let has = |property: u16| u16::from_be_bytes(*flags) & property != 0;
    for property in [CONTENT_TYPE, CONTENT_ENCODING] {
        if has(property) {
            rest = short_string(rest)?.1;
        }
    }

    let mut mark = None;
    if has(HEADERS) {
        let length = rest.first_chunk::<4>()?;
        let size = (u32::from_be_bytes(*length) as usize).checked_add(length.len())?;
        let (table, after) = rest.split_at_checked(size)?;
        mark = mark_in(table);
        rest = after;
    }

    Some((if has(DELIVERY_MODE) { *rest.first()? } else { TRANSIENT }, mark))
}

/// Finds the mark among the headers. Those of a bridge's message can always be parsed.
fn mark_in(table: &[u8]) -> Option<Vec<u8>> {
    let (_, headers) = parse_field_table(table).ok()?;
    let AMQPValue::LongString(mark) = headers.inner().get(MARK)? else { return None };
    Some(mark.as_bytes().to_vec()).filter(|mark| mark.len() <= MAX_MARK_BYTES)
}

fn content_header(start: &[u8], key: &[u8], mode: u8, mark: Option<&[u8]>) -> Vec<u8> {
    const LONG_STRING: u8 = b'S';
    let mut table = Vec::new();
    for (name, value) in [(ROUTING_KEY, key)].into_iter().chain(mark.map(|mark| (MARK, mark))) {
        table.put_u8(name.len() as u8);
        table.put_slice(name.as_bytes());
        table.put_u8(LONG_STRING);
        table.put_u32(value.len() as u32);
        table.put_slice(value);
    }

    let mut header = start.to_vec();
    header.put_u16(HEADERS | DELIVERY_MODE);
    header.put_u32(table.len() as u32);
    header.put_slice(&table);
    header.put_u8(mode);
    header
}

fn put_frame(output: &mut BytesMut, kind: u8, channel: u16, payload: &[u8]) {
    output.put_u8(kind);
    output.put_u16(channel);
    output.put_u32(payload.len() as u32);
    output.put_slice(payload);
    output.put_u8(FRAME_END);
}

#[cfg(test)]
mod tests {
    use lapin::protocol::basic::parse_properties;
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_library_can_parse_any_delivery_however_it_is_split(
            key in vec(any::<u8>(), 0..=255),
            properties in vec(prop_oneof![0..4_u8, any::<u8>()], 0..40),
            chunk in 1..50_usize,
        ) {
            let method = [&DELIVER[..], b"\x01c", &[7; DELIVERY_TAG_BYTES]].concat();
            let names = [&[1, 0xFF, key.len() as u8][..], &key].concat();
            let mut sent = BytesMut::new();
            put_frame(&mut sent, FRAME_METHOD, 1, &[&method[..], &names].concat());
            put_frame(&mut sent, FRAME_HEARTBEAT, 0, &[]);
            put_frame(&mut sent, FRAME_HEADER, 1, &[&[0; CONTENT_START_BYTES][..], &properties].concat());
            let mut rewriter = Rewriter::default();
            sent.chunks(chunk).try_for_each(|part| rewriter.push(part)).unwrap();

            let mut expected = BytesMut::new();
            put_frame(&mut expected, FRAME_METHOD, 1, &[&method[..], &[0, 0]].concat());
            put_frame(&mut expected, FRAME_HEARTBEAT, 0, &[]);
            let header = rewriter.output.strip_prefix(&expected[..]).unwrap();
            let (rest, parsed) = parse_properties(&header[FRAME_START_BYTES + CONTENT_START_BYTES..]).unwrap();
            prop_assert_eq!(rest, [FRAME_END]);
            let headers = parsed.headers().as_ref().unwrap().inner();
            prop_assert_eq!(headers.get(ROUTING_KEY), Some(&AMQPValue::LongString(key.into())));
        }
    }
}
