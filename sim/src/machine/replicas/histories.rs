//! Reads and writes the records of the stores' histories.

use std::collections::BTreeMap;
use std::time::Duration;

use wattle_contracts::record::{StoreEpochs, StoreEvent, StoreEventKind};
use wattle_mesh_core::records::Records;
use wattle_mesh_core::stores::{EpochDirectory, next_record};

use crate::machine::{Cx, Machine, Wake};

/// The time after which a record that has not reached the disk is written again.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

impl Machine {
    /// The histories of all stores, by this node's records.
    pub(in crate::machine) fn epochs(&self) -> &EpochDirectory {
        &self.replicas.epochs
    }

    /// Rebuilds the directory of histories from the records.
    pub(in crate::machine) fn read_histories(&mut self) {
        let records = self.records().into_iter().flat_map(Records::iter);
        self.replicas.epochs = EpochDirectory::read(records.map(|record| &**record));
        self.changed |= !self.replicas.groups.is_empty();
    }

    /// Records the lineages that this node has led, unless a record names them.
    pub(super) fn record_histories(&mut self, cx: &mut Cx<'_>) {
        if cx.now < self.replicas.records_again || self.records().is_none() {
            return;
        }

        let mut shards: BTreeMap<u8, Vec<StoreEvent>> = BTreeMap::new();
        for (instance, group) in &self.replicas.groups {
            let histories = self.replicas.epochs.of(instance, self.desired.deletions());
            if let Some(lineage) = group.led_lineage.filter(|it| !histories.names(it)) {
                shards.entry(StoreEpochs::shard_of(instance)).or_default().push(StoreEvent {
                    instance: instance.clone(),
                    incarnation: histories.incarnation(),
                    kind: StoreEventKind::Begun(lineage),
                });
            }
        }

        for (shard, added) in shards {
            let key = StoreEpochs::key(self.me, shard);
            let before = self.record_of(&key).and_then(StoreEpochs::of).unwrap_or_default();
            let next = next_record(&before, added, self.desired.deletions());
            if next != before {
                self.replicas.records_again = cx.now.plus(RETRY_INTERVAL);
                cx.wake(self.replicas.records_again, Wake::Reconcile);
                self.put_record(key, next.to_body(), cx);
            }
        }
    }
}
