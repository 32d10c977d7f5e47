//! Ends the holds of this node's stores: carries out recorded deletions, and releases restored stores.
//!
//! The operator has not seen the data that a deletion finds here, so it is set aside. Every step may be repeated, and the
//! store stays held until the last one is on disk.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use futures::future::join;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use wattle_contracts::id::ComponentId;
use wattle_contracts::record::{ProviderKind, StoreDeletion, StoreInstance};
use wattle_mesh_core::consensus::Aside;
use wattle_mesh_core::records::Write;
use wattle_mesh_core::stores::DataLedger;
use wattle_node_providers::keyvalue;
use wattle_node_providers::replication::Machine;
use wattle_node_storage::state::{KeptCopy, PLAIN_FILES, StoreGate};

use super::StoreAdmin;
use crate::asides::Purpose;
use crate::office_copies::OfficeCopies;

/// The interval of steps while a store is held, and after a failure.
const STEP_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The time that transactions and uploads in a deleted store get to end.
const DRAIN_TIME: Duration = Duration::from_secs(5);

/// Ends holds until `stop`.
pub async fn end_holds(stores: Arc<StoreAdmin>, stop: CancellationToken) {
    let mut changes = stores.state.watch_desired();
    let steps = async {
        loop {
            if !stores.state.holds().read(DataLedger::has_temporary_holds) {
                _ = changes.changed().await;
            } else if let Err(error) = stores.step_holds().await {
                tracing::warn!("{error:#}; trying again");
                sleep(RETRY_INTERVAL).await;
            } else {
                sleep(STEP_INTERVAL).await;
            }
        }
    };
    stop.run_until_cancelled(Box::pin(join(steps, stores.release_restored_mesh()))).await;
}

impl StoreAdmin {
    /// Notes the deletions and declarations among records that are about to be stored. Blocks.
    pub fn note_records(&self, writes: &[Write]) {
        let mut deletions = Vec::new();
        let mut declarations = Vec::new();
        for write in writes {
            let Write::Current(record) = write else { continue };
            deletions.extend(StoreDeletion::of(&record.key));
            if !record.preceding_deletions().is_empty() {
                declarations.push(record);
            }
        }

        if !deletions.is_empty() || !declarations.is_empty() {
            self.state.holds().note(|ledger| {
                deletions.into_iter().for_each(|deletion| ledger.receive(deletion));
                declarations.into_iter().for_each(|record| ledger.expect_deletions(record));
            });
        }
    }

    async fn step_holds(&self) -> Result<()> {
        // This is read first, so that the desired state includes the records that it is about.
        let is_current = self.state.has_current_records();
        let desired = self.refresher.fresh_desired_state();
        let mut outcome = Ok(());
        if is_current && self.state.holds().read(DataLedger::has_restored) {
            outcome = self.release_restored().await;
        }

        let pending: Vec<StoreDeletion> =
            self.state.holds().read(|ledger| ledger.pending(desired.deletions()).collect());
        for deletion in pending {
            let failed =
                format!("can't set aside the data of the deleted store `{}`", deletion.store);
            outcome = self.carry_out(deletion).await.context(failed).and(outcome);
        }
        outcome
    }

    pub(super) async fn release_restored(&self) -> Result<()> {
        let desired = self.state.published();
        let epochs = self.providers.replicas().epochs();
        let replicas = self.providers.replicas().instances();
        let mut homes = self.state.own_homes();
        homes.retain(|home| !replicas.contains(home));
        self.change_ledger(move |ledger| {
            ledger.catch_up(
                homes.iter().map(|home| (&home.store, epochs.of(home, desired.deletions()))),
            );
        })
        .await
    }

    /// Advances one deletion. It stays pending while a replica or a move has not ended.
    async fn carry_out(&self, deletion: StoreDeletion) -> Result<()> {
        let store = &deletion.store;
        let replicas = self.providers.replicas();
        let mut has_ended = !self.keyvalue.is_leaving(&store.to_string());
        for instance in replicas.instances() {
            if self.is_ended_by(&deletion, &instance) {
                has_ended &= replicas.end_replica(&instance).await?;
            }
        }
        if !has_ended {
            return Ok(());
        }

        let each_side = self.providers.each_side();
        let named = || StoreInstance { store: store.clone(), site: deletion.site.clone() };
        let instance = each_side.instance_of_data(store)?.unwrap_or_else(named);
        if self.is_ended_by(&deletion, &instance) {
            each_side.end_replica(&instance, replicas.asides(), "was deleted").await?;
        }

        // A replica that is left belongs to another site.
        if !replicas.has(store) && !each_side.has_data(store)? {
            self.end_unreplicated(&deletion).await?;
        }
        self.end_office_copies(&deletion).await?;
        self.change_ledger(move |ledger| ledger.carry_out(deletion)).await
    }

