//! Reads the files of a provider as they were at one moment, while they are written. Everything here may block.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use anyhow::Result;
use wattle_node_storage::state::{BlobSnapshot, PLAIN_FILES};
use wattle_runtime::BlobData;

use super::checksums::Object;
use super::container::{Container, SHARD, failed, file_name, nameless, object_in};
use super::{names_in, parts};
use crate::blobstore::{ObjectSnapshot, SnapshotEntry, no_object};
use crate::error::BackendError;

/// A snapshot of the provider's folder `root`.
pub(super) struct FilesSnapshot {
    root: PathBuf,
    files: BlobSnapshot,
}

impl FilesSnapshot {
    pub(super) fn take(root: PathBuf) -> Self {
        let (files, ()) = BlobSnapshot::take(&root, || ());
        Self { root, files }
    }

    /// The folders of the containers, by name.
    fn containers(&self) -> Result<BTreeMap<String, PathBuf>, BackendError> {
        let mut containers = BTreeMap::new();
        for hash in self.names_in(&self.root)? {
            let folder = self.root.join(&hash);
            if !self.names_in(&folder)?.contains(OsStr::new(PLAIN_FILES)) {
                continue;
            }

            let description = self.files.open(&folder.join(PLAIN_FILES)).and_then(Object::open);
            let Object { header, .. } = description.map_err(|error| {
                failed("read the container in", &folder.to_string_lossy(), &error)
            })?;
            if hash != *file_name(&header.name) {
                return Err(nameless());
            }
            containers.insert(header.name, folder);
        }
        Ok(containers)
    }

    fn names_in(&self, folder: &Path) -> Result<BTreeSet<OsString>, BackendError> {
        let names = match names_in(folder) {
            Err(error) if error.kind() == ErrorKind::NotADirectory => Ok(BTreeSet::new()),
            listed => listed.and_then(|listed| self.files.names_in(folder, listed)),
        };
        names.map_err(|error| failed("list", &folder.to_string_lossy(), &error))
    }

    fn open(&self, path: &Path) -> io::Result<Object> {
        object_in(self.files.open(path)?, path)
    }
}

impl ObjectSnapshot for FilesSnapshot {
    fn walk(self: Box<Self>, visit: &mut dyn FnMut(SnapshotEntry<'_>) -> Result<()>) -> Result<()> {
        for (container, folder) in &self.containers()? {
            visit(SnapshotEntry::Container(container))?;

            let shards = self.names_in(folder)?.into_iter().filter(|name| name.len() == SHARD);
            for shard in shards.map(|name| folder.join(name)) {
                for file in self.names_in(&shard)? {
                    let object = self
                        .open(&shard.join(file))
                        .map_err(|error| failed("read an object of", container, &error))?;
                    let name = object.header.name.clone();
                    let size = object.size;
                    visit(SnapshotEntry::Object {
                        container,
                        name,
                        size,
                        data: parts(object, 0, size),
                    })?;
                }
            }
        }
        Ok(())
    }

    fn read(&self, container: &str, name: &str) -> Result<(u64, BlobData), BackendError> {
        let path = Container::of(&self.root, container).path(name);
        let object = self.open(&path).map_err(|error| match error.kind() {
            ErrorKind::NotFound => no_object(container, name),
            _ => failed("read", name, &error),
        })?;
        let size = object.size;
        Ok((size, parts(object, 0, size)))
    }
}
