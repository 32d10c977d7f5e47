//! The file in which a replica collects a large transaction. The database does not change before the commit.
//!
//! ```text
//! file = transaction:u64 part*
//! part = length:u64 checksum:u64 effect
//! ```
//!
//! A replay may begin in the middle of a transaction whose file is gone. The rest is then ignored, which is correct
//! because of three rules:
//!
//! - The leader proposes nothing else about a database between the first step of a transaction and its commit. So such
//!   a replay overwrites no page, and one that begins earlier writes the whole file again.
//! - A commit deletes the file only when the database is durable.
//! - A copy reads this file before the pages, and a backup takes both at one moment. Either finds the transaction in
//!   one place or the other.
//!
//! The file may also have been lost. So the commit has samples of its pages, and the database is damaged if one of them
//! differs although the rest of the replay does not change that page.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use bytes::{BufMut as _, Bytes};
use wattle_node_local::data_dir::{make_private_folder, open_private};
use wattle_node_storage::state::StoreWrite;
use xxhash_rust::xxh3::xxh3_64;

use super::effect::Effect;
use crate::replication::Tenure;

/// The file, below the folder of its database. A node's backup includes it, unlike the files named after the database.
pub(super) const STAGED: &str = ".staged/transaction";

/// The folder beside it in which a running backup keeps a deleted file.
const KEPT: &str = ".tmp-kept";

/// Exists beside it from before its commit changes the database. Without it, a repair can drop the transaction alone.
const COMMITTING: &str = ".tmp-committing";

const FILE_HEAD_BYTES: u64 = 8;
const PART_HEAD_BYTES: u64 = 16;

/// The staged transaction of one database, if it has one.
pub(super) struct Staged {
    path: PathBuf,
    /// The transaction, and its file.
    open: Option<(u64, File)>,
    is_unflushed: bool,
    /// A sync of this file has failed, so the kernel may have dropped parts that a later sync does not write.
    pub(super) has_failed_sync: bool,
}

impl Staged {
    /// Opens the file of the database in `folder`, if it exists.
    pub(super) fn open(folder: &Path) -> io::Result<Self> {
        let path = folder.join(STAGED);
        _ = fs::remove_dir_all(path.with_file_name(KEPT));

        let mut open = None;
        if path.try_exists()? {
            let file = open_private(&path)?;
            let mut head = [0; FILE_HEAD_BYTES as usize];
            // After a crash it may be shorter. The replay then replaces it.
            if file.metadata()?.len() >= FILE_HEAD_BYTES {
                file.read_exact_at(&mut head, 0)?;
            }
            open = Some((u64::from_be_bytes(head), file));
        } else {
            // After a crash, the mark of a finished commit would count against the next transaction.
            remove_mark(&path)?;
        }

        // An earlier process may have left changes in the page cache.
        let is_unflushed = path.parent().is_some_and(Path::exists);
        Ok(Self { path, open, is_unflushed, has_failed_sync: false })
    }

    /// The bytes that stage `effect` as one part.
    pub(super) fn encode_part(effect: &[u8]) -> Bytes {
        let mut part = Vec::with_capacity(PART_HEAD_BYTES as usize + effect.len());
        part.put_u64(effect.len() as u64);
        part.put_u64(xxh3_64(effect));
        part.put_slice(effect);
        part.into()
    }

    pub(super) fn transaction(&self) -> Option<u64> {
        self.open.as_ref().map(|(transaction, _)| *transaction)
    }

    /// Overwrites a range, unless the beginning of `transaction` is missing.
    pub(super) fn write(
        &mut self,
        write: &StoreWrite,
        transaction: u64,
        offset: u64,
        bytes: &[u8],
    ) -> io::Result<()> {
        if offset == 0 && self.transaction() != Some(transaction) {
            self.discard(write)?;
            self.path.parent().map_or(Ok(()), make_private_folder)?;
            write.preserve(&self.path, &self.path.with_file_name(KEPT));
            let file = open_private(&self.path)?;
            file.write_all_at(&transaction.to_be_bytes(), 0)?;
            self.open = Some((transaction, file));
        }

        let Some(file) = self.file(transaction) else { return Ok(()) };
        file.write_all_at(bytes, offset.saturating_add(FILE_HEAD_BYTES))?;
        self.is_unflushed = true;
        Ok(())
    }

