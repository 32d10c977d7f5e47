//! The embedded `wasi:blobstore` backend. The provider's folder has a folder for each container, with a file for each
//! object.
//!
//! Names are never used as paths: a file is named after the hash of its object's name, and starts with that name. So
//! names may be long, and names that differ only in case stay distinct on every file system.

mod check;
mod checksums;
mod container;
mod draft;
mod header;
mod replica;
mod snapshot;

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt as _, stream};
use tokio::io::{AsyncWriteExt as _, BufWriter};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::{ObjectId, ObjectInfo};
use wattle_node_local::data_dir::make_private_folder;
use wattle_node_storage::cost::{self, DiskMeter};
use wattle_node_storage::state::{Reserve, StoreGate};
use wattle_runtime::BlobData;

pub(crate) use self::check::{check, count_objects, repair};
use self::checksums::Object;
use self::container::Container;
pub(crate) use self::container::check_file;
use self::draft::Draft;
pub(crate) use self::replica::Replica;
use self::snapshot::FilesSnapshot;
use crate::blobstore::{Containers, ObjectPage, ObjectSnapshot, no_bytes, no_object};
use crate::error::BackendError;

/// The folder for incomplete files and for data that is being deleted. A node's backup omits it.
const DRAFTS: &str = ".tmp";

/// The size of one read or write, in bytes.
const PART: usize = 256 << 10;

/// Data is synced after at most this many bytes, so that the writer of a large object does not wait for all of it at
/// the end.
const SYNC_INTERVAL: usize = 64 << 20;

/// The containers of one provider.
pub(super) struct Files {
    root: PathBuf,
    reserve: Arc<Reserve>,
    gate: Arc<StoreGate>,
}

impl Files {
    pub(super) fn new(root: &Path) -> Self {
        let drafts = root.join(DRAFTS);
        // List leftover drafts before anything is written. There may be many, so delete them in the background.
        if let (Ok(left), Ok(runtime)) = (names_in(&drafts), Handle::try_current()) {
            runtime.spawn_blocking(move || draft::delete_abandoned(&drafts, left));
        }
        Self {
            root: root.to_owned(),
            reserve: Arc::new(Reserve::of(root)),
            gate: StoreGate::of(root),
        }
    }

    /// The files of a replica, whose drafts and gate are its own.
    pub(super) fn of_replica(root: &Path) -> Self {
        let reserve = Arc::new(Reserve::of(root));
        Self { root: root.to_owned(), reserve, gate: StoreGate::unlisted() }
    }

    /// The store that pays for a write. The archive of a history is not in its store's folder.
    fn payer(&self) -> Option<ComponentId> {
        cost::store_of_task().or_else(|| cost::store_in(&self.root))
    }

    /// Runs `work` with a container, on a thread that may block.
    async fn with<T: Send + 'static>(
        &self,
        container: &str,
        work: impl FnOnce(Container) -> Result<T, BackendError> + Send + 'static,
    ) -> Result<T, BackendError> {
        let container = Container::of(&self.root, container);
        let pass = self.gate.pass().map_err(BackendError::other)?;
        let payer = self.payer();
        let work = move || {
            let _pass = pass;
            let _meter = DiskMeter::start(vec![payer]);
            work(container)
        };
        joined(tokio::task::spawn_blocking(work)).await
    }

    /// Writes `data` to a draft of an object.
    async fn receive(
        &self,
        container: &str,
        object: &str,
        mut data: BlobData,
    ) -> Result<(File, Draft), BackendError> {
        let name = object.to_owned();
        let draft = move |container: Container| container.draft(&name);
        let (file, mut draft) = self.with(container, draft).await?;
        let failed = |error: io::Error| container::failed("write", object, &error);
        let mut file = BufWriter::with_capacity(PART, tokio::fs::File::from_std(file));
        let mut unsynced = 0;
        let mut written = 0;
        let payer = self.payer();
        while let Some(part) = data.next().await {
            let part = part.map_err(|why| BackendError::Other(why.into()))?;
            check_object_room(&self.reserve, written, part.len() as u64)?;
            file.write_all(&part).await.map_err(failed)?;
            written += part.len() as u64;
            payer.iter().for_each(|store| cost::charge(store, part.len() as u64));
            draft.hash(&part);
            unsynced += part.len();
            if unsynced >= SYNC_INTERVAL {
                file.flush().await.map_err(failed)?;
                file.get_ref().sync_data().await.map_err(failed)?;
                unsynced = 0;
            }
        }
        file.flush().await.map_err(failed)?;
        Ok((file.into_inner().into_std().await, draft))
    }
}

