//! Records the histories of this node's stores, and deletes the data that was set aside once it is replaced.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use tokio::time::{Instant, sleep, timeout};
use wattle_contracts::consensus::Lineage;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::{RecordKey, StoreEpochs, StoreEvent, StoreEventKind, StoreInstance};
use wattle_contracts::wire;
use wattle_mesh_core::stores::{
    DeclaredPlace, EpochDirectory, Histories, declaration, next_record,
};
use wattle_mesh_net::Mesh;
use wattle_node_storage::state::KeptCopy;

use super::ReplicaHost;
use super::reconcile::announcers;

/// The minimum pause between two rounds, and as a multiple of the time that one takes.
const MIN_PAUSE: Duration = Duration::from_millis(50);
const PAUSE_FACTOR: u32 = 4;

/// The interval of rounds while a copy waits for its replacement, or a record for the disk.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The longest interval at which other nodes are asked whether a copy is replaced. Asking wakes their replicas.
const MAX_ASK_INTERVAL: Duration = Duration::from_secs(600);

impl ReplicaHost {
    /// The histories of all stores, by this node's records.
    pub fn epochs(&self) -> Arc<EpochDirectory> {
        self.state.epochs()
    }

    /// Writes a signed record of what has happened to `instance`.
    pub async fn record(&self, instance: &StoreInstance, kind: StoreEventKind) -> Result<()> {
        // Such a record would shut out the nodes of Wattle 0.1.
        if self.state.mesh_started()?.needs() < wire::OPEN_RECORDS {
            return Ok(());
        }
        self.write_records(Some(self.event(instance, kind))).await
    }

    /// Drops the note and the record of the copy under `name`, before an operator deletes its data.
    pub(crate) async fn forget_copy(&self, name: &ComponentId) -> Result<()> {
        self.asides.forget(name).await?;
        self.histories_due.notify_one();
        Ok(())
    }

    pub(super) async fn tend_histories(&self) -> Infallible {
        let mut ask_interval = RETRY_INTERVAL;
        let mut next_ask = Instant::now();
        loop {
            let begun = Instant::now();
            let may_ask = begun >= next_ask;
            let waits = self.drop_replaced(may_ask).await;
            let is_pending = self.write_records(None).await.and(waits).unwrap_or_else(|error| {
                tracing::debug!(error = format!("{error:#}"), "can't record the stores' histories");
                true
            });
            sleep((PAUSE_FACTOR * begun.elapsed()).clamp(MIN_PAUSE, RETRY_INTERVAL)).await;

            if !is_pending {
                ask_interval = RETRY_INTERVAL;
                next_ask = begun;
                self.histories_due.notified().await;
                continue;
            }
            if may_ask {
                next_ask = begun + ask_interval;
                ask_interval = MAX_ASK_INTERVAL.min(ask_interval * 3 / 2);
            }
            _ = timeout(RETRY_INTERVAL, self.histories_due.notified()).await;
        }
    }

    /// Brings this node's records up to date with its replicas and its forks, and adds `event`.
    async fn write_records(&self, event: Option<StoreEvent>) -> Result<()> {
        let _turn = self.recording.lock().await;
        let mesh = self.state.mesh_started()?;
        let mut shards: BTreeMap<u8, Vec<StoreEvent>> = BTreeMap::new();
        let due = [self.unrecorded_lineages(), self.forks(), self.placements(mesh)];
        for event in event.into_iter().chain(due.into_iter().flatten()) {
            shards.entry(StoreEpochs::shard_of(&event.instance)).or_default().push(event);
        }

        let desired = self.state.published();
        for shard in 0..StoreEpochs::SHARDS {
            let key = StoreEpochs::key(self.state.id(), shard);
            let before = mesh.records().get(&key).and_then(StoreEpochs::of).unwrap_or_default();
            let added = shards.remove(&shard).unwrap_or_default();
            let next = next_record(&before, added, desired.deletions());
            if next != before {
                mesh.put_record(key, next.to_body()).await?;
            }
        }
        Ok(())
    }

    fn unrecorded_lineages(&self) -> Vec<StoreEvent> {
        let desired = self.state.published();
        let epochs = self.epochs();
        let unrecorded = self.all().into_iter().filter_map(|group| {
            let lineage = group.with(|shared| shared.led_lineage)?;
            let is_recorded = epochs.of(&group.instance, desired.deletions()).names(&lineage);
            (!is_recorded).then(|| self.event(&group.instance, StoreEventKind::Begun(lineage)))
        });
        unrecorded.collect()
    }

