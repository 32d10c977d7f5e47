//! Each app's limits on SQLite's heap, write-ahead logs and temporary files.
//!
//! SQLite has such limits only for a whole process, or not at all. So a thread names the database that it works for
//! ([`Quota::enter`]), and the allocator and the file system that SQLite is given charge its app.

pub(super) mod file_system;
pub(super) mod heap;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Notify;
use wattle_node_storage::cost::DiskMeter;
use wattle_node_storage::state::{Reserve, Room};

/// Maximum heap of all SQLite connections of one app, in bytes.
pub(super) const MAX_HEAP: usize = 256 << 20;

/// The disk space for logs and temporary files that an app gets even on a full disk, in bytes: deleting needs some.
const MIN_DISK: u64 = 1 << 20;

/// Files are charged in steps of this many bytes, and the free space is checked for each step.
const DISK_STEP: u64 = 64 << 10;

/// The apps that have open databases, by their folders.
static APPS: Mutex<BTreeMap<PathBuf, Weak<AppUsage>>> = Mutex::new(BTreeMap::new());

thread_local! {
    static CURRENT: RefCell<Option<Arc<Quota>>> = const { RefCell::new(None) };
    /// Charges the writes of this thread to the store of [`CURRENT`].
    static METER: RefCell<Option<DiskMeter>> = const { RefCell::new(None) };
}

/// The resources that all databases of one app use, in bytes.
#[derive(Default)]
pub(super) struct AppUsage {
    heap: AtomicUsize,
    /// Write-ahead logs and temporary files.
    disk: AtomicU64,
    /// Wakes all of the app's databases when one is refused space: their idle logs may hold it.
    pub(super) disk_refused: Notify,
}

impl AppUsage {
    fn of(folder: &Path) -> Arc<Self> {
        let mut apps = APPS.lock();
        apps.retain(|_, app| app.strong_count() > 0);
        apps.get(folder).and_then(Weak::upgrade).unwrap_or_else(|| {
            let app = Arc::default();
            apps.insert(folder.to_owned(), Arc::downgrade(&app));
            app
        })
    }

    pub(super) fn heap(&self) -> usize {
        self.heap.load(Ordering::Relaxed)
    }

    /// Charges `bytes` of heap. Returns false if that would exceed the limit.
    pub(super) fn take_heap(&self, bytes: usize) -> bool {
        let add = |used: usize| used.checked_add(bytes).filter(|total| *total <= MAX_HEAP);
        self.heap.try_update(Ordering::Relaxed, Ordering::Relaxed, add).is_ok()
    }

    pub(super) fn release_heap(&self, bytes: usize) {
        self.heap.fetch_sub(bytes, Ordering::Relaxed);
    }
}

/// One database's part in the limits of its app.
pub(super) struct Quota {
    pub(super) app: Arc<AppUsage>,
    /// The database's folder, which takes its temporary files too.
    pub(super) folder: PathBuf,
    reserve: Reserve,
    /// Whether the disk was nearly full when the last write began.
    was_nearly_full: AtomicBool,
    /// Shared by all connections that have the write-ahead log open.
    wal: Mutex<Weak<FileCharge>>,
    /// Held while the log is emptied. SQLite does not wait for another checkpoint, but fails at once.
    pub(super) checkpoint: Mutex<()>,
}

/// Charges the work of this thread to a database until it is dropped.
pub(super) struct Entered(Option<Arc<Quota>>);

impl Quota {
    /// The quota of the database in the file `APP/PROVIDER/DATABASE/FILE`.
    pub(super) fn new(file: &Path) -> Arc<Self> {
        let above = |levels| file.ancestors().nth(levels).unwrap_or(file);
        let (app, folder) = (AppUsage::of(above(3)), above(1));
        let reserve = Reserve::of(folder);
        let (was_nearly_full, wal, checkpoint) = Default::default();
        Arc::new(Self { app, folder: folder.to_owned(), reserve, was_nearly_full, wal, checkpoint })
    }

