//! Saves a log that is about to be dropped: by the repair of a store's only replica, or by a fenced replica without sound files.
//!
//! The log may have acknowledged writes that the files lack. A repair applies them first, as far as the files allow. If any is
//! left, the log is kept in a file, and the operator is told.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Weak;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use wattle_contracts::id::{ComponentId, Digest};
use wattle_contracts::record::{ProviderKind, StoreInstance};
use wattle_mesh_core::consensus::Saved;
use wattle_mesh_core::stores::declaration;
use wattle_node_api::Findings;
use wattle_node_local::data_dir::make_private_folder;
use wattle_node_local::store_report::Damage;
use wattle_node_providers::replication::DAMAGED_FOLDER;
use wattle_node_storage::state::Stamp;

use super::ReplicaHost;
use super::group::{Command, Group};

/// Timeout for a replica's transactions to end, and for its files to close.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(35);

/// Interval between two checks that the files are closed.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

impl ReplicaHost {
    /// The damage of the replica under the name `storage`, if it needs a new copy and knows no other member.
    pub(crate) fn stranded_damage(&self, storage: &ComponentId) -> Option<Damage> {
        let group = self.groups().by_storage.get(storage).cloned()?;
        group.with(|shared| shared.is_stranded).then(|| self.stranded(&group))
    }

    /// The damage of a replica that needs a new copy, and knows no other member.
    pub(super) fn stranded(&self, group: &Group) -> Damage {
        let storage = group.name.storage.to_string();
        if self.is_declared_alone(&group.instance) {
            return Damage::lost(&storage, "the store's only replica has no usable log");
        }

        let remedy = format!(
            "start the store's other nodes; if no other one has its data, apply it with `replicas = 1`, no tiebreaker \
             and --wait 0, and then run: wattle store repair {storage}"
        );
        Damage { remedy, ..Damage::lost(&storage, "its replica has no usable log") }
    }

    /// Whether a repair continues `group` without its log. Fails if the log is lost, but other members may exist.
    pub(super) fn continues_without_log(&self, group: &Group) -> Result<bool> {
        let is_stranded = group.with(|shared| shared.is_stranded);
        ensure!(!is_stranded || self.is_declared_alone(&group.instance), self.stranded(group));
        Ok(is_stranded)
    }

    /// A founder that has lost its log may have forgotten the other members, and a repair would fence them.
    pub(crate) fn is_declared_alone(&self, instance: &StoreInstance) -> bool {
        declaration(&self.state.desired(), instance).is_some_and(|spec| {
            spec.replication.as_ref().is_none_or(|it| it.replicas == 1 && it.tiebreaker.is_none())
        })
    }

    /// Whether the log of the replica under the name `storage` may not survive a repair. `has_loss` if that discards data.
    pub(crate) async fn may_drop_log(&self, storage: &ComponentId, has_loss: bool) -> Result<bool> {
        let group = self.groups().by_storage.get(storage).cloned();
        let Some(group) = group else { return Ok(false) };
        // Other stores lose single keys or objects, and their logs still fit afterwards.
        let loses_database = has_loss
            && ProviderKind::embedded(&group.name.contract).is_some_and(|kind| kind.is_sql());
        let is_stranded = self.continues_without_log(&group)?;
        Ok(loses_database || is_stranded || self.stamp_mismatch(&group).await?.is_some())
    }

    /// Runs `repair` on the data under the name `storage`. A replica whose log may not survive that is closed and salvaged first.
    pub(crate) async fn with_salvage(
        &self,
        storage: &ComponentId,
        has_loss: bool,
        repair: BoxFuture<'_, Result<Findings>>,
    ) -> Result<Findings> {
        let group = self.groups().by_storage.get(storage).cloned();
        let Some(group) = group else { return repair.await };
        if !self.may_drop_log(storage, has_loss).await? {
            return repair.await;
        }
        let is_stranded = self.continues_without_log(&group)?;

        let serving = group.with(|shared| shared.serving.clone());
        let mut seal = None;
        if let Some((_, tenure)) = serving {
            let sealed = tenure.gate().seal(CLOSE_TIMEOUT).await;
            seal = Some(sealed.context("a transaction does not end: try again")?);
        }

        let machine = group.machine.lock().await;
        // A replica that is being loaded again is closed already, and waits for the lock.
        if machine.as_ref().map_or(0, Weak::strong_count) > 0 {
            group.send(Command::Close).await;
        }
        let closed = async {
            while machine.as_ref().map_or(0, Weak::strong_count) > 0 {
                sleep(CHECK_INTERVAL).await;
            }
        };
        timeout(CLOSE_TIMEOUT, closed).await.context("the replica does not close its files")?;
        drop(seal);

        let salvaged = if is_stranded {
            self.salvage_without_log(&group).await.map(Some)
        } else {
            self.salvage(&group).await
        };
        let note = salvaged.context("the last writes can't be saved, so the repair has stopped")?;
        let mut findings = repair.await?;
        findings.notes.extend(note);
        Ok(findings)
    }

