//! The files that an interrupted move has left. They wait in a folder of their own, and a file returns to the incomplete
//! copy only when the sender offers it again. The folder also marks a copy as kept. Everything here blocks.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};
use wattle_contracts::id::{ComponentId, Digest};
use wattle_node_local::data_dir::make_private_folder;

use super::ProviderFiles;
use super::arrival::{FilePiece, sync, unless_missing};

/// The time for which the copy of an interrupted move is kept, from the start of that move.
const RETENTION: Duration = Duration::from_secs(24 * 3600);

/// Maximum size of the pieces that one request compares, in bytes.
const MAX_PROBED_BYTES: u64 = 4 << 20;

/// A [`FilePiece`] with the digest of its bytes instead of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileProbe {
    /// The piece, without its bytes.
    pub piece: FilePiece,
    size: u64,
    digest: Digest,
}

impl FileProbe {
    /// The probe for `piece`.
    pub fn of(piece: &FilePiece) -> Self {
        let (size, digest) = (piece.bytes.len() as u64, Digest::of(&piece.bytes));
        Self { piece: piece.with(0, Vec::new()), size, digest }
    }
}

impl FilePiece {
    /// Divides it into pieces of at most `size` bytes.
    pub fn split(self, size: usize) -> Vec<Self> {
        if self.bytes.len() <= size {
            return vec![self];
        }
        let parts = self.bytes.chunks(size).enumerate();
        parts.map(|(number, bytes)| self.with(number * size, bytes.to_vec())).collect()
    }

    /// The piece of the same file with `bytes`, which begins `skipped` bytes later.
    fn with(&self, skipped: usize, bytes: Vec<u8>) -> Self {
        let checksums = self.checksums.clone().filter(|_| skipped == 0);
        let (names, offset) = (self.names.clone(), self.offset + skipped as u64);
        Self { names, length: self.length, offset, bytes, checksums }
    }
}

impl ProviderFiles {
    /// Marks the incomplete copy of `provider` as kept.
    pub(in crate::state) fn keep_arriving(&self, provider: &ComponentId) -> io::Result<()> {
        let folder = self.earlier(provider);
        make_private_folder(&folder)?;
        File::open(folder)?.set_modified(SystemTime::now())
    }

    /// Whether the incomplete copy of `provider` is still kept.
    pub(in crate::state) fn keeps_arriving(&self, provider: &ComponentId) -> bool {
        let marked = fs::metadata(self.earlier(provider)).and_then(|folder| folder.modified());
        marked.is_ok_and(|at| at.elapsed().unwrap_or_else(|early| early.duration()) < RETENTION)
    }

    /// Empties the incomplete copy of `provider`, and keeps its files for [`Self::keep_matching`].
    pub(in crate::state) fn set_arriving_aside(&self, provider: &ComponentId) -> io::Result<()> {
        let arriving = self.arriving(provider);
        if arriving.exists() {
            move_files(&arriving, &self.earlier(provider))?;
            fs::remove_dir_all(&arriving)?;
            sync(arriving.parent().unwrap_or(&arriving))?;
        }
        self.keep_arriving(provider)
    }

    /// Adds the earlier pieces that match `probes` to the incomplete copy. Returns for each whether it does. The sender
    /// must write all other pieces of these files.
    pub(in crate::state) fn keep_matching(
        &self,
        provider: &ComponentId,
        probes: Vec<FileProbe>,
    ) -> Result<Vec<bool>> {
        let bytes = probes.iter().map(|probe| probe.size).fold(0, u64::saturating_add);
        ensure!(bytes <= MAX_PROBED_BYTES, "too much is compared at once");
        let (mut kept, mut pieces) = (Vec::new(), Vec::new());
        for FileProbe { piece, size, digest } in probes {
            let earlier = piece.path_in(&self.earlier(provider))?;
            let path = piece.path_in(&self.arriving(provider))?;
            if piece.length.is_some() && earlier.is_file() && !path.exists() {
                make_private_folder(path.parent().unwrap_or(&path))?;
                fs::rename(earlier, &path)?;
            }
            let mut bytes = vec![0; usize::try_from(size)?];
            let read =
                File::open(&path).and_then(|file| file.read_exact_at(&mut bytes, piece.offset));
            let is_equal = read.is_ok() && Digest::of(&bytes) == digest;
            kept.push(is_equal);
            // Writing it again sets the file's length and checksums, and makes the rename durable.
            pieces.extend(is_equal.then_some(FilePiece { bytes, ..piece }));
        }
        self.write_arriving(provider, &pieces)?;
        Ok(kept)
    }

    pub(super) fn delete_earlier(&self, provider: &ComponentId) -> io::Result<()> {
        unless_missing(fs::remove_dir_all(self.earlier(provider)))
    }

    fn earlier(&self, provider: &ComponentId) -> PathBuf {
        self.of(provider).with_file_name(format!(".tmp-earlier-{}", provider.name))
    }
}

/// Moves all files below `from` to the same places below `to`.
fn move_files(from: &Path, to: &Path) -> io::Result<()> {
    make_private_folder(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            move_files(&entry.path(), &to.join(entry.file_name()))?;
        } else {
            fs::rename(entry.path(), to.join(entry.file_name()))?;
        }
    }
    Ok(())
}
