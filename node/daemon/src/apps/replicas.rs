//! Autoscaled components: their current replica counts, and the calls that wait here for a component that is scaled to
//! zero.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::Duration;

use tokio::time::Instant;
use wattle_contracts::id::ComponentId;
use wattle_contracts::record::ComponentSpec;

/// Time after a wake-up during which calls beyond a component's concurrency are queued: further replicas need seconds
/// to start.
const WARM_UP_TIME: Duration = Duration::from_secs(10);

/// Maximum number of calls in the backlog of one component.
const MAX_BACKLOG: usize = 1024;

/// The calls that wait for a component that has just woken up. The lock is granted in the order of arrival.
pub(crate) type Backlog = Arc<tokio::sync::Mutex<()>>;

/// The replica counts that this node last computed.
#[derive(Default)]
pub(crate) struct Replicas {
    numbers: RwLock<BTreeMap<ComponentId, u32>>,
    waiting: Mutex<BTreeMap<ComponentId, u32>>,
    /// Each with the end of its warm-up.
    backlogs: Mutex<BTreeMap<ComponentId, (Instant, Backlog)>>,
    /// Lets ordinary calls skip the lock.
    has_backlogs: AtomicBool,
}

/// A call that waits for a component to be started; counted until this is dropped.
pub(crate) struct WaitingCall {
    replicas: Arc<Replicas>,
    component: ComponentId,
}

impl Replicas {
    /// Replaces the replica counts of all autoscaled components.
    pub(crate) fn set(&self, numbers: BTreeMap<ComponentId, u32>) {
        *self.numbers.write().unwrap_or_else(PoisonError::into_inner) = numbers;
    }

    /// The declaration of `id`, with its current replica count.
    pub(crate) fn scaled<'a>(
        &self,
        id: &ComponentId,
        spec: &'a ComponentSpec,
    ) -> Cow<'a, ComponentSpec> {
        if spec.range.is_none() {
            return Cow::Borrowed(spec);
        }
        let numbers = self.numbers.read().unwrap_or_else(PoisonError::into_inner);
        spec.with_replicas(numbers.get(id).copied().unwrap_or(spec.replicas))
    }

    /// Counts a call that waits for `component`.
    pub(crate) fn wait_for(self: &Arc<Self>, component: &ComponentId) -> WaitingCall {
        let count = |waiting: &mut u32| *waiting = waiting.saturating_add(1);
        count(self.locked().entry(component.clone()).or_default());
        self.warm_up(component);
        WaitingCall { replicas: Arc::clone(self), component: component.clone() }
    }

    /// The components for which calls wait here.
    pub(crate) fn waited_for(&self) -> Vec<ComponentId> {
        self.locked().keys().cloned().collect()
    }

    /// Whether calls wait here for `component`.
    pub(crate) fn is_waited_for(&self, component: &ComponentId) -> bool {
        self.locked().contains_key(component)
    }

    /// The backlog that a call of `component` joins, if that has just woken up and the backlog has room.
    pub(crate) fn backlog(&self, component: &ComponentId) -> Option<Backlog> {
        if !self.has_backlogs.load(Ordering::Relaxed) {
            return None;
        }
        let mut backlogs = self.backlogs.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        backlogs.retain(|id, (until, _)| now < *until || self.is_waited_for(id));
        self.has_backlogs.store(!backlogs.is_empty(), Ordering::Relaxed);
        let (_, backlog) = backlogs.get(component)?;
        (Arc::strong_count(backlog) <= MAX_BACKLOG).then(|| Arc::clone(backlog))
    }

    fn warm_up(&self, component: &ComponentId) {
        let until = Instant::now() + WARM_UP_TIME;
        let mut backlogs = self.backlogs.lock().unwrap_or_else(PoisonError::into_inner);
        backlogs.entry(component.clone()).or_insert_with(|| (until, Backlog::default())).0 = until;
        self.has_backlogs.store(true, Ordering::Relaxed);
    }

    fn locked(&self) -> MutexGuard<'_, BTreeMap<ComponentId, u32>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for WaitingCall {
    fn drop(&mut self) {
        self.replicas.warm_up(&self.component);
        let mut waiting = self.replicas.locked();
        let left = waiting.get(&self.component).map_or(0, |count| count.saturating_sub(1));
        match left {
            0 => _ = waiting.remove(&self.component),
            left => _ = waiting.insert(self.component.clone(), left),
        }
    }
}

#[cfg(test)]
mod tests {
    use wattle_contracts::record::ReplicaRange;

    use super::*;
    use crate::apps::fixture;

    #[test]
    fn a_component_is_waited_for_until_its_last_call_is_gone() {
        let (replicas, web) = (Arc::new(Replicas::default()), "shop/web".parse().unwrap());
        let calls = [replicas.wait_for(&web), replicas.wait_for(&web)];
        let [one, other] = calls;
        drop(one);
        assert_eq!(replicas.waited_for(), [web]);
        drop(other);
        assert!(replicas.waited_for().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_backlog_is_bounded_and_ends_with_the_warm_up() {
        let (replicas, web) = (Arc::new(Replicas::default()), "shop/web".parse().unwrap());
        assert!(replicas.backlog(&web).is_none());
        let waiting = replicas.wait_for(&web);
        tokio::time::advance(WARM_UP_TIME * 2).await;
        drop(waiting);
        let calls: Vec<_> = std::iter::from_fn(|| replicas.backlog(&web)).collect();
        assert_eq!(calls.len(), MAX_BACKLOG);
        drop(calls);
        tokio::time::advance(WARM_UP_TIME).await;
        assert!(replicas.backlog(&web).is_none());
    }

    #[test]
    fn a_fixed_replica_count_is_kept_and_a_range_uses_the_current_count() {
        let (replicas, web) = (Replicas::default(), "shop/web".parse().unwrap());
        let fixed = fixture::component();
        let ranged = ComponentSpec { range: Some(ReplicaRange::new(0, 8)), ..fixed.clone() };
        assert_eq!(replicas.scaled(&web, &ranged).replicas, 1);
        replicas.set([(web.clone(), 3)].into());
        assert_eq!(replicas.scaled(&web, &ranged).replicas, 3);
        assert_eq!(replicas.scaled(&web, &fixed).replicas, 1);
    }
}
