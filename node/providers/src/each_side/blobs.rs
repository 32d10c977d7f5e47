//! Containers on top of a merging key-value store.
//!
//! A container is a bucket, and a key of the bucket [`CONTAINERS`]. An object is a key whose value names its bytes. Those never
//! change, and are one object of the embedded backend, which gives them checksums and a place in backups.

mod import;
mod snapshot;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::{
    KeyValueOperation as Op, KeyValueReply, KeyValueRequest, ObjectId, ObjectInfo, StoredValue,
};
use wattle_contracts::wire;
use wattle_mesh_core::merge::name_of;
use wattle_mesh_net::WallClock;
use wattle_node_storage::state::KeyValueTables;
use wattle_runtime::BlobData;

pub use self::import::ObjectImport;
use self::snapshot::MergingSnapshot;
use super::{MergingStore, failed};
use crate::blobstore::{Containers, ObjectPage, ObjectSnapshot, no_bytes, no_container, no_object};
use crate::error::BackendError;
use crate::keyvalue::Store as _;

/// The bucket with an empty value for each container. No container has this name.
const CONTAINERS: &str = "";

/// The container of the embedded backend that has all bytes. No component can name it.
const BYTES: &str = ".bytes";

/// Maximum number of missing blobs that one audit reports.
const MAX_MISSING: usize = 1_024;

type Outcome<T> = Result<T, BackendError>;

/// The value of an object's key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stored {
    /// The writer that has uploaded the bytes, and a random number.
    id: (u64, u64),
    /// The object's size and creation time.
    pub info: ObjectInfo,
}

impl Stored {
    /// Decodes a value; `None` for that of a container.
    pub fn of(value: &[u8]) -> Option<Self> {
        wire::decode(value).ok()
    }

    fn file(self) -> String {
        file_of(self.id)
    }
}

fn file_of((writer, number): (u64, u64)) -> String {
    format!("{writer:016x}{number:016x}")
}

/// The containers of one replica.
#[derive(Clone)]
pub struct MergingBlobs {
    names: Arc<MergingStore>,
    files: Arc<dyn Containers>,
    /// Whether the bytes of some object may be missing.
    needs_audit: Arc<AtomicBool>,
}

impl MergingBlobs {
    /// The replica of the store `id`, with its names in `values`. `files` is the embedded backend on its folder.
    pub fn new(values: KeyValueTables, id: ComponentId, files: Arc<dyn Containers>) -> Self {
        let names =
            MergingStore { released: Some(Arc::default()), ..MergingStore::new(values, id) };
        Self { names: Arc::new(names), files, needs_audit: Arc::default() }
    }

    /// The store of its names.
    pub fn store(&self) -> &Arc<MergingStore> {
        &self.names
    }

    /// The containers that the unreplicated store has on this node.
    pub async fn unreplicated(&self) -> Outcome<Vec<String>> {
        let mut containers = self.files.names().await?;
        containers.retain(|container| !container.is_empty() && container != BYTES);
        Ok(containers)
    }

    /// Moves those containers into the replica, an object at a time.
    pub async fn adopt(&self) -> Outcome<()> {
        for container in self.unreplicated().await? {
            self.adopt_key(name_of(CONTAINERS, &container), Vec::new()).await?;
            loop {
                let (objects, _) = self.files.list(&container, None).await?;
                if objects.is_empty() {
                    break;
                }
                for object in &objects {
                    let info = self.files.info(&container, object).await?;
                    let info = info.ok_or_else(|| no_object(&container, object))?;
                    let (id, to) = self.new_file().await?;
                    self.files.copy(&container, object, &to).await?;
                    self.adopt_key(name_of(&container, object), encode(Stored { id, info })?)
                        .await?;
                    self.files.delete(&container, std::slice::from_ref(object)).await?;
                }
            }
            self.files.remove(&container).await?;
        }
        Ok(())
    }

    /// Copies the objects into containers of the unreplicated store, which can be read without the replica. An object
    /// that is there already stays.
    pub async fn export(&self) -> Outcome<()> {
        for container in self.names().await? {
            self.files.create(&container).await?;

            let mut objects = self.keys(&container, None).await?;
            while let Some(last) = objects.last().cloned() {
                for object in objects {
                    self.export_object(ObjectId { container: container.clone(), object }).await?;
                }
                objects = self.keys(&container, Some(last)).await?;
            }
        }
        Ok(())
    }

