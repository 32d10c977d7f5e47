//! An operator's choice of the data with which a store continues.
//!
//! The operator may have confirmed long after the command line looked at the store, so each condition is checked again.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use tokio::time::{Instant, sleep};
use wattle_contracts::consensus::{ReplicaState, ReplicaStatus};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::{ReplicationMode, StoreInstance};
use wattle_mesh_core::consensus::FULL_LINE_SILENCE;
use wattle_mesh_core::stores::{StoreHold, declaration};
use wattle_node_api::{ContinueWith, NODE_IS_REVOKED, ReplicaSet};

use super::StoreAdmin;
use super::replica_sets::POLL_INTERVAL;

/// Time for replicas to notice that their leader has lost its majority, or is gone. A leader waits longest for its tiebreaker.
const STEP_DOWN_TIME: Duration = FULL_LINE_SILENCE.saturating_add(Duration::from_secs(5));

impl StoreAdmin {
    /// Continues `instance` on this node, `with` other data or else with its replica. Returns the new epoch of a group.
    pub(super) async fn take_over(
        &self,
        instance: &StoreInstance,
        with: Option<ContinueWith>,
    ) -> Result<Option<u64>> {
        ensure!(!self.state.is_told_revoked(), "nothing was changed: {NODE_IS_REVOKED}");
        let replicas = self.providers.replicas();
        match with {
            None => {
                self.until_leaderless(instance).await?;
                replicas.take_over(instance).await?;
            }
            Some(ContinueWith::LastCopy(name)) => {
                let set = self.until_leaderless(instance).await?;
                ensure!(
                    !set.has_whole_replica(),
                    "a replica of {instance} has returned, so nothing was changed: try again"
                );
                replicas.resume(instance, &name).await?;
            }
            Some(ContinueWith::ChosenCopy(name)) => self.switch_history(instance, &name).await?,
            Some(ContinueWith::Anew) => self.start_anew(instance).await?,
            Some(ContinueWith::Restored { is_dry_run }) => {
                let is_held = if is_dry_run {
                    self.state.hold_of(&instance.store) == Some(StoreHold::Restored)
                } else {
                    self.state.confirm_restored(&instance.store)?
                };
                ensure!(is_held, "the store does not wait for a confirmation after a restore");
                return Ok(None);
            }
        }

        tracing::warn!("an operator has made this node take over {instance}");
        self.own_epoch(instance).map(Some)
    }

    /// Continues with the copy `name`, and waits until the reachable replicas have stopped serving the other history.
    async fn switch_history(&self, instance: &StoreInstance, name: &ComponentId) -> Result<()> {
        let set = self.majority_set(instance).await?;
        let nodes: Vec<NodeId> = set.members.iter().map(|one| one.node).collect();
        self.providers.replicas().resume(instance, name).await?;

        let epoch = self.own_epoch(instance)?;
        let serves_other = |status: &ReplicaStatus| {
            status.state == ReplicaState::Leader && status.lineage.epoch().0 < epoch
        };
        let until = Instant::now() + STEP_DOWN_TIME;
        while self.ask_replicas(instance, &nodes).await.values().flatten().any(serves_other) {
            ensure!(
                Instant::now() < until,
                "{instance} continues with `{name}`, but its former leader still serves; see: wattle store ls"
            );
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Founds a store again whose replicas are all lost.
    async fn start_anew(&self, instance: &StoreInstance) -> Result<()> {
        let set = self.until_leaderless(instance).await?;
        ensure!(set.is_lost(), "a node has data of {instance}, so nothing was changed: try again");
        let desired = self.refresher.fresh_desired_state();
        let has_labels = instance.is_used_by(desired.labels())
            && declaration(&desired, instance).is_some_and(|spec| self.state.carries(&spec.on));
        ensure!(has_labels, "this node lacks the labels of {instance}, so nothing was changed");

        // A learner gives up the part that it has copied.
        let replicas = self.providers.replicas();
        let until = Instant::now() + STEP_DOWN_TIME;
        while !replicas.end_replica(instance).await? {
            ensure!(Instant::now() < until, "this node is still ending its replica: try again");
            sleep(POLL_INTERVAL).await;
        }
        replicas.found_anew(instance).await
    }

    /// The replicas of `instance`, once none of them has a leader.
    async fn until_leaderless(&self, instance: &StoreInstance) -> Result<ReplicaSet> {
        self.until_nodes_are_heard().await;
        let until = Instant::now() + STEP_DOWN_TIME;
        loop {
            let set = self.majority_set(instance).await?;
            ensure!(!set.quorum, "{instance} has a leader again, so nothing was changed");
            // Another replica may still hear from a leader that this node does not reach.
            let working = set.members.iter().filter(|one| one.role.works());
            let nodes: Vec<NodeId> = working.map(|one| one.node).collect();
            let reports = self.ask_replicas(instance, &nodes).await;
            // A tiebreaker may lead without serving.
            let me = self.state.id();
            let own = reports.get(&me).and_then(Option::as_ref).filter(|own| own.is_tiebreaker);
            let idle = own.and(self.state.mesh()).map(|mesh| mesh.first(me));
            let mut leaders = reports.values().flatten().filter_map(|status| status.leader);
            let Some(leader) = leaders.find(|leader| Some(*leader) != idle) else {
                return Ok(set);
            };
            if Instant::now() >= until {
                bail!("node {} still leads {instance}, so nothing was changed", leader.short());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn majority_set(&self, instance: &StoreInstance) -> Result<ReplicaSet> {
        let set = self.replica_set(instance).await;
        let set = set.filter(|set| set.mode == ReplicationMode::Majority);
        set.with_context(|| format!("{instance} is not a store in majority mode"))
    }

    fn own_epoch(&self, instance: &StoreInstance) -> Result<u64> {
        let mut all = self.providers.replicas().statuses().into_iter();
        let own = all.find(|one| one.instance == *instance);
        let own = own.context("another take-over has fenced this node; see: wattle store ls")?;
        Ok(own.status.lineage.epoch().0)
    }
}
