//! Keeps the desired state up to date with the records and the node's labels.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use wattle_contracts::id::{AppName, ComponentId};
use wattle_contracts::manifest::Process;
use wattle_contracts::record::{
    App, ProviderKind, ProviderSpec, RecordKey, StoreEpochs, TimerRuns,
};
use wattle_mesh_core::desired_state::{DesiredState, Target, app_of};
use wattle_mesh_net::{Mesh, RecordSnapshot, View};
use wattle_node_providers::backends::Backends;
use wattle_node_providers::backends::processes::Processes;
use wattle_node_storage::state::ArtifactStore;

use crate::publishers::PublisherPolicy;
use crate::restores;
use crate::running::Running;
use crate::state::{NodeState, probe_against};
use crate::store_homes::StoreHomes;
use crate::updates::Updates;

/// The records from which the desired state was built.
#[derive(Default)]
struct Known {
    /// Weak, so that the records need not be copied to be changed.
    records: Weak<RecordSnapshot>,
    /// Their change count at that time; `None` if all of them must be read.
    changes: Option<u64>,
}

impl Known {
    /// The apps that differ in `records`, if nothing but apps has changed.
    fn changed_apps(&self, records: &RecordSnapshot) -> Option<BTreeSet<AppName>> {
        let changed = records.changed_since(self.changes?)?.filter(|key| may_matter(key));
        changed.map(|key| app_of(key).cloned()).collect()
    }
}

/// Whether the desired state may depend on the record of `key`. An office gets the others from its sites all the time.
fn may_matter(key: &RecordKey) -> bool {
    !matches!(key, RecordKey::Cell(_) | RecordKey::Renewed(_))
        && !TimerRuns::is_key(key)
        && !StoreEpochs::is_key(key)
}

/// Rebuilds the desired state from the records, and ends what it no longer allows.
pub struct StateRefresher {
    state: Arc<NodeState>,
    policy: Arc<PublisherPolicy>,
    updates: Arc<Updates>,
    running: Arc<Running>,
    artifacts: ArtifactStore,
    homes: Arc<StoreHomes>,
    backends: Arc<Backends>,
    processes: Arc<Processes>,
    known: Mutex<Known>,
}

impl StateRefresher {
    /// A refresher that has read no records yet.
    #[expect(clippy::too_many_arguments, reason = "each handle is an argument of its own type")]
    pub fn new(
        state: Arc<NodeState>,
        policy: Arc<PublisherPolicy>,
        updates: Arc<Updates>,
        running: Arc<Running>,
        artifacts: ArtifactStore,
        homes: Arc<StoreHomes>,
        backends: Arc<Backends>,
        processes: Arc<Processes>,
    ) -> Self {
        Self {
            state,
            policy,
            updates,
            running,
            artifacts,
            homes,
            backends,
            processes,
            known: Mutex::default(),
        }
    }

    /// Calls `read` with the desired state, which is not replaced meanwhile.
    pub fn with_desired<T>(&self, read: impl FnOnce(&DesiredState) -> T) -> T {
        let _known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        read(&self.state.published())
    }

    /// Runs the `probe` of a new version of `app` against the desired state that counts once it has passed.
    pub async fn as_probed<F: Future>(&self, mesh: &Mesh, app: &AppName, probe: F) -> F::Output {
        let in_force = |one: &App| {
            self.updates.with(|rollouts| {
                if one.name == *app {
                    rollouts.in_force_for_probe(one)
                } else {
                    rollouts.in_force(one)
                }
            })
        };
        let changed = BTreeSet::from([app.clone()]);
        let probed = self.state.published().with_changed(
            changed,
            mesh.records().actionable(),
            in_force,
            self.state.now(),
        );
        probe_against(probed, probe).await
    }

