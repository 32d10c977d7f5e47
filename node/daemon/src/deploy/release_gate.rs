//! Keeps the settings of newer releases from nodes and command lines that would ignore them.

use wattle_contracts::id::{AppName, ComponentId, NodeId};
use wattle_contracts::record::{App, Record, RecordKey, UpdatePolicy};
use wattle_contracts::wire::{RELEASE_0_3, RELEASE_0_4};
use wattle_mesh_net::RecordSnapshot;
use wattle_node_api::ApplyRequest;

use super::Deployer;
use super::versions::members_behind;

/// Maximum number of nodes named in an error.
const MAX_NAMED_NODES: usize = 8;

/// A declaration that an earlier release would get wrong.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReleaseError {
    /// Some members would ignore a setting.
    #[error(
        "{what} Wattle {release} on every node of the mesh, so nothing was changed. These \
         nodes are not known to have it: {nodes}; upgrade them and wait for the end of their trial, or revoke those that \
         are gone for good (wattle access revoke NODE)"
    )]
    OldNodes { what: &'static str, release: &'static str, nodes: String },
    /// The client has read the app without its newer settings, and would drop them.
    #[error(
        "`{0}` has settings of Wattle {1}, which this command line can't see and would drop, so nothing was changed: \
         upgrade the command line"
    )]
    OldClient(AppName, &'static str),
    /// The client would take the draft of a deletion for a forgery.
    #[error(
        "this command line can't sign the deletion of the lost store `{0}`, so nothing was changed: use that of Wattle 0.4"
    )]
    SignsNoDeletion(ComponentId),
    /// These nodes would switch without waiting for a pilot or a window.
    #[error(
        "--pilot and --window need Wattle 0.4 on the upgrade's nodes and at the central sites, so nothing was changed. \
         These nodes are not known to have it: {0}. Upgrade them without these flags (--site selects sites) and wait \
         for the end of their trial, or revoke those that are gone for good (wattle access revoke NODE). Only a central site knows the versions of all nodes"
    )]
    IgnoresOrder(String),
}

impl Deployer {
    /// Checks that all members can read `app` and its update `policy`, and that the client knows what it replaces.
    pub(super) async fn check_releases(
        &self,
        app: &App,
        policy: &UpdatePolicy,
        request: &ApplyRequest,
    ) -> Result<(), ReleaseError> {
        let Some(mesh) = self.state.mesh() else { return Ok(()) };
        if app.needs_release_0_4() || policy.needs_release_0_4() {
            return self
                .check_members_read(RELEASE_0_4, "this manifest has settings that need")
                .await;
        }
        if request.reads < RELEASE_0_4
            && is_misread(&mesh.records(), &app.name, request, RELEASE_0_4)
        {
            return Err(ReleaseError::OldClient(app.name.clone(), release_name(RELEASE_0_4)));
        }

        // Version 0.2 stores such links, so they don't change the record's version. But it denies their requests.
        if app.links.iter().any(|link| link.contract.is_http_handler()) {
            self.check_members("HTTP requests between components need").await?;
        }
        if !app.needs_release_0_3() {
            let drops = request.reads < RELEASE_0_3
                && is_misread(&mesh.records(), &app.name, request, RELEASE_0_3);
            return if drops {
                Err(ReleaseError::OldClient(app.name.clone(), release_name(RELEASE_0_3)))
            } else {
                Ok(())
            };
        }
        self.check_members("this manifest has settings that need").await
    }

    /// Checks that all members run 0.3 or later. `what` begins the error.
    pub(super) async fn check_members(&self, what: &'static str) -> Result<(), ReleaseError> {
        self.check_members_read(RELEASE_0_3, what).await
    }

    /// Checks that all members read the wire version `reads`, which is that of a release. `what` begins the error.
    pub(super) async fn check_members_read(
        &self,
        reads: u16,
        what: &'static str,
    ) -> Result<(), ReleaseError> {
        let Some(mesh) = self.state.mesh() else { return Ok(()) };
        let behind = members_behind(mesh, reads).await;
        if behind.is_empty() {
            return Ok(());
        }
        let view = mesh.view();
        let named = |id: &NodeId| match view.node(*id).and_then(|node| node.name.as_ref()) {
            Some(name) => format!("{name} {}", id.short()),
            None => id.short(),
        };
        let mut nodes =
            behind.iter().take(MAX_NAMED_NODES).map(named).collect::<Vec<_>>().join(", ");
        if behind.len() > MAX_NAMED_NODES {
            nodes += &format!(" and {} more", behind.len() - MAX_NAMED_NODES);
        }
        Err(ReleaseError::OldNodes { what, release: release_name(reads), nodes })
    }
}

/// The first release that reads the wire version `reads`.
fn release_name(reads: u16) -> &'static str {
    if reads > RELEASE_0_3 { "0.4" } else { "0.3" }
}

/// Whether a client from before the wire version `release` misreads the current version of `app`, or the one that it reverts to. `wattle app revert`
/// names that one instead of a file.
fn is_misread(
    records: &RecordSnapshot,
    app: &AppName,
    request: &ApplyRequest,
    release: u16,
) -> bool {
    let is_newer = |record: &Record| record.needs() >= release;
    let versions = records.versions(app);
    let mut reverted = versions
        .earlier
        .iter()
        .filter(|one| request.file == format!("version {} of {app}", one.number));
    records.get(&RecordKey::App(app.clone())).is_some_and(is_newer)
        || reverted.any(|one| one.record.as_deref().is_some_and(is_newer))
}
