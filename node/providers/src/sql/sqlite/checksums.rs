//! Page checksums for SQLite, which has none: in a file beside the database, and in memory for its log (WAL).
//!
//! The database stays a plain SQLite file. The two files need no atomic update: SQLite writes a page to the database only
//! from the log, and reads it from the log until both files are synced, also after a crash.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::num::NonZeroU64;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use wattle_node_local::data_dir::open_private;
use xxhash_rust::xxh3::xxh3_64;

use super::log::{FRAME_BYTES, FRAME_HEADER_BYTES, position};
use super::sync_mark;

/// Wattle's databases have SQLite's default page size. Pages of another size get no checksums.
pub(super) const PAGE_BYTES: usize = 4096;

const ENTRY_BYTES: u64 = 8;

/// The checksums of a database's pages. A page without one, written by an earlier version, gets it when it is first read.
pub(super) struct PageChecksums(File);

fn path_of(database: &Path) -> PathBuf {
    database.with_file_name(super::CHECKSUMS)
}

fn entry_offset(offset: u64) -> u64 {
    offset / PAGE_BYTES as u64 * ENTRY_BYTES
}

impl PageChecksums {
    /// Creates the checksum file for an existing database, unless it exists.
    pub(super) fn create(database: &Path) -> io::Result<()> {
        let path = path_of(database);
        if path.exists() {
            return Ok(());
        }
        // An operator may run a check as root, on the folder of a service.
        let owner = fs::metadata(database)?.uid();
        std::os::unix::fs::fchown(open_private(&path)?, Some(owner), None)
    }

    /// `None` if the database has no such file. `InvalidData` if the database has lost all its pages.
    pub(super) fn open(database: &Path) -> io::Result<Option<Self>> {
        if !database.ends_with(super::FILE) {
            return Ok(None);
        }
        let file = match File::options().read(true).write(true).open(path_of(database)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        // SQLite would take an empty file for a new database.
        if file.metadata()?.len() > ENTRY_BYTES && fs::metadata(database)?.len() == 0 {
            return Err(ErrorKind::InvalidData.into());
        }
        Ok(Some(Self(file)))
    }

    /// The checksums of a replica's database, whose length may differ from theirs after a crash.
    pub(super) fn of_replica(database: &Path) -> io::Result<Self> {
        open_private(&path_of(database)).map(Self)
    }

    /// The number of pages up to the last one that has a checksum.
    pub(super) fn count(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len() / ENTRY_BYTES)
    }

    /// Verifies the page at `offset`. If it has no checksum, it gets one if it `is_complete`.
    pub(super) fn verify(&self, offset: u64, page: &[u8], is_complete: bool) -> io::Result<bool> {
        let stored = self.stored(offset)?;
        // Tolerate one flipped bit in the checksum itself. A damaged page would change about half of the bits.
        if stored.count_ones() > 1 {
            return Ok((stored ^ xxh3_64(page)).count_ones() <= 1);
        }
        if is_complete && let Err(error) = self.written(offset, page) {
            tracing::debug!(%error, "can't store the checksum of a page");
        }
        Ok(true)
    }

