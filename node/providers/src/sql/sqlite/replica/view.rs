//! A private, copy-on-write view of a replica's database, which SQLite opens as if it were a database file.
//!
//! SQLite's checkpoints write to the view's [overlay](super::overlay), and an effect saves the pages that it replaces there.
//! So SQLite never writes the database, and never sees it change. The view has its own write-ahead log, which is never
//! synced. A leader's view lasts for its tenure; a check or a backup has one of its own.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use wattle_node_local::data_dir::open_private;

use super::effect::Page;
use super::file::{DatabaseFile, offset};
use super::log_index::LogIndex;
use super::log_start::LogStart;
use super::overlay::Overlay;
use super::recorder::Recorder;
use crate::sql::sqlite::checksums::PAGE_BYTES;

/// The names of a view's files begin with this and its id.
const PREFIX: &str = "data.sqlite-view-";

/// The views of this process, by id. SQLite's VFS gets only the name of a file.
static VIEWS: Mutex<BTreeMap<u64, Weak<View>>> = Mutex::new(BTreeMap::new());

static NEXT_ID: AtomicU64 = AtomicU64::new(1);

pub(in crate::sql::sqlite) struct View {
    pub(super) id: u64,
    pub(super) database: Arc<DatabaseFile>,
    pub(in crate::sql::sqlite) log: LogStart,
    /// Alive while a connection uses it.
    pub(super) index: Mutex<Weak<LogIndex>>,
    path: PathBuf,
    /// The inode of the file that was created at `path`.
    inode: u64,
    was_settled: bool,
    /// Only a leader's view has one.
    recorder: Option<Recorder>,
}

impl View {
    /// A view of the effects that were applied so far.
    pub(super) fn new(
        database: Arc<DatabaseFile>,
        recorder: Option<Recorder>,
    ) -> io::Result<Arc<Self>> {
        let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
        let path = database.folder.join(format!("{PREFIX}{id}"));
        let mut state = database.state.write();
        database.check_size(&state)?;
        let file = open_private(&path)?;
        let inode = file.metadata()?.ino();
        let overlay = Overlay::new(file, state.size);
        let was_settled = state.is_settled();
        state.overlays.insert(id, overlay);
        drop(state);
        let log = LogStart::default();
        let index = Mutex::default();
        let view = Arc::new(Self { id, database, log, index, path, inode, was_settled, recorder });
        VIEWS.lock().insert(id, Arc::downgrade(&view));
        Ok(view)
    }

    /// The view that has this path, or whose log has it.
    pub(in crate::sql::sqlite) fn of(path: &Path) -> Option<Arc<Self>> {
        let id =
            path.file_name()?.to_str()?.strip_prefix(PREFIX)?.split('-').next()?.parse().ok()?;
        VIEWS.lock().get(&id)?.upgrade()
    }

    /// Deletes the files of all views in the folder of a database.
    pub(super) fn delete_all(folder: &Path) -> io::Result<()> {
        for entry in fs::read_dir(folder)?.flatten() {
            if entry.file_name().as_encoded_bytes().starts_with(PREFIX.as_bytes()) {
                _ = fs::remove_file(entry.path());
            }
        }
        Ok(())
    }

    /// The path that SQLite opens.
    pub(in crate::sql::sqlite) fn path(&self) -> &Path {
        &self.path
    }

    /// The index of its log, which is empty unless another connection holds it.
    pub(in crate::sql::sqlite) fn open_index(&self) -> Arc<LogIndex> {
        let mut shared = self.index.lock();
        let index = shared.upgrade().unwrap_or_default();
        *shared = Arc::downgrade(&index);
        index
    }

    /// The path of one of SQLite's files beside the view.
    pub(super) fn side_file(&self, suffix: &str) -> PathBuf {
        self.path.with_file_name(format!("{PREFIX}{}{suffix}", self.id))
    }

    /// Fails if the view's folder was deleted or replaced. Its paths then lead to other files than those that SQLite writes.
    pub(super) fn check_in_place(&self) -> io::Result<()> {
        if fs::metadata(&self.path).is_ok_and(|file| file.ino() == self.inode) {
            Ok(())
        } else {
            Err(io::Error::other("the files of the database were deleted or replaced"))
        }
    }

