//! Reads the files of a store for its move: first all of them, then in rounds the changes since the previous round.
//!
//! A blob never changes once it has its name, so the names of written and deleted blobs are tracked. A database changes in
//! place. Its file is compared in chunks with what was sent, by the checksums of its pages, so that a round reads only a
//! five-hundredth of an unchanged database. A copy may be torn until a round runs while nothing uses the store.
//!
//! Everything here blocks.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use rustix::fs::fgetxattr;
use rustix::io::Errno;
use wattle_node_local::system::NO_ATTRIBUTE;
use wattle_node_storage::state::{CHECKSUM_ATTRIBUTE, FileChanges, FilePiece};
use xxhash_rust::xxh3::xxh3_64;

use super::{DatabaseFormat, StoreFile};

/// The size of a database's page, and of its entry in the file of checksums, in bytes.
const PAGE_BYTES: usize = 4096;
const ENTRY_BYTES: usize = 8;

/// The unit in which databases are compared, in bytes. Eight bytes of memory are kept for each.
const CHUNK_BYTES: usize = 8 * PAGE_BYTES;

/// The size of a piece of a blob, in bytes.
const PIECE_BYTES: usize = 256 << 10;

/// The size of a batch in bytes, and its maximum number of pieces, each of which may cost the receiver a sync.
const BATCH_BYTES: usize = 512 << 10;
const BATCH_PIECES: usize = 64;

/// The maximum size of a blob's checksums, in bytes.
const MAX_CHECKSUMS_BYTES: usize = 4096;

/// The sending end of the files of one store.
pub struct FileSender {
    root: PathBuf,
    blobs: FileChanges,
    has_begun: bool,
    /// The files of databases, as they were sent.
    sent: BTreeMap<Vec<String>, SentFile>,
}

#[derive(Default)]
struct SentFile {
    length: Option<u64>,
    fingerprints: Vec<u64>,
}

/// Collects pieces into batches.
struct Batcher<'a> {
    pieces: Vec<FilePiece>,
    bytes: usize,
    send: &'a mut dyn FnMut(Vec<FilePiece>) -> Result<()>,
}

impl FileSender {
    /// Begins to track the changes to the store in the folder `root`.
    pub fn new(root: &Path) -> Self {
        let blobs = FileChanges::track(root);
        Self { root: root.to_owned(), blobs, has_begun: false, sent: BTreeMap::new() }
    }

    /// Passes everything that the receiver lacks to `send`, in batches that it may apply in any order. If the store
    /// `is_sealed`, the receiver then has an exact copy.
    pub fn round(
        &mut self,
        is_sealed: bool,
        send: &mut dyn FnMut(Vec<FilePiece>) -> Result<()>,
    ) -> Result<()> {
        let mut out = Batcher { pieces: Vec::new(), bytes: 0, send };
        let is_first = !std::mem::replace(&mut self.has_begun, true);
        let mut gone = std::mem::take(&mut self.sent);
        for folder in names_in(&self.root)? {
            let names = names_in(&self.root.join(&folder))?;
            for name in &names {
                match StoreFile::of(&[name]) {
                    Some(StoreFile::Database(format)) => {
                        self.send_database((&folder, format), is_sealed, &mut gone, &mut out)?;
                    }
                    Some(StoreFile::Side(_)) => {}
                    _ if !is_first => {}
                    Some(StoreFile::Immutable(_)) => {
                        self.send_blob(vec![folder.clone(), name.clone()], &mut out)?
                    }
                    None => {
                        for object in names_in(&self.root.join(&folder).join(name))? {
                            self.send_blob(vec![folder.clone(), name.clone(), object], &mut out)?;
                        }
                    }
                }
            }
        }
        gone.into_keys().try_for_each(|names| out.push(deletion(names)))?;
        // A blob is in one round only once, so that the order of batches does not matter.
        let changed = if is_first { Vec::new() } else { self.blobs.take()? };
        for path in changed {
            let names = path.strip_prefix(&self.root)?.iter();
            self.send_blob(
                names.map(|name| name.to_string_lossy().into_owned()).collect(),
                &mut out,
            )?;
        }
        out.flush()
    }

    /// Sends a blob, or its deletion.
    fn send_blob(&self, names: Vec<String>, out: &mut Batcher<'_>) -> Result<()> {
        let below: Vec<&str> = names.iter().skip(1).map(String::as_str).collect();
        if !matches!(StoreFile::of(&below), Some(StoreFile::Immutable(_))) {
            return Ok(());
        }
        let path = self.path(&names);
        let failed = || format!("can't read {}", path.display());
        let Some(file) = open(&path).with_context(failed)? else {
            return out.push(deletion(names));
        };
        let (length, mut value) = (file.metadata()?.len(), [0; MAX_CHECKSUMS_BYTES]);
        let mut checksums = match fgetxattr(&file, CHECKSUM_ATTRIBUTE, &mut value) {
            Ok(size) => value.get(..size).map(<[u8]>::to_vec),
            Err(NO_ATTRIBUTE | Errno::NOTSUP) => None,
            Err(error) => return Err(error).with_context(failed),
        };
        for offset in (0..length.max(1)).step_by(PIECE_BYTES) {
            let bytes = read(&file, offset, PIECE_BYTES, length).with_context(failed)?;
            let (names, checksums) = (names.clone(), checksums.take());
            out.push(FilePiece { names, length: Some(length), offset, bytes, checksums })?;
        }
        Ok(())
    }

