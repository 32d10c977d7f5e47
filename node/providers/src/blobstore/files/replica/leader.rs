//! The service of the leader. It replies to a write of objects once that is committed, and a later read waits until it is
//! applied. A change of a whole container is applied before its reply.
//!
//! An upload locks its object only for its last part. If another write has changed the object since the first part, the
//! upload proposes all parts again, this time with the lock.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Weak};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{RwLock, oneshot};
use wattle_contracts::provider::{ObjectId, ObjectInfo};
use wattle_node_storage::state::Reserve;
use wattle_runtime::BlobData;

use super::effect::Change;
use super::proposer::{Proposer, moved};
use super::transfer::Transfer;
use crate::blobstore::files::container::file_name;
use crate::blobstore::files::header::Header;
use crate::blobstore::files::{Files, joined};
use crate::blobstore::{Containers, ObjectPage, ObjectSnapshot};
use crate::error::BackendError;

/// The containers during one tenure.
pub(super) struct Leader(Arc<Shared>);

struct Shared {
    files: Files,
    log: Arc<Proposer>,
    locks: Mutex<BTreeMap<LockKey, Weak<Lock>>>,
}

/// A container, or an object in it.
type LockKey = (String, Option<String>);

/// The lock of a [`LockKey`]. It counts its writers.
type Lock = RwLock<u64>;

/// A write to a container.
enum Mutation {
    Create,
    Remove,
    Clear,
    Delete(Vec<String>),
    Put(Box<Upload>),
}

/// An object whose data has arrived.
struct Upload {
    object: String,
    transfer: Transfer,
    /// The sum of the counts of its container and its object before the first part.
    writes: u64,
    /// Keeps those counts.
    _locks: [Arc<Lock>; 2],
}

impl Leader {
    pub(super) fn new(root: &Path, log: Proposer) -> Self {
        let (reserve, gate) = (Arc::new(Reserve::of(root)), Arc::clone(log.tenure.gate()));
        let files = Files { root: root.to_owned(), reserve, gate };
        Self(Arc::new(Shared { files, log: Arc::new(log), locks: Mutex::default() }))
    }

    /// Executes a write in a task of its own: it must keep its locks until it is applied, even if the caller gives up.
    async fn mutate(&self, container: &str, mutation: Mutation) -> Result<(), BackendError> {
        let pass = self.0.log.tenure.hold().map_err(|_| moved())?;
        let (shared, container) = (Arc::clone(&self.0), container.to_owned());
        let (acknowledge, acknowledged) = oneshot::channel();
        let task = tokio::spawn(async move {
            let _pass = pass;
            shared.mutate(&container, mutation, acknowledge).await
        });
        match acknowledged.await {
            Ok(()) => Ok(()),
            Err(_) => joined(task).await,
        }
    }
}

impl Shared {
    /// Returns once `mutation` is applied. It may `acknowledge` it earlier.
    async fn mutate(
        &self,
        container: &str,
        mutation: Mutation,
        acknowledge: oneshot::Sender<()>,
    ) -> Result<(), BackendError> {
        let objects: BTreeSet<&String> = match &mutation {
            Mutation::Delete(objects) => objects.iter().collect(),
            Mutation::Put(upload) => [&upload.object].into(),
            _ => BTreeSet::new(),
        };
        let (whole, mut shared, mut exclusive) =
            (self.lock(container, None), Vec::new(), Vec::new());
        let is_of_container = objects.is_empty();
        if is_of_container {
            exclusive.push(whole.write_owned().await);
        } else {
            shared.push(whole.read_owned().await);
        }
        for object in objects {
            let lock = self.lock(container, Some(object.as_str()));
            exclusive.push(lock.write_owned().await);
        }
        let mut writes: u64 = shared.iter().map(|count| **count).sum();
        for count in &mut exclusive {
            writes += **count;
            **count += 1;
        }

        let exists = self.files.with(container, |container| container.check_exists()).await;
        let (log, folder) = (&self.log, file_name(container));
        log.check_leads()?;
        let proposal = match (mutation, exists) {
            (Mutation::Create, Err(BackendError::NotFound(_))) => {
                log.propose(&[Change::Create(folder, Header::new(container))])
            }
            (Mutation::Create, Ok(())) | (Mutation::Remove, Err(BackendError::NotFound(_))) => {
                return log.confirmed(Ok(())).await;
            }
            (_, Err(error)) => return log.confirmed(Err(error)).await,
            (Mutation::Remove, _) => log.propose(&[Change::Remove(folder)]),
            (Mutation::Clear, _) => log.propose(&[Change::Clear(folder)]),
            (Mutation::Delete(objects), _) if objects.is_empty() => {
                return log.confirmed(Ok(())).await;
            }
            (Mutation::Delete(objects), _) => {
                let delete = |object| Change::Delete(folder.clone(), object);
                log.propose(&objects.into_iter().map(delete).collect::<Vec<_>>())
            }
            (Mutation::Put(upload), _) if upload.writes == writes => upload.transfer.finish(folder),
            (Mutation::Put(upload), _) => upload.transfer.repeat(&self.files).await?.finish(folder),
        };
        if is_of_container {
            log.applied(proposal).await
        } else {
            log.acknowledge_early(proposal, || _ = acknowledge.send(())).await
        }
    }

