//! Carries out the orders for the stores that this node serves, and reports on them. [`wattle_mesh_core::restores`] decides.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Result;
use futures::future::{BoxFuture, join};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use wattle_contracts::audit::AuditEvent;
use wattle_contracts::id::{ComponentId, LabelCondition as _};
use wattle_contracts::record::{
    App, Record, RecordKey, RestoreOrder, RestorePreview, RestoreReport, RestoreReports,
    RestoreState, StoreInstance,
};
use wattle_mesh_core::desired_state::Target;
use wattle_mesh_core::restores::{PointCause, Restores, fits, may_discard};
use wattle_mesh_net::Mesh;

use super::{ALL_PARTS, databases_of};
use crate::data_access::DataAccess;

/// Minimum interval between two checks of the records.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Maximum age of the preview of a site that waits. Each reads the whole store, so they become rarer with time.
const MAX_PREVIEW_AGE: Duration = Duration::from_secs(600);

/// Time for which an order is tried before an error or a missing point is reported: a new leader may still be getting it.
const PATIENCE: Duration = Duration::from_secs(8);

/// Time that a node gets to find the others of its site, before it reports that none has the store.
const JOIN_TIME: Duration = Duration::from_secs(30);

/// Maximum length of a reported error, in characters.
const MAX_ERROR: usize = 400;

/// This node's work on one order.
struct Progress {
    begun: Instant,
    /// The time of the next attempt, if there is to be one.
    next: Option<Instant>,
    state: Option<RestoreState>,
}

struct Executor<'a> {
    node: &'a DataAccess,
    mesh: &'a Mesh,
    /// By instance, id of the order, and whether the declared app fits it.
    progress: BTreeMap<(StoreInstance, u64, bool), Progress>,
}

impl DataAccess {
    /// Carries out orders and tends the restore points until `stop`.
    pub fn follow_restores(self, mesh: Mesh, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let executor = Executor { node: &self, mesh: &mesh, progress: BTreeMap::new() };
            stop.run_until_cancelled(join(executor.run(), self.tend_points(&mesh))).await;
        })
    }
}

