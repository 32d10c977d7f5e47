//! Integrity checks and repairs on a running node: in the background, and at an operator's request.

mod folder;
mod other_copies;
mod replicas;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use wattle_contracts::id::{AppName, ComponentId};
use wattle_contracts::record::ReplicationMode;
use wattle_mesh_core::desired_state::Target;
use wattle_node_api::Findings;
use wattle_node_providers::backends::repair_files;
use wattle_node_storage::state::{ARTIFACTS, DATABASE, IsCancelled, damage_seen, note_damage};

pub use self::folder::check_folder;
use self::folder::{check_data, is_of, key_value_stores};
use self::replicas::{has_lost_data, with_notes};
use super::StoreAdmin;

/// The delay of the first check, which leaves the disk to the apps while they start.
const START_DELAY: Duration = Duration::from_secs(3);

/// The time between two background checks, unless a read finds damage.
const CHECK_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// The time between two checks while something is damaged or could not be checked.
const RECHECK_INTERVAL: Duration = Duration::from_secs(3600);

/// The time between two checks while a damaged replica waits for a new copy.
const REPLICA_RECHECK_INTERVAL: Duration = Duration::from_secs(30);

/// Checks all stores after the start, daily, and soon after a read has found damage.
pub async fn check_stores(stores: Arc<StoreAdmin>, stop: CancellationToken) {
    let checks = async {
        if let Err(error) = stores.keyvalue.separate_stores().await {
            tracing::debug!(error = format!("{error:#}"), "some stores may share pages");
        }
        loop {
            sleep(START_DELAY).await;
            let mut interval = RECHECK_INTERVAL;
            match stores.check_and_mend(None).await.map(|(found, _)| found) {
                Ok(found) if found.damaged.is_empty() && found.unchecked.is_empty() => {
                    tracing::debug!(stores = found.checked.len(), "all stores are intact");
                    _ = timeout(CHECK_INTERVAL, damage_seen()).await;
                    continue;
                }
                Ok(found) => {
                    let damaged = stores.damaged_replicas(&found);
                    for replica in &damaged {
                        if let Err(error) = stores.repair_replica(replica).await {
                            tracing::warn!(
                                error = format!("{error:#}"),
                                "can't repair a replica yet"
                            );
                        }
                    }
                    if !damaged.is_empty() {
                        interval = REPLICA_RECHECK_INTERVAL;
                    }
                }
                Err(_) if stores.state.stopping().is_cancelled() => return,
                Err(error) => {
                    tracing::warn!(error = format!("{error:#}"), "can't check the stores")
                }
            }
            _ = timeout(interval, stores.known_damage.cleared()).await;
        }
    };
    stop.run_until_cancelled(checks).await;
}

impl StoreAdmin {
    /// Checks the stores of one app, or all data, and publishes the result. Dropping the future cancels the check.
    async fn check_stores(self: &Arc<Self>, app: Option<AppName>) -> Result<Findings> {
        self.maintain(move |stores, is_cancelled| stores.check_now(app.as_ref(), is_cancelled))
            .await
    }

    /// Checks like [`Self::check_and_mend`], and also compares replicas.
    pub(super) async fn check_for_operator(
        self: &Arc<Self>,
        app: Option<AppName>,
    ) -> Result<Findings> {
        let (mut findings, mended) = self.check_and_mend(app.clone()).await?;
        findings.damaged.extend(mended);
        if !self.damaged_replicas(&findings).is_empty() {
            // The background check repairs them.
            note_damage();
        }
        self.add_mismatches(app.as_ref(), &mut findings).await;
        self.compare_replicas(app.as_ref(), &mut findings).await;
        Ok(findings)
    }

    /// Repairs `store`, and returns the damage that is left. A replica is mended or copied from the other ones.
    pub(super) async fn repair_store(self: &Arc<Self>, store: ComponentId) -> Result<Findings> {
        let replicas = self.providers.replicas();
        let own = || replicas.statuses().into_iter().find(|one| one.storage == store);
        if replicas.has(&store) {
            self.until_nodes_are_heard().await;
        }

        let turn = self.repair.lock().await;
        let mut has_loss = false;
        if let Some(own) = own() {
            // Accepting its files would take the store over with them.
            if self.is_bypassed(&own).await {
                drop(turn);
                return self.copy_from_leader(&own).await;
            }
            let (findings, _) = self.check_and_mend(Some(store.app.clone())).await?;
            let damaged =
                self.damaged_replicas(&findings).into_iter().find(|one| one.storage == store);
            if let Some(replica) = damaged {
                // A copy can take an hour, and other stores must not wait for it.
                drop(turn);
                return self.repair_replica(&replica).await;
            }
            has_loss = has_lost_data(&findings, &store);
            if own.status.members.len() == 1 && replicas.may_drop_log(&store, has_loss).await? {
                self.ensure_no_other_copy(&own.instance).await?;
            }
        }

        let discard = Box::pin(self.discard_damaged(store.clone()));
        let findings = replicas.with_salvage(&store, has_loss, discard).await?;
        let accepted = match replicas.accept_files(&store).await {
            Ok(accepted) => accepted,
            Err(error) => return with_notes(Err(error), findings.notes),
        };
        // A replica that keeps a log which it could not apply may stop again, and that is no success.
        let doubted = own().filter(|_| !findings.notes.is_empty()).map(|one| one.instance);
        let Some(instance) = accepted.or(doubted) else { return Ok(findings) };

        with_notes(self.check_accepted(&instance).await, findings.notes)
    }

