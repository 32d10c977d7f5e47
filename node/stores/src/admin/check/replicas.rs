//! The checks and repairs that only replicated stores have.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use tokio::time::{Instant, sleep};
use wattle_contracts::consensus::{ReplicaState, ReplicaStatus};
use wattle_contracts::id::{AppName, ComponentId, NodeId};
use wattle_contracts::record::StoreInstance;
use wattle_mesh_core::deployment::{MemberData, holds_only_copy};
use wattle_node_api::{Findings, ReplicaSet};
use wattle_node_local::store_report::Damage;
use wattle_node_storage::state::StampMismatch;

use super::folder::is_of;
use crate::admin::StoreAdmin;
use crate::admin::replica_sets::POLL_INTERVAL;
use crate::replicas::LocalReplica;

/// Timeout for the replicas of one store to compare or copy all their data.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(3600);

/// The time without a new entry after which a leader has given up its comparison.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Number of consecutive queries in which two each-side replicas must differ. Writes in flight cause shorter differences.
const STABLE_QUERIES: usize = 20;

/// Timeout for the leader to take the vote of a detached replica.
const DEMOTION_TIMEOUT: Duration = Duration::from_secs(15);

/// Timeout for an only replica to open its files and serve.
const OPEN_TIMEOUT: Duration = Duration::from_secs(60);

const REMEDY: &str = "the node gets a new copy by itself if the undamaged replicas have a quorum; if they never \
     will, stop this node and run wattle store take-over";

const MENDED: &str = "it was repaired from the other replicas, and no data is lost; check the disk";

impl StoreAdmin {
    /// Checks the stores, and mends damaged replicas. Returns the findings after that, and the damage that is gone.
    pub(super) async fn check_and_mend(
        self: &Arc<Self>,
        app: Option<AppName>,
    ) -> Result<(Findings, Vec<Damage>)> {
        let before = self.check_stores(app.clone()).await?;
        let mut mended = Vec::new();
        for LocalReplica { instance, storage, .. } in self.replaceable_replicas() {
            let name = storage.to_string();
            let has_files = self.provider_files.of(&storage).exists();
            let is_mendable =
                |damage: &&Damage| damage.store == name && (has_files || damage.is_lossy);
            let Some(damage) = before.damaged.iter().find(is_mendable).cloned() else { continue };

            if has_files {
                self.providers.replicas().mend(&instance).await;
            } else if let Err(error) = Box::pin(self.mend_values(&instance)).await {
                tracing::warn!(
                    error = format!("{error:#}"),
                    "can't repair this node's replica of {instance} in place"
                );
            }
            mended.push(Damage { remedy: MENDED.into(), is_lossy: false, ..damage });
        }
        if mended.is_empty() {
            return Ok((before, mended));
        }

        // Also if nothing was mended here: another check may have done it, and a sound replica must not be discarded.
        let after = self.check_stores(app).await?;
        mended.retain(|gone| {
            after.damaged.iter().all(|damage| damage.store != gone.store)
                && after.unchecked.iter().all(|(store, _)| *store != gone.store)
        });
        Ok((after, mended))
    }

    async fn mend_values(self: &Arc<Self>, instance: &StoreInstance) -> Result<()> {
        let turn = self.known_damage.turn().await;
        self.providers.replicas().mend_rows(instance).await?;
        drop(turn);

        // A rebuild affects the other stores in the database too.
        self.maintain(|stores, is_cancelled| {
            let findings = stores.check_now(None, is_cancelled)?;
            stores.database.delete_damaged_copy()?;
            Ok(findings)
        })
        .await
        .map(drop)
    }

    /// The local replicas that the store has other copies of.
    pub(super) fn replaceable_replicas(&self) -> Vec<LocalReplica> {
        let mut all = self.providers.replicas().statuses();
        all.retain(|one| one.status.members.len() > 1 || one.status.state == ReplicaState::Copying);
        all
    }

