//! Decides when the migrations of an SQL provider are applied.
//!
//! The node that serves a provider applies those of the version in force by itself ([`Schema::due`]). Those of a version on
//! trial are applied only on request: each start of a component asks for the schemas that it [needs](SchemaNeed), and
//! [waits](SchemaWait) for them. So a site is migrated when its turn comes, and a failed migration is a failed start.

mod copy;
mod history;

use std::time::Duration;

use wattle_contracts::id::{ComponentId, ContractId, Digest, LocalName};
use wattle_contracts::provider::MigrationStatus;
use wattle_contracts::record::{App, Backend, Migrations, ProviderKind, ProviderSpec};
use wattle_contracts::wire;
use wattle_contracts::wire::reasons::Reason;

pub use self::copy::CopySchema;
pub use self::history::{MigrationEvidence, RewrittenMigration, check_history, check_versions};
use crate::desired_state::DesiredState;
use crate::rollout::Outcome;
use crate::time::Time;

/// Timeout of one request for the status of migrations.
pub const ASK_TIMEOUT: Duration = Duration::from_secs(3);

/// Pause between two such requests.
pub const ASK_INTERVAL: Duration = Duration::from_millis(200);

/// Time for which a start waits for an unreachable database that it has to migrate.
const UNREACHABLE_PATIENCE: Duration = Duration::from_secs(60);

/// Time for which any other start waits for its app's record to reach the database's node.
const RECORD_PATIENCE: Duration = Duration::from_secs(10);

/// Minimum delay before failed migrations are tried again.
const MIN_RETRY_DELAY: Duration = Duration::from_secs(5);

/// The contract under which a node asks for migrations.
pub fn contract() -> ContractId {
    ContractId::fixed("wattle", "sql", "migrations")
}

/// The delay before migrations are tried again that have failed after this `time`. They block writers while they run.
pub fn retry_delay(time: Duration) -> Duration {
    time.saturating_mul(20).max(MIN_RETRY_DELAY)
}

/// The migrations of one version of a provider, with the backend that they are for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Schema<'a> {
    /// The backend.
    pub backend: &'a Backend,
    /// The migrations.
    pub migrations: &'a Migrations,
}

impl<'a> Schema<'a> {
    /// The schema that `spec` declares, if it has migrations.
    pub fn of(spec: &'a ProviderSpec) -> Option<Self> {
        let migrations = spec.migrations.as_ref()?;
        let ProviderKind::Backend(backend) = &spec.kind else { return None };
        Some(Self { backend, migrations })
    }

    /// Identifies it between nodes.
    pub fn id(&self) -> Digest {
        Digest::of(&wire::encode(&(self.backend, self.migrations.digest)).unwrap_or_default())
    }

    /// The schema that the databases of `provider` must have before they run a statement.
    pub fn due(desired: &'a DesiredState, provider: &ComponentId) -> Option<Self> {
        let in_force = Self::of(desired.app(&provider.app)?.providers.get(&provider.name)?)?;
        let Some(update) = desired.update(&provider.app).filter(|update| update.outcome.is_mixed())
        else {
            return Some(in_force);
        };
        // A node may take a provider's new declaration before its site has its turn.
        if Self::in_app(update.tried(), &provider.name) != Some(in_force)
            || !Self::has_previous(desired, provider)
        {
            return Some(in_force);
        }
        let previous = Self::in_app(&update.update()?.previous, &provider.name);
        previous.filter(|previous| previous.backend == in_force.backend)
    }

    /// Whether the version before an unfinished update has `provider` too, and may still be using it.
    pub fn has_previous(desired: &DesiredState, provider: &ComponentId) -> bool {
        let update = desired.update(&provider.app).filter(|update| update.outcome.is_mixed());
        let update = update.and_then(|update| update.update());
        update.is_some_and(|update| update.previous.providers.contains_key(&provider.name))
    }

    /// The schema `id` of `provider`, if the app's record has it, and the declaration that tells which nodes serve it.
    pub fn find(
        desired: &'a DesiredState,
        provider: &ComponentId,
        id: Digest,
    ) -> Option<(Self, &'a ProviderSpec)> {
        let in_force = desired.app(&provider.app)?.providers.get(&provider.name)?;
        let update = desired.update(&provider.app).into_iter();
        let newer = update.flat_map(|update| [update.tried(), &update.declared]);
        let previous = newer.clone().filter_map(|app| Some(&*app.update.as_ref()?.previous));
        let others = newer.chain(previous).filter_map(|app| app.providers.get(&provider.name));
        [in_force].into_iter().chain(others).find_map(|spec| {
            let schema = Self::of(spec).filter(|schema| schema.id() == id)?;
            Some((schema, if spec.kind == in_force.kind { in_force } else { spec }))
        })
    }

    /// Whether `id` is the schema of an update that has failed. Only a writer may have that applied, whereas any reader that
    /// tries a new version needs its schema.
    pub fn has_failed(desired: &'a DesiredState, provider: &ComponentId, id: Digest) -> bool {
        let is_it = |schema: Option<Self>| schema.is_some_and(|schema| schema.id() == id);
        desired.update(&provider.app).is_some_and(|update| {
            matches!(update.outcome, Outcome::WentBack(_) | Outcome::Stopped(_))
                && is_it(Self::in_app(&update.declared, &provider.name))
                && !is_it(Self::due(desired, provider))
        })
    }

