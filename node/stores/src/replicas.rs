//! The replicas of `majority` stores on this node. Each is a task that drives a
//! [`Replica`](wattle_mesh_core::consensus::Replica).

mod as_copy;
mod choices;
mod feed;
mod gaps;
mod group;
mod histories;
mod holdings;
mod inbound;
mod journal;
mod journal_copy;
mod locate;
mod mend;
mod pieces;
mod reconcile;
mod room;
mod salvage;
mod task;
mod transport;
mod work;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use anyhow::{Context as _, Result};
use futures::future::join_all;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;
use wattle_contracts::consensus::{Lineage, ReplicaStatus};
use wattle_contracts::id::{CellName, ComponentId, NodeId};
use wattle_contracts::record::{StoreEventKind, StoreInstance};
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::consensus::Standing;
use wattle_mesh_core::deployment::StoreStatus;
use wattle_mesh_core::drain::handover_timeout;
use wattle_node_base::refresh::StateRefresher;
use wattle_node_base::state::NodeState;
use wattle_node_providers::backends::{Backends, Service};
use wattle_node_providers::replication::{DAMAGED_FOLDER, Tenure};
use wattle_node_storage::state::{
    Handoff, KeyValueTables, ProviderFiles, ReplicaLogs, StampMismatch,
};

pub(crate) use self::as_copy::{DataPlace, ReplicaData};
use self::group::{Command, Group};
use self::inbound::Refusals;
use self::locate::Locators;
pub use self::reconcile::run;
use self::transport::Transport;
use crate::asides::Asides;
use crate::followers::{self, News};

/// A replica on this node.
#[derive(Debug, Clone)]
pub struct LocalReplica {
    /// The store, at its site.
    pub instance: StoreInstance,
    /// The name under which its data is kept.
    pub storage: ComponentId,
    /// The status that the replica last reported.
    pub status: ReplicaStatus,
    /// The time at which it last got a write.
    pub last_write: Option<UnixMillis>,
    /// Whether it is the only voter that it knows, and waits for its files.
    pub waits_alone: bool,
}

/// Creates and runs this node's replicas, and finds the leaders of stores.
pub struct ReplicaHost {
    state: Arc<NodeState>,
    refresher: Arc<StateRefresher>,
    backends: Arc<Backends>,
    logs: ReplicaLogs,
    tables: KeyValueTables,
    files: ProviderFiles,
    groups: RwLock<Groups>,
    transport: Transport,
    locators: Locators,
    /// The time that the node may take to stop, which also limits handovers.
    drain: Duration,
    /// Changes when this node begins or ceases to serve a store.
    leads: watch::Sender<()>,
    /// Notified when the members or the standing of a replica have changed.
    changed: Notify,
    asides: Asides,
    /// Notified when the records or the data that was set aside may need work.
    histories_due: Notify,
    /// Held while this node's records of histories change.
    recording: tokio::sync::Mutex<()>,
    refusals: Refusals,
    /// The folder of the replicas' journals.
    journals: PathBuf,
    /// The folder of the logs that replicas have dropped without applying them. Their own folders make way for new copies.
    abandoned_logs: PathBuf,
    news: News,
}

#[derive(Default)]
struct Groups {
    by_storage: BTreeMap<ComponentId, Arc<Group>>,
    by_instance: BTreeMap<StoreInstance, Arc<Group>>,
}

impl Groups {
    fn insert(&mut self, group: &Arc<Group>) {
        self.by_storage.insert(group.name.storage.clone(), Arc::clone(group));
        self.by_instance.insert(group.instance.clone(), Arc::clone(group));
    }
}

impl ReplicaHost {
    /// Reads which replicas the node has, so that the embedded backends never touch their data. [`run`] starts them.
    pub fn new(
        state: Arc<NodeState>,
        refresher: Arc<StateRefresher>,
        backends: Arc<Backends>,
        (logs, tables, files): (ReplicaLogs, KeyValueTables, ProviderFiles),
        data_folder: &Path,
        drain: Duration,
    ) -> Result<Self> {
        let mut groups = Groups::default();
        for (name, meta) in logs.list().context("can't read the logs of replicated stores")? {
            groups.insert(&Group::new(name, meta.standing));
        }
        Ok(Self {
            transport: Transport::default(),
            asides: Asides::new(Arc::clone(&state), logs.clone(), tables.clone(), files.clone()),
            histories_due: Notify::new(),
            recording: tokio::sync::Mutex::default(),
            refusals: Refusals::default(),
            abandoned_logs: data_folder.join(DAMAGED_FOLDER),
            journals: data_folder.join(followers::FOLDER).join("journals"),
            news: News::default(),
            state,
            refresher,
            backends,
            logs,
            tables,
            files,
            groups: RwLock::new(groups),
            locators: Locators::default(),
            drain,
            leads: watch::Sender::default(),
            changed: Notify::new(),
        })
    }

