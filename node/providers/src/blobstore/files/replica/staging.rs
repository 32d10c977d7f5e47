//! The files of objects whose last part has not been applied yet. Everything here may block.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};

use rustix::fs::{XattrFlags, fgetxattr, fremovexattr, fsetxattr};
use wattle_node_local::data_dir::{make_private_folder, open_private};

use super::effect::Part;
use super::syncs::Syncs;
use crate::blobstore::files::checksums::Hasher;
use crate::blobstore::files::{PART, names_in};

/// The folder of the staged files. Unlike drafts, they survive a restart. A node's backup omits it.
pub(super) const STAGED: &str = ".tmp-staged";

/// The bit that marks a transfer as part of a copy. Such a file is not part of the replicated data.
pub(super) const OF_COPY: u64 = 1 << 63;

/// The attribute of a staged file that has its size and its digest at the last flush.
const FLUSHED: &str = "user.wattle.flushed";

/// The staged files of one replica.
pub(super) struct Staging {
    folder: PathBuf,
    /// The checksums of what this process has written.
    hashers: BTreeMap<u64, Hasher>,
}

/// The transfer of the staged file `name`.
pub(super) fn transfer_of(name: &str) -> Option<u64> {
    u64::from_str_radix(name, 16).ok()
}

impl Staging {
    pub(super) fn new(root: &Path) -> Self {
        Self { folder: root.join(STAGED), hashers: BTreeMap::new() }
    }

    /// The transfers that have a file.
    pub(super) fn transfers(&self) -> io::Result<Vec<u64>> {
        let names = names_in(&self.folder)?;
        Ok(names.iter().filter_map(|name| transfer_of(name.to_str()?)).collect())
    }

    /// Writes a part, unless an earlier one is missing. After the last, it returns the complete and synced file.
    pub(super) fn write(&mut self, part: &Part, syncs: &mut Syncs) -> io::Result<Option<PathBuf>> {
        let path = self.path(part.transfer);
        if part.offset == 0 {
            make_private_folder(&self.folder)?;
            self.delete(part.transfer)?;
            open_private(&path)?.write_all(&part.header.encode())?;
        }
        let mut file = match File::options().read(true).write(true).open(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        let start = part.header.size().saturating_add(part.offset);
        if file.metadata()?.len() < start {
            return Ok(None);
        }
        let mut hasher = match self.hashers.remove(&part.transfer) {
            Some(hasher) if hasher.size() == part.offset => hasher,
            _ => {
                file.set_len(start)?;
                hash_again(&mut file, part)?
            }
        };
        file.seek(SeekFrom::Start(start))?;
        file.write_all(&part.data)?;
        hasher.update(&part.data);
        if part.container.is_none() {
            self.hashers.insert(part.transfer, hasher);
            return Ok(None);
        }
        // Once it is published, a replay would no longer write its parts again.
        syncs.require_intact(&path)?;
        _ = fremovexattr(&file, FLUSHED);
        hasher.store(&file)?;
        syncs.check(&path, file.sync_all())?;
        Ok(Some(path))
    }

    /// Returns a synced file that stands for the object of `part`, and counts as damaged.
    pub(super) fn write_lost(&mut self, part: &Part) -> io::Result<PathBuf> {
        let path = self.path(part.transfer);
        make_private_folder(&self.folder)?;
        self.delete(part.transfer)?;

        let mut file = open_private(&path)?;
        let mut hasher = Hasher::new(&part.header);
        hasher.mark_damaged();
        // The header lets a check name the object. Without checksums, it would pass for an empty one.
        if hasher.store(&file)? {
            file.write_all(&part.header.encode())?;
        }
        file.sync_all()?;
        Ok(path)
    }

    /// Deletes the file of a transfer, unless it is gone.
    pub(super) fn delete(&mut self, transfer: u64) -> io::Result<()> {
        self.hashers.remove(&transfer);
        match fs::remove_file(self.path(transfer)) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Deletes the files of the transfers that `is_over` selects.
    pub(super) fn discard(&mut self, is_over: impl Fn(u64) -> bool) -> io::Result<()> {
        self.hashers.retain(|transfer, _| !is_over(*transfer));
        let mut over = self.transfers()?.into_iter().filter(|transfer| is_over(*transfer));
        over.try_for_each(|transfer| self.delete(transfer))
    }

    /// Syncs the contents of all files.
    pub(super) fn sync(&self, syncs: &mut Syncs) -> io::Result<()> {
        for transfer in self.transfers()? {
            let file = File::open(self.path(transfer))?;
            if let Some(hasher) = self.hashers.get(&transfer) {
                let value = [hasher.size(), hasher.digest()].map(u64::to_be_bytes);
                // Some file systems have no attributes. An earlier value stays true of its part of the file.
                _ = fsetxattr(&file, FLUSHED, value.as_flattened(), XattrFlags::empty());
            }
            syncs.check(&self.path(transfer), file.sync_all())?;
        }
        Ok(())
    }

    pub(super) fn path(&self, transfer: u64) -> PathBuf {
        self.folder.join(format!("{transfer:016x}"))
    }
}

/// Computes the checksums of the bytes before `part`, after a restart or in a replay.
fn hash_again(file: &mut File, part: &Part) -> io::Result<Hasher> {
    let mut hasher = Hasher::new(&part.header);
    file.seek(SeekFrom::Start(part.header.size()))?;

    // New checksums would vouch for bytes that were damaged meanwhile. Failing would stop the log, so only the object is lost.
    if let Some((size, digest)) = last_flush(file).filter(|(size, _)| *size <= part.offset) {
        hash_until(file, &mut hasher, size)?;
        if hasher.digest() != digest {
            hasher.mark_damaged();
        }
    }

    hash_until(file, &mut hasher, part.offset)?;
    Ok(hasher)
}

fn hash_until(file: &mut File, hasher: &mut Hasher, end: u64) -> io::Result<()> {
    while hasher.size() < end {
        let mut bytes = vec![0; (end - hasher.size()).min(PART as u64) as usize];
        file.read_exact(&mut bytes)?;
        hasher.update(&bytes);
    }
    Ok(())
}

fn last_flush(file: &File) -> Option<(u64, u64)> {
    let mut value = [0_u8; 16];
    let length = fgetxattr(file, FLUSHED, &mut value).ok()?;
    let &[size, digest] = value.get(..length)?.as_chunks::<8>().0 else { return None };
    Some((u64::from_be_bytes(size), u64::from_be_bytes(digest)))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt as _;

    use super::*;
    use crate::blobstore::files::checksums::Object;
    use crate::blobstore::files::header::Header;

    #[test]
    fn a_staged_file_that_is_damaged_before_a_restart_gives_a_damaged_object() {
        for byte in *b"a?" {
            let root = tempfile::tempdir().unwrap();
            let mut part = Part {
                transfer: 1,
                header: Header::new("photo"),
                offset: 0,
                data: "abc".into(),
                container: None,
            };
            let mut staging = Staging::new(root.path());
            staging.write(&part, &mut Syncs::default()).unwrap();
            staging.sync(&mut Syncs::default()).unwrap();
            open_private(&staging.path(1))
                .unwrap()
                .write_all_at(&[byte], part.header.size())
                .unwrap();

            part.offset = 3;
            part.container = Some("photos".into());
            let path =
                Staging::new(root.path()).write(&part, &mut Syncs::default()).unwrap().unwrap();
            assert_eq!(File::open(path).and_then(Object::open).is_ok(), byte == b'a');
        }
    }
}
