//! The service of the leader. It reads the applied data, and replies to a write once that is applied.
//!
//! A large object is first received into a draft, so that a slow or abandoned upload holds no lock and leaves nothing
//! in the log.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::Seek as _;
use std::path::Path;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::sync::{RwLock, watch};
use wattle_contracts::provider::{ObjectId, ObjectInfo};
use wattle_node_storage::state::Reserve;
use wattle_runtime::BlobData;

use super::Progress;
use super::effect::{Change, Part};
use super::staging::OF_COPY;
use crate::blobstore::files::checksums::Object;
use crate::blobstore::files::container::{Container, failed, file_name};
use crate::blobstore::files::header::Header;
use crate::blobstore::files::{Files, PART, check_room, joined, parts};
use crate::blobstore::{Containers, ObjectPage, no_object};
use crate::error::BackendError;
use crate::replication::{Deposed, Pending, Tenure};

/// The number of parts of one object that may be proposed and not yet applied.
pub(super) const WINDOW: usize = 32;

/// The containers during one tenure.
#[derive(Clone)]
pub(super) struct Leader(Arc<Shared>);

struct Shared {
    files: Files,
    tenure: Tenure,
    /// Closed when the replica stops leading.
    progress: watch::Receiver<Progress>,
    /// The number of proposed effects.
    proposed: Mutex<u64>,
    locks: Mutex<BTreeMap<LockKey, Weak<RwLock<()>>>>,
}

/// A container, or an object in it.
type LockKey = (String, Option<String>);

/// A proposed effect, and its number in the tenure.
struct Proposal(Pending, u64);

/// A write to a container.
enum Mutation {
    Create,
    Remove,
    Clear,
    Delete(Vec<String>),
    /// Writes an object of this size.
    Put(String, u64, BlobData),
}

impl Leader {
    pub(super) fn new(
        root: &Path,
        tenure: Tenure,
        progress: watch::Receiver<Progress>,
        has_leftovers: bool,
    ) -> Self {
        let (reserve, gate) = (Arc::new(Reserve::of(root)), Arc::clone(tenure.gate()));
        let files = Files { root: root.to_owned(), reserve, gate };
        let shared =
            Shared { files, tenure, progress, proposed: Mutex::new(0), locks: Mutex::default() };
        if has_leftovers {
            shared.propose(&[Change::Discard(None)]);
        }
        Self(Arc::new(shared))
    }

    /// Executes a write in a task of its own: it must keep its locks until it is applied, even if the caller gives up.
    async fn mutate(&self, container: &str, mutation: Mutation) -> Result<(), BackendError> {
        let pass = self.0.tenure.hold().map_err(|_| moved())?;
        let (shared, container) = (Arc::clone(&self.0), container.to_owned());
        joined(tokio::spawn(async move {
            let _pass = pass;
            shared.mutate(&container, mutation).await
        }))
        .await
    }

    async fn put(&self, container: &str, name: &str, source: Object) -> Result<(), BackendError> {
        let size = source.size;
        self.mutate(container, Mutation::Put(name.to_owned(), size, parts(source, 0, size))).await
    }
}