    /// Sends the changes of the database in `folder`, and takes its files from `before`.
    fn send_database(
        &mut self,
        (folder, format): (&str, &DatabaseFormat),
        is_sealed: bool,
        before: &mut BTreeMap<Vec<String>, SentFile>,
        out: &mut Batcher<'_>,
    ) -> Result<()> {
        let [data, checksums] =
            [format.file, format.checksums].map(|name| vec![folder.to_owned(), name.to_owned()]);
        let settled = (format.checkpoint)(&self.path(&data), is_sealed);
        settled.with_context(|| format!("can't complete the file of the database `{folder}`"))?;
        for (names, summary) in [(data, Some(self.path(&checksums))), (checksums, None)] {
            let path = self.path(&names);
            let failed = || format!("can't read {}", path.display());
            let Some(file) = open(&path).with_context(failed)? else { continue };
            let summary =
                summary.map(|path| open(&path)).transpose().with_context(failed)?.flatten();
            let mut sent = before.remove(&names).unwrap_or_default();
            sent.update((&names, &file), summary.as_ref(), out)?;
            self.sent.insert(names, sent);
        }
        Ok(())
    }

    fn path(&self, names: &[String]) -> PathBuf {
        names.iter().fold(self.root.clone(), |path, name| path.join(name))
    }
}

impl SentFile {
    /// Sends the chunks of `file` that differ from those that were sent. `summary` has the checksums of its pages.
    fn update(
        &mut self,
        (names, file): (&[String], &File),
        summary: Option<&File>,
        out: &mut Batcher<'_>,
    ) -> Result<()> {
        let length = file.metadata()?.len();
        let piece = |offset, bytes| FilePiece {
            names: names.to_vec(),
            length: Some(length),
            offset,
            bytes,
            checksums: None,
        };
        if self.length.replace(length) != Some(length) {
            out.push(piece(length, Vec::new()))?;
        }
        self.fingerprints.resize(usize::try_from(length.div_ceil(CHUNK_BYTES as u64))?, 0);
        let entries = |bytes: u64| bytes.div_ceil(PAGE_BYTES as u64) * ENTRY_BYTES as u64;
        for (offset, sent) in (0..length).step_by(CHUNK_BYTES).zip(&mut self.fingerprints) {
            // A page without a stored checksum makes the chunk differ here, so that it is read.
            let size = entries(CHUNK_BYTES as u64) as usize;
            let stored = summary
                .map(|summary| read(summary, entries(offset), size, entries(length)))
                .transpose()?;
            if stored.is_some_and(|stored| xxh3_64(&stored) == *sent) {
                continue;
            }
            let bytes = read(file, offset, CHUNK_BYTES, length)?;
            let pages: Vec<u8> =
                bytes.chunks(PAGE_BYTES).flat_map(|page| xxh3_64(page).to_le_bytes()).collect();
            if std::mem::replace(sent, xxh3_64(&pages)) != *sent {
                out.push(piece(offset, bytes))?;
            }
        }
        Ok(())
    }
}

impl Batcher<'_> {
    fn push(&mut self, piece: FilePiece) -> Result<()> {
        self.bytes += piece.bytes.len();
        self.pieces.push(piece);
        if self.bytes >= BATCH_BYTES || self.pieces.len() >= BATCH_PIECES {
            self.flush()
        } else {
            Ok(())
        }
    }

    fn flush(&mut self) -> Result<()> {
        self.bytes = 0;
        if self.pieces.is_empty() { Ok(()) } else { (self.send)(std::mem::take(&mut self.pieces)) }
    }
}

fn deletion(names: Vec<String>) -> FilePiece {
    FilePiece { names, length: None, offset: 0, bytes: Vec::new(), checksums: None }
}

fn open(path: &Path) -> io::Result<Option<File>> {
    match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        file => file.map(Some),
    }
}

/// Up to `size` bytes from `offset`, and none from `end` on. There are fewer if the file has shrunk.
fn read(file: &File, offset: u64, size: usize, end: u64) -> io::Result<Vec<u8>> {
    let mut bytes =
        vec![0; usize::try_from(end.saturating_sub(offset)).map_or(size, |left| left.min(size))];
    let mut filled = 0;
    while let Some(rest) = bytes.get_mut(filled..).filter(|rest| !rest.is_empty()) {
        match file.read_at(rest, offset + filled as u64)? {
            0 => break,
            count => filled += count,
        }
    }
    bytes.truncate(filled);
    Ok(bytes)
}

/// The names in a folder, without those of drafts and of files that were set aside. Empty if it is no folder.
fn names_in(folder: &Path) -> Result<Vec<String>> {
    let entries = match fs::read_dir(folder) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Ok(Vec::new());
        }
        entries => entries.with_context(|| format!("can't read {}", folder.display()))?,
    };
    let mut names = Vec::new();
    for entry in entries {
        names.extend(entry?.file_name().into_string().ok().filter(|name| !name.starts_with('.')));
    }
    Ok(names)
}

#[cfg(test)]
#[cfg(all(feature = "files", feature = "sqlite"))]
mod tests;
