//! One attempt at restoring the stores of a [`RestoreGroup`] that this node serves.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use tokio::time::{Instant, sleep};
use wattle_contracts::audit::{AccessOutcome, AuditEvent};
use wattle_contracts::record::{
    RestoreOrder, RestoreReport, RestoreReports, RestoreState, StoreInstance,
};
use wattle_mesh_core::restores::{
    Readiness, RestoreGroup, Restores, Startability, fits, may_discard,
};
use wattle_mesh_core::rollout::site_label;
use wattle_mesh_net::Mesh;
use wattle_node_base::restores::{self, StartCheck, newest_version};

use super::{ALL_PARTS, Comparison, Restorable, databases_of};
use crate::data_access::DataAccess;

/// Time for which writers wait for the other stores and the app's version, beyond the time that the attempt has taken.
const MAX_PAUSE: Duration = Duration::from_secs(8);

/// Interval between two checks of the records during that time.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) struct Attempt<'a> {
    node: &'a DataAccess,
    mesh: &'a Mesh,
    /// The members of the group that this node serves.
    pub(super) local: Vec<(StoreInstance, &'a RestoreOrder)>,
    /// Its other members.
    remote: Vec<(StoreInstance, &'a RestoreOrder)>,
    /// The outcome for each local store so far.
    pub(super) states: BTreeMap<StoreInstance, RestoreState>,
    /// Whether it has made writers wait.
    pub(super) has_paused: bool,
}

impl<'a> Attempt<'a> {
    pub(super) fn new(node: &'a DataAccess, mesh: &'a Mesh, group: &RestoreGroup<'a>) -> Self {
        let (local, remote) =
            group.members.iter().cloned().partition(|(instance, _)| node.serves_instance(instance));
        Self { node, mesh, local, remote, states: BTreeMap::new(), has_paused: false }
    }

    /// The readiness of the stores on other nodes.
    pub(super) fn others(&self, restores: &Restores) -> Readiness {
        Readiness::of(self.remote.iter().map(|(instance, order)| restores.state(order, instance)))
    }

    /// Whether the app's version fits the restored data. Without sites, a revert may have been rolled back.
    pub(super) fn is_reverted(&self) -> bool {
        let desired = self.node.refresher.fresh_desired_state();
        self.local.iter().all(|(_, order)| {
            let declared = newest_version(self.mesh, &order.store.app);
            let is_in_force = || desired.app(&declared.name).is_some_and(|app| fits(order, app));
            fits(order, &declared) && (site_label(&declared).is_some() || is_in_force())
        })
    }

    /// Whether the version that follows the restore can start.
    pub(super) async fn startability(&self, starts: &dyn StartCheck) -> Startability {
        let mut all = Vec::new();
        for (instance, order) in &self.local {
            all.push(starts.check(self.mesh, instance, order).await);
        }
        Startability::of_all(all)
    }

    /// Finds the state of each store, and restores them if all are ready and it `may_pause`.
    pub(super) async fn run(
        &mut self,
        restores: &Restores,
        starts: &dyn StartCheck,
        may_pause: bool,
    ) -> Result<()> {
        let begun = Instant::now();
        let mut stores = Vec::new();
        let mut comparisons = Vec::new();
        for (instance, order) in &self.local {
            let store = self.node.restorable(&order.store)?;
            let state = match compare(&store, order, restores).await? {
                Ok(comparison) if may_discard(order, &comparison.preview) => {
                    comparisons.push(comparison);
                    RestoreState::Ready
                }
                Ok(comparison) => RestoreState::Unconfirmed(comparison.preview),
                Err(state) => state,
            };
            self.states.insert(instance.clone(), state);
            stores.push(store);
        }
        // A store that is done may have another order, so that case ends the attempt too.
        if !may_pause || comparisons.len() < stores.len() {
            return Ok(());
        }
        if let Some(state) = self.startability(starts).await.obstacle() {
            self.states.values_mut().for_each(|one| one.clone_from(&state));
            return Ok(());
        }
        if self.others(restores) < Readiness::Ready {
            return Ok(());
        }

        self.has_paused = true;
        let mut paused = Vec::new();
        for (store, comparison) in stores.iter().zip(comparisons) {
            match store.pause(comparison).await? {
                Ok(one) => paused.push(one),
                Err(state) => {
                    self.states.insert(store.instance.clone(), state);
                    return Ok(());
                }
            }
        }
        if !self.await_others(Instant::now() + MAX_PAUSE + begun.elapsed()).await? {
            return Ok(());
        }

        for ((store, paused), (instance, order)) in stores.iter().zip(paused).zip(&self.local) {
            self.audit(order, AccessOutcome::Requested);
            let state = store.replace(paused, Some(order)).await;
            self.audit(
                order,
                AccessOutcome::ended(state.as_ref().is_ok_and(RestoreState::is_done)),
            );
            self.states.insert(instance.clone(), state?);
        }
        Ok(())
    }

    fn audit(&self, order: &RestoreOrder, outcome: AccessOutcome) {
        self.node.audit.note(AuditEvent::StoreAccessed {
            store: order.store.clone(),
            part: ALL_PARTS.into(),
            operation: format!("restore, order {}", order.id),
            outcome: Some(outcome),
            operator: None,
            from: None,
        });
    }

    /// Waits until the other stores are paused and the app is reverted, and returns whether that was in time.
    async fn await_others(&self, until: Instant) -> Result<bool> {
        if !self.remote.is_empty() || !self.is_reverted() {
            self.report_pause().await?;
        }
        loop {
            let restores = restores::read(self.mesh);
            let stands =
                self.local.iter().all(|(instance, order)| restores.open(instance).contains(order));
            let others = self.others(&restores);
            if !stands || others == Readiness::Blocked {
                return Ok(false);
            }
            if others == Readiness::Paused && self.is_reverted() {
                return Ok(true);
            }
            if Instant::now() >= until {
                return Ok(false);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn report_pause(&self) -> Result<()> {
        let key = RestoreReports::key(self.node.state.id());
        let mut reports =
            self.mesh.records().get(&key).and_then(RestoreReports::of).unwrap_or_default();
        for (instance, order) in &self.local {
            let states = BTreeMap::from([(order.id, RestoreState::Paused)]);
            match reports.stores.iter_mut().find(|report| report.instance == *instance) {
                Some(report) => report.states.extend(states),
                None => reports.stores.push(RestoreReport {
                    instance: instance.clone(),
                    states,
                    warnings: None,
                }),
            }
        }

        reports.shorten();
        self.mesh.put_record(key, reports.to_body()).await?;
        Ok(())
    }
}

async fn compare(
    store: &Restorable,
    order: &RestoreOrder,
    restores: &Restores,
) -> Result<Result<Comparison, RestoreState>> {
    // A migration that has not seen the order must end first, or the store would get it after being found without it.
    let contents = store.store.open().await?;
    drop(store.hold_writers(&contents, &databases_of(&contents)?).await?);
    store.compare_for(order, restores).await
}
