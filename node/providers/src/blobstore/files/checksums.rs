//! The checksums of an object, in an extended attribute of its file.
//!
//! The attribute is replaced together with the file, and earlier versions ignore it. A file without one is read
//! unverified until a check has added it.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::Once;

use bytes::Bytes;
use rustix::fs::{XattrFlags, fgetxattr, fsetxattr};
use rustix::io::Errno;
use wattle_node_local::system::NO_ATTRIBUTE;
use wattle_node_storage::state::CHECKSUM_ATTRIBUTE as ATTRIBUTE;
use xxhash_rust::xxh3::{Xxh3Default, xxh3_64};

use super::PART;
use super::header::Header;

/// ext4 has one block for a file's attributes, so the parts of a large object share checksums.
const MAX_CHECKSUMS: usize = 200;

/// The size, and the checksum of the header.
const FIXED_BYTES: usize = 12;

type Checksum = [u8; 4];

fn checksum(bytes: &[u8]) -> Checksum {
    (xxh3_64(bytes) as u32).to_le_bytes()
}

pub(super) fn damaged() -> io::Error {
    io::Error::new(
        ErrorKind::InvalidData,
        "its file is damaged on the disk; see: wattle store check",
    )
}

/// The number of parts that share a checksum, in an object of `size` bytes.
fn parts_per_group(size: u64) -> usize {
    (size.div_ceil(PART as u64) as usize).div_ceil(MAX_CHECKSUMS).max(1)
}

/// Computes the checksums of an object while it is written.
pub(super) struct Hasher {
    header: Checksum,
    size: u64,
    parts: Vec<Checksum>,
    current: Box<Xxh3Default>,
}

impl Hasher {
    pub(super) fn new(header: &Header) -> Self {
        Self {
            header: checksum(&header.encode()),
            size: 0,
            parts: Vec::new(),
            current: Box::default(),
        }
    }

    /// The number of bytes so far.
    pub(super) fn size(&self) -> u64 {
        self.size
    }

    pub(super) fn update(&mut self, mut data: &[u8]) {
        while !data.is_empty() {
            let room = PART - (self.size % PART as u64) as usize;
            let (now, later) = data.split_at(room.min(data.len()));
            self.current.update(now);
            self.size += now.len() as u64;
            if now.len() == room {
                self.end_part();
            }
            data = later;
        }
    }

    /// A checksum of all bytes so far.
    pub(super) fn digest(&self) -> u64 {
        xxh3_64(&self.header)
            ^ xxh3_64(self.parts.as_flattened()).rotate_left(1)
            ^ self.current.digest()
    }

    /// Makes the object count as damaged, since some of the bytes so far are.
    pub(super) fn mark_damaged(&mut self) {
        self.header = self.header.map(|byte| !byte);
    }

    fn end_part(&mut self) {
        self.parts.push((self.current.digest() as u32).to_le_bytes());
        self.current.reset();
    }

    /// Sets the attribute. Returns `false` on a file system that has no extended attributes.
    pub(super) fn store(mut self, file: &File) -> io::Result<bool> {
        if !self.size.is_multiple_of(PART as u64) {
            self.end_part();
        }
        let mut value = [self.size.to_le_bytes().as_slice(), &self.header].concat();
        let groups = self.parts.chunks(parts_per_group(self.size));
        value.extend(groups.flat_map(|group| checksum(group.as_flattened())));
        match fsetxattr(file, ATTRIBUTE, &value, XattrFlags::empty()) {
            Ok(()) => Ok(true),
            Err(Errno::NOTSUP) => {
                static WARNED: Once = Once::new();
                WARNED.call_once(|| {
                    tracing::warn!(
                        "blobs get no checksums: the file system has no extended attributes"
                    )
                });
                Ok(false)
            }
            Err(error) => Err(error.into()),
        }
    }
}

/// The content that a file should have according to its attribute, even if it is damaged.
pub(super) struct Expected {
    /// The checksum of the attribute.
    pub(super) id: u64,
    /// The ranges of the file with their checksums: the header, and then each group.
    spans: Vec<(Range<u64>, Checksum)>,
}

impl Expected {
    /// Reads the attribute of a file that was just opened; `None` if it has no readable one.
    pub(super) fn of(mut file: &File) -> Option<Self> {
        let mut value = [0; FIXED_BYTES + 4 * MAX_CHECKSUMS];
        let length = fgetxattr(file, ATTRIBUTE, &mut value).ok()?;
        let value = value.get(..length)?;
        let (size, checksums) = value.split_first_chunk::<8>()?;
        let (of_header, of_groups) = checksums.as_chunks::<4>().0.split_first()?;
        let size = u64::from_le_bytes(*size);

        let mut start = match Header::read(&mut file) {
            Ok(header) if checksum(&header.encode()) == *of_header => header.size(),
            _ => file.metadata().ok()?.len().checked_sub(size)?,
        };
        let end = start.checked_add(size)?;
        let mut spans = vec![(0..start, *of_header)];
        for group in of_groups {
            let next = end.min(start.saturating_add(parts_per_group(size) as u64 * PART as u64));
            spans.push((start..next, *group));
            start = next;
        }
        Some(Self { id: xxh3_64(value), spans })
    }