    /// The size, in bytes.
    pub(in crate::sql::sqlite) fn size(&self) -> io::Result<u64> {
        Ok(offset(self.database.state.read().overlays.get(&self.id).ok_or_else(closed)?.size()))
    }

    /// Reads a part of one page. `InvalidData` if it is damaged; `UnexpectedEof`, and zeros, beyond the end.
    pub(in crate::sql::sqlite) fn read(&self, at: u64, buffer: &mut [u8]) -> io::Result<()> {
        let (state, number, mut page) = (self.database.state.read(), page_at(at)?, [0; PAGE_BYTES]);
        let overlay = state.overlays.get(&self.id).ok_or_else(closed)?;
        if !overlay.shares(number) {
            overlay.read(number, &mut page)?;
        } else if !self.database.read(&state, number, &mut page)? {
            return Err(ErrorKind::InvalidData.into());
        }
        let start = at as usize % PAGE_BYTES;
        buffer
            .copy_from_slice(page.get(start..start + buffer.len()).ok_or(ErrorKind::Unsupported)?);
        if number < overlay.size() { Ok(()) } else { Err(ErrorKind::UnexpectedEof.into()) }
    }

    /// Writes one page. After a failure, the page is still in SQLite's log.
    pub(in crate::sql::sqlite) fn write(&self, at: u64, bytes: &[u8]) -> io::Result<()> {
        let page = <&Page>::try_from(bytes).map_err(|_| ErrorKind::Unsupported)?;
        let (mut state, number, mut applied) =
            (self.database.state.write(), page_at(at)?, [0; PAGE_BYTES]);
        let is_applied = self.database.read(&state, number, &mut applied)? && applied == *page;
        let overlay = state.overlays.get_mut(&self.id).ok_or_else(closed)?;
        overlay.resize(overlay.size().max(number.saturating_add(1)))?;
        if is_applied { overlay.share(number) } else { overlay.insert(number, page, true) }
    }

    pub(in crate::sql::sqlite) fn truncate(&self, size: u64) -> io::Result<()> {
        let mut state = self.database.state.write();
        state.overlays.get_mut(&self.id).ok_or_else(closed)?.resize(page_at(size)?)
    }

    /// Proposes the transactions that have been committed to the view's log. After an error, the view is closed.
    pub(in crate::sql::sqlite) fn record(&self) -> io::Result<()> {
        let Some(recorder) = &self.recorder else { return Ok(()) };
        recorder.record(self).inspect_err(|_| self.close())
    }

    /// Call this before each write to the view's log. `FileTooLarge` or `StorageFull` refuses the transaction.
    pub(in crate::sql::sqlite) fn admit_log_write(&self, at: u64) -> io::Result<()> {
        self.recorder.as_ref().map_or(Ok(()), |recorder| recorder.admit(self, at))
    }

    pub(in crate::sql::sqlite) fn is_closed(&self) -> bool {
        // It does not wait for a long effect: the next read fails anyway.
        self.database.state.try_read().is_some_and(|state| !state.overlays.contains_key(&self.id))
    }

    /// Whether the view shows a whole database, so that a failure to read it is damage.
    pub(super) fn is_settled(&self) -> bool {
        self.was_settled && self.size().is_ok()
    }

    /// Fails all further use, and deletes the files. Connections that are still open can do no harm.
    pub(super) fn close(&self) {
        let overlay = self.database.state.write().overlays.remove(&self.id);
        for suffix in ["", "-wal", "-shm", "-journal"] {
            _ = fs::remove_file(self.side_file(suffix));
        }
        drop(overlay);
    }
}

impl Drop for View {
    fn drop(&mut self) {
        VIEWS.lock().remove(&self.id);
        self.close();
    }
}

/// The error of a view whose tenure has ended, or whose disk has failed.
pub(super) fn closed() -> io::Error {
    io::Error::other("the replica has closed the database")
}

fn page_at(at: u64) -> io::Result<u32> {
    Ok(u32::try_from(at / PAGE_BYTES as u64).map_err(|_| ErrorKind::Unsupported)?)
}
