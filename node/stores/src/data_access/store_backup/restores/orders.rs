//! Carries out the orders for the stores that this node serves, and reports on them. [`wattle_mesh_core::restores`] decides.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use wattle_contracts::id::{ComponentId, LabelCondition as _};
use wattle_contracts::record::{
    RestoreReport, RestoreReports, RestoreState, RestoreWarning, StoreInstance,
};
use wattle_mesh_core::desired_state::Target;
use wattle_mesh_core::restores::{Readiness, RestoreGroup, RestorePoint, Restores};
use wattle_mesh_net::Mesh;
use wattle_node_base::restores::{self, StartCheck, newest_version};

use super::attempt::Attempt;
use super::shortened;
use crate::data_access::DataAccess;

/// Minimum interval between two checks of the records.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Maximum age of the preview of a site that waits. Each reads the whole store, so they become rarer with time.
const MAX_PREVIEW_AGE: Duration = Duration::from_secs(600);

/// Time for which an order is tried before an error or a missing point is reported: a new leader may still be getting it.
const PATIENCE: Duration = Duration::from_secs(8);

/// Time that a node gets to find the others of its site, before it reports that none has the store.
const JOIN_TIME: Duration = Duration::from_secs(30);

/// Interval between two checks while no order is open: this node may have become a store's leader.
const IDLE_INTERVAL: Duration = Duration::from_secs(15);

/// The stores of a group that this node serves, each with the id of its order, and whether the app is reverted.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Task(Vec<(StoreInstance, u64)>, bool);

/// This node's work on a [`Task`].
struct Progress {
    begun: Instant,
    /// The time of the next attempt, if there is to be one.
    next: Option<Instant>,
    /// The readiness of the group's other stores at the last check.
    others: Readiness,
    has_paused: bool,
    states: BTreeMap<StoreInstance, RestoreState>,
}

struct Executor<'a> {
    node: &'a DataAccess,
    mesh: &'a Mesh,
    starts: &'a dyn StartCheck,
    progress: BTreeMap<Task, Progress>,
    /// The migrations of the served stores that have withdrawn any, each with the count of replacements at that time.
    applied: BTreeMap<StoreInstance, (u64, BTreeMap<String, String>)>,
}

impl DataAccess {
    /// Carries out orders and tends the restore points until `stop`.
    pub fn follow_restores(
        self,
        mesh: Mesh,
        starts: Arc<dyn StartCheck>,
        stop: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let executor = Executor {
                node: &self,
                mesh: &mesh,
                starts: &*starts,
                progress: BTreeMap::new(),
                applied: BTreeMap::new(),
            };
            stop.run_until_cancelled(join(executor.run(), self.tend_points(&mesh))).await;
        })
    }

    /// Whether this node serves the embedded store `instance`.
    pub(super) fn serves_instance(&self, instance: &StoreInstance) -> bool {
        let store = &instance.store;
        let desired = self.state.published();
        let Ok(Target::Provider(spec)) = desired.target(store) else { return false };
        self.state.own_instance(store).as_ref() == Some(instance)
            && self.providers.serves_store(store, spec)
    }
}