    /// The reports on the shared stores that this node leads. They count only where labels are bound.
    fn placements(&self, mesh: &Mesh) -> Vec<StoreEvent> {
        let rights = mesh.rights();
        if !rights.is_hardened() {
            return Vec::new();
        }

        let records = mesh.records();
        let labels = |node| rights.bound_labels(node).labels().clone();
        let placed = self.all().into_iter().filter_map(|group| {
            let app = records.get(&RecordKey::App(group.instance.store.app.clone()))?;
            let place = DeclaredPlace::of(&group.instance, app)?;
            let status = group.with(|shared| shared.status.clone())?;
            Some(self.event(&group.instance, place.report(&status, labels)?))
        });
        placed.collect()
    }

    fn forks(&self) -> Vec<StoreEvent> {
        let desired = self.state.published();
        let epochs = self.epochs();
        let forks =
            self.asides.all().into_iter().filter(|(_, copy)| {
                self.is_fork(copy, epochs.of(&copy.instance, desired.deletions()))
            });
        let event = |(kept_as, copy): (ComponentId, KeptCopy)| StoreEvent {
            instance: copy.instance,
            incarnation: copy.incarnation,
            kind: StoreEventKind::Forked { kept_as, last_write: copy.last_write },
        };
        forks.map(event).collect()
    }

    fn is_fork(&self, copy: &KeptCopy, histories: Histories<'_>) -> bool {
        copy.aside.is_fork(&self.known_lineages(&copy.instance, histories))
    }

    /// Whether `copy` is deleted once it is replaced.
    pub(super) fn is_temporary(&self, copy: &KeptCopy, histories: Histories<'_>) -> bool {
        copy.aside.lineage.is_some()
            && copy.incarnation == histories.incarnation()
            && !copy.was_declared
            && !self.is_fork(copy, histories)
    }

    /// Deletes the copies that are replaced. Returns whether any still waits for that.
    async fn drop_replaced(&self, may_ask: bool) -> Result<bool> {
        self.asides.tidy().await?;
        let desired = self.state.published();
        let epochs = self.epochs();
        let mut waits = false;
        for (name, copy) in self.asides.all() {
            let histories = epochs.of(&copy.instance, desired.deletions());
            let Some(spec) = declaration(&desired, &copy.instance) else { continue };
            if !self.is_temporary(&copy, histories) {
                continue;
            }

            let known = self.known_lineages(&copy.instance, histories);
            let replicas = spec.replication.as_ref().map_or(1, |it| it.replicas as usize);
            let own = self.group(&copy.instance).and_then(|it| it.with(|it| it.status.clone()));
            let leader = match own {
                Some(own) => own.leader.filter(|_| copy.aside.is_replaced_by(&own, &known)),
                None if may_ask => self.replacing_leader(&copy, replicas, &known).await?,
                None => None,
            };
            waits |= match leader {
                Some(leader) => self.settle(&name, copy, leader).await.is_err(),
                None => true,
            };
        }
        Ok(waits)
    }

    /// Deletes a replaced copy, unless the store's `leader` turns out to lack its last write.
    async fn settle(&self, name: &ComponentId, copy: KeptCopy, leader: NodeId) -> Result<()> {
        let instance = &copy.instance;
        let holdings =
            self.holdings_of(self.state.mesh_started()?.present(leader), instance).await?;
        let mut next = copy.clone();
        if holdings.and_then(|it| it.timeline).is_some_and(|it| copy.aside.is_refuted_by(&it)) {
            tracing::warn!(
                "keeping `{name}`, since {instance} lacks its last write; see: wattle store ls"
            );
            next.aside.is_refuted = true;
        } else {
            tracing::info!("deleting `{name}`, since {instance} has all its data");
            next.is_partial = true;
        }
        self.asides.replace_note(name, &copy, next).await
    }

    /// The leader of the store, if that has its `replicas` without this node, and so replaces `copy`.
    async fn replacing_leader(
        &self,
        copy: &KeptCopy,
        replicas: usize,
        known: &[Lineage],
    ) -> Result<Option<NodeId>> {
        let mesh = self.state.mesh_started()?;
        let me = mesh.first(self.state.id());
        let nodes: Vec<_> =
            announcers(&self.state, &mesh.view(), &copy.instance).map(|node| node.id).collect();
        for node in nodes {
            if let Ok(Some(status)) = self.status_of(node, &copy.instance).await
                && copy.aside.is_replaced_elsewhere(me, &status, replicas, known)
            {
                return Ok(Some(node));
            }
        }
        Ok(None)
    }

    fn known_lineages(&self, instance: &StoreInstance, histories: Histories<'_>) -> Vec<Lineage> {
        let own =
            self.group(instance).and_then(|it| it.with(|it| Some(it.status.as_ref()?.lineage)));
        histories.lineages().map(|(_, lineage)| lineage).chain(own).collect()
    }

    fn event(&self, instance: &StoreInstance, kind: StoreEventKind) -> StoreEvent {
        let incarnation = self.state.data_incarnation(instance);
        StoreEvent { instance: instance.clone(), incarnation, kind }
    }
}
