//! Applies the migrations of the SQL providers that this node serves, each set in a task of its own.
//! [`wattle_mesh_core::migrations`] decides when.

mod job;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;
use wattle_contracts::id::{ComponentId, Digest};
use wattle_contracts::provider::{MigrationStatus, SqlError, SqlErrorKind};
use wattle_contracts::wire::reasons::Reason;
use wattle_mesh_core::desired_state::{DesiredState, Target};
use wattle_mesh_core::migrations::Schema;
use wattle_mesh_core::rollout::Outcome;
use wattle_mesh_net::Mesh;
use wattle_node_base::pace::Pace;

use self::job::{Job, JobState};
use super::ProviderHost;
use super::backend_health::watches;

/// Time for which a request for the status waits for the migrations to end.
const STATUS_WAIT: Duration = Duration::from_secs(1);

/// Interval between two checks of the jobs, while any provider has migrations.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Time after the last request at which migrations on trial are rolled back: no start waits for them any more.
const LEASE: Duration = Duration::from_secs(30);

/// The same time once their update has failed here. They block the writes of the previous version.
const LEASE_AFTER_FAILURE: Duration = Duration::from_secs(3);

/// The jobs of each provider: at most one for each version in its app's record.
#[derive(Default)]
pub(super) struct MigrationJobs(Mutex<BTreeMap<ComponentId, Vec<Job>>>);

impl MigrationJobs {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<ComponentId, Vec<Job>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Forgets the failed jobs of a provider, so that they are tried again at once.
    pub(super) fn forget_failed(&self, provider: &ComponentId) {
        if let Some(jobs) = self.lock().get_mut(provider) {
            jobs.retain(|job| !job.has_failed());
        }
    }

    /// Forgets the jobs of a provider whose databases are replaced or deleted.
    pub(super) fn forget(&self, provider: &ComponentId) {
        self.lock().remove(provider);
    }

    /// The providers that are being migrated or have failed to, each with the text for this node's statement.
    pub(super) fn reports(&self) -> Vec<(ComponentId, String)> {
        let all = self.lock();
        let report = |jobs: &[Job]| jobs.iter().rev().find_map(Job::report);
        all.iter().filter_map(|(provider, jobs)| Some((provider.clone(), report(jobs)?))).collect()
    }
}

impl ProviderHost {
    /// Whether a statement for `provider` has to [wait](Self::wait_for_schema) for migrations.
    pub(crate) fn lacks_schema(&self, desired: &DesiredState, provider: &ComponentId) -> bool {
        Schema::due(desired, provider).is_some_and(|schema| {
            let all = self.migrations.lock();
            !all.get(provider)
                .into_iter()
                .flatten()
                .any(|job| job.is_for(schema) && job.is_applied())
        })
    }

    /// Waits until the databases of `provider` may run a component's statement.
    pub(crate) async fn wait_for_schema(
        self: &Arc<Self>,
        desired: &DesiredState,
        provider: &ComponentId,
        until: Instant,
    ) -> Result<(), SqlError> {
        let Some(schema) = Schema::due(desired, provider) else { return Ok(()) };
        let mut state = self.start_migrations(desired, provider, schema);
        // A version that needs the missing migrations does not start, and the one before it keeps its database.
        let has_previous = Schema::has_previous(desired, provider);
        let may_run = |state: &JobState| match state {
            JobState::Applied(_) => true,
            JobState::Failed { is_restored: true, .. } => false,
            JobState::Fetching { is_fresh, .. } | JobState::Failed { is_fresh, .. } => {
                !is_fresh || has_previous
            }
            JobState::Running(_) | JobState::Unreachable(_) => false,
        };
        _ = timeout_at(until, state.wait_for(|state| may_run(state) || !state.is_in_progress()))
            .await;
        let state = state.borrow();
        match &*state {
            state if may_run(state) => Ok(()),
            JobState::Applied(_) => Ok(()),
            JobState::Unreachable(why) => Err(SqlError::new(SqlErrorKind::Unavailable, why)),
            JobState::Failed { why, .. } => {
                Err(SqlError::new(SqlErrorKind::Unavailable, Reason::MigrationFailed.with(why)))
            }
            JobState::Running(step) | JobState::Fetching { step, .. } => Err(SqlError::new(
                SqlErrorKind::Busy,
                format!("the database is {}", Reason::Migrating.with(step)),
            )),
        }
    }

    /// Applies the schema `id` for a start on any node, unless that has been done, and returns the status. It is `None` if
    /// this node does not serve the provider.
    pub(crate) async fn migrate(
        self: &Arc<Self>,
        provider: &ComponentId,
        id: Digest,
    ) -> Option<MigrationStatus> {
        let desired = self.refresher.fresh_desired_state();
        let Some((schema, spec)) = Schema::find(&desired, provider, id) else {
            return Some(MigrationStatus::NotDeclared);
        };
        if !self.serves_store(provider, spec) {
            return None;
        }
        Some(status(self.start_migrations(&desired, provider, schema)).await)
    }

