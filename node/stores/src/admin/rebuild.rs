//! Carries out the orders of `wattle site rebuild`: continues a lost store once its site has a new machine.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use wattle_contracts::record::{RebuildSource, ReplicationMode, StoreInstance, StoreRebuild};
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::roster::rebuild::{LostStore, has_left};
use wattle_mesh_core::stores::{declaration, may_serve};
use wattle_node_api::ContinueWith;
use wattle_node_base::store_homes::home_in;

use super::StoreAdmin;

/// The interval of steps while an order waits, and the pause after a failure.
const STEP_INTERVAL: Duration = Duration::from_millis(500);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Carries out this node's part of rebuilds until `stop`.
pub async fn rebuild_sites(stores: Arc<StoreAdmin>, stop: CancellationToken) {
    let mut changes = stores.state.watch_desired();
    let steps = async {
        loop {
            changes.mark_unchanged();
            match stores.step_rebuilds().await {
                Some(pause) => sleep(pause).await,
                None => _ = changes.changed().await,
            }
        }
    };
    stop.run_until_cancelled(Box::pin(steps)).await;
}

impl StoreAdmin {
    /// Continues the stores that are due. Returns the pause before the next step, unless only a record can bring work.
    async fn step_rebuilds(&self) -> Option<Duration> {
        let mut pause = None;
        for instance in self.state.published().homes().rebuilds().keys() {
            // A take-over takes its time, and a site may be closed or rebuilt again meanwhile.
            let desired = self.state.published();
            let Some(order) = desired.homes().rebuilds().get(instance) else { continue };
            let Some((with, lost)) = self.own_part(&desired, instance, order) else { continue };
            if lost.epoch > order.after {
                continue;
            }

            pause = pause.max(Some(STEP_INTERVAL));
            if lost.is_due(order)
                && let Err(error) = self.take_over(instance, with).await
            {
                tracing::warn!(
                    "can't continue {instance} in its rebuilt site: {error:#}; trying again"
                );
                pause = Some(RETRY_INTERVAL);
            }
        }
        pause
    }

    /// The data with which this node is to take `instance` over, and its view of that store; `None` if it has no part.
    fn own_part(
        &self,
        desired: &DesiredState,
        instance: &StoreInstance,
        order: &StoreRebuild,
    ) -> Option<(Option<ContinueWith>, LostStore)> {
        let spec = declaration(desired, instance)?;
        if spec.replication_mode() != Some(ReplicationMode::Majority)
            || desired.closed_sites().owns(instance)
        {
            return None;
        }
        let mesh = self.state.mesh()?;
        let replicas = self.providers.replicas();
        let epochs = replicas.epochs();
        let histories = epochs.of(instance, desired.deletions());
        // The store that the order was about has been deleted since.
        if histories.incarnation() != order.after.incarnation() {
            return None;
        }

        let me = self.state.id();
        let with = match &order.source {
            RebuildSource::Replica { node, kept_as } if mesh.present(*node) == me => {
                kept_as.clone().map(ContinueWith::LastCopy)
            }
            // The elected home founds a store by itself only if no record names an earlier group.
            RebuildSource::Empty
                if instance.is_used_by(desired.labels())
                    && home_in(desired, &instance.store) == Some(me)
                    && histories.current().is_some() =>
            {
                Some(ContinueWith::Anew)
            }
            _ => return None,
        };

        let own = replicas.statuses().into_iter().find(|one| one.instance == *instance);
        let members = own.iter().flat_map(|own| &own.status.members).map(|one| one.member);
        let mut others = members.filter(|one| !one.is_tiebreaker && mesh.present(one.node) != me);
        let rights = mesh.rights();
        let known = own.iter().map(|own| own.status.lineage.epoch());
        let lost = LostStore {
            epoch: known.fold(histories.floor(), Ord::max),
            has_replica: others.any(|one| !has_left(&rights, one.node, instance)),
            has_new_machine: mesh
                .view()
                .alive()
                .any(|node| may_serve(instance, spec, &node.about.labels)),
        };
        Some((with, lost))
    }
}
