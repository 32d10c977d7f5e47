//! Reads and verifies the parts of a bundle, and decodes its sections.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use ring::digest::{Context, SHA256};
use rustix::fs::{Mode, OFlags};
use wattle_contracts::bundle::{CargoKind, Index, Inventory, Part, RecordBatch, Section};
use wattle_contracts::id::Digest;
use wattle_contracts::wire::{self, WireError};

use crate::frame::{self, OVERHEAD};
use crate::writer::digest_of;
use crate::{BundleKey, Deframer, FrameError, MAX_FRAME};

/// Size of one read, in bytes.
const CHUNK: u64 = 512 << 10;
/// Size of the ranges in which a part is dropped from the page cache, in bytes.
const DROP_BYTES: u64 = 8 << 20;
/// Maximum decoded size of a bundle's records, in bytes: what a node can hold, with its history.
const MAX_RECORD_BYTES: usize = 384 << 20;
pub(crate) const PART_SUFFIX: &str = ".part";

/// The reason why a bundle can't be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// A part is not there.
    #[error("its part {}{PART_SUFFIX} is missing", .0.hex())]
    Missing(Digest),
    /// A part has another size than the index states.
    #[error("its part {}{PART_SUFFIX} has {found} bytes instead of {}", .part.digest.hex(), .part.size)]
    WrongSize {
        /// The index's entry.
        part: Part,
        /// The actual size.
        found: u64,
    },
    /// A part differs from its digest.
    #[error("its part {}{PART_SUFFIX} is damaged", .0.hex())]
    Damaged(Digest),
    /// The medium has failed.
    #[error("its part {}{PART_SUFFIX} can't be read: {why}", .digest.hex())]
    Io {
        /// The part.
        digest: Digest,
        /// The cause.
        why: io::Error,
    },
    /// A frame is invalid.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// The inventory or a record is invalid.
    #[error(transparent)]
    Wire(#[from] WireError),
    /// It has more records than a node can hold, or no inventory.
    #[error("its {0} exceed the limit, or are missing")]
    OutOfBounds(CargoKind),
}

/// The bytes of one part. The last item is an error unless they match the index.
pub struct PartReader<R> {
    source: R,
    part: Part,
    read: u64,
    hash: Option<Context>,
}

impl<R: Read> PartReader<R> {
    /// Reads exactly `part` from `source`.
    pub fn new(source: R, part: Part) -> Self {
        Self { source, part, read: 0, hash: Some(Context::new(&SHA256)) }
    }

    fn next_chunk(&mut self, mut hash: Context) -> Result<Bytes, ReadError> {
        let (part, wanted) = (self.part, CHUNK.min(self.part.size - self.read));
        let mut chunk = Vec::with_capacity(usize::try_from(wanted).unwrap_or(0));
        let count = self.source.by_ref().take(wanted).read_to_end(&mut chunk);
        let count = count.map_err(|why| ReadError::Io { digest: part.digest, why })? as u64;
        self.read += count;
        hash.update(&chunk);
        if count < wanted {
            return Err(ReadError::WrongSize { part, found: self.read });
        } else if self.read < part.size {
            self.hash = Some(hash);
        } else if digest_of(hash) != part.digest {
            return Err(ReadError::Damaged(part.digest));
        }
        Ok(chunk.into())
    }
}

impl<R: Read> Iterator for PartReader<R> {
    type Item = Result<Bytes, ReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.hash.take().map(|hash| self.next_chunk(hash))
    }
}

/// A file that leaves the page cache as it is read, so that the data that it becomes can reuse the memory.
struct ReadOnce {
    file: File,
    read: u64,
    dropped: u64,
}

impl Read for ReadOnce {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read(buffer)?;
        self.read += count as u64;
        if self.read - self.dropped >= DROP_BYTES {
            // It is only advice, and macOS has no such call.
            #[cfg(target_os = "linux")]
            let _ = rustix::fs::fadvise(
                &self.file,
                self.dropped,
                std::num::NonZeroU64::new(DROP_BYTES),
                rustix::fs::Advice::DontNeed,
            );
            self.dropped += DROP_BYTES;
        }
        Ok(count)
    }
}

