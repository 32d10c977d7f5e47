//! Turns the frames of a link into bytes and back. Calls with messages or the data of stores are compressed for another cell.

use std::sync::Arc;

use bytes::BytesMut;
use wattle_contracts::wire::{self, Frame, FrameDecoder, FrameEncoder, FrameHead, WireError};
use wattle_mesh_core::mux::FrameHistory;

use super::meter::{Direction, Meter};
use crate::line::Line;

/// Encodes the frames that a link sends.
#[derive(Debug)]
pub(super) struct Encoder {
    frames: FrameEncoder,
    /// `None` if the peer reads no compressed frames.
    history: Option<FrameHistory>,
    line: Arc<Line>,
}

/// Decodes the frames that a link receives.
pub(super) struct Decoder {
    frames: FrameDecoder,
    history: FrameHistory,
    line: Arc<Line>,
}

impl Encoder {
    /// The encoder of a stream with this protocol `version`.
    pub(super) fn new(line: Arc<Line>, version: u16) -> Self {
        let history = (version >= wire::RELEASE_0_4).then(FrameHistory::default);
        Self { frames: FrameEncoder::default(), history, line }
    }

    /// Appends `frame` to `out`.
    pub(super) fn encode(&mut self, frame: Frame, out: &mut Vec<u8>) -> Result<(), WireError> {
        let FrameHead::Call { header, .. } = &frame.head else {
            return self.frames.encode(frame, out);
        };
        let meter = Meter::new(&self.line, &header.route);
        let history = self.history.as_mut().filter(|_| meter.is_far_data());
        let start = out.len();
        let payload = frame.payload.len();

        self.frames.encode_with(frame, out, |plain| history?.compress(plain))?;
        meter.count(Direction::Sent, payload.min(out.len() - start));
        Ok(())
    }
}

impl Decoder {
    pub(super) fn new(line: Arc<Line>) -> Self {
        Self { frames: FrameDecoder::default(), history: FrameHistory::default(), line }
    }

    /// The buffer to append the stream's next bytes to.
    pub(super) fn buffer(&mut self) -> &mut BytesMut {
        self.frames.buffer()
    }

    /// Whether the stream may end here.
    pub(super) fn is_between_frames(&self) -> bool {
        self.frames.is_between_frames()
    }

    /// Returns the next complete frame, if any. After an error, the rest of the stream is unreadable.
    pub(super) fn next_frame(&mut self) -> Result<Option<Frame>, WireError> {
        let before = self.frames.buffer().len();
        let frame = self.frames.next_frame_with(|compressed| self.history.expand(compressed))?;
        if let Some(Frame { head: FrameHead::Call { header, .. }, payload }) = &frame {
            let bytes = payload.len().min(before - self.frames.buffer().len());
            Meter::new(&self.line, &header.route).count(Direction::Received, bytes);
        }
        Ok(frame)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use wattle_contracts::call::{CallHeader, CallRoute, Encoding, Source, TraceContext};

    use super::*;
    use crate::line::TrafficKind;

    const PAYLOAD_BYTES: usize = 4000;

    fn call(source: Source) -> Frame {
        let route = CallRoute {
            source,
            target: "chain/office".parse().unwrap(),
            contract: "example:chain/books".parse().unwrap(),
            function: "book".into(),
            encoding: Encoding::Message,
        };
        let header = Box::new(CallHeader {
            time_left: Duration::from_secs(1),
            trace: TraceContext::default(),
            route: Arc::new(route),
            hops: 1,
            relay: None,
        });
        let head = FrameHead::Call { call: 1, header, streams: false };
        Frame { head, payload: vec![7; PAYLOAD_BYTES].into() }
    }

    #[test]
    fn only_data_for_another_cell_of_0_4_is_compressed_and_both_ends_count_what_has_travelled() {
        for (source, is_near, version, is_compressed) in [
            (Source::Messages, false, wire::RELEASE_0_4, true),
            (Source::Messages, false, wire::VERSION, false),
            (Source::Messages, true, wire::RELEASE_0_4, false),
            (Source::Gateway, false, wire::RELEASE_0_4, false),
        ] {
            let frame = call(source.clone());
            let line = Line::unconnected(is_near);
            let mut bytes = Vec::new();
            Encoder::new(Arc::clone(&line), version).encode(frame.clone(), &mut bytes).unwrap();
            assert_eq!(bytes.len() < PAYLOAD_BYTES, is_compressed, "{source:?} {version}");

            let mut decoder = Decoder::new(Arc::clone(&line));
            decoder.buffer().extend_from_slice(&bytes);
            assert_eq!(decoder.next_frame().unwrap(), Some(frame));

            let counted = line.traffic().of(TrafficKind::Messages);
            let size = if source == Source::Messages { bytes.len().min(PAYLOAD_BYTES) } else { 0 };
            assert_eq!([counted.sent, counted.received], [size as u64; 2]);
        }
    }
}