    /// Whether the data under the name `store` is, or was, a replica's. The embedded backend must not serve it then.
    pub fn has(&self, store: &ComponentId) -> bool {
        self.group_of_data(store).is_some()
    }

    /// The instance that such data belongs to.
    pub(crate) fn instance_of_data(&self, store: &ComponentId) -> Option<StoreInstance> {
        self.group_of_data(store).map(|group| group.instance.clone())
    }

    fn group_of_data(&self, store: &ComponentId) -> Option<Arc<Group>> {
        self.groups().by_storage.get(store).filter(|group| group.with(|it| it.owns_data)).cloned()
    }

    /// Whether this node has had a replica of `store` or is its tiebreaker, so that other nodes serve the data.
    pub fn has_retired(&self, store: &ComponentId) -> bool {
        let groups = self.groups();
        if groups.by_instance.is_empty() {
            return false;
        }
        let from = groups.by_instance.range(StoreInstance { store: store.clone(), site: None }..);
        from.take_while(|(instance, _)| instance.store == *store).any(|(instance, group)| {
            if group.name.storage == *store {
                group.with(|shared| shared.standing == Standing::Retired)
            } else {
                instance.is_used_by(self.state.published().labels())
            }
        })
    }

    /// The service of `store`, if this node leads that store of its own site.
    pub fn service(&self, store: &ComponentId) -> Option<Service> {
        self.tenure(store).map(|(service, _)| service)
    }

    /// The same, with the tenure.
    pub fn tenure(&self, store: &ComponentId) -> Option<(Service, Tenure)> {
        let groups = self.groups();
        let group = groups.by_storage.get(store).filter(|group| self.is_own(group))?;
        group.with(|shared| {
            shared.was_used = shared.serving.is_some();
            shared.serving.clone()
        })
    }

    /// Whether this node leads `store`, and is its only member.
    pub(crate) fn leads_alone(&self, store: &ComponentId) -> bool {
        let Some(group) = self.groups().by_storage.get(store).cloned() else { return false };
        group.with(|shared| {
            shared.serving.is_some()
                && shared.status.as_ref().is_some_and(|status| status.members.len() == 1)
        })
    }

    /// Whether the replica under the name `storage` is being switched to another provider, or was. Only this node's disk
    /// says so, and any other member would serve the stale data.
    fn is_pinned(&self, storage: &str) -> bool {
        // In this order, since a switch is noted before the store stops leaving.
        self.tables.is_leaving(storage)
            || matches!(self.tables.handoff(storage), Ok(Some(Handoff::Switched { .. })) | Err(_))
    }

    /// Makes the replica of `store` look at its placement again, which it ignores during a switch.
    pub(crate) fn review_placement(&self, store: &ComponentId) {
        if let Some(group) = self.groups().by_storage.get(store) {
            group.placement.send_modify(|_| {});
        }
    }

    /// Changes when this node begins or ceases to serve a store.
    pub fn watch_leads(&self) -> watch::Receiver<()> {
        self.leads.subscribe()
    }

    /// Wakes this node's replica of `store` unless its leader `is_reachable`. An idle store elects none by itself.
    pub fn wake_if_leaderless(&self, store: &ComponentId, is_reachable: impl Fn(NodeId) -> bool) {
        let Some(group) = self.groups().by_storage.get(store).cloned() else { return };
        let leader = group.with(|shared| shared.status.as_ref().and_then(|status| status.leader));
        if !leader.is_some_and(is_reachable) {
            group.offer(Command::Wake);
        }
    }

    /// Sends the tiebreaker of `store` the commits that wait for a batch, so that their messages don't overtake them.
    pub async fn hurry_batch(&self, store: &ComponentId) {
        let Some(group) = self.groups().by_storage.get(store).cloned() else { return };
        let (done, sent) = tokio::sync::oneshot::channel();
        group.send(Command::HurryBatch(done)).await;
        _ = sent.await;
    }

    /// Whether the tiebreaker of `store` is behind a metered line.
    pub fn has_metered_tiebreaker(&self, store: &ComponentId) -> bool {
        let Some(group) = self.groups().by_storage.get(store).cloned() else { return false };
        let tiebreaker = group.with(|shared| {
            let mut members = shared.status.as_ref()?.members.iter().map(|one| one.member);
            members.find(|one| one.is_tiebreaker)
        });
        tiebreaker.is_some_and(|one| transport::is_metered(&self.state, one.node))
    }

