//! The changes of `each-side` stores in bundles. A bundle is a pull whose request is the last inventory.

use rand::RngExt as _;
use wattle_contracts::bundle::{CargoKind, Holding};
use wattle_contracts::id::{CellName, ComponentId, Labels};
use wattle_contracts::record::{ReplicationMode, StoreInstance};
use wattle_mesh_core::bundles::Exchange;
use wattle_mesh_core::stores::{Writers, declaration, may_serve};

use crate::bundles::{store_position, their_vector};
use crate::machine::{Cx, Machine};
use crate::simulated_mesh::disk::DiskContents;
use crate::wasm::Changes;

/// The changes of one store.
#[derive(Debug)]
pub(crate) struct StoreChanges {
    store: ComponentId,
    /// Number of writes in them.
    pub(crate) writes: u64,
    changes: Changes,
    /// The labels of the node that has packed them.
    source: Labels,
}

impl Machine {
    /// The positions of its replicas whose stores reach into the cell `peer`.
    pub(crate) fn store_holdings(&self, peer: &CellName, disk: &DiskContents) -> Vec<Holding> {
        let holding = |store: ComponentId| {
            let summary = disk.stores().merging(&store, false)?.summary();
            let position = store_position(summary.serves.then_some(&summary.vector));
            Some(Holding {
                kind: CargoKind::EACH_SIDE,
                node: self.me,
                name: store.to_string(),
                position,
            })
        };
        self.crossing_stores(peer).filter_map(holding).collect()
    }

    /// Adds the changes that `peer` lacks to `packed`, for the stores that no other node has packed.
    pub(crate) fn pack_stores(
        &self,
        (peer, exchange): (&CellName, &Exchange),
        packed: &mut Vec<StoreChanges>,
        cx: &mut Cx<'_>,
    ) {
        for store in self.crossing_stores(peer) {
            let Some(data) = cx.disk.stores().merging(&store, false) else { continue };
            let own = data.summary().vector;
            let theirs =
                their_vector(exchange, &store.to_string(), |node| self.is_writer(&store, node));
            let is_known = theirs.as_ref().is_some_and(|theirs| theirs.includes(&own));
            if !is_known
                && self.is_writer(&store, self.me)
                && packed.iter().all(|one| one.store != store)
            {
                let base = theirs.unwrap_or_default();
                let (writes, changes) = (base.lacks(&own), data.changes(cx.rng.random(), base));
                packed.extend(changes.map(|changes| StoreChanges {
                    store,
                    writes,
                    changes,
                    source: self.node.labels(self.me).clone(),
                }));
            }
        }
    }

    /// Merges changes into its replica. Returns whether that has worked.
    pub(crate) fn take_store(&mut self, carried: &StoreChanges, cx: &mut Cx<'_>) -> bool {
        if !Writers::of(&self.desired, &carried.store).include(&carried.source) {
            return false;
        }

        let data = cx.disk.stores().merging(&carried.store, false);
        let is_merged = data.is_some_and(|data| data.merge(carried.changes.clone()).is_ok());
        self.spread_writes(cx);
        self.settle(cx);
        is_merged
    }

    /// Whether it is among the writers of the store of `carried`; `None` if it has no replica.
    pub(crate) fn writes_to(&self, carried: &StoreChanges, disk: &DiskContents) -> Option<bool> {
        let replica = disk.stores().merging(&carried.store, false);
        replica.map(|_| self.is_writer(&carried.store, self.me))
    }

    /// The stores whose `on` and `per` select a node of the cell `peer`.
    fn crossing_stores(&self, peer: &CellName) -> impl Iterator<Item = ComponentId> {
        let bare = Labels::from([(CellName::LABEL.into(), peer.to_string())]);
        let known = self.node.everybody().map(|node| self.node.labels(node));
        let known = known.filter(|labels| labels.get(CellName::LABEL) == bare.get(CellName::LABEL));
        let mut labels: Vec<Labels> = known.cloned().collect();
        labels.extend(labels.is_empty().then_some(bare));
        let crosses = move |instance: &StoreInstance| {
            let Some(spec) = declaration(&self.desired, instance) else { return false };
            labels.iter().any(|labels| may_serve(instance, spec, labels))
        };
        let instances = self.declared_instances(ReplicationMode::EachSide).into_iter();
        instances.filter(crosses).map(|instance| instance.store)
    }
}
