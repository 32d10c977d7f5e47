//! The stamped effects that a replica has applied, kept on its disk for followers that are away. Its log keeps them only
//! for other replicas.
//!
//! ```text
//! file  = frame*                       named after the index of its first change
//! frame = length:u32 checksum:u64 (previous point, change)
//! ```
//!
//! A member's journal ends at its data, or is empty. It never holds the store up: without room, it drops its oldest
//! files, and a follower that needed them reports a gap.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use bytes::{Buf as _, BufMut as _};
use tokio::sync::OwnedMutexGuard;
use tokio::task::spawn_blocking;
use wattle_contracts::wire;
use wattle_mesh_core::following::{Change, Point, is_mark};
use wattle_node_local::data_dir::{make_private_folder, open_private, replace_file};
use wattle_node_storage::cost::DiskMeter;
use wattle_node_storage::state::Reserve;
use xxhash_rust::xxh3::xxh3_64;

/// The size from which a new file begins, in bytes. A file is read as a whole.
const FILE_BYTES: u64 = 256 << 10;

/// Maximum size of a journal, in bytes, and the number of times that it must fit into the disk's free space.
const MAX_BYTES: u64 = 1 << 30;
const FREE_SPACE_FACTOR: u64 = 4;

/// The file with the index at which the replica's copy began, and the state there. That entry need not be an effect.
const BASE_FILE: &str = "base";

/// A change, after the point that precedes it. A missing file breaks that link.
pub(super) type Frame = (Option<Point>, Change);

/// The journal of one replica. Everything that touches its files blocks.
#[derive(Default)]
pub(super) struct Journal {
    /// `None` until it is opened.
    folder: Option<PathBuf>,
    /// The first index and the size of each file.
    files: VecDeque<(u64, u64)>,
    /// The replica's log has these until the next flush. Followers get them from memory.
    unwritten: Vec<Frame>,
    unsynced: Vec<u64>,
    end: Option<Point>,
}

/// The lock on a journal. It travels to the blocking thread, so that a caller who gives up leaves no work half done.
pub(super) struct LockedJournal(Option<OwnedMutexGuard<Journal>>);

impl LockedJournal {
    /// Opens the journal in `folder`, unless it is open.
    pub(super) async fn new(
        guard: OwnedMutexGuard<Journal>,
        folder: impl FnOnce() -> PathBuf,
    ) -> Self {
        let folder = guard.folder.is_none().then(folder);
        let mut locked = Self(Some(guard));
        if let Some(folder) = folder {
            locked.or_clear(move |journal| journal.open(folder)).await;
        }
        locked
    }

    /// The point of its last change.
    pub(super) fn end(&self) -> Option<Point> {
        self.0.as_ref()?.end
    }

    pub(super) fn push(&mut self, change: Change) {
        if let Some(journal) = &mut self.0 {
            journal.push(change);
        }
    }

    pub(super) async fn clear(&mut self) -> io::Result<()> {
        self.with(Journal::clear).await
    }

    /// Runs `work`, and starts the journal anew if that fails.
    pub(super) async fn or_clear(
        &mut self,
        work: impl FnOnce(&mut Journal) -> io::Result<()> + Send + 'static,
    ) {
        if let Err(error) = self.with(work).await {
            tracing::warn!(%error, "a store's journal can't be kept, so its history may get a gap");
            _ = self.clear().await;
        }
    }

    pub(super) async fn with<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&mut Journal) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let mut guard = self.0.take().ok_or(ErrorKind::Interrupted)?;
        let work = move || {
            let _meter = guard.folder.as_deref().map(DiskMeter::of_folder);
            (work(&mut guard), guard)
        };
        let (outcome, guard) = spawn_blocking(work).await?;
        self.0 = Some(guard);
        outcome
    }
}

impl Journal {
    pub(super) fn open(&mut self, folder: PathBuf) -> io::Result<()> {
        let entries = match fs::read_dir(self.folder.insert(folder)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            if let Some(first) = entry.file_name().to_str().and_then(|name| name.parse().ok()) {
                self.files.push_back((first, entry.metadata()?.len()));
            }
        }
        self.files.make_contiguous().sort_unstable();
        self.cut_after(u64::MAX)
    }

    /// The point of its last change.
    pub(super) fn end(&self) -> Option<Point> {
        self.end
    }

    pub(super) fn push(&mut self, change: Change) {
        self.unwritten.push((self.end.replace(change.point), change));
    }

    /// Makes it end with the state at `index`, as before a replay. If it lacks that one, it no longer leads to the data.
    pub(super) fn rewind(&mut self, index: u64) -> io::Result<()> {
        self.write()?;
        self.cut_after(index)?;

        let base = || wire::decode::<(u64, Option<Point>)>(&fs::read(self.base_path()).ok()?).ok();
        if self.end.is_some_and(|end| end.index == index) || base() == Some((index, self.end)) {
            Ok(())
        } else {
            self.clear()
        }
    }

