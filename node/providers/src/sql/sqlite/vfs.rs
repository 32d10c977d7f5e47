//! A shim over the [quota's VFS](super::quota::file_system) that keeps and verifies [checksums](super::checksums), and
//! that redirects the files of a [`View`].
//!
//! SQLite calls each method with a file that [`open_file`] has set up and that is not closed yet, from one thread at a
//! time, and with buffers of the stated length. All unsafe code here relies on that.

#![expect(
    unsafe_code,
    reason = "SQLite's page reads can only be intercepted through its C interface"
)]

use std::ffi::{CStr, OsStr, c_char, c_int, c_void};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::{ptr, slice};

use anyhow::{Result, ensure};
use rusqlite::ffi::{self, SQLITE_OK, sqlite3_file, sqlite3_io_methods, sqlite3_vfs};
use rusqlite::{Connection, OpenFlags};

use super::checksums::{LogChecksums, PAGE_BYTES, PageChecksums};
use super::replica::{LogIndex, LogStart, View};
use super::shared_syncs::Deferral;

const NAME: &CStr = c"wattle-checksums";

/// The error of a transaction that is too large to replicate. SQLite leaves this code to extensions.
pub(super) const TRANSACTION_TOO_LARGE: c_int = ffi::SQLITE_IOERR_AUTH;

/// SQLite reads parts of this header without a lock. It reads the whole first page before it trusts them.
const DATABASE_HEADER_BYTES: usize = 100;

/// Opens an existing database of a store. Every connection must come from here: closing any of them may write pages.
pub(super) fn connect(path: &Path) -> Result<Connection> {
    static REGISTERED: OnceLock<c_int> = OnceLock::new();
    let code = *REGISTERED.get_or_init(register);
    ensure!(code == SQLITE_OK, "can't set up SQLite: error {code}");
    if View::of(path).is_none() {
        PageChecksums::create(path)?;
    }
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let connection = Connection::open_with_flags_and_vfs(path, flags, NAME)?;
    super::functions::install(&connection)?;
    Ok(connection)
}

/// An open database or log. The file of the default VFS follows it in the same allocation.
#[repr(C, align(8))]
struct Shim {
    base: sqlite3_file,
    role: Role,
    /// The index of a view's log, while SQLite has it mapped.
    index: Option<Arc<LogIndex>>,
}

enum Role {
    Database(PageChecksums),
    /// The inner file only provides the locks.
    View(Arc<View>),
    /// The log of a database, or of this view.
    Log(Arc<LogChecksums>, Option<Arc<View>>),
}

fn register() -> c_int {
    // SAFETY: the parent VFS is never freed. The methods that are copied from it use no state that differs in the copy, which
    // is leaked.
    unsafe {
        let parent = ffi::sqlite3_vfs_find(super::quota::file_system::name().as_ptr());
        let Some(original) = parent.as_ref() else { return ffi::SQLITE_ERROR };
        let vfs = sqlite3_vfs {
            szOsFile: original.szOsFile + size_of::<Shim>() as c_int,
            pNext: ptr::null_mut(),
            zName: NAME.as_ptr(),
            pAppData: parent.cast(),
            xOpen: Some(open_file),
            xDelete: Some(delete_file),
            ..*original
        };
        ffi::sqlite3_vfs_register(Box::into_raw(Box::new(vfs)), 0)
    }
}