    /// Whether this replica has the bytes of `stored`.
    pub async fn has_bytes(&self, stored: Stored) -> Outcome<bool> {
        match self.files.info(BYTES, &stored.file()).await {
            Err(BackendError::NotFound(_)) => Ok(false),
            info => Ok(info?.is_some()),
        }
    }

    /// Reads an inclusive range of the bytes of `stored`.
    pub async fn read_bytes(&self, stored: Stored, range: (u64, u64)) -> Outcome<(u64, BlobData)> {
        self.files.read(BYTES, &stored.file(), range).await
    }

    /// Keeps the bytes of `stored`, which come from another replica.
    pub async fn keep_bytes(&self, stored: Stored, data: BlobData) -> Outcome<()> {
        self.files.create(BYTES).await?;
        self.files.write(BYTES, &stored.file(), data).await
    }

    /// Deletes all bytes.
    pub async fn erase_bytes(&self) -> Outcome<()> {
        self.files.remove(BYTES).await
    }

    /// Has the next [`Self::take_audit`] return true.
    pub fn request_audit(&self) {
        self.needs_audit.store(true, Ordering::Relaxed);
        self.names.changed.notify_one();
    }

    /// Whether bytes were found missing since the last call.
    pub fn take_audit(&self) -> bool {
        self.needs_audit.swap(false, Ordering::Relaxed)
    }

    /// Returns some objects whose bytes are missing. With `is_alone`, which means that no changes of another replica are being
    /// received, also deletes the bytes that an earlier run has left without a name.
    pub async fn audit(&self, is_alone: bool) -> Outcome<Vec<Stored>> {
        let snapshot = self.names.tables.snapshot().map_err(failed)?;
        let read = move || {
            snapshot.read(|replica| {
                let (mut named, mut from) = (Vec::new(), String::new());
                loop {
                    let names = replica.keys(&from)?;
                    let Some(last) = names.last() else { return Ok(named) };
                    from = format!("{last}\0");
                    for name in &names {
                        named.extend(
                            replica.values(name)?.iter().filter_map(|value| Stored::of(value)),
                        );
                    }
                }
            })
        };
        let named = tokio::task::spawn_blocking(read)
            .await
            .map_err(BackendError::other)?
            .map_err(failed)?;
        let mut missing: BTreeSet<String> = named.iter().map(|stored| stored.file()).collect();
        let (own, mut from) = (format!("{:016x}", self.names.writer()), None);
        loop {
            let (mut files, next) = match self.files.list(BYTES, from).await {
                Err(BackendError::NotFound(_)) => break,
                page => page?,
            };
            // An upload of this run may not have its name yet.
            files.retain(|file| !missing.remove(file) && !file.starts_with(&own));
            if is_alone && !files.is_empty() {
                self.files.delete(BYTES, &files).await?;
            }
            let Some(next) = next else { break };
            from = Some(next);
        }
        Ok(named
            .into_iter()
            .filter(|stored| missing.contains(&stored.file()))
            .take(MAX_MISSING)
            .collect())
    }

    /// Deletes the bytes of replaced objects that are due, and returns the time of the next ones.
    pub async fn collect(&self) -> Outcome<Option<Instant>> {
        let Some(released) = &self.names.released else { return Ok(None) };
        loop {
            let next = released.lock().pop_front_if(|(due, ..)| *due <= Instant::now());
            let Some((_, name, value)) = next else { break };
            let snapshot = self.names.tables.snapshot().map_err(failed)?;
            let is_named =
                snapshot.read(|replica| replica.values(&name)).map_err(failed)?.contains(&value);
            if let Some(stored) = Stored::of(&value).filter(|_| !is_named) {
                match self.files.delete(BYTES, &[stored.file()]).await {
                    Err(BackendError::NotFound(_)) => {}
                    deleted => deleted?,
                }
            }
        }
        Ok(released.lock().front().map(|(due, ..)| *due))
    }

    async fn export_object(&self, to: ObjectId) -> Outcome<()> {
        let Some(stored) = self.find(&to.container, &to.object).await? else { return Ok(()) };
        if self.files.info(&to.container, &to.object).await?.is_some() {
            return Ok(());
        }

        match self.files.copy(BYTES, &stored.file(), &to).await {
            // An object that is lost must not hold up all others.
            Err(error @ (BackendError::NotFound(_) | BackendError::Damaged(_))) => {
                tracing::warn!(store = %self.names.id, %error, "can't keep the object `{}`", to.object);
                Ok(())
            }
            copied => copied,
        }
    }

