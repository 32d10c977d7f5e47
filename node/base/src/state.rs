//! The node's view of itself and of the mesh, which every service reads.

use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock, Weak};
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{AppName, CellName, LabelSelector, Labels, NodeId};
use wattle_contracts::record::OfflineSite;
use wattle_contracts::wire;
use wattle_contracts::wire::reasons::Reason;
use wattle_mesh_core::authorization::operators::{DataUse, Requester};
use wattle_mesh_core::cells::role::awaits_role;
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::placement::Candidate as Home;
use wattle_mesh_core::routing::carries;
use wattle_mesh_core::sites::AwaitsSite;
use wattle_mesh_core::time::Time;
use wattle_mesh_net::{Mesh, Messenger, View, WallClock};

use crate::bulk::Parcels;
use crate::epochs::KnownEpochs;
use crate::holds::Holds;
use crate::rpc::NodeClient;

tokio::task_local! {
    /// The desired state that a probe sees: it has the new version's links before they count for other calls.
    static PROBED: Arc<DesiredState>;
}

/// The identity of this node, its handles to the mesh, the desired state, and the signals between its tasks.
pub struct NodeState {
    id: NodeId,
    labels: Labels,
    started: Instant,
    desired: RwLock<Arc<DesiredState>>,
    desired_changes: watch::Sender<()>,
    /// Set once, after the services are built: the mesh needs them to answer calls.
    mesh: OnceLock<Mesh>,
    /// Set once, right after the mesh.
    messenger: OnceLock<Messenger>,
    /// Wakes the scheduler.
    reschedule: Notify,
    /// Cancelled when the node begins to stop.
    stopping: CancellationToken,
    /// Cancelled when the node has finished its own work, and is about to leave the mesh.
    leaving: CancellationToken,
    /// Counts the work that an upgrade must not interrupt.
    restart_holds: TaskTracker,
    parcels: Parcels,
    holds: Holds,
    pub(crate) epochs: Mutex<Option<KnownEpochs>>,
}

impl NodeState {
    /// The state of a node that is starting.
    pub fn new(id: NodeId, labels: Labels, holds: Holds) -> Self {
        Self {
            id,
            labels,
            started: Instant::now(),
            desired: RwLock::default(),
            desired_changes: watch::Sender::new(()),
            mesh: OnceLock::new(),
            messenger: OnceLock::new(),
            reschedule: Notify::new(),
            stopping: CancellationToken::new(),
            leaving: CancellationToken::new(),
            restart_holds: TaskTracker::new(),
            parcels: Parcels::default(),
            holds,
            epochs: Mutex::default(),
        }
    }

    /// Sets the mesh, once it has started.
    pub fn attach(&self, mesh: Mesh) {
        if self.mesh.set(mesh).is_err() {
            tracing::error!("a second mesh was attached to the node; the first one stays");
        }
    }

    /// Sets the messenger, once it has started.
    pub fn attach_messenger(&self, messenger: Messenger) {
        if self.messenger.set(messenger).is_err() {
            tracing::error!("a second messenger was attached to the node; the first one stays");
        }
    }

    /// The data of stores that is on its way from or to other nodes.
    pub fn parcels(&self) -> &Parcels {
        &self.parcels
    }

    /// The ledger that tells which stores this node must not serve.
    pub fn holds(&self) -> &Holds {
        &self.holds
    }

    /// This node's id.
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// Whether this node carries all of `wanted`, as other nodes see it. The labels of its invitation are recorded,
    /// and count even if its certificate no longer names them.
    pub fn carries(&self, wanted: &LabelSelector) -> bool {
        self.with_labels(|labels| carries(labels, wanted))
    }

    /// Calls `read` with this node's labels, as other nodes see them.
    pub fn with_labels<T>(&self, read: impl FnOnce(&Labels) -> T) -> T {
        let view = self.mesh().map(Mesh::view);
        let seen = view.as_ref().and_then(|view| view.node(self.id));
        read(seen.map_or(&self.labels, |node| &node.about.labels))
    }

    /// The time since the start.
    pub fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    /// The instant of the start.
    pub fn started(&self) -> Instant {
        self.started
    }

    /// The current time, for the state machines of `wattle_mesh_core`.
    pub fn now(&self) -> Time {
        Time::since_start(self.started().elapsed())
    }