/// A folder of parts.
#[derive(Debug, Clone)]
pub struct Parts(pub PathBuf);

impl Parts {
    /// The path of the part with this digest.
    pub fn path(&self, digest: Digest) -> PathBuf {
        self.0.join(digest.hex() + PART_SUFFIX)
    }

    /// Opens a part, and checks its size.
    pub fn open(&self, part: Part) -> Result<PartReader<impl Read + use<>>, ReadError> {
        match open_regular(&self.path(part.digest)) {
            Ok((file, found)) if found == part.size => {
                Ok(PartReader::new(ReadOnce { file, read: 0, dropped: 0 }, part))
            }
            Ok((_, found)) => Err(ReadError::WrongSize { part, found }),
            Err(why) if why.kind() == ErrorKind::NotFound => Err(ReadError::Missing(part.digest)),
            Err(why) => Err(ReadError::Io { digest: part.digest, why }),
        }
    }

    /// The bytes of `parts`, one after the other.
    pub fn chunks(
        &self,
        parts: Vec<Part>,
    ) -> impl Iterator<Item = Result<Bytes, ReadError>> + use<> {
        let folder = self.clone();
        parts.into_iter().flat_map(move |part| {
            let (reader, error) = match folder.open(part) {
                Ok(reader) => (Some(reader), None),
                Err(error) => (None, Some(Err(error))),
            };
            reader.into_iter().flatten().chain(error)
        })
    }

    /// The frames of `section`. A damaged part is noticed only at its end, so verify the parts before acting on frames.
    pub fn frames(
        &self,
        section: &Section,
        key: Option<BundleKey>,
    ) -> impl Iterator<Item = Result<Bytes, ReadError>> + use<> {
        let (mut chunks, mut nonce) = (self.chunks(section.parts.clone()), section.first_nonce);
        let (mut deframer, mut has_failed) = (Deframer::new(MAX_FRAME + OVERHEAD), false);
        let mut next = move || -> Result<Option<Bytes>, ReadError> {
            loop {
                if let Some(stored) = deframer.pop().map_err(FrameError::from)? {
                    let Some(number) = nonce else { return Ok(Some(frame::decode(stored, None)?)) };
                    nonce = Some(number.wrapping_add(1));
                    let key = key.as_ref().ok_or(FrameError::NoKey)?;
                    return Ok(Some(frame::decode(stored, Some((key, number)))?));
                }
                match chunks.next() {
                    Some(chunk) => deframer.push(&chunk?),
                    None if deframer.is_empty() => return Ok(None),
                    None => return Err(FrameError::Malformed.into()),
                }
            }
        };
        std::iter::from_fn(move || {
            let frame = if has_failed { None } else { next().transpose() };
            has_failed |= matches!(frame, Some(Err(_)));
            frame
        })
    }

    /// The inventory of a bundle.
    pub fn inventory(&self, index: &Index) -> Result<Inventory, ReadError> {
        let missing = || ReadError::OutOfBounds(CargoKind::INVENTORY);
        let section = index.sections_of(CargoKind::INVENTORY).next().ok_or_else(missing)?;
        let frame = self.frames(section, None).next().ok_or_else(missing)??;
        Ok(wire::decode_first(&frame)?.0)
    }

    /// The records of a bundle, unverified.
    pub fn records(&self, index: &Index) -> Result<RecordBatch, ReadError> {
        let (mut all, mut bytes) = (RecordBatch::default(), 0);
        for frame in index.sections_of(CargoKind::RECORDS).flat_map(|one| self.frames(one, None)) {
            let frame = frame?;
            bytes += frame.len();
            if bytes > MAX_RECORD_BYTES {
                return Err(ReadError::OutOfBounds(CargoKind::RECORDS));
            }
            all.append(wire::decode_large(&frame)?);
        }
        Ok(all)
    }
}

/// Opens a regular file, and returns it with its size. Links and pipes are refused without waiting.
pub(crate) fn open_regular(path: &Path) -> io::Result<(File, u64)> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    match file.metadata()? {
        about if about.is_file() => Ok((file, about.len())),
        _ => Err(io::Error::other("it is not a regular file")),
    }
}