    /// Corrects `findings` for replicas: an unfinished copy is no damage, and other replicas repair one. `before` are the
    /// replicas at the start of the check.
    pub(super) fn account_for_replicas(&self, before: Vec<LocalReplica>, findings: &mut Findings) {
        for LocalReplica { storage, status, .. } in
            before.into_iter().chain(self.replaceable_replicas())
        {
            let name = storage.to_string();
            let is_unfinished =
                matches!(status.state, ReplicaState::Copying | ReplicaState::Fenced)
                    && self.provider_files.of(&storage).exists();
            findings.damaged.retain(|damage| damage.store != name || !is_unfinished);
            let damaged =
                findings.damaged.iter_mut().filter(|one| one.store == name && one.is_lossy);
            damaged.for_each(|damage| damage.remedy = REMEDY.into());
        }
        for (StoreInstance { store, .. }, status) in self.providers.each_side().statuses() {
            let name = store.to_string();
            let damaged =
                findings.damaged.iter_mut().filter(|one| one.store == name && one.is_lossy);
            for damage in damaged.filter(|_| !status.peers.is_empty()) {
                damage.remedy = format!(
                    "the node gets the data from another replica once it reaches one; if none is left, {}",
                    damage.remedy
                );
            }
        }
    }

    /// Adds the replicas whose files don't belong to their logs. Each file may be sound, so only the replica can tell.
    pub(super) async fn add_mismatches(&self, app: Option<&AppName>, findings: &mut Findings) {
        let replicas = self.providers.replicas();
        for replica in replicas.statuses() {
            let name = replica.storage.to_string();
            if !is_of(&name, app) {
                continue;
            }
            findings.damaged.extend(replicas.stranded_damage(&replica.storage));
            let is_bypassed = self.is_bypassed(&replica).await;
            let describe = |why: StampMismatch| {
                let mut damage = wrong_files(&name, &why, replica.status.members.len() > 1);
                if is_bypassed {
                    damage.remedy = format!(
                        "put the files back; otherwise, get a new copy from the leader: wattle store repair {name}"
                    );
                }
                damage
            };
            let found = replicas.check_files(&replica.storage).await;
            findings.add(&name, found.map(|why| Vec::from_iter(why.map(describe))));
        }
    }

    /// Whether `replica` waits for its files as the only voter, although another node leads its store.
    pub(super) async fn is_bypassed(&self, replica: &LocalReplica) -> bool {
        let is_led_elsewhere = |set: ReplicaSet| set.quorum && set.leader != Some(self.state.id());
        replica.waits_alone
            && self.replica_set(&replica.instance).await.is_some_and(is_led_elsewhere)
    }

    /// Replaces a `replica` that [is bypassed](Self::is_bypassed) by a copy from the leader, and returns the damage that is left.
    pub(super) async fn copy_from_leader(
        self: &Arc<Self>,
        replica: &LocalReplica,
    ) -> Result<Findings> {
        let replicas = self.providers.replicas();
        let storage = &replica.storage;
        replicas.make_way(storage).await?;
        let outcome = self.check_new_copy(replica).await;

        let mut note = format!("a new copy of {storage} lacks any writes that only this node had");
        let logs = replicas.abandoned_logs_of(storage);
        if logs.exists() {
            note = format!("{note}; any log of its last ones is kept in {}", logs.display());
        }
        with_notes(outcome, vec![note])
    }

    /// The replicas that have lost data according to `findings`.
    pub(super) fn damaged_replicas(&self, findings: &Findings) -> Vec<LocalReplica> {
        let mut all = self.replaceable_replicas();
        all.retain(|one| has_lost_data(findings, &one.storage));
        all
    }

