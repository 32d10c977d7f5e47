//! System calls of macOS.

#![expect(unsafe_code, reason = "rustix has no wrappers for these calls")]

use std::{io, mem, ptr};

use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, setrlimit};

/// The error for an extended attribute that a file does not have.
pub const NO_ATTRIBUTE: Errno = Errno::NOATTR;

/// Disables core dumps.
pub fn disable_core_dumps() -> io::Result<()> {
    Ok(setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) })?)
}

/// The RAM of the machine, in bytes; 0 if it is unavailable.
pub fn total_memory() -> u64 {
    // SAFETY: the call takes no pointer.
    let pages = unsafe { libc::sysconf(libc::_SC_PHYS_PAGES) };
    u64::try_from(pages).unwrap_or(0) * rustix::param::page_size() as u64
}

/// The resident memory of this process, in bytes; 0 if it is unavailable.
pub fn resident_memory() -> u64 {
    let Ok(size) = size_of::<libc::proc_taskinfo>().try_into() else { return 0 };
    // SAFETY: the struct consists of integers, and the kernel writes at most `size` bytes.
    unsafe {
        let mut info: libc::proc_taskinfo = mem::zeroed();
        libc::proc_pidinfo(libc::getpid(), libc::PROC_PIDTASKINFO, 0, (&raw mut info).cast(), size);
        info.pti_resident_size
    }
}

/// The bytes that this process has sent to disks, which are not counted here.
pub fn bytes_written_by_process() -> Option<u64> {
    None
}

/// The part of those that the calling thread has written.
pub fn bytes_written_by_thread() -> Option<u64> {
    None
}

/// Whether this process was started with SIGHUP ignored.
pub fn ignores_hangup() -> bool {
    // SAFETY: the struct consists of integers. Without a new action, the call only reads the current one.
    unsafe {
        let mut action: libc::sigaction = mem::zeroed();
        libc::sigaction(libc::SIGHUP, ptr::null(), &raw mut action) == 0
            && action.sa_sigaction == libc::SIG_IGN
    }
}
