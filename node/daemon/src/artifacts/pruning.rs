//! Deletes the files that neither a declared app nor a kept version of one needs.

use std::collections::BTreeSet;
use std::sync::PoisonError;
use std::time::Duration;

use wattle_contracts::id::Digest;
use wattle_contracts::record::AppVersion;
use wattle_mesh_core::desired_state::artifacts_of;

use super::ArtifactLoader;

/// Maximum total size of the files that only earlier app versions need, in bytes. The newest are kept.
const MAX_VERSION_BYTES: u64 = 1024 * 1024 * 1024;

impl ArtifactLoader {
    /// Whether this node has the file with this digest.
    pub(crate) fn holds(&self, digest: Digest) -> bool {
        self.artifacts.holds(digest)
    }

    /// Deletes the files that no app or earlier version needs, and that were set aside at least `grace` ago.
    pub(crate) fn prune_artifacts(&self, grace: Duration) {
        let (needed, mut kept) = (self.state.desired().artifacts(), self.artifacts_of_versions());
        kept.extend(self.pinned.lock().unwrap_or_else(PoisonError::into_inner).iter());
        let artifacts = &self.artifacts;
        artifacts.prune(|digest| needed.contains(&digest), |digest| kept.contains(&digest), grace);
    }

    /// The files that apps and their kept versions need.
    pub(crate) fn needed_artifacts(&self) -> BTreeSet<Digest> {
        self.artifacts_of_versions()
    }

    /// Replaces the set of files that stay although nothing needs them.
    pub(crate) fn pin(&self, files: BTreeSet<Digest>) {
        *self.pinned.lock().unwrap_or_else(PoisonError::into_inner) = files;
    }

    /// The files of earlier versions that stay: those that a revert of a declared app may need, and the latest of the others
    /// up to [`MAX_VERSION_BYTES`]. So do the programs of the declared upgrade.
    fn artifacts_of_versions(&self) -> BTreeSet<Digest> {
        let Some(mesh) = self.state.mesh() else { return BTreeSet::new() };
        let records = mesh.records();
        let versions = records.iter().filter_map(|one| AppVersion::read(&one.key, &one.body));
        let mut versions: Vec<AppVersion> = versions.map(|(_, version)| version).collect();
        versions.sort_by_key(|version| std::cmp::Reverse(version.declared));
        let apps = versions.iter().filter_map(|version| version.record.as_deref()?.app());
        let files: Vec<Digest> = apps.flat_map(artifacts_of).collect();
        let desired = self.state.desired();
        let mut needed = desired.artifacts();
        for app in desired.apps() {
            needed.extend(records.versions(&app.name).protected().flat_map(artifacts_of));
        }
        let size =
            |digest| if needed.contains(&digest) { Some(0) } else { self.artifacts.size(digest) };
        let mut kept = within(MAX_VERSION_BYTES, files, size);
        kept.extend(needed);
        let upgrade = crate::upgrades::declared(&records).into_iter();
        kept.extend(upgrade.flat_map(|(_, upgrade)| upgrade.programs).map(|(_, file)| file.digest));
        kept
    }
}

/// The first of `files` whose total size is within `limit`, counting each once. Missing files have no size.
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
