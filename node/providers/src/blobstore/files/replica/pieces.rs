//! Reads the files as pieces, for copies and checksums. Everything here may block.
//!
//! Files are read in the order of their keys, `FOLDER/FILE`: first the staged files, and then for each container its
//! description and its objects. A cursor is an offset in a file, and that file's key.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::ops::ControlFlow;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use wattle_node_storage::state::PLAIN_FILES;
use xxhash_rust::xxh3::xxh3_64;

use super::effect::{Change, Part, is_hash};
use super::staging::{OF_COPY, STAGED, transfer_of};
use crate::blobstore::files::checksums::Object;
use crate::blobstore::files::container::{failed, open_object, shards};
use crate::blobstore::files::names_in;
use crate::error::BackendError;
use crate::replication::Piece;

/// The reader of one replica's files.
pub(super) struct Reader {
    root: PathBuf,
    /// The object in which the last piece ended. Opening it again would verify a whole group of parts again.
    unfinished: Option<Object>,
}

/// A piece that is being read.
struct Reading<'a> {
    /// The key and the offset at which it begins.
    start: (&'a str, u64),
    size: usize,
    effect: Vec<u8>,
}

/// Ends a piece, with the cursor of the next.
type Flow = ControlFlow<Vec<u8>>;

impl Reader {
    pub(super) fn new(root: &Path) -> Self {
        Self { root: root.to_owned(), unfinished: None }
    }

    /// Closes the open file, which may have been deleted.
    pub(super) fn close(&mut self) {
        self.unfinished = None;
    }

    pub(super) fn read(&mut self, cursor: &[u8], size: usize) -> Result<Piece, BackendError> {
        let start = match cursor.split_first_chunk() {
            Some((offset, key)) => {
                str::from_utf8(key).ok().map(|key| (key, u64::from_le_bytes(*offset)))
            }
            None => cursor.is_empty().then_some(("", 0)),
        };
        let start =
            start.ok_or_else(|| BackendError::Protocol("a cursor of blobs is invalid".into()))?;
        let mut reading = Reading { start, size: size.max(1), effect: Vec::new() };
        let next = self.walk(&mut reading);
        let next = next.map_err(|error| failed("read", &self.root.to_string_lossy(), &error))?;
        Ok(Piece { effect: reading.effect.into(), next })
    }

    fn walk(&mut self, reading: &mut Reading<'_>) -> io::Result<Option<Vec<u8>>> {
        let start = reading.start.0.split_once('/').unwrap_or_default();
        for name in sorted(&self.root)?.iter().filter(|name| name.as_str() >= start.0) {
            let folder = self.root.join(name);
            let first = if name == start.0 { start.1 } else { "" };
            let mut parents = vec![folder.clone()];
            if name != STAGED {
                let description = folder.join(PLAIN_FILES);
                if !is_hash(name) || !description.try_exists()? {
                    continue;
                }
                if first.is_empty() {
                    if let Flow::Break(next) = reading.end_if_full(&format!("{name}/"), 0) {
                        return Ok(Some(next));
                    }
                    let header = Object::open(File::open(description)?)?.header;
                    Change::Create(name.clone(), header).encode(&mut reading.effect);
                }
                let mut shards = shards(&folder)?;
                shards.retain(|shard| first.starts_with(shard.as_str()) || shard.as_str() > first);
                parents = shards.iter().map(|shard| folder.join(shard)).collect();
            }
            for parent in parents {
                for file in sorted(&parent)?.iter().filter(|file| file.as_str() >= first) {
                    match self.add(reading, (name, file), &parent.join(file)) {
                        Ok(Flow::Break(next)) => return Ok(Some(next)),
                        // A repair may delete an object at any time.
                        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
                        _ => {}
                    }
                }
            }
        }
        Ok(None)
    }

    /// Adds the parts of a staged file or an object.
    fn add(
        &mut self,
        reading: &mut Reading<'_>,
        (folder, file): (&str, &str),
        path: &Path,
    ) -> io::Result<Flow> {
        let key = format!("{folder}/{file}");
        let (transfer, container, mut object) = if folder == STAGED {
            match transfer_of(file).filter(|transfer| transfer & OF_COPY == 0) {
                Some(transfer) => (transfer, None, Object::open(File::open(path)?)?),
                None => return Ok(Flow::Continue(())),
            }
        } else {
            (xxh3_64(key.as_bytes()) | OF_COPY, Some(folder), self.open(path)?)
        };
        let mut offset = if key == reading.start.0 { reading.start.1 } else { 0 };
        // An object that has become shorter was replaced, and the log has the new one.
        while offset < object.size || offset == 0 {
            if let Flow::Break(next) = reading.end_if_full(&key, offset) {
                self.unfinished = (container.is_some() && offset > 0).then_some(object);
                return Ok(Flow::Break(next));
            }
            let data =
                if object.size == 0 { Bytes::new() } else { object.read(offset, u64::MAX)? };
            let end = offset + data.len() as u64;
            let container = container.filter(|_| end == object.size).map(str::to_owned);
            let part = Part { transfer, header: object.header.clone(), offset, data, container };
            Change::Write(part).encode(&mut reading.effect);
            offset = end.max(1);
        }
        Ok(Flow::Continue(()))
    }

    fn open(&mut self, path: &Path) -> io::Result<Object> {
        match self.unfinished.take() {
            Some(object) if object.file.metadata()?.ino() == fs::metadata(path)?.ino() => {
                Ok(object)
            }
            _ => open_object(path),
        }
    }
}

impl Reading<'_> {
    /// Ends the piece before `offset` in the file `key`, if it has reached its size.
    fn end_if_full(&self, key: &str, offset: u64) -> Flow {
        if self.effect.len() < self.size {
            return Flow::Continue(());
        }
        Flow::Break([offset.to_le_bytes().as_slice(), key.as_bytes()].concat())
    }
}

fn sorted(folder: &Path) -> io::Result<Vec<String>> {
    let names = names_in(folder)?.into_iter();
    let mut names: Vec<String> = names.filter_map(|name| name.into_string().ok()).collect();
    names.sort_unstable();
    Ok(names)
}
