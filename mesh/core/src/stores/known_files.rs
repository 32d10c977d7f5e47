//! Tells an unreplicated store whose files are missing from one that never had any.
//!
//! Files are noted only after they exist, and forgotten before the node removes them. So no crash makes a healthy store
//! count as missing.
//!
//! A folder has its store's id, and is compared with the id that was noted. The store's present id may differ, as after
//! its home was assigned to a renamed site. A folder that still matches its note then gets the new one.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use wattle_contracts::id::ComponentId;

use crate::membership::NodeStatus;
use crate::statement::Runs;

/// The files that a node's unreplicated stores must have.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KnownFiles {
    folders: BTreeMap<ComponentId, KnownFolder>,
    /// The stores that have had values in the node's database.
    values: BTreeSet<ComponentId>,
    /// Those of them that had them in a database that was lost.
    lost_values: BTreeSet<ComponentId>,
    #[serde(skip)]
    missing: BTreeSet<ComponentId>,
    /// The store of each removal in progress.
    #[serde(skip)]
    removals: Vec<ComponentId>,
}

/// The required content of a store's folder.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownFolder {
    /// The store's id, once the folder has had one.
    pub id: Option<String>,
    /// The files that no app can delete.
    pub files: BTreeSet<String>,
}

/// Another node that the records name as a store's home.
#[derive(Debug, Clone, Copy)]
pub struct OtherHome<'a> {
    /// Its status.
    pub status: NodeStatus,
    /// Its report of what it serves.
    pub runs: &'a Runs,
    /// Whether that comes from the summary of another cell, which can be as outdated as any record.
    pub is_from_summary: bool,
}

impl KnownFolder {
    /// Whether a folder that has the files and the id `found` is this one.
    pub fn accepts(&self, found: Option<&str>) -> bool {
        match (self.id.as_deref(), found) {
            (None, _) => true,
            (Some(id), Some(found)) => id == found,
            // A copy may skip hidden files. Without other files, nothing tells it from a folder that was created again.
            (Some(_), None) => !self.files.is_empty(),
        }
    }
}

impl KnownFiles {
    /// The stores that must have a folder.
    pub fn folders(&self) -> &BTreeMap<ComponentId, KnownFolder> {
        &self.folders
    }

    /// The stores that need the node's database.
    pub fn values(&self) -> &BTreeSet<ComponentId> {
        &self.values
    }

    /// The stores that were found to lack files.
    pub fn missing(&self) -> impl Iterator<Item = &ComponentId> {
        self.missing.union(&self.lost_values)
    }

    /// Whether `store` is one of them.
    pub fn is_missing(&self, store: &ComponentId) -> bool {
        self.missing.contains(store) || self.lost_values.contains(store)
    }

