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
