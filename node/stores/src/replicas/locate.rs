//! Drives the [`LeaderSearch`] of each store that this node calls.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::consensus::ReplicaStatus;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::StoreInstance;
use wattle_mesh_core::desired_state::{DesiredState, Target};
use wattle_mesh_core::stores::{AttemptFailure, Leader, LeaderCall, LeaderSearch};
use wattle_node_base::lock;

use super::ReplicaHost;
use super::reconcile::announcers;

#[derive(Default)]
pub(super) struct Locators(Mutex<HashMap<ComponentId, Arc<Locator>>>);

/// This node's knowledge of one store.
#[derive(Default)]
struct Locator {
    /// Each receiver is a call that needs the search.
    search: watch::Sender<LeaderSearch>,
    is_searching: AtomicBool,
}

impl Locators {
    fn of(&self, store: &ComponentId) -> Arc<Locator> {
        let mut all = lock(&self.0);
        match all.get(store) {
            Some(locator) => Arc::clone(locator),
            None => Arc::clone(all.entry(store.clone()).or_default()),
        }
    }
}

impl Locator {
    /// Gives the search an input, and wakes the waiting calls if another node leads afterwards.
    fn input<T: Default>(&self, input: impl FnOnce(&mut LeaderSearch) -> T) -> T {
        let mut output = T::default();
        self.search.send_if_modified(|search| {
            let before = search.leader().map(|it| it.node);
            output = input(search);
            search.leader().map(|it| it.node) != before
        });
        output
    }
}

impl ReplicaHost {
    /// The node that serves `store` at this node's site. Waits for one, at most `until` then.
    pub async fn leader(
        self: &Arc<Self>,
        store: &ComponentId,
        until: Instant,
    ) -> Result<Leader, CallError> {
        let locator = self.locators.of(store);
        if let Some(leader) = locator.search.borrow().leader() {
            return Ok(leader);
        }

        let gives_up = locator.input(|search| search.handle_wait(self.state.now()));
        let until = until.min(self.state.started() + gives_up.elapsed());
        let mut search = self.search(store, &locator);
        if let Ok(Ok(found)) = timeout_at(until, search.wait_for(|it| it.leader().is_some())).await
            && let Some(leader) = found.leader()
        {
            return Ok(leader);
        }

        let message = if locator.search.borrow().has_seen_replica() {
            format!(
                "`{store}` has no leader, since no majority of its replicas is reachable; see \
                 `wattle store ls`, and if the others are lost for good, the `wattle store \
                 take-over` command that it names; see: wattle help no-quorum"
            )
        } else {
            let homeless = self.state.published().why_homeless(store);
            homeless.unwrap_or_else(|| {
                format!("no replica of `{store}` is reachable; see: wattle store ls")
            })
        };
        Err(CallError::unprocessed(ErrorKind::Unreachable, message))
    }

    /// The node that this one has last found to lead `store`.
    pub fn last_leader(&self, store: &ComponentId) -> Option<NodeId> {
        Some(self.locators.of(store).search.borrow().leader()?.node)
    }

    /// Completes once `store` is known to have another leader than `node`. For a call that waits for that one's response.
    pub async fn succeeded(self: &Arc<Self>, store: &ComponentId, node: NodeId) {
        sleep(LeaderCall::OVERDUE).await;
        let mut known = self.search(store, &self.locators.of(store));
        _ = known.wait_for(|known| known.leader().is_some_and(|it| it.node != node)).await;
    }

    /// Reports that `leader` has failed a call.
    pub fn note_failure(&self, store: &ComponentId, leader: Leader, failure: AttemptFailure) {
        self.locators.of(store).input(|search| search.handle_failure(leader, failure));
    }

    /// Reports that `leader` has committed `index`.
    pub fn note_committed(&self, store: &ComponentId, leader: Leader, index: u64) {
        if index > leader.committed {
            self.locators.of(store).input(|search| search.handle_committed(leader, index));
        }
    }

    /// Forgets the leaders that may no longer hold their stores.
    pub(super) fn forget_former_holders(&self) {
        let all: Vec<_> =
            lock(&self.locators.0).iter().map(|(id, it)| (id.clone(), Arc::clone(it))).collect();
        for (store, locator) in all {
            let Some(leader) = locator.search.borrow().leader() else { continue };
            if self
                .state
                .own_instance(&store)
                .is_some_and(|it| !self.state.may_hold(leader.node, &it))
            {
                locator.input(|search| search.handle_unreplicated(None));
            }
        }
    }