impl Executor<'_> {
    async fn run(mut self) {
        let mut records = self.mesh.watch_records();
        let mut points = self.node.providers.restore_points().watch();
        let mut replacements = self.node.providers.restore_points().watch_replacements();
        loop {
            records.mark_unchanged();
            let restores = restores::read(self.mesh);
            let has_work = self.advance_all(&restores).await;
            let stores = self.stores(&restores);
            let is_reported = self.report(&stores, &restores).await;
            drop(restores);

            sleep(CHECK_INTERVAL).await;
            if has_work || !is_reported {
                continue;
            }
            tokio::select! {
                changed = records.changed() => if changed.is_err() { return },
                _ = points.changed() => {}
                _ = replacements.changed() => {}
                () = sleep(IDLE_INTERVAL), if !stores.is_empty() => {}
            }
        }
    }

    /// Advances all orders. Returns whether any may advance without a new record.
    async fn advance_all(&mut self, restores: &Restores) -> bool {
        let apps: BTreeSet<_> = restores.orders().map(|order| order.store.app.clone()).collect();
        let mut earlier = std::mem::take(&mut self.progress);
        let mut has_work = false;
        for app in apps {
            let declared = newest_version(self.mesh, &app);
            let groups = restores.groups(&declared, self.node.state.published().labels());
            for group in groups {
                has_work |= self.node.state.uptime() < JOIN_TIME
                    || group.members.iter().any(|(instance, _)| self.may_serve(instance));
                self.advance(&group, restores, &mut earlier).await;
            }
        }
        has_work
    }

    /// Makes an attempt at `group` if one is due by its `earlier` progress.
    async fn advance(
        &mut self,
        group: &RestoreGroup<'_>,
        restores: &Restores,
        earlier: &mut BTreeMap<Task, Progress>,
    ) {
        let mut attempt = Attempt::new(self.node, self.mesh, group);
        if attempt.local.is_empty() {
            return;
        }
        let is_reverted = attempt.is_reverted();
        let task = Task(
            attempt.local.iter().map(|(instance, order)| (instance.clone(), order.id)).collect(),
            is_reverted,
        );

        // The revert of a site follows its order at once. Without it, an attempt only finds out if there is nothing to do.
        let is_early = !is_reverted && !group.is_shared;
        let mut progress = earlier.remove(&task).unwrap_or_else(|| Progress::new(is_early));
        // This is much cheaper than an attempt, which reads the whole store.
        if progress.awaits_version() {
            progress.note_obstacle(attempt.startability(self.starts).await.obstacle());
        }
        if progress.is_due(attempt.others(restores)) {
            // No version is held back for a shared store, so the command reverts the app during its first pause.
            let may_pause = is_reverted || (group.is_shared && !progress.has_paused);
            let started = Instant::now();
            let outcome = attempt.run(restores, self.starts, may_pause).await;
            progress.note(attempt, outcome.err(), started);
            progress.states.retain(|_, state| !is_early || state.is_done());
        }
        self.progress.insert(task, progress);
    }

    /// The stores about which there may be something to report.
    fn stores(&self, restores: &Restores) -> BTreeSet<ComponentId> {
        let points = self.node.providers.restore_points().all();
        let failed =
            points.iter().filter(|point| point.failure.is_some()).map(|point| &point.instance);
        let others = restores.reported().chain(failed).map(|instance| &instance.store);
        restores.orders().map(|order| &order.store).chain(others).cloned().collect()
    }

    /// Updates this node's reports on `stores`, and returns whether the records have them.
    async fn report(&mut self, stores: &BTreeSet<ComponentId>, restores: &Restores) -> bool {
        let key = RestoreReports::key(self.node.state.id());
        let written =
            self.mesh.records().get(&key).and_then(RestoreReports::of).unwrap_or_default();
        let mut reports = written.clone();
        for store in stores {
            let Some(instance) = self.instance_of(store) else { continue };
            let own = written.stores.iter().find(|one| one.instance == instance);
            let states = self.states(&instance, restores, own);
            let warnings = self.warnings(&instance, restores).await;
            let is_concerned =
                instance.site.is_some() || own.is_some() || self.node.serves_instance(&instance);

            reports.stores.retain(|report| report.instance.store != *store);
            if is_concerned && (!states.is_empty() || warnings.is_some()) {
                reports.stores.push(RestoreReport { instance, states, warnings });
            }
        }

        reports.shorten();
        if reports != written
            && let Err(error) = self.mesh.put_record(key, reports.to_body()).await
        {
            tracing::debug!(%error, "can't report on the orders to restore stores");
            return false;
        }
        true
    }

    /// The states of the orders of `instance`, for the report that follows this node's `last` one.
    fn states(
        &self,
        instance: &StoreInstance,
        restores: &Restores,
        last: Option<&RestoreReport>,
    ) -> BTreeMap<u64, RestoreState> {
        let mut states = BTreeMap::new();
        let open = restores.open(instance);
        if !open.is_empty() && self.is_absent(instance) {
            states.extend(open.iter().map(|order| (order.id, RestoreState::NoStore)));
        }
        for (Task(orders, _), progress) in &self.progress {
            let id = orders.iter().find(|(of, _)| of == instance).map(|(_, id)| *id);
            states.extend(id.zip(progress.states.get(instance).cloned()));
        }

        // Each node repeats what is done, so that the site still knows it after any node is revoked.
        let known = last
            .into_iter()
            .flat_map(|last| last.states.clone())
            .chain(restores.report(instance).states);
        states.extend(known.filter(|(_, state)| state.is_done()));
        states
    }

    /// The warnings about `instance`, if this node serves it and has any to give or to replace.
    async fn warnings(
        &mut self,
        instance: &StoreInstance,
        restores: &Restores,
    ) -> Option<Vec<RestoreWarning>> {
        let known = self.applied.remove(instance);
        if !self.node.serves_instance(instance) {
            return None;
        }
        let store = self.node.restorable(&instance.store).ok()?;
        let mut warnings = RestorePoint::warnings(&store.points());

        if !restores.withdrawals(instance).is_empty() {
            // A query at each check would keep an idle store's replicas awake.
            let count = *store.shelf().watch_replacements().borrow();
            let applied = match known {
                Some((at, applied)) if at == count => applied,
                _ => store.migrations().await.ok()?,
            };
            warnings.extend(restores.returned(
                instance,
                &applied,
                &newest_version(self.mesh, &instance.store.app),
            ));
            self.applied.insert(instance.clone(), (count, applied));
        }
        (!warnings.is_empty() || restores.has_warnings(instance)).then_some(warnings)
    }

    /// The instance of `store` that this node uses in the app's newest version.
    fn instance_of(&self, store: &ComponentId) -> Option<StoreInstance> {
        let app = newest_version(self.mesh, &store.app);
        let per = app.providers.get(&store.name)?.per.as_deref();
        StoreInstance::of(store.clone(), per, self.node.state.published().labels())
    }

    /// Whether this node may come to serve `instance`.
    fn may_serve(&self, instance: &StoreInstance) -> bool {
        let desired = self.node.state.published();
        let is_selected = matches!(desired.target(&instance.store), Ok(Target::Provider(spec)) if spec.on.matches(desired.labels()));
        is_selected || self.node.serves_instance(instance)
    }

    /// Whether no node of this site can have `instance` in the version that runs here.
    fn is_absent(&self, instance: &StoreInstance) -> bool {
        if instance.site.is_none() || self.node.state.uptime() < JOIN_TIME {
            return false;
        }
        let desired = self.node.state.published();
        let Ok(Target::Provider(spec)) = desired.target(&instance.store) else {
            // A new node may not know yet which version its site runs.
            return desired
                .app(&instance.store.app)
                .is_some_and(|app| !app.components.is_empty() || !app.providers.is_empty());
        };

        let view = self.mesh.view();
        let mut labels = view.nodes.values().map(|node| &node.about.labels);
        let has_node = labels.any(|labels| instance.is_used_by(labels) && spec.on.matches(labels))
            || desired.homes().holders().any(|(held, _)| held == instance);
        !spec.kind.is_stateful() || !has_node
    }
}