    /// Lets the logs record how far the data has come. A backup that is older there looks like another history than its own.
    pub async fn flush_all(&self) {
        /// The backup is sound without it, so a replica that is stuck does not hold that up.
        const TIMEOUT: Duration = Duration::from_secs(5);
        let flush = async |group: Arc<Group>| {
            let (done, flushed) = tokio::sync::oneshot::channel();
            group.send(Command::Flush(done)).await;
            _ = flushed.await;
        };
        _ = timeout(TIMEOUT, join_all(self.all().into_iter().map(flush))).await;
    }

    /// The stores of its own site of which this node has a replica.
    pub fn stores(&self) -> Vec<ComponentId> {
        let groups = self.all().into_iter();
        let own = groups.filter(|group| self.is_own(group) && group.with(|it| it.owns_data));
        own.map(|group| group.name.storage.clone()).collect()
    }

    /// The replicas of this node.
    pub fn statuses(&self) -> Vec<LocalReplica> {
        let local = |group: Arc<Group>| {
            let status = group.with(|shared| shared.status.clone())?;
            let (instance, storage) = (group.instance.clone(), group.name.storage.clone());
            let last_write = group.with(|shared| shared.last_write);
            let waits_alone = group.with(|shared| shared.waits_alone);
            Some(LocalReplica { instance, storage, status, last_write, waits_alone })
        };
        self.all().into_iter().filter_map(local).collect()
    }

    /// The data that this node has set aside.
    pub fn asides(&self) -> &Asides {
        &self.asides
    }

    /// Makes `node` the leader of `instance`, if this node leads it, in place of this replica unless it has one. `None`
    /// cancels that.
    pub async fn move_to(&self, instance: &StoreInstance, node: Option<NodeId>) {
        if let Some((group, mesh)) = self.group(instance).zip(self.state.mesh()) {
            group.send(Command::MoveTo(node.map(|node| mesh.first(node)))).await;
        }
    }

    /// Ends this node's replica of `instance`, and sets its data aside. Call it until it returns true.
    pub async fn end_replica(&self, instance: &StoreInstance) -> Result<bool> {
        let Some(group) = self.group(instance) else { return Ok(true) };
        if group.with(|shared| shared.owns_data) {
            if group.with(|shared| shared.standing.owns_data()) {
                group.offer(Command::Leave);
            }
            return Ok(false);
        }
        self.forget(&group).await.map(|()| true)
    }

    /// The stores of which this node has or had a replica, also as a tiebreaker.
    pub fn instances(&self) -> Vec<StoreInstance> {
        self.groups().by_instance.keys().cloned().collect()
    }

    /// The stores of other sites than `site` of which this node has or had a replica that is no tiebreaker.
    pub(crate) fn instances_outside(&self, site: &CellName) -> Vec<StoreInstance> {
        let groups = self.groups();
        let outside = groups.by_storage.values().filter(|group| {
            group.name.storage == group.name.store && group.instance.is_of_other_cell(site.as_str())
        });
        outside.map(|group| group.instance.clone()).collect()
    }

    /// Begins a comparison of the replicas' checksums, if this node leads `instance`.
    pub async fn verify(&self, instance: &StoreInstance) {
        if let Some(group) = self.group(instance) {
            group.send(Command::Verify).await;
        }
    }

    /// The store whose replica has its data under the name `storage`.
    pub fn store_kept_as(&self, storage: &ComponentId) -> Option<ComponentId> {
        self.groups().by_storage.get(storage).map(|group| group.name.store.clone())
    }

    /// Reports that the data under the name `storage` is damaged, so that it is copied again.
    pub async fn detach(&self, storage: &ComponentId) {
        let group = self.groups().by_storage.get(storage).cloned();
        if let Some(group) = group {
            group.send(Command::Detach).await;
        }
    }

    /// Compares the files under the name `storage` with their log. A replica that has the wrong ones open is loaded again.
    pub(crate) async fn check_files(&self, storage: &ComponentId) -> Result<Option<StampMismatch>> {
        let Some(group) = self.groups().by_storage.get(storage).cloned() else { return Ok(None) };
        let Some(why) = self.stamp_mismatch(&group).await? else { return Ok(None) };
        if group.with(|shared| shared.status.as_ref().is_some_and(|status| status.has_data)) {
            group.offer(Command::Reload(why.clone()));
        }
        Ok(Some(why))
    }

