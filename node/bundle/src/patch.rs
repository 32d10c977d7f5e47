//! Compresses a file with zstd, as a patch against a file that the receiver has.

use std::io::{self, Read as _, Write as _};

/// The logarithm of the largest window: two files of the maximum size.
const MAX_WINDOW_LOG: u32 = 29;

/// The time that compression may take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effort {
    /// Very little: for choosing among bases.
    Estimate,
    /// A few seconds.
    Final,
}

/// Compresses `file` against `base`, which may be empty.
pub fn make(base: &[u8], file: &[u8], effort: Effort) -> io::Result<Vec<u8>> {
    let size = base.len() + file.len();
    let level = match (effort, size >> 20) {
        (Effort::Final, ..4) => 19,
        (Effort::Final, 4..64) => 9,
        _ => 3,
    };
    let mut encoder = zstd::Encoder::with_ref_prefix(Vec::new(), level, base)?;
    encoder.window_log(size.next_power_of_two().ilog2().clamp(10, MAX_WINDOW_LOG))?;
    encoder.long_distance_matching(!base.is_empty())?;
    encoder.set_pledged_src_size(Some(file.len() as u64))?;
    encoder.write_all(file)?;
    encoder.finish()
}

/// The file that `patch` makes of `base`. Fails if it exceeds `limit` bytes. The caller checks its digest.
pub fn apply(base: &[u8], patch: &[u8], limit: usize) -> io::Result<Vec<u8>> {
    let mut decoder = zstd::Decoder::with_ref_prefix(patch, base)?;
    decoder.window_log_max(MAX_WINDOW_LOG)?;
    let mut file = Vec::new();
    decoder.take(limit as u64 + 1).read_to_end(&mut file)?;
    if file.len() > limit {
        return Err(io::Error::other(format!("it expands to more than {limit} bytes")));
    }
    Ok(file)
}