unsafe extern "C" fn open_file(
    vfs: *mut sqlite3_vfs,
    name: *const c_char,
    file: *mut sqlite3_file,
    flags: c_int,
    out_flags: *mut c_int,
) -> c_int {
    // SAFETY: `file` has `szOsFile` bytes with an alignment of 8, and `name` is null or a C string.
    unsafe {
        let parent: *mut sqlite3_vfs = (*vfs).pAppData.cast();
        (*file).pMethods = ptr::null();
        let Some(open) = (*parent).xOpen else { return ffi::SQLITE_CANTOPEN };
        if name.is_null() || flags & (ffi::SQLITE_OPEN_MAIN_DB | ffi::SQLITE_OPEN_WAL) == 0 {
            return open(parent, name, file, flags, out_flags);
        }
        let path = Path::new(OsStr::from_bytes(CStr::from_ptr(name).to_bytes()));
        let failed = |error: io::Error| match error.kind() {
            ErrorKind::InvalidData => ffi::SQLITE_IOERR_DATA,
            _ => ffi::SQLITE_CANTOPEN,
        };
        let database = match (flags & ffi::SQLITE_OPEN_MAIN_DB != 0, View::of(path)) {
            (false, _) => None,
            (true, Some(view)) => Some(Role::View(view)),
            (true, None) => match PageChecksums::open(path) {
                Ok(Some(pages)) => Some(Role::Database(pages)),
                Ok(None) => return open(parent, name, file, flags, out_flags),
                Err(error) => return failed(error),
            },
        };
        (*inner(file)).pMethods = ptr::null();
        let role = match (open(parent, name, inner(file), flags, out_flags), database) {
            (SQLITE_OK, Some(database)) => Ok(database),
            (SQLITE_OK, None) => {
                LogChecksums::open(path).map(|log| Role::Log(log, View::of(path))).map_err(failed)
            }
            (code, _) => Err(code),
        };
        match role {
            Ok(role) => {
                let base = sqlite3_file { pMethods: &raw const METHODS };
                file.cast::<Shim>().write(Shim { base, role, index: None });
                SQLITE_OK
            }
            Err(code) => {
                if !(*inner(file)).pMethods.is_null() {
                    close_inner(file);
                }
                code
            }
        }
    }
}

unsafe extern "C" fn delete_file(vfs: *mut sqlite3_vfs, name: *const c_char, sync: c_int) -> c_int {
    // SAFETY: `name` is a C string, and the arguments are passed on unchanged.
    unsafe {
        let path = CStr::from_ptr(name).to_bytes();
        if path.ends_with(b"-wal")
            && let Some(view) = View::of(Path::new(OsStr::from_bytes(path)))
        {
            view.log.truncate(0);
        }
        let parent: *mut sqlite3_vfs = (*vfs).pAppData.cast();
        (*parent).xDelete.map_or(ffi::SQLITE_IOERR_DELETE, |delete| delete(parent, name, sync))
    }
}

fn inner(file: *mut sqlite3_file) -> *mut sqlite3_file {
    file.wrapping_byte_add(size_of::<Shim>())
}

/// # Safety
///
/// `file` is a [`Shim`] that stays open during `'f`.
unsafe fn role<'f>(file: *mut sqlite3_file) -> &'f Role {
    // SAFETY: guaranteed by the caller.
    unsafe { &(*file.cast::<Shim>()).role }
}

/// Defines functions that call a method of the default VFS's file.
macro_rules! forward {
    ($($name:ident = $method:ident($($argument:ident: $kind:ty),*);)*) => {$(
        unsafe extern "C" fn $name(file: *mut sqlite3_file, $($argument: $kind),*) -> c_int {
            // SAFETY: the inner file is open, and the arguments are passed on unchanged.
            unsafe {
                let method = (*(*inner(file)).pMethods).$method;
                method.map_or(ffi::SQLITE_IOERR, |method| method(inner(file), $($argument),*))
            }
        }
    )*};
}

forward! {
    close_inner = xClose();
    read_inner = xRead(buffer: *mut c_void, length: c_int, offset: i64);
    write_inner = xWrite(buffer: *const c_void, length: c_int, offset: i64);
    truncate_inner = xTruncate(size: i64);
    sync_inner = xSync(flags: c_int);
    file_size_inner = xFileSize(size: *mut i64);
    lock = xLock(level: c_int);
    unlock = xUnlock(level: c_int);
    check_reserved_lock = xCheckReservedLock(result: *mut c_int);
    file_control = xFileControl(operation: c_int, argument: *mut c_void);
    sector_size = xSectorSize();
    device_characteristics = xDeviceCharacteristics();
    shm_map_inner = xShmMap(region: c_int, size: c_int, extend: c_int, out: *mut *mut c_void);
    shm_lock = xShmLock(offset: c_int, count: c_int, flags: c_int);
    shm_unmap_inner = xShmUnmap(delete: c_int);
}

