//! Splits bytes into pieces at places that depend on their content, so that an insertion changes only the pieces around it.
//!
//! A site and its office may run different releases, and must compute the same id: nothing here may change.

use anyhow::Result;
use wattle_contracts::id::Digest;

/// Minimum size of a piece, in bytes. The average is about 24 KiB.
const MIN_PIECE: usize = 8 << 10;
/// Maximum size of a piece, in bytes.
pub const MAX_PIECE: usize = 128 << 10;

/// A piece ends where this many leading bits of the rolling hash are zero.
const BOUNDARY_BITS: u32 = 14;

/// A random number for each byte (SplitMix64).
static GEAR: [u64; 256] = {
    let mut table = [0; 256];
    let (mut rest, mut state) = (table.as_mut_slice(), 0u64);
    while let [first, others @ ..] = rest {
        state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        *first = mixed ^ (mixed >> 31);
        rest = others;
    }
    table
};

/// Receives the digest and the bytes of each piece.
type Visit<'a> = dyn FnMut(&Digest, &[u8]) -> Result<()> + 'a;

/// Splits one sequence of bytes, and computes its id: a chain of the digests of its pieces.
pub struct Splitter {
    piece: Vec<u8>,
    hash: u64,
    id: Digest,
}

impl Default for Splitter {
    fn default() -> Self {
        Self::new()
    }
}

impl Splitter {
    /// A splitter at the start of a sequence.
    pub fn new() -> Self {
        Self { piece: Vec::with_capacity(MAX_PIECE), hash: 0, id: Digest::of(&[]) }
    }

    /// Adds `bytes`, and visits the pieces that they complete.
    pub fn push(&mut self, mut bytes: &[u8], visit: &mut Visit<'_>) -> Result<()> {
        while !bytes.is_empty() {
            let (filled, mut hash) = (self.piece.len(), self.hash);
            let (room, skipped) =
                (bytes.len().min(MAX_PIECE - filled), MIN_PIECE.saturating_sub(filled));
            let boundary = bytes.get(skipped..room).unwrap_or_default().iter().position(|byte| {
                hash = (hash << 1).wrapping_add(GEAR.get(usize::from(*byte)).copied().unwrap_or(0));
                hash >> (u64::BITS - BOUNDARY_BITS) == 0
            });
            let (taken, rest) = bytes.split_at(boundary.map_or(room, |at| skipped + at + 1));
            self.piece.extend_from_slice(taken);
            (self.hash, bytes) = (hash, rest);
            if boundary.is_some() || self.piece.len() == MAX_PIECE {
                self.end_piece(visit)?;
            }
        }
        Ok(())
    }

    /// Visits the last piece, and returns the id.
    pub fn finish(mut self, visit: &mut Visit<'_>) -> Result<Digest> {
        if !self.piece.is_empty() {
            self.end_piece(visit)?;
        }
        Ok(self.id)
    }

    fn end_piece(&mut self, visit: &mut Visit<'_>) -> Result<()> {
        let digest = Digest::of(&self.piece);
        visit(&digest, &self.piece)?;
        self.id = Digest::of([*self.id.as_bytes(), *digest.as_bytes()].as_flattened());
        self.piece.clear();
        self.hash = 0;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(bytes: &[u8], step: usize) -> (Vec<Digest>, Digest) {
        let (mut splitter, mut pieces) = (Splitter::new(), Vec::new());
        let mut visit = |digest: &Digest, _: &[u8]| {
            pieces.push(*digest);
            Ok(())
        };
        bytes.chunks(step).for_each(|part| splitter.push(part, &mut visit).unwrap());
        let id = splitter.finish(&mut visit).unwrap();
        (pieces, id)
    }

    #[test]
    fn pieces_depend_only_on_the_content_around_them() {
        let noise = (0..20_000u32).flat_map(|at| *Digest::of(&at.to_le_bytes()).as_bytes());
        let mut bytes: Vec<u8> = noise.chain(vec![0; 300_000]).collect();
        let (before, id) = split(&bytes, 1 << 20);
        assert_eq!(split(&bytes, 1_001), (before.clone(), id));
        assert_eq!(id.hex(), "acdd301fa3d9152337c49dd5989cc958919ed3dcb5c66f9fa66f91c002e7520d");
        bytes.insert(100_000, 7);
        let (after, other) = split(&bytes, 1 << 20);
        assert_eq!(after.iter().filter(|piece| !before.contains(piece)).count(), 1);
        assert!(before.len() > 20 && other != id);
    }
}
