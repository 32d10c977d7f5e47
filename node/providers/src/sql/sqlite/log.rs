//! Tells damage in SQLite's log (WAL) from the torn end that a crash leaves. SQLite takes both for the end of the log.
//!
//! The format: <https://sqlite.org/fileformat2.html#the_write_ahead_log>.

use std::io::{self, BufReader, ErrorKind, Read};

use super::checksums::PAGE_BYTES;

pub(super) const LOG_HEADER_BYTES: usize = 32;
pub(super) const FRAME_HEADER_BYTES: usize = 24;
pub(super) const FRAME_BYTES: usize = FRAME_HEADER_BYTES + PAGE_BYTES;

/// The end of a commit in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LogPosition {
    /// It changes when the log starts over.
    pub(super) salt: [u32; 2],
    pub(super) end: u64,
}

/// The contents of a log.
pub(super) struct LogScan {
    /// The end of its valid frames; `None` without a valid header.
    pub(super) valid: Option<LogPosition>,
    /// The number of commits from the first invalid frame on. The header is synced like one.
    later_commits: u32,
}

impl LogPosition {
    /// The end of the commit whose last frame has this `header`, at `offset`. `None` for any other write.
    pub(super) fn of_commit(offset: u64, header: &[u8]) -> Option<Self> {
        let (_, within) = position(offset)?;
        let [_, size_after_commit, salt @ ..] = words::<4>(header);
        let is_commit = within == 0 && header.len() == FRAME_HEADER_BYTES && size_after_commit != 0;
        is_commit.then_some(Self { salt, end: offset + FRAME_BYTES as u64 })
    }
}

impl LogScan {
    pub(super) fn of(log: impl Read) -> io::Result<Self> {
        let mut log = BufReader::with_capacity(64 * FRAME_BYTES, log);
        let mut scan = Self { valid: None, later_commits: 0 };
        let mut header = [0; LOG_HEADER_BYTES];
        if !fill(&mut log, &mut header)? {
            return Ok(scan);
        }

        let [magic, _, page_size, _, salt @ .., first, second] = words::<8>(&header);
        let mut previous = [first, second];
        let mut is_big_endian = magic & 1 == 1;
        if checksum([0; 2], header.split_at(24).0, is_big_endian) != previous {
            scan.later_commits = 1;
            is_big_endian = cfg!(target_endian = "big");
        } else if page_size as usize != PAGE_BYTES {
            return Ok(scan);
        } else {
            scan.valid = Some(LogPosition { salt, end: LOG_HEADER_BYTES as u64 });
        }

        let mut salt = scan.valid.map(|valid| valid.salt);
        let mut is_intact = scan.valid.is_some();
        let mut frame = [0; FRAME_BYTES];
        while fill(&mut log, &mut frame)? {
            let [_, size_after_commit, own_salt @ .., first, second] = words::<6>(&frame);
            let sum = checksum(previous, frame.split_at(8).0, is_big_endian);
            let sum = checksum(sum, frame.split_at(FRAME_HEADER_BYTES).1, is_big_endian);
            previous = [first, second];

            // Frames with another salt are left from before the log was last reset.
            let has_salt = own_salt == *salt.get_or_insert(own_salt);
            let is_counted = has_salt || is_intact;
            is_intact &= has_salt && sum == previous;
            match &mut scan.valid {
                Some(valid) if is_intact => valid.end += FRAME_BYTES as u64,
                _ => scan.later_commits += u32::from(is_counted && size_after_commit != 0),
            }
        }
        Ok(scan)
    }

    /// Whether a crash explains all invalid frames. If each commit was synced before the next one began, it tears only the
    /// last one. If commits shared their syncs, it may tear all after `synced`.
    pub(super) fn is_sound(&self, synced: Option<LogPosition>) -> bool {
        // With another salt, the log has started over since.
        let reaches_mark = self
            .valid
            .zip(synced)
            .is_some_and(|(valid, synced)| valid.salt != synced.salt || valid.end >= synced.end);
        self.later_commits < 2 || reaches_mark
    }
}

/// The frame at an offset of the log, and the offset within it.
pub(super) fn position(offset: u64) -> Option<(usize, usize)> {
    let offset = usize::try_from(offset).ok()?.checked_sub(LOG_HEADER_BYTES)?;
    Some((offset / FRAME_BYTES, offset % FRAME_BYTES))
}

/// `false` at the end of the file.
fn fill(log: &mut impl Read, buffer: &mut [u8]) -> io::Result<bool> {
    match log.read_exact(buffer) {
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(false),
        read => read.map(|()| true),
    }
}

fn words<const N: usize>(bytes: &[u8]) -> [u32; N] {
    let mut words = bytes.as_chunks().0.iter().map(|word| u32::from_be_bytes(*word));
    std::array::from_fn(|_| words.next().unwrap_or_default())
}

fn checksum([mut first, mut second]: [u32; 2], bytes: &[u8], is_big_endian: bool) -> [u32; 2] {
    let word = if is_big_endian { u32::from_be_bytes } else { u32::from_le_bytes };
    for [one, other] in bytes.as_chunks::<4>().0.as_chunks::<2>().0 {
        first = first.wrapping_add(word(*one)).wrapping_add(second);
        second = second.wrapping_add(word(*other)).wrapping_add(first);
    }
    [first, second]
}
