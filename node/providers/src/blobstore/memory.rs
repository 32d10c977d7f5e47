//! Containers in memory, for the simulator.

use std::collections::BTreeMap;
use std::future::ready;
use std::ops::Bound;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use wattle_contracts::id::Digest;
use wattle_contracts::provider::{ObjectId, ObjectInfo};
use wattle_runtime::BlobData;

use super::{Containers, ObjectPage, PAGE, no_bytes, no_container, no_object};
use crate::error::BackendError;

/// The containers of one provider. An operation waits for nothing but the data of a write.
#[derive(Default)]
pub struct MemoryContainers {
    containers: Mutex<BTreeMap<String, MemoryContainer>>,
    /// The creation time of new containers and objects, in seconds since the Unix epoch.
    pub now: u64,
}

struct MemoryContainer {
    created_at: u64,
    /// Keyed by the hash of the name, so a listing has the order of the embedded backend.
    objects: BTreeMap<String, MemoryObject>,
}

#[derive(Clone)]
struct MemoryObject {
    name: String,
    created_at: u64,
    data: Bytes,
}

fn key(object: &str) -> String {
    Digest::of(object.as_bytes()).hex()
}

impl MemoryContainers {
    /// Calls `work` with the objects of a container, which must exist.
    fn with<T>(
        &self,
        container: &str,
        work: impl FnOnce(&mut BTreeMap<String, MemoryObject>) -> T,
    ) -> Result<T, BackendError> {
        let mut all = self.containers.lock();
        let found = all.get_mut(container).ok_or_else(|| no_container(container))?;
        Ok(work(&mut found.objects))
    }

    fn get(&self, container: &str, object: &str) -> Result<Bytes, BackendError> {
        let found = self.with(container, |objects| objects.get(&key(object)).cloned())?;
        found.map(|found| found.data).ok_or_else(|| no_object(container, object))
    }

    fn put(&self, container: &str, object: &str, data: Bytes) -> Result<(), BackendError> {
        let new = MemoryObject { name: object.to_owned(), created_at: self.now, data };
        self.with(container, |objects| drop(objects.insert(key(object), new)))
    }
}

impl Containers for MemoryContainers {
    fn create<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<(), BackendError>> {
        let new = MemoryContainer { created_at: self.now, objects: BTreeMap::new() };
        self.containers.lock().entry(container.to_owned()).or_insert(new);
        Box::pin(ready(Ok(())))
    }

    fn created_at<'a>(
        &'a self,
        container: &'a str,
    ) -> BoxFuture<'a, Result<Option<u64>, BackendError>> {
        Box::pin(ready(Ok(self.containers.lock().get(container).map(|found| found.created_at))))
    }

    fn clear<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(ready(self.with(container, BTreeMap::clear)))
    }

    fn remove<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<(), BackendError>> {
        self.containers.lock().remove(container);
        Box::pin(ready(Ok(())))
    }

    fn list<'a>(
        &'a self,
        container: &'a str,
        from: Option<String>,
    ) -> BoxFuture<'a, Result<ObjectPage, BackendError>> {
        Box::pin(ready(self.with(container, |objects| {
            let after = from.map_or(Bound::Unbounded, Bound::Excluded);
            let mut names = objects.range((after, Bound::Unbounded)).map(|(_, one)| &one.name);
            let page: Vec<String> = names.by_ref().take(PAGE).cloned().collect();
            let next = names.next().and(page.last()).map(|last| key(last));
            (page, next)
        })))
    }

    fn info<'a>(
        &'a self,
        container: &'a str,
        object: &'a str,
    ) -> BoxFuture<'a, Result<Option<ObjectInfo>, BackendError>> {
        Box::pin(ready(self.with(container, |objects| {
            let found = objects.get(&key(object))?;
            Some(ObjectInfo { created_at: found.created_at, size: found.data.len() as u64 })
        })))
    }

    fn read<'a>(
        &'a self,
        container: &'a str,
        object: &'a str,
        (start, end): (u64, u64),
    ) -> BoxFuture<'a, Result<(u64, BlobData), BackendError>> {
        Box::pin(async move {
            let data = self.get(container, object)?;
            let whole = data.len() as u64;
            let left = whole.checked_sub(start).ok_or_else(|| no_bytes(object, whole, start))?;
            let size = left.min(end.saturating_sub(start).saturating_add(1));
            let part = data.slice(start as usize..(start + size) as usize);
            Ok((size, stream::iter([Ok(part)]).boxed()))
        })
    }

    fn write<'a>(
        &'a self,
        container: &'a str,
        object: &'a str,
        mut data: BlobData,
    ) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(async move {
            let mut whole = Vec::new();
            while let Some(part) = data.next().await {
                whole.extend_from_slice(&part.map_err(|why| BackendError::Other(why.into()))?);
            }
            self.put(container, object, whole.into())
        })
    }

    fn delete<'a>(
        &'a self,
        container: &'a str,
        objects: &'a [String],
    ) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(ready(self.with(container, |all| {
            objects.iter().for_each(|object| drop(all.remove(&key(object))));
        })))
    }

    fn copy<'a>(
        &'a self,
        container: &'a str,
        object: &'a str,
        to: &'a ObjectId,
    ) -> BoxFuture<'a, Result<(), BackendError>> {
        let data = self.get(container, object);
        Box::pin(ready(data.and_then(|data| self.put(&to.container, &to.object, data))))
    }

    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(ready(Ok(())))
    }
}