    /// Forgets the replica under the name `storage`, and deletes its data.
    pub async fn remove(&self, storage: &ComponentId) -> Result<()> {
        let Some(group) = self.groups().by_storage.get(storage).cloned() else { return Ok(()) };
        // Otherwise its records would keep the next store of this name from being founded.
        let desired = self.refresher.fresh_desired_state();
        let epochs = self.epochs();
        // Any node may record a lineage of an undeclared store, and this node must not vouch for it.
        let recorded = Lineage::greatest(
            epochs
                .of(&group.instance, desired.deletions())
                .lineages()
                .filter(|(writer, _)| self.state.may_hold(*writer, &group.instance))
                .map(|(_, lineage)| lineage),
        );
        let own = group.with(|shared| shared.status.as_ref().map(|status| status.lineage));
        if let Some(last) = recorded.into_iter().chain(own).max_by_key(|it| it.epoch()) {
            self.record(&group.instance, StoreEventKind::Ended(last)).await?;
        }

        group.end().await;
        if group.with(|shared| shared.owns_data) {
            let machine = self.machine(&group.name.contract, storage)?;
            machine.clear().await?;
            machine.release();
        }
        self.forget(&group).await
    }

    /// Passes the leadership of all stores to other replicas, where there are any.
    pub async fn hand_over(&self) {
        let (groups, mut leads) = (self.all(), self.watch_leads());
        join_all(groups.iter().map(|group| group.send(Command::Stop))).await;
        let is_awaited = |group: &Arc<Group>| {
            group.with(|shared| shared.status.as_ref().is_some_and(|it| self.awaits_successor(it)))
        };
        let handed_over = async {
            while groups.iter().any(is_awaited) {
                _ = timeout(Duration::from_millis(10), leads.changed()).await;
            }
        };
        _ = timeout(handover_timeout(self.drain), handed_over).await;
    }

    /// Whether the store needs this node until another replica leads.
    fn awaits_successor(&self, status: &ReplicaStatus) -> bool {
        let Some(mesh) = self.state.mesh() else { return false };
        let view = mesh.view();
        let is_alive = |node| view.node(node).is_some_and(reconcile::is_alive);
        StoreStatus::awaits_successor(self.state.id(), status, |node| mesh.present(node), is_alive)
    }

    /// Ends the task of a replica that has no data, and deletes its metadata.
    async fn forget(&self, group: &Arc<Group>) -> Result<()> {
        group.end().await;
        self.journal(group).await.clear().await?;
        self.logs.delete(&group.name.storage).await?;
        let mut groups = self.groups_mut();
        groups.by_storage.retain(|_, other| !Arc::ptr_eq(other, group));
        groups.by_instance.retain(|_, other| !Arc::ptr_eq(other, group));
        // The store's home may found it now, and no record or view need change any more.
        self.changed.notify_one();
        self.state.wake_scheduler();
        Ok(())
    }

    /// Adds and starts a replica that is [`Standing::Absent`], unless its names are taken.
    fn add(self: &Arc<Self>, name: wattle_node_storage::state::ReplicaName) -> Option<Arc<Group>> {
        let (group, mut groups) = (Group::new(name, Standing::Absent), self.groups_mut());
        if groups.by_storage.contains_key(&group.name.storage)
            || groups.by_instance.contains_key(&group.instance)
        {
            return None;
        }
        groups.insert(&group);
        task::spawn(self, &group);
        self.changed.notify_one();
        Some(group)
    }

    /// Whether this node's data of `instance` is that of a deleted store.
    fn is_deleted(&self, instance: &StoreInstance) -> bool {
        self.state.data_incarnation(instance)
            < self.state.published().deletions().incarnation(instance)
    }

    /// Whether `group` is the replica that this node's calls use.
    fn is_own(&self, group: &Group) -> bool {
        group.name.storage == group.name.store
            && (group.instance.site.is_none()
                || group.instance.is_used_by(self.state.published().labels()))
    }

    fn group(&self, instance: &StoreInstance) -> Option<Arc<Group>> {
        self.groups().by_instance.get(instance).cloned()
    }

    fn all(&self) -> Vec<Arc<Group>> {
        self.groups().by_storage.values().cloned().collect()
    }

    fn groups(&self) -> RwLockReadGuard<'_, Groups> {
        self.groups.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn groups_mut(&self) -> RwLockWriteGuard<'_, Groups> {
        self.groups.write().unwrap_or_else(PoisonError::into_inner)
    }
}
