//! The requests of a store in `majority` mode, on its leader.
//!
//! The replicas of a lineage share one copy of the data. A write is executed there once an entry of its size is committed,
//! and a read once the leadership is confirmed, so both succeed exactly when real ones would.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use wattle_contracts::call::{CallHeader, ErrorKind};
use wattle_contracts::consensus::Lineage;
use wattle_contracts::id::{ComponentId, Digest};
use wattle_contracts::record::StoreInstance;
use wattle_mesh_core::consensus::{Recalled, Receipts, RequestTag};
use wattle_mesh_core::drain::handover_patience;
use wattle_mesh_core::following::{EffectStamp, Point};
use wattle_mesh_core::time::Time;

use super::CopiedState;
use crate::machine::serve::Whom;
use crate::machine::shutdown::DRAIN_TIMEOUT;
use crate::machine::{Cx, Machine};
use crate::simulated_mesh::event::SimEvent;
use crate::wasm::{CallResults, DiskStores, Input, StoreRequest};

/// The size of a write's entry besides the content of an object, in bytes.
const EFFECT_BYTES: usize = 128;

/// A handover waits until open transactions have been quiet for this time, within its patience.
const QUIET_TIME: Duration = Duration::from_millis(100);

/// The data of all stores in `majority` mode, by the id of their lineage. All nodes of a mesh share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Lineages(Arc<Mutex<BTreeMap<u64, SharedStore>>>);

#[derive(Debug, Clone, Default)]
struct SharedStore {
    data: DiskStores,
    /// The results of recent calls, by their numbers.
    receipts: Arc<Mutex<Receipts<Result<CallResults, ErrorKind>>>>,
    /// Number of states that its leaders have offered to copies.
    offered: Arc<AtomicU64>,
}

/// The time in which this node serves a store.
pub(super) struct Tenure {
    store: SharedStore,
    epoch: u64,
    /// The newest state, if the store has copies.
    pub(super) head: Option<CopiedState>,
    /// The migrations that were due for that.
    pub(super) schema: Option<Digest>,
    last_ticket: u64,
    waiting: BTreeMap<u64, Waiting>,
    /// During a handover, the times at which it stops waiting for transactions: at the earliest, and at the latest.
    drain: Option<(Time, Time)>,
}

struct Waiting {
    answers: Whom,
    header: CallHeader,
    call: u64,
    input: Input,
    since: Time,
}

impl Lineages {
    /// Takes the data of `store` from the founder's `disk`.
    pub(super) fn found(&self, lineage: Lineage, store: &ComponentId, disk: &DiskStores) {
        disk.move_to(store, &self.of(lineage).data);
    }

    /// Lets a new lineage inherit the data of its parent.
    pub(super) fn note(&self, lineage: Lineage) {
        self.of(lineage);
    }

    fn of(&self, lineage: Lineage) -> SharedStore {
        let mut all = lock(&self.0);
        let parent = lineage.parent.and_then(|(parent, _)| all.get(&parent).cloned());
        all.entry(lineage.id).or_insert_with(|| parent.unwrap_or_default()).clone()
    }
}

impl Tenure {
    /// The name of a new state.
    pub(super) fn next_point(&self) -> Point {
        let index = self.store.offered.fetch_add(1, Ordering::Relaxed);
        Point { index, stamp: EffectStamp { epoch: self.epoch, ..EffectStamp::default() } }
    }

    pub(super) fn drained_at(&self) -> Option<Time> {
        self.drain.map(|(earliest, latest)| earliest.min(latest))
    }
}

