//! Saves a small state file without making its owner wait for the disk.
//!
//! A node's network has one thread. If that waited for a slow disk, the other nodes would take the node for dead.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::{fs, io, thread};

/// A file that a thread of its own replaces. Of the contents that wait for the disk, only the newest is written.
#[derive(Debug)]
pub struct BackgroundFile(Arc<Shared>);

/// A function that replaces the file at a path with a content.
pub type ReplaceFile = fn(&Path, &[u8]) -> io::Result<()>;

#[derive(Debug)]
struct Shared {
    path: PathBuf,
    replace: ReplaceFile,
    queue: Mutex<Queue>,
    idle: Condvar,
}

#[derive(Debug, Default)]
struct Queue {
    next: Option<Vec<u8>>,
    has_writer: bool,
}

impl BackgroundFile {
    /// A file that is never synced, for data that the node can learn again.
    pub fn new(path: PathBuf) -> Self {
        Self::replaced_by(path, replace_unsynced)
    }

    /// A file that is written with `replace`.
    pub fn replaced_by(path: PathBuf, replace: ReplaceFile) -> Self {
        Self(Arc::new(Shared { path, replace, queue: Mutex::default(), idle: Condvar::new() }))
    }

    /// The path of the file.
    pub fn path(&self) -> &Path {
        &self.0.path
    }

    /// Has the file replaced with `content`. A failure is logged.
    pub fn save(&self, content: impl Into<Vec<u8>>) {
        let mut queue = self.0.queue();
        queue.next = Some(content.into());
        if std::mem::replace(&mut queue.has_writer, true) {
            return;
        }
        drop(queue);

        let shared = Arc::clone(&self.0);
        let writer = thread::Builder::new().name("save".into()).spawn(move || shared.write_all());
        if writer.is_err() {
            self.0.write_all();
        }
    }

    /// Blocks until the newest content is written.
    pub fn flush(&self) {
        drop(self.0.idle.wait_while(self.0.queue(), |queue| queue.has_writer));
    }
}

impl Drop for BackgroundFile {
    fn drop(&mut self) {
        self.flush();
    }
}

impl Shared {
    fn write_all(&self) {
        while let Some(content) = self.take_next() {
            if let Err(error) = (self.replace)(&self.path, &content) {
                tracing::warn!(path = %self.path.display(), %error, "failed to save a file");
            }
        }
        self.idle.notify_all();
    }

    /// The next content. Without one, the writer's turn ends.
    fn take_next(&self) -> Option<Vec<u8>> {
        let mut queue = self.queue();
        queue.has_writer = queue.next.is_some();
        queue.next.take()
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn replace_unsynced(path: &Path, content: &[u8]) -> io::Result<()> {
    let draft = path.with_extension("new");
    fs::write(&draft, content)?;
    fs::rename(&draft, path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saving_goes_on_while_the_disk_hangs_and_the_newest_content_is_kept() {
        static DISK: Mutex<()> = Mutex::new(());
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("members");
        let file = BackgroundFile::replaced_by(path.clone(), |path, content| {
            let _working = DISK.lock().unwrap();
            replace_unsynced(path, content)
        });

        let hang = DISK.lock().unwrap();
        (1..=100).for_each(|number| file.save(number.to_string()));
        assert!(!path.exists());
        drop(hang);
        file.flush();
        assert_eq!(fs::read_to_string(&path).unwrap(), "100");

        file.save("last");
        drop(file);
        assert_eq!(fs::read_to_string(&path).unwrap(), "last");
    }
}
