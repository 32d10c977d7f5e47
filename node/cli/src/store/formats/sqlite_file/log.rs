//! Notices commits that are missing from a write-ahead log. SQLite takes a cut or a damaged frame for the log's end.
//!
//! The formats: <https://sqlite.org/walformat.html>.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use anyhow::Result;
use rusqlite::Connection;

use super::beside;

const LOG_HEADER_BYTES: u64 = 32;
const FRAME_HEADER_BYTES: u64 = 24;

/// The offsets of the salt, which changes whenever the log starts over: in the log, in a frame, and in the `-shm`.
const LOG_SALT: u64 = 16;
const FRAME_SALT: u64 = 8;
const INDEX_SALT: u64 = 32;

/// The offsets in the `-shm` of the number of committed frames, and of the number of those that the database has too.
const INDEX_COMMITTED: u64 = 16;
const INDEX_CHECKPOINTED: u64 = 96;

/// Moves the log into the `database` at `path`, and returns whether there is no sign of further commits.
///
/// The database must have an exclusive lock, with which SQLite leaves the `-shm` as it is.
pub(super) fn is_complete(database: &Connection, path: &Path) -> Result<bool> {
    let log = File::open(beside(path, "-wal")).ok();
    let length = log.as_ref().map(File::metadata).transpose()?.map_or(0, |log| log.len());
    let salt = field::<8>(log.as_ref(), LOG_SALT);

    // It is -1 in other journal modes.
    let recovered: i64 = database.query_row("PRAGMA wal_checkpoint", [], |row| row.get(1))?;
    let Ok(recovered) = u32::try_from(recovered) else { return Ok(true) };
    let page_size: u32 = database.query_row("PRAGMA page_size", [], |row| row.get(0))?;

    let index = File::open(beside(path, "-shm")).ok();
    let number = |offset| field(index.as_ref(), offset).map(u32::from_ne_bytes);
    if length == 0 {
        return Ok(number(INDEX_COMMITTED) <= number(INDEX_CHECKPOINTED));
    }
    if salt.is_some()
        && salt == field(index.as_ref(), INDEX_SALT)
        && let Some(committed) = number(INDEX_COMMITTED).filter(|count| *count >= recovered)
    {
        return Ok(committed == recovered);
    }

    // Only frames from before the log last started over may follow.
    let frame_bytes = FRAME_HEADER_BYTES + u64::from(page_size);
    let end = LOG_HEADER_BYTES + u64::from(recovered) * frame_bytes;
    let is_stale = |start| match field(log.as_ref(), start + FRAME_SALT) {
        Some(own) => Some(own) != salt && own != [0; 8],
        None => start > end,
    };
    Ok(recovered > 0 && (end..length).step_by(frame_bytes as usize).all(is_stale))
}

/// The bytes at `offset`, if the file has them.
fn field<const N: usize>(file: Option<&File>, offset: u64) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    file?.read_exact_at(&mut bytes, offset).ok().map(|()| bytes)
}