    /// Makes it durable, and drops the files for which there is no room.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        self.write()?;
        if self.unsynced.is_empty() {
            return Ok(());
        }
        for first in std::mem::take(&mut self.unsynced) {
            if self.files.iter().any(|(kept, _)| *kept == first) {
                File::open(self.path(first))?.sync_data()?;
            }
        }
        self.folder.iter().try_for_each(|folder| File::open(folder)?.sync_all())?;
        self.make_room()
    }

    /// Drops the files that are older than `keep` milliseconds, both at `now` and by the time of the last change.
    pub(super) fn expire(&mut self, now: u64, keep: u64) -> io::Result<()> {
        let cutoff = self.end.map_or(0, |end| end.stamp.time).min(now).saturating_sub(keep);
        while let Some(&(second, _)) = self.files.get(1)
            && self
                .read(second)?
                .first()
                .is_none_or(|(_, (_, next))| next.point.stamp.time < cutoff)
        {
            self.drop_oldest()?;
        }
        self.make_room()
    }

    /// The changes after `point`, of about `size` bytes. `None` if it does not have that point, or has lost the next.
    pub(super) fn after(&self, point: Point, size: usize) -> io::Result<Option<Vec<Change>>> {
        if self.end == Some(point) {
            return Ok(Some(Vec::new()));
        }

        let mut changes: Vec<Change> = Vec::new();
        for (previous, mut change) in self.frames_after(point.index, size)? {
            if previous != Some(changes.last().map_or(point, |last| last.point)) {
                break;
            }
            if is_mark(&change.effect) {
                change.effect.clear();
            }
            changes.push(change);
        }
        Ok(Some(changes).filter(|changes| !changes.is_empty()))
    }

    /// The first frame after `index`, and those that fit into `size` bytes with it. Their links may be broken.
    pub(super) fn frames_after(&self, index: u64, size: usize) -> io::Result<Vec<Frame>> {
        let mut frames = Vec::new();
        let mut bytes = 0;
        // Returns whether there is room for more.
        let mut take = |(previous, change): Frame| {
            bytes += size_of::<Point>() + change.effect.len();
            if bytes <= size || frames.is_empty() {
                frames.push((previous, change));
            }
            bytes < size
        };

        let known = self.unwritten.partition_point(|(_, change)| change.point.index <= index);
        let earlier = self.files.partition_point(|(first, _)| *first <= index);
        let start = if known == 0 { earlier.saturating_sub(1) } else { self.files.len() };
        for &(first, _) in self.files.range(start..) {
            let written = self.read(first)?.into_iter().map(|(_, frame)| frame);
            if !written.filter(|(_, change)| change.point.index > index).all(&mut take) {
                return Ok(frames);
            }
        }
        _ = self.unwritten.iter().skip(known).cloned().all(take);
        Ok(frames)
    }

    /// Replaces the changes after `index` by the `frames` of another journal.
    pub(super) fn replace_after(&mut self, index: u64, frames: Vec<Frame>) -> io::Result<()> {
        self.cut_after(index)?;
        self.end = frames.last().map(|(_, change)| change.point).or(self.end);
        self.unwritten = frames;
        self.write()
    }

    /// Notes durably that its end is the state at `index`.
    pub(super) fn note_base(&self, index: u64) -> io::Result<()> {
        let note = wire::encode(&(index, self.end)).map_err(io::Error::other)?;
        replace_file(&self.base_path(), &note).map_err(io::Error::other)
    }

    pub(super) fn clear(&mut self) -> io::Result<()> {
        *self = Self { folder: self.folder.take(), ..Self::default() };
        let Some(folder) = self.folder.as_ref().filter(|folder| folder.exists()) else {
            return Ok(());
        };
        fs::remove_dir_all(folder)?;
        File::open(folder.parent().unwrap_or(folder))?.sync_all()
    }

    /// Writes the waiting frames. After a failure, the next one has a broken link.
    fn write(&mut self) -> io::Result<()> {
        let mut frames = std::mem::take(&mut self.unwritten).into_iter().peekable();
        while let Some((_, next)) = frames.peek() {
            let open = self.files.back().copied().filter(|(_, size)| *size < FILE_BYTES);
            let (first, size) = open.unwrap_or((next.point.index, 0));
            let mut bytes = Vec::new();
            while let Some(frame) = frames.next_if(|_| size + (bytes.len() as u64) < FILE_BYTES) {
                let body = wire::encode(&frame).map_err(io::Error::other)?;
                bytes.put_u32(body.len() as u32);
                bytes.put_u64(xxh3_64(&body));
                bytes.put_slice(&body);
            }

            self.folder.iter().try_for_each(|folder| make_private_folder(folder))?;
            open_private(&self.path(first))?.write_all_at(&bytes, size)?;
            self.files.pop_back_if(|(last, _)| *last == first);
            self.files.push_back((first, size + bytes.len() as u64));
            self.unsynced.push(first);
            self.unsynced.dedup();
        }
        Ok(())
    }

    /// Drops the changes after `index`, and a frame that a crash has torn.
    fn cut_after(&mut self, index: u64) -> io::Result<()> {
        self.end = None;
        while let Some((first, _)) = self.files.pop_back() {
            let last =
                self.read(first)?.into_iter().rfind(|(_, (_, change))| change.point.index <= index);
            if let Some((size, (_, change))) = last {
                open_private(&self.path(first))?.set_len(size)?;
                self.files.push_back((first, size));
                self.end = Some(change.point);
                break;
            }
            fs::remove_file(self.path(first))?;
        }
        Ok(())
    }

    fn make_room(&mut self) -> io::Result<()> {
        let free = self.folder.as_ref().and_then(|folder| Reserve::of(folder).left());
        let limit = free.map_or(MAX_BYTES, |free| MAX_BYTES.min(free / FREE_SPACE_FACTOR));
        let mut size: u64 = self.files.iter().map(|(_, size)| size).sum();
        while size > limit && self.files.len() > 1 {
            size -= self.drop_oldest()?;
        }
        Ok(())
    }

    fn drop_oldest(&mut self) -> io::Result<u64> {
        let Some((first, size)) = self.files.pop_front() else { return Ok(0) };
        fs::remove_file(self.path(first)).map(|()| size)
    }

    /// The frames of a file up to the first damaged one, each with the offset of its end.
    fn read(&self, first: u64) -> io::Result<Vec<(u64, Frame)>> {
        let bytes = match fs::read(self.path(first)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            bytes => bytes?,
        };
        let mut rest = bytes.as_slice();
        let next = || {
            let length = rest.try_get_u32().ok()?;
            let checksum = rest.try_get_u64().ok()?;
            let body =
                rest.split_off(..length as usize).filter(|body| xxh3_64(body) == checksum)?;
            Some(((bytes.len() - rest.len()) as u64, wire::decode_large(body).ok()?))
        };
        Ok(std::iter::from_fn(next).collect())
    }

    fn base_path(&self) -> PathBuf {
        self.folder.clone().unwrap_or_default().join(BASE_FILE)
    }

    fn path(&self, first: u64) -> PathBuf {
        self.folder.clone().unwrap_or_default().join(first.to_string())
    }
}

