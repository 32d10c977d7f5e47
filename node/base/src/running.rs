//! The components that run on this node, and the status of those that should.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::{Duration, Instant, SystemTime};

use wattle_contracts::id::ComponentId;
use wattle_contracts::record::ComponentSpec;
use wattle_mesh_core::reconciler::{ReplicaStatus, ReplicaTable};
use wattle_node_api::Status;
use wattle_runtime::{Actor, Component};

struct Entry {
    actor: Arc<Actor>,
    spec: Arc<ComponentSpec>,
    since: SystemTime,
}

/// Maximum time for which a stopped component with calls in flight is still reported as running. Other nodes need that
/// report to accept its calls. Without a limit, a stream that lasts for days would keep them routing to this node.
const MAX_DRAIN_TIME: Duration = Duration::from_secs(60);

/// The running components. Read on each call.
#[derive(Default)]
pub struct Running {
    actors: RwLock<HashMap<ComponentId, Entry>>,
    /// Incremented whenever an actor is added or removed.
    changes: AtomicU64,
    statuses: RwLock<BTreeMap<ComponentId, Status>>,
    /// The failed components that are being started again.
    retried: Mutex<BTreeSet<ComponentId>>,
    /// Stopped components, and when each was stopped.
    ending: Mutex<Vec<(Instant, ComponentId, Entry)>>,
}

impl Running {
    /// The actor of a component that runs here.
    pub fn actor(&self, id: &ComponentId) -> Option<Arc<Actor>> {
        let actors = self.actors.read().unwrap_or_else(PoisonError::into_inner);
        actors.get(id).map(|entry| Arc::clone(&entry.actor))
    }

    /// The actors of all components that run here.
    pub fn actors(&self) -> Vec<Arc<Actor>> {
        let actors = self.actors.read().unwrap_or_else(PoisonError::into_inner);
        actors.values().map(|entry| Arc::clone(&entry.actor)).collect()
    }

    /// The start time of the current actor of `id`.
    pub fn since(&self, id: &ComponentId) -> Option<SystemTime> {
        let actors = self.actors.read().unwrap_or_else(PoisonError::into_inner);
        actors.get(id).map(|entry| entry.since)
    }

    /// The actor of `id` and its start time, read together.
    pub fn actor_since(&self, id: &ComponentId) -> Option<(Arc<Actor>, SystemTime)> {
        let actors = self.actors.read().unwrap_or_else(PoisonError::into_inner);
        actors.get(id).map(|entry| (Arc::clone(&entry.actor), entry.since))
    }

    /// A counter that changes whenever the results of [`Running::actor`] do.
    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    /// Whether `id` runs as `spec` says.
    pub fn is_current(&self, id: &ComponentId, spec: &ComponentSpec) -> bool {
        let actors = self.actors.read().unwrap_or_else(PoisonError::into_inner);
        actors.get(id).is_some_and(|entry| *entry.spec == *spec)
    }

    /// The compiled component of `id`, if it was built from the artifacts of `spec`, whose signatures were verified
    /// then.
    pub fn component(&self, id: &ComponentId, spec: &ComponentSpec) -> Option<Component> {
        let actors = self.actors.read().unwrap_or_else(PoisonError::into_inner);
        let is_that = |entry: &&Entry| {
            let of = &entry.spec;
            (of.digest, of.publisher) == (spec.digest, spec.publisher)
                && of.adapters == spec.adapters
                // The limit decides on which engine it runs.
                && of.limits.memory_bytes == spec.limits.memory_bytes
        };
        let entry = actors.get(id).filter(is_that)?;
        Some(entry.actor.component().clone())
    }

    /// Inserts an actor, replacing any of the same name. The old actor finishes its calls in flight.
    pub fn insert(&self, id: ComponentId, spec: ComponentSpec, actor: Arc<Actor>) {
        self.set_status(id.clone(), Status::Running);
        let mut actors = self.actors.write().unwrap_or_else(PoisonError::into_inner);
        let entry = Entry { actor, spec: Arc::new(spec), since: SystemTime::now() };
        if let Some(old) = actors.insert(id, entry) {
            old.actor.retire();
        }
        self.changes.fetch_add(1, Ordering::Release);
    }

    /// Gives a running component other code, unless `old` has been replaced or stopped. Returns whether it did.
    pub fn replace_code(&self, old: &Arc<Actor>, new: Arc<Actor>) -> bool {
        let mut actors = self.actors.write().unwrap_or_else(PoisonError::into_inner);
        let Some(entry) = actors.get_mut(old.id()).filter(|entry| Arc::ptr_eq(&entry.actor, old))
        else {
            return false;
        };
        entry.actor = new;
        self.changes.fetch_add(1, Ordering::Release);
        true
    }

    /// Sets the status of a component that has failed for the reason `why`, and is being started again.
    pub fn set_retrying(&self, id: ComponentId, why: String) {
        self.retried.lock().unwrap_or_else(PoisonError::into_inner).insert(id.clone());
        self.statuses
            .write()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(id, Status::Failed(why));
    }