    /// Updates the desired state from the records. They are read under the lock, so that an older state never replaces
    /// a newer one. Calls use the previous state meanwhile.
    pub fn refresh_desired_state(&self, mesh: &Mesh) {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let records = mesh.records();
        let before = self.state.published();
        // The labels of an invitation may be recorded after the start.
        if self.state.with_labels(|labels| labels != before.labels()) {
            *known = Known::default();
        }
        if Weak::ptr_eq(&known.records, &Arc::downgrade(&records)) {
            return;
        }
        let changed = known.changed_apps(&records);
        if changed.as_ref().is_some_and(BTreeSet::is_empty) {
            *known = Known { records: Arc::downgrade(&records), changes: Some(records.changes()) };
            return;
        }
        let is_of_apps_only = changed.is_some();
        let labels = self.state.with_labels(Clone::clone);
        let in_force = |app: &App| self.updates.in_force(app, (&records, &labels), &self.running);
        let desired = Arc::new(match changed {
            Some(apps) => {
                before.with_changed(apps, records.actionable(), in_force, self.state.now())
            }
            None => {
                self.updates.read(&records, &mesh.rights(), restores::read(mesh));
                DesiredState::of_node(
                    Some(self.state.id()),
                    records.actionable(),
                    &labels,
                    in_force,
                )
                .after(&before, self.state.now())
            }
        });
        let stored = |key: &RecordKey| records.get(key).map(|record| record.version);
        for digest in before.artifacts_replaced_by(&desired, stored) {
            self.artifacts.set_aside(digest);
        }
        self.homes.note(&desired);
        self.drop_undeclared_backends(&desired);
        self.state.publish_desired(Arc::clone(&desired));
        // Only publishers and revocations can forbid a component that is already running.
        if !is_of_apps_only {
            self.policy.stop_what_may_not_run(&desired);
        }
        *known = Known { records: Arc::downgrade(&records), changes: Some(records.changes()) };
        self.updates.wake();
    }

    /// Rebuilds the desired state when the app version that runs here has changed, but no record has.
    pub fn reconsider_desired_state(&self, mesh: &Mesh) {
        *self.known.lock().unwrap_or_else(PoisonError::into_inner) = Known::default();
        self.refresh_desired_state(mesh);
    }

    /// The desired state, refreshed with all records that this node has received.
    pub fn fresh_desired_state(&self) -> Arc<DesiredState> {
        if let Some(mesh) = self.state.mesh() {
            self.refresh_desired_state(mesh);
        }
        self.state.desired()
    }

    /// Drops backends that are no longer declared.
    fn drop_undeclared_backends(&self, desired: &DesiredState) {
        let is_declared = |provider: &ComponentId| match desired.target(provider) {
            Ok(Target::Provider(spec)) => self.may_still_run(desired, provider, spec),
            _ => false,
        };
        self.backends.retain(is_declared);
    }

    /// Whether a provider's process may keep running: its publisher may have been revoked, or its rules changed.
    fn may_still_run(
        &self,
        desired: &DesiredState,
        provider: &ComponentId,
        spec: &ProviderSpec,
    ) -> bool {
        let ProviderKind::Backend(backend) = &spec.kind else { return false };
        if backend.name != Process::BACKEND {
            return true;
        }
        let Some((digest, publisher)) = self.processes.signed(provider) else { return true };
        match self.policy.may_sign(desired, provider, backend, digest, publisher) {
            Ok(()) => true,
            Err(why) => {
                tracing::warn!(%provider, why = why.to_string(), "stopping the provider's process");
                false
            }
        }
    }
}

/// Keeps the desired state up to date until `stop`. This is separate from the scheduler, so that calls don't wait for
/// fetching and compiling.
pub async fn follow_records(refresher: Arc<StateRefresher>, mesh: Mesh, stop: CancellationToken) {
    let (mut records, mut view) = (mesh.watch_records(), mesh.watch_view());
    let has_new_labels = |view: &Arc<View>| {
        let own = view.node(refresher.state.id());
        own.is_some_and(|own| own.about.labels != *refresher.state.published().labels())
    };
    loop {
        let begun = Instant::now();
        records.mark_unchanged();
        refresher.refresh_desired_state(&mesh);
        refresher.state.wake_scheduler();
        // A rebuild grows with the state, and thousands of records may arrive in a row. Leave most of the time to
        // other work.
        tokio::time::sleep(begun.elapsed() * 4).await;
        tokio::select! {
            () = stop.cancelled() => return,
            changed = records.changed() => if changed.is_err() { return },
            is_closed = async { view.wait_for(has_new_labels).await.is_err() } => if is_closed { return },
        }
    }
}