impl Progress {
    fn new(is_early: bool) -> Self {
        let begun = Instant::now();
        let next = Some(if is_early { begun + PATIENCE } else { begun });
        Self { begun, next, others: Readiness::Unknown, has_paused: false, states: BTreeMap::new() }
    }

    /// Whether it is time for an attempt, or the `others` have advanced while only they were missing.
    fn is_due(&mut self, others: Readiness) -> bool {
        let has_advanced = others > std::mem::replace(&mut self.others, others);
        let is_ready = Readiness::of(self.states.values().map(Some)) == Readiness::Ready;
        self.next.is_some_and(|next| next <= Instant::now() || (has_advanced && is_ready))
    }

    /// Whether the stores wait only until the next version can start.
    fn awaits_version(&self) -> bool {
        let mut states = self.states.values();
        states.any(|state| matches!(state, RestoreState::Preparing | RestoreState::Unstartable(_)))
    }

    /// Adopts the `obstacle` to that version, or makes an attempt due if there is none.
    fn note_obstacle(&mut self, obstacle: Option<RestoreState>) {
        self.next = obstacle.is_none().then(Instant::now);
        // Its records and files may still be on their way.
        let reported = obstacle.filter(|_| self.begun.elapsed() >= PATIENCE);
        let state = reported.unwrap_or(RestoreState::Preparing);
        self.states.values_mut().for_each(|one| one.clone_from(&state));
    }

    /// Adopts the outcome of an `attempt`, and plans the next.
    fn note(&mut self, attempt: Attempt<'_>, error: Option<anyhow::Error>, started: Instant) {
        self.states = attempt.states;
        self.has_paused |= attempt.has_paused;

        // Each replacement keeps a point, so repeating a failed one would displace those that matter.
        let is_final = self
            .states
            .values()
            .any(|state| state.is_done() || matches!(state, RestoreState::Failed(_)));
        let age = self.begun.elapsed();
        let pause = (age / 4).min(MAX_PREVIEW_AGE).max(started.elapsed() * 10);
        self.next = (!is_final).then(|| Instant::now() + pause);

        if let Some(error) = error {
            self.states.retain(|_, state| *state != RestoreState::Ready);
            for (instance, _) in attempt.local.into_iter().filter(|_| age >= PATIENCE) {
                self.states
                    .entry(instance)
                    .or_insert_with(|| RestoreState::Failed(shortened(&error)));
            }
        }
        self.states.retain(|_, state| age >= PATIENCE || *state != RestoreState::NoPoint);
        if self.awaits_version() {
            self.note_obstacle(self.states.values().next().cloned());
        }
    }
}
