//! Writes, reads and sets aside the file of the database's [tail](super::tail).

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;

use wattle_node_local::data_dir::open_private;

use super::tail_format::{BLOCK_BYTES, Found, GROWTH_BYTES, record, record_bytes};

/// The maximum size of the file, in bytes. A replica flushes its data after half of that, so most entries are compacted
/// before they would move into the database.
pub(super) const MAX_BYTES: usize = 16 << 20;

/// The extension of files that are set aside. Backups leave out every name with it.
const KEPT_EXTENSION: &str = "damaged";

/// A file that is being written.
pub(super) struct TailFile {
    file: File,
    id: u64,
    size: usize,
    /// The offset of the next record.
    end: usize,
}

impl TailFile {
    /// Creates an empty file durably, in place of any other.
    pub(super) fn create(path: &Path, id: u64) -> io::Result<Self> {
        let mut created = Self { file: open_private(path)?, id, size: 0, end: BLOCK_BYTES };
        created.file.set_len(0)?;
        created.grow_beyond(BLOCK_BYTES)?;
        created.file.write_all_at(&id.to_be_bytes(), 0)?;
        created.file.sync_all()?;
        File::open(path.parent().unwrap_or(path))?.sync_all()?;
        Ok(created)
    }

    pub(super) fn id(&self) -> u64 {
        self.id
    }

    pub(super) fn has_room(&self, payload: &[u8]) -> bool {
        self.end + record_bytes(payload) < MAX_BYTES
    }

    /// Whether the file was deleted, after which it would still accept writes.
    pub(super) fn is_deleted(&self) -> bool {
        !self.file.metadata().is_ok_and(|file| file.nlink() > 0)
    }

    /// Appends a record durably. After a failure, it may be in the file all the same.
    pub(super) fn append(&mut self, generation: u64, payload: &[u8]) -> io::Result<()> {
        let record = record(self.id, generation, payload).ok_or(io::ErrorKind::FileTooLarge)?;
        let end = self.end + record.len();
        self.grow_beyond(end)?;
        self.file.write_all_at(&record, self.end as u64)?;
        self.file.sync_data()?;
        self.end = end;
        Ok(())
    }

    /// Makes the file longer than `end` bytes, durably.
    fn grow_beyond(&mut self, end: usize) -> io::Result<()> {
        if end < self.size {
            return Ok(());
        }
        let size = (end + 1).next_multiple_of(GROWTH_BYTES);
        self.file.set_len(size as u64)?;
        // One larger write would get one large page in the kernel's cache, all of which each later record makes dirty.
        for at in (self.size.max(end)..size).step_by(BLOCK_BYTES) {
            self.file.write_all_at(&[0; BLOCK_BYTES], at as u64)?;
        }
        self.file.sync_data()?;
        self.size = size;
        Ok(())
    }

    /// Begins the next generation.
    pub(super) fn rewind(&mut self) {
        self.end = BLOCK_BYTES;
    }
}

/// Reads the file at `path`, which counts as empty if there is none.
pub(super) fn read(path: &Path) -> io::Result<Found> {
    let file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Found(Vec::new())),
        file => file?,
    };
    // A process may have died before its sync. Its last record counts as durable from now on.
    file.sync_data()?;
    let mut bytes = Vec::new();
    file.take(MAX_BYTES as u64).read_to_end(&mut bytes)?;
    Ok(Found(bytes))
}

/// Moves the file at `path` to a free name, if it has any content. A start sets at most two files aside.
pub(super) fn set_aside(path: &Path) -> io::Result<()> {
    if read(path)?.id().is_none() {
        return Ok(());
    }
    let kept_path = |number: u64| path.with_added_extension(format!("{number}.{KEPT_EXTENSION}"));
    let mut number = 1;
    while kept_path(number).try_exists()? {
        number += 1;
    }

    let kept = kept_path(number);
    fs::rename(path, &kept)?;
    tracing::warn!(file = %kept.display(), "kept a tail that does not fit the database");
    Ok(())
}

/// Moves the file `id` back to `path`, if it was set aside. The file that is there is set aside in turn.
pub(super) fn put_back(path: &Path, id: u64) -> io::Result<bool> {
    for entry in fs::read_dir(path.with_file_name("."))? {
        let kept = path.with_file_name(entry?.file_name());
        let is_kept = kept.extension().is_some_and(|extension| extension == KEPT_EXTENSION)
            && kept.with_extension("").with_extension("") == path;
        if is_kept && read(&kept)?.id() == Some(id) {
            set_aside(path)?;
            fs::rename(kept, path)?;
            return Ok(true);
        }
    }
    Ok(false)
}
