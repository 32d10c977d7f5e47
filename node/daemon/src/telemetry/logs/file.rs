//! The kept log lines on disk: they are needed most after a restart.
//!
//! There are two files with one line of JSON for each log line: a snapshot of the buffer, and the lines that came after
//! it. When the second is full, a new snapshot replaces both, so the disk keeps each app's lines as long as memory does.
//!
//! A thread of its own follows the buffer, so a component that logs never waits for the disk. It writes the first line at
//! once and then pauses: otherwise a component that logs with every call would wake it with every call.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead as _, BufReader, BufWriter, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use wattle_node_api::LogLine;
use wattle_node_local::data_dir::make_private_folder;

use super::Kept;

const RECENT: &str = "components.log";
const SNAPSHOT: &str = "components.log.1";
const NEXT_SNAPSHOT: &str = "components.log.next";

/// The size of the recent lines at which a new snapshot is due, in bytes.
const MAX_RECENT_BYTES: usize = 8 << 20;

/// The pause between two writes.
const WRITE_INTERVAL: Duration = Duration::from_millis(50);

/// The pause after a write has failed.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Writes new lines to disk until it is dropped.
pub(super) struct LogFile {
    wake: Option<SyncSender<()>>,
    writer: Option<JoinHandle<()>>,
}

impl LogFile {
    /// Writes the lines that are added to `kept` from now on into `folder`.
    pub(super) fn open(folder: &Path, kept: Kept) -> io::Result<Self> {
        let mut output = Output::open(folder, kept)?;
        let (wake, woken) = sync_channel(1);
        let writer = std::thread::Builder::new().name("wattle-logs".into()).spawn(move || {
            while woken.recv().is_ok() {
                if let Err(error) = output.write() {
                    tracing::debug!(%error, "log lines of components can't be stored");
                    std::thread::sleep(RETRY_DELAY);
                }
                std::thread::sleep(WRITE_INTERVAL);
            }
        })?;
        Ok(Self { wake: Some(wake), writer: Some(writer) })
    }

    /// Notifies the writer of new lines.
    pub(super) fn wake(&self) {
        if let Some(wake) = &self.wake {
            // If the channel is full, the writer is notified already.
            let _ = wake.try_send(());
        }
    }
}

impl Drop for LogFile {
    fn drop(&mut self) {
        drop(self.wake.take());
        if let Some(writer) = self.writer.take() {
            let _ = writer.join();
        }
    }
}

struct Output {
    folder: PathBuf,
    kept: Kept,
    recent: File,
    recent_bytes: usize,
    /// The number of the last line that was written.
    written: u64,
}

impl Output {
    fn open(folder: &Path, kept: Kept) -> io::Result<Self> {
        make_private_folder(folder)?;
        let recent =
            OpenOptions::new().create(true).append(true).mode(0o600).open(folder.join(RECENT))?;
        let recent_bytes = usize::try_from(recent.metadata()?.len()).unwrap_or(usize::MAX);
        let written = kept.lock().unwrap_or_else(PoisonError::into_inner).last();
        Ok(Self { folder: folder.into(), kept, recent, recent_bytes, written })
    }

    /// Appends the new lines, or writes a snapshot if they don't fit.
    fn write(&mut self) -> io::Result<()> {
        let mut text = Vec::new();
        for line in self.lines_after(self.written) {
            encode(&line, &mut text)?;
            if self.recent_bytes.saturating_add(text.len()) > MAX_RECENT_BYTES {
                return self.write_snapshot();
            }
        }
        self.recent_bytes += text.len();
        self.recent.write_all(&text)
    }

    fn write_snapshot(&mut self) -> io::Result<()> {
        // If this fails, the next write tries again.
        self.recent_bytes = MAX_RECENT_BYTES;
        let (lines, next) = (self.lines_after(0), self.folder.join(NEXT_SNAPSHOT));
        let replace = || {
            let mut options = OpenOptions::new();
            let file = options.create(true).write(true).truncate(true).mode(0o600).open(&next)?;
            let mut file = BufWriter::new(file);
            lines.iter().try_for_each(|line| encode(line, &mut file))?;
            file.flush()?;
            file.get_ref().sync_data()?;
            fs::rename(&next, self.folder.join(SNAPSHOT))
        };
        replace().inspect_err(|_| _ = fs::remove_file(&next))?;
        self.recent.set_len(0)?;
        self.recent_bytes = 0;
        Ok(())
    }

    /// Takes the lines after `number` for writing.
    fn lines_after(&mut self, number: u64) -> Vec<Arc<LogLine>> {
        let kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        self.written = kept.last();
        kept.after(number, |_| true)
    }
}

fn encode(line: &LogLine, out: &mut impl io::Write) -> io::Result<()> {
    serde_json::to_writer(&mut *out, line)?;
    out.write_all(b"\n")
}

/// The lines in `folder`, oldest first. Unreadable ones are skipped: a crash may have cut one short.
pub(super) fn read(folder: &Path) -> impl Iterator<Item = LogLine> {
    let files = [SNAPSHOT, RECENT].map(|name| File::open(folder.join(name)));
    let texts = files.into_iter().flatten();
    let texts = texts.flat_map(|file| BufReader::new(file).split(b'\n').map_while(Result::ok));
    let mut last = 0;
    // After a crash, both files may have the same lines. Those of version 0.1 have no numbers.
    texts.filter_map(|text| serde_json::from_slice::<LogLine>(&text).ok()).filter(move |line| {
        let is_new = line.number == 0 || line.number > last;
        last = last.max(line.number);
        is_new
    })
}

#[cfg(test)]
mod tests {
    use super::super::buffer::tests::line;
    use super::*;

    #[test]
    fn a_snapshot_keeps_the_quiet_apps_lines_and_repeats_none() {
        let folder = tempfile::tempdir().unwrap();
        let kept = Kept::default();
        let mut output = Output::open(folder.path(), Arc::clone(&kept)).unwrap();
        let mut log = |app: &str, numbers: std::ops::Range<u64>| {
            for number in numbers {
                kept.lock().unwrap().push(line(app, number, "text"));
            }
            output.write().unwrap();
            // The next write finds the file full.
            output.recent_bytes = MAX_RECENT_BYTES;
        };
        log("quiet", 1..3);
        let first = fs::read(folder.path().join(RECENT)).unwrap();
        log("noisy", 3..3000);
        log("noisy", 3000..6000);
        assert_eq!(fs::read(folder.path().join(RECENT)).unwrap(), b"");
        let numbers = || read(folder.path()).map(|line| line.number).collect::<Vec<_>>();
        let expected: Vec<u64> = (1..3).chain(4000..6000).collect();
        assert_eq!(numbers(), expected);

        // A crash has left lines that the snapshot has too, and a part of one.
        fs::write(folder.path().join(RECENT), [&first[..], b"{\"at\":1,"].concat()).unwrap();
        assert_eq!(numbers(), expected);
    }

    #[test]
    fn the_files_stay_within_their_limits() {
        let folder = tempfile::tempdir().unwrap();
        let kept = Kept::default();
        let mut output = Output::open(folder.path(), Arc::clone(&kept)).unwrap();
        let size =
            |name| fs::metadata(folder.path().join(name)).map_or(0, |file| file.len() as usize);
        for number in 1..=600 {
            kept.lock().unwrap().push(line("noisy", number, &"\0".repeat(8000)));
            output.write().unwrap();
            assert!(size(RECENT) <= MAX_RECENT_BYTES);
            assert!(size(SNAPSHOT) <= super::super::buffer::MAX_BYTES);
        }
        assert_eq!(read(folder.path()).last().unwrap().number, 600);
    }
}
