//! Finds the leader of a store for this node's calls.
//!
//! The last leader is remembered. While a call waits, for a leader or for a response that is overdue, a search asks the replicas
//! for their status, which also wakes them.

use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::sync::watch;
use tokio::time::{Instant, interval, sleep, timeout_at};
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::consensus::{Lineage, ReplicaState, ReplicaStatus};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::StoreInstance;
use wattle_mesh_core::desired_state::Target;

use super::ReplicaHost;
use super::reconcile::announcers;

/// The interval of a search's requests while there is no leader. With one, it is five times as long.
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// The time after which a response is overdue.
const OVERDUE: Duration = Duration::from_millis(150);

/// The time for which calls wait for a leader, which is longer than an election or a restart. Later calls wait only briefly.
const PATIENCE: Duration = Duration::from_secs(10);
const BRIEFLY: Duration = Duration::from_millis(1500);

/// The leader of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leader {
    /// The node that has the leading replica.
    pub node: NodeId,
    lineage: Lineage,
    term: u64,
}

impl Leader {
    fn succeeds(&self, other: &Self) -> bool {
        self.lineage.fences(&other.lineage)
            || (self.lineage == other.lineage && self.term > other.term)
    }
}

#[derive(Default)]
pub(super) struct Locators(Mutex<HashMap<ComponentId, Arc<Locator>>>);

/// This node's knowledge of one store.
#[derive(Default)]
struct Locator {
    /// Each receiver is a call that needs the search.
    leader: watch::Sender<Option<Leader>>,
    is_searching: AtomicBool,
    /// An index that is committed.
    committed: AtomicU64,
    /// The start of the time without a leader, and of the last call in it.
    outage: Mutex<Option<(Instant, Instant)>>,
    /// Whether any node has ever reported a replica.
    exists: AtomicBool,
}

impl Locators {
    fn of(&self, store: &ComponentId) -> Arc<Locator> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match all.get(store) {
            Some(locator) => Arc::clone(locator),
            None => Arc::clone(all.entry(store.clone()).or_default()),
        }
    }
}

impl Locator {
    fn note(&self, node: NodeId, status: Option<&ReplicaStatus>) {
        self.exists.fetch_or(status.is_some(), Ordering::Relaxed);
        let leading = status.filter(|status| status.state == ReplicaState::Leader);
        let found = leading.map(|it| Leader { node, lineage: it.lineage, term: it.last.term });
        self.leader.send_if_modified(|known| match (found, *known) {
            (Some(found), before) if before.is_none_or(|before| found.succeeds(&before)) => {
                self.committed.store(leading.map_or(0, |status| status.commit), Ordering::Relaxed);
                *self.outage.lock().unwrap_or_else(PoisonError::into_inner) = None;
                *known = Some(found);
                true
            }
            (None, Some(before)) if before.node == node => known.take().is_some(),
            _ => false,
        });
    }

    /// Lets the waiting calls go to the home of a store that is no longer replicated.
    fn note_home(&self, home: Option<NodeId>) {
        let home = home.map(|node| Leader { node, lineage: Lineage::default(), term: 0 });
        self.leader.send_if_modified(|known| std::mem::replace(known, home) != home);
    }

    /// The time at which a call that begins to wait now gives up.
    fn patience(&self) -> Instant {
        let (now, mut outage) =
            (Instant::now(), self.outage.lock().unwrap_or_else(PoisonError::into_inner));
        let since =
            outage.filter(|(_, last)| now - *last < 3 * PATIENCE).map_or(now, |(since, _)| since);
        *outage = Some((since, now));
        (since + PATIENCE).max(now + BRIEFLY)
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
        if let Some(leader) = *locator.leader.borrow() {
            return Ok(leader);
        }
        let (mut leader, until) = (self.search(store, &locator), until.min(locator.patience()));
        if let Ok(Ok(found)) = timeout_at(until, leader.wait_for(Option::is_some)).await
            && let Some(found) = *found
        {
            return Ok(found);
        }
        let message = if locator.exists.load(Ordering::Relaxed) {
            format!(
                "`{store}` has no leader, since no majority of its replicas is reachable; see `wattle store ls`, and if \
                 the others are lost for good: wattle store take-over {store}"
            )
        } else {
            let homeless = self.state.published().why_homeless(store);
            homeless.unwrap_or_else(|| {
                format!("no replica of `{store}` is reachable; see: wattle store ls")
            })
        };
        Err(CallError::unprocessed(ErrorKind::Unreachable, message))
    }

    /// Completes once `store` is known to have another leader than `node`. For a call that waits for that one's response.
    pub async fn succeeded(self: &Arc<Self>, store: &ComponentId, node: NodeId) {
        sleep(OVERDUE).await;
        let mut known = self.search(store, &self.locators.of(store));
        _ = known.wait_for(|known| known.is_some_and(|known| known.node != node)).await;
    }

    /// Reports that `leader` has failed a call.
    pub fn doubt(&self, store: &ComponentId, leader: Leader) {
        self.locators
            .of(store)
            .leader
            .send_if_modified(|known| known.take_if(|it| *it == leader).is_some());
    }

    /// An index that `store` has committed, after noting that it has committed `index`.
    pub fn committed(&self, store: &ComponentId, index: u64) -> u64 {
        self.locators.of(store).committed.fetch_max(index, Ordering::Relaxed).max(index)
    }

    /// The leader of `store`, which a search keeps up to date while the receiver exists.
    fn search(
        self: &Arc<Self>,
        store: &ComponentId,
        locator: &Arc<Locator>,
    ) -> watch::Receiver<Option<Leader>> {
        let receiver = locator.leader.subscribe();
        if !locator.is_searching.swap(true, Ordering::SeqCst) {
            let (host, store, locator) = (Arc::clone(self), store.clone(), Arc::clone(locator));
            tokio::spawn(async move {
                loop {
                    tokio::select! {
                        () = locator.leader.closed() => {}
                        () = host.keep_asking(&store, &locator) => {}
                    }
                    locator.is_searching.store(false, Ordering::SeqCst);
                    if locator.leader.is_closed()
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
        let (mut asked, mut hints, mut requests) =
            (BTreeSet::new(), BTreeSet::new(), FuturesUnordered::new());
        let mut rounds = interval(POLL_INTERVAL);
        rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut round = 0u32;
        loop {
            tokio::select! {
                _ = rounds.tick() => {
                    let is_slow = locator.leader.borrow().is_some() || round > 200;
                    round = round.wrapping_add(1);
                    if is_slow && round % 5 != 1 {
                        continue;
                    }
                    let Some((instance, nodes)) = self.candidates(store, locator) else { continue };
                    for node in nodes.into_iter().chain(std::mem::take(&mut hints)) {
                        if asked.insert(node) {
                            let instance = instance.clone();
                            requests.push(async move { (node, self.status_of(node, &instance).await) });
                        }
                    }
                }
                Some((node, status)) = requests.next() => {
                    asked.remove(&node);
                    let Ok(status) = status else { continue };
                    locator.note(node, status.as_ref());
                    if status.is_none() && self.is_unreplicated_at(store, node) {
                        locator.note_home(Some(node));
                    }
                    let leader = status.and_then(|status| status.leader);
                    hints.extend(leader.zip(self.state.mesh()).map(|(node, mesh)| mesh.present(node)));
                }
            }
        }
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
            locator.note_home(spec.node);
            return None;
        }
        let others = announcers(&view, &instance).map(|node| node.id);
        let nodes = others.chain(spec.node).chain([self.state.id()]);
        let nodes = nodes.filter(|node| !self.state.is_gone(*node)).collect();
        Some((instance, nodes))
    }
}
