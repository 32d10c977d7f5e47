//! Moves a `majority` store, by a change of its members.
//!
//! The leader adds the new node and hands over to it, and that node removes a surplus replica. No record is written, and each
//! step leaves a working group, so an interrupted move needs no recovery.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::{ProviderSpec, ReplicationMode, StoreInstance};
use wattle_mesh_core::routing::carries;
use wattle_node_api::{MoveStatus, ReplicaRole, ReplicaSet};

use super::StoreAdmin;
use super::requests::check_moves;

/// Timeout of a move while no data is being copied.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The interval at which the replicas are asked about a move.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

impl StoreAdmin {
    /// Checks that the replicated `store` can move to the node `to`. Returns the store of that node's site, and its leader.
    pub async fn plan_group_move(
        &self,
        store: &ComponentId,
        to: NodeId,
    ) -> Result<(StoreInstance, NodeId)> {
        let declared = self.declared_providers().into_iter().find(|(id, _)| id == store);
        let (_, spec) = declared.with_context(|| format!("no store `{store}` is declared"))?;
        self.state.await_versions(&[to]).await;
        let instance = self.instance_for(store, &spec, to)?;
        let (leader, set) = self.leader_of(&instance).await?;
        if let Some(why) = self.why_stranded(&instance, &spec, &set) {
            bail!("{instance} can't move: {why}");
        }

        self.state.await_versions(&[leader]).await;
        for node in [leader, to] {
            ensure!(
                self.state.reads_0_4(node),
                "{instance} can't move: node {} is not known to have completed an upgrade to Wattle 0.4; upgrade it, or \
                 change the store's `on`",
                self.state.node_name(node)
            );
        }
        Ok((instance, leader))
    }

    /// Makes `to` the leader of a store that this node leads. The move is cancelled if the caller disconnects.
    pub(super) async fn move_group(
        self: &Arc<Self>,
        store: &ComponentId,
        to: NodeId,
    ) -> Result<mpsc::Receiver<MoveStatus>> {
        let (instance, leader) = self.plan_group_move(store, to).await?;
        ensure!(leader == self.state.id(), "{instance} has another leader now; try again");
        ensure!(
            !self.keyvalue.is_leaving(&store.to_string()),
            "`{store}` is being copied; try again afterwards"
        );
        if let Some(other) = self.providers.switched_to(store) {
            bail!(
                "`{store}` was switched to `{other}`, which has its data: there is nothing to move"
            );
        }

        let (status, lines) = mpsc::channel(1);
        let stores = Arc::clone(self);
        tokio::spawn(async move {
            let replicas = stores.providers.replicas();
            replicas.move_to(&instance, Some(to)).await;
            let outcome = tokio::select! {
                outcome = stores.until_moved(&instance, to) => outcome,
                () = status.closed() => Err(anyhow!("the operator has disconnected")),
            };

            let last = match outcome {
                Ok(()) => {
                    tracing::info!("{instance} has moved to node {}", stores.state.node_name(to));
                    MoveStatus::Moved { to }
                }
                Err(error) => {
                    replicas.move_to(&instance, None).await;
                    let why = format!("the move of {instance} was not completed: {error:#}");
                    tracing::info!("{why}");
                    MoveStatus::Failed { why }
                }
            };
            _ = status.send(last).await;
        });
        Ok(lines)
    }

    /// The node that leads `instance`, and all replicas.
    pub(super) async fn leader_of(&self, instance: &StoreInstance) -> Result<(NodeId, ReplicaSet)> {
        let leader = self.replica_set(instance).await.and_then(|set| Some((set.leader?, set)));
        leader.with_context(|| format!("{instance} has no reachable leader; see: wattle store ls"))
    }

    /// The instance of `store` of which the node `to` may have a replica.
    fn instance_for(
        &self,
        store: &ComponentId,
        spec: &ProviderSpec,
        to: NodeId,
    ) -> Result<StoreInstance> {
        ensure!(
            spec.replication_mode() != Some(ReplicationMode::EachSide),
            "`{store}` is an each-side store: to move its replicas, change its `on` or the labels of a node"
        );

        let view = self.state.view()?;
        let name = self.state.node_name(to);
        let node = view.node(to).with_context(|| format!("node {name} is not known here"))?;
        check_moves(self.state.mesh_started()?, Some(node), true)
            .map_err(|why| anyhow!("`{store}` can't move: node {name} {why}"))?;
        ensure!(
            carries(&node.about.labels, &spec.on),
            "node {name} does not carry the labels that `{store}` asks for, {:#}; change them in the app first",
            spec.on
        );

        let per = spec.per.as_deref();
        StoreInstance::of(store.clone(), per, &node.about.labels).with_context(|| {
            let label = per.unwrap_or_default();
            format!("`{store}` moves only within a site, and node {name} lacks the label `{label}`")
        })
    }

    async fn until_moved(&self, instance: &StoreInstance, to: NodeId) -> Result<()> {
        let mut until = Instant::now() + STALL_TIMEOUT;
        let mut involved = BTreeSet::from([self.state.id()]);
        loop {
            let set = self.replica_set(instance).await.context("it is no longer declared")?;
            involved.extend(set.members.iter().map(|one| one.node));
            match set.leader {
                Some(leader) if leader == to && set.settled => {
                    // A removed replica is no longer announced while it still deletes its data.
                    let mut former = Vec::from_iter(involved.iter().copied());
                    former.retain(|node| set.members.iter().all(|one| one.node != *node));
                    let reports = self.ask_replicas(instance, &former).await;
                    if reports.values().all(Option::is_none) || Instant::now() >= until {
                        return Ok(());
                    }
                }
                // Only this node knew of the move.
                Some(leader) if leader != to && leader != self.state.id() => {
                    bail!("node {} has become its leader; try again", self.state.node_name(leader));
                }
                _ => {}
            }

            let target = set.members.iter().find(|one| one.node == to && one.reachable);
            let problem = target.and_then(|one| one.problem.as_deref());
            let is_copying = target.is_some_and(|one| one.role == ReplicaRole::Learner);
            if set.quorum && is_copying && problem.is_none() {
                until = Instant::now() + STALL_TIMEOUT;
            }
            ensure!(
                Instant::now() < until,
                "{}; see: wattle store ls",
                problem.unwrap_or("its replicas make no progress")
            );
            sleep(CHECK_INTERVAL).await;
        }
    }
}
