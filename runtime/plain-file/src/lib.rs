//! Safely opens regular files in folders that hold executable code.
//!
//! The cache of compiled code and the store of artifacts both use it. As a crate of its own, it
//! keeps the store independent of wasmtime.

use std::fs::File;
use std::io;
use std::path::Path;

/// Opens a regular file of at most `limit` bytes for reading, and returns it with its size in
/// bytes. Does not follow a symbolic link, and does not block on a pipe.
pub fn open_plain(path: &Path, limit: u64) -> io::Result<(u64, File)> {
    let mut options = File::options();
    options.read(true);
    #[cfg(unix)]
    {
        use rustix::fs::OFlags;
        let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK;
        let flags = i32::try_from(flags.bits()).map_err(io::Error::other)?;
        std::os::unix::fs::OpenOptionsExt::custom_flags(&mut options, flags);
    }
    let file = options.open(path)?;
    let metadata = file.metadata()?;
    if !metadata.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    if metadata.len() > limit {
        return Err(io::Error::other(format!("it has more than {limit} bytes")));
    }
    Ok((metadata.len(), file))
}
