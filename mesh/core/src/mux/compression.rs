//! Compresses frames of one stream against the frames before them.
//!
//! A store's entries and a publisher's messages are small, and resemble their predecessors far more than themselves. So each
//! is a [patch](crate::patch) against the last compressed frames of its direction. The stream is ordered and reliable, which
//! gives both ends the same history without any negotiation, and a new stream begins with none.
//!
//! The size of a patch tells an observer of the line how much a frame resembles that history. So the driver compresses only
//! messages and the data of stores. In an HTTP request, a stranger's text travels beside a credential again and again.

use std::ops::RangeInclusive;

use bytes::Bytes;
use wattle_contracts::wire::WireError;

use crate::patch::{self, Effort};

/// Size of the history, in bytes. It is part of the protocol.
const HISTORY_BYTES: usize = 128 << 10;

/// A frame is compared with this many times its size of the history's end, and at least with so many bytes. Indexing all of it
/// would take most of a small frame's time.
const BASE_FACTOR: usize = 32;
const MIN_BASE_BYTES: usize = 8 << 10;

/// The sizes of the frames that are compressed, in bytes. A smaller one gains nothing, and a larger one would hold up other calls.
const FRAME_BYTES: RangeInclusive<usize> = 64..=512 << 10;

/// The end of the compressed frames of one direction, in their plain form.
#[derive(Debug, Default)]
pub struct FrameHistory(Vec<u8>);

impl FrameHistory {
    /// The compressed form of `frame`, unless its size rules that out. It must be sent even if it is a few bytes longer: the
    /// frames after it gain from it.
    pub fn compress(&mut self, frame: &[u8]) -> Option<Vec<u8>> {
        if !FRAME_BYTES.contains(&frame.len()) {
            return None;
        }
        // A patch counts back from the end of its base, so the other end can apply it to the whole history.
        let base = last(&self.0, MIN_BASE_BYTES.max(BASE_FACTOR * frame.len()));
        let compressed = patch::make(base, frame, Effort::Fast).ok()?;
        self.push(frame);
        Some(compressed)
    }

    /// Reverses [`Self::compress`] at the other end. After an error, the rest of the stream is unreadable.
    pub fn expand(&mut self, compressed: &[u8]) -> Result<Bytes, WireError> {
        let frame = patch::apply(&self.0, compressed, *FRAME_BYTES.end())
            .map_err(|error| WireError::Malformed(format!("a compressed frame: {error}")))?;
        self.push(&frame);
        Ok(frame.into())
    }

    fn push(&mut self, frame: &[u8]) {
        let new = last(frame, HISTORY_BYTES);
        self.0.drain(..(self.0.len() + new.len()).saturating_sub(HISTORY_BYTES));
        // A hub has thousands of these, so none may have spare capacity.
        self.0.reserve_exact(new.len());
        self.0.extend_from_slice(new);
    }
}

/// The last `count` of `bytes`, or all of them.
fn last(bytes: &[u8], count: usize) -> &[u8] {
    bytes.get(bytes.len().saturating_sub(count)..).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rand::SeedableRng as _;
    use rand::rngs::SmallRng;

    use super::*;

    fn noise(seed: u64, size: usize) -> Vec<u8> {
        let mut random = SmallRng::seed_from_u64(seed);
        (0..size).map(|_| random.random()).collect()
    }

    #[test]
    fn a_frame_that_repeats_an_earlier_one_costs_a_few_bytes() {
        let frame = noise(1, 1000);
        let mut history = FrameHistory::default();
        assert!(history.compress(&frame).unwrap().len() > 1000);
        assert!(history.compress(&frame).unwrap().len() < 30);
    }

    #[test]
    fn a_frame_that_expands_beyond_the_limit_or_has_another_history_is_refused() {
        let bomb = patch::make(&[], &vec![0; FRAME_BYTES.end() + 1], Effort::Fast).unwrap();
        FrameHistory::default().expand(&bomb).unwrap_err();

        let frame = noise(1, 1000);
        let foreign = patch::make(&frame, &frame, Effort::Fast).unwrap();
        FrameHistory(noise(2, 1000)).expand(&foreign).unwrap_err();
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn both_ends_keep_the_same_bounded_history(
            frames in prop::collection::vec((0..4_u64, 0..3000_usize, 0..60_usize), 1..30),
        ) {
            let mut sender = FrameHistory::default();
            let mut receiver = FrameHistory::default();
            for (seed, size, repeats) in frames {
                let frame = noise(seed, size).repeat(repeats);
                if let Some(compressed) = sender.compress(&frame) {
                    prop_assert!(compressed.len() < frame.len() + 32 + frame.len() / 100);
                    prop_assert_eq!(receiver.expand(&compressed).unwrap(), frame);
                }
                prop_assert_eq!(&sender.0, &receiver.0);
                prop_assert!(sender.0.capacity() <= HISTORY_BYTES);
            }
        }
    }
}
