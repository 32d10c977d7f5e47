//! Read-ahead and progress reports for the database's own check after a crash.
//!
//! redb walks its tree page by page, in random file order. On a disk with slow seeks, most of that time is spent
//! waiting. Reading the file sequentially takes a fraction of it, and the check then finds the pages in memory.

use std::cell::OnceCell;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

/// No progress is logged for smaller files, whose check is quick.
const LARGE_FILE_BYTES: u64 = 256 << 20;

/// Size of one read, in bytes.
const READ_BYTES: usize = 1 << 20;

/// The check of one file, from when it begins until this is dropped.
pub(super) struct Checking {
    path: PathBuf,
    /// Maximum read-ahead, in bytes.
    most: u64,
    begun: OnceCell<Begun>,
}

struct Begun {
    at: Instant,
    size: u64,
    is_over: Arc<AtomicBool>,
}

impl Checking {
    /// Creates the state before any check has begun.
    pub(super) fn new(path: &Path, most: u64) -> Self {
        Self { path: path.into(), most, begun: OnceCell::new() }
    }

    /// Reports the progress of the check, from 0 to 1.
    pub(super) fn report_progress(&self, progress: f64) {
        let begun = self.begun.get_or_init(|| self.begin());
        if begun.size >= LARGE_FILE_BYTES {
            tracing::info!(
                file = %self.path.display(),
                mib = begun.size >> 20,
                "the last shutdown was not clean: checking the database, {:.0}% done",
                progress * 100.0
            );
        }
    }

    fn begin(&self) -> Begun {
        let is_over = Arc::<AtomicBool>::default();
        let size = std::fs::metadata(&self.path).map_or(0, |file| file.len());
        let (path, most, ends) = (self.path.clone(), self.most, Arc::clone(&is_over));
        let reader = std::thread::Builder::new().name("wattle-db-ahead".into());
        // Without it, the check only takes longer.
        if let Err(error) = reader.spawn(move || read_ahead(&path, most, &ends)) {
            tracing::debug!(%error, "can't read the database ahead");
        }
        Begun { at: Instant::now(), size, is_over }
    }
}

impl Drop for Checking {
    fn drop(&mut self) {
        let Some(begun) = self.begun.get() else { return };
        begun.is_over.store(true, Ordering::Relaxed);
        if begun.size >= LARGE_FILE_BYTES {
            tracing::info!(took = ?begun.at.elapsed(), "finished checking the database");
        }
    }
}

fn read_ahead(path: &Path, most: u64, is_over: &AtomicBool) {
    let Ok(file) = File::open(path) else { return };
    let (mut file, mut piece) = (file.take(most), vec![0; READ_BYTES]);
    while !is_over.load(Ordering::Relaxed) && file.read(&mut piece).is_ok_and(|read| read > 0) {}
}
