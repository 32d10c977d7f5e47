//! The services of a replica in `each-side` mode. A blob store is a key-value store of names, with the bytes beside it.

mod blobs;
mod import;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::{KeyValueOperation as Op, KeyValueReply, KeyValueRequest};
use wattle_mesh_core::merge::{Difference, MergeError, Part};
use wattle_mesh_net::WallClock;
use wattle_node_storage::state::{
    KeySnapshot, KeyValueTables, MergeStep, MergeTables, StoreReadError,
};

pub use self::blobs::{MergingBlobs, ObjectImport, Stored};
pub use self::import::{ImportSize, ImportedEntry};
use crate::error::BackendError;
use crate::keyvalue::{EmbeddedStore, KeyPage, Store};

/// The time for which the bytes of a replaced blob are kept, for readers and replicas that have just seen its name.
const RELEASE_DELAY: Duration = Duration::from_secs(60);

/// Maximum number of replaced blobs that wait for their deletion. Others are deleted at the next start.
const MAX_RELEASED: usize = 1 << 20;

/// Replaced values: the time to delete their bytes, the name of their key, and the value.
type Released = Mutex<VecDeque<(Instant, String, Bytes)>>;

/// The keys of one replica.
pub struct MergingStore {
    id: ComponentId,
    values: KeyValueTables,
    tables: MergeTables,
    /// The id of its writes. It is new at each start, since nothing shows that a data folder was restored from a copy.
    writer: Mutex<u64>,
    changed: Arc<Notify>,
    is_closed: Arc<AtomicBool>,
    /// Only a blob store has this.
    released: Option<Arc<Released>>,
}

impl MergingStore {
    /// The replica of the store `id` in `values`, which need not exist yet.
    pub fn new(values: KeyValueTables, id: ComponentId) -> Self {
        let tables = MergeTables::new(values.clone(), &id);
        let writer = Mutex::new(rand::random());
        Self {
            id,
            values,
            tables,
            writer,
            changed: Arc::default(),
            is_closed: Arc::default(),
            released: None,
        }
    }

    /// Its rows.
    pub fn tables(&self) -> &MergeTables {
        &self.tables
    }

    /// The id of its writes.
    pub fn writer(&self) -> u64 {
        *self.writer.lock()
    }

    /// Completes when it has changed since the last call, or needs attention.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Refuses all steps that have not begun. Callers may hold it longer than its store exists.
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
    }

    /// Runs a step that adds about `bytes`, and returns its outcome once it is on the disk.
    pub async fn write<T, F>(&self, bytes: usize, step: F) -> Result<T>
    where
        T: Send + 'static,
        F: FnOnce(&mut MergeStep<'_>) -> Result<T> + Send + 'static,
    {
        let (tables, changed, released) =
            (self.tables.clone(), self.changed.clone(), self.released.clone());
        let is_closed = Arc::clone(&self.is_closed);
        let step = move |replica: &mut MergeStep<'_>| -> Result<T> {
            if is_closed.load(Ordering::SeqCst) {
                return Err(MergeError::NotReady.into());
            }
            step(replica)
        };

        // A task, since a write is committed and must reach other replicas even if its caller gives up.
        let write = tokio::spawn(async move {
            let (outcome, changes) = tables.write(bytes as u64, step).await?;
            if let Some(released) = released {
                release(&released, changes.released);
            }
            changed.notify_one();
            Ok(outcome)
        });
        write.await?
    }

    /// Accepts a part of another replica's changes, and merges them after the last.
    pub async fn receive(&self, difference: Difference, part: Part) -> Result<()> {
        let bytes = part.rows.len();
        let receive = move |replica: &mut MergeStep<'_>| {
            replica.receive(&difference, &part)?;
            Ok(replica.head().is_merging)
        };
        if self.write(bytes, receive).await? { self.merge().await } else { Ok(()) }
    }

    /// Finishes the merge that is under way, if there is one.
    pub async fn merge(&self) -> Result<()> {
        let step =
            |replica: &mut MergeStep<'_>| replica.merge().map(|()| replica.head().is_merging);
        while self.write(1, step).await? {}
        Ok(())
    }

    /// Deletes the replica; see [`MergeTables::erase`]. Its next writes must not repeat the dots of earlier ones.
    pub async fn erase(&self, keeps_values: bool) -> Result<()> {
        *self.writer.lock() = rand::random();
        self.tables.erase(keeps_values).await?;
        self.changed.notify_one();
        Ok(())
    }

    async fn execute(&self, request: KeyValueRequest) -> Result<KeyValueReply> {
        request.check()?;
        let values = request.operation.value_sizes().sum::<usize>();
        let is_delete = matches!(request.operation, Op::Delete(_) | Op::DeleteMany(_));
        let bytes = if is_delete {
            0
        } else {
            values + request.operation.keys().map(String::len).sum::<usize>()
        };
        let writer = self.writer();
        self.write(bytes, move |replica| {
            replica.execute(writer, WallClock::default().now().0, request)
        })
        .await
    }
}

impl Store for MergingStore {
    fn handle(&self, request: KeyValueRequest) -> BoxFuture<'_, KeyValueReply> {
        if request.operation.is_write() {
            return Box::pin(async move {
                self.execute(request)
                    .await
                    .unwrap_or_else(|error| KeyValueReply::Failed(failed(error).for_component()))
            });
        }
        Box::pin(async move {
            let handled = self.values.handle(&self.id, request).await;
            handled.unwrap_or_else(|(away, _)| KeyValueReply::Failed(away.to_string()))
        })
    }

    fn keys(&self, from: Option<String>) -> BoxFuture<'_, Result<KeyPage, BackendError>> {
        Box::pin(async move { EmbeddedStore::new(&self.values, &self.id).keys(from).await })
    }

    fn snapshot(&self) -> BoxFuture<'_, Result<Option<KeySnapshot>, BackendError>> {
        Box::pin(async move { EmbeddedStore::new(&self.values, &self.id).snapshot().await })
    }

    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(async move { self.tables.head().map(drop).map_err(failed) })
    }
}

/// Schedules the deletion of the bytes of replaced `values`.
fn release(released: &Released, values: Vec<(String, Bytes)>) {
    let mut released = released.lock();
    let due = Instant::now() + RELEASE_DELAY;
    let new = values.into_iter().take(MAX_RELEASED.saturating_sub(released.len()));
    released.extend(new.map(|(name, value)| (due, name, value)));
}

fn failed(error: anyhow::Error) -> BackendError {
    match error.downcast_ref() {
        Some(MergeError::NotReady) => BackendError::Unreachable(error.into()),
        _ => StoreReadError::from(error).into(),
    }
}