    /// Gives up the data of a damaged replica, so that it is copied again. Most of a store is better than none, so the
    /// undamaged others must be able to serve without it.
    async fn discard_replica(self: &Arc<Self>, replica: &LocalReplica) -> Result<()> {
        let (LocalReplica { instance, storage, .. }, me) = (replica, self.state.id());
        let set = self.replica_set(instance).await.context("its store is not declared")?;
        let members = set.members.iter().map(|one| MemberData {
            node: one.node,
            is_voter: one.voter,
            has_data: one.reachable.then_some(one.log.is_some()),
        });
        ensure!(
            !holds_only_copy(me, members),
            "no other replica of {instance} has its data: apply the app with `replicas = 1`, no tiebreaker and \
             `--wait 0`, repeat the repair, and then declare the other replicas again"
        );

        let voters = set.members.iter().filter(|one| one.voter).map(|one| one.node).collect();
        let is_spare = self.providers.replicas().has_sound_quorum(instance, voters).await;
        ensure!(
            is_spare,
            "the undamaged replicas of {instance} have no quorum (see: wattle help no-quorum): \
             start its other nodes, or stop the damaged ones and run: {}",
            instance.take_over_command()
        );
        self.providers.replicas().detach(storage).await;
        // The copy deletes files by itself, but damaged pages of the node's database would refuse it.
        if self.provider_files.of(storage).exists() {
            return Ok(());
        }
        // Once the leader knows, the detachment is on disk, and no crash brings back a voter that lacks keys.
        let is_demoted =
            |set: &ReplicaSet| set.members.iter().all(|one| one.node != me || !one.voter);
        self.wait_for(instance, DEMOTION_TIMEOUT, is_demoted).await?;
        self.discard_damaged(storage.clone()).await.map(drop)
    }

    /// Discards a damaged replica, waits for its new copy, and returns the damage that is left.
    pub(super) async fn repair_replica(
        self: &Arc<Self>,
        replica: &LocalReplica,
    ) -> Result<Findings> {
        self.discard_replica(replica).await?;
        self.check_new_copy(replica).await
    }

    /// Waits until a replica that has given up its data has a new copy, and returns the damage of that.
    async fn check_new_copy(self: &Arc<Self>, replica: &LocalReplica) -> Result<Findings> {
        // The replica needs a moment to report that it is detached.
        sleep(POLL_INTERVAL).await;
        self.wait_for(&replica.instance, COMPARISON_TIMEOUT, |set| set.settled).await?;
        let mut findings = self.check_stores(Some(replica.storage.app.clone())).await?;
        findings.damaged.retain(|damage| damage.store == replica.storage.to_string());
        Ok(findings)
    }

    /// Waits until a replica serves with the files that an operator has accepted, and returns their damage.
    pub(super) async fn check_accepted(
        self: &Arc<Self>,
        instance: &StoreInstance,
    ) -> Result<Findings> {
        let until = Instant::now() + OPEN_TIMEOUT;
        while self.providers.replicas().service(&instance.store).is_none() {
            ensure!(Instant::now() < until, "{instance} does not serve yet; see: wattle store ls");
            sleep(POLL_INTERVAL).await;
        }
        let mut findings = self.check_stores(Some(instance.store.app.clone())).await?;
        findings.damaged.retain(|damage| damage.store == instance.store.to_string());
        Ok(findings)
    }

