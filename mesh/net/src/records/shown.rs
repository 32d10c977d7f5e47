//! The snapshot of the records that the rest of the node reads. It is replaced, so readers never wait.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use wattle_contracts::id::AppName;
use wattle_contracts::record::{App, Record, RecordKey, Site, SiteRecord as _};
use wattle_mesh_core::app_versions::VersionHistory;
use wattle_mesh_core::records::SiteWaitStatus;
use wattle_mesh_core::sites::needs_site_records;

/// Length of the log of changed keys.
const REMEMBERED_CHANGES: usize = 256;

/// Every record that a node holds, the newest of each key.
#[derive(Debug, Clone, Default)]
pub struct RecordSnapshot {
    pub(super) by_key: BTreeMap<RecordKey, Arc<Record>>,
    pub(super) lost: BTreeMap<RecordKey, Vec<Arc<Record>>>,
    pub(super) held_back: Vec<Arc<Record>>,
    pub(super) has_caught_up: bool,
    pub(super) has_synced_with_restored: bool,
    pub(super) site_wait: Option<SiteWaitStatus>,
    changes: u64,
    /// The keys of the most recent changes, oldest first.
    changed: VecDeque<RecordKey>,
}

impl RecordSnapshot {
    /// A full snapshot that replaces this one. Its change log is empty, so readers read all records again.
    pub(super) fn replaced(
        &self,
        by_key: BTreeMap<RecordKey, Arc<Record>>,
        lost: BTreeMap<RecordKey, Vec<Arc<Record>>>,
    ) -> Self {
        Self { by_key, lost, changes: self.changes + 1, ..Self::default() }
    }

    /// Counts a change of `key`.
    pub(super) fn note_change(&mut self, key: RecordKey) {
        if self.changed.len() == REMEMBERED_CHANGES {
            self.changed.pop_front();
        }
        self.changed.push_back(key);
        self.changes += 1;
    }

    /// Whether this node was restored, and has had all records of a peer that awaits none itself.
    pub fn has_caught_up(&self) -> bool {
        self.has_caught_up
    }

    /// Whether this node was restored, and has had all records of a peer that was restored too.
    pub fn has_synced_with_restored(&self) -> bool {
        self.has_synced_with_restored
    }

    /// Whether this node's site may have a secret of its own that has not arrived. The first secret of a site in a mesh
    /// comes with the name of a site.
    pub fn may_lack_site_secrets(&self) -> bool {
        self.site_wait.is_some() && self.by_key.keys().any(|key| Site::site_of(key).is_some())
    }

    /// The state of the wait for the records of its site, while this node is new there.
    pub fn site_wait(&self) -> Option<&SiteWaitStatus> {
        self.site_wait.as_ref()
    }

    /// The records on which this node may act. An app that needs the records of the site counts as not arrived before them.
    pub fn actionable(&self) -> impl Iterator<Item = &Record> {
        self.iter().filter(|record| !record.app().is_some_and(|app| self.withholds(app)))
    }

    /// The apps that wait for the records of the site. They are missing from the desired state, but not removed.
    pub fn withheld_apps(&self) -> impl Iterator<Item = &AppName> {
        let all = self.iter().take_while(|_| self.site_wait.is_some()).filter_map(Record::app);
        all.filter(|app| self.withholds(app)).map(|app| &app.name)
    }

    fn withholds(&self, app: &App) -> bool {
        self.site_wait.is_some() && needs_site_records(app)
    }

    /// The number of changes so far.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// The keys that have changed since [`RecordSnapshot::changes`] returned `then`. `None` if that is too long ago.
    pub fn changed_since(&self, then: u64) -> Option<impl Iterator<Item = &RecordKey>> {
        let since = usize::try_from(self.changes.checked_sub(then)?).ok()?;
        Some(self.changed.range(self.changed.len().checked_sub(since)?..))
    }

    /// The record of `key`; perhaps a tombstone.
    pub fn get(&self, key: &RecordKey) -> Option<&Record> {
        self.by_key.get(key).map(Arc::as_ref)
    }

    /// The record of every key, tombstones included, in the order of the keys.
    pub fn iter(&self) -> impl Iterator<Item = &Record> {
        self.by_key.values().map(Arc::as_ref)
    }

    /// Like [`RecordSnapshot::iter`], but yields shared pointers.
    pub(crate) fn shared(&self) -> impl Iterator<Item = &Arc<Record>> {
        self.by_key.values()
    }

    /// The superseded writes of a key, which lost to concurrent ones, oldest first.
    pub fn lost(&self, key: &RecordKey) -> impl Iterator<Item = &Record> {
        self.lost.get(key).into_iter().flatten().map(Arc::as_ref)
    }

    /// The superseded writes of all keys.
    pub fn all_lost(&self) -> impl Iterator<Item = &Record> {
        self.lost.values().flatten().map(Arc::as_ref)
    }

    /// The current and earlier versions of `app`.
    pub fn versions(&self, app: &AppName) -> VersionHistory {
        VersionHistory::read(app, |key| self.get(key), self.lost(&RecordKey::App(app.clone())))
    }

    /// Records with a future timestamp, which are not applied until this node's clock reaches it.
    pub fn held_back(&self) -> impl Iterator<Item = &Record> {
        self.held_back.iter().map(Arc::as_ref)
    }

    /// The number of records, including tombstones.
    pub fn len(&self) -> usize {
        self.by_key.len()
    }

    /// Whether there are no records.
    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_tracked_for_a_while_and_never_partially() {
        let key = |number: usize| RecordKey::App(format!("app-{number}").parse().unwrap());
        let since = |records: &RecordSnapshot, then| {
            records.changed_since(then).map(|keys| keys.cloned().collect::<Vec<_>>())
        };
        let mut records = RecordSnapshot::default();
        (0..REMEMBERED_CHANGES + 2).for_each(|number| records.note_change(key(number)));
        let now = records.changes();
        assert_eq!(since(&records, now), Some(Vec::new()));
        assert_eq!(since(&records, now - 1), Some(vec![key(REMEMBERED_CHANGES + 1)]));
        assert_eq!(since(&records, 2).unwrap()[0], key(2));
        assert_eq!(since(&records, 1), None);
        assert_eq!(since(&records.replaced(BTreeMap::new(), BTreeMap::new()), now), None);
    }
}