    /// The quota of databases that have no files. It is shared with no other.
    pub(super) fn in_memory() -> Arc<Self> {
        let (app, folder, wal, checkpoint) =
            (Arc::default(), PathBuf::new(), Mutex::default(), Mutex::default());
        let was_nearly_full = AtomicBool::new(false);
        Arc::new(Self {
            app,
            reserve: Reserve::of(&folder),
            was_nearly_full,
            folder,
            wal,
            checkpoint,
        })
    }

    pub(super) fn enter(self: &Arc<Self>) -> Entered {
        Entered(CURRENT.replace(Some(Arc::clone(self))))
    }

    /// Calls `read` with the quota that this thread has entered, if any.
    pub(super) fn current<T>(read: impl FnOnce(&Arc<Self>) -> T) -> Option<T> {
        CURRENT.try_with(|current| current.borrow().as_ref().map(read)).ok().flatten()
    }

    /// Charges what this thread writes to its database's store, until it leaves that database. It takes two system calls, so
    /// it begins only with the first access to a file.
    fn start_meter() {
        Self::current(|quota| {
            let start = || DiskMeter::of_folder(quota.folder.parent().unwrap_or(&quota.folder));
            _ = METER.try_with(|meter| _ = meter.borrow_mut().get_or_insert_with(start));
        });
    }

    /// Records the `room` with which a write to this thread's database begins.
    pub(super) fn note_room(room: Room) {
        Self::current(|quota| {
            quota.was_nearly_full.store(room.is_nearly_full(), Ordering::Relaxed);
        });
    }

    /// Whether the disk of this thread's database is nearly full, or was when the write began and its limits were set. A
    /// statement can't cause that on a disk with much room, since it gets only half of the free space.
    pub(super) fn is_disk_nearly_full() -> bool {
        let is_nearly_full = |quota: &Arc<Self>| {
            // It explains one failure. Later reads are judged by the present.
            quota.was_nearly_full.swap(false, Ordering::Relaxed)
                || quota.reserve.room().is_some_and(|room| room.is_nearly_full())
        };
        Self::current(is_nearly_full).unwrap_or(false)
    }

    /// The charge for the write-ahead log.
    pub(super) fn wal(self: &Arc<Self>) -> Arc<FileCharge> {
        let mut wal = self.wal.lock();
        wal.upgrade().unwrap_or_else(|| {
            let charge = self.new_file();
            *wal = Arc::downgrade(&charge);
            charge
        })
    }

    /// The charge for a new, empty file.
    pub(super) fn new_file(self: &Arc<Self>) -> Arc<FileCharge> {
        Arc::new(FileCharge { quota: Arc::clone(self), bytes: Mutex::new(0) })
    }
}

impl Drop for Entered {
    fn drop(&mut self) {
        drop(METER.take());
        CURRENT.set(self.0.take());
    }
}

/// The disk space that is charged for one file, until this is dropped.
pub(super) struct FileCharge {
    quota: Arc<Quota>,
    bytes: Mutex<u64>,
}

impl FileCharge {
    /// Charges the file's growth to `size`. Returns false if the app would then have more than it leaves free.
    pub(super) fn grow_to(&self, size: u64) -> bool {
        let mut bytes = self.bytes.lock();
        if size <= *bytes {
            return true;
        }
        let more = size.next_multiple_of(DISK_STEP) - *bytes;
        let free = self.quota.reserve.left_for_transient().unwrap_or(u64::MAX);
        let limit = free.saturating_sub(more).max(MIN_DISK);
        let add = |used: u64| used.checked_add(more).filter(|total| *total <= limit);
        let disk = &self.quota.app.disk;
        let is_granted = disk.try_update(Ordering::Relaxed, Ordering::Relaxed, add).is_ok();
        if is_granted {
            *bytes += more;
        } else {
            self.quota.app.disk_refused.notify_waiters();
        }
        is_granted
    }

    /// Records the size that the file has.
    pub(super) fn set(&self, size: u64) {
        let mut bytes = self.bytes.lock();
        self.quota.app.disk.fetch_add(size, Ordering::Relaxed);
        self.quota.app.disk.fetch_sub(*bytes, Ordering::Relaxed);
        *bytes = size;
    }
}

impl Drop for FileCharge {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests;