    /// Waits until `instance` has a quorum, and `is_done`.
    async fn wait_for(
        &self,
        instance: &StoreInstance,
        timeout: Duration,
        is_done: impl Fn(&ReplicaSet) -> bool,
    ) -> Result<()> {
        let until = Instant::now() + timeout;
        loop {
            let set = self.replica_set(instance).await.filter(|set| set.quorum);
            if is_done(&set.with_context(|| format!("{instance} has lost its quorum"))?) {
                return Ok(());
            }
            ensure!(
                Instant::now() < until,
                "{instance} has not replaced this replica yet; see: wattle store ls"
            );
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Compares the replicas of the stores that this node leads, and its each-side replicas with their peers.
    pub(super) async fn compare_replicas(&self, app: Option<&AppName>, findings: &mut Findings) {
        for LocalReplica { instance, status, .. } in self.replaceable_replicas() {
            let name = instance.store.to_string();
            if status.state == ReplicaState::Leader && is_of(&name, app) {
                let outcome =
                    self.compare_members(&instance, &status, &mut findings.differing).await;
                findings.add(&name, outcome);
            }
        }
        for (StoreInstance { store, .. }, status) in self.providers.each_side().statuses() {
            if is_of(&store.to_string(), app) {
                let peers: Vec<NodeId> = status.peers.iter().map(|peer| peer.node).collect();
                findings.damaged.extend(self.compare_peers(&store, peers).await);
            }
        }
    }

    async fn compare_members(
        &self,
        instance: &StoreInstance,
        before: &ReplicaStatus,
        differing: &mut Vec<(String, NodeId)>,
    ) -> Result<Vec<Damage>> {
        let (host, until) = (self.providers.replicas(), Instant::now() + COMPARISON_TIMEOUT);
        host.verify(instance).await;
        let mut last = before.last;
        let mut progressed = Instant::now();
        let after = loop {
            let status = host.status_of(self.state.id(), instance).await?;
            let status = status.context("its replica was removed during the comparison")?;
            if status.verified > before.verified {
                break status;
            }
            // A leader that can't read its own data gives up, and reports no end.
            ensure!(
                !host.is_damaged(instance),
                "its replicas can't be compared while the leader's is damaged"
            );
            if std::mem::replace(&mut last, status.last) != status.last {
                progressed = Instant::now();
            }
            let is_late = Instant::now() >= until.min(progressed + STALL_TIMEOUT);
            if status.state != ReplicaState::Leader || is_late {
                bail!("its leader has not finished comparing the replicas");
            }
            sleep(POLL_INTERVAL).await;
        };
        if let Some(problem) = after.problem {
            return Ok(vec![difference(&instance.store, problem, "see: wattle store ls")]);
        }
        // A replica that differs gives up its id.
        sleep(POLL_INTERVAL).await;
        let set = self.replica_set(instance).await.context("it is no longer declared")?;
        let now = host.status_of(self.state.id(), instance).await?.map(|status| status.members);
        let mut members = before.members.iter().map(|one| one.member).filter(|one| one.is_voter);
        let differs = members.find(|member| {
            now.iter().flatten().all(|one| one.member.id != member.id)
                || set.members.iter().any(|one| one.node == member.node && !one.role.works())
        });
        differing.extend(differs.map(|member| (instance.store.to_string(), member.node)));
        Ok(Vec::new())
    }

    async fn compare_peers(&self, store: &ComponentId, mut peers: Vec<NodeId>) -> Option<Damage> {
        let (host, me) = (self.providers.each_side(), self.state.id());
        for _ in 0..STABLE_QUERIES {
            let reports = self.ask(&peers, |node| host.status_of(node, store)).await;
            let own = host.status_of(me, store).await.ok()??;
            peers.retain(|peer| {
                let other = reports.get(peer).and_then(Option::as_ref);
                other.is_some_and(|other| {
                    other.writes == own.writes && other.checksum != own.checksum
                })
            });
            peers.first()?;
            sleep(POLL_INTERVAL).await;
        }
        let problem = format!(
            "it has seen the same writes as node {}, and has other data",
            peers.first()?.short()
        );
        Some(difference(
            store,
            problem,
            "check the disks of both nodes, and replace the faulty one",
        ))
    }
}

/// Whether `findings` show that the data under the name `storage` is incomplete.
pub(super) fn has_lost_data(findings: &Findings, storage: &ComponentId) -> bool {
    let name = storage.to_string();
    findings.damaged.iter().any(|found| found.is_lossy && found.store == name)
}

/// Adds `notes` to the `outcome` of a repair. A failure has them too, since the next attempt would not repeat them.
pub(super) fn with_notes(outcome: Result<Findings>, notes: Vec<String>) -> Result<Findings> {
    match outcome {
        Ok(findings) => Ok(Findings { notes, ..findings }),
        Err(error) if notes.is_empty() => Err(error),
        Err(error) => bail!("{error:#}; {}", notes.join("; ")),
    }
}

/// The damage of a replica whose files don't belong to its log.
pub(super) fn wrong_files(store: &str, why: &StampMismatch, has_peers: bool) -> Damage {
    let damage = Damage::lost(store, why.to_string());
    let otherwise = if has_peers { REMEDY } else { &damage.remedy };
    Damage { remedy: format!("put the files back; otherwise, {otherwise}"), ..damage }
}

fn difference(store: &ComponentId, problem: String, remedy: &str) -> Damage {
    Damage { store: store.to_string(), problem, remedy: remedy.into(), is_lossy: false }
}