    /// Ends the wait of an only voter for its files, since another node leads its store.
    pub(crate) async fn make_way(&self, storage: &ComponentId) -> Result<()> {
        let group = self.groups().by_storage.get(storage).cloned();
        let group = group.context("its replica was removed during the repair")?;
        let (done, has_made_way) = oneshot::channel();
        group.send(Command::MakeWay(done)).await;
        ensure!(has_made_way.await == Ok(true), "the replica has changed meanwhile: try again");
        Ok(())
    }

    /// Keeps the unapplied writes in the log of a replica that is about to drop it.
    pub(super) async fn keep_abandoned_log(&self, group: &Group) -> Result<()> {
        let saved = self.saved_log(group).await?;
        let mut log = saved.effects();
        log.retain(|(index, _)| *index > saved.meta.applied);
        if log.is_empty() {
            return Ok(());
        }

        let storage = &group.name.storage;
        let place = self.abandoned_logs_of(storage);
        let failed = format!("can't save its last writes in {}", place.display());
        let path = spawn_blocking(move || keep_log(&place, &log)).await?.context(failed)?;
        tracing::warn!(
            "{storage} may lack the last writes of this node's replica, which can't apply them; their log is kept in {}",
            path.display()
        );
        Ok(())
    }

    /// The folder of [`Self::keep_abandoned_log`].
    pub(crate) fn abandoned_logs_of(&self, storage: &ComponentId) -> PathBuf {
        self.abandoned_logs.join(format!("{}.{}", storage.app, storage.name))
    }

    /// The log of a replica as it is on disk.
    pub(super) async fn saved_log(&self, group: &Group) -> Result<Saved> {
        let logs = self.logs.clone();
        let storage = group.name.storage.clone();
        spawn_blocking(move || logs.load(&storage)).await?
    }

    /// Sets aside the databases that a crash has torn, since no log completes them. Returns a note for the operator.
    async fn salvage_without_log(&self, group: &Group) -> Result<String> {
        // Damaged pages would fail the first write of the new log.
        let logs = self.logs.clone();
        spawn_blocking(move || logs.drop_damaged_pages()).await??;

        let storage = &group.name.storage;
        let machine = self.machine(&group.name.contract, storage)?;
        machine.salvage(Vec::new(), 0, Vec::new()).await?;

        let note = format!(
            "{storage} continues without its log, so its last writes may be missing or incomplete; any damaged SQL database is kept in {}",
            self.files.of(storage).join(DAMAGED_FOLDER).display()
        );
        tracing::warn!("{note}");
        Ok(note)
    }

    /// Applies the log of a closed replica. Returns a note for the operator if some of it is left.
    async fn salvage(&self, group: &Group) -> Result<Option<String>> {
        let saved = self.saved_log(group).await?;
        if !saved.is_only_replica() {
            return Ok(None);
        }
        let storage = &group.name.storage;
        let applied = saved.meta.applied;
        let mut log = saved.effects();

        // Effects would corrupt older or foreign files.
        let stamp = group.with(|shared| shared.stamp.clone());
        let mut is_stamped = false;
        if let Some(stamp) = stamp.clone() {
            let folder = self.files.of(storage);
            is_stamped = spawn_blocking(move || stamp.is_continued_in(&folder)).await??;
        }
        if is_stamped || stamp.is_none() {
            let files = stamp.map(|stamp| stamp.files().to_vec()).unwrap_or_default();
            let machine = self.machine(&group.name.contract, storage)?;
            if machine.salvage(log.clone(), applied, files).await? {
                return Ok(None);
            }
        }

        log.retain(|(index, _)| *index > applied);
        if log.is_empty() {
            return Ok(None);
        }
        let folder = self.files.of(storage);
        let keep = move || -> Result<PathBuf> {
            let path = keep_log(&folder.join(DAMAGED_FOLDER), &log)?;
            // From now on the replica refuses to replay its log, also after a crash, until its files are accepted.
            if is_stamped {
                Stamp::remove(&folder)?;
            }
            Ok(path)
        };
        let path = spawn_blocking(keep).await??;

        let note = format!(
            "{storage} continues without some of its last writes, which may have been acknowledged; their log is kept in {}",
            path.display()
        );
        tracing::warn!("{note}");
        Ok(Some(note))
    }
}

/// Writes `log` to a file in the folder `place`, durably: for each effect its index, its length and its bytes. Blocks.
fn keep_log(place: &Path, log: &[(u64, Bytes)]) -> Result<PathBuf> {
    make_private_folder(place)?;
    let mut file = tempfile::Builder::new().prefix("partial-").tempfile_in(place)?;
    for (index, effect) in log {
        file.write_all([*index, effect.len() as u64].map(u64::to_be_bytes).as_flattened())?;
        file.write_all(effect)?;
    }

    file.as_file().sync_all()?;
    // A repeated attempt replaces the file of the previous one.
    let (index, effect) = log.last().context("the log is empty")?;
    let path = place.join(format!("log-{index}-{}", Digest::of(effect).hex()));
    file.persist(&path)?;
    place.ancestors().take(3).try_for_each(|folder| File::open(folder)?.sync_all())?;
    Ok(path)
}
