//! A file is transferred as a series of patches, so that memory is bounded and any holder can continue at any byte.

use std::ops::Range;

use serde::{Deserialize, Serialize};

/// Size of the first segment of a transfer, in bytes. Only the last one of a file may be smaller.
const MIN_BYTES: u64 = 128 * 1024;

/// Size of the largest segment, in bytes.
const MAX_BYTES: u64 = 2 * 1024 * 1024;

/// Maximum number of the file's preceding bytes that a segment refers to.
const MAX_HISTORY_BYTES: u64 = 1024 * 1024;

/// Maximum distance by which content may have moved since the base and still be found, in bytes.
const MARGIN_BYTES: u64 = 2 * 1024 * 1024;

/// The header of a part of a file. It is compressed against a range of the base, followed by the file's preceding bytes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Segment {
    /// Its range in the file.
    pub range: Range<u64>,
    /// The range of the base.
    pub base: Range<u64>,
    /// The number of preceding bytes.
    pub history: u64,
    /// Its compressed size, in bytes.
    pub packed: u64,
}

impl Segment {
    /// The segment at `offset` of a file of `size` bytes, after `sent` bytes of this transfer, with a base of
    /// `base_size` bytes. Segments grow, so that the first bytes leave early.
    pub fn plan(offset: u64, sent: u64, size: u64, base_size: u64) -> Self {
        let end = size.min(offset + (4 * sent).clamp(MIN_BYTES, MAX_BYTES));
        let scaled = u128::from(offset) * u128::from(base_size) / u128::from(size.max(1));
        let start = u64::try_from(scaled).unwrap_or(base_size);
        let base_end = base_size.min(start + (end - offset) + MARGIN_BYTES);
        Self {
            range: offset..end,
            base: start.saturating_sub(MARGIN_BYTES)..base_end,
            history: offset.min(MAX_HISTORY_BYTES),
            packed: 0,
        }
    }

    /// Whether it continues such a file at `offset`, within the limits.
    pub fn is_valid(&self, offset: u64, size: u64, base_size: u64) -> bool {
        let Self { range, base, history, packed } = self;
        let length = range.end.saturating_sub(range.start);
        range.start == offset
            && (1..=MAX_BYTES).contains(&length)
            && (range.end == size || (range.end < size && length >= MIN_BYTES))
            && base.start <= base.end
            && base.end <= base_size
            && base.end - base.start <= MAX_BYTES + 2 * MARGIN_BYTES
            && *history <= offset.min(MAX_HISTORY_BYTES)
            && *packed <= length + length / 16 + 1024
    }

    /// The range of the preceding bytes in the file.
    pub fn preceding(&self) -> Range<u64> {
        self.range.start.saturating_sub(self.history)..self.range.start
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn planned_segments_are_valid_and_cover_the_rest_of_the_file(
            (size, start) in (1..20_000_000_u64).prop_flat_map(|size| (Just(size), 0..size)),
            base_size in 0..20_000_000_u64,
        ) {
            let mut offset = start;
            while offset < size {
                let segment = Segment::plan(offset, offset - start, size, base_size);
                prop_assert!(segment.is_valid(offset, size, base_size), "{segment:?}");
                offset = segment.range.end;
            }
            prop_assert_eq!(offset, size);
        }
    }
}