/// Version 2 has no memory-mapped reads, which would bypass [`read`].
static METHODS: sqlite3_io_methods = sqlite3_io_methods {
    iVersion: 2,
    xClose: Some(close),
    xRead: Some(read),
    xWrite: Some(write),
    xTruncate: Some(truncate),
    xSync: Some(sync),
    xFileSize: Some(file_size),
    xLock: Some(lock),
    xUnlock: Some(unlock),
    xCheckReservedLock: Some(check_reserved_lock),
    xFileControl: Some(file_control),
    xSectorSize: Some(sector_size),
    xDeviceCharacteristics: Some(device_characteristics),
    xShmMap: Some(shm_map),
    xShmLock: Some(shm_lock),
    xShmBarrier: Some(shm_barrier),
    xShmUnmap: Some(shm_unmap),
    xFetch: None,
    xUnfetch: None,
};

unsafe extern "C" fn shm_map(
    file: *mut sqlite3_file,
    region: c_int,
    size: c_int,
    extend: c_int,
    out: *mut *mut c_void,
) -> c_int {
    // SAFETY: see the module's comment. A region consists of atomics, so SQLite may write it, and it lives until `shm_unmap`.
    unsafe {
        let Role::View(view) = role(file) else {
            return shm_map_inner(file, region, size, extend, out);
        };
        // This opens the file that has the locks, and leaves it empty.
        let code = shm_map_inner(file, 0, size, 0, out);
        if code == SQLITE_OK {
            let index = (*file.cast::<Shim>()).index.get_or_insert_with(|| view.open_index());
            let start = index.region(region as usize, size as usize, extend != 0);
            out.write(start.map_or(ptr::null_mut(), |start| start.cast_mut().cast()));
        }
        code
    }
}

unsafe extern "C" fn shm_unmap(file: *mut sqlite3_file, delete: c_int) -> c_int {
    // SAFETY: see the module's comment.
    unsafe {
        (*file.cast::<Shim>()).index = None;
        shm_unmap_inner(file, delete)
    }
}

unsafe extern "C" fn shm_barrier(file: *mut sqlite3_file) {
    // SAFETY: the inner file is open.
    unsafe {
        if let Some(barrier) = (*(*inner(file)).pMethods).xShmBarrier {
            barrier(inner(file));
        }
    }
}

unsafe extern "C" fn close(file: *mut sqlite3_file) -> c_int {
    // SAFETY: SQLite closes a file once, and does not use it afterwards.
    unsafe {
        ptr::drop_in_place(file.cast::<Shim>());
        close_inner(file)
    }
}

unsafe extern "C" fn read(
    file: *mut sqlite3_file,
    buffer: *mut c_void,
    length: c_int,
    offset: i64,
) -> c_int {
    // SAFETY: see the module's comment. The default VFS fills the whole buffer, with zeros after a short read.
    unsafe {
        let (size, at) = (length as usize, offset as u64);
        let is_page = at.is_multiple_of(PAGE_BYTES as u64)
            && size <= PAGE_BYTES
            && (at > 0 || size > DATABASE_HEADER_BYTES);
        match role(file) {
            Role::View(view) => {
                // The buffer may be uninitialized.
                buffer.cast::<u8>().write_bytes(0, size);
                code_of(
                    view.read(at, slice::from_raw_parts_mut(buffer.cast(), size)),
                    ffi::SQLITE_IOERR_READ,
                )
            }
            // SQLite reads only the used part of an overflow page.
            Role::Database(pages) if is_page => {
                let mut page = [0; PAGE_BYTES];
                let code = read_inner(file, page.as_mut_ptr().cast(), PAGE_BYTES as c_int, offset);
                if code != SQLITE_OK && code != ffi::SQLITE_IOERR_SHORT_READ {
                    return code;
                }
                ptr::copy_nonoverlapping(page.as_ptr(), buffer.cast::<u8>(), size);
                match pages.verify(at, &page, code == SQLITE_OK && size == PAGE_BYTES) {
                    Ok(true) => code,
                    Ok(false) => ffi::SQLITE_IOERR_DATA,
                    Err(_) => ffi::SQLITE_IOERR_READ,
                }
            }
            Role::Database(_) => read_inner(file, buffer, length, offset),
            Role::Log(_, Some(view)) if LogStart::has(at) => {
                buffer.cast::<u8>().write_bytes(0, size);
                let read = view.log.read(at, slice::from_raw_parts_mut(buffer.cast(), size));
                code_of(read, ffi::SQLITE_IOERR_READ)
            }
            Role::Log(log, _) => match read_inner(file, buffer, length, offset) {
                SQLITE_OK if !log.verify(at, slice::from_raw_parts(buffer.cast(), size)) => {
                    ffi::SQLITE_IOERR_DATA
                }
                code => code,
            },
        }
    }
}

