//! Refuses a version that rewrites migrations which a database may have applied.
//!
//! The databases of unreachable sites can't be asked, so this goes by the records. Each database checks again.

use std::collections::BTreeMap;

use wattle_contracts::id::{ComponentId, LocalName};
use wattle_contracts::record::{
    App, Migration, MigrationConflict, Migrations, ProviderKind, UpdateVerdict, VersionHealth,
};
use wattle_contracts::wire::reasons::Reason;

use super::Schema;
use crate::app_versions::{VersionHistory, is_same_version};
use crate::restores::Restores;

/// The refusal of a version because of a conflict with the app's history.
#[derive(Debug, thiserror::Error)]
#[error(
    "the migration {0}. A database may have applied it, so nothing was changed; if none has, add --new-stores. \
     To withdraw or correct it, see --before-version in: wattle store restore --help"
)]
pub struct RewrittenMigration(pub MigrationConflict);

/// The reports about the migrations of one provider in the current declaration.
#[derive(Debug, Clone, Copy, Default)]
pub struct MigrationEvidence {
    /// Some database has applied them.
    pub has_success: bool,
    /// The version has failed somewhere.
    pub has_failure: bool,
}

impl MigrationEvidence {
    /// Adds a node's verdict on an update of `app`.
    pub fn add_verdict(&mut self, app: &App, provider: &LocalName, verdict: &UpdateVerdict) {
        // The id of a site's trial begins with that of its update.
        if app.update.as_ref().is_none_or(|update| !verdict.update.starts_with(&update.id)) {
            return;
        }
        let mut links = app.links.iter().filter(|link| link.to == *provider);
        self.has_success |= links.any(|link| verdict.healthy.contains(&link.from))
            || verdict
                .failure
                .as_ref()
                .is_some_and(|failure| Reason::Migrated.matches(&failure.why));
        self.has_failure |= verdict.failure.is_some();
    }

    /// Whether a database may have the migrations. Silence does not prove that it hasn't.
    pub fn may_be_applied(self) -> bool {
        self.has_success || !self.has_failure
    }
}

/// Checks the migrations of `provider` in `next` against the app's `history`. `evidence` is about its current version.
pub fn check_history(
    next: &App,
    provider: &LocalName,
    history: &VersionHistory,
    evidence: MigrationEvidence,
    restores: &Restores,
) -> Result<(), MigrationConflict> {
    let Some(current) = history.current.as_ref().and_then(|one| one.record.as_deref()?.app())
    else {
        return Ok(());
    };
    let timeline = history.timeline();
    let earlier = history.earlier.iter().rev().filter_map(|version| {
        let is_healthy = timeline.health(version.number) == Some(VersionHealth::Healthy);
        Some((version.record.as_deref()?.app()?, is_healthy))
    });
    let versions: Vec<_> =
        [(current, evidence.may_be_applied())].into_iter().chain(earlier).collect();
    check_versions(next, provider, &versions, restores)
}

/// Like [`check_history`]. `versions` begin with the current one, and tell of each whether its migrations may have been
/// applied.
pub fn check_versions(
    next: &App,
    provider: &LocalName,
    versions: &[(&App, bool)],
    restores: &Restores,
) -> Result<(), MigrationConflict> {
    let Some(schema) = Schema::in_app(next, provider) else { return Ok(()) };
    // A provider that was dropped, or had another kind of backend, had other databases.
    let is_continuous = |(app, _): &&(&App, bool)| {
        let kind = app.providers.get(provider).map(|spec| &spec.kind);
        matches!(kind, Some(ProviderKind::Backend(backend)) if backend.name == schema.backend.name)
    };
    let store = ComponentId::new(next.name.clone(), provider.clone());
    let applied = versions.iter().take_while(is_continuous).filter(|(app, may_be_applied)| {
        *may_be_applied && !restores.may_correct(&store, app, next)
    });
    let applied: Vec<&Migrations> =
        applied.filter_map(|(app, _)| Some(Schema::in_app(app, provider)?.migrations)).collect();
    // The last files may be missing in a revert, and in changes to the version that was reverted to.
    let has_same_files = |app: &App| {
        Schema::in_app(app, provider)
            .is_some_and(|other| other.migrations.files == schema.migrations.files)
    };
    let may_lack_last = versions.iter().any(|(app, _)| is_same_version(app, next))
        || versions.first().is_some_and(|(current, _)| has_same_files(current));

    let mut known = BTreeMap::<&str, Vec<Migration>>::new();
    for (database, older) in applied.into_iter().flat_map(Migrations::by_database) {
        let newer = known.entry(database).or_default();
        // An older version that contradicts a newer one was overruled then.
        if Migration::pending(newer, &older).is_ok_and(|more| !more.is_empty()) {
            *newer = older;
        }
    }
    let mut wanted = schema.migrations.by_database();
    for (database, known) in known {
        let wanted = wanted.remove(database).unwrap_or_default();
        Migration::pending(&known, &wanted)?;
        if let Some(missing) = known.get(wanted.len()).filter(|_| !may_lack_last) {
            return Err(MigrationConflict::Removed(missing.path.clone()));
        }
    }
    Ok(())
}
