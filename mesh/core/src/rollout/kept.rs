//! The signed declarations that a node keeps for an app with sites. The history of an app has its last ten versions,
//! and a site may be further behind than that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wattle_contracts::id::AppName;
use wattle_contracts::record::{
    App, AppVersion, Hlc, Record, RecordKey, SiteVersion, UpdatePolicy, UpdateVerdict, Version,
};
use wattle_contracts::trust::UnixMillis;

use super::kept_values::ValueShelf;

/// Maximum number of versions of one app that a node keeps.
pub const MAX_KEPT_VERSIONS: usize = 32;

/// The state of an app with sites that a node stores beside the records.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeptVersions {
    /// The records that declared the versions which sites run, and the values of the node's own, with their writers' signatures.
    pub records: Vec<Arc<Record>>,
    /// The node's verdict. Its record would not outlast a rotation of the node's key.
    pub verdict: Option<UpdateVerdict>,
}

/// A version that a signed record declares.
#[derive(Clone, Copy)]
pub(super) struct KnownVersion<'a> {
    pub(super) app: &'a App,
    /// The time of its declaration, which nodes announce when they run it.
    pub(super) at: Hlc,
    pub(super) policy: Option<&'a UpdatePolicy>,
}

/// The kept records of one app.
#[derive(Debug, Default)]
pub(super) struct Shelf {
    records: BTreeMap<Version, Arc<Record>>,
    pub(super) values: ValueShelf,
    /// The ids that the history lacked, and the versions of its records at that time.
    searched: (BTreeSet<String>, Vec<Version>),
    /// The records and the time of the verdict that were last handed to the driver.
    saved: (Vec<Version>, Option<UnixMillis>),
}

impl Shelf {
    /// The shelf of an earlier run, without the records that are not signed declarations of `app`.
    pub(super) fn load(app: &AppName, kept: &KeptVersions) -> Self {
        let is_genuine = |record: &&Arc<Record>| {
            record.app().is_some_and(|declared| declared.name == *app) && record.verify().is_ok()
        };
        let records = kept.records.iter().filter(is_genuine);
        let records: BTreeMap<_, _> = records.map(|one| (one.version, Arc::clone(one))).collect();
        let mut shelf =
            Self { records, values: ValueShelf::load(&kept.records), ..Self::default() };
        shelf.saved = shelf.state(kept.verdict.as_ref());
        shelf
    }

    /// Keeps `current` and the versions with the `wanted` ids, the most important first, and no others. Those that
    /// are missing are taken from the app's history, in which `get` looks up a record.
    pub(super) fn stock<'a>(
        &mut self,
        app: &AppName,
        current: &Record,
        wanted: &[&str],
        get: impl Fn(&RecordKey) -> Option<&'a Record>,
    ) {
        self.records.entry(current.version).or_insert_with(|| Arc::new(current.clone()));
        let missing = wanted.iter().filter(|id| self.find(id).is_none());
        let missing: BTreeSet<String> = missing.map(|id| (*id).into()).collect();
        if !missing.is_empty() {
            let ring = (0..AppVersion::EARLIER).map(|slot| AppVersion::key(app, slot));
            let keys = ring.chain([AppVersion::pinned_key(app)]);
            let history: Vec<&Record> = keys.filter_map(|key| get(&key)).collect();
            let search = (missing, history.iter().map(|record| record.version).collect());
            // Reading the history verifies its signatures.
            if self.searched != search {
                let read = |one: &&Record| AppVersion::read(&one.key, &one.body)?.1.record;
                for record in history.iter().filter_map(read) {
                    self.records.entry(record.version).or_insert_with(|| record.into());
                }
                let still = search.0.into_iter().filter(|id| self.find(id).is_none()).collect();
                self.searched = (still, search.1);
            }
        }
        let mut needed = BTreeSet::from([current.version]);
        for (version, _) in wanted.iter().filter_map(|id| self.locate(id)) {
            if needed.len() < MAX_KEPT_VERSIONS {
                needed.insert(version);
            }
        }
        self.records.retain(|version, _| needed.contains(version));
    }

    /// The version with this id.
    pub(super) fn find(&self, id: &str) -> Option<KnownVersion<'_>> {
        self.locate(id).map(|(_, known)| known)
    }

    /// The state to store, if it has changed since the last call.
    pub(super) fn unsaved(&mut self, verdict: Option<&UpdateVerdict>) -> Option<KeptVersions> {
        let state = self.state(verdict);
        if self.saved == state {
            return None;
        }
        self.saved = state;
        let records = self.all().cloned().collect();
        Some(KeptVersions { records, verdict: verdict.cloned() })
    }

    /// Makes the next call of [`Shelf::unsaved`] return the state again.
    pub(super) fn mark_unsaved(&mut self) {
        self.saved = Default::default();
    }

    /// Whether any kept version reads a value of its site.
    pub(super) fn uses_values(&self) -> bool {
        let uses = |app: &App| !app.site.uses.is_empty();
        let mut apps = self.records.values().filter_map(|record| record.app());
        apps.any(|app| uses(app) || app.update.as_ref().is_some_and(|one| uses(&one.previous)))
    }

    fn all(&self) -> impl Iterator<Item = &Arc<Record>> {
        self.records.values().chain(self.values.records())
    }

    fn state(&self, verdict: Option<&UpdateVerdict>) -> (Vec<Version>, Option<UnixMillis>) {
        (self.all().map(|record| record.version).collect(), verdict.map(|verdict| verdict.at))
    }

    /// The newest record that has the version with this id.
    fn locate(&self, id: &str) -> Option<(Version, KnownVersion<'_>)> {
        let mut records = self.records.values().rev();
        records.find_map(|record| Some((record.version, version_in(record, id)?)))
    }
}

/// The id of the version `app`, which was declared at `at`.
pub(super) fn version_id(app: &App, at: Hlc) -> String {
    match app.update.as_deref().filter(|update| update.sites.is_some()) {
        Some(update) => update.id.clone(),
        None => SiteVersion::id_at(at),
    }
}

/// The version with this id, if `record` declares it or names it as the previous one.
fn version_in<'a>(record: &'a Record, id: &str) -> Option<KnownVersion<'a>> {
    let (app, at) = (record.app()?, record.version.at);
    if version_id(app, at) == id {
        return Some(KnownVersion { app, at, policy: app.update.as_ref().map(|one| &one.policy) });
    }
    let update = app.update.as_deref()?;
    let is_previous = match &update.sites {
        Some(plan) => plan.previous_id == id,
        None => SiteVersion::id_at(update.since) == id,
    };
    let policy = update.sites.as_ref().map(|plan| &plan.previous_policy);
    is_previous.then_some(KnownVersion { app: &update.previous, at: update.since, policy })
}