    /// The status of the migrations in the artifact `digest`, for an operator. This applies none before they are due.
    pub(super) async fn status_of_migrations(
        self: &Arc<Self>,
        provider: &ComponentId,
        digest: Digest,
    ) -> MigrationStatus {
        let desired = self.refresher.fresh_desired_state();
        let is_served = matches!(desired.target(provider), Ok(Target::Provider(spec)) if self.serves_store(provider, spec));
        let is_asked = |schema: &Schema<'_>| schema.migrations.digest == digest;
        if let Some(schema) = Schema::due(&desired, provider).filter(is_asked) {
            // From a deposed leader, `NotDue` would end the wait before the next leader has tried them.
            if !is_served {
                return MigrationStatus::NotDeclared;
            }
            return status(self.start_migrations(&desired, provider, schema)).await;
        }
        let declared = desired
            .update(&provider.app)
            .and_then(|update| update.declared.providers.get(&provider.name));
        if declared.and_then(Schema::of).as_ref().is_some_and(is_asked) {
            MigrationStatus::NotDue
        } else {
            MigrationStatus::NotDeclared
        }
    }

    /// The state of the job for `schema`, which is started unless there is a valid one.
    fn start_migrations(
        self: &Arc<Self>,
        desired: &DesiredState,
        provider: &ComponentId,
        schema: Schema<'_>,
    ) -> watch::Receiver<JobState> {
        let declared = desired.version(&provider.app);
        let mut all = self.migrations.lock();
        let jobs = all.entry(provider.clone()).or_default();
        jobs.retain(|job| !job.is_for(schema) || job.is_valid(declared));
        if let Some(job) = jobs.iter_mut().find(|job| job.is_for(schema)) {
            return job.ask();
        }
        let mut job = Job::start(Arc::clone(self), provider.clone(), schema, declared);
        let state = job.ask();
        jobs.push(job);
        state
    }

    /// Starts the migrations that are due here, and ends those that nobody needs. Returns whether any app has migrations.
    fn check_migrations(self: &Arc<Self>, mesh: &Mesh) -> bool {
        let desired = self.refresher.fresh_desired_state();
        let mut has_any = false;
        for app in desired.apps() {
            for (name, spec) in app.providers.iter().filter(|(_, spec)| spec.migrations.is_some()) {
                has_any = true;
                let provider = ComponentId::new(app.name.clone(), name.clone());
                if self.serves_store(&provider, spec)
                    && self.lacks_schema(&desired, &provider)
                    && (spec.kind.is_stateful() || watches(self, mesh, app, name, spec))
                    && let Some(schema) = Schema::due(&desired, &provider)
                {
                    self.start_migrations(&desired, &provider, schema);
                }
            }
        }
        let mut all = self.migrations.lock();
        all.retain(|provider, jobs| {
            let is_served =
                matches!(desired.target(provider), Ok(Target::Provider(spec)) if self.serves_store(provider, spec));
            let due = Schema::due(&desired, provider).filter(|_| is_served);
            let outcome = desired.update(&provider.app).map(|update| &update.outcome);
            let is_wanted = matches!(outcome, Some(Outcome::UnderWay | Outcome::Done));
            let lease = if is_wanted { LEASE } else { LEASE_AFTER_FAILURE };
            let is_declared = |job: &Job| Schema::find(&desired, provider, job.schema).is_some();
            jobs.retain(|job| {
                due.is_some_and(|due| job.is_for(due))
                    || (job.is_asked_within(lease) && is_declared(job))
            });
            !jobs.is_empty()
        });
        has_any || !all.is_empty()
    }
}

async fn status(mut state: watch::Receiver<JobState>) -> MigrationStatus {
    _ = timeout_at(Instant::now() + STATUS_WAIT, state.wait_for(|state| !state.is_in_progress()))
        .await;
    match state.borrow().clone() {
        JobState::Applied(_) => MigrationStatus::Applied,
        JobState::Running(step) | JobState::Fetching { step, .. } => MigrationStatus::Running(step),
        JobState::Unreachable(why) => MigrationStatus::Unreachable(why),
        JobState::Failed { why, .. } => MigrationStatus::Failed(why),
    }
}

/// Keeps the databases of this node migrated until `stop`, which rolls back the migrations in progress.
pub(crate) async fn follow_migrations(
    providers: Arc<ProviderHost>,
    mesh: Mesh,
    stop: CancellationToken,
) {
    let (mut records, mut pace, mut reported) = (mesh.watch_records(), Pace::new(), Vec::new());
    loop {
        records.mark_unchanged();
        // The first job of a provider may be started by a request, while only the other version has migrations.
        let has_any = pace.run_throttled(|| providers.check_migrations(&mesh)).await
            || providers.state.desired().updates().any(|update| update.outcome.is_mixed());
        let reports = providers.migrations.reports();
        if reports != reported {
            reported = reports;
            providers.state.wake_scheduler();
        }
        tokio::select! {
            () = stop.cancelled() => break,
            changed = records.changed() => if changed.is_err() { break },
            () = sleep(CHECK_INTERVAL), if has_any => {}
        }
    }
    providers.migrations.lock().clear();
}
