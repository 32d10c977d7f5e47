//! The `-wal` and `-shm` files beside a database that `wattle store import` reads.

#[path = "../../../node/cli/src/store/formats/sqlite_file/log/frames.rs"]
mod frames;

use std::io::{self, Read as _};
use std::os::unix::fs::FileExt;

use frames::Log;

/// The contents of pages are not read, so tiny ones give a short input many frames.
const PAGE_BYTES: u32 = 8;
const FRAME_BYTES: usize = 24 + PAGE_BYTES as usize;
const HEADER_BYTES: usize = 32;

struct MemoryFile<'a>(&'a [u8]);

impl FileExt for MemoryFile<'_> {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.0.get(offset as usize..).unwrap_or_default().read(buffer)
    }

    fn write_at(&self, _: &[u8], _: u64) -> io::Result<usize> {
        panic!("the check writes to a file")
    }
}

/// A log is refused if its index counts more commits than were recovered, or without one, if a current frame follows them.
/// The index of another log changes nothing.
pub fn holds(data: &[u8]) {
    let [recovered, index_bytes, files @ ..] = data else { return };
    let Some((index, log)) = files.split_at_checked(usize::from(*index_bytes)) else { return };
    let is_complete = |log: &[u8], index: Option<&[u8]>| {
        let file = MemoryFile(log);
        let log = Log::new(Some(&file), log.len() as u64);
        log.ends_after(u32::from(*recovered), PAGE_BYTES, index.map(MemoryFile).as_ref())
    };
    let with_index = is_complete(log, Some(index));
    let without_index = is_complete(log, None);

    let Some(salt) = log.get(16..24) else { return };
    if index.get(32..40) != Some(salt) {
        assert_eq!(with_index, without_index);
    } else if u32::from_ne_bytes(index[16..20].try_into().unwrap()) > u32::from(*recovered) {
        assert!(!with_index);
    }

    let end = HEADER_BYTES + usize::from(*recovered) * FRAME_BYTES;
    let Some((committed, rest)) = log.split_at_checked(end) else { return };
    assert_eq!(is_complete(committed, None), *recovered > 0);
    if rest.chunks(FRAME_BYTES).any(|frame| frame.get(8..16) == Some(salt)) {
        assert!(!without_index);
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    let files = [7; 100 + HEADER_BYTES + 2 * FRAME_BYTES];
    [[1, 100], [2, 100], [1, 0]].map(|head| [&head[..], &files].concat()).into()
}
