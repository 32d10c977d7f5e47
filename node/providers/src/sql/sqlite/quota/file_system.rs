//! A VFS on top of SQLite's default one that charges write-ahead logs and temporary files to their app.
//!
//! It also puts temporary files beside their database. SQLite would put them into `/var/tmp` or `/tmp`, which may be
//! another disk, or memory.

#![expect(unsafe_code, reason = "SQLite takes a file system only through its C interface")]

use std::ffi::{CStr, c_char, c_int, c_void};
use std::os::unix::ffi::OsStringExt as _;
use std::ptr::{null, null_mut};
use std::sync::atomic::{AtomicPtr, Ordering};
use std::sync::{Arc, LazyLock};

use rusqlite::ffi::{self, sqlite3_file, sqlite3_io_methods, sqlite3_vfs};

use super::{FileCharge, Quota};

const NAME: &CStr = c"wattle-quota";

/// The VFS below this one. Set before this one is registered.
static BASE: AtomicPtr<sqlite3_vfs> = AtomicPtr::new(null_mut());

/// The state of a charged file. The file's `pMethods` points to it, and so to its first field.
#[repr(C)]
struct Charged {
    methods: sqlite3_io_methods,
    base: sqlite3_io_methods,
    charge: Arc<FileCharge>,
    /// The name of a temporary file, which must live until the file is closed.
    _name: Option<Vec<u8>>,
}

/// The name of this VFS, which is registered on first use. If that fails, so does opening a database with it.
pub(in crate::sql::sqlite) fn name() -> &'static CStr {
    static REGISTERED: LazyLock<&CStr> = LazyLock::new(|| {
        // SAFETY: a registered VFS lives as long as the process, and so does the copy, which is leaked. The base's
        // other functions work on a copy of it, since they read only fields that are copied.
        unsafe {
            let base = ffi::sqlite3_vfs_find(null());
            if !base.is_null() {
                BASE.store(base, Ordering::Release);
                let (name, open) = (NAME.as_ptr(), Some(open as _));
                let vfs = sqlite3_vfs { zName: name, pNext: null_mut(), xOpen: open, ..*base };
                ffi::sqlite3_vfs_register(Box::into_raw(Box::new(vfs)), 0);
            }
        }
        NAME
    });
    *REGISTERED
}

unsafe extern "C" fn open(
    _: *mut sqlite3_vfs,
    name: *const c_char,
    file: *mut sqlite3_file,
    flags: c_int,
    out_flags: *mut c_int,
) -> c_int {
    let (is_temporary, is_wal) = (name.is_null(), flags & ffi::SQLITE_OPEN_WAL != 0);
    let quota = Quota::current(Arc::clone).filter(|_| is_temporary || is_wal);
    let own_name = quota.as_deref().filter(|_| is_temporary).map(temporary_name);
    let name = own_name.as_ref().map_or(name, |name| name.as_ptr().cast());
    let base = BASE.load(Ordering::Acquire);
    // SAFETY: the arguments are SQLite's, and `file` has the size that the base needs. After a successful open,
    // `pMethods` points to the base's table. `close` frees the box.
    unsafe {
        let code = (*base)
            .xOpen
            .map_or(ffi::SQLITE_CANTOPEN, |open| open(base, name, file, flags, out_flags));
        let Some(quota) = quota.filter(|_| code == ffi::SQLITE_OK) else { return code };
        let base = *(*file).pMethods;
        let charge = if is_wal { quota.wal() } else { quota.new_file() };
        // A crash may have left a log. One that another connection has open is charged already.
        let mut size = 0;
        if Arc::strong_count(&charge) == 1
            && base.xFileSize.is_some_and(|read| read(file, &raw mut size) == ffi::SQLITE_OK)
        {
            charge.set(size.unsigned_abs());
        }
        let methods = sqlite3_io_methods {
            // Version 1 has no memory maps, through which a sort would write without `write`.
            iVersion: 1,
            xRead: Some(read),
            xWrite: Some(write),
            xTruncate: Some(truncate),
            xClose: Some(close),
            ..base
        };
        let charged = Box::new(Charged { methods, base, charge, _name: own_name });
        (*file).pMethods = Box::into_raw(charged).cast();
        code
    }
}

/// A new path in the database's folder, ended by two zeros as SQLite's own names are. It is unlinked when it is open.
fn temporary_name(quota: &Quota) -> Vec<u8> {
    let path = quota.folder.join(format!(".tmp-{:016x}", rand::random::<u64>()));
    let mut name = path.into_os_string().into_vec();
    name.extend([0, 0]);
    name
}

unsafe extern "C" fn read(
    file: *mut sqlite3_file,
    data: *mut c_void,
    length: c_int,
    offset: i64,
) -> c_int {
    // A checkpoint reads the log before it writes the database, whose file this VFS leaves alone.
    Quota::start_meter();
    // SAFETY: as in `write`.
    unsafe {
        let Charged { base, .. } = &*(*file).pMethods.cast::<Charged>();
        base.xRead.map_or(ffi::SQLITE_IOERR_READ, |read| read(file, data, length, offset))
    }
}

unsafe extern "C" fn write(
    file: *mut sqlite3_file,
    data: *const c_void,
    length: c_int,
    offset: i64,
) -> c_int {
    Quota::start_meter();
    // SAFETY: SQLite found this function through `pMethods`, which so points to a `Charged`.
    unsafe {
        let Charged { base, charge, .. } = &*(*file).pMethods.cast::<Charged>();
        if !charge.grow_to(offset.saturating_add(length.into()).unsigned_abs()) {
            return ffi::SQLITE_FULL;
        }
        base.xWrite.map_or(ffi::SQLITE_IOERR_WRITE, |write| write(file, data, length, offset))
    }
}

unsafe extern "C" fn truncate(file: *mut sqlite3_file, size: i64) -> c_int {
    // SAFETY: as in `write`.
    unsafe {
        let Charged { base, charge, .. } = &*(*file).pMethods.cast::<Charged>();
        let code =
            base.xTruncate.map_or(ffi::SQLITE_IOERR_TRUNCATE, |truncate| truncate(file, size));
        if code == ffi::SQLITE_OK {
            charge.set(size.unsigned_abs());
        }
        code
    }
}

unsafe extern "C" fn close(file: *mut sqlite3_file) -> c_int {
    // SAFETY: as in `write`. SQLite closes a file once, and calls none of its methods afterwards.
    unsafe {
        let charged = (*file).pMethods.cast::<Charged>().cast_mut();
        let code = (*charged).base.xClose.map_or(ffi::SQLITE_OK, |close| close(file));
        (*file).pMethods = null();
        drop(Box::from_raw(charged));
        code
    }
}
