//! Many more log lines than the buffer keeps: those of a node at an offline site, and their copy at its office.
//!
//! Each app has a folder of files with one line of JSON for each log line, named after the number of the first. An app's
//! lines are counted, so a reader can tell how many are missing.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use wattle_contracts::id::AppName;
use wattle_node_api::LogLine;
use wattle_node_local::data_dir::make_private_folder;

/// Maximum size of a spool, in bytes. Beyond it, the app with the most loses its oldest file.
pub(crate) const MAX_SPOOL_BYTES: u64 = 256 << 20;

/// The size at which a file is full, in bytes.
const FILE_BYTES: u64 = 1 << 20;

/// The log lines of one node, on disk.
pub(crate) struct Spool {
    folder: PathBuf,
    apps: BTreeMap<AppName, AppSpool>,
}

/// A log line, and its count among the lines of its app.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SpooledLine {
    pub(crate) count: u64,
    pub(crate) line: LogLine,
}

/// The number and the count of an app's last line.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct LinePosition {
    pub(crate) number: u64,
    pub(crate) count: u64,
}

#[derive(Default)]
struct AppSpool {
    /// The number of the first line and the size of each file, oldest first.
    files: VecDeque<(u64, u64)>,
    last: LinePosition,
    /// Whether a crash has cut the last line short.
    is_torn: bool,
}

impl SpooledLine {
    pub(crate) fn position(&self) -> LinePosition {
        LinePosition { number: self.line.number, count: self.count }
    }

    /// The readable lines of a file, which may be gone.
    pub(crate) fn read(path: &Path) -> io::Result<Vec<Self>> {
        Ok(Self::parse(&unless_missing(fs::read(path))?).collect())
    }

    fn parse(bytes: &[u8]) -> impl DoubleEndedIterator<Item = Self> {
        bytes.split(|byte| *byte == b'\n').filter_map(|text| serde_json::from_slice(text).ok())
    }
}

impl Spool {
    /// Opens the spool in `folder`, which need not exist.
    pub(crate) fn open(folder: PathBuf) -> io::Result<Self> {
        let mut spool = Self { folder, apps: BTreeMap::new() };
        for name in names_in(&spool.folder)? {
            let Ok(app) = name.parse::<AppName>() else { continue };
            let mut kept = AppSpool::default();
            for name in names_in(&spool.folder.join(name))? {
                if let Some(Ok(first)) = name.strip_suffix(".log").map(str::parse) {
                    let size =
                        fs::metadata(file(&spool.folder, &app, first)).map(|file| file.len());
                    kept.files.push_back((first, unless_missing(size)?));
                }
            }
            for (first, _) in kept.files.iter().rev() {
                let bytes = unless_missing(fs::read(file(&spool.folder, &app, *first)))?;
                kept.is_torn |= bytes.last().is_some_and(|byte| *byte != b'\n');
                if let Some(last) = SpooledLine::parse(&bytes).next_back() {
                    kept.last = last.position();
                    break;
                }
            }
            spool.apps.insert(app, kept);
        }
        Ok(spool)
    }

    /// The apps with their last lines, the one with the fewest bytes first.
    pub(crate) fn positions(&self) -> Vec<(AppName, LinePosition)> {
        let mut apps: Vec<_> = self.apps.iter().collect();
        apps.sort_by_key(|(_, kept)| kept.bytes());
        apps.into_iter().map(|(app, kept)| (app.clone(), kept.last)).collect()
    }

    pub(crate) fn last(&self, app: &AppName) -> LinePosition {
        self.apps.get(app).map(|kept| kept.last).unwrap_or_default()
    }

    /// The files that may have lines of `app` with numbers above `number`, oldest first.
    pub(crate) fn files_after(&self, app: &AppName, number: u64) -> Vec<PathBuf> {
        let Some(kept) = self.apps.get(app).filter(|kept| kept.last.number > number) else {
            return Vec::new();
        };
        let start = kept.files.partition_point(|(first, _)| *first <= number).saturating_sub(1);
        kept.files.range(start..).map(|(first, _)| file(&self.folder, app, *first)).collect()
    }

    /// Counts lines of `app` that were dropped before they got here.
    pub(crate) fn skip(&mut self, app: &AppName, lines: u64) {
        self.apps.entry(app.clone()).or_default().last.count += lines;
    }

