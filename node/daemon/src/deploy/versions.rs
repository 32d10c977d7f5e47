//! Earlier versions of apps: kept before something else takes their place, and the way back to one.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::timeout;
use wattle_contracts::id::{AppName, ComponentId, Digest, LocalName, NodeId};
use wattle_contracts::record::{App, AppVersion, ComponentSpec, Record, RecordKey, VersionHealth};
use wattle_contracts::wire::OPEN_RECORDS;
use wattle_mesh_core::app_versions::is_same_version;
use wattle_mesh_core::desired_state::artifacts_of;
use wattle_mesh_core::rollout::Outcome;
use wattle_mesh_core::routing::carries;
use wattle_mesh_net::{Mesh, NodeView, WallClock};
use wattle_node_local::timestamp::rfc3339;

use super::apply::ApplyError;
use super::artifact_fetch::{ArtifactFetchError, FailedSources, fetch};
use super::drafts;
use crate::apps::signer;
use crate::calls::Node;

/// How long a node that has just joined may take to say which version it runs.
const FIRST_WORD_TIMEOUT: Duration = Duration::from_secs(3);

/// How many bytes of files a node keeps that only earlier versions of apps need. Those of the latest stay.
const MAX_VERSION_BYTES: u64 = 1024 * 1024 * 1024;

impl Node {
    /// Keeps what `app` says, if that is to be replaced by something else than `next`. Where a member of the mesh can't read
    /// versions, there are none, and apps are declared as before.
    pub(super) async fn keep_version(&self, app: &AppName, next: Option<&App>) {
        let Some(mesh) = self.mesh().filter(|_| drafts::takes_versions()) else { return };
        let versions = mesh.records().versions(app);
        let Some(current) = versions.current.clone().filter(|_| !versions.is_kept) else { return };
        let declared = current.record.as_deref().and_then(Record::app);
        let is_same = declared.zip(next).is_some_and(|(now, next)| is_same_version(now, next));
        if is_same || !counts_versions(mesh).await {
            return;
        }
        let current = AppVersion { health: self.health_of(app), ..current };
        let displaced = versions.displaced_by(&current).filter(|_| drafts::takes_pinned());
        let pinned = displaced.map(|old| (AppVersion::pinned_key(app), old.to_record(app).1));
        // One after the other: the ring overwrites a version only after it is pinned.
        for (key, body) in pinned.into_iter().chain([current.to_record(app)]) {
            if let Err(error) = self.put(key, body).await {
                tracing::warn!(%app, version = current.number, %error, "a version is not kept");
                return;
            }
        }
    }

    /// The health of the declared version of `app`. Without an update, only evidence counts against it: its nodes may
    /// merely be unreachable.
    pub(crate) fn health_of(&self, app: &AppName) -> Option<VersionHealth> {
        let (desired, view) = (self.fresh_desired_state(), self.mesh()?.view());
        let cannot_start = |(name, spec): (&LocalName, &ComponentSpec)| {
            let id = ComponentId::new(app.clone(), name.clone());
            let nodes = || view.nodes.values().filter(|node| carries(&node.about.labels, &spec.on));
            let fails = nodes().any(|node| node.runs.failing.contains_key(&id));
            let runs = nodes().any(|node| {
                node.runs.components.contains_key(&id) && !node.runs.failing.contains_key(&id)
            });
            fails && !runs
        };
        Some(match desired.update(app).map(|update| &update.outcome) {
            Some(Outcome::Done) => VersionHealth::Healthy,
            Some(Outcome::WentBack(_) | Outcome::Stopped(_)) => VersionHealth::Failed,
            Some(Outcome::UnderWay) => VersionHealth::Unproven,
            None if desired.app(app)?.components.iter().any(cannot_start) => {
                VersionHealth::Unproven
            }
            None => VersionHealth::Healthy,
        })
    }

    /// Whether `app` is at the version `expected`, if one is; else who has changed it, and when.
    pub(super) async fn check_version(
        &self,
        app: &AppName,
        expected: Option<u64>,
    ) -> Result<(), ApplyError> {
        let (Some(expected), Some(mesh)) = (expected, self.mesh()) else { return Ok(()) };
        if !counts_versions(mesh).await {
            return Err(ApplyError::NotCounted(unread_by(mesh)));
        }
        let records = mesh.records();
        let versions = records.versions(app);
        if versions.number() == expected {
            return Ok(());
        }
        let now = match records.get(&RecordKey::App(app.clone())) {
            None => "it was never declared".into(),
            Some(record) => {
                let by = signer(record.version.writer, &records, Some(&mesh.rights()));
                let at = rfc3339(record.version.at.written().0);
                match &versions.current {
                    Some(current) => format!("{by} declared version {} at {at}", current.number),
                    None => format!("{by} removed it at {at}"),
                }
            }
        };
        Err(ApplyError::Changed { app: app.clone(), expected, now })
    }

