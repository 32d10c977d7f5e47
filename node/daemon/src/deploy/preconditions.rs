//! Checks the preconditions of a declaration against this node's records, and explains a refusal.

use wattle_contracts::id::AppName;
use wattle_contracts::record::{App, HttpRoute, Record, RecordKey};
use wattle_mesh_core::declare::{Preconditions, UnmetPrecondition};
use wattle_mesh_core::reservations::Reservations;
use wattle_mesh_net::Mesh;
use wattle_node_local::timestamp::rfc3339;

use super::Deployer;
use super::apply::ApplyError;
use super::versions::{counts_versions, unread_by};
use crate::apps::signer;

impl Deployer {
    /// Checks a declaration with these `routes`. The result stays valid only while the caller holds `declaring`.
    pub(super) async fn check_preconditions(
        &self,
        preconditions: &Preconditions,
        routes: &[HttpRoute],
    ) -> Result<(), ApplyError> {
        let Some(mesh) = self.state.mesh() else { return Ok(()) };
        self.state.check_has_all_apps()?;
        let app = &preconditions.app;
        // Counting may wait for a new member, so it is done only if a version is expected.
        let is_counted = preconditions.if_version.is_some() && counts_versions(mesh).await;
        let version = is_counted.then(|| mesh.records().versions(app).number());
        let desired = self.refresher.fresh_desired_state();
        let error = match preconditions.check(routes, version, &desired) {
            Ok(()) => return Ok(()),
            Err(UnmetPrecondition::NotCounted) => ApplyError::NotCounted(unread_by(mesh)),
            Err(UnmetPrecondition::Changed { expected }) => {
                ApplyError::Changed { app: app.clone(), expected, now: last_change(mesh, app) }
            }
            Err(UnmetPrecondition::RouteTaken { route, other }) => {
                ApplyError::RouteTaken { route, other }
            }
        };
        tracing::info!(%app, %error, "refused a declaration");
        Err(error)
    }

    /// Checks that `app` shares no subject or route with another app, if either is private.
    pub(super) fn check_privacy(&self, app: &App) -> Result<(), ApplyError> {
        let Some(mesh) = self.state.mesh() else { return Ok(()) };
        let records = mesh.records();
        Ok(Reservations::check(app, records.iter().filter_map(Record::app))?)
    }
}

/// The author and time of the last change of `app`.
fn last_change(mesh: &Mesh, app: &AppName) -> String {
    let records = mesh.records();
    let Some(record) = records.get(&RecordKey::App(app.clone())) else {
        return "it was never declared".into();
    };
    let by = signer(record.version.writer, &records, Some(&mesh.rights()));
    let at = rfc3339(record.version.at.written().0);
    match records.versions(app).current {
        Some(current) => format!("{by} declared version {} at {at}", current.number),
        None => format!("{by} removed it at {at}"),
    }
}
