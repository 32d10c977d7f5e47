//! The service of a leading key-value replica.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::sleep;
use wattle_contracts::call::ErrorKind;
use wattle_contracts::provider::{
    KeyValueOperation as Op, KeyValueReply, KeyValueRequest, StoredValue, ValueChange,
};
use wattle_contracts::wire::reasons::Reason;
use wattle_mesh_core::consensus::Recalled;
use wattle_node_storage::state::{
    Change, KeyOf, KeySnapshot, KeyValueTables, Outside, StoreAway, StoreReadError, note_damage,
};

use super::{Data, Effect, State};
use crate::error::BackendError;
use crate::keyvalue::{Attempt, AttemptOutcome, EmbeddedStore, KeyPage, Store, StoreOutcome};
use crate::replication::{Deposed, Pending, Tenure};

/// The interval at which expired keys are deleted. They are invisible before that.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct Leader {
    data: Arc<Data>,
    tenure: Tenure,
}

/// The first step of a request, which is taken under the lock.
enum Begun {
    /// The reply may leave once this succeeds.
    Reply(KeyValueReply, Pending),
    /// The request reads the rows themselves.
    Scan(KeyValueRequest),
    /// Another provider has the data.
    Switched(KeyValueRequest),
    Forgotten,
}

impl Leader {
    pub(super) fn start(data: Arc<Data>, tenure: Tenure) -> Arc<Self> {
        let leader = Arc::new(Self { data, tenure });
        tokio::spawn(sweep(Arc::downgrade(&leader), leader.tenure.clone()));
        leader
    }

    async fn execute(&self, request: KeyValueRequest, attempt: Option<Attempt>) -> AttemptOutcome {
        if let Err(why) = request.check() {
            return AttemptOutcome::Reply(KeyValueReply::Failed(why.to_string()), 0);
        }
        let Ok(_pass) = self.tenure.gate().enter().await else {
            return AttemptOutcome::NotServed(request);
        };
        let admitted = match self.data.rows.admit(&request).await {
            Ok(admitted) => admitted,
            Err(error) => {
                return AttemptOutcome::Reply(KeyValueReply::Failed(format!("{error:#}")), 0);
            }
        };

        let (begun, committed) = {
            let mut state = self.data.state.lock();
            // The state of an ended tenure may already be that of the next one.
            if self.tenure.is_over() {
                return AttemptOutcome::NotServed(request);
            }
            (self.begin(&mut state, request, attempt, &admitted), state.committed)
        };
        // A copy may now take the keys of this write, since its reads wait for all proposals.
        drop(admitted);

        let reply = match begun {
            Begun::Reply(reply, pending) => pending.await.map(|()| reply),
            Begun::Scan(request) => {
                let tables = self.tables();
                let rows = EmbeddedStore::new(&tables, &self.data.storage);
                match self.scan(rows.try_handle(request)).await {
                    Ok(Ok(reply)) => Ok(reply),
                    Ok(Err((StoreAway::Switched(_), request))) => {
                        return AttemptOutcome::NotServed(request);
                    }
                    Ok(Err((away, _))) => Ok(KeyValueReply::Failed(away.to_string())),
                    Err(deposed) => Err(deposed),
                }
            }
            Begun::Switched(request) => return AttemptOutcome::NotServed(request),
            Begun::Forgotten => return AttemptOutcome::Forgotten(committed),
        };
        reply.map_or(AttemptOutcome::Deposed, |reply| AttemptOutcome::Reply(reply, committed))
    }

    fn begin(
        &self,
        state: &mut State,
        request: KeyValueRequest,
        attempt: Option<Attempt>,
        admitted: &Outside,
    ) -> Begun {
        let attempt = attempt.filter(|_| request.operation.is_write());
        if let Some(Attempt { tag, .. }) = attempt {
            let known = match (state.replies.get(&tag.id), state.receipts.recall(tag)) {
                (Some(reply), _) | (None, Recalled::Executed(reply)) => Some(reply.clone()),
                (None, Recalled::New) => None,
                (None, Recalled::Unknown) => return Begun::Forgotten,
            };
            if let Some(reply) = known {
                return Begun::Reply(reply, self.tenure.confirm());
            }
        }
        // Receipts come first: a write from before the switch must not be repeated in the other store.
        if matches!(admitted, Outside::Switched(_)) {
            return Begun::Switched(request);
        }
        if matches!(request.operation, Op::Open | Op::GetMany(_) | Op::ListKeys(_)) {
            return Begun::Scan(request);
        }
        let evaluated = self.evaluate(state, request);
        let (reply, changes) =
            evaluated.unwrap_or_else(|why| (KeyValueReply::Failed(why), Vec::new()));
        // After a retry that changed nothing, a late first attempt must not change anything either.
        if changes.is_empty() && !attempt.is_some_and(|attempt| attempt.is_retry) {
            return Begun::Reply(reply, self.tenure.confirm());
        }
        let receipt = attempt.map(|attempt| (attempt.tag.id, reply.clone()));
        match self.propose(state, Effect { changes, receipt }) {
            Ok(pending) => Begun::Reply(reply, pending),
            Err(why) => Begun::Reply(KeyValueReply::Failed(why.to_string()), self.tenure.confirm()),
        }
    }

