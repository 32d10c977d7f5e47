//! One replica on this node: the state that its task shares with requests.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use anyhow::{Result, bail, ensure};
use tokio::sync::Notify;
use wattle_contracts::id::NodeId;
use wattle_contracts::merge::MergeStatus;
use wattle_contracts::record::{ProviderKind, ProviderSpec, StoreInstance};
use wattle_contracts::store_identity::Incarnation;
use wattle_contracts::wire;
use wattle_mesh_core::merge::{Admission, MergeError, Peers, Selection, Summary, Unmerged, Vector};
use wattle_mesh_core::stores::Refusal;
use wattle_node_base::lock;
use wattle_node_base::state::NodeState;
use wattle_node_providers::backends::Service;
use wattle_node_providers::blobstore;
use wattle_node_providers::each_side::{MergingBlobs, MergingStore, Stored};
use wattle_node_storage::state::{KeyValueTables, MergeSnapshot};

use super::EachSideHost;
use super::plan::Plan;
use super::protocol::Offers;

/// Maximum number of refusals that a replica logs.
const MAX_REFUSED: usize = 4_096;

/// This node's part in one store. It has data only if the node is, or was, chosen for a replica.
pub struct LocalReplica {
    pub(super) state: Arc<NodeState>,
    /// The store, at its site.
    pub instance: StoreInstance,
    /// The store's incarnation. The next one gets another replica.
    pub incarnation: Incarnation,
    /// Its keys and values; for a blob store, the names of the blobs.
    pub store: Arc<MergingStore>,
    /// Its blobs, if it is a blob store.
    pub blobs: Option<Arc<MergingBlobs>>,
    pub(super) keyvalue: KeyValueTables,
    pub(super) folder: PathBuf,
    pub(super) offers: Mutex<Offers>,
    /// Held while a difference of several steps is received.
    pub staging: tokio::sync::Mutex<()>,
    /// Read while changes are merged, and written by a restore, which must see all that it discards.
    pub(crate) merging: Arc<tokio::sync::RwLock<()>>,
    plan: Mutex<Arc<Plan>>,
    pub(super) peers: Mutex<Peers>,
    pub(super) status: Mutex<Option<MergeStatus>>,
    /// Also a node without a replica can have one.
    pub(super) problem: Mutex<Option<String>>,
    /// Some blobs whose bytes no linked replica has.
    pub missing: Mutex<Vec<Stored>>,
    /// The writes that a serving replica has confirmed, since `on` no longer selects this node.
    pub(super) handed_over: Mutex<Vector>,
    /// The refusals that were logged, by node and reason.
    refused: Mutex<BTreeSet<(NodeId, String)>>,
    /// The writes of other nodes that the store's `writers` keep out.
    pub(super) refused_writes: Mutex<Unmerged>,
    serves: AtomicBool,
    pub(super) woken: Notify,
}

impl LocalReplica {
    pub(super) fn open(
        host: &EachSideHost,
        instance: StoreInstance,
        spec: &ProviderSpec,
        plan: Plan,
    ) -> Result<Arc<Self>> {
        let (keyvalue, id, folder) =
            (host.keyvalue.clone(), &instance.store, host.files.of(&instance.store));
        let (store, blobs) = match &spec.kind {
            ProviderKind::Backend(backend) => {
                ensure!(
                    backend.is_embedded() && spec.kind.is_blob_store(),
                    "only key-value and blob stores can be merged"
                );
                let files = blobstore::embedded(&folder)?;
                let blobs = MergingBlobs::new(keyvalue.clone(), id.clone(), files);
                (Arc::clone(blobs.store()), Some(Arc::new(blobs)))
            }
            _ => (Arc::new(MergingStore::new(keyvalue.clone(), id.clone())), None),
        };
        store.tables().claim(true);

        let mut peers = Peers::default();
        plan.layout.iter().for_each(|layout| peers.bar(&layout.barred));
        Ok(Arc::new(Self {
            state: Arc::clone(&host.state),
            incarnation: host.state.data_incarnation(&instance),
            instance,
            store,
            blobs,
            keyvalue,
            folder,
            offers: Mutex::default(),
            staging: tokio::sync::Mutex::default(),
            merging: Arc::default(),
            plan: Mutex::new(Arc::new(plan)),
            peers: Mutex::new(peers),
            status: Mutex::default(),
            problem: Mutex::default(),
            missing: Mutex::default(),
            handed_over: Mutex::default(),
            refused: Mutex::default(),
            refused_writes: Mutex::default(),
            serves: AtomicBool::new(false),
            woken: Notify::new(),
        }))
    }

    /// Whether it answers calls.
    pub fn serves(&self) -> bool {
        self.serves.load(Ordering::Relaxed) && !self.is_deleted()
    }

    /// Checks that the writes `theirs` of `node` are this store's. Otherwise the error is a [`Refusal`].
    pub fn check_source(&self, node: NodeId, theirs: &Vector) -> Result<()> {
        self.admit(node, |own| own.check_source(theirs, self.version_of(node)))
    }

