//! The replicas of stores in `each-side` mode that this node has. It drives `wattle_mesh_core::merge`.

mod deleted;
mod exchange;
mod lifecycle;
mod plan;
mod protocol;
mod replica;
mod task;
mod writers;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};
use std::time::Duration;

use bytes::Bytes;
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::merge::MergeStatus;
use wattle_contracts::record::{ProviderSpec, ReplicationMode, StoreInstance};
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::merge::Stage;
use wattle_mesh_core::sites;
use wattle_mesh_net::{BodyStream, Mesh, Reply, WallClock};
use wattle_node_base::lock;
use wattle_node_base::pace::Pace;
use wattle_node_base::refresh::StateRefresher;
use wattle_node_base::state::NodeState;
use wattle_node_providers::backends::Service;
use wattle_node_providers::each_side::MergingStore;
use wattle_node_providers::pauses::LocalData;
use wattle_node_storage::audit::Audit;
use wattle_node_storage::state::{
    KeyValueTables, KnownDamage, MergeSnapshot, MergeStep, ProviderFiles,
};

pub use self::lifecycle::enter;
pub use self::plan::Plan;
pub use self::protocol::MAX_PART_BYTES;
use self::protocol::{Request, Response, ask, unexpected};
pub use self::replica::LocalReplica;
use crate::admin::StoreAdmin;

/// Maximum time between two plans. No event reports damage, or that another version of an app has come into force.
const PLAN_INTERVAL: Duration = Duration::from_secs(2);

/// The same, while a new store waits until the data of a deleted one is set aside, or until an import has ended.
const BEHIND_INTERVAL: Duration = Duration::from_millis(250);

/// The age up to which a declaration counts as just made, in milliseconds.
const RECENT_MILLIS: u64 = 60_000;

/// Keeps this node's replicas, and merges them with their peers.
pub struct EachSideHost {
    state: Arc<NodeState>,
    refresher: Arc<StateRefresher>,
    keyvalue: KeyValueTables,
    files: ProviderFiles,
    /// One for each declared store that this node's site has. Only those that it is chosen for get data.
    replicas: RwLock<BTreeMap<ComponentId, Arc<LocalReplica>>>,
    /// Their tasks. Held while replicas are opened or closed.
    tasks: tokio::sync::Mutex<BTreeMap<ComponentId, JoinHandle<()>>>,
}

impl EachSideHost {
    /// A host without replicas. [`run`] opens them.
    pub fn new(
        state: Arc<NodeState>,
        refresher: Arc<StateRefresher>,
        keyvalue: KeyValueTables,
        files: ProviderFiles,
    ) -> Self {
        Self {
            state,
            refresher,
            keyvalue,
            files,
            replicas: RwLock::default(),
            tasks: tokio::sync::Mutex::default(),
        }
    }

    /// The local replica of `store`, if it serves.
    pub fn service(&self, store: &ComponentId) -> Option<Service> {
        self.replicas()
            .get(store)
            .filter(|replica| replica.serves())
            .map(|replica| replica.service())
    }

    /// This node's part in `store`, if that is declared.
    pub fn replica(&self, store: &ComponentId) -> Option<Arc<LocalReplica>> {
        self.replicas().get(store).cloned()
    }

    /// The desired state with all records so far, which the plans follow a moment later.
    pub fn fresh_desired_state(&self) -> Arc<DesiredState> {
        self.refresher.fresh_desired_state()
    }

    /// This node's part in each declared store.
    pub fn all(&self) -> Vec<Arc<LocalReplica>> {
        self.replicas().values().cloned().collect()
    }

    /// The stores that this node serves.
    pub fn stores(&self) -> Vec<ComponentId> {
        self.replicas()
            .iter()
            .filter(|(_, replica)| replica.serves())
            .map(|(id, _)| id.clone())
            .collect()
    }

    /// The replicas that need an operator, each with the reason.
    pub fn problems(&self) -> Vec<(ComponentId, String)> {
        self.replicas()
            .iter()
            .filter_map(|(id, replica)| Some((id.clone(), lock(&replica.problem).clone()?)))
            .collect()
    }

    /// The reports of the local replicas.
    pub fn statuses(&self) -> Vec<(StoreInstance, MergeStatus)> {
        self.replicas()
            .values()
            .filter_map(|replica| Some((replica.instance.clone(), replica.status()?)))
            .collect()
    }

    /// The report of the replica of `store` on `node`, which may be this one.
    pub(crate) async fn status_of(
        &self,
        node: NodeId,
        store: &ComponentId,
    ) -> Result<Option<MergeStatus>, CallError> {
        match ask(&self.state, node, store, &Request::Status).await? {
            (Response::Status(status), _) => Ok(status),
            _ => Err(unexpected()),
        }
    }

