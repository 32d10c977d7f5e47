//! The files of objects whose last part has not been applied yet. Everything here may block.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};

use wattle_node_local::data_dir::{make_private_folder, open_private};

use super::effect::Part;
use crate::blobstore::files::checksums::Hasher;
use crate::blobstore::files::{PART, names_in};

/// The folder of the staged files. Unlike drafts, they survive a restart. A node's backup omits it.
pub(super) const STAGED: &str = ".tmp-staged";

/// The bit that marks a transfer as part of a copy. Such a file is not part of the replicated data.
pub(super) const OF_COPY: u64 = 1 << 63;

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
    pub(super) fn write(&mut self, part: &Part) -> io::Result<Option<PathBuf>> {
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
        hasher.store(&file)?;
        file.sync_all()?;
        Ok(Some(path))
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
    pub(super) fn sync(&self) -> io::Result<()> {
        let sync = |transfer| File::open(self.path(transfer))?.sync_all();
        self.transfers()?.into_iter().try_for_each(sync)
    }

    pub(super) fn path(&self, transfer: u64) -> PathBuf {
        self.folder.join(format!("{transfer:016x}"))
    }
}

/// Computes the checksums of the bytes before `part`, after a restart or in a replay.
fn hash_again(file: &mut File, part: &Part) -> io::Result<Hasher> {
    let mut hasher = Hasher::new(&part.header);
    file.seek(SeekFrom::Start(part.header.size()))?;
    while hasher.size() < part.offset {
        let mut bytes = vec![0; (part.offset - hasher.size()).min(PART as u64) as usize];
        file.read_exact(&mut bytes)?;
        hasher.update(&bytes);
    }
    Ok(hasher)
}
