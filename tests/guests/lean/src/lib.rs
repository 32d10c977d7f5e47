//! The minimal runtime of a `no_std` component: an allocator, a panic handler, and the function that allocates memory
//! for a caller's arguments.
//!
//! Benchmarked guests avoid the standard library, because it imports the clocks, files and streams of `wasi:cli` even
//! if they are unused.
#![no_std]

extern crate alloc;

use alloc::alloc::{alloc, realloc};
use core::alloc::Layout;

/// Links the guest against this crate, which the linker would drop if nothing referred to it.
#[macro_export]
macro_rules! stand {
    () => {
        use $crate as _;
    };
}

// String comparison needs the C library's `memcmp`. The linker drops the unused parts.
#[link(name = "c")]
unsafe extern "C" {}

#[global_allocator]
static ALLOCATOR: dlmalloc::GlobalDlmalloc = dlmalloc::GlobalDlmalloc;

#[panic_handler]
fn trap(_: &core::panic::PanicInfo<'_>) -> ! {
    core::arch::wasm32::unreachable()
}

/// Allocates memory for a value from the host. The standard library of this target exports this function, so a
/// `no_std` guest must export it itself.
///
/// # Safety
/// As the component model requires, `old` is null, or was allocated here with that size and alignment.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn cabi_realloc(
    old: *mut u8,
    old_size: usize,
    align: usize,
    size: usize,
) -> *mut u8 {
    if size == 0 {
        // The pointer is never read, but it must be aligned.
        return core::ptr::without_provenance_mut(align);
    }
    // SAFETY: the host passes a power of two as the alignment, a non-zero size and, by this function's contract, only
    // memory that was allocated here.
    let new = unsafe {
        if old_size == 0 {
            alloc(Layout::from_size_align_unchecked(size, align))
        } else {
            realloc(old, Layout::from_size_align_unchecked(old_size, align), size)
        }
    };
    if new.is_null() {
        core::arch::wasm32::unreachable();
    }
    new
}