    fn is_ended_by(&self, deletion: &StoreDeletion, instance: &StoreInstance) -> bool {
        deletion.ends(instance, self.state.data_incarnation(instance))
    }

    async fn end_unreplicated(&self, deletion: &StoreDeletion) -> Result<()> {
        // The claim tells the data's site. The node's labels may have changed since.
        let store = &deletion.store;
        let site = self.site_of(&self.state.published(), store);
        let instance = StoreInstance { store: store.clone(), site };
        if !self.is_ended_by(deletion, &instance) {
            return Ok(());
        }

        let folder = self.provider_files.of(store);
        if folder.exists() {
            let seal = StoreGate::of(&folder).seal(DRAIN_TIME).await;
            let mut seal = seal.context("a transaction or an upload does not end")?;
            seal.leave();
            self.providers.close_store(store);
            self.keep_deleted(&instance, contract_of_files(&folder), None).await?;
        }
        if self.keyvalue.has_values(&store.to_string()).await? {
            let values = keyvalue::replica(self.keyvalue.clone(), store);
            values.open(true).await?;
            let kept = self
                .keep_deleted(&instance, ProviderKind::KeyValue.contract(), Some(&*values))
                .await;
            values.release();
            kept?;
        }

        self.providers.close_store(store);
        self.provider_files.delete(store)?;
        self.keyvalue.forget(&store.to_string()).await?;
        self.release_claim(store).await
    }

    async fn keep_deleted(
        &self,
        instance: &StoreInstance,
        contract: &str,
        values: Option<&dyn Machine>,
    ) -> Result<()> {
        let is_whole = !self.known_damage.stores().contains_key(&instance.store);
        let copy = KeptCopy {
            instance: instance.clone(),
            incarnation: self.state.data_incarnation(instance),
            contract: contract.to_owned(),
            aside: Aside { is_whole, ..Aside::default() },
            last_write: None,
            is_partial: false,
            was_declared: false,
        };
        let asides = self.providers.replicas().asides();
        if let Some(name) = asides.keep(&instance.store, values, copy, Purpose::Fenced).await? {
            log_kept(instance, &name);
        }
        Ok(())
    }

    async fn end_office_copies(&self, deletion: &StoreDeletion) -> Result<()> {
        let copies = OfficeCopies::of(&self.data_dir);
        let state = Arc::clone(&self.state);
        let deletion = deletion.clone();
        let set_aside = move || -> Result<()> {
            for (name, current) in Vec::from_iter(copies.all()) {
                let instance = &current.about.instance;
                let stated = current.about.origin.as_ref().map(|origin| origin.incarnation);
                if deletion
                    .ends(instance, stated.unwrap_or_else(|| state.data_incarnation(instance)))
                {
                    log_kept(instance, &copies.set_aside(&name, &current)?);
                }
            }
            Ok(())
        };
        spawn_blocking(set_aside).await?
    }

    /// Changes the ledger, and wakes the tasks that have waited for it.
    async fn change_ledger(
        &self,
        change: impl FnOnce(&mut DataLedger) + Send + 'static,
    ) -> Result<()> {
        let before = self.state.holds().read(DataLedger::clone);
        let mut held = self.state.own_homes();
        held.retain(|home| self.state.hold(home).is_some());

        let state = Arc::clone(&self.state);
        spawn_blocking(move || state.holds().change(change)).await??;
        if self.state.holds().read(|ledger| *ledger != before) {
            held.iter().for_each(|home| self.providers.forget_failed_migrations(&home.store));
            self.election_due.notify_one();
            self.state.wake_scheduler();
        }
        Ok(())
    }
}

/// The contract of the files in `folder`, whose declaration may be gone.
fn contract_of_files(folder: &Path) -> &'static str {
    let mut parts = std::fs::read_dir(folder).into_iter().flatten().flatten();
    if parts.any(|part| part.path().join(PLAIN_FILES).exists()) {
        "wasi:blobstore"
    } else {
        "wattle:sql"
    }
}

fn log_kept(instance: &StoreInstance, name: &ComponentId) {
    tracing::warn!(
        "{instance} was deleted, and this node has kept its data of it as `{name}`; see: wattle store ls"
    );
}
