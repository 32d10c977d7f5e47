//! Disk space that is reserved for the node's own writes: records, the audit log and certificates. Otherwise a
//! component that fills the disk would block those too.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use parking_lot::Mutex;
use wattle_contracts::wire::reasons::Reason;

/// Size of the reserve, in bytes: enough for records and the audit log for a long time, and for the pages that
/// deletions need.
const MAX_RESERVE_BYTES: u64 = 256 << 20;
/// On a small disk, the reserve is the disk's size divided by this.
const RESERVE_FRACTION: u64 = 20;
/// Interval between queries of the free space. In between, the written bytes are counted.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The free space is queried early once the reserve divided by this has been written.
const CHECK_EARLIER_FRACTION: u64 = 4;
/// The file is compacted once its size divided by this has been deleted.
const COMPACT_FRACTION: u64 = 8;

/// The free and total space of a disk, in bytes.
#[derive(Debug, Clone, Copy)]
pub struct Room {
    free: u64,
    total: u64,
}

impl Room {
    fn of(path: &Path) -> std::io::Result<Self> {
        let disk = rustix::fs::statvfs(path)?;
        let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
        // Blocks that are reserved for root are not available to components.
        Ok(Self { free: bytes(disk.f_bavail), total: bytes(disk.f_blocks) })
    }

    fn kept(self) -> u64 {
        MAX_RESERVE_BYTES.min(self.total / RESERVE_FRACTION)
    }

    /// The number of bytes that may still be stored.
    pub fn left(&self) -> u64 {
        self.free.saturating_sub(self.kept())
    }

    /// Whether less than the size of the reserve is left. A write that does not fit then is not to blame.
    pub fn is_nearly_full(&self) -> bool {
        self.free < self.kept().saturating_mul(2)
    }
}

type Probe = Box<dyn Fn() -> std::io::Result<Room> + Send + Sync>;

/// The room on the disk of the database's file.
pub struct Reserve {
    probe: Probe,
    look: Duration,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    seen: Option<Seen>,
    /// Net bytes deleted since the last compaction.
    deleted: u64,
}

/// The result of the last query.
struct Seen {
    at: Instant,
    room: Room,
    written: u64,
}

impl Reserve {
    /// The reserve of the disk that `path` is on.
    pub fn of(path: &Path) -> Self {
        let path = path.to_path_buf();
        Self {
            probe: Box::new(move || Room::of(&path)),
            look: CHECK_INTERVAL,
            state: Mutex::default(),
        }
    }

    /// Whether `bytes` more may be stored.
    pub fn check(&self, bytes: u64) -> Result<()> {
        self.check_at(Instant::now(), bytes)
    }

    /// The number of bytes that may still be stored; `None` if the free space is unknown.
    pub fn left(&self) -> Option<u64> {
        self.room().map(|room| room.left())
    }

    /// The free bytes for files that live only as long as a statement. They include half of the reserve, since
    /// deleting rows needs such files.
    pub fn left_for_transient(&self) -> Option<u64> {
        let room = (self.probe)().ok()?;
        Some(room.free.saturating_sub(room.kept() / 2))
    }

    /// The current space of the disk; `None` if it is unknown.
    pub fn room(&self) -> Option<Room> {
        (self.probe)().ok()
    }

    /// Whether a file of `size` bytes that was refused is too large, as opposed to the disk being full without it.
    /// `written` bytes of it are on the disk.
    pub fn is_too_large(&self, size: u64, written: u64) -> bool {
        self.room().is_some_and(|room| {
            let without = Room { free: room.free.saturating_add(written), ..room };
            size > room.kept() && !without.is_nearly_full()
        })
    }

    /// Records that `bytes` were deleted. That frees space inside the file, which the file system does not see.
    pub(super) fn deleted(&self, bytes: u64) {
        let mut state = self.state.lock();
        state.deleted = state.deleted.saturating_add(bytes);
    }

    /// Whether the file, of `size` bytes, should be compacted because the disk needs its deleted space. A small gain
    /// is not worth it, since compaction itself needs space.
    pub(super) fn needs_compaction(&self, size: impl FnOnce() -> u64) -> bool {
        let deleted = self.state.lock().deleted;
        let is_worth_it = |room: Room| {
            deleted >= (room.kept() / CHECK_EARLIER_FRACTION).max(size() / COMPACT_FRACTION)
        };
        deleted > 0 && (self.probe)().ok().filter(Room::is_nearly_full).is_some_and(is_worth_it)
    }

    /// Records that the file was compacted.
    pub(super) fn note_compacted(&self) {
        *self.state.lock() = State::default();
    }

