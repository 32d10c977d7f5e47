//! System calls of Linux.

use std::io;

use rustix::io::Errno;
use rustix::process::{DumpableBehavior, set_dumpable_behavior};

/// The error for an extended attribute that a file does not have.
pub const NO_ATTRIBUTE: Errno = Errno::NODATA;

/// Disables core dumps, and keeps other processes of this user from reading this one's memory.
pub fn disable_core_dumps() -> io::Result<()> {
    Ok(set_dumpable_behavior(DumpableBehavior::NotDumpable)?)
}

/// The RAM of the machine, in bytes.
pub fn total_memory() -> u64 {
    let info = rustix::system::sysinfo();
    (info.totalram as u64).saturating_mul(u64::from(info.mem_unit.max(1)))
}

/// The resident memory of this process, in bytes (proc(5)); 0 if it is unavailable.
pub fn resident_memory() -> u64 {
    let pages = std::fs::read_to_string("/proc/self/statm")
        .ok()
        .and_then(|text| text.split_whitespace().nth(1)?.parse::<u64>().ok());
    pages.unwrap_or(0) * rustix::param::page_size() as u64
}

/// The bytes that this process has sent to disks. A node always writes, so zero means that the kernel or the file system does
/// not count them.
pub fn bytes_written_by_process() -> Option<u64> {
    bytes_written(libc::RUSAGE_SELF).filter(|bytes| *bytes > 0)
}

/// The part of those that the calling thread has written.
pub fn bytes_written_by_thread() -> Option<u64> {
    bytes_written(libc::RUSAGE_THREAD)
}

/// The same count as in `/proc/self/io`, which only root can open once [core dumps are disabled](disable_core_dumps).
#[expect(unsafe_code, reason = "rustix has no wrapper for getrusage")]
fn bytes_written(who: libc::c_int) -> Option<u64> {
    const BLOCK_BYTES: u64 = 512;

    // SAFETY: the struct consists of integers, and the kernel writes only into it.
    let usage = unsafe {
        let mut usage: libc::rusage = std::mem::zeroed();
        (libc::getrusage(who, &raw mut usage) == 0).then_some(usage)
    };
    Some(u64::try_from(usage?.ru_oublock).ok()? * BLOCK_BYTES)
}

/// Whether this process was started with SIGHUP ignored (proc_pid_status(5)).
pub fn ignores_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    ignored.is_some_and(|mask| mask & 1 == 1)
}