    /// Appends lines with rising numbers. They are counted even if that fails.
    pub(crate) fn append(&mut self, app: &AppName, lines: &[SpooledLine]) -> io::Result<()> {
        let kept = self.apps.entry(app.clone()).or_default();
        kept.last = lines.last().map_or(kept.last, SpooledLine::position);
        let mut lines = lines.iter().peekable();
        while let Some(next) = lines.peek() {
            if kept.is_torn || kept.files.back().is_none_or(|(_, size)| *size >= FILE_BYTES) {
                make_private_folder(&self.folder.join(app.as_str()))?;
                kept.files.push_back((next.line.number, 0));
                kept.is_torn = false;
            }
            let Some((first, size)) = kept.files.back_mut() else { break };
            let mut text = Vec::new();
            while let Some(line) = lines.next_if(|_| *size + (text.len() as u64) < FILE_BYTES) {
                serde_json::to_writer(&mut text, line)?;
                text.push(b'\n');
            }
            let path = file(&self.folder, app, *first);
            let mut file = OpenOptions::new().create(true).append(true).mode(0o600).open(path)?;
            file.write_all(&text).inspect_err(|_| _ = file.set_len(*size))?;
            *size += text.len() as u64;
        }
        Ok(())
    }

    /// Makes the lines of `app` with numbers above `number` durable.
    pub(crate) fn sync(&self, app: &AppName, number: u64) -> io::Result<()> {
        let folders = [self.folder.join(app.as_str()), self.folder.clone()];
        let mut paths = self.files_after(app, number).into_iter().chain(folders);
        paths.try_for_each(|path| unless_missing(File::open(path).and_then(|file| file.sync_all())))
    }

    /// Deletes files until at most `limit` bytes remain.
    pub(crate) fn prune(&mut self, limit: u64) -> io::Result<()> {
        while self.apps.values().map(AppSpool::bytes).sum::<u64>() > limit
            && let Some((app, kept)) = self.apps.iter_mut().max_by_key(|(_, kept)| kept.bytes())
            && let Some((first, _)) = kept.files.pop_front()
        {
            unless_missing(fs::remove_file(file(&self.folder, app, first)))?;
        }
        Ok(())
    }
}

impl AppSpool {
    fn bytes(&self) -> u64 {
        self.files.iter().map(|(_, size)| size).sum()
    }
}

/// The sorted names in `folder`, which need not exist.
pub(crate) fn names_in(folder: &Path) -> io::Result<Vec<String>> {
    let name =
        |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().to_string_lossy().into_owned());
    let mut names: Vec<String> =
        unless_missing(fs::read_dir(folder).and_then(|all| all.map(name).collect()))?;
    names.sort_unstable();
    Ok(names)
}

fn file(spool: &Path, app: &AppName, first: u64) -> PathBuf {
    spool.join(app.as_str()).join(format!("{first:020}.log"))
}

fn unless_missing<T: Default>(result: io::Result<T>) -> io::Result<T> {
    result.or_else(
        |error| if error.kind() == ErrorKind::NotFound { Ok(T::default()) } else { Err(error) },
    )
}

#[cfg(test)]
mod tests {
    use super::super::buffer::tests::line;
    use super::*;

    fn append(spool: &mut Spool, app: &str, numbers: std::ops::Range<u64>) {
        let text = "x".repeat(8000);
        let line = |count| SpooledLine { count, line: LogLine::clone(&line(app, count, &text)) };
        spool.append(&app.parse().unwrap(), &numbers.map(line).collect::<Vec<_>>()).unwrap();
    }

    fn counts(spool: &Spool, app: &str) -> Vec<u64> {
        let files = spool.files_after(&app.parse().unwrap(), 0).into_iter();
        files.flat_map(|path| SpooledLine::read(&path).unwrap()).map(|line| line.count).collect()
    }

    #[test]
    fn the_noisiest_app_loses_its_oldest_lines_and_a_torn_line_harms_no_other() {
        let folder = tempfile::tempdir().unwrap();
        let mut spool = Spool::open(folder.path().into()).unwrap();
        append(&mut spool, "quiet", 1..3);
        append(&mut spool, "noisy", 1..401);
        spool.prune(2 * FILE_BYTES).unwrap();
        let quiet = spool.files_after(&"quiet".parse().unwrap(), 0).remove(0);
        OpenOptions::new().append(true).open(quiet).unwrap().write_all(b"{\"count\":3,").unwrap();

        let mut spool = Spool::open(folder.path().into()).unwrap();
        append(&mut spool, "quiet", 3..4);
        assert_eq!(counts(&spool, "quiet"), [1, 2, 3]);
        let noisy = counts(&spool, "noisy");
        assert!(noisy[0] > 130 && noisy.iter().copied().eq(noisy[0]..401), "{noisy:?}");
        assert_eq!(spool.positions()[1].1, LinePosition { number: 400, count: 400 });
    }
}