    /// Reads `size` bytes, or fewer at the end. `None` if `transaction` is not staged.
    pub(super) fn read(
        &self,
        transaction: u64,
        offset: u64,
        size: u64,
    ) -> io::Result<Option<Bytes>> {
        let Some(file) = self.file(transaction) else { return Ok(None) };
        let at = offset.saturating_add(FILE_HEAD_BYTES);
        let mut bytes = vec![0; file.metadata()?.len().saturating_sub(at).min(size) as usize];
        file.read_exact_at(&mut bytes, at)?;
        Ok(Some(bytes.into()))
    }

    /// Visits the parts in the first `length` bytes. `InvalidData` at one that is missing or damaged.
    pub(super) fn each_part(
        &self,
        transaction: u64,
        length: u64,
        mut visit: impl FnMut(&Effect) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut offset = 0;
        while offset < length {
            let head = self.read(transaction, offset, PART_HEAD_BYTES)?.unwrap_or_default();
            let &[size, checksum] = head.as_chunks::<8>().0 else {
                return Err(ErrorKind::InvalidData.into());
            };
            let size = u64::from_be_bytes(size).min(Tenure::MAX_EFFECT as u64);

            let bytes = self.read(transaction, offset + PART_HEAD_BYTES, size)?;
            let sound = bytes.filter(|bytes| xxh3_64(bytes) == u64::from_be_bytes(checksum));
            visit(&sound.and_then(Effect::decode).ok_or(ErrorKind::InvalidData)?)?;
            offset += PART_HEAD_BYTES + size;
        }
        Ok(())
    }

    /// Notes durably that the database may have a part of the transaction from now on.
    pub(super) fn begin_commit(&self) -> io::Result<()> {
        open_private(&self.path.with_file_name(COMMITTING))?;
        File::open(self.path.parent().unwrap_or(&self.path))?.sync_all()
    }

    pub(super) fn has_begun_commit(&self) -> io::Result<bool> {
        self.path.with_file_name(COMMITTING).try_exists()
    }

    /// Deletes the file, if there is one.
    pub(super) fn discard(&mut self, write: &StoreWrite) -> io::Result<()> {
        if self.open.is_none() {
            return Ok(());
        }

        write.preserve(&self.path, &self.path.with_file_name(KEPT));
        if self.path.try_exists()? {
            fs::remove_file(&self.path)?;
        }
        remove_mark(&self.path)?;
        self.open = None;
        self.has_failed_sync = false;
        self.is_unflushed = true;
        Ok(())
    }

    /// Makes the file durable, or its deletion.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        if !self.is_unflushed {
            return Ok(());
        }

        if let Some((_, file)) = &self.open {
            file.sync_data().inspect_err(|_| self.has_failed_sync = true)?;
        }
        for folder in self.path.ancestors().skip(1).take(2) {
            File::open(folder)?.sync_all()?;
        }
        self.is_unflushed = false;
        Ok(())
    }

    fn file(&self, transaction: u64) -> Option<&File> {
        self.open.as_ref().filter(|(own, _)| *own == transaction).map(|(_, file)| file)
    }
}

/// Deletes [`COMMITTING`], once the staged file at `path` is gone.
fn remove_mark(path: &Path) -> io::Result<()> {
    let mark = path.with_file_name(COMMITTING);
    if mark.try_exists()? {
        // A crash must not bring the file back without its mark.
        File::open(path.parent().unwrap_or(path))?.sync_all()?;
        fs::remove_file(mark)?;
    }
    Ok(())
}
