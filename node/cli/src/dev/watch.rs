//! Detects edits by polling, which works on any file system and with any editor.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};

use wattle_project::Project;

use super::sources;

/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Polling takes at most one in this many parts of the time, even with very many files.
const POLL_TIME_DIVISOR: u32 = 20;

/// The debounce time. Editors and version control change several files, or one in several steps.
const DEBOUNCE_TIME: Duration = Duration::from_millis(15);

/// The metadata that reveals a change without reading the file: its modification time, size and inode.
type Marks = BTreeMap<PathBuf, (Option<SystemTime>, u64, u64)>;

/// Detects edits of a project.
pub(super) struct Watcher {
    project: Project,
    /// The app's files that are built elsewhere.
    others: Vec<PathBuf>,
    seen: Marks,
}

impl Watcher {
    /// Watches `project` from now on.
    pub(super) fn new(project: Project) -> Self {
        let (others, seen) = (Vec::new(), marks(&project, &[]));
        Self { project, others, seen }
    }

    /// Replaces the watched project with its current state.
    pub(super) fn watch(&mut self, project: Project) {
        self.project = project;
    }

    /// Watches these files, too.
    pub(super) fn watch_others(&mut self, files: Vec<PathBuf>) {
        self.others = files;
    }

    /// Waits for a change, and then for a short time without changes.
    pub(super) async fn edited(&mut self) {
        loop {
            let begun = Instant::now();
            let now = marks(&self.project, &self.others);
            if now != self.seen {
                self.seen = now;
                break;
            }
            tokio::time::sleep(POLL_INTERVAL.max(begun.elapsed() * POLL_TIME_DIVISOR)).await;
        }
        loop {
            tokio::time::sleep(DEBOUNCE_TIME).await;
            let now = marks(&self.project, &self.others);
            if now == self.seen {
                return;
            }
            self.seen = now;
        }
    }
}

fn marks(project: &Project, others: &[PathBuf]) -> Marks {
    let sources = project
        .parts
        .iter()
        .flat_map(|part| project.sources(part))
        .chain(project.migrations.iter().cloned());
    let files = sources.chain([project.manifest.clone()]).chain(others.iter().cloned());
    let files = sources::paths(files);
    let mark = |path: PathBuf| {
        let is = fs::metadata(&path).ok()?;
        Some((path, (is.modified().ok(), is.len(), is.ino())))
    };
    files.into_iter().filter_map(mark).collect()
}
