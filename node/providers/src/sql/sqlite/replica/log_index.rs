//! The index of a view's write-ahead log, in memory.
//!
//! SQLite maps it from a `-shm` file, which the kernel writes to the disk again and again: more bytes than a lone commit has.
//! No other process opens a view, so that file only provides the locks.

use std::sync::atomic::{AtomicU32, Ordering};

use parking_lot::Mutex;

/// The size of each of the two copies of its header, in words.
const HEADER_WORDS: usize = 12;

/// The word of the header that has the number of frames that readers see.
const FRAMES_WORD: usize = 4;

/// The connections that use it share it. Like SQLite's file, it is discarded with the last of them.
#[derive(Default)]
pub(in crate::sql::sqlite) struct LogIndex {
    /// SQLite keeps pointers into them, so none is ever moved or freed.
    regions: Mutex<Vec<Box<[AtomicU32]>>>,
}

impl LogIndex {
    /// The start of the region `number`, which has `bytes`. A missing one is added, with zeros, only if `extends` is set.
    pub(in crate::sql::sqlite) fn region(
        &self,
        number: usize,
        bytes: usize,
        extends: bool,
    ) -> Option<*const AtomicU32> {
        let mut regions = self.regions.lock();
        while extends && regions.len() <= number {
            regions.push((0..bytes / size_of::<u32>()).map(|_| AtomicU32::new(0)).collect());
        }
        regions.get(number).map(|region| region.as_ptr())
    }

    /// The number of frames that readers see. `None` while a writer is between the two copies of the header.
    pub(super) fn committed_frames(&self) -> Option<u32> {
        let regions = self.regions.lock();
        let Some(words) = regions.first() else { return Some(0) };

        // In the order of SQLite's readers: it writes the second copy first.
        let word = |at| words.get(at).map_or(0, |word: &AtomicU32| word.load(Ordering::Acquire));
        let first: [u32; HEADER_WORDS] = std::array::from_fn(word);
        let second: [u32; HEADER_WORDS] = std::array::from_fn(|at| word(HEADER_WORDS + at));
        (first == second).then_some(first[FRAMES_WORD])
    }
}