    /// The mesh; `None` while the node is still starting.
    pub fn mesh(&self) -> Option<&Mesh> {
        self.mesh.get()
    }

    /// The mesh, or the error for a call that comes while the node is still starting.
    pub fn mesh_started(&self) -> Result<&Mesh, CallError> {
        let starting = || CallError::new(ErrorKind::Unreachable, "this node is still starting");
        self.mesh().ok_or_else(starting)
    }

    /// The client for calls to the services of other nodes.
    pub fn client(&self) -> Result<NodeClient<'_>, CallError> {
        self.mesh_started().map(NodeClient::new)
    }

    /// The timeout of one exchange with `node`, which is `base` on a local network.
    pub fn timeout(&self, node: NodeId, base: Duration) -> Duration {
        self.mesh().map_or(base, |mesh| mesh.timeout(node, base))
    }

    /// This node's current view of the mesh.
    pub fn view(&self) -> Result<Arc<View>, CallError> {
        Ok(self.mesh_started()?.view())
    }

    /// Publishes and delivers messages; `None` while the node is still starting.
    pub fn messenger(&self) -> Option<&Messenger> {
        self.messenger.get()
    }

    /// Whether only operators declare, and call through other nodes.
    pub fn has_operators(&self) -> bool {
        self.mesh().is_some_and(|mesh| {
            let rights = mesh.rights();
            rights.has_operators() || rights.is_hardened()
        })
    }

    /// Checks that a person may make this use of `app` on this node.
    pub fn authorize(
        &self,
        requester: Requester,
        app: &AppName,
        data_use: &DataUse<'_>,
    ) -> Result<(), CallError> {
        let rights = self.mesh_started()?.rights();
        requester
            .check(&rights, &self.desired(), &self.cell(), app, data_use)
            .map_err(|denial| CallError::new(ErrorKind::NotAllowed, denial.to_string()))
    }

    /// Whether this node can expect no other to connect: there is none, or only across an air gap.
    pub fn is_only_member(&self) -> bool {
        let Some(mesh) = self.mesh() else { return false };
        let (members, records) = (mesh.members(WallClock::default().now()), mesh.records());
        self.published().is_only_member(self.now(), members, |key| records.get(key))
    }

    /// The id of this node's site.
    pub fn cell(&self) -> CellName {
        self.with_labels(CellName::of)
    }

    /// Fails while an app waits for the records of this node's site. Its stores look undeclared meanwhile, so check this
    /// before refreshing the desired state, and deleting or declaring anything by it.
    pub fn check_has_all_apps(&self) -> Result<(), AwaitsSite> {
        let withheld = self.mesh().and_then(|mesh| mesh.records().withheld_apps().next().cloned());
        withheld.map_or(Ok(()), |app| Err(AwaitsSite(app)))
    }

    /// Whether this node holds the records that are addressed to other sites.
    pub fn holds_all_sites(&self) -> bool {
        self.mesh().is_some_and(|mesh| {
            let rights = mesh.rights();
            let is_cleared = rights.hardening().is_none_or(|it| it.central.contains(&self.cell()));
            is_cleared
                && !mesh.view().is_partial
                && !awaits_role(&self.cell(), mesh.records().iter())
        })
    }

    /// Whether this node's cell is declared offline.
    pub fn is_at_offline_site(&self) -> bool {
        self.mesh().is_some_and(|mesh| {
            let key = mesh.view().node(self.id).map(|node| OfflineSite::key(&node.cell));
            key.is_some_and(|key| mesh.records().get(&key).and_then(OfflineSite::of).is_some())
        })
    }

    /// Whether the home of a store was revoked, under the key that it has now.
    pub fn is_gone(&self, home: NodeId) -> bool {
        self.mesh().is_some_and(|mesh| mesh.rights().is_revoked(mesh.present(home)))
    }

    /// Whether the records or a member say that this node was revoked. A node that was away never gets the record.
    pub fn is_told_revoked(&self) -> bool {
        let refusals = self.mesh().map(Mesh::refusals).unwrap_or_default();
        self.is_gone(self.id())
            || refusals.iter().any(|one| one.knows_mesh && Reason::NodeRevoked.matches(&one.reason))
    }

    /// Whether this node must leave its site's address and its services to the members, because it is none any more. A
    /// refusal is only one member's word, so it does not count while this node has contact with another site.
    pub fn is_shut_out(&self) -> bool {
        let Some(mesh) = self.mesh() else { return false };
        let is_cut_off = || {
            let site = self.cell();
            mesh.view().alive().all(|node| node.cell == site)
        };
        mesh.rights().is_revoked(self.id()) || (self.is_told_revoked() && is_cut_off())
    }

    /// Waits briefly for the versions of `nodes`, so that a node that has just connected is not refused as too old.
    pub async fn await_versions(&self, nodes: &[NodeId]) {
        if let Some(mesh) = self.mesh() {
            Box::pin(mesh.await_versions(nodes)).await;
        }
    }

    /// Whether `node` reads a newer protocol than version 0.1 does.
    pub fn reads_more(&self, node: NodeId) -> bool {
        let view = self.view();
        view.is_ok_and(|view| view.nodes.get(&node).is_some_and(|node| node.reads > wire::VERSION))
    }

    /// Whether `node`, which may be this one, runs at least Wattle 0.4 and can't be rolled back to an earlier release.
    pub fn reads_0_4(&self, node: NodeId) -> bool {
        let reads = self.mesh().and_then(|mesh| Some(mesh.view().node(mesh.present(node))?.reads));
        reads.is_some_and(|reads| reads >= wire::RELEASE_0_4)
    }

    /// The name of the node that has or had the key `node`, or else its short id.
    pub fn node_name(&self, node: NodeId) -> String {
        let name = self.mesh().and_then(|mesh| mesh.view().node(mesh.present(node))?.name.clone());
        name.unwrap_or_else(|| node.short())
    }

    /// The declared apps as they are now.
    pub fn desired(&self) -> Arc<DesiredState> {
        PROBED.try_with(Arc::clone).unwrap_or_else(|_| self.published())
    }

    /// The desired state of all calls but probes.
    pub fn published(&self) -> Arc<DesiredState> {
        Arc::clone(&self.desired.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Replaces the desired state.
    pub(crate) fn publish_desired(&self, desired: Arc<DesiredState>) {
        *self.desired.write().unwrap_or_else(PoisonError::into_inner) = desired;
        self.desired_changes.send_replace(());
    }

    /// Subscribes to replacements of the desired state.
    pub fn watch_desired(&self) -> watch::Receiver<()> {
        self.desired_changes.subscribe()
    }

    /// Triggers a reconciliation.
    pub fn wake_scheduler(&self) {
        self.reschedule.notify_one();
    }

    /// Waits for [`Self::wake_scheduler`].
    pub async fn woken(&self) {
        self.reschedule.notified().await;
    }

    /// Cancelled when the node begins to stop, which ends open-ended streams.
    pub fn stopping(&self) -> &CancellationToken {
        &self.stopping
    }

    /// Cancelled when the node is about to leave the mesh, which ends its services. No other node takes them over before.
    pub fn leaving(&self) -> &CancellationToken {
        &self.leaving
    }

    /// The work that keeps an upgrade from restarting this node. Each token of it counts until it is dropped.
    pub fn restart_holds(&self) -> &TaskTracker {
        &self.restart_holds
    }

    /// `instant` on the clock of [`Self::now`].
    pub fn time_at(&self, instant: Instant) -> Time {
        Time::since_start(instant.saturating_duration_since(self.started()))
    }
}

/// The nodes that something may be placed on.
pub fn homes(view: &View) -> Vec<Home<'_>> {
    view.placeable().map(|node| Home { node: node.id, labels: &node.about.labels }).collect()
}

/// Runs `probe` with `desired` as the result of [`NodeState::desired`].
pub(crate) async fn probe_against<F: Future>(desired: DesiredState, probe: F) -> F::Output {
    PROBED.scope(Arc::new(desired), probe).await
}

/// Upgrades a weak handle to a service. The error is for a caller that comes after the node has stopped.
pub fn upgrade<T>(service: &Weak<T>) -> Result<Arc<T>, CallError> {
    let stopping = || CallError::new(ErrorKind::Unreachable, "this node is shutting down");
    service.upgrade().ok_or_else(stopping)
}
