//! The first frames of a [view's](super::view) write-ahead log, in memory.
//!
//! Nothing reads that log after a crash, but the kernel would still write each of its pages to the disk. Only a large
//! transaction, or a long read that delays checkpoints, reaches the file, which has the later frames at their usual offsets.

use std::io::{self, ErrorKind};

use parking_lot::RwLock;

use crate::sql::sqlite::log::{FRAME_BYTES, LOG_HEADER_BYTES};

/// Its maximum size, in bytes. It ends with a frame, and no read or write of SQLite covers two.
const MAX_BYTES: usize = LOG_HEADER_BYTES + 384 * FRAME_BYTES;

#[derive(Default)]
pub(in crate::sql::sqlite) struct LogStart(RwLock<Vec<u8>>);

impl LogStart {
    /// The length of the log at which a checkpoint is due. The transaction that exceeds it usually fits as well.
    pub(in crate::sql::sqlite) const CHECKPOINT_PAGES: u64 = 256;

    /// Whether the offset `at` is in memory.
    pub(in crate::sql::sqlite) fn has(at: u64) -> bool {
        at < MAX_BYTES as u64
    }

    pub(in crate::sql::sqlite) fn size(&self) -> u64 {
        self.0.read().len() as u64
    }

    /// `UnexpectedEof` beyond the end.
    pub(in crate::sql::sqlite) fn read(&self, at: u64, buffer: &mut [u8]) -> io::Result<()> {
        let log = self.0.read();
        let found = log.get(at as usize..at as usize + buffer.len());
        buffer.copy_from_slice(found.ok_or(ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    pub(in crate::sql::sqlite) fn write(&self, at: u64, bytes: &[u8]) -> io::Result<()> {
        let end = at as usize + bytes.len();
        let mut log = self.0.write();
        if (log.len()..=MAX_BYTES).contains(&end) {
            log.resize(end, 0);
        }
        log.get_mut(at as usize..end).ok_or(ErrorKind::Unsupported)?.copy_from_slice(bytes);
        Ok(())
    }

    pub(in crate::sql::sqlite) fn truncate(&self, size: u64) {
        let mut log = self.0.write();
        log.truncate(usize::try_from(size).unwrap_or(usize::MAX));
        log.shrink_to_fit();
    }
}