    async fn adopt_key(&self, name: String, value: Vec<u8>) -> Outcome<()> {
        let (writer, value) = (self.names.writer(), Some(StoredValue::permanent(value)));
        let (bytes, now) = (name.len(), WallClock::default().now().0);
        self.names
            .write(bytes, move |replica| replica.adopt(writer, now, &name, value))
            .await
            .map_err(failed)
    }

    async fn ask(&self, bucket: &str, operation: Op) -> Outcome<KeyValueReply> {
        let request = KeyValueRequest { bucket: bucket.into(), operation };
        if request.operation.is_write() {
            return self.names.execute(request).await.map_err(failed);
        }
        match self.names.handle(request).await {
            KeyValueReply::Failed(why) => Err(BackendError::other(why)),
            reply => Ok(reply),
        }
    }

    /// A page of the keys in `bucket` after `after`. It is empty after the last.
    async fn keys(&self, bucket: &str, after: Option<String>) -> Outcome<Vec<String>> {
        let after = Some((bucket.to_owned(), after.unwrap_or_default()));
        let keys = self.names.values.keys_after(&self.names.id.to_string(), after).await?;
        Ok(keys.into_iter().take_while(|(of, _)| of == bucket).map(|(_, key)| key).collect())
    }

    async fn check_exists(&self, container: &str) -> Outcome<()> {
        self.created_at(container).await?.map(drop).ok_or_else(|| no_container(container))
    }

    /// Fails unless the container exists, and keeps it from vanishing with its last object.
    async fn create_if_used(&self, container: &str) -> Outcome<()> {
        self.check_exists(container).await?;
        self.create(container).await
    }

    async fn delete_all(&self, container: &str) -> Outcome<()> {
        let mut after = None;
        loop {
            let objects = self.keys(container, after).await?;
            let Some(last) = objects.last().cloned() else { return Ok(()) };
            after = Some(last);
            self.ask(container, Op::DeleteMany(objects)).await?;
        }
    }

    async fn find(&self, container: &str, object: &str) -> Outcome<Option<Stored>> {
        match self.ask(container, Op::Get(object.into())).await? {
            KeyValueReply::Value(Some(value)) => Ok(Stored::of(&value)),
            _ => self.check_exists(container).await.map(|()| None),
        }
    }

    async fn new_file(&self) -> Outcome<((u64, u64), ObjectId)> {
        self.files.create(BYTES).await?;
        let id = (self.names.writer(), rand::random());
        Ok((id, ObjectId { container: BYTES.into(), object: file_of(id) }))
    }

    /// Makes the new bytes `id` an object.
    async fn name(&self, container: &str, object: &str, id: (u64, u64)) -> Outcome<()> {
        let info = self.files.info(BYTES, &file_of(id)).await?;
        let info = info.ok_or_else(|| no_object(container, object))?;
        if let Err(error) = self.check_exists(container).await {
            self.files.delete(BYTES, &[file_of(id)]).await?;
            return Err(error);
        }
        self.ask(container, Op::Set(object.into(), encode(Stored { id, info })?)).await.map(drop)
    }

    /// Converts the error of reading the bytes of `object`.
    fn unreadable(&self, object: &str, error: BackendError) -> BackendError {
        let BackendError::NotFound(_) = error else { return error.context(format!("`{object}`")) };
        self.request_audit();
        let why =
            format!("this replica lacks the bytes of `{object}`, and is fetching them: try again");
        BackendError::Unreachable(why.into())
    }
}

fn encode(stored: Stored) -> Outcome<Vec<u8>> {
    wire::encode(&stored).map_err(BackendError::other)
}

impl Containers for MergingBlobs {
    fn create<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Outcome<()>> {
        Box::pin(async move {
            if self.ask(CONTAINERS, Op::Exists(container.into())).await?
                != KeyValueReply::Exists(true)
            {
                self.ask(CONTAINERS, Op::Set(container.into(), Vec::new())).await?;
            }
            Ok(())
        })
    }