    /// The missing stores of which the node had only an unused copy. Such a loss must not stop its backups, or keep it from
    /// getting a replica. The home itself must report the store: a node that has lost its database may get outdated records.
    pub fn unused_losses<'a>(
        &self,
        home_of: impl Fn(&ComponentId) -> Option<OtherHome<'a>>,
    ) -> impl Iterator<Item = &ComponentId> {
        self.missing().filter(move |store| {
            home_of(store).is_some_and(|home| {
                !home.is_from_summary
                    && home.status == NodeStatus::Alive
                    && home.runs.components.contains_key(*store)
                    && !home.runs.failing.contains_key(*store)
            })
        })
    }

    /// Notes whether the database has values of `store`. A held store can't write, so its values show that the file is back.
    pub fn note_values(&mut self, store: &ComponentId, has_values: bool) {
        if has_values {
            self.values.insert(store.clone());
            self.lost_values.remove(store);
        } else if !self.lost_values.contains(store) {
            self.values.remove(store);
        }
    }

    /// Notes that the node's database is gone, before an empty one replaces it.
    pub fn lose_database(&mut self) {
        self.lost_values.clone_from(&self.values);
    }

    /// Notes that the folder of `store`, whose id is `id`, has the id `found`. Returns whether `id` is to be written there.
    pub fn identify(&mut self, store: &ComponentId, id: &str, found: Option<&str>) -> bool {
        if self.removals.contains(store) {
            return false;
        }

        let folder = self.folders.entry(store.clone()).or_default();
        if found == Some(id) || (found.is_some() && folder.id.is_none()) {
            folder.id = Some(id.to_owned());
        }
        if !folder.accepts(found) {
            self.missing.insert(store.clone());
        }
        found != Some(id) && !self.is_missing(store)
    }

    /// Notes that `store` has a folder with `files`.
    pub fn note(&mut self, store: &ComponentId, files: Vec<String>) {
        if !self.removals.contains(store) && !self.is_missing(store) {
            self.folders.entry(store.clone()).or_default().files.extend(files);
        }
    }

    /// Marks each store as missing that `lacks` its folder or files. It releases none: their files may be half copied back.
    pub fn find_missing(&mut self, lacks: impl Fn(&ComponentId, &KnownFolder) -> bool) {
        let found = self.folders.iter().filter(|(store, folder)| lacks(store, folder));
        self.missing.extend(found.map(|(store, _)| store.clone()));
    }

    /// Like [`Self::find_missing`], and releases the stores whose files are back.
    pub fn review(&mut self, lacks: impl Fn(&ComponentId, &KnownFolder) -> bool) {
        self.missing.retain(|store| self.removals.contains(store));
        self.find_missing(lacks);
    }

    /// Notes that the node is about to remove files of `store`.
    pub fn begin_removal(&mut self, store: &ComponentId) {
        self.folders.remove(store);
        self.removals.push(store.clone());
    }

    /// Notes the end of that removal. Whatever is left is the store.
    pub fn end_removal(&mut self, store: &ComponentId) {
        if let Some(at) = self.removals.iter().position(|other| other == store) {
            self.removals.swap_remove(at);
        }
        self.forget(store);
    }

    /// Expects no files of `store` any more.
    pub fn forget(&mut self, store: &ComponentId) {
        self.folders.remove(store);
        self.missing.remove(store);
        self.values.remove(store);
        self.lost_values.remove(store);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_that_the_node_removes_are_never_missing() {
        let store: ComponentId = "shop/data".parse().unwrap();
        let mut files = KnownFiles::default();
        files.note(&store, Vec::new());
        files.begin_removal(&store);
        files.note(&store, Vec::new());
        files.find_missing(|_, _| true);
        assert!(!files.is_missing(&store));

        files.end_removal(&store);
        assert_eq!(files, KnownFiles::default());
    }

    #[test]
    fn a_lost_database_holds_its_stores_across_restarts_until_their_values_are_back() {
        let store: ComponentId = "shop/data".parse().unwrap();
        let mut files = KnownFiles::default();
        files.note_values(&store, true);
        files.lose_database();
        files.note_values(&store, false);
        files.review(|_, _| false);
        files.lose_database();
        assert!(files.is_missing(&store));

        files.note_values(&store, true);
        assert!(!files.is_missing(&store));
    }

    #[test]
    fn a_loss_is_forgotten_only_on_the_report_of_a_live_home() {
        let store: ComponentId = "shop/data".parse().unwrap();
        let mut files = KnownFiles::default();
        files.note(&store, Vec::new());
        files.find_missing(|_, _| true);

        let idle = Runs::default();
        let mut serving = Runs::default();
        serving.components.insert(store.clone(), Default::default());
        let home = OtherHome { status: NodeStatus::Alive, runs: &serving, is_from_summary: false };
        assert!(files.unused_losses(|_| Some(home)).eq([&store]));
        for doubtful in [
            None,
            Some(OtherHome { runs: &idle, ..home }),
            Some(OtherHome { is_from_summary: true, ..home }),
            Some(OtherHome { status: NodeStatus::Suspect, ..home }),
        ] {
            assert_eq!(files.unused_losses(|_| doubtful).count(), 0, "{doubtful:?}");
        }
    }

    #[test]
    fn only_a_review_releases_a_store_whose_files_are_back() {
        let store: ComponentId = "shop/data".parse().unwrap();
        let mut files = KnownFiles::default();
        files.note(&store, Vec::new());
        files.find_missing(|_, _| true);
        files.find_missing(|_, _| false);
        assert!(files.is_missing(&store));

        files.review(|_, _| false);
        assert!(!files.is_missing(&store));
    }
}
