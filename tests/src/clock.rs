//! A wall clock that a test can set while processes run on it.
//!
//! It preloads libfaketime, which reads the offset from a file at every call. Monotonic clocks are unaffected, as they are
//! when the clock of a real machine is set.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use crate::requirement;

/// An hour, in seconds.
pub const HOUR: i64 = 3600;

/// A day, in seconds.
pub const DAY: i64 = 24 * HOUR;

/// The wall clock of one machine. Clones share it.
#[derive(Debug, Clone)]
pub struct Clock {
    file: PathBuf,
}

impl Clock {
    /// Whether libfaketime is installed. If not, reports that `test` is left out.
    pub fn is_available(test: &str) -> bool {
        if library().is_none() {
            let why = "this machine has no libfaketime; `cargo xtask setup` installs it";
            requirement::left_out(test, why);
        }
        library().is_some()
    }

    /// A clock that shows the real time and keeps its offset in `folder`.
    pub fn new(folder: &Path, name: &str) -> Self {
        let clock = Self { file: folder.join(format!("{name}.clock")) };
        clock.set_offset(0);
        clock
    }

    /// Sets the clock `seconds` ahead of the real time, or behind it if negative. Zero corrects it.
    pub fn set_offset(&self, seconds: i64) {
        // Renamed into place, so that no process reads half of it.
        let next = self.file.with_extension("clock-next");
        fs::write(&next, format!("{seconds:+}\n")).unwrap();
        fs::rename(&next, &self.file).unwrap();
    }

    /// Sets the clock to `seconds` after the start of 1970.
    pub fn set_unix_time(&self, seconds: i64) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
        self.set_offset(seconds - i64::try_from(now).unwrap());
    }

    /// Makes `command` run on this clock.
    pub fn apply_to(&self, command: &mut Command) {
        command
            .env("LD_PRELOAD", library().expect("libfaketime is installed"))
            .env("FAKETIME_TIMESTAMP_FILE", &self.file)
            .env("FAKETIME_NO_CACHE", "1")
            .env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
    }
}

/// The thread-safe build, in Debian's multiarch folder or directly in `/usr/lib`.
fn library() -> Option<PathBuf> {
    let multiarch = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
    let folders = [multiarch.as_str(), "/usr/lib", "/usr/lib64"];
    let paths = folders.map(|folder| Path::new(folder).join("faketime/libfaketimeMT.so.1"));
    paths.into_iter().find(|path| path.is_file())
}
