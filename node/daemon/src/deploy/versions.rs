//! The version history of apps: a version is saved before it is replaced, so that it can be reverted to.

use wattle_contracts::id::{AppName, ComponentId, LocalName, NodeId};
use wattle_contracts::record::{
    App, AppVersion, ComponentSpec, ProviderSpec, Record, VersionHealth,
};
use wattle_contracts::wire::OPEN_RECORDS;
use wattle_mesh_core::app_versions::is_same_version;
use wattle_mesh_core::rollout::Outcome;
use wattle_mesh_core::routing::carries;
use wattle_mesh_net::{Mesh, WallClock};

use super::migrations::evidence;
use super::{Deployer, Signer};

impl Deployer {
    /// Saves the current version of `app` if `next` differs from it. If a member of the mesh can't read versions, none
    /// are saved, and apps are declared without them.
    pub(super) async fn keep_version(&self, signer: &Signer, app: &AppName, next: Option<&App>) {
        let Some(mesh) = self.state.mesh().filter(|_| signer.takes_versions()) else { return };
        let versions = mesh.records().versions(app);
        let Some(current) = versions.current.clone().filter(|_| !versions.is_kept) else { return };
        let declared = current.record.as_deref().and_then(Record::app);
        let is_same = declared.zip(next).is_some_and(|(now, next)| is_same_version(now, next));
        if is_same || !counts_versions(mesh).await {
            return;
        }
        let current = AppVersion { health: self.health_of(app), ..current };
        let displaced = versions.displaced_by(&current).filter(|_| signer.takes_pinned());
        let pinned = displaced.map(|old| (AppVersion::pinned_key(app), old.to_record(app).1));
        // One after the other: the ring overwrites a version only after it is pinned.
        for (key, body) in pinned.into_iter().chain([current.to_record(app)]) {
            if let Err(error) = self.put(signer, key, body).await {
                tracing::warn!(%app, version = current.number, %error, "failed to keep a version in the history");
                return;
            }
        }
    }

    /// The health of the declared version of `app`. Without an update, only evidence counts against it: its nodes may
    /// merely be unreachable.
    pub(crate) fn health_of(&self, app: &AppName) -> Option<VersionHealth> {
        let (desired, view) = (self.refresher.fresh_desired_state(), self.state.mesh()?.view());
        let cannot_migrate = |(name, spec): (&LocalName, &ProviderSpec)| {
            let evidence = |mesh| evidence(mesh, &ComponentId::new(app.clone(), name.clone()));
            spec.migrations.is_some()
                && self.state.mesh().is_some_and(|mesh| !evidence(mesh).may_be_applied())
        };
        let declared = desired.update(app).map(|update| &update.declared);
        if let Some(health) = declared.and_then(|app| self.updates.with(|all| all.site_health(app)))
        {
            let is_unproven = health == VersionHealth::Healthy
                && declared.is_some_and(|app| app.providers.iter().any(cannot_migrate));
            return Some(if is_unproven { VersionHealth::Unproven } else { health });
        }
        let cannot_start = |(name, spec): (&LocalName, &ComponentSpec)| {
            let id = ComponentId::new(app.clone(), name.clone());
            let nodes = || view.nodes.values().filter(|node| carries(&node.about.labels, &spec.on));
            let fails = nodes().any(|node| node.runs.failing.contains_key(&id));
            let runs = nodes().any(|node| {
                node.runs.components.contains_key(&id) && !node.runs.failing.contains_key(&id)
            });
            fails && !runs
        };
        let update = desired.update(app).filter(|update| update.declared.update.is_some());
        Some(match update.map(|update| &update.outcome) {
            Some(Outcome::Done) | None
                if desired.app(app)?.providers.iter().any(cannot_migrate) =>
            {
                VersionHealth::Unproven
            }
            Some(Outcome::Done) => VersionHealth::Healthy,
            Some(Outcome::WentBack(_) | Outcome::Stopped(_)) => VersionHealth::Failed,
            Some(Outcome::UnderWay) => VersionHealth::Unproven,
            None if desired.app(app)?.components.iter().any(cannot_start) => {
                VersionHealth::Unproven
            }
            None => VersionHealth::Healthy,
        })
    }
}

/// The members that can't read versions, and so prevent the history.
pub(super) fn unread_by(mesh: &Mesh) -> Vec<NodeId> {
    mesh.behind(OPEN_RECORDS, WallClock::default().now())
}

/// Whether versions are tracked, which requires that all members can read them.
pub(crate) async fn counts_versions(mesh: &Mesh) -> bool {
    members_behind(mesh, OPEN_RECORDS).await.is_empty()
}

/// The members that don't read this wire version. Waits for a member that has just joined and not reported yet.
pub(super) async fn members_behind(mesh: &Mesh, version: u16) -> Vec<NodeId> {
    mesh.behind_once_reported(version).await
}