impl Shared {
    async fn mutate(&self, container: &str, mutation: Mutation) -> Result<(), BackendError> {
        let objects: BTreeSet<&String> = match &mutation {
            Mutation::Delete(objects) => objects.iter().collect(),
            Mutation::Put(object, ..) => [object].into(),
            _ => BTreeSet::new(),
        };
        let (whole, mut shared, mut exclusive) =
            (self.lock(container, None), Vec::new(), Vec::new());
        if objects.is_empty() {
            exclusive.push(whole.write_owned().await);
        } else {
            shared.push(whole.read_owned().await);
        }
        for object in objects {
            exclusive.push(self.lock(container, Some(object)).write_owned().await);
        }

        let exists = self.files.with(container, |container| container.check_exists()).await;
        if self.is_over() {
            return Err(moved());
        }
        let folder = file_name(container);
        let changes = match (mutation, exists) {
            (Mutation::Create, Err(BackendError::NotFound(_))) => {
                vec![Change::Create(folder, Header::new(container))]
            }
            (Mutation::Create, Ok(())) | (Mutation::Remove, Err(BackendError::NotFound(_))) => {
                return self.confirmed(Ok(())).await;
            }
            (_, Err(error)) => return self.confirmed(Err(error)).await,
            (Mutation::Remove, _) => vec![Change::Remove(folder)],
            (Mutation::Clear, _) => vec![Change::Clear(folder)],
            (Mutation::Delete(objects), _) if objects.is_empty() => {
                return self.confirmed(Ok(())).await;
            }
            (Mutation::Delete(objects), _) => {
                objects.into_iter().map(|object| Change::Delete(folder.clone(), object)).collect()
            }
            (Mutation::Put(object, size, data), _) => {
                return self.transfer(folder, &object, size, data).await;
            }
        };
        self.applied(self.propose(&changes)).await
    }

    /// Proposes the parts of an object.
    async fn transfer(
        &self,
        folder: String,
        object: &str,
        size: u64,
        mut parts: BlobData,
    ) -> Result<(), BackendError> {
        check_room(&self.files.reserve, size)?;
        let (transfer, header) =
            (SmallRng::from_os_rng().random::<u64>() & !OF_COPY, Header::new(object));
        let (mut window, mut offset) = (VecDeque::new(), 0);
        loop {
            let data = match parts.try_next().await {
                Ok(data) => data.unwrap_or_default(),
                Err(why) => {
                    self.propose(&[Change::Discard(Some(transfer))]);
                    return Err(BackendError::other(why));
                }
            };
            let end = offset + data.len() as u64;
            let container = (end == size).then(|| folder.clone());
            let part = Part { transfer, header: header.clone(), offset, data, container };
            let proposal = self.propose(&[Change::Write(part)]);
            if end == size {
                return self.applied(proposal).await;
            }
            offset = end;
            window.push_back(proposal);
            if window.len() == WINDOW
                && let Some(oldest) = window.pop_front()
            {
                self.applied(oldest).await?;
            }
        }
    }

    fn propose(&self, changes: &[Change]) -> Proposal {
        let mut effect = Vec::new();
        changes.iter().for_each(|change| change.encode(&mut effect));
        let mut proposed = self.proposed.lock();
        *proposed += 1;
        Proposal(self.tenure.propose(effect.into()), *proposed)
    }

    async fn applied(&self, Proposal(committed, number): Proposal) -> Result<(), BackendError> {
        committed.await.map_err(|error: Deposed| BackendError::Unreachable(error.into()))?;
        // If the tenure ends first, the write has succeeded all the same: the next leader applies it before it serves.
        _ = self.progress.clone().wait_for(|progress| progress.count >= number).await;
        Ok(())
    }

    /// Returns the outcome of a read once it is known not to be stale.
    async fn confirmed<T>(&self, outcome: Result<T, BackendError>) -> Result<T, BackendError> {
        if self.is_over() {
            return Err(moved());
        }
        self.tenure.confirm().await.map_err(|_| moved())?;
        outcome
    }

    fn is_over(&self) -> bool {
        self.tenure.is_over() || self.progress.has_changed().is_err()
    }

    fn lock(&self, container: &str, object: Option<&String>) -> Arc<RwLock<()>> {
        let mut locks = self.locks.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        let entry = locks.entry((container.to_owned(), object.cloned())).or_default();
        let lock = entry.upgrade().unwrap_or_default();
        *entry = Arc::downgrade(&lock);
        lock
    }
}