    /// Sets the status of a component that should run here.
    pub fn set_status(&self, id: ComponentId, status: Status) {
        self.retried.lock().unwrap_or_else(PoisonError::into_inner).remove(&id);
        self.statuses.write().unwrap_or_else(PoisonError::into_inner).insert(id, status);
    }

    /// Forgets the status of a component.
    pub fn clear_status(&self, id: &ComponentId) {
        self.retried.lock().unwrap_or_else(PoisonError::into_inner).remove(id);
        self.statuses.write().unwrap_or_else(PoisonError::into_inner).remove(id);
    }

    /// Stops `id`, and returns whether it ran. Calls in flight are finished.
    pub fn stop(&self, id: &ComponentId) -> bool {
        let mut actors = self.actors.write().unwrap_or_else(PoisonError::into_inner);
        let Some(entry) = actors.remove(id) else { return false };
        entry.actor.retire();
        let stopped = (Instant::now(), id.clone(), entry);
        self.ending.lock().unwrap_or_else(PoisonError::into_inner).push(stopped);
        self.changes.fetch_add(1, Ordering::Release);
        true
    }

    /// A snapshot of the replicas and their statuses, for the reconciler.
    pub fn table(&self) -> ReplicaTable {
        let serving = self.specs().into_iter().collect();
        let retried = self.retried.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let statuses = self.statuses().into_iter().map(|(id, status)| match status {
            Status::Starting => (id, ReplicaStatus::Starting),
            Status::Running => (id, ReplicaStatus::Running),
            Status::Failed(why) if retried.contains(&id) => (id, ReplicaStatus::Retrying(why)),
            Status::Failed(why) => (id, ReplicaStatus::Failed(why)),
        });
        ReplicaTable { serving, statuses: statuses.collect() }
    }

    /// Stops `id` because it may not run. Returns whether its status changed: it was running, or was refused for
    /// another reason. Calls in flight are finished.
    pub fn refuse(&self, id: &ComponentId, why: &str) -> bool {
        let mut actors = self.actors.write().unwrap_or_else(PoisonError::into_inner);
        let ran = actors.remove(id).inspect(|entry| entry.actor.retire()).is_some();
        self.changes.fetch_add(1, Ordering::Release);
        drop(actors);
        self.retried.lock().unwrap_or_else(PoisonError::into_inner).remove(id);
        let status = Status::Failed(why.into());
        let mut statuses = self.statuses.write().unwrap_or_else(PoisonError::into_inner);
        let before = statuses.insert(id.clone(), status.clone());
        ran || before != Some(status)
    }

    /// Stopped components that still have calls under way.
    pub fn ending(&self) -> Vec<(ComponentId, Arc<ComponentSpec>)> {
        let mut ending = self.ending.lock().unwrap_or_else(PoisonError::into_inner);
        ending
            .retain(|(at, _, entry)| entry.actor.in_flight() > 0 && at.elapsed() < MAX_DRAIN_TIME);
        ending.iter().map(|(_, id, entry)| (id.clone(), Arc::clone(&entry.spec))).collect()
    }

    /// The declaration of each running component.
    pub(crate) fn specs(&self) -> Vec<(ComponentId, Arc<ComponentSpec>)> {
        let actors = self.actors.read().unwrap_or_else(PoisonError::into_inner);
        actors.iter().map(|(id, entry)| (id.clone(), Arc::clone(&entry.spec))).collect()
    }

    /// The components whose configuration uses node values, each with its declaration.
    pub fn configured_here(&self) -> Vec<(ComponentId, Arc<ComponentSpec>)> {
        let actors = self.actors.read().unwrap_or_else(PoisonError::into_inner);
        let here = actors.iter().filter(|(_, entry)| !entry.spec.from_node.config.is_empty());
        here.map(|(id, entry)| (id.clone(), Arc::clone(&entry.spec))).collect()
    }

    /// The components that run here.
    pub fn ids(&self) -> Vec<ComponentId> {
        let actors = self.actors.read().unwrap_or_else(PoisonError::into_inner);
        let mut ids: Vec<_> = actors.keys().cloned().collect();
        ids.sort();
        ids
    }

    /// The components whose number of replicas follows their load.
    pub fn scaled(&self) -> Vec<(ComponentId, Arc<Actor>)> {
        let actors = self.actors.read().unwrap_or_else(PoisonError::into_inner);
        let scaled = actors.iter().filter(|(_, entry)| entry.spec.range.is_some());
        scaled.map(|(id, entry)| (id.clone(), Arc::clone(&entry.actor))).collect()
    }

    /// The number of calls in flight in each component.
    pub fn load(&self) -> BTreeMap<ComponentId, u32> {
        let actors = self.actors.read().unwrap_or_else(PoisonError::into_inner);
        let busy = |actor: &Actor| u32::try_from(actor.in_flight()).unwrap_or(u32::MAX);
        actors.iter().map(|(id, entry)| (id.clone(), busy(&entry.actor))).collect()
    }

    /// The status of `id`, if it is placed on this node.
    pub fn status(&self, id: &ComponentId) -> Option<Status> {
        self.statuses.read().unwrap_or_else(PoisonError::into_inner).get(id).cloned()
    }

    /// The status of each component that should run here.
    pub fn statuses(&self) -> BTreeMap<ComponentId, Status> {
        self.statuses.read().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
