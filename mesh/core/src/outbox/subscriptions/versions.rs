//! The subscriptions of an app's other versions, which a site or the shared components run while they wait for an
//! update, or after their rollback.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wattle_contracts::id::{AppName, ComponentId};
use wattle_contracts::record::{AppVersion, Hlc, Record, RecordKey, Version};

use super::Subscriptions;
use crate::app_versions::VersionHistory;
use crate::statement::Runs;

/// The subscriptions of each version of one app.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct VersionedSubscriptions {
    /// The versions of the records that they were read from.
    sources: Vec<Option<Version>>,
    /// Empty if all versions have the same subscriptions.
    all: Arc<BTreeMap<Hlc, Subscriptions>>,
}

impl Subscriptions {
    /// Adds the other versions of the apps with per-site parts. `get` looks up a record. Those of `before` are reused
    /// where the records are the same.
    pub fn with_versions<'a>(
        mut self,
        before: &Self,
        get: impl Fn(&RecordKey) -> Option<&'a Record>,
    ) -> Self {
        let apps: BTreeSet<&AppName> = self.per_site.keys().map(|id| &id.app).collect();
        for app in apps {
            let kept = (0..AppVersion::EARLIER).map(|slot| AppVersion::key(app, slot));
            let keys = kept.chain([AppVersion::pinned_key(app), RecordKey::App(app.clone())]);
            let sources: Vec<_> = keys.map(|key| Some(get(&key)?.version)).collect();
            let all = match before.versions.get(app) {
                Some(known) if known.sources == sources => Arc::clone(&known.all),
                _ => Arc::new(read(&VersionHistory::read(app, &get, std::iter::empty()))),
            };
            self.versions.insert(app.clone(), VersionedSubscriptions { sources, all });
        }
        self
    }

    /// All versions of all apps whose versions differ in their subscriptions.
    pub(in crate::outbox) fn versions(&self) -> impl Iterator<Item = (Hlc, &Self)> {
        let all = self.versions.values().flat_map(|versions| versions.all.iter());
        all.map(|(at, version)| (*at, version))
    }

    /// All versions of `app`, if they differ in their subscriptions.
    pub(in crate::outbox) fn versions_of(
        &self,
        app: &AppName,
    ) -> impl Iterator<Item = (Hlc, &Self)> + use<'_> {
        let all = self.versions.get(app).into_iter().flat_map(|versions| versions.all.iter());
        all.map(|(at, version)| (*at, version))
    }

    /// Whether `id` is a component of an app whose versions differ in their subscriptions.
    pub(in crate::outbox) fn is_versioned(&self, id: &ComponentId) -> bool {
        self.versions_of(&id.app).any(|(_, version)| version.reporting.contains(id))
    }

    /// The oldest version of each such app among the components that a node `runs`.
    pub(in crate::outbox) fn versions_in<'r>(&self, runs: &'r Runs) -> BTreeMap<&'r AppName, Hlc> {
        let mut oldest = BTreeMap::new();
        for (id, declaration) in runs.components.iter().filter(|(id, _)| self.is_versioned(id)) {
            let version = oldest.entry(&id.app).or_insert(declaration.app);
            *version = declaration.app.min(*version);
        }
        oldest
    }
}

fn read(history: &VersionHistory) -> BTreeMap<Hlc, Subscriptions> {
    let mut all = BTreeMap::new();
    for version in history.earlier.iter().chain(&history.current) {
        let Some(app) = version.record.as_deref().and_then(Record::app) else { continue };
        if let Some(update) = &app.update {
            all.entry(update.since).or_insert_with(|| Subscriptions::new([&*update.previous]));
        }
        all.insert(version.declared.at, Subscriptions::new([app]));
    }
    if all.values().zip(all.values().skip(1)).all(|(one, next)| one == next) {
        all.clear();
    }
    all
}