    fn lock(&self, container: &str, object: Option<&str>) -> Arc<Lock> {
        let mut locks = self.locks.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        let entry = locks.entry((container.to_owned(), object.map(str::to_owned))).or_default();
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
                Ok(()) => self.0.log.confirmed(Ok(())).await,
                Err(_) => self.mutate(container, Mutation::Create).await,
            }
        })
    }

    fn created_at<'a>(
        &'a self,
        container: &'a str,
    ) -> BoxFuture<'a, Result<Option<u64>, BackendError>> {
        Box::pin(
            async move { self.0.log.confirmed(self.0.files.created_at(container).await).await },
        )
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
        Box::pin(self.0.log.read(move || self.0.files.list(container, from)))
    }

    fn info<'a>(
        &'a self,
        container: &'a str,
        object: &'a str,
    ) -> BoxFuture<'a, Result<Option<ObjectInfo>, BackendError>> {
        Box::pin(self.0.log.read(move || self.0.files.info(container, object)))
    }

    fn read<'a>(
        &'a self,
        container: &'a str,
        object: &'a str,
        range: (u64, u64),
    ) -> BoxFuture<'a, Result<(u64, BlobData), BackendError>> {
        Box::pin(self.0.log.read(move || self.0.files.read(container, object, range)))
    }

    fn write<'a>(
        &'a self,
        container: &'a str,
        object: &'a str,
        data: BlobData,
    ) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(async move {
            let Shared { files, log, .. } = &*self.0;
            let _pass = log.tenure.hold().map_err(|_| moved())?;
            let locks = [None, Some(object)].map(|object| self.0.lock(container, object));
            let mut writes = 0;
            for lock in &locks {
                writes += *lock.read().await;
            }
            if let Err(error) = files.with(container, |container| container.check_exists()).await {
                return log.confirmed(Err(error)).await;
            }
            log.check_leads()?;
            let transfer = Transfer::receive(log, files, object, data).await?;
            let upload = Upload { object: object.to_owned(), transfer, writes, _locks: locks };
            self.mutate(container, Mutation::Put(Box::new(upload))).await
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
        Box::pin(async move {
            let (_, data) = self.read(container, object, (0, u64::MAX)).await?;
            self.write(&to.container, &to.object, data).await
        })
    }

    fn names(&self) -> BoxFuture<'_, Result<Vec<String>, BackendError>> {
        Box::pin(async move { self.0.log.confirmed(self.0.files.names().await).await })
    }

    fn snapshot(&self) -> BoxFuture<'_, Result<Box<dyn ObjectSnapshot>, BackendError>> {
        Box::pin(self.0.log.read(|| self.0.files.snapshot()))
    }

    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        // A health check must not wake an idle store.
        Box::pin(async move { self.0.log.check_leads() })
    }
}
