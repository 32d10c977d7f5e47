//! The format of the database's tail. The fuzz target includes this file, which therefore needs only `xxhash_rust`.
//!
//! ```text
//! file   = id:u64 padding record*
//! record = checksum:u64 generation:u64 length:u32 payload padding
//! ```
//!
//! Numbers are big-endian. The padding fills a block, so that no write touches a block that an earlier sync has made
//! durable. The checksum covers the rest of its record, and its seed is the random id, so no payload can pass for a record.
//!
//! Each generation overwrites the previous one from the start. A record is synced before the next is written, so a crash
//! tears only the last, and a gap before another record of the same generation is damage. The file grows before a record
//! would reach its end, which shows most truncations.

use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(super) const BLOCK_BYTES: usize = 4096;
const HEAD_BYTES: usize = 20;

/// The file grows by zeros in steps of this many bytes, so that most syncs need not record a new size.
pub(super) const GROWTH_BYTES: usize = 64 << 10;

/// The bytes of a file that was found.
pub(super) struct Found(pub(super) Vec<u8>);

/// The record for the file `id`, with its padding; `None` if the payload is too long for one.
pub(super) fn record(id: u64, generation: u64, payload: &[u8]) -> Option<Vec<u8>> {
    let length = u32::try_from(payload.len()).ok()?;
    let covered = [&generation.to_be_bytes(), &length.to_be_bytes()[..], payload].concat();
    let checksum = xxh3_64_with_seed(&covered, id);

    let mut record = [&checksum.to_be_bytes()[..], &covered].concat();
    record.resize(record_bytes(payload), 0);
    Some(record)
}

/// The size of the record with `payload`.
pub(super) fn record_bytes(payload: &[u8]) -> usize {
    (HEAD_BYTES + payload.len()).next_multiple_of(BLOCK_BYTES)
}

impl Found {
    pub(super) fn id(&self) -> Option<u64> {
        self.0.first_chunk().copied().map(u64::from_be_bytes)
    }

    /// The generation of the first record.
    pub(super) fn generation(&self) -> Option<u64> {
        let (generation, _) = self.record_at(BLOCK_BYTES, |_| true)?;
        Some(generation)
    }

    /// The payloads of `generation`; `None` if one that is not the last is damaged, or the file is truncated.
    pub(super) fn payloads(&self, generation: u64) -> Option<Vec<&[u8]>> {
        let record_at = |at| self.record_at(at, |own| own == generation);
        let mut payloads = Vec::new();
        let mut at = BLOCK_BYTES;
        while let Some((_, payload)) = record_at(at) {
            payloads.push(payload);
            at += record_bytes(payload);
        }

        let has_gap = (at..self.0.len()).step_by(BLOCK_BYTES).any(|at| record_at(at).is_some());
        let is_whole = at < self.0.len() && self.0.len().is_multiple_of(GROWTH_BYTES);
        (is_whole && !has_gap).then_some(payloads)
    }

    /// The generation and the payload of a sound record at the offset `at`, if that generation `is_wanted`.
    fn record_at(&self, at: usize, is_wanted: impl Fn(u64) -> bool) -> Option<(u64, &[u8])> {
        let (checksum, covered) = self.0.get(at..)?.split_first_chunk()?;
        let (generation, rest) = covered.split_first_chunk()?;
        let generation = Some(u64::from_be_bytes(*generation)).filter(|own| is_wanted(*own))?;
        let (length, rest) = rest.split_first_chunk()?;
        let payload = rest.get(..u32::from_be_bytes(*length) as usize)?;

        let covered = covered.get(..covered.len() - rest.len() + payload.len())?;
        let is_sound = xxh3_64_with_seed(covered, self.id()?) == u64::from_be_bytes(*checksum);
        is_sound.then_some((generation, payload))
    }
}