impl Machine {
    /// Executes a call that is authorized. That of a store in `majority` mode first waits for the other replicas.
    pub(in crate::machine) fn execute(
        &mut self,
        answers: Whom,
        header: &CallHeader,
        call: u64,
        input: &Input,
        cx: &mut Cx<'_>,
    ) {
        if matches!(answers, Whom::Own(_)) && self.reads_copy(&header.route, input, cx.disk) {
            return self.execute_on_copy(answers, header, call, input, cx);
        }
        let store = &header.route.target;
        let is_replicated = self.replication_of(store).is_some() || self.own_group(store).is_some();
        if is_replicated && !self.serves_store(store) {
            return self.refuse(answers, header, cx);
        }
        let instance = is_replicated.then(|| self.own_instance(store)).flatten();
        let group = instance.as_ref().and_then(|instance| self.replicas.groups.get_mut(instance));
        let Some((tenure, instance)) = group.and_then(|it| it.tenure.as_mut()).zip(instance) else {
            self.begin_execution(answers, header, call, input, cx);
            return;
        };
        let request = if let Input::Store(call) = input { Some(call) } else { None };
        if let Some((earliest, _)) = &mut tenure.drain {
            if !request.is_some_and(|call| is_in_transaction(&call.request)) {
                return self.refuse(answers, header, cx);
            }
            *earliest = cx.now.plus(QUIET_TIME);
        }
        // A stub's call counts as a write.
        let is_write = request.is_none_or(|call| self.stores.is_write(store, &call.request));
        let bytes = EFFECT_BYTES + request.map_or(0, |call| call.data.len());
        tenure.last_ticket += 1;
        let (ticket, header, input) = (tenure.last_ticket, header.clone(), input.clone());
        tenure.waiting.insert(ticket, Waiting { answers, header, call, input, since: cx.now });
        self.with_replica(&instance, cx, |replica, now| {
            if is_write {
                replica.propose(now, ticket, vec![0; bytes].into());
            } else {
                replica.confirm(now, ticket);
            }
        });
    }

    pub(super) fn begin_tenure(&mut self, instance: &StoreInstance, cx: &mut Cx<'_>) {
        let Some(group) = self.replicas.groups.get_mut(instance) else { return };
        let Some(replica) = &group.replica else { return };
        let store = self.replicas.lineages.of(replica.meta().lineage);
        self.stores.mount(&instance.store, &store.data);
        group.tenure = Some(Tenure {
            store,
            epoch: replica.meta().lineage.generation,
            head: None,
            schema: None,
            last_ticket: 0,
            waiting: BTreeMap::new(),
            drain: None,
        });
        self.changed = true;
        cx.happens(SimEvent::Leads(instance.clone()));
    }

    pub(super) fn drain_tenure(&mut self, instance: &StoreInstance, now: Time) {
        if let Some(tenure) = self.tenure_mut(instance) {
            tenure.drain = Some((now.plus(QUIET_TIME), now.plus(handover_patience(DRAIN_TIMEOUT))));
        }
    }

    pub(super) fn end_tenure(&mut self, instance: &StoreInstance, cx: &mut Cx<'_>) {
        let group = self.replicas.groups.get_mut(instance);
        let Some(tenure) = group.and_then(|group| group.tenure.take()) else { return };
        self.changed = true;
        for serve in self.stores.unmount(&instance.store) {
            self.executed_with(serve, Err(ErrorKind::Unreachable), cx);
        }
        for Waiting { answers, .. } in tenure.waiting.into_values() {
            self.answer(answers, Err(ErrorKind::Unreachable), cx);
        }
    }

    /// Executes the request of a ticket, unless an earlier attempt has.
    pub(super) fn ticket_done(&mut self, instance: &StoreInstance, ticket: u64, cx: &mut Cx<'_>) {
        let Some(tenure) = self.tenure_mut(instance) else { return };
        let Some(mut waiting) = tenure.waiting.remove(&ticket) else { return };
        let (receipts, id) = (Arc::clone(&tenure.store.receipts), u128::from(waiting.call));
        let recalled = match lock(&receipts).recall(RequestTag { id, after: 0 }) {
            Recalled::Executed(result) => Some(result.clone()),
            Recalled::New | Recalled::Unknown => None,
        };
        if let Some(result) = recalled {
            return self.answer(waiting.answers, result, cx);
        }
        let time_left = &mut waiting.header.time_left;
        *time_left = time_left.saturating_sub(cx.now.since(waiting.since));
        let Waiting { answers, header, call, input, .. } = waiting;
        let serve = self.begin_execution(answers, &header, call, &input, cx);
        if let Some(result) = self.result_of(serve).filter(|_| !self.stores.is_pending(serve)) {
            lock(&receipts).record(1, Some((id, result)));
        }
    }

    fn tenure_mut(&mut self, instance: &StoreInstance) -> Option<&mut Tenure> {
        self.replicas.groups.get_mut(instance)?.tenure.as_mut()
    }
}

fn is_in_transaction(request: &StoreRequest) -> bool {
    matches!(request, StoreRequest::Sql(request) if request.operation.transaction().is_some())
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