    /// Fetches those files of a component or provider that this node does not hold: who goes back to an earlier version sends
    /// none.
    pub(super) async fn fetch_missing(
        &self,
        id: &ComponentId,
        files: impl IntoIterator<Item = Digest>,
    ) -> Result<(), ArtifactFetchError> {
        let Some(mesh) = self.mesh() else { return Ok(()) };
        let missing = files.into_iter().filter(|digest| !self.artifacts().holds(*digest));
        for digest in missing.collect::<BTreeSet<_>>() {
            let publishers = self.desired().publishers().keys(self.trusted());
            fetch(self, mesh, &FailedSources::default(), id, digest, &publishers).await?;
            // It is here before the app that needs it, which may be refused.
            self.artifacts().set_aside(digest);
        }
        Ok(())
    }

    /// Throws away the files that neither an app nor an earlier version of one needs, and that were set aside `grace` ago.
    pub(crate) fn prune_artifacts(&self, grace: Duration) {
        let (needed, kept) = (self.desired().artifacts(), self.artifacts_of_versions());
        let artifacts = self.artifacts();
        artifacts.prune(|digest| needed.contains(&digest), |digest| kept.contains(&digest), grace);
    }

    /// The files of earlier versions that stay: those that a revert of a declared app may need, and the latest of the others
    /// up to [`MAX_VERSION_BYTES`].
    fn artifacts_of_versions(&self) -> BTreeSet<Digest> {
        let Some(mesh) = self.mesh() else { return BTreeSet::new() };
        let records = mesh.records();
        let versions = records.iter().filter_map(|one| AppVersion::read(&one.key, &one.body));
        let mut versions: Vec<AppVersion> = versions.map(|(_, version)| version).collect();
        versions.sort_by_key(|version| std::cmp::Reverse(version.declared));
        let apps = versions.iter().filter_map(|version| version.record.as_deref()?.app());
        let files: Vec<Digest> = apps.flat_map(artifacts_of).collect();
        let desired = self.desired();
        let mut needed = desired.artifacts();
        for app in desired.apps() {
            needed.extend(records.versions(&app.name).protected().flat_map(artifacts_of));
        }
        let size =
            |digest| if needed.contains(&digest) { Some(0) } else { self.artifacts().size(digest) };
        let mut kept = within(MAX_VERSION_BYTES, files, size);
        kept.extend(needed);
        kept
    }
}

/// The members that can't read versions, because of which there are none.
fn unread_by(mesh: &Mesh) -> Vec<NodeId> {
    mesh.behind(OPEN_RECORDS, WallClock::default().now())
}

/// Whether versions are kept and counted: all members can read them. One that has just joined may have said nothing yet, and is
/// waited for.
pub(crate) async fn counts_versions(mesh: &Mesh) -> bool {
    let mut view = mesh.watch_view();
    let said = async {
        loop {
            view.mark_unchanged();
            let (unread, now) = (unread_by(mesh), mesh.view());
            let is_silent = |node: &NodeView| node.is_reachable() && node.about.version.is_empty();
            let waits = unread.iter().any(|node| now.node(*node).is_some_and(is_silent));
            if !waits || view.changed().await.is_err() {
                return unread.is_empty();
            }
        }
    };
    timeout(FIRST_WORD_TIMEOUT, said).await.unwrap_or(false)
}

/// The first of these files that take no more than `limit` together, each counted once. Those that are not here have no
/// size.
fn within(
    limit: u64,
    files: Vec<Digest>,
    size: impl Fn(Digest) -> Option<u64>,
) -> BTreeSet<Digest> {
    let (mut kept, mut total) = (BTreeSet::new(), 0_u64);
    for digest in files {
        let Some(bytes) = size(digest).filter(|_| !kept.contains(&digest)) else { continue };
        total = total.saturating_add(bytes);
        if total > limit {
            break;
        }
        kept.insert(digest);
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_the_latest_versions_stay_up_to_the_limit() {
        let [one, two, three, away] = ["1", "2", "3", "4"].map(|text| Digest::of(text.as_bytes()));
        let size = |digest| (digest != away).then_some(40);
        let files = vec![one, away, two, one, three];
        assert_eq!(within(100, files.clone(), size), [one, two].into());
        assert_eq!(within(120, files, size), [one, two, three].into());
    }
}
