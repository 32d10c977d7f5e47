//! Fetches and compares the versions of an app.

use std::borrow::Cow;

use anyhow::{Context as _, Result};
use serde_json::Value;
use wattle_contracts::id::AppName;
use wattle_contracts::record::{App, AppVersion, RecordBody};
use wattle_mesh_core::rollout::before;
use wattle_node_api::{AppsReply, Client, HistoryReply, UpdateInfo, VersionInfo};

use super::deploy::Plan;

/// The explanation for a mesh that does not count versions.
pub(super) const NOT_COUNTED: &str = "versions of apps are not counted until all members of the mesh are known to run Wattle 0.2 \
     (update those that `wattle node ls` lists, and revoke those that are permanently gone)";

/// The history of the declarations of `app`.
pub(super) async fn of(client: &Client, app: &AppName) -> Result<HistoryReply> {
    Ok(client.get(&format!("/v1/history/app/{app}")).await?)
}

/// The app as it should run, if it is declared. After a rollback, that is the previous version.
pub(super) async fn in_force(client: &Client, app: &AppName) -> Result<Option<App>> {
    let reply: AppsReply = client.get("/v1/apps").await?;
    declared(&of(client, app).await?, &reply)
}

/// Like [`in_force`], from responses that were already fetched.
pub(super) fn declared(history: &HistoryReply, apps: &AppsReply) -> Result<Option<App>> {
    let Some(app) = current(history)? else { return Ok(None) };
    let updates = apps.apps.iter().filter(|info| info.name == app.name);
    let went_back = updates.flat_map(|info| &info.update).any(UpdateInfo::went_back);
    Ok(Some(match app.update.as_deref().filter(|_| went_back) {
        Some(update) => before(&app, update),
        None => app.alone(),
    }))
}

/// The current declaration of an app, including its update.
pub(super) fn current(history: &HistoryReply) -> Result<Option<App>> {
    declared_by(history.current.as_ref().and_then(|current| current.body.as_ref()))
}

/// The app that a version declared, including its update; `None` if it was too large to keep.
pub(super) fn app_of(version: &VersionInfo) -> Result<Option<App>> {
    declared_by(version.body.as_ref())
}

/// The changes of each of these versions, newest first; `None` if the version or its predecessor is no longer known.
pub(super) fn changes(versions: &[VersionInfo]) -> Result<Vec<Option<Plan>>> {
    let apps = versions.iter().map(app_of).collect::<Result<Vec<_>>>()?;
    let changes = versions.iter().zip(&apps).enumerate().map(|(at, (version, app))| {
        // A pinned version follows the ring after a gap.
        let is_adjacent = (at as u64) < AppVersion::EARLIER;
        let before = apps.get(at + 1).and_then(Option::as_ref).filter(|_| is_adjacent);
        let is_known = version.number == 1 || before.is_some();
        app.as_ref().filter(|_| is_known).map(|app| Plan::between(before, app))
    });
    Ok(changes.collect())
}

fn declared_by(body: Option<&Value>) -> Result<Option<App>> {
    let Some(body) = body else { return Ok(None) };
    let body = serde_json::from_value::<RecordBody>(body.clone())
        .context("can't read the node's response")?;
    Ok(body.app().map(Cow::into_owned))
}