    /// Like [`Self::check_source`], for a replica that is to get this one's writes.
    pub fn check_receiver(&self, node: NodeId, theirs: &Vector) -> Result<()> {
        self.admit(node, |own| own.check_receiver(theirs, self.version_of(node)))
    }

    /// The protocol version that `node` reads, as far as this node knows.
    pub fn version_of(&self, node: NodeId) -> u16 {
        let view = self.state.view().ok();
        view.and_then(|view| view.node(node).map(|node| node.reads)).unwrap_or(wire::VERSION)
    }

    /// Whether the records say that its store was deleted.
    pub fn is_deleted(&self) -> bool {
        self.incarnation < self.state.published().deletions().incarnation(&self.instance)
    }

    /// The relation of another node to the store's `on`.
    pub(super) fn selection_of(&self, node: NodeId) -> Selection {
        if self.plan().eligible.contains(&node) {
            return Selection::Current;
        }

        let mesh = self.state.mesh().filter(|mesh| !mesh.rights().is_revoked(node));
        let Some(mesh) = mesh else { return Selection::Never };
        let view = mesh.view();
        let records = mesh.records();
        let desired = self.state.published();
        let Some(labels) = view.node(node).map(|node| &node.about.labels) else {
            return Selection::Never;
        };
        Selection::of_unselected(&self.instance, labels, &desired, |key| records.get(key))
    }

    pub(super) fn has_handed_over(&self, writes: &Vector) -> bool {
        lock(&self.handed_over).includes(writes)
    }

    pub(super) fn service(&self) -> Service {
        match &self.blobs {
            Some(blobs) => Service::Blobs(blobs.clone()),
            None => Service::KeyValue(self.store.clone()),
        }
    }

    pub(super) fn status(&self) -> Option<MergeStatus> {
        lock(&self.status).clone()
    }

    /// The latest plan for the replicas of its store.
    pub fn plan(&self) -> Arc<Plan> {
        Arc::clone(&lock(&self.plan))
    }

    pub(super) fn set_plan(&self, plan: Plan) {
        plan.layout.iter().for_each(|layout| lock(&self.peers).bar(&layout.barred));

        let mut known = lock(&self.plan);
        if **known != plan {
            *known = Arc::new(plan);
            self.wake();
        }
    }

    pub(super) fn wake(&self) {
        self.woken.notify_one();
    }

    pub(super) fn heard(&self, node: NodeId, summary: Summary) {
        if self.check_supplier(node).is_err() {
            self.note_refused(node, &summary.vector);
            // The layout bars only the nodes that `on` still selects.
            if !self.plan().eligible.contains(&node) {
                return self.wake();
            }
        }

        lock(&self.peers).heard(node, summary);
        self.wake();
    }

    /// Records that changes were not stored. A refusal of the changes themselves says nothing about the disk.
    pub(super) fn not_stored(&self, error: &anyhow::Error) {
        if !error.is::<MergeError>() {
            lock(&self.peers).write_failed();
        }
    }

    /// The data as it is now. Refused if it is that of another site.
    pub fn snapshot(&self) -> Result<MergeSnapshot> {
        let snapshot = self.store.tables().snapshot()?;
        let site = snapshot.read(|replica| Ok(replica.head().site.clone()))?;
        if let Some(site) = site.filter(|site| Some(site) != self.instance.site.as_ref()) {
            let store = &self.instance.store;
            bail!(
                "this node has the data of `{store}` of {site}, and is no longer there: give it that label again, or \
                 delete the data with `wattle store rm {store} --copies`"
            );
        }
        Ok(snapshot)
    }

    pub(super) fn summary(&self) -> Result<Summary> {
        let head = self.snapshot()?.read(|replica| Ok(replica.head().clone()))?;
        let checksum = head.is_settled().then_some(head.checksum);
        let is_stalled = lock(&self.peers).is_stalled();
        Ok(Summary {
            vector: head.vector,
            checksum,
            serves: self.serves() && !self.plan().is_damaged && !is_stalled,
        })
    }

    pub(super) fn set_serves(&self, serves: bool) {
        if self.serves.swap(serves, Ordering::Relaxed) != serves {
            self.state.wake_scheduler();
        }
    }

    /// Logs the first refusal of `node` for each reason.
    pub(super) fn log_refusal(&self, node: NodeId, why: &str) {
        let mut refused = lock(&self.refused);
        if refused.len() < MAX_REFUSED && refused.insert((node, why.to_owned())) {
            let name = self.state.node_name(node);
            tracing::warn!("{} is not merged with node {name}: {why}", self.instance);
        }
    }

    fn admit(
        &self,
        node: NodeId,
        check: impl FnOnce(Admission<'_>) -> Result<(), Refusal>,
    ) -> Result<()> {
        // A replica that is too damaged to tell merges nothing, but must still find a sound one.
        let seen = self.summary().unwrap_or_default().vector;
        let Err(refusal) = check(Admission { incarnation: self.incarnation, seen: &seen }) else {
            return Ok(());
        };

        self.log_refusal(node, &refusal.to_string());
        // That replica passes nothing on, so its links need a detour.
        self.heard(node, Summary::default());
        Err(refusal.into())
    }
}
