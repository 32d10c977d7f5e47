//! Compresses a file with zstd, as a patch against a file that the receiver has. Transfers, bundles and
//! records share this.

mod segment;

use std::io::{self, Write as _};

use zstd::stream::raw::{self, CParameter, DParameter, Operation as _};

pub use segment::Segment;

/// Maximum number of bases that are tried for one file.
pub const MAX_BASES: usize = 4;

/// The logarithm of the largest window: two files of the maximum size.
const MAX_WINDOW_LOG: u32 = 29;

/// Target size of a compressed block, in bytes. An interrupted transfer loses only its last block.
const BLOCK_BYTES: u32 = 8 * 1024;

/// Size of the decoder's buffer, in bytes.
const BUFFER_BYTES: usize = 128 * 1024;

/// The time that compression may take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effort {
    /// Very little: for fast lines, and for choosing among bases.
    Fast,
    /// A few seconds.
    Thorough,
}

/// Compresses `file` against `base`, which may be empty.
pub fn make(base: &[u8], file: &[u8], effort: Effort) -> io::Result<Vec<u8>> {
    let size = base.len() + file.len();
    let level = match (effort, size >> 20) {
        (Effort::Thorough, ..4) => 19,
        (Effort::Thorough, 4..64) => 9,
        _ => 3,
    };
    let mut encoder = zstd::Encoder::with_ref_prefix(Vec::new(), level, base)?;
    encoder.window_log(window_log(size))?;
    encoder.long_distance_matching(!base.is_empty())?;
    encoder.set_parameter(CParameter::TargetCBlockSize(BLOCK_BYTES))?;
    encoder.include_checksum(true)?;
    encoder.set_pledged_src_size(Some(file.len() as u64))?;
    encoder.write_all(file)?;
    encoder.finish()
}

/// The one of `bases` that gives the smallest patch for `file`, if any helps.
pub fn best_base<K>(
    file: &[u8],
    bases: impl IntoIterator<Item = (K, Vec<u8>)>,
) -> io::Result<Option<(K, Vec<u8>)>> {
    let estimate = |base: &[u8]| make(base, file, Effort::Fast).map(|made| made.len());
    let mut bases = bases.into_iter().take(MAX_BASES).peekable();
    let (mut best, mut smallest) = (None, if bases.peek().is_some() { estimate(&[])? } else { 0 });
    for (name, base) in bases {
        let size = estimate(&base)?;
        if size < smallest {
            (best, smallest) = (Some((name, base)), size);
        }
    }
    Ok(best)
}

/// The file that `patch` makes of `base`. Fails if it exceeds `limit` bytes. The caller checks its digest.
pub fn apply(base: &[u8], patch: &[u8], limit: usize) -> io::Result<Vec<u8>> {
    let mut decoder = Decoder::new(base, limit)?;
    let file = decoder.feed(patch)?;
    decoder.finish().map(|()| file)
}

/// Applies a patch while it arrives.
pub struct Decoder<'a> {
    zstd: raw::Decoder<'a>,
    buffer: Vec<u8>,
    limit: usize,
    size: usize,
    is_complete: bool,
}

impl<'a> Decoder<'a> {
    /// A decoder of a patch against `base` that expands to at most `limit` bytes.
    pub fn new(base: &'a [u8], limit: usize) -> io::Result<Self> {
        let mut zstd = raw::Decoder::with_ref_prefix(base)?;
        zstd.set_parameter(DParameter::WindowLogMax(window_log(base.len() + limit)))?;
        Ok(Self { zstd, buffer: vec![0; BUFFER_BYTES], limit, size: 0, is_complete: false })
    }

    /// Takes the next bytes of the patch, and returns the next bytes of the file.
    pub fn feed(&mut self, mut patch: &[u8]) -> io::Result<Vec<u8>> {
        let mut file = Vec::new();
        while !self.is_complete {
            let step = self.zstd.run_on_buffers(patch, &mut self.buffer)?;
            self.size += step.bytes_written;
            if self.size > self.limit {
                let limit = self.limit;
                return Err(io::Error::other(format!("it expands to more than {limit} bytes")));
            }
            file.extend_from_slice(self.buffer.get(..step.bytes_written).unwrap_or_default());
            patch = patch.get(step.bytes_read..).unwrap_or_default();
            self.is_complete = step.remaining == 0;
            if patch.is_empty() && step.bytes_written < BUFFER_BYTES {
                break;
            }
        }
        if patch.is_empty() {
            Ok(file)
        } else {
            Err(io::Error::other("it has bytes after its end"))
        }
    }

    /// Checks that the patch has ended.
    pub fn finish(self) -> io::Result<()> {
        if self.is_complete { Ok(()) } else { Err(io::Error::other("it is truncated")) }
    }
}

fn window_log(bytes: usize) -> u32 {
    bytes.next_power_of_two().ilog2().clamp(10, MAX_WINDOW_LOG)
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{Rng as _, SeedableRng as _};

    use super::*;

    fn noise(seed: u64, size: usize) -> Vec<u8> {
        let mut bytes = vec![0; size];
        SmallRng::seed_from_u64(seed).fill_bytes(&mut bytes);
        bytes
    }

    #[test]
    fn a_patch_is_small_and_expands_only_up_to_the_limit() {
        let base = noise(1, 100_000);
        let file = [&base[..50_000], b"another string", &base[50_000..]].concat();
        let made = make(&base, &file, Effort::Thorough).unwrap();
        assert!(made.len() < 100, "{}", made.len());
        assert_eq!(apply(&base, &made, file.len()).unwrap(), file);
        assert!(apply(&base, &made, file.len() - 1).is_err());
        assert!(apply(&base, &made[..made.len() - 1], file.len()).is_err());
        assert!(apply(&base, &[&made[..], &[0]].concat(), file.len()).is_err());
        assert!(apply(&[], &made, file.len()).is_err());
        assert!(apply(&noise(2, 100_000), &made, file.len()).is_err());
        let bases = [(2, noise(2, 100_000)), (1, base)];
        assert_eq!(best_base(&file, bases).unwrap().unwrap().0, 1);
    }

    #[test]
    fn a_part_of_a_patch_gives_that_part_of_the_file() {
        let file: Vec<u8> = noise(1, 256 * 1024).iter().map(|byte| byte % 16).collect();
        let file = [&file[..1000], &file[..]].concat();
        let made = make(&[], &file, Effort::Fast).unwrap();
        let part = Decoder::new(&[], file.len()).unwrap().feed(&made[..40_000]).unwrap();
        assert!(part.len() > 40_000 && file.starts_with(&part), "{}", part.len());
    }
}