    /// The local replica of `store` as it is now, which must serve.
    pub fn snapshot(&self, store: &ComponentId) -> Result<MergeSnapshot, CallError> {
        let replica = self.replicas().get(store).filter(|replica| replica.serves()).cloned();
        replica
            .ok_or_else(|| no_replica(store))?
            .store
            .tables()
            .snapshot()
            .map_err(protocol::failed)
    }

    /// Whether this node's data of `store` is a replica, also if no app declares it.
    pub fn has_data(&self, store: &ComponentId) -> anyhow::Result<bool> {
        Ok(self.instance_of_data(store)?.is_some())
    }

    /// The instance that such data belongs to.
    pub(crate) fn instance_of_data(
        &self,
        store: &ComponentId,
    ) -> anyhow::Result<Option<StoreInstance>> {
        let head = MergingStore::new(self.keyvalue.clone(), store.clone()).tables().head()?;
        Ok(head.map(|head| StoreInstance { store: store.clone(), site: head.site }))
    }

    /// Whether this node's unused replica of `store` has writes that no serving replica has confirmed; `None` without one.
    pub fn has_unmerged_writes(&self, store: &ComponentId) -> Option<bool> {
        let replica = self.replica(store)?;
        let Ok(head) = replica.store.tables().head() else { return Some(true) };
        head.map(|head| !replica.has_handed_over(&head.vector))
    }

    /// Deletes the replica of an undeclared store, or an unused copy.
    pub async fn remove(&self, store: &ComponentId) -> anyhow::Result<()> {
        let open = self.replicas().get(store).map(|replica| Arc::clone(&replica.store));
        let replica = open
            .unwrap_or_else(|| Arc::new(MergingStore::new(self.keyvalue.clone(), store.clone())));
        if replica.tables().head()?.is_some() {
            enter(&replica, Stage::Erasing).await?;
            self.keyvalue.clear(&store.to_string()).await?;
            replica.erase(false).await?;
        }
        Ok(())
    }

    /// Answers another node's replica.
    pub async fn serve(
        &self,
        caller: NodeId,
        store: &ComponentId,
        payload: Bytes,
        body: Option<BodyStream>,
    ) -> Result<Reply, CallError> {
        protocol::serve(
            &self.replica(store).ok_or_else(|| no_replica(store))?,
            caller,
            payload,
            body,
        )
        .await
    }

    fn replicas(&self) -> RwLockReadGuard<'_, BTreeMap<ComponentId, Arc<LocalReplica>>> {
        self.replicas.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn set_replica(&self, store: &ComponentId, replica: Option<Arc<LocalReplica>>) {
        let mut replicas = self.replicas.write().unwrap_or_else(PoisonError::into_inner);
        match replica {
            Some(replica) => _ = replicas.insert(store.clone(), replica),
            None => _ = replicas.remove(store),
        }
    }

    /// Stops the replica of `store`, and its `task`. The data stays.
    async fn close(&self, store: &ComponentId, task: Option<JoinHandle<()>>) {
        let Some(replica) = self.replica(store) else { return };
        self.set_replica(store, None);
        replica.store.close();
        if let Some(task) = task {
            task.abort();
            _ = task.await;
        }

        replica.store.tables().claim(false);
        self.state.wake_scheduler();
    }

    /// Notes that `store` is written to as an unreplicated one, if it has a replica here, as after a rollback of its app. Those
    /// writes become the replica's when it is declared again.
    async fn suspend(&self, store: &ComponentId) -> anyhow::Result<()> {
        let replica = MergingStore::new(self.keyvalue.clone(), store.clone());
        if replica.tables().head()?.is_some_and(|head| head.stage == Stage::Ready) {
            let suspend = |step: &mut MergeStep<'_>| {
                // The replica of a deleted store may have been erased meanwhile.
                if step.head().stage == Stage::Ready {
                    let site = step.head().site.clone();
                    step.enter(Stage::Adopting, site);
                }
                Ok(())
            };
            replica.write(0, suspend).await?;
        }
        Ok(())
    }
}

fn no_replica(store: &ComponentId) -> CallError {
    CallError::new(
        ErrorKind::Unreachable,
        format!("this node has no each-side replica of `{store}`"),
    )
}

