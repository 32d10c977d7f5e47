//! SQLite's allocator, which charges each block to the app that the thread works for.

#![expect(unsafe_code, reason = "SQLite takes an allocator only through its C interface")]

use std::alloc::{self, Layout};
use std::ffi::{c_int, c_void};
use std::ptr::null_mut;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rusqlite::ffi;

use super::{AppUsage, Quota};

/// Runs before `main`: SQLite accepts an allocator only until its first use, by whichever module.
#[used]
#[cfg_attr(target_vendor = "apple", unsafe(link_section = "__DATA,__mod_init_func"))]
#[cfg_attr(not(target_vendor = "apple"), unsafe(link_section = ".init_array"))]
static INSTALL: extern "C" fn() = install;

static IS_INSTALLED: AtomicBool = AtomicBool::new(false);

/// Precedes each block. SQLite needs blocks aligned to 8 bytes.
#[repr(C, align(8))]
struct Header {
    size: usize,
    app: Option<Arc<AppUsage>>,
}

/// Whether SQLite uses this allocator.
pub(in crate::sql::sqlite) fn is_installed() -> bool {
    IS_INSTALLED.load(Ordering::Relaxed)
}

extern "C" fn install() {
    let methods = ffi::sqlite3_mem_methods {
        xMalloc: Some(allocate),
        xFree: Some(free),
        xRealloc: Some(resize),
        xSize: Some(size),
        xRoundup: Some(round_up),
        xInit: Some(initialize),
        xShutdown: None,
        pAppData: null_mut(),
    };
    // SAFETY: no other thread exists yet, and SQLite copies `methods`.
    let code = unsafe { ffi::sqlite3_config(ffi::SQLITE_CONFIG_MALLOC, &raw const methods) };
    IS_INSTALLED.store(code == ffi::SQLITE_OK, Ordering::Relaxed);
    // SAFETY: no other thread exists yet. This is SQLite's first use, so it must follow the allocator.
    unsafe { crate::sql::sqlite::locks::install() };
}

fn layout(size: usize) -> Option<Layout> {
    Layout::from_size_align(size.checked_add(size_of::<Header>())?, align_of::<Header>()).ok()
}

extern "C" fn allocate(size: c_int) -> *mut c_void {
    let Ok(size) = usize::try_from(size) else { return null_mut() };
    let Some(layout) = layout(size) else { return null_mut() };
    let app = Quota::current(|quota| Arc::clone(&quota.app));
    if app.as_ref().is_some_and(|app| !app.take_heap(size)) {
        return null_mut();
    }
    // SAFETY: the layout includes the header, so it is not empty.
    let header = unsafe { alloc::alloc(layout) }.cast::<Header>();
    if header.is_null() {
        app.inspect(|app| app.release_heap(size));
        return null_mut();
    }
    // SAFETY: the allocation has the room and the alignment for a header, with the block behind it.
    unsafe {
        header.write(Header { size, app });
        header.add(1).cast()
    }
}

unsafe extern "C" fn free(block: *mut c_void) {
    // SAFETY: SQLite passes only live blocks of this allocator, never null, and does not use them afterwards.
    unsafe {
        let header = block.cast::<Header>().sub(1);
        let Header { size, app } = header.read();
        app.inspect(|app| app.release_heap(size));
        if let Some(layout) = layout(size) {
            alloc::dealloc(header.cast(), layout);
        }
    }
}

/// On failure the block stays as it is. It remains charged to the app that allocated it.
unsafe extern "C" fn resize(block: *mut c_void, size: c_int) -> *mut c_void {
    let Ok(size) = usize::try_from(size) else { return null_mut() };
    // SAFETY: SQLite passes only live blocks of this allocator, never null.
    let (header, before, app) = unsafe {
        let header = block.cast::<Header>().sub(1);
        (header, (*header).size, (*header).app.clone())
    };
    let (Some(old), Some(new)) = (layout(before), layout(size)) else { return null_mut() };
    let growth = size.saturating_sub(before);
    if app.as_ref().is_some_and(|app| !app.take_heap(growth)) {
        return null_mut();
    }
    // SAFETY: the block was allocated with the layout `old`, and `new` has the same alignment.
    let moved = unsafe { alloc::realloc(header.cast(), old, new.size()) }.cast::<Header>();
    if moved.is_null() {
        app.inspect(|app| app.release_heap(growth));
        return null_mut();
    }
    app.inspect(|app| app.release_heap(before.saturating_sub(size)));
    // SAFETY: the header has moved with the block.
    unsafe {
        (*moved).size = size;
        moved.add(1).cast()
    }
}

unsafe extern "C" fn size(block: *mut c_void) -> c_int {
    if block.is_null() {
        return 0;
    }
    // SAFETY: it is a live block of this allocator. Its size came as a `c_int`.
    unsafe { (*block.cast::<Header>().sub(1)).size as c_int }
}

extern "C" fn round_up(size: c_int) -> c_int {
    size.saturating_add(7) & !7
}

extern "C" fn initialize(_: *mut c_void) -> c_int {
    ffi::SQLITE_OK
}