    fn in_app(app: &'a App, provider: &LocalName) -> Option<Self> {
        Self::of(app.providers.get(provider)?)
    }
}

/// A schema that a component needs before it serves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SchemaNeed {
    /// The provider.
    pub provider: ComponentId,
    /// The [id](Schema::id) of the schema.
    pub schema: Digest,
    /// Whether the update introduces it, so that the start can't go on without the database. Any other start can: the
    /// database is migrated before its next statement.
    pub is_required: bool,
}

impl SchemaNeed {
    /// The needs of a start of `component`. For one that `is_on_trial`, `desired` is the state of its probe.
    pub fn of(desired: &DesiredState, component: &ComponentId, is_on_trial: bool) -> Vec<Self> {
        let import =
            desired.links().get(component, &ContractId::fixed("wattle", "sql", "database"));
        let linked = import.into_iter().flat_map(|import| import.targets());
        let mut providers: Vec<_> = linked.map(|link| (link.to.clone(), true)).collect();
        let update = desired.update(&component.app).filter(|_| is_on_trial);
        if let Some(app) = update.map(|update| update.tried()) {
            // No other start would ask for these, and their failure has to fail the update too.
            let unused = app.providers.keys().filter(|name| !is_used(app, name));
            providers.extend(
                unused.map(|name| (ComponentId::new(app.name.clone(), name.clone()), false)),
            );
        }
        let need = |(provider, is_linked): (ComponentId, bool)| {
            let Some(update) = update.filter(|_| provider.app == component.app) else {
                let schema = Schema::due(desired, &provider)?.id();
                return Some(Self { provider, schema, is_required: false });
            };
            let spec = update.tried().providers.get(&provider.name)?;
            let (schema, previous) = (Schema::of(spec)?, &update.update()?.previous);
            // A new site starts without the office, like any other first start.
            let is_elsewhere = spec.per.is_none() && previous.components.is_empty();
            let is_new = Schema::in_app(previous, &provider.name) != Some(schema);
            let is_required = is_linked && update.outcome.is_mixed() && is_new && !is_elsewhere;
            Some(Self { provider, schema: schema.id(), is_required })
        };
        providers.into_iter().filter_map(need).collect()
    }
}

/// Whether a component that is to run has a link to `provider`.
fn is_used(app: &App, provider: &LocalName) -> bool {
    let users = app.links.iter().filter(|link| link.to == *provider);
    users.filter_map(|link| app.components.get(&link.from)).any(|spec| spec.max_replicas() > 0)
}

/// The wait of one start for its schemas. The driver asks for the [next](Self::next) one until there is none.
#[derive(Debug, Clone, Default)]
pub struct SchemaWait {
    /// The providers that need not be asked again.
    settled: Vec<ComponentId>,
    /// The start of the time in which the current provider gave no useful response.
    stalled: Option<Time>,
    has_migrated: bool,
}

impl SchemaWait {
    /// The first of `needs` that is still open.
    pub fn next(&self, needs: Vec<SchemaNeed>) -> Option<SchemaNeed> {
        needs.into_iter().find(|need| !self.settled.contains(&need.provider))
    }

    /// Handles the response for `need`. Returns the pause before the next request, or the reason why the start fails.
    pub fn handle(
        &mut self,
        now: Time,
        need: &SchemaNeed,
        status: MigrationStatus,
    ) -> Result<Duration, String> {
        let provider = &need.provider.name;
        let (why, patience) = match status {
            MigrationStatus::Applied => {
                self.has_migrated |= need.is_required;
                return Ok(self.settle(need));
            }
            MigrationStatus::Running(_) => {
                self.stalled = None;
                return Ok(ASK_INTERVAL);
            }
            MigrationStatus::Failed(why) => {
                return Err(format!("`{provider}`: {}", Reason::MigrationFailed.with(why)));
            }
            MigrationStatus::Unreachable(why) => (why, Duration::ZERO),
            MigrationStatus::NotDeclared | MigrationStatus::NotDue => {
                ("its node does not have this version of the app".into(), RECORD_PATIENCE)
            }
        };
        let stalled = now.since(*self.stalled.get_or_insert(now));
        if need.is_required && stalled >= UNREACHABLE_PATIENCE {
            Err(format!("`{provider}` can't be migrated: {why}"))
        } else if !need.is_required && stalled >= patience {
            Ok(self.settle(need))
        } else {
            Ok(ASK_INTERVAL)
        }
    }

    /// The reason for a probe's failure, which also tells if the update's migrations were applied before it.
    pub fn explain(&self, why: String) -> String {
        if self.has_migrated { Reason::Migrated.with(why) } else { why }
    }

    fn settle(&mut self, need: &SchemaNeed) -> Duration {
        self.settled.push(need.provider.clone());
        self.stalled = None;
        Duration::ZERO
    }
}

#[cfg(test)]
mod tests;
