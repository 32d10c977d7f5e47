//! Replaces damaged parts of blobs with those of other replicas. Everything here blocks.
//!
//! Effects replace a published file, and never change it. An open file therefore keeps its checksums, and needs no lock.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::{Component, Path, PathBuf};

use wattle_node_storage::state::PLAIN_FILES;

use super::effect::is_hash;
use crate::blobstore::files::checksums::Expected;
use crate::blobstore::files::container::shards;
use crate::blobstore::files::names_in;
use crate::replication::Extent;

pub(super) fn find_damaged(
    root: &Path,
    is_cancelled: &dyn Fn() -> bool,
) -> io::Result<Vec<Extent>> {
    let mut found = Vec::new();
    let folders = names_in(root)?.into_iter().filter_map(|name| name.into_string().ok());
    for container in folders.filter(|name| is_hash(name)) {
        let folder = root.join(&container);
        found.extend(damaged_in(root, &format!("{container}/{PLAIN_FILES}"), is_cancelled));
        for shard in shards(&folder)? {
            for object in names_in(&folder.join(&shard))? {
                if found.len() >= Extent::MAX_FOUND || is_cancelled() {
                    break;
                }
                let name = format!("{container}/{shard}/{}", object.display());
                found.extend(damaged_in(root, &name, is_cancelled));
            }
        }
        found.truncate(Extent::MAX_FOUND);
    }
    Ok(found)
}

pub(super) fn read(root: &Path, extent: &Extent, skipped: u64) -> io::Result<Vec<u8>> {
    let file = File::open(path_of(root, extent)?)?;
    if Expected::of(&file).is_none_or(|expected| expected.id != extent.checksum) {
        return Ok(Vec::new());
    }

    let mut bytes = vec![0; extent.size.saturating_sub(skipped).min(Extent::CHUNK_BYTES) as usize];
    file.read_exact_at(&mut bytes, extent.offset.saturating_add(skipped))?;
    Ok(bytes)
}

pub(super) fn write(root: &Path, extent: &Extent, bytes: &[u8]) -> io::Result<bool> {
    let file = match File::options().read(true).write(true).open(path_of(root, extent)?) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
        file => file?,
    };
    let expected = Expected::of(&file).filter(|expected| expected.id == extent.checksum);
    if !expected.is_some_and(|expected| expected.accepts(extent.offset, bytes)) {
        return Ok(false);
    }

    file.write_all_at(bytes, extent.offset)?;
    file.sync_data().map(|()| true)
}

/// The extents of one file that can be mended. It may have been deleted since its folder was read.
fn damaged_in(root: &Path, name: &str, is_cancelled: &dyn Fn() -> bool) -> Vec<Extent> {
    let Ok(file) = File::open(root.join(name)) else { return Vec::new() };
    let Some(expected) = Expected::of(&file) else { return Vec::new() };

    let mut found = Vec::new();
    for range in expected.ranges() {
        let offset = range.start;
        let size = range.end - offset;
        if size > Extent::MAX_BYTES || is_cancelled() {
            break;
        }
        let mut bytes = vec![0; size as usize];
        if file.read_exact_at(&mut bytes, offset).is_err() || !expected.accepts(offset, &bytes) {
            found.push(Extent { file: name.into(), offset, size, checksum: expected.id });
        }
    }
    found
}

/// The name comes from another node, and must not lead out of the store.
fn path_of(root: &Path, extent: &Extent) -> io::Result<PathBuf> {
    let name = Path::new(&extent.file);
    if name.components().all(|part| matches!(part, Component::Normal(_))) {
        Ok(root.join(name))
    } else {
        Err(ErrorKind::InvalidInput.into())
    }
}