    /// Removes the damaged data of `store`, and checks its app again.
    pub(crate) async fn discard_damaged(self: &Arc<Self>, store: ComponentId) -> Result<Findings> {
        self.maintain(move |stores, is_cancelled| {
            let (name, database) = (store.to_string(), &stores.database);
            let damage =
                database.inspect(&**is_cancelled)?.damage(&key_value_stores(&stores.data_dir)?);
            if damage.iter().any(|damage| damage.store == name) {
                database.repair(&name, &**is_cancelled)?;
            }
            if name == ARTIFACTS {
                stores.artifacts.remove_damaged(&**is_cancelled)?;
            }

            let was_missing = stores.state.holds().missing().contains(&store);
            let repaired = stores
                .provider_files
                .remove_with(&store, |folder| repair_files(&name, folder, is_cancelled));
            if was_missing {
                stores.providers.forget_schema(&store);
            }
            // Its connections may lead to a database that was set aside.
            stores.providers.backends().retain(|provider| *provider != store);
            repaired?;
            tracing::warn!(%store, "discarded the damaged data");
            // A rebuild affects the other stores in the database too.
            let mut findings = stores.check_now(None, is_cancelled)?;
            database.delete_damaged_copy()?;
            findings.checked.retain(|store| *store == name);
            findings.damaged.retain(|damage| damage.store == name);
            findings.unchecked.retain(|(store, _)| *store == name || store == DATABASE);
            Ok(findings)
        })
        .await
    }

    /// Runs one check or repair at a time, on a thread that may block.
    async fn maintain(
        self: &Arc<Self>,
        work: impl FnOnce(&Self, &IsCancelled) -> Result<Findings> + Send + 'static,
    ) -> Result<Findings> {
        let (stores, cancel) = (Arc::clone(self), self.state.stopping().child_token());
        let _cancel_on_drop = cancel.clone().drop_guard();
        let is_cancelled: IsCancelled = Arc::new(move || cancel.is_cancelled());
        let turn = self.known_damage.turn().await;
        let work = move || {
            let _turn = turn;
            work(&stores, &is_cancelled)
        };
        tokio::task::spawn_blocking(work).await.context("the check was aborted")?
    }

    fn check_now(&self, app: Option<&AppName>, is_cancelled: &IsCancelled) -> Result<Findings> {
        self.review_files();
        let replicas = self.replaceable_replicas();
        let mut findings = check_data(&self.data_dir, &self.database, app, is_cancelled)?;
        self.account_for_replicas(replicas, &mut findings);
        ensure!(!is_cancelled(), "the check was cancelled");
        for (store, why) in &findings.unchecked {
            tracing::warn!(store, why, "can't check a store");
        }
        if app.is_none() && findings.unchecked.is_empty() {
            let known = &key_value_stores(&self.data_dir)? | &findings.checked;
            let files = &self.provider_files;
            // An each-side blob store has the names of its files in the database.
            let desired = self.refresher.fresh_desired_state();
            let is_only_files = |store: ComponentId| {
                let merges = matches!(desired.target(&store), Ok(Target::Provider(spec))
                    if spec.replication_mode() == Some(ReplicationMode::EachSide));
                files.of(&store).exists() && !merges
            };
            let known =
                known.into_iter().filter(|store| !store.parse().is_ok_and(is_only_files)).collect();
            if let Err(error) = self.database.narrow_losses(&known) {
                tracing::warn!(
                    error = format!("{error:#}"),
                    "new stores may be reported as damaged"
                );
            }
        }
        // Damage stays known until a complete check no longer finds it.
        let is_settled = |store: &str| {
            is_of(store, app)
                && findings.unchecked.iter().all(|(name, _)| name != store && name != DATABASE)
        };
        let host = self.providers.replicas();
        for replica in host.statuses() {
            let is_damaged = has_lost_data(&findings, &replica.storage);
            if is_damaged || is_settled(&replica.storage.to_string()) {
                host.set_damaged(&replica.instance, is_damaged);
            }
        }
        if self.known_damage.update(is_settled, &findings.damaged) {
            self.state.wake_scheduler();
        }
        Ok(findings)
    }
}