    /// The checksum of the page at `offset`; 0 if it has none.
    pub(super) fn stored(&self, offset: u64) -> io::Result<u64> {
        let mut entry = [0; ENTRY_BYTES as usize];
        match self.0.read_exact_at(&mut entry, entry_offset(offset)) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(0),
            read => read.map(|()| u64::from_le_bytes(entry)),
        }
    }

    /// The offset and the stored checksum of each page of the file that differs from it, whether the page is in use or not.
    pub(super) fn mismatches(
        &self,
        database: &Path,
        is_cancelled: &dyn Fn() -> bool,
    ) -> io::Result<Vec<(u64, u64)>> {
        let (file, mut page, mut found) = (File::open(database)?, [0; PAGE_BYTES], Vec::new());
        for offset in
            (0..file.metadata()?.len()).step_by(PAGE_BYTES).take_while(|_| !is_cancelled())
        {
            let stored = self.stored(offset)?;
            if file.read_exact_at(&mut page, offset).is_ok()
                && !self.verify(offset, &page, false)?
            {
                found.push((offset, stored));
            }
        }
        Ok(found)
    }

    /// Drops the checksums that [`Self::mismatches`] has returned, unless their pages were written since.
    pub(super) fn forget(&self, mismatches: &[(u64, u64)]) -> io::Result<()> {
        for (offset, stored) in mismatches {
            if self.stored(*offset)? == *stored {
                self.0.write_all_at(&[0; ENTRY_BYTES as usize], entry_offset(*offset))?;
            }
        }
        Ok(())
    }

    pub(super) fn written(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        if bytes.len() == PAGE_BYTES && offset.is_multiple_of(PAGE_BYTES as u64) {
            return self.0.write_all_at(&xxh3_64(bytes).to_le_bytes(), entry_offset(offset));
        }
        let last = entry_offset(offset + bytes.len().saturating_sub(1) as u64);
        let mut entries = (entry_offset(offset)..=last).step_by(ENTRY_BYTES as usize);
        entries.try_for_each(|entry| self.0.write_all_at(&[0; ENTRY_BYTES as usize], entry))
    }

    /// Stores the checksums of the pages from `offset` on.
    pub(super) fn set(&self, offset: u64, checksums: impl Iterator<Item = u64>) -> io::Result<()> {
        let entries: Vec<_> = checksums.map(u64::to_le_bytes).collect();
        self.0.write_all_at(entries.as_flattened(), entry_offset(offset))
    }

    /// Drops the checksums beyond a database of `size` bytes.
    pub(super) fn truncate(&self, size: u64) -> io::Result<()> {
        self.0.set_len(entry_offset(size).min(self.0.metadata()?.len()))
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.0.sync_data()
    }
}

/// The checksums of the pages in a log, by frame, shared by its connections. SQLite verifies its own only in a recovery.
pub(super) struct LogChecksums {
    /// Open for reading.
    pub(super) file: File,
    frames: Mutex<Vec<Option<NonZeroU64>>>,
    /// Known once it has been recovered.
    was_sound: Mutex<Option<bool>>,
}

/// The open logs, by device and inode.
static LOGS: Mutex<BTreeMap<(u64, u64), Weak<LogChecksums>>> = Mutex::new(BTreeMap::new());

impl LogChecksums {
    /// `InvalidData` if a recovery of the log would silently drop committed transactions.
    pub(super) fn open(path: &Path) -> io::Result<Arc<Self>> {
        let file = File::open(path)?;
        let metadata = file.metadata()?;
        let mut logs = LOGS.lock();
        logs.retain(|_, log| log.strong_count() > 0);
        let known = logs.entry((metadata.dev(), metadata.ino())).or_default();
        let log = known.upgrade().unwrap_or_else(|| {
            Arc::new(Self { file, frames: Mutex::default(), was_sound: Mutex::default() })
        });
        *known = Arc::downgrade(&log);
        drop(logs);

        let is_sound = {
            let mut was_sound = log.was_sound.lock();
            let is_sound = was_sound.map_or_else(|| sync_mark::recover(path), Ok)?;
            *was_sound.insert(is_sound)
        };
        if is_sound { Ok(log) } else { Err(ErrorKind::InvalidData.into()) }
    }

    /// Verifies bytes that were read at `offset`, if they are a page or a frame.
    pub(super) fn verify(&self, offset: u64, bytes: &[u8]) -> bool {
        let (frame, page) = match (position(offset), bytes.len()) {
            (Some((frame, FRAME_HEADER_BYTES)), PAGE_BYTES) => (frame, bytes),
            // A recovery reads whole frames, and verifies them.
            (Some((frame, 0)), FRAME_BYTES) => (frame, bytes.split_at(FRAME_HEADER_BYTES).1),
            _ => return true,
        };
        let (known, actual) = (self.frames.lock().get(frame).copied().flatten(), xxh3_64(page));
        if known.is_none() {
            self.set(frame, Some(actual));
        }
        known.is_none_or(|known| known.get() == actual)
    }

    pub(super) fn written(&self, offset: u64, bytes: &[u8]) {
        match position(offset) {
            Some((frame, FRAME_HEADER_BYTES)) if bytes.len() == PAGE_BYTES => {
                self.set(frame, Some(xxh3_64(bytes)));
            }
            Some((frame, within)) if within + bytes.len() > FRAME_HEADER_BYTES => {
                self.set(frame, None)
            }
            _ => {}
        }
    }

    fn set(&self, frame: usize, checksum: Option<u64>) {
        let mut frames = self.frames.lock();
        if frames.len() <= frame {
            frames.resize(frame + 1, None);
        }
        if let Some(entry) = frames.get_mut(frame) {
            *entry = checksum.and_then(NonZeroU64::new);
        }
    }
}