/// The embedded stores of all apps, as they apply at this node's site. Those that an update adds count at once, since the
/// node that tries the new version may need this one's replica.
fn declared(desired: &DesiredState) -> BTreeMap<ComponentId, Cow<'_, ProviderSpec>> {
    let mut stores = BTreeMap::new();
    let updates = desired.updates().filter(|update| update.outcome.is_mixed());
    let added = updates.map(|update| (update.tried(), false));
    for (app, is_confined) in desired.apps().map(|app| (app, true)).chain(added) {
        for (name, spec) in app.providers.iter().filter(|(_, spec)| spec.kind.is_stateful()) {
            let mut confined = Cow::Borrowed(spec);
            if !is_confined {
                sites::confine(&mut confined.to_mut().on, spec.per.as_deref(), desired.labels());
            }
            stores.entry(ComponentId::new(app.name.clone(), name.clone())).or_insert(confined);
        }
    }
    stores
}

/// Runs a task for each declared store, and gives it its [`Plan`], until `stop`.
pub async fn run(
    host: Arc<EachSideHost>,
    admin: Arc<StoreAdmin>,
    damage: Arc<KnownDamage>,
    audit: Arc<Audit>,
    mesh: Mesh,
    stop: CancellationToken,
) {
    let started = WallClock::default().now();
    let (mut view, mut records) = (mesh.watch_view(), mesh.watch_records());
    let (mut pace, mut others) = (Pace::new(), BTreeSet::new());
    loop {
        view.mark_unchanged();
        records.mark_unchanged();
        let desired = pace.run_throttled(|| host.refresher.fresh_desired_state()).await;
        let (merging, plain): (BTreeMap<_, _>, BTreeMap<_, _>) = declared(&desired)
            .into_iter()
            .partition(|(_, spec)| spec.replication_mode() == Some(ReplicationMode::EachSide));
        let instance = |id: &ComponentId| {
            StoreInstance::of(id.clone(), merging.get(id)?.per.as_deref(), desired.labels())
        };
        let mut tasks = host.tasks.lock().await;
        let open = host.replicas().clone();
        for (id, replica) in open {
            let is_same = instance(&id).as_ref() == Some(&replica.instance)
                && merging
                    .get(&id)
                    .is_some_and(|spec| spec.kind.is_blob_store() == replica.blobs.is_some());
            if !is_same || replica.is_deleted() {
                host.close(&id, tasks.remove(&id)).await;
            }
        }
        others.retain(|id| plain.contains_key(id));
        for id in plain.into_keys() {
            if !others.contains(&id) && host.suspend(&id).await.is_ok() {
                others.insert(id);
            }
        }
        let mut interval = PLAN_INTERVAL;
        let plan_all = || {
            let damaged = damage.stores();
            for (id, spec) in &merging {
                let Some(instance) = instance(id) else { continue };
                let recorded = host.state.published().deletions().incarnation(&instance);
                if host.state.data_incarnation(&instance) < recorded {
                    interval = BEHIND_INTERVAL;
                    continue;
                }

                let known = host.replica(id);
                let is_recent = match &known {
                    Some(replica) => replica.plan().is_new,
                    None => desired.declaration(id).is_none_or(|it| {
                        it.app.millis >= started.0
                            && it.app.millis.abs_diff(WallClock::default().now().0) < RECENT_MILLIS
                    }),
                };
                let plan = Plan::new(
                    &mesh,
                    &desired,
                    (&instance, spec.as_ref()),
                    damaged.contains_key(id),
                    is_recent,
                );
                if let Some(replica) = known {
                    replica.set_plan(plan);
                    continue;
                }

                // The replica would adopt half an import, and others would roll its journal back at any later time.
                let folder = host.files.of(id);
                let data = if spec.kind.is_blob_store() {
                    LocalData::Blobs(&folder)
                } else {
                    LocalData::Keys(&host.keyvalue)
                };
                if admin.providers.pauses().is_unsettled(id, data) {
                    interval = BEHIND_INTERVAL;
                    continue;
                }
                match LocalReplica::open(&host, instance, spec, plan) {
                    Ok(replica) => {
                        host.set_replica(id, Some(replica.clone()));
                        tasks.insert(
                            id.clone(),
                            tokio::spawn(task::run(replica, admin.clone(), audit.clone())),
                        );
                    }
                    Err(error) => {
                        tracing::debug!(store = %id, %error, "this build can't have a replica")
                    }
                }
            }
        };
        pace.run_throttled(plan_all).await;
        drop(tasks);

        let is_updating = desired.updates().next().is_some();
        tokio::select! {
            () = stop.cancelled() => break,
            changed = records.changed() => if changed.is_err() { break },
            changed = view.changed(), if !merging.is_empty() => if changed.is_err() { break },
            () = sleep(interval), if !merging.is_empty() || is_updating => {}
        }
    }
    let tasks = std::mem::take(&mut *host.tasks.lock().await);
    for task in tasks.into_values() {
        task.abort();
        _ = task.await;
    }
}