    /// Forgets the leaders of deleted stores, so that calls need not look at the records.
    pub(super) fn forget_deleted_leaders(&self, desired: &DesiredState) {
        for store in desired.deletions().stores() {
            let Some(locator) = lock(&self.locators.0).get(store).cloned() else { continue };
            let Ok(Target::Provider(spec)) = desired.target(store) else {
                locator.input(|search| search.handle_unreplicated(None));
                continue;
            };
            if let Some(instance) =
                StoreInstance::of(store.clone(), spec.per.as_deref(), desired.labels())
            {
                let epochs = self.epochs();
                locator.input(|search| {
                    search.handle_records(epochs.of(&instance, desired.deletions()))
                });
            }
        }
    }

    /// The leader of `store`, which a search keeps up to date while the receiver exists.
    fn search(
        self: &Arc<Self>,
        store: &ComponentId,
        locator: &Arc<Locator>,
    ) -> watch::Receiver<LeaderSearch> {
        let receiver = locator.search.subscribe();
        if !locator.is_searching.swap(true, Ordering::SeqCst) {
            let (host, store, locator) = (Arc::clone(self), store.clone(), Arc::clone(locator));
            tokio::spawn(async move {
                loop {
                    tokio::select! {
                        () = locator.search.closed() => {}
                        () = host.keep_asking(&store, &locator) => {}
                    }
                    locator.is_searching.store(false, Ordering::SeqCst);
                    if locator.search.is_closed()
                        || locator.is_searching.swap(true, Ordering::SeqCst)
                    {
                        return;
                    }
                }
            });
        }
        receiver
    }

    async fn keep_asking(&self, store: &ComponentId, locator: &Locator) {
        let mut requests = FuturesUnordered::new();
        locator.input(|search| search.begin(self.state.now()));
        loop {
            let now = self.state.now();
            let mut due = locator.search.borrow().next_deadline();
            if due <= now {
                due = now.plus(LeaderSearch::INTERVAL);
                if let Some((instance, nodes)) = self.candidates(store, locator) {
                    let nodes = locator.input(|search| search.round(now, nodes));
                    for node in nodes {
                        let instance = instance.clone();
                        requests.push(async move {
                            let status = self.status_of(node, &instance).await;
                            (node, instance, status)
                        });
                    }
                }
            }

            tokio::select! {
                // A call that fails meanwhile brings the next round forward.
                () = sleep(due.since(now).min(LeaderSearch::INTERVAL)) => {}
                Some((node, instance, status)) = requests.next() => match status {
                    Ok(status) => self.note_response(locator, &instance, node, status),
                    Err(_) => locator.input(|search| search.handle_silence(node)),
                },
            }
        }
    }

    fn note_response(
        &self,
        locator: &Locator,
        instance: &StoreInstance,
        node: NodeId,
        mut status: Option<ReplicaStatus>,
    ) {
        // Replicas know a node by its first key.
        if let Some((status, mesh)) = status.as_mut().zip(self.state.mesh()) {
            status.leader = status.leader.map(|leader| mesh.present(leader));
        }

        let epochs = self.epochs();
        let histories = epochs.of(instance, self.state.published().deletions());
        let knows_deletions = self.state.reads_0_4(node);
        let is_home = status.is_none() && self.is_unreplicated_at(&instance.store, node);
        locator.input(|search| {
            search.handle_status(node, status.as_ref(), knows_deletions, histories);
            if is_home {
                search.handle_unreplicated(Some(node));
            }
        });
    }

    /// Whether `store` is declared without replicas, with the other node `node` as its home.
    fn is_unreplicated_at(&self, store: &ComponentId, node: NodeId) -> bool {
        let desired = self.state.published();
        let is_home = matches!(desired.target(store), Ok(Target::Provider(spec)) if spec.replication.is_none() && spec.node == Some(node));
        is_home && node != self.state.id()
    }

    /// This node's instance of `store`, and the nodes that may lead it.
    fn candidates(
        &self,
        store: &ComponentId,
        locator: &Locator,
    ) -> Option<(StoreInstance, Vec<NodeId>)> {
        let (desired, view) = (self.state.published(), self.state.view().ok()?);
        let Ok(Target::Provider(spec)) = desired.target(store) else { return None };
        let instance = StoreInstance::of(store.clone(), spec.per.as_deref(), desired.labels())?;
        if spec.replication.is_none() && !self.has(store) && !self.has_retired(store) {
            // The store has ceased to be replicated while a call waited.
            locator.input(|search| search.handle_unreplicated(spec.node));
            return None;
        }
        let others = announcers(&self.state, &view, &instance).map(|node| node.id);
        let founder = spec.node.filter(|node| self.state.may_hold(*node, &instance));
        let nodes = others.chain(founder).chain([self.state.id()]);
        let nodes = nodes.filter(|node| !self.state.is_gone(*node)).collect();
        Some((instance, nodes))
    }
}