    fn evaluate(
        &self,
        state: &State,
        KeyValueRequest { bucket, operation }: KeyValueRequest,
    ) -> Result<(KeyValueReply, Vec<Change>), String> {
        let bytes = operation.value_sizes().sum::<usize>() as u64;
        if operation.is_write() && !matches!(operation, Op::Delete(_) | Op::DeleteMany(_)) {
            self.data.rows.check_room(bytes).map_err(|error| format!("{error:#}"))?;
        }
        let changes = match operation {
            Op::SetMany(pairs) => {
                let put =
                    |(key, value)| ((bucket.clone(), key), Some(StoredValue::permanent(value)));
                pairs.into_iter().map(put).collect()
            }
            Op::DeleteMany(keys) => {
                keys.into_iter().map(|key| ((bucket.clone(), key), None)).collect()
            }
            operation => {
                let key = (bucket, operation.key().cloned().unwrap_or_default());
                let is_blind =
                    matches!(operation, Op::Set(..) | Op::SetExpiring { .. } | Op::Delete(_));
                let current = if is_blind { None } else { self.current(state, &key)? };
                let (reply, change) = self.tenure.time().apply(operation, current);
                return Ok(match change {
                    ValueChange::Keep => (reply, Vec::new()),
                    ValueChange::Put(stored) => (reply, vec![(key, Some(stored))]),
                    ValueChange::Remove => (reply, vec![(key, None)]),
                });
            }
        };
        Ok((KeyValueReply::Done, changes))
    }

    /// The value of a key after all proposals.
    fn current(&self, state: &State, key: &KeyOf) -> Result<Option<StoredValue>, String> {
        if let Some((_, stored)) = state.overlay.get(key) {
            return Ok(stored.clone());
        }
        self.data.rows.get(key).map_err(|error| {
            if matches!(error, StoreReadError::Damaged(_)) {
                note_damage();
            }
            format!("{error:#}")
        })
    }

    fn propose(&self, state: &mut State, effect: Effect) -> Result<Pending, BackendError> {
        let pending = self.tenure.propose(effect.encode()?);
        state.proposed += 1;
        let keys = effect.changes.iter().map(|(key, _)| key.clone()).collect();
        state.pending.push_back((keys, effect.receipt.as_ref().map(|(id, _)| *id)));
        state.replies.extend(effect.receipt);
        let number = state.proposed;
        state.overlay.extend(effect.changes.into_iter().map(|(key, value)| (key, (number, value))));
        Ok(pending)
    }

    fn tables(&self) -> KeyValueTables {
        self.data.tables.reading_at(self.tenure.time().reached().0)
    }

    /// Runs `read` on the rows once they have all proposals so far.
    async fn scan<T>(&self, read: impl Future<Output = T>) -> Result<T, Deposed> {
        let (proposed, mut applied) =
            (self.data.state.lock().proposed, self.data.applied.subscribe());
        self.data.wanted.send_modify(|wanted| *wanted = proposed.max(*wanted));
        tokio::select! {
            _ = applied.wait_for(|applied| *applied >= proposed) => {}
            () = self.tenure.ended() => return Err(Deposed),
        }
        let found = read.await;
        self.tenure.confirm().await.map(|()| found)
    }

    /// Deletes some of the expired keys. Returns whether there were any.
    async fn delete_expired(&self) -> Option<()> {
        let keys = self.data.rows.expired().await.ok()?;
        let pending = {
            let now = self.tenure.time().reached().0;
            let mut state = self.data.state.lock();
            let has_expired = |key: &KeyOf| {
                self.current(&state, key)
                    .is_ok_and(|stored| stored.is_some_and(|it| !it.is_live(now)))
            };
            let changes: Vec<_> =
                keys.into_iter().filter(has_expired).map(|key| (key, None)).collect();
            if changes.is_empty() || self.tenure.is_over() {
                return None;
            }
            self.propose(&mut state, Effect { changes, receipt: None }).ok()?
        };
        pending.await.ok()?;
        self.scan(async {}).await.ok()
    }
}

async fn sweep(leader: Weak<Leader>, tenure: Tenure) {
    loop {
        tokio::select! {
            () = sleep(SWEEP_INTERVAL) => {}
            () = tenure.ended() => return,
        }
        let Some(leader) = leader.upgrade() else { return };
        while leader.delete_expired().await.is_some() {}
    }
}

impl Store for Leader {
    fn handle(&self, request: KeyValueRequest) -> BoxFuture<'_, KeyValueReply> {
        Box::pin(async move {
            match self.offer(request).await {
                StoreOutcome::Reply(reply) => reply,
                StoreOutcome::Moved(_) => KeyValueReply::Failed(Reason::NotLeading.to_string()),
            }
        })
    }

    fn offer(&self, request: KeyValueRequest) -> BoxFuture<'_, StoreOutcome> {
        Box::pin(async move {
            StoreOutcome::Reply(match self.execute(request, None).await {
                AttemptOutcome::Reply(reply, _) => reply,
                AttemptOutcome::NotServed(request) => return StoreOutcome::Moved(request),
                _ => KeyValueReply::Failed(format!("{}: {Deposed}", ErrorKind::Unreachable)),
            })
        })
    }

    fn handle_once(
        &self,
        request: KeyValueRequest,
        attempt: Attempt,
    ) -> BoxFuture<'_, AttemptOutcome> {
        Box::pin(self.execute(request, Some(attempt)))
    }

    fn keys(&self, from: Option<String>) -> BoxFuture<'_, Result<KeyPage, BackendError>> {
        Box::pin(async move {
            let tables = self.tables();
            let rows = EmbeddedStore::new(&tables, &self.data.storage);
            let page = self.scan(rows.keys(from)).await;
            page.map_err(|deposed| BackendError::Unreachable(deposed.into()))?
        })
    }

    fn snapshot(&self) -> BoxFuture<'_, Result<Option<KeySnapshot>, BackendError>> {
        Box::pin(async move {
            let tables = self.tables();
            let rows = EmbeddedStore::new(&tables, &self.data.storage);
            let snapshot = self.scan(rows.snapshot()).await;
            snapshot.map_err(|deposed| BackendError::Unreachable(deposed.into()))?
        })
    }

    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(async move { self.keys(None).await.map(drop) })
    }
}