unsafe extern "C" fn write(
    file: *mut sqlite3_file,
    buffer: *const c_void,
    length: c_int,
    offset: i64,
) -> c_int {
    // SAFETY: see the module's comment.
    unsafe {
        let bytes = slice::from_raw_parts(buffer.cast::<u8>(), length as usize);
        match role(file) {
            Role::View(view) => {
                return code_of(view.write(offset as u64, bytes), ffi::SQLITE_IOERR_WRITE);
            }
            Role::Log(_, Some(view)) => match view.admit_log_write(offset as u64) {
                Ok(()) if LogStart::has(offset as u64) => {
                    return code_of(view.log.write(offset as u64, bytes), ffi::SQLITE_IOERR_WRITE);
                }
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::FileTooLarge => {
                    return TRANSACTION_TOO_LARGE;
                }
                Err(error) if error.kind() == ErrorKind::StorageFull => return ffi::SQLITE_FULL,
                Err(_) => return ffi::SQLITE_IOERR_WRITE,
            },
            Role::Database(_) | Role::Log(_, None) => {}
        }
        match (write_inner(file, buffer, length, offset), role(file)) {
            (SQLITE_OK, Role::Database(pages)) => {
                code_of(pages.written(offset as u64, bytes), ffi::SQLITE_IOERR_WRITE)
            }
            (SQLITE_OK, Role::Log(log, _)) => {
                log.written(offset as u64, bytes);
                Deferral::note_write(offset as u64, bytes);
                SQLITE_OK
            }
            (code, _) => code,
        }
    }
}

unsafe extern "C" fn truncate(file: *mut sqlite3_file, size: i64) -> c_int {
    // SAFETY: see the module's comment.
    unsafe {
        match role(file) {
            Role::View(view) => {
                return code_of(view.truncate(size as u64), ffi::SQLITE_IOERR_TRUNCATE);
            }
            Role::Log(_, Some(view)) => view.log.truncate(size as u64),
            Role::Database(_) | Role::Log(_, None) => {}
        }
        match (truncate_inner(file, size), role(file)) {
            (SQLITE_OK, Role::Database(pages)) => {
                code_of(pages.truncate(size as u64), ffi::SQLITE_IOERR_TRUNCATE)
            }
            (code, _) => code,
        }
    }
}

unsafe extern "C" fn sync(file: *mut sqlite3_file, flags: c_int) -> c_int {
    // SAFETY: see the module's comment.
    unsafe {
        match role(file) {
            Role::View(_) => return SQLITE_OK,
            // Each checkpoint begins with this. Its commits are durable through the replicated log.
            Role::Log(_, Some(view)) => return code_of(view.record(), ffi::SQLITE_IOERR_FSYNC),
            Role::Log(log, None) if Deferral::takes_sync(log) => return SQLITE_OK,
            Role::Database(_) | Role::Log(_, None) => {}
        }
        match (sync_inner(file, flags), role(file)) {
            (SQLITE_OK, Role::Database(pages)) => code_of(pages.sync(), ffi::SQLITE_IOERR_FSYNC),
            (code, _) => code,
        }
    }
}

unsafe extern "C" fn file_size(file: *mut sqlite3_file, size: *mut i64) -> c_int {
    // SAFETY: see the module's comment.
    unsafe {
        if let Role::View(view) = role(file) {
            let found = view.size().map(|bytes| size.write(bytes as i64));
            return code_of(found, ffi::SQLITE_IOERR_FSTAT);
        }
        match (file_size_inner(file, size), role(file)) {
            (SQLITE_OK, Role::Log(_, Some(view))) => {
                size.write(size.read().max(view.log.size() as i64));
                SQLITE_OK
            }
            (code, _) => code,
        }
    }
}

fn code_of(outcome: io::Result<()>, failure: c_int) -> c_int {
    match outcome {
        Ok(()) => SQLITE_OK,
        Err(error) if error.kind() == ErrorKind::StorageFull => ffi::SQLITE_FULL,
        Err(error) if error.kind() == ErrorKind::InvalidData => ffi::SQLITE_IOERR_DATA,
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => ffi::SQLITE_IOERR_SHORT_READ,
        Err(_) => failure,
    }
}
