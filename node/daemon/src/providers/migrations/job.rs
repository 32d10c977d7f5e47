//! The task that brings the databases of one provider to one schema.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;
use wattle_contracts::call::TraceContext;
use wattle_contracts::id::{ComponentId, Digest};
use wattle_contracts::provider::{SqlDialect, SqlError, SqlErrorKind};
use wattle_contracts::record::{Backend, Migrations, StoreInstance, Version};
use wattle_contracts::wire::reasons::Reason;
use wattle_mesh_core::error_texts::see_log;
use wattle_mesh_core::migrations::{Schema, retry_delay};
use wattle_mesh_core::restores::{PointCause, Restores};
use wattle_node_base::restores;
use wattle_node_providers::sql::{Databases, Migrator, open_databases};

use crate::artifacts::ProviderFileError;
use crate::providers::ProviderHost;

/// Pause before the next attempt, when the database is busy or unreachable, or the files are missing.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Time after which a job in progress appears in the status.
const REPORT_DELAY: Duration = Duration::from_secs(1);

/// The progress or the outcome of a job. `is_fresh` tells that the databases have no migration at all.
#[derive(Clone)]
pub(super) enum JobState {
    /// The databases are being checked or migrated, and this is the current step.
    Running(String),
    /// The databases lack migrations whose files this node has yet to get.
    Fetching { step: String, is_fresh: bool },
    /// The last attempt did not reach the databases.
    Unreachable(String),
    /// These databases have the schema. A backend that is opened again may lead to others.
    Applied(Weak<dyn Databases>),
    /// The migrations were refused. That `is_expected` of a withdrawn version, until the next one has started.
    /// Its code must not use data that `is_restored`.
    Failed { why: String, is_fresh: bool, is_expected: bool, is_restored: bool, retry_at: Instant },
}

impl JobState {
    pub(super) fn is_in_progress(&self) -> bool {
        matches!(self, Self::Running(_) | Self::Fetching { .. })
    }
}

/// A running or finished job. Dropping it rolls back the migrations in progress.
pub(super) struct Job {
    /// The [id](Schema::id) of its schema.
    pub(super) schema: Digest,
    backend: Backend,
    digest: Digest,
    /// The version of the app's record when it began.
    declared: Option<Version>,
    begun: Instant,
    asked: Instant,
    state: watch::Receiver<JobState>,
    _task: AbortOnDropHandle<()>,
}

impl Job {
    pub(super) fn start(
        host: Arc<ProviderHost>,
        provider: ComponentId,
        schema: Schema<'_>,
        declared: Option<Version>,
    ) -> Self {
        let (sender, state) = watch::channel(JobState::Running("checking the database".into()));
        let (backend, migrations) = (schema.backend.clone(), schema.migrations.clone());
        let (digest, now) = (migrations.digest, Instant::now());
        let work = JobTask { host, provider, backend: backend.clone(), migrations, state: sender };
        let task = AbortOnDropHandle::new(tokio::spawn(work.run()));
        Self {
            schema: schema.id(),
            backend,
            digest,
            declared,
            begun: now,
            asked: now,
            state,
            _task: task,
        }
    }

    pub(super) fn is_for(&self, schema: Schema<'_>) -> bool {
        self.digest == schema.migrations.digest && self.backend == *schema.backend
    }

    pub(super) fn is_applied(&self) -> bool {
        matches!(&*self.state.borrow(), JobState::Applied(databases) if databases.strong_count() > 0)
    }

    pub(super) fn has_failed(&self) -> bool {
        matches!(*self.state.borrow(), JobState::Failed { .. })
    }

    /// Whether its outcome still holds, now that the app's record has the version `declared`.
    pub(super) fn is_valid(&self, declared: Option<Version>) -> bool {
        match &*self.state.borrow() {
            JobState::Applied(databases) => databases.strong_count() > 0,
            JobState::Failed { retry_at, .. } => {
                self.declared == declared && Instant::now() < *retry_at
            }
            _ => true,
        }
    }

