//! An operator's request to continue a store that has no quorum.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use tokio::time::{Instant, sleep};
use wattle_contracts::id::NodeId;
use wattle_contracts::record::{ReplicationMode, StoreInstance};
use wattle_node_api::NODE_IS_REVOKED;

use super::StoreAdmin;
use super::replica_sets::POLL_INTERVAL;

/// Time for replicas to notice that their leader has lost its majority, or is gone.
const STEP_DOWN_TIME: Duration = Duration::from_secs(10);

impl StoreAdmin {
    /// Makes this node's replica the only voter of `instance`, unless a leader serves it.
    pub(super) async fn take_over(&self, instance: &StoreInstance) -> Result<()> {
        ensure!(!self.state.is_told_revoked(), "nothing was changed: {NODE_IS_REVOKED}");
        let until = Instant::now() + STEP_DOWN_TIME;
        loop {
            let set = self
                .replica_set(instance)
                .await
                .filter(|set| set.mode == ReplicationMode::Majority);
            let set = set.with_context(|| format!("{instance} is not a store in majority mode"))?;
            ensure!(!set.quorum, "{instance} has a leader again, so nothing was changed");
            // Another replica may still hear from a leader that this node does not reach.
            let working = set.members.iter().filter(|one| one.role.works());
            let nodes: Vec<NodeId> = working.map(|one| one.node).collect();
            let reports = self.ask_replicas(instance, &nodes).await;
            let Some(leader) = reports.values().flatten().find_map(|status| status.leader) else {
                break;
            };
            if Instant::now() >= until {
                bail!("node {} still leads {instance}, so nothing was changed", leader.short());
            }
            sleep(POLL_INTERVAL).await;
        }
        self.providers.replicas().take_over(instance).await?;
        tracing::warn!("an operator has made this node take over {instance}");
        Ok(())
    }
}
