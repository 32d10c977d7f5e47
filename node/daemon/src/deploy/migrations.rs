//! Checks the migrations of a version that is about to be declared.

use std::collections::BTreeSet;

use wattle_contracts::id::{AppName, ComponentId, LocalName};
use wattle_contracts::manifest::Manifest;
use wattle_contracts::provider::{MigrationSet, MigrationSetError};
use wattle_contracts::record::{App, Record, RecordKey, RestoreOrder, UpdateVerdicts};
use wattle_contracts::wire;
use wattle_mesh_core::deployment::ReplicaTrouble;
use wattle_mesh_core::migrations::{MigrationEvidence, RewrittenMigration, Schema, check_history};
use wattle_mesh_core::restores::{Restores, WithdrawnMigration};
use wattle_mesh_net::{Mesh, NodeView};
use wattle_node_api::ApplyRequest;

use super::{ApplyError, Deployer, Signer};
use crate::artifacts::ProviderFileError;

/// The reason why the migrations of a provider can't be declared.
#[derive(Debug, thiserror::Error)]
enum MigrationsRefused {
    #[error(transparent)]
    Files(#[from] ProviderFileError),
    #[error(transparent)]
    History(#[from] RewrittenMigration),
    #[error(transparent)]
    Withdrawn(#[from] WithdrawnMigration),
    #[error(transparent)]
    NewFile(#[from] MigrationSetError),
}

impl Deployer {
    /// Writes an order about the migrations of a store.
    pub(crate) async fn order_restore(
        &self,
        signer: &Signer,
        order: &RestoreOrder,
    ) -> Result<(), ApplyError> {
        self.check_members_read(wire::RELEASE_0_4, "withdrawing a migration needs").await?;
        let (key, body) = order.to_record();
        self.put(signer, key, body).await
    }

    /// Checks that the migrations of `app` are signed, and continue those that its databases may have.
    pub(super) async fn check_migrations(
        &self,
        app: &App,
        manifest: &Manifest,
        request: &ApplyRequest,
    ) -> Result<(), ApplyError> {
        for (name, declared) in
            manifest.providers.iter().filter(|(_, one)| one.migrations.is_some())
        {
            self.check_migrations_of(app, name, request).await.map_err(|why| {
                let ((line, column), file) = (declared.position, request.file.clone());
                ApplyError::Provider {
                    file,
                    line,
                    column,
                    provider: name.clone(),
                    why: why.to_string(),
                }
            })?;
        }
        Ok(())
    }

    async fn check_migrations_of(
        &self,
        app: &App,
        name: &LocalName,
        request: &ApplyRequest,
    ) -> Result<(), MigrationsRefused> {
        let schema = app
            .providers
            .get(name)
            .and_then(Schema::of)
            .ok_or(ProviderFileError::MigrationsNotSent)?;
        let provider = ComponentId::new(app.name.clone(), name.clone());
        let fetched = self.loader.fetch_missing(&provider, [schema.migrations.digest]).await;
        fetched.map_err(ProviderFileError::from)?;
        let files = self.loader.migration_files(&provider, schema).await?;
        // The mesh of `wattle dev` can't know which files the real one has declared.
        if !self.is_dev {
            self.check_new_files(&provider, &files)?;
        }
        let Some(mesh) = self.state.mesh() else { return Ok(()) };
        let restores = Restores::of(mesh.records().iter());
        restores.check_declare(&provider, app)?;
        if request.new_stores {
            return Ok(());
        }
        let history = mesh.records().versions(&app.name);
        let checked = check_history(app, name, &history, evidence(mesh, &provider), &restores);
        Ok(checked.map_err(RewrittenMigration)?)
    }

    /// Refuses an undo section or an unsupported feature in a file that no known version of the app has.
    fn check_new_files(
        &self,
        provider: &ComponentId,
        files: &MigrationSet,
    ) -> Result<(), MigrationSetError> {
        let Some(mesh) = self.state.mesh() else { return files.check_new_files(&[]) };
        let history = mesh.records().versions(&provider.app);
        let versions = history.current.iter().chain(&history.earlier);
        let declared: Vec<_> = versions
            .filter_map(|version| version.record.as_deref()?.app())
            .filter_map(|app| app.providers.get(&provider.name)?.migrations.as_ref())
            .collect();
        files.check_new_files(&declared)
    }

    /// The providers of `app` whose declared migrations have failed, and have succeeded nowhere.
    pub(crate) fn unmigrated(&self, app: &AppName) -> BTreeSet<LocalName> {
        let Some(mesh) = self.state.mesh() else { return BTreeSet::new() };
        let records = mesh.records();
        let Some(declared) = records.get(&RecordKey::App(app.clone())).and_then(Record::app) else {
            return BTreeSet::new();
        };
        let mut failed = BTreeSet::new();
        for (name, spec) in &declared.providers {
            let provider = ComponentId::new(app.clone(), name.clone());
            if spec.migrations.is_some() && !evidence(mesh, &provider).may_be_applied() {
                failed.insert(name.clone());
            }
        }
        failed
    }
}

/// The reports of all nodes about the migrations that are declared for `provider`.
pub(super) fn evidence(mesh: &Mesh, provider: &ComponentId) -> MigrationEvidence {
    let (records, view, mut evidence) = (mesh.records(), mesh.view(), MigrationEvidence::default());
    let Some(record) = records.get(&RecordKey::App(provider.app.clone())) else { return evidence };
    let Some(app) = record.app() else { return evidence };
    let rights = mesh.rights();
    for record in records.iter() {
        if let Some(report) = UpdateVerdicts::of(record)
            && let Some(verdict) = report.apps.get(&app.name)
            && rights.may_judge(record.version.writer, app, &verdict.update)
        {
            evidence.add_verdict(app, &provider.name, verdict);
        }
    }
    let spec = app.providers.get(&provider.name);
    let is_shared = spec.is_some_and(|spec| spec.per.is_none());
    let site_of = |node: &NodeView| node.about.labels.get(spec?.per.as_ref()?).cloned();
    // Only the leader of a replicated store reports its migrations, and so speaks for its site.
    let is_pending = |node: &&NodeView| {
        node.runs.failing.get(provider).is_some_and(|one| !one.trouble().is_warning())
    };
    let pending: Vec<_> = view.nodes.values().filter(is_pending).map(site_of).collect();
    // Without an update, the homes are the only witnesses.
    for node in view.nodes.values() {
        match (node.runs.failing.get(provider), node.runs.components.get(provider)) {
            (Some(failure), _)
                if failure.declaration.app == record.version.at
                    && failure.trouble() == ReplicaTrouble::MigrationFailed =>
            {
                evidence.has_failure = true;
                // There is no other site whose database could have them.
                if is_shared {
                    return MigrationEvidence { has_success: false, ..evidence };
                }
            }
            (_, Some(served)) if !pending.contains(&site_of(node)) => {
                evidence.has_success |= app.update.is_none() && served.app == record.version.at
            }
            _ => {}
        }
    }
    evidence
}
