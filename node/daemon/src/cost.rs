//! Keeps the ledger of this node's bytes on the line and on the disk. It leaves the node only when somebody asks.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use wattle_mesh_core::sites::cost::{Cost, CostLedger, Payer};
use wattle_mesh_net::Mesh;
use wattle_node_api::{CostPart, NodeCost};
use wattle_node_base::lock;
use wattle_node_base::state::NodeState;
use wattle_node_local::system::bytes_written_by_process;
use wattle_node_storage::cost::take_charges;
use wattle_node_stores::replicas::ReplicaHost;

/// The interval at which the counts go into the ledger.
const INTERVAL: Duration = Duration::from_secs(60);

/// Collects the counts of the mesh, the stores and the kernel.
pub(crate) struct CostRecorder {
    state: Arc<NodeState>,
    replicas: Arc<ReplicaHost>,
    ledger: Mutex<CostLedger>,
}

impl CostRecorder {
    pub(crate) fn new(state: Arc<NodeState>, replicas: Arc<ReplicaHost>) -> Self {
        Self { state, replicas, ledger: Mutex::default() }
    }

    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        while stop.run_until_cancelled(sleep(INTERVAL)).await.is_some() {
            drop(self.record());
        }
    }

    /// The cost of the last day.
    pub(crate) fn recent(&self) -> NodeCost {
        let ledger = self.record();
        NodeCost { seconds: ledger.period().as_secs(), parts: parts(ledger.recent()) }
    }

    /// The cost since the node started.
    pub(crate) fn totals(&self) -> Vec<CostPart> {
        parts(self.record().totals())
    }

    /// Brings the ledger up to date.
    fn record(&self) -> MutexGuard<'_, CostLedger> {
        let mut ledger = lock(&self.ledger);
        let desired = self.state.published();
        let mesh = self.state.mesh();

        let on_line = mesh.map(Mesh::take_line_charges).unwrap_or_default().into_iter();
        let on_line = on_line.map(|(target, line)| (target, Cost { line, disk: 0 }));
        // A tiebreaker keeps each site's data under another name than the store's.
        let on_disk = take_charges().into_iter().map(|(storage, disk)| {
            (self.replicas.store_kept_as(&storage).unwrap_or(storage), Cost { line: 0, disk })
        });
        let charges = on_line.chain(on_disk).map(|(name, cost)| (Payer::of(&name, &desired), cost));
        let charges = charges.collect();

        // Read after the charges, so that the totals include them.
        let measured = Cost {
            line: mesh.map_or(0, Mesh::line_bytes),
            disk: bytes_written_by_process().unwrap_or(0),
        };
        ledger.record(self.state.now(), measured, charges);
        ledger
    }
}

fn parts<'a>(costs: impl Iterator<Item = (&'a Payer, Cost)>) -> Vec<CostPart> {
    let is_disk_counted = bytes_written_by_process().is_some();
    let part = |(payer, cost): (&Payer, Cost)| {
        let (app, store) = match payer {
            Payer::App(app) => (Some(app.clone()), None),
            Payer::Store(store) => (Some(store.app.clone()), Some(store.clone())),
            Payer::Wattle => (None, None),
        };
        let disk_bytes = is_disk_counted.then_some(cost.disk);
        CostPart { app, store, line_bytes: cost.line, disk_bytes }
    };
    costs.map(part).collect()
}
