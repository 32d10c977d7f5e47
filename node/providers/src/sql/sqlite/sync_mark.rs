//! The mark of a write-ahead log whose commits [share their syncs](super::shared_syncs).
//!
//! A power cut may tear several commits of such a log, which would otherwise look like [damage](super::log). The mark says
//! up to where the log was synced. It is an extended attribute, so it is deleted with its log, and the log stays SQLite's.

use std::fs::File;
use std::io;
use std::path::Path;

use rustix::fs::{XattrFlags, fgetxattr, fremovexattr, fsetxattr};

use super::log::{LogPosition, LogScan};

/// The salt, and the number of synced bytes, both big-endian.
const ATTRIBUTE: &str = "user.wattle.synced";

/// Marks `log` durably. All up to `synced` must be on the disk already.
pub(super) fn set(log: &File, synced: LogPosition) -> io::Result<()> {
    write(log, synced)?;
    log.sync_all()
}

/// Like [`set`], for a log that has a mark. That stays true if it can't be replaced, so only a failed sync is an error.
pub(super) fn advance(log: &File, synced: LogPosition) -> io::Result<()> {
    write(log, synced).map_or(Ok(()), |()| log.sync_all())
}

/// Removes the mark durably. All commits must be on the disk already.
pub(super) fn clear(log: &File) -> io::Result<()> {
    fremovexattr(log, ATTRIBUTE)?;
    log.sync_all()
}

/// Returns whether the log at `path` is sound. If a crash has left its mark, it becomes an ordinary log again. An error is
/// one of that change, and says nothing about the log.
pub(super) fn recover(path: &Path) -> io::Result<bool> {
    // A process that is still sharing syncs holds the lock. It is taken before the scan, which would otherwise get stale.
    let log = &File::open(path)?;
    let is_abandoned = read(log).is_some() && log.try_lock().is_ok();

    let mark = read(log);
    let Some(scan) = LogScan::of(log).ok().filter(|scan| scan.is_sound(mark)) else {
        return Ok(false);
    };
    if is_abandoned && mark.is_some() {
        drop_torn_end(path, &scan)?;
        clear(log)?;
    }
    Ok(true)
}

/// Without the mark, the torn commits would count as damage. The sync also covers commits that only the cache has, after
/// the process alone has crashed.
fn drop_torn_end(path: &Path, scan: &LogScan) -> io::Result<()> {
    let log = File::options().write(true).open(path)?;
    if let Some(valid) = scan.valid {
        log.set_len(valid.end)?;
    }
    log.sync_all()
}

fn write(log: &File, synced: LogPosition) -> io::Result<()> {
    let salt = synced.salt.map(u32::to_be_bytes);
    let value = [salt.as_flattened(), &synced.end.to_be_bytes()].concat();
    Ok(fsetxattr(log, ATTRIBUTE, &value, XattrFlags::empty())?)
}

/// The mark of `log`, if it has one.
pub(super) fn read(log: &File) -> Option<LogPosition> {
    let mut value = [0; 16];
    let length = fgetxattr(log, ATTRIBUTE, &mut value).ok()?;
    let number = u128::from_be_bytes(value);
    let salt = [(number >> 96) as u32, (number >> 64) as u32];
    (length == value.len()).then_some(LogPosition { salt, end: number as u64 })
}