    fn created_at<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Outcome<Option<u64>>> {
        Box::pin(async move {
            let (snapshot, name) = (self.names.tables.snapshot(), name_of(CONTAINERS, container));
            let created = snapshot.and_then(|it| it.read(|replica| replica.set_at_millis(&name)));
            match created.map_err(failed)? {
                Some(millis) => Ok(Some(millis / 1_000)),
                // An object outlasts the deletion of its container on another side.
                None => Ok(self.keys(container, None).await?.first().map(|_| 0)),
            }
        })
    }

    fn clear<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Outcome<()>> {
        Box::pin(async move {
            self.create_if_used(container).await?;
            self.delete_all(container).await
        })
    }

    fn remove<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Outcome<()>> {
        Box::pin(async move {
            self.delete_all(container).await?;
            self.ask(CONTAINERS, Op::Delete(container.into())).await.map(drop)
        })
    }

    fn list<'a>(
        &'a self,
        container: &'a str,
        from: Option<String>,
    ) -> BoxFuture<'a, Outcome<ObjectPage>> {
        Box::pin(async move {
            self.check_exists(container).await?;
            let objects = self.keys(container, from).await?;
            let last = objects.last().cloned();
            let has_more = last.is_some() && !self.keys(container, last.clone()).await?.is_empty();
            Ok((objects, last.filter(|_| has_more)))
        })
    }

    fn info<'a>(
        &'a self,
        container: &'a str,
        object: &'a str,
    ) -> BoxFuture<'a, Outcome<Option<ObjectInfo>>> {
        Box::pin(async move { Ok(self.find(container, object).await?.map(|stored| stored.info)) })
    }

    fn read<'a>(
        &'a self,
        container: &'a str,
        object: &'a str,
        range: (u64, u64),
    ) -> BoxFuture<'a, Outcome<(u64, BlobData)>> {
        Box::pin(async move {
            let stored =
                self.find(container, object).await?.ok_or_else(|| no_object(container, object))?;
            if range.0 > stored.info.size {
                return Err(no_bytes(object, stored.info.size, range.0));
            }
            self.read_bytes(stored, range).await.map_err(|error| self.unreadable(object, error))
        })
    }

    fn write<'a>(
        &'a self,
        container: &'a str,
        object: &'a str,
        data: BlobData,
    ) -> BoxFuture<'a, Outcome<()>> {
        Box::pin(async move {
            self.check_exists(container).await?;
            let (id, to) = self.new_file().await?;
            self.files.write(BYTES, &to.object, data).await?;
            self.name(container, object, id).await
        })
    }

    fn delete<'a>(
        &'a self,
        container: &'a str,
        objects: &'a [String],
    ) -> BoxFuture<'a, Outcome<()>> {
        Box::pin(async move {
            self.create_if_used(container).await?;
            for objects in objects.chunks(KeyValueRequest::MAX_KEYS) {
                self.ask(container, Op::DeleteMany(objects.to_vec())).await?;
            }
            Ok(())
        })
    }

    fn copy<'a>(
        &'a self,
        container: &'a str,
        object: &'a str,
        to: &'a ObjectId,
    ) -> BoxFuture<'a, Outcome<()>> {
        Box::pin(async move {
            let stored =
                self.find(container, object).await?.ok_or_else(|| no_object(container, object))?;
            self.check_exists(&to.container).await?;
            let (id, file) = self.new_file().await?;
            let copied = self.files.copy(BYTES, &stored.file(), &file).await;
            copied.map_err(|error| self.unreadable(object, error))?;
            self.name(&to.container, &to.object, id).await
        })
    }

    fn snapshot(&self) -> BoxFuture<'_, Outcome<Box<dyn ObjectSnapshot>>> {
        Box::pin(async move {
            Ok(Box::new(MergingSnapshot::take(self).await?) as Box<dyn ObjectSnapshot>)
        })
    }

    fn check(&self) -> BoxFuture<'_, Outcome<()>> {
        Box::pin(async move { self.names.check().await.and(self.files.check().await) })
    }

    fn names(&self) -> BoxFuture<'_, Outcome<Vec<String>>> {
        Box::pin(async move {
            let (mut names, mut after, id) = (BTreeSet::new(), None, self.names.id.to_string());
            loop {
                let keys = self.names.values.keys_after(&id, after).await?;
                let Some(last) = keys.last().cloned() else {
                    return Ok(names.into_iter().collect());
                };
                after = Some(last);
                names.extend(
                    keys.into_iter()
                        .map(|(bucket, key)| if bucket == CONTAINERS { key } else { bucket }),
                );
            }
        })
    }
}
