//! A storage backend for redb that verifies each page as it is read from the disk.
//!
//! redb reaches a page only through its parent, so the backend has seen the page's checksum by then. Pages in redb's
//! cache cost nothing.

use std::any::Any;
use std::fmt;
use std::fs::File;
use std::io;
use std::ops::Bound;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Error, Result, anyhow};
use parking_lot::Mutex;
use redb::backends::FileBackend;
use redb::{BackendError, StorageBackend};

use super::pages::{Commit, Expected, MAX_FAILED_CORRECTIONS, PAGE_BYTES, PageRef, TreePage};
use crate::state::note_damage;

/// A page that differs from its checksum, or that the disk can't read.
///
/// The backend unwinds with this, and [`catch_damage`] makes an error of it. After an I/O error, redb would refuse every
/// other read too.
#[derive(Debug, thiserror::Error)]
#[error("the data is damaged on the disk (state.redb, at byte {offset}); see: wattle store check")]
pub(crate) struct DamagedPage {
    offset: u64,
}

/// Runs an operation on the database, and turns damage that it meets into an error.
pub(crate) fn catch_damage<T>(operation: impl FnOnce() -> Result<T>) -> Result<T> {
    catch_unwind(AssertUnwindSafe(operation)).unwrap_or_else(|payload| Err(unwound(payload)))
}

fn unwound(payload: Box<dyn Any + Send>) -> Error {
    match payload.downcast::<DamagedPage>() {
        Ok(page) => Error::new(*page),
        Err(_) => anyhow!("the database panicked: its file may be damaged"),
    }
}

/// The backend of one open database.
pub(super) struct VerifiedFile {
    file: FileBackend,
    state: Mutex<State>,
    /// Set while redb checks the file after a crash: it expects torn pages then, and discards their commit.
    pub(super) is_recovering: Arc<AtomicBool>,
}

#[derive(Default)]
struct State {
    /// By page number.
    expected: Vec<Option<Expected>>,
    /// The offsets of the pages that could not be corrected.
    uncorrectable: Vec<u64>,
}

impl State {
    fn expect(&mut self, offset: u64, expected: Expected) {
        let index = page_index(offset);
        if self.expected.len() <= index {
            self.expected.resize(index + 1, None);
        }
        if let Some(slot) = self.expected.get_mut(index) {
            *slot = Some(expected);
        }
    }

    fn learn(&mut self, pages: impl IntoIterator<Item = PageRef>) {
        pages.into_iter().for_each(|page| self.expect(page.offset, page.expected));
    }
}

fn page_index(offset: u64) -> usize {
    (offset / PAGE_BYTES as u64) as usize
}

impl VerifiedFile {
    /// The backend for `file`, whose header describes `commits`.
    pub(super) fn new(file: File, commits: [Option<Commit>; 2]) -> Self {
        let mut state = State::default();
        let commits = commits.into_iter().rev().flatten();
        state.learn(commits.flat_map(|commit| [commit.tables, commit.system]).flatten());
        let (state, is_recovering) = (Mutex::new(state), Arc::default());
        Self { file: FileBackend::new(file), state, is_recovering }
    }

    /// Whether `page` holds the right bytes afterwards.
    fn read_verified(&self, offset: u64, page: &mut [u8]) -> bool {
        let expected = self.state.lock().expected.get(page_index(offset)).copied().flatten();
        let Some(expected) = expected else { return false };
        if let Err(error) = self.file.read(offset, page) {
            tracing::error!(offset, %error, "the disk can't read a page of the database");
            return false;
        }
        if !expected.matches(page) && !self.correct(offset, &expected, page) {
            return false;
        }
        if let Some(page) = TreePage::new(page, expected.layout) {
            self.state.lock().learn(page.references());
        }
        true
    }

    fn correct(&self, offset: u64, expected: &Expected, page: &mut [u8]) -> bool {
        note_damage();
        let state = self.state.lock();
        let failed = &state.uncorrectable;
        if failed.len() >= MAX_FAILED_CORRECTIONS || failed.contains(&offset) {
            return false;
        }
        drop(state);
        let is_corrected = expected.correct(page);
        if is_corrected {
            tracing::warn!(offset, "corrected a flipped bit in a damaged page of the database");
        } else {
            self.state.lock().uncorrectable.push(offset);
        }
        is_corrected
    }
}

impl fmt::Debug for VerifiedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.file.fmt(f)
    }
}

impl StorageBackend for VerifiedFile {
    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        // redb verifies the header itself.
        if offset < PAGE_BYTES as u64 {
            return self.file.read(offset, out);
        }
        if self.read_verified(offset, out) {
            return Ok(());
        }
        if self.is_recovering.load(Ordering::Relaxed) {
            out.fill(0);
            return Ok(());
        }
        note_damage();
        // Unwinding a second time would abort the process.
        if std::thread::panicking() {
            return Err(io::Error::other(DamagedPage { offset }).into());
        }
        resume_unwind(Box::new(DamagedPage { offset }))
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        #[cfg(test)]
        if super::damage_tests::IS_DISK_FULL.get() {
            return Err(io::Error::from(io::ErrorKind::StorageFull).into());
        }
        let expected = Expected::written(data);
        self.state.lock().expect(offset, expected);
        self.file.write(offset, data)
    }

    fn len(&self) -> Result<u64, BackendError> {
        self.file.len()
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.file.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.file.sync_data()
    }

    fn close(&self) -> Result<(), BackendError> {
        self.file.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.try_lock_range(start, end)
    }

    fn try_lock_shared_range(
        &self,
        start: Bound<u64>,
        end: Bound<u64>,
    ) -> Result<bool, BackendError> {
        self.file.try_lock_shared_range(start, end)
    }

    fn lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.lock_range(start, end)
    }

    fn lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.lock_shared_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.unlock_range(start, end)
    }

    fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.query_lock_range(start, end)
    }
}