impl Executor<'_> {
    async fn run(mut self) {
        let mut records = self.mesh.watch_records();
        loop {
            records.mark_unchanged();
            let has_work = self.check().await;
            sleep(CHECK_INTERVAL).await;
            if !has_work && records.changed().await.is_err() {
                return;
            }
        }
    }

    /// Advances all orders. Returns whether any may advance without a new record.
    async fn check(&mut self) -> bool {
        let restores = Restores::of(self.mesh.records().iter());
        let stores: BTreeSet<_> = restores.orders().map(|order| order.store.clone()).collect();
        let key = RestoreReports::key(self.node.state.id());
        let written =
            self.mesh.records().get(&key).and_then(RestoreReports::of).unwrap_or_default();

        let mut reports = written.clone();
        let mut has_work = false;
        for store in stores {
            let Some((app, instance)) = self.declared(&store) else { continue };
            let open = restores.open(&instance);
            // Each node repeats what is done, so that the site still knows it after any node is revoked.
            let mut states = restores.report(&instance).states;
            states.retain(|_, state| state.is_done());
            for order in open {
                let state = if self.serves(&store) {
                    self.advance(order, &instance, &app, &restores).await
                } else {
                    self.is_absent(&instance).then_some(RestoreState::NoStore)
                };
                has_work |= state != Some(RestoreState::NoStore);
                states.extend(state.map(|state| (order.id, state)));
            }

            reports.stores.retain(|report| report.instance.store != store);
            if !states.is_empty()
                && (instance.site.is_some()
                    || self.serves(&store)
                    || written.stores.iter().any(|one| one.instance == instance))
            {
                reports.stores.push(RestoreReport { instance, states });
            }
        }

        reports.shorten();
        if reports != written
            && let Err(error) = self.mesh.put_record(key, reports.to_body()).await
        {
            tracing::debug!(%error, "can't report on the orders to restore stores");
            return true;
        }
        has_work
    }

    /// Makes an attempt at `order` if one is due, and returns the state to report.
    async fn advance(
        &mut self,
        order: &RestoreOrder,
        instance: &StoreInstance,
        declared: &App,
        restores: &Restores,
    ) -> Option<RestoreState> {
        // A site's data goes back only if its app can follow. The command line reverts the app of a shared store afterwards.
        let may_replace = instance.site.is_none() || fits(order, declared);
        let now = Instant::now();
        let next = if may_replace { now } else { now + PATIENCE };
        let first = Progress { begun: now, next: Some(next), state: None };
        let progress =
            self.progress.entry((instance.clone(), order.id, may_replace)).or_insert(first);
        if progress.next.is_none_or(|next| next > now) {
            return progress.state.clone();
        }

        let is_alone = restores.awaited(declared, self.node.state.published().labels()) <= 1;
        let is_allowed =
            |preview: &RestorePreview| may_replace && may_discard(order, preview, is_alone);
        let outcome = attempt(self.node, order, restores, &is_allowed).await;
        let age = progress.begun.elapsed();
        let pause = (age / 4).min(MAX_PREVIEW_AGE).max(now.elapsed() * 10);
        // Each replacement keeps a point, so repeating a failed one would displace those that matter.
        let is_final = matches!(&outcome, Ok(state) if state.is_done() || matches!(state, RestoreState::Failed(_)));
        progress.next = (!is_final).then(|| Instant::now() + pause);
        let failed = |why: String| RestoreState::Failed(why.chars().take(MAX_ERROR).collect());
        progress.state = match outcome {
            // Without a fitting app, it only finds out whether there is nothing to do, as at a new site.
            _ if !may_replace && !is_final => None,
            Err(_) | Ok(RestoreState::NoPoint) if age < PATIENCE => None,
            Err(error) => Some(failed(format!("{error:#}"))),
            Ok(RestoreState::Failed(why)) => Some(failed(why)),
            Ok(state) => Some(state),
        };
        progress.state.clone()
    }

    /// The newest declaration of the app of `store`, and the instance that this node uses.
    fn declared(&self, store: &ComponentId) -> Option<(App, StoreInstance)> {
        let records = self.mesh.records();
        let app = records.get(&RecordKey::App(store.app.clone())).and_then(Record::app)?;
        let per = app.providers.get(&store.name)?.per.as_deref();
        let state = &self.node.state;
        let by_labels = || StoreInstance::of(store.clone(), per, state.published().labels());
        Some((app.alone(), state.own_instance(store).or_else(by_labels)?))
    }

    fn serves(&self, store: &ComponentId) -> bool {
        let desired = self.node.state.published();
        matches!(desired.target(store), Ok(Target::Provider(spec)) if spec.kind.is_stateful() && self.node.providers.serves_store(store, spec))
    }

    /// Whether no node of this site can have `instance` in the version that runs here.
    fn is_absent(&self, instance: &StoreInstance) -> bool {
        if instance.site.is_none() || self.node.state.uptime() < JOIN_TIME {
            return false;
        }
        let desired = self.node.state.published();
        let Ok(Target::Provider(spec)) = desired.target(&instance.store) else { return true };
        let view = self.mesh.view();
        let mut labels = view.nodes.values().map(|node| &node.about.labels);
        !spec.kind.is_stateful()
            || !labels.any(|labels| instance.is_used_by(labels) && spec.on.matches(labels))
    }
}

async fn attempt(
    node: &DataAccess,
    order: &RestoreOrder,
    restores: &Restores,
    is_allowed: &(dyn Fn(&RestorePreview) -> bool + Sync),
) -> Result<RestoreState> {
    let store = node.restorable(&order.store)?;
    // A migration that has not seen the order must end first, or the store would get it after being found without it.
    let contents = store.store.open().await?;
    drop(store.hold_writers(&contents, &databases_of(&contents)?).await?);

    let comparison = match store.compare_for(order, restores).await? {
        Ok(comparison) if is_allowed(&comparison.preview) => comparison,
        Ok(comparison) => return Ok(RestoreState::Unconfirmed(comparison.preview)),
        Err(state) => return Ok(state),
    };
    node.audit.note(AuditEvent::StoreAccessed {
        store: order.store.clone(),
        part: ALL_PARTS.into(),
        operation: format!("restore, order {}", order.id),
        operator: None,
        from: None,
    });
    store.replace(comparison, PointCause::Order).await
}
