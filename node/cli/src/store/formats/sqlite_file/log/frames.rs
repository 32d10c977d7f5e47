//! Compares a write-ahead log and its index with the frames that SQLite has recovered.
//!
//! The formats: <https://sqlite.org/walformat.html>.

use std::os::unix::fs::FileExt;

const LOG_HEADER_BYTES: u64 = 32;
const FRAME_HEADER_BYTES: u64 = 24;

/// The offsets of the salt, which changes whenever the log starts over: in the log, in a frame, and in the `-shm`.
const LOG_SALT: u64 = 16;
const FRAME_SALT: u64 = 8;
const INDEX_SALT: u64 = 32;

/// The offsets in the `-shm` of the number of committed frames, and of the number of those that the database has too.
const INDEX_COMMITTED: u64 = 16;
const INDEX_CHECKPOINTED: u64 = 96;

/// A log, which need not exist, as it was before a checkpoint.
pub(super) struct Log<'a, F> {
    file: Option<&'a F>,
    length: u64,
    salt: Option<[u8; 8]>,
}

impl<'a, F: FileExt> Log<'a, F> {
    pub(super) fn new(file: Option<&'a F>, length: u64) -> Self {
        Self { file, length, salt: field(file, LOG_SALT) }
    }

    /// Whether neither it nor its `index` shows a commit after the first `recovered` frames.
    pub(super) fn ends_after(self, recovered: u32, page_size: u32, index: Option<&F>) -> bool {
        let Self { file, length, salt } = self;
        let number = |offset| field(index, offset).map(u32::from_ne_bytes);
        if length == 0 {
            return number(INDEX_COMMITTED) <= number(INDEX_CHECKPOINTED);
        }
        if salt.is_some()
            && salt == field(index, INDEX_SALT)
            && let Some(committed) = number(INDEX_COMMITTED).filter(|count| *count >= recovered)
        {
            return committed == recovered;
        }

        // Only frames from before the log last started over may follow.
        let frame_bytes = FRAME_HEADER_BYTES + u64::from(page_size);
        let end = LOG_HEADER_BYTES + u64::from(recovered) * frame_bytes;
        let is_stale = |start| match field(file, start + FRAME_SALT) {
            Some(own) => Some(own) != salt && own != [0; 8],
            None => start > end,
        };
        recovered > 0 && (end..length).step_by(frame_bytes as usize).all(is_stale)
    }
}

/// The bytes at `offset`, if the file has them.
fn field<const N: usize>(file: Option<&impl FileExt>, offset: u64) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    file?.read_exact_at(&mut bytes, offset).ok().map(|()| bytes)
}