    /// Records a request, and returns the state.
    pub(super) fn ask(&mut self) -> watch::Receiver<JobState> {
        self.asked = Instant::now();
        self.state.clone()
    }

    pub(super) fn is_asked_within(&self, time: Duration) -> bool {
        self.asked.elapsed() < time
    }

    /// The text for this node's statement. The health check reports an unreachable backend.
    pub(super) fn report(&self) -> Option<String> {
        match &*self.state.borrow() {
            JobState::Running(step) | JobState::Fetching { step, .. } => {
                (self.begun.elapsed() >= REPORT_DELAY).then(|| Reason::Migrating.with(step))
            }
            JobState::Failed { why, is_expected, .. } => {
                (!is_expected).then(|| Reason::MigrationFailed.with(why))
            }
            JobState::Unreachable(_) | JobState::Applied(_) => None,
        }
    }
}

struct JobTask {
    host: Arc<ProviderHost>,
    provider: ComponentId,
    backend: Backend,
    migrations: Migrations,
    state: watch::Sender<JobState>,
}

impl JobTask {
    async fn run(self) {
        loop {
            let (begun, mut is_fresh) = (Instant::now(), false);
            let state = match self.attempt(&mut is_fresh).await {
                Ok(state) => state,
                Err(SqlError { kind: SqlErrorKind::Busy, why }) => {
                    JobState::Running(format!("waiting for a lock: {why}"))
                }
                Err(error) if error.is_temporary() => {
                    if error.kind == SqlErrorKind::RolledBack {
                        tracing::info!(provider = %self.provider, "the next leader repeats its migrations");
                    }
                    JobState::Unreachable(error.why)
                }
                Err(SqlError { why, .. }) => {
                    let is_expected = self.is_undone();
                    if !is_expected {
                        tracing::warn!(provider = %self.provider, why, "its migrations have failed");
                        self.log("error", &format!("failed, and nothing was changed: {why}"));
                    }
                    // After the undo of its first migration, a shared store has the schema that other sites expect.
                    let serves_other_sites = is_expected && self.instance().site.is_none();
                    JobState::Failed {
                        why: self.reported_failure(why),
                        is_fresh: is_fresh && !serves_other_sites,
                        is_expected,
                        is_restored: is_expected && self.is_restored(),
                        retry_at: Instant::now() + retry_delay(begun.elapsed()),
                    }
                }
            };
            let has_ended = matches!(state, JobState::Applied(_) | JobState::Failed { .. });
            self.state.send_replace(state);
            if has_ended {
                return self.host.state.wake_scheduler();
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn attempt(&self, is_fresh: &mut bool) -> Result<JobState, SqlError> {
        let Self { host, provider, backend, migrations, state } = self;
        let refused =
            |why: ProviderFileError| SqlError::new(SqlErrorKind::Refused, why.to_string());
        let dialect =
            SqlDialect::of(backend).ok_or_else(|| refused(ProviderFileError::NoDialect))?;
        let databases = open_databases(&**host, provider, backend).await?;
        let instance = self.instance();
        let kept = &self.restores().kept_files(&instance);
        let migrator = Migrator { databases: &*databases, dialect, provider, migrations, kept };
        let plan = migrator.plan().await?;
        *is_fresh = plan.is_fresh;
        if !plan.is_complete() {
            self.check_not_withdrawn(&instance)?;
            let fetching = |step| JobState::Fetching { step, is_fresh: plan.is_fresh };
            let is_first = !matches!(*state.borrow(), JobState::Fetching { .. });
            if is_first && !host.loader.artifacts().holds(migrations.digest) {
                state.send_replace(fetching("fetching the files".into()));
            }
            let files =
                match host.loader.migration_files(provider, Schema { backend, migrations }).await {
                    Err(ProviderFileError::Fetch(why)) => {
                        return Ok(fetching(format!("waiting for the files: {why}")));
                    }
                    files => files.map_err(refused)?,
                };
            let on_step = |step| _ = state.send_replace(JobState::Running(step));
            let mut uncommitted = migrator.apply(&plan, &files, &on_step).await?;
            let migrated = uncommitted.fingerprints().await?;
            if !uncommitted.is_empty() && !migrated.is_empty() {
                on_step("keeping a restore point".into());
                self.keep_point(&instance, &*databases, migrated).await;
            }
            // An order may have arrived meanwhile. One that arrives later finds the migrations committed.
            self.check_not_withdrawn(&instance)?;
            for path in uncommitted.commit().await? {
                tracing::info!(%provider, file = path, "applied a migration");
                self.log("info", &format!("applied {path}"));
            }
        }
        Ok(JobState::Applied(Arc::downgrade(&databases)))
    }

    /// Keeps the state before the migrations. They go ahead without that, since they may be what frees a full disk.
    async fn keep_point(
        &self,
        instance: &StoreInstance,
        databases: &dyn Databases,
        migrated: Vec<(String, Digest)>,
    ) {
        let incarnation = self.host.state.data_incarnation(instance);
        let points = &self.host.restore_points;
        let kept =
            points.before_migration((instance, incarnation), databases, &self.migrations, migrated);
        if let Err(error) = kept.await {
            let why =
                format!("these migrations can't be undone, for lack of a restore point: {error:#}");
            tracing::warn!(provider = %self.provider, "{why}");
            self.log("warn", &why);
        }
    }

    fn check_not_withdrawn(&self, instance: &StoreInstance) -> Result<(), SqlError> {
        let Some(mesh) = self.host.state.mesh() else { return Ok(()) };
        let declared = restores::newest_version(mesh, &self.provider.app);
        let checked = restores::read(mesh).check_run(instance, &self.migrations.files, &declared);
        checked.map_err(|why| {
            if why.is_temporary {
                SqlError::new(SqlErrorKind::Busy, "an undo is about to restore the store")
            } else {
                SqlError::new(SqlErrorKind::Refused, why.to_string())
            }
        })
    }

    /// Whether these migrations are withdrawn, and the app's newest version has others.
    fn is_undone(&self) -> bool {
        let Some(mesh) = self.host.state.mesh() else { return false };
        let declared = restores::newest_version(mesh, &self.provider.app);
        *declared.migration_files(&self.provider.name) != self.migrations.files
            && self.check_not_withdrawn(&self.instance()).is_err()
    }

    /// Whether an order has made the last change of the schema of a site's store. This is known before any report says so.
    fn is_restored(&self) -> bool {
        let instance = self.instance();
        // A shared store serves the other sites, even while that of its node keeps the withdrawn version.
        if instance.site.is_none() {
            return false;
        }

        let points = self.host.restore_points.all();
        let own = points.iter().filter(|point| point.instance == instance);
        let last =
            own.filter(|point| point.files != point.files_after).max_by_key(|point| point.id);
        last.is_some_and(|point| matches!(point.cause, PointCause::Order | PointCause::Partial))
    }

    fn restores(&self) -> Restores {
        self.host.state.mesh().map(|mesh| Restores::of(mesh.records().iter())).unwrap_or_default()
    }

    /// The provider at this node's site. It may be external, or not in force yet.
    fn instance(&self) -> StoreInstance {
        let store = &self.provider;
        let declared = || {
            let desired = self.host.state.published();
            let schema = Schema { backend: &self.backend, migrations: &self.migrations };
            let (_, spec) = Schema::find(&desired, store, schema.id())?;
            StoreInstance::of(store.clone(), spec.per.as_deref(), desired.labels())
        };
        let found = self.host.state.own_instance(store).or_else(declared);
        found.unwrap_or_else(|| StoreInstance { store: store.clone(), site: None })
    }

    /// The text of a failure for this node's reports. PostgreSQL quotes an invalid value, where SQLite names its column.
    fn reported_failure(&self, why: String) -> String {
        let is_server = SqlDialect::of(&self.backend) == Some(SqlDialect::Postgres);
        if is_server && self.host.state.withholds_errors() {
            see_log(&self.provider.app)
        } else {
            why
        }
    }

    /// Adds a line to the provider's log.
    fn log(&self, level: &str, line: &str) {
        self.host.logs.push(&self.provider, TraceContext::default(), level, "migrations", line);
    }
}