    pub(super) fn ranges(&self) -> impl Iterator<Item = Range<u64>> {
        self.spans.iter().map(|(range, _)| range.clone())
    }

    /// Whether `bytes` are the whole range that begins at `offset`.
    pub(super) fn accepts(&self, offset: u64, bytes: &[u8]) -> bool {
        let actual = if offset == 0 {
            checksum(bytes)
        } else {
            checksum(bytes.chunks(PART).map(checksum).collect::<Vec<_>>().as_flattened())
        };
        self.spans.contains(&(offset..offset + bytes.len() as u64, actual))
    }
}

/// An open object, whose bytes are verified before they are returned.
pub(super) struct Object {
    pub(super) file: File,
    pub(super) header: Header,
    pub(super) size: u64,
    groups: Option<Vec<Checksum>>,
    /// The last verified group, and the checksums of its parts.
    verified: Option<(usize, Vec<Checksum>)>,
}

impl Object {
    /// Verifies the header and the size.
    pub(super) fn open(mut file: File) -> io::Result<Self> {
        let header = Header::read(&mut file).map_err(|error| match error.kind() {
            ErrorKind::InvalidData | ErrorKind::UnexpectedEof => damaged(),
            _ => error,
        })?;
        let size = file.metadata()?.len().saturating_sub(header.size());
        let mut value = [0; FIXED_BYTES + 4 * MAX_CHECKSUMS];
        let groups = match fgetxattr(&file, ATTRIBUTE, &mut value) {
            Ok(length) => {
                let fixed = [size.to_le_bytes().as_slice(), &checksum(&header.encode())].concat();
                let groups =
                    value.get(..length).and_then(|value| value.strip_prefix(fixed.as_slice()));
                Some(groups.ok_or_else(damaged)?.as_chunks().0.to_vec())
            }
            Err(NO_ATTRIBUTE | Errno::NOTSUP) => None,
            Err(error) => return Err(error.into()),
        };
        Ok(Self { file, header, size, groups, verified: None })
    }

    pub(super) fn has_checksums(&self) -> bool {
        self.groups.is_some()
    }

    /// The bytes from `start` to the end of its part, or to `end` (exclusive) if that comes first.
    pub(super) fn read(&mut self, start: u64, end: u64) -> io::Result<Bytes> {
        let index = (start / PART as u64) as usize;
        let part = self.part(index)?;
        if self.has_checksums() {
            self.verify(index, checksum(&part))?;
        }
        let from = (start % PART as u64) as usize;
        let length = (part.len() - from).min(usize::try_from(end - start).unwrap_or(usize::MAX));
        Ok(Bytes::from(part).slice(from..from + length))
    }

    /// Passes all data to `take`, part by part.
    pub(super) fn read_all(
        &mut self,
        mut take: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        (0..self.size).step_by(PART).try_for_each(|start| take(&self.read(start, u64::MAX)?))
    }

    fn verify(&mut self, index: usize, actual: Checksum) -> io::Result<()> {
        let count = parts_per_group(self.size);
        let group = index / count;
        if self.verified.as_ref().is_none_or(|(verified, _)| *verified != group) {
            let end = ((group + 1) * count).min(self.size.div_ceil(PART as u64) as usize);
            let of = |part| {
                if part == index { Ok(actual) } else { self.part(part).map(|part| checksum(&part)) }
            };
            let parts = (group * count..end).map(of).collect::<io::Result<Vec<_>>>()?;
            let expected = self.groups.as_ref().and_then(|groups| groups.get(group));
            if expected != Some(&checksum(parts.as_flattened())) {
                return Err(damaged());
            }
            self.verified = Some((group, parts));
        }
        let expected = self.verified.as_ref().and_then(|(_, parts)| parts.get(index % count));
        if expected == Some(&actual) { Ok(()) } else { Err(damaged()) }
    }

    fn part(&self, index: usize) -> io::Result<Vec<u8>> {
        let start = index as u64 * PART as u64;
        let mut part = vec![0; self.size.saturating_sub(start).min(PART as u64) as usize];
        match self.file.read_exact_at(&mut part, self.header.size() + start) {
            Err(error)
                if error.kind() == ErrorKind::UnexpectedEof
                    || Errno::from_io_error(&error) == Some(Errno::IO) =>
            {
                Err(damaged())
            }
            read => read.map(|()| part),
        }
    }
}
