//! A key-value store as a `majority` replica. Its effects are rows.

mod leader;

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::timeout;
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::{KeyValueReply, KeyValueRequest, StoredValue};
use wattle_contracts::wire;
use wattle_mesh_core::consensus::Receipts;
use wattle_node_storage::state::{Change, KeyOf, KeyValueTables, ReplicaRows};

use self::leader::Leader;
use crate::backends::Service;
use crate::error::BackendError;
use crate::replication::{Machine, Piece, Tenure};

/// Batches of fewer bytes are applied after this delay, so that successive writes share that work.
const SMALL_BYTES: usize = 128 << 10;
const APPLY_DELAY: Duration = Duration::from_millis(20);

/// The replica whose rows are those of the store `storage` in `tables`.
pub fn replica(tables: KeyValueTables, storage: &ComponentId) -> Arc<dyn Machine> {
    let rows = ReplicaRows::new(tables.clone(), &storage.to_string());
    let (storage, state, applied) = (storage.clone(), Mutex::default(), watch::Sender::default());
    Arc::new(Replica(Arc::new(Data {
        tables,
        storage,
        rows,
        state,
        applied,
        wanted: watch::Sender::default(),
        may_defer: AtomicBool::new(false),
    })))
}

struct Replica(Arc<Data>);

/// The data, which the leader's service shares.
struct Data {
    tables: KeyValueTables,
    storage: ComponentId,
    rows: ReplicaRows,
    state: Mutex<State>,
    /// The number of this tenure's effects that are applied.
    applied: watch::Sender<u64>,
    /// The number of those that a read of the rows waits for.
    wanted: watch::Sender<u64>,
    /// See [`Machine::defer_writes`].
    may_defer: AtomicBool,
}

#[derive(Default)]
struct State {
    receipts: Receipts<KeyValueReply>,
    /// An index that is committed.
    committed: u64,
    /// The number of this tenure's proposals.
    proposed: u64,
    /// The keys and the request of each proposal that is not applied, in order.
    pending: VecDeque<(Vec<KeyOf>, Option<u128>)>,
    /// The newest value of those keys, with the number of its proposal.
    overlay: HashMap<KeyOf, (u64, Option<StoredValue>)>,
    /// The replies to those requests.
    replies: HashMap<u128, KeyValueReply>,
}

/// An entry of the log, or a piece of a copy.
#[derive(Serialize, Deserialize)]
struct Effect {
    changes: Vec<Change>,
    /// The id of the request, and its reply.
    receipt: Option<(u128, KeyValueReply)>,
}

impl Effect {
    fn encode(&self) -> Result<Bytes, BackendError> {
        wire::encode(self).map(Bytes::from).map_err(BackendError::other)
    }

    fn decode(bytes: &[u8]) -> Result<Self, BackendError> {
        let effect: Self =
            wire::decode_large(bytes).map_err(|error| BackendError::Protocol(error.into()))?;
        let fits = |((bucket, key), _): &Change| {
            bucket.len() <= KeyValueRequest::MAX_BUCKET && key.len() <= KeyValueRequest::MAX_KEY
        };
        let too_long = || BackendError::Protocol("a replicated key is too long".into());
        if effect.changes.iter().all(fits) { Ok(effect) } else { Err(too_long()) }
    }
}

impl Data {
    async fn apply(&self, effects: Vec<(u64, Bytes)>) -> Result<(), BackendError> {
        let bytes: usize = effects.iter().map(|(_, effect)| effect.len()).sum();
        let is_small = bytes < SMALL_BYTES && effects.iter().all(|(index, _)| *index > 0);
        // Only the last change of each key is written.
        let (mut changes, mut receipts) = (BTreeMap::new(), Vec::with_capacity(effects.len()));
        for (index, effect) in effects {
            let effect = Effect::decode(&effect)?;
            changes.extend(effect.changes);
            receipts.extend((index > 0).then_some((index, effect.receipt)));
        }
        if is_small {
            let mut wanted = self.wanted.subscribe();
            _ = timeout(APPLY_DELAY, wanted.wait_for(|wanted| *wanted > *self.applied.borrow()))
                .await;
        }
        let changes = changes.into_iter().collect();
        if is_small && self.may_defer.load(Ordering::Relaxed) {
            self.rows.defer(changes).await?;
        } else {
            self.rows.write(changes).await?;
        }

        let (mut state, mut applied) = (self.state.lock(), *self.applied.borrow());
        for (index, receipt) in receipts {
            state.receipts.record(index, receipt);
            state.committed = index;
            let Some((keys, request)) = state.pending.pop_front() else { continue };
            applied += 1;
            for key in keys {
                if state.overlay.get(&key).is_some_and(|(number, _)| *number == applied) {
                    state.overlay.remove(&key);
                }
            }
            request.and_then(|id| state.replies.remove(&id));
        }
        self.applied.send_replace(applied);
        Ok(())
    }

    async fn read(&self, cursor: &[u8], size: usize) -> Result<Piece, BackendError> {
        let after = (!cursor.is_empty()).then(|| wire::decode::<KeyOf>(cursor)).transpose();
        let after = after.map_err(|error| BackendError::Protocol(error.into()))?;
        let (changes, has_more) = self.rows.after(after, size).await?;
        let Some((last, _)) = changes.last() else { return Ok(Piece::default()) };
        let next = has_more.then(|| wire::encode(last)).transpose().map_err(BackendError::other)?;
        Ok(Piece { effect: Effect { changes, receipt: None }.encode()?, next })
    }

    fn end_tenure(&self) {
        let mut state = self.state.lock();
        let (receipts, committed) = (std::mem::take(&mut state.receipts), state.committed);
        *state = State { receipts, committed, ..State::default() };
        self.applied.send_replace(0);
        self.wanted.send_replace(0);
    }
}

impl Machine for Replica {
    fn open(&self, is_new: bool) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(async move { Ok(self.0.rows.claim(is_new).await?) })
    }

    fn defer_writes(&self, may_defer: bool) {
        self.0.may_defer.store(may_defer, Ordering::Relaxed);
    }

    fn apply(&self, effects: Vec<(u64, Bytes)>) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(self.0.apply(effects))
    }

    fn flush(&self) -> BoxFuture<'_, Result<Option<u64>, BackendError>> {
        Box::pin(async { Ok(self.0.rows.write(Vec::new()).await.map(|()| None)?) })
    }

    fn read(&self, cursor: Vec<u8>, size: usize) -> BoxFuture<'_, Result<Piece, BackendError>> {
        Box::pin(async move { self.0.read(&cursor, size).await })
    }

    fn clear(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        *self.0.state.lock() = State::default();
        Box::pin(async move {
            self.0.rows.clear().await.map_err(|error| BackendError::other(format!("{error:#}")))
        })
    }

    fn lead(&self, tenure: Tenure) -> BoxFuture<'_, Result<Service, BackendError>> {
        Box::pin(async move {
            self.0.end_tenure();
            let mut state = self.0.state.lock();
            state.receipts.begin_after(tenure.start());
            state.committed = tenure.start();
            Ok(Service::KeyValue(Leader::start(Arc::clone(&self.0), tenure)))
        })
    }

    fn follow(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        self.0.end_tenure();
        Box::pin(async { Ok(()) })
    }

    fn release(&self) {
        self.0.rows.release();
    }
}

#[cfg(test)]
mod tests;
