//! A wall clock that a test can set while processes run on it.
//!
//! It preloads `clock/offset.c`, which adds an offset from a file. Monotonic clocks are unaffected, as they are when the
//! clock of a real machine is set. libfaketime is not used: a process that is killed leaves its semaphore behind.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use crate::{preload, requirement};

/// An hour, in seconds.
pub const HOUR: i64 = 3600;

/// A day, in seconds.
pub const DAY: i64 = 24 * HOUR;

/// The wall clock of one machine. Clones share it.
#[derive(Debug, Clone)]
pub struct Clock {
    file: PathBuf,
    library: PathBuf,
}

impl Clock {
    /// Whether there is a C compiler for the library. If not, reports that `test` is left out.
    pub fn is_available(test: &str) -> bool {
        requirement::programs(test, &["cc"])
    }

    /// A clock that shows the real time and keeps its files in `folder`.
    pub fn new(folder: &Path, name: &str) -> Self {
        let file = folder.join(format!("{name}.clock"));
        let library = preload::library(folder, "clock", include_str!("clock/offset.c"));
        fs::write(&file, 0_i64.to_ne_bytes()).unwrap();
        Self { file, library }
    }

    /// Sets the clock `seconds` ahead of the real time, or behind it if negative. Zero corrects it.
    pub fn set_offset(&self, seconds: i64) {
        // In place: running processes have the file mapped.
        let file = fs::File::options().write(true).open(&self.file).unwrap();
        file.write_all_at(&seconds.to_ne_bytes(), 0).unwrap();
    }

    /// Sets the clock to `seconds` after the start of 1970.
    pub fn set_unix_time(&self, seconds: i64) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
        self.set_offset(seconds - i64::try_from(now).unwrap());
    }

    /// Makes `command` run on this clock.
    pub fn apply_to(&self, command: &mut Command) {
        command.env("LD_PRELOAD", &self.library).env("WATTLE_TEST_CLOCK", &self.file);
    }
}