impl Containers for Files {
    fn create<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(self.with(container, |container| container.create()))
    }

    fn created_at<'a>(
        &'a self,
        container: &'a str,
    ) -> BoxFuture<'a, Result<Option<u64>, BackendError>> {
        Box::pin(self.with(container, |container| container.created_at()))
    }

    fn clear<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(self.with(container, |container| container.clear()))
    }

    fn remove<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(self.with(container, |container| container.remove()))
    }

    fn list<'a>(
        &'a self,
        container: &'a str,
        from: Option<String>,
    ) -> BoxFuture<'a, Result<ObjectPage, BackendError>> {
        Box::pin(self.with(container, move |container| container.list(from.as_deref())))
    }

    fn info<'a>(
        &'a self,
        container: &'a str,
        object: &'a str,
    ) -> BoxFuture<'a, Result<Option<ObjectInfo>, BackendError>> {
        let object = object.to_owned();
        Box::pin(self.with(container, move |container| {
            let info =
                |Object { header, size, .. }| ObjectInfo { created_at: header.created_at, size };
            Ok(container.open(&object)?.map(info))
        }))
    }

    fn read<'a>(
        &'a self,
        container: &'a str,
        object: &'a str,
        (start, end): (u64, u64),
    ) -> BoxFuture<'a, Result<(u64, BlobData), BackendError>> {
        let name = object.to_owned();
        Box::pin(async move {
            let open = move |container: Container| {
                let mut object =
                    container.open(&name)?.ok_or_else(|| no_object(container.name(), &name))?;
                let left = object
                    .size
                    .checked_sub(start)
                    .ok_or_else(|| no_bytes(&name, object.size, start))?;
                let size = left.min(end.saturating_sub(start).saturating_add(1));
                // Read here, so that damage in a small object fails the request and not only its data.
                let first = (size > 0).then(|| object.read(start, start + size)).transpose();
                let first = first.map_err(|error| container::failed("read", &name, &error))?;
                let next = start + first.as_ref().map_or(0, Bytes::len) as u64;
                Ok((
                    size,
                    stream::iter(first.map(Ok)).chain(parts(object, next, start + size)).boxed(),
                ))
            };
            self.with(container, open).await
        })
    }

    fn write<'a>(
        &'a self,
        container: &'a str,
        object: &'a str,
        data: BlobData,
    ) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(async move {
            // A move waits for the whole upload.
            let _pass = self.gate.pass().map_err(BackendError::other)?;
            let (file, draft) = self.receive(container, object, data).await?;
            self.with(container, move |container| container.keep(&file, draft)).await
        })
    }

    fn delete<'a>(
        &'a self,
        container: &'a str,
        objects: &'a [String],
    ) -> BoxFuture<'a, Result<(), BackendError>> {
        let objects = objects.to_vec();
        Box::pin(self.with(container, move |container| container.delete(&objects)))
    }

    fn copy<'a>(
        &'a self,
        container: &'a str,
        object: &'a str,
        to: &'a ObjectId,
    ) -> BoxFuture<'a, Result<(), BackendError>> {
        let (name, target) = (object.to_owned(), to.object.clone());
        let other = Container::of(&self.root, &to.container);
        let reserve = Arc::clone(&self.reserve);
        Box::pin(async move {
            let copy = move |container: Container| {
                let Some(mut from) = container.open(&name)? else {
                    return Err(no_object(container.name(), &name));
                };
                check_object_room(&reserve, 0, from.size)?;
                let (mut file, mut draft) = other.draft(&target)?;
                let write = |part: &[u8]| {
                    draft.hash(part);
                    file.write_all(part)
                };
                from.read_all(write).map_err(|error| container::failed("copy", &name, &error))?;
                other.keep(&file, draft)
            };
            self.with(container, copy).await
        })
    }

    fn names(&self) -> BoxFuture<'_, Result<Vec<String>, BackendError>> {
        let root = self.root.clone();
        Box::pin(self.with("", move |_| container::names(&root)))
    }

    fn snapshot(&self) -> BoxFuture<'_, Result<Box<dyn ObjectSnapshot>, BackendError>> {
        let root = self.root.clone();
        Box::pin(
            self.with("", move |_| {
                Ok(Box::new(FilesSnapshot::take(root)) as Box<dyn ObjectSnapshot>)
            }),
        )
    }

    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(async move {
            let _pass = self.gate.pass().map_err(BackendError::other)?;
            make_private_folder(&self.root).map_err(|error| {
                BackendError::Other(error.into())
                    .context(format!("failed to create the folder {}", self.root.display()))
            })
        })
    }
}

/// The outcome of a task.
async fn joined<T>(task: JoinHandle<Result<T, BackendError>>) -> Result<T, BackendError> {
    task.await.unwrap_or_else(|error| Err(BackendError::Other(error.into()).context("internal")))
}

fn check_room(reserve: &Reserve, bytes: u64) -> Result<(), BackendError> {
    reserve.check(bytes).map_err(|error| BackendError::Full(format!("{error:#}").into()))
}

/// Checks that there is room for `more` bytes of an object, of which `written` are on the disk.
fn check_object_room(reserve: &Reserve, written: u64, more: u64) -> Result<(), BackendError> {
    check_room(reserve, more).map_err(|full| {
        if !reserve.is_too_large(written.saturating_add(more), written) {
            return full;
        }
        let why = "the object is larger than the free space of the node's disk: store a smaller one, delete \
                   something, or give the node a larger disk";
        BackendError::Rejected(why.into())
    })
}

/// Streams the bytes of an object from `start` to `end` (exclusive).
fn parts(object: Object, start: u64, end: u64) -> BlobData {
    let next = move |(mut object, start): (Object, u64)| async move {
        if start >= end {
            return Ok(None);
        }
        let read = move || match object.read(start, end) {
            Ok(part) => {
                let next = start + part.len() as u64;
                Ok(Some((part, (object, next))))
            }
            Err(error) => Err(container::failed("read", &object.header.name, &error).to_string()),
        };
        let part = tokio::task::spawn_blocking(read).await;
        part.unwrap_or_else(|error| Err(format!("internal: {error}")))
    };
    stream::try_unfold((object, start), next).boxed()
}

/// The names in a folder. Empty if the folder does not exist.
fn names_in(folder: &Path) -> io::Result<Vec<OsString>> {
    match fs::read_dir(folder) {
        Ok(entries) => entries.map(|entry| Ok(entry?.file_name())).collect(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod damage_tests;
#[cfg(test)]
mod fixture;
#[cfg(test)]
mod tests;
