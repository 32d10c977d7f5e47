//! Turns SQLite's POSIX locks into open file description (OFD) locks.
//!
//! A process loses its POSIX locks on a file when it closes any descriptor of that file, as a check or a copy does. Another
//! program then takes itself for the database's last user, and deletes the log. OFD locks survive that, and exclude other
//! programs in the same way.

#![expect(unsafe_code, reason = "SQLite takes a system call only through its C interface")]

use std::collections::BTreeMap;
use std::ffi::{c_int, c_short, c_void};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::mem::{self, ManuallyDrop};
use std::os::fd::{AsRawFd as _, FromRawFd as _};
use std::os::unix::fs::MetadataExt as _;
use std::ptr;
use std::sync::Arc;

use parking_lot::Mutex;
use rusqlite::ffi;

/// Whether the target has the constants and the layout below, and passes variadic arguments like fixed ones.
pub(super) const IS_SUPPORTED: bool = cfg!(all(
    target_os = "linux",
    target_pointer_width = "64",
    any(target_arch = "x86_64", target_arch = "aarch64", target_arch = "riscv64")
));

const F_GETLK: c_int = 5;
const F_SETLKW: c_int = 7;
const F_OFD_GETLK: c_int = 36;
const F_UNLCK: c_short = 2;

/// The offset of the first lock in a database. The locks of a `-shm` file are below it.
const PENDING_BYTE: i64 = 1 << 30;

/// The offset of the range that stays locked while any connection uses the database.
const SHARED_FIRST: i64 = PENDING_BYTE + 2;

/// The descriptor that holds the locks of each locked database, by device and inode. SQLite may lock through one
/// connection's descriptor and unlock through another's. It serializes these calls for each file.
static HOLDERS: Mutex<BTreeMap<(u64, u64), Arc<File>>> = Mutex::new(BTreeMap::new());

/// Linux's `struct flock`.
#[repr(C)]
struct Flock {
    kind: c_short,
    _whence: c_short,
    start: i64,
    length: i64,
    pid: c_int,
}

type Fcntl = unsafe extern "C" fn(c_int, c_int, *mut c_void) -> c_int;

unsafe extern "C" {
    fn fcntl(descriptor: c_int, command: c_int, ...) -> c_int;
}

/// Replaces SQLite's `fcntl`, and initializes SQLite.
///
/// # Safety
///
/// No database is open, and no other thread uses SQLite.
pub(super) unsafe fn install() {
    if !IS_SUPPORTED {
        return;
    }
    // SAFETY: the default VFS is never freed, and casts the function back before calling it.
    unsafe {
        let vfs = ffi::sqlite3_vfs_find(ptr::null());
        if let Some(replace) = vfs.as_ref().and_then(|vfs| vfs.xSetSystemCall) {
            let call = mem::transmute::<Fcntl, unsafe extern "C" fn()>(control);
            replace(vfs, c"fcntl".as_ptr(), Some(call));
        }
    }
}

unsafe extern "C" fn control(descriptor: c_int, command: c_int, argument: *mut c_void) -> c_int {
    // SAFETY: SQLite passes an open descriptor, and with a lock command a `struct flock` in which only `pid` may be unset.
    unsafe {
        if !(F_GETLK..=F_SETLKW).contains(&command) || descriptor < 0 {
            return fcntl(descriptor, command, argument);
        }
        let request = argument.cast::<Flock>();
        let (kind, start, length) = ((*request).kind, (*request).start, (*request).length);
        // All connections share one descriptor of a `-shm` file.
        if length > 0 && start < PENDING_BYTE {
            return lock(descriptor, command, request);
        }
        // Each failure leaves its cause in `errno`, where SQLite reads it.
        let file = ManuallyDrop::new(File::from_raw_fd(descriptor));
        let Ok(metadata) = file.metadata() else { return -1 };
        let id = (metadata.dev(), metadata.ino());
        let holder = HOLDERS.lock().get(&id).cloned();
        match holder {
            Some(holder) => {
                if kind == F_UNLCK && length == 0 {
                    HOLDERS.lock().remove(&id);
                }
                lock(holder.as_raw_fd(), command, request)
            }
            None if command != F_GETLK && kind != F_UNLCK && start == SHARED_FIRST => {
                let Ok(holder) = file.try_clone() else { return -1 };
                let code = lock(descriptor, command, request);
                if code == 0 {
                    HOLDERS.lock().insert(id, Arc::new(holder));
                }
                code
            }
            None => lock(descriptor, command, request),
        }
    }
}

/// Runs the OFD form of a POSIX lock command, or the command itself on a kernel without OFD locks.
///
/// # Safety
///
/// `request` is valid for reads and writes.
unsafe fn lock(descriptor: c_int, command: c_int, request: *mut Flock) -> c_int {
    // SAFETY: guaranteed by the caller.
    unsafe {
        (*request).pid = 0;
        match fcntl(descriptor, command - F_GETLK + F_OFD_GETLK, request) {
            -1 if io::Error::last_os_error().kind() == ErrorKind::InvalidInput => {
                fcntl(descriptor, command, request)
            }
            code => code,
        }
    }
}