    fn check_at(&self, now: Instant, bytes: u64) -> Result<()> {
        let mut state = self.state.lock();
        let holds = state.seen.as_ref().is_some_and(|seen| {
            let soon =
                seen.written.saturating_add(bytes) > seen.room.kept() / CHECK_EARLIER_FRACTION;
            now.saturating_duration_since(seen.at) < self.look && !soon
        });
        if !holds {
            match (self.probe)() {
                Ok(room) => state.seen = Some(Seen { at: now, room, written: 0 }),
                // The write itself will report a disk problem.
                Err(error) => {
                    tracing::debug!(%error, "can't learn how much room the disk has");
                    return Ok(());
                }
            }
        }
        let Some(seen) = state.seen.as_mut() else { return Ok(()) };
        let free = seen.room.free.saturating_sub(seen.written);
        let kept = seen.room.kept();
        if free < kept.saturating_add(bytes) {
            let (free, kept) = (free >> 20, kept >> 20);
            bail!(Reason::DiskFull.with(format_args!(
                "{free} MiB are free, and {kept} MiB of them are kept for records and the audit \
                 log; what is stored can be read and deleted, which makes room for more within \
                 seconds; see: wattle help full-disk"
            )));
        }
        seen.written = seen.written.saturating_add(bytes);
        state.deleted = state.deleted.saturating_sub(bytes);
        Ok(())
    }
}

/// A disk whose free space a test controls.
#[cfg(test)]
#[derive(Clone)]
pub(super) struct TestDisk(std::sync::Arc<std::sync::atomic::AtomicU64>);

#[cfg(test)]
impl TestDisk {
    const TOTAL: u64 = 1 << 41;

    /// A disk with 1 TiB free, which is queried on each check.
    pub(super) fn new() -> (Self, Reserve) {
        let disk = Self(std::sync::Arc::new((1 << 40).into()));
        let own = disk.clone();
        let free = move || own.0.load(std::sync::atomic::Ordering::SeqCst);
        let probe = Box::new(move || Ok(Room { free: free(), total: Self::TOTAL }));
        (disk, Reserve { probe, look: Duration::ZERO, state: Mutex::default() })
    }

    pub(super) fn set_free(&self, bytes: u64) {
        self.0.store(bytes, std::sync::atomic::Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    const GIB: u64 = 1 << 30;

    #[test]
    fn the_reserve_is_left_free() {
        let (disk, reserve) = TestDisk::new();
        reserve.check(GIB).unwrap();
        disk.set_free(MAX_RESERVE_BYTES + 100);
        reserve.check(100).unwrap();
        let why = reserve.check(101).unwrap_err().to_string();
        assert!(why.contains("256 MiB are free") && why.contains("nearly full"), "{why}");
        disk.set_free(MAX_RESERVE_BYTES - 1);
        reserve.check(0).unwrap_err();
        disk.set_free(GIB);
        reserve.check(0).unwrap();
        assert_eq!(reserve.left(), Some(GIB - MAX_RESERVE_BYTES));
    }

    #[test]
    fn a_small_disk_reserves_a_fraction_of_its_size() {
        assert_eq!(Room { free: 0, total: 100 * GIB }.kept(), MAX_RESERVE_BYTES);
        assert_eq!(Room { free: 0, total: 20 << 20 }.kept(), 1 << 20);
    }

    #[test]
    fn free_space_is_queried_once_a_second_or_after_large_writes() {
        let asked = Arc::<AtomicUsize>::default();
        let counted = Arc::clone(&asked);
        let probe = Box::new(move || {
            counted.fetch_add(1, Ordering::SeqCst);
            Ok(Room { free: 2 * MAX_RESERVE_BYTES, total: 100 * GIB })
        });
        let reserve = Reserve { probe, look: CHECK_INTERVAL, state: Mutex::default() };
        let begun = Instant::now();
        for _ in 0..100 {
            reserve.check_at(begun, 1000).unwrap();
        }
        assert_eq!(asked.load(Ordering::SeqCst), 1);
        reserve.check_at(begun + CHECK_INTERVAL, 1000).unwrap();
        assert_eq!(asked.load(Ordering::SeqCst), 2);
        reserve
            .check_at(begun + CHECK_INTERVAL, MAX_RESERVE_BYTES / CHECK_EARLIER_FRACTION)
            .unwrap();
        assert_eq!(asked.load(Ordering::SeqCst), 3);
        // More than the free space is refused, however recent the last query.
        reserve.check_at(begun + CHECK_INTERVAL, 2 * MAX_RESERVE_BYTES).unwrap_err();
    }

    #[test]
    fn a_nearly_full_disk_triggers_compaction_of_deleted_space() {
        let (disk, reserve) = TestDisk::new();
        let needs_compaction = || reserve.needs_compaction(|| 2 * GIB);
        reserve.deleted(GIB);
        assert!(!needs_compaction(), "there is enough");
        disk.set_free(MAX_RESERVE_BYTES);
        assert!(needs_compaction());
        reserve.note_compacted();
        assert!(!needs_compaction(), "there is none");
        reserve.deleted(GIB / 8);
        assert!(!needs_compaction(), "it is not worth it");
        reserve.deleted(GIB / 8);
        assert!(needs_compaction());
        disk.set_free(1 << 40);
        reserve.check(GIB / 8).unwrap();
        disk.set_free(MAX_RESERVE_BYTES);
        assert!(!needs_compaction(), "it was used again");
    }

    #[test]
    fn a_real_disk_reports_its_free_space() {
        let folder = tempfile::tempdir().unwrap();
        let room = Room::of(folder.path()).unwrap();
        assert!(room.total > 0 && room.free <= room.total, "{room:?}");
        assert!(Room::of(&folder.path().join("nothing")).is_err());
        // If the free space is unknown, the write decides.
        Reserve::of(&folder.path().join("nothing")).check(1).unwrap();
    }
}