#[cfg(test)]
pub(super) mod tests {
    use rand::rngs::SmallRng;
    use rand::{RngExt as _, SeedableRng as _};
    use wattle_mesh_core::following::EffectStamp;

    use super::*;

    pub(in crate::replicas) fn open(folder: &tempfile::TempDir) -> Journal {
        let mut journal = Journal::default();
        journal.open(folder.path().join("journal")).unwrap();
        journal
    }

    pub(in crate::replicas) fn change(index: u64, tenure: u64, size: usize) -> Change {
        let stamp = EffectStamp { tenure, epoch: 0, term: 0, time: index };
        Change { point: Point { index, stamp }, effect: vec![1; size].into() }
    }

    #[test]
    fn a_journal_has_exactly_the_applied_changes_after_any_crashes_and_replays() {
        let folder = tempfile::tempdir().unwrap();
        let mut random = SmallRng::seed_from_u64(1);
        let mut journal = open(&folder);
        let mut applied: Vec<Change> = Vec::new();
        let mut flushed = 0;
        for step in 0..150 {
            applied.push(change(
                2 * applied.len() as u64 + 2,
                step,
                random.random_range(0..90_000),
            ));
            journal.push(applied[applied.len() - 1].clone());
            if random.random_bool(0.2) {
                journal.flush().unwrap();
                flushed = applied.len();
            }

            let known = random.random_range(0..applied.len());
            let point = applied[known].point;
            assert!(journal.after(point, usize::MAX).unwrap().unwrap() == applied[known + 1..]);
            assert!(journal.after(change(point.index, 999, 0).point, 1).unwrap().is_none());

            if random.random_bool(0.15) {
                journal = open(&folder);
                applied.truncate(flushed);
                journal.rewind(2 * flushed as u64).unwrap();
            }
        }
    }

    #[test]
    fn a_journal_skips_no_change_that_is_damaged_missing_or_expired() {
        let folder = tempfile::tempdir().unwrap();
        let mut journal = open(&folder);
        (1..=8).for_each(|index| journal.push(change(index, 0, FILE_BYTES as usize)));
        journal.flush().unwrap();
        journal.expire(100, 4).unwrap();
        fs::remove_file(journal.path(5)).unwrap();
        open_private(&journal.path(7)).unwrap().write_all_at(b"x", 99).unwrap();

        let count = |index| {
            journal.after(change(index, 0, 0).point, usize::MAX).unwrap().map(|all| all.len())
        };
        assert_eq!([1, 2, 4, 5, 6, 7].map(count), [None, Some(2), None, Some(1), None, Some(1)]);

        journal.rewind(9).unwrap();
        assert_eq!(open(&folder).end, None);
    }
}