impl Containers for Leader {
    fn create<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(async move {
            // Apps create their containers again and again, which must not wait for uploads.
            match self.0.files.with(container, |container| container.check_exists()).await {
                Ok(()) => self.0.confirmed(Ok(())).await,
                Err(_) => self.mutate(container, Mutation::Create).await,
            }
        })
    }

    fn created_at<'a>(
        &'a self,
        container: &'a str,
    ) -> BoxFuture<'a, Result<Option<u64>, BackendError>> {
        Box::pin(async move { self.0.confirmed(self.0.files.created_at(container).await).await })
    }

    fn clear<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(self.mutate(container, Mutation::Clear))
    }

    fn remove<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(self.mutate(container, Mutation::Remove))
    }

    fn list<'a>(
        &'a self,
        container: &'a str,
        from: Option<String>,
    ) -> BoxFuture<'a, Result<ObjectPage, BackendError>> {
        Box::pin(async move { self.0.confirmed(self.0.files.list(container, from).await).await })
    }

    fn info<'a>(
        &'a self,
        container: &'a str,
        object: &'a str,
    ) -> BoxFuture<'a, Result<Option<ObjectInfo>, BackendError>> {
        Box::pin(async move { self.0.confirmed(self.0.files.info(container, object).await).await })
    }

    fn read<'a>(
        &'a self,
        container: &'a str,
        object: &'a str,
        range: (u64, u64),
    ) -> BoxFuture<'a, Result<(u64, BlobData), BackendError>> {
        Box::pin(async move {
            self.0.confirmed(self.0.files.read(container, object, range).await).await
        })
    }

    fn write<'a>(
        &'a self,
        container: &'a str,
        object: &'a str,
        mut data: BlobData,
    ) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(async move {
            let _pass = self.0.tenure.hold().map_err(|_| moved())?;
            let mut start = Vec::new();
            let large = loop {
                let Some(part) = data.try_next().await.map_err(BackendError::other)? else {
                    let (size, data) = (start.len() as u64, stream::iter([Ok(Bytes::from(start))]));
                    return self
                        .mutate(container, Mutation::Put(object.to_owned(), size, data.boxed()))
                        .await;
                };
                if start.len() + part.len() > PART {
                    break stream::iter([Ok(start.into()), Ok(part)]).chain(data).boxed();
                }
                start.extend_from_slice(&part);
            };
            let received = tokio::select! {
                received = self.0.files.receive(container, object, large) => received,
                () = self.0.tenure.ended() => return Err(moved()),
            };
            let (mut file, draft) = match received {
                Ok(received) => received,
                Err(error) => return self.0.confirmed(Err(error)).await,
            };
            let name = object.to_owned();
            let open = move |_: Container| {
                let opened = draft
                    .finish(&file)
                    .and_then(|_| file.rewind())
                    .and_then(|()| Object::open(file));
                opened.map_err(|error| failed("write", &name, &error))
            };
            let source = self.0.files.with(container, open).await?;
            self.put(container, object, source).await
        })
    }

    fn delete<'a>(
        &'a self,
        container: &'a str,
        objects: &'a [String],
    ) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(self.mutate(container, Mutation::Delete(objects.to_vec())))
    }

    fn copy<'a>(
        &'a self,
        container: &'a str,
        object: &'a str,
        to: &'a ObjectId,
    ) -> BoxFuture<'a, Result<(), BackendError>> {
        let name = object.to_owned();
        Box::pin(async move {
            let open = move |from: Container| {
                from.open(&name)?.ok_or_else(|| no_object(from.name(), &name))
            };
            match self.0.files.with(container, open).await {
                Ok(source) => self.put(&to.container, &to.object, source).await,
                Err(error) => self.0.confirmed(Err(error)).await,
            }
        })
    }

    fn names(&self) -> BoxFuture<'_, Result<Vec<String>, BackendError>> {
        Box::pin(async move { self.0.confirmed(self.0.files.names().await).await })
    }

    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        // A health check must not wake an idle store.
        Box::pin(async move { if self.0.is_over() { Err(moved()) } else { Ok(()) } })
    }
}

fn moved() -> BackendError {
    BackendError::Moved("the store's leader has changed, and nothing was done: try again".into())
}
