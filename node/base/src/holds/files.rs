//! Compares the files of unreplicated stores with the ledger.
//!
//! The disk is read while the ledger is locked, so that no removal falls between a finding and its note.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Result;
use wattle_contracts::id::ComponentId;
use wattle_contracts::record::StoreInstance;
use wattle_contracts::store_identity::StoreId;
use wattle_mesh_core::stores::{DataLedger, KnownFolder, StoreHold};
use wattle_mesh_net::gossip::was_run_before_0_4;
use wattle_node_local::data_dir::DataDir;
use wattle_node_providers::backends::database_files;
use wattle_node_storage::state::{ProviderFiles, RemovalObserver};

use super::{Holds, read_ledger};
use crate::state::NodeState;

/// Maximum number of ids that one survey writes. Records wait for the ledger meanwhile.
const MAX_WRITTEN_IDS: usize = 32;

/// The reason for [`StoreHold::Missing`].
#[derive(Debug, thiserror::Error)]
pub enum FileLoss {
    /// A folder or database is gone.
    #[error("{} is missing", .0.display())]
    Missing(PathBuf),
    /// The same, and another one has taken its place.
    #[error("{} was deleted or replaced", .0.display())]
    Replaced(PathBuf),
    /// The folder has another id.
    #[error("{} belongs to another store, another site or a deleted store", .0.display())]
    Foreign(PathBuf),
}

/// The stores for [`Holds::survey_files`].
#[derive(Default)]
pub struct Survey {
    /// The SQL and blob stores without replicas whose home this node is.
    pub homes: Vec<StoreInstance>,
    /// Key-value stores without replicas, and whether each has values here.
    pub values: Vec<(ComponentId, bool)>,
    /// The stores whose files no longer count.
    pub ended: Vec<ComponentId>,
}

/// The unreplicated stores that lack files, whether their node runs or not. Blocks.
pub fn missing_files(data_dir: &DataDir) -> Result<BTreeMap<ComponentId, FileLoss>> {
    let mut missing = BTreeMap::new();
    if was_run_before_0_4(data_dir.root()) {
        return Ok(missing);
    }

    let folders = ProviderFiles::new(data_dir.providers());
    let known = read_ledger(data_dir)?.files;
    for (store, folder) in known.folders() {
        missing.extend(loss(&folders, store, folder).map(|found| (store.clone(), found)));
    }

    // A running node may have removed some meanwhile.
    let later = read_ledger(data_dir)?.files;
    missing.retain(|store, _| later.folders().get(store) == known.folders().get(store));

    // The saved ledger marks only the stores of a lost database.
    for store in later.missing() {
        missing.insert(store.clone(), FileLoss::Replaced(data_dir.database()));
    }
    Ok(missing)
}

/// Whether the node's database is gone although it had key-value stores. Blocks.
pub fn lacks_database(data_dir: &DataDir) -> Result<bool> {
    Ok(is_lost(&data_dir.database()) && !read_ledger(data_dir)?.files.values().is_empty())
}

impl Holds {
    /// The stores that are held because their files are missing.
    pub fn missing(&self) -> BTreeSet<ComponentId> {
        self.read(|ledger| ledger.files.missing().cloned().collect())
    }

    /// Checks that `store` has its files before it is opened or copied, and holds it otherwise.
    pub fn verify_files(&self, store: &ComponentId) -> Result<(), StoreHold> {
        let is_missing = || self.read(|ledger| ledger.files.is_missing(store));
        let known = self.read(|ledger| ledger.files.folders().get(store).cloned());
        if !is_missing() && known.is_some_and(|it| loss(&self.folders, store, &it).is_some()) {
            self.note(|ledger| ledger.files.find_missing(lacks(&self.folders)));
            self.survey_due.notify_one();
        }

        if is_missing() { Err(StoreHold::Missing) } else { Ok(()) }
    }

    /// Like [`Self::verify_files`], before the node serves `home`. It also checks a folder that no survey has seen.
    pub fn verify_home(&self, home: &StoreInstance) -> Result<(), StoreHold> {
        let store = &home.store;
        if !self.read(|ledger| ledger.files.folders().contains_key(store)) {
            if matches!(self.folders.id(store), Ok(Some(_))) {
                self.note(|ledger| _ = self.identify(ledger, home));
            }
            self.survey_due.notify_one();
        }
        self.verify_files(store)
    }

    /// Completes when a survey is likely to find a change.
    pub async fn survey_due(&self) {
        self.survey_due.notified().await;
    }

    /// Notes the files of unreplicated stores, and holds those that lack any. Blocks.
    pub fn survey_files(&self, survey: &Survey) {
        self.note(|ledger| {
            for (store, has_values) in &survey.values {
                ledger.files.note_values(store, *has_values);
            }
            survey.ended.iter().for_each(|store| ledger.files.forget(store));
            ledger.files.find_missing(lacks(&self.folders));

            let mut written = 0;
            for home in &survey.homes {
                let Ok(files) = database_files(&self.folders.of(&home.store)) else { continue };
                written += usize::from(self.identify(ledger, home));
                ledger.files.note(&home.store, files);
                if written == MAX_WRITTEN_IDS {
                    self.survey_due.notify_one();
                    break;
                }
            }
        });
    }

    /// Deletes the ids of all folders, which may be outdated. The ledger must have forgotten them. Blocks.
    pub fn adopt_folders(&self) {
        for store in self.folders.providers().unwrap_or_default() {
            self.folders.clear_id(&store);
        }
    }

    /// Releases the stores whose files are back. Blocks.
    pub fn review_files(&self) {
        self.note(|ledger| ledger.files.review(lacks(&self.folders)));
    }

    /// Compares the id in the folder of `home` with the ledger. Returns whether it has written one.
    fn identify(&self, ledger: &mut DataLedger, home: &StoreInstance) -> bool {
        let store = &home.store;
        let Ok(found) = self.folders.id(store) else { return false };
        let id = StoreId::new(home, ledger.incarnation(home)).to_string();

        // On a full disk, the store serves without its id until a later survey.
        let is_written = ledger.files.identify(store, &id, found.as_deref())
            && self.folders.write_id(store, &id).is_ok();
        if is_written {
            ledger.files.identify(store, &id, Some(id.as_str()));
        }
        is_written
    }
}

impl NodeState {
    /// The folders of this node's stores. Files that are removed through them don't count as missing.
    pub fn provider_files(self: &Arc<Self>) -> ProviderFiles {
        self.holds().folders.clone().observed_by(Arc::<Self>::clone(self))
    }
}

impl RemovalObserver for NodeState {
    fn begin_removal(&self, store: &ComponentId) {
        self.holds().note(|ledger| ledger.files.begin_removal(store));
    }

    fn end_removal(&self, store: &ComponentId) {
        self.holds().note(|ledger| ledger.files.end_removal(store));
    }
}

/// The test of whether a store lacks its known folder.
pub(super) fn lacks(folders: &ProviderFiles) -> impl Fn(&ComponentId, &KnownFolder) -> bool {
    move |store, known| loss(folders, store, known).is_some()
}

fn loss(folders: &ProviderFiles, store: &ComponentId, known: &KnownFolder) -> Option<FileLoss> {
    let folder = folders.of(store);
    let files = known.files.iter().map(|file| folder.join(file));
    if let Some(path) = std::iter::once(folder.clone()).chain(files).find(|path| is_lost(path)) {
        return Some(FileLoss::Missing(path));
    }

    match folders.id(store).ok()? {
        found if known.accepts(found.as_deref()) => None,
        Some(_) => Some(FileLoss::Foreign(folder)),
        None => Some(FileLoss::Replaced(folder)),
    }
}

pub(super) fn is_lost(path: &Path) -> bool {
    match fs::metadata(path) {
        // SQLite creates an empty file when it looks for a lost one.
        Ok(found) => found.is_file() && found.len() == 0,
        Err(error) => error.kind() == ErrorKind::NotFound,
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tempfile::TempDir;
    use wattle_contracts::record::StoreSite;

    use super::*;

    fn home(cell: &str) -> StoreInstance {
        let site = StoreSite { label: "cell".into(), value: cell.into() };
        StoreInstance { store: "shop/data".parse().unwrap(), site: Some(site) }
    }

    fn survey(holds: &Holds, home: &StoreInstance) {
        holds.survey_files(&Survey { homes: vec![home.clone()], ..Survey::default() });
    }

    /// A node on which `home` has a folder without databases, as a blob store does.
    fn node_with(home: &StoreInstance) -> (TempDir, Holds) {
        let root = tempfile::tempdir().unwrap();
        let holds = Holds::open(&DataDir::open(&root.path().join("node")).unwrap()).unwrap();
        fs::create_dir_all(holds.folders.of(&home.store)).unwrap();
        (root, holds)
    }

    #[test]
    fn a_folder_that_was_created_again_between_two_surveys_is_held() {
        let north = home("north");
        let (_root, holds) = node_with(&north);
        survey(&holds, &north);

        fs::remove_dir_all(holds.folders.of(&north.store)).unwrap();
        fs::create_dir(holds.folders.of(&north.store)).unwrap();
        survey(&holds, &north);
        holds.review_files();
        assert_eq!(holds.verify_home(&north), Err(StoreHold::Missing));
    }

    #[test]
    fn a_foreign_folder_is_held_whether_or_not_the_store_had_one() {
        let north = home("north");
        for had_folder in [false, true] {
            let (_root, holds) = node_with(&north);
            if had_folder {
                survey(&holds, &north);
            }

            holds.folders.write_id(&north.store, "other").unwrap();
            assert_eq!(holds.verify_home(&north), Err(StoreHold::Missing));
            survey(&holds, &north);
            holds.review_files();
            assert!(holds.may_hold());
        }
    }

    #[test]
    fn a_folder_follows_its_home_to_a_renamed_site() {
        let north = home("north");
        let (_root, holds) = node_with(&north);
        survey(&holds, &north);
        let before = holds.folders.id(&north.store).unwrap();

        let south = home("south");
        assert_eq!(holds.verify_home(&south), Ok(()));
        survey(&holds, &south);
        assert_eq!(holds.verify_home(&south), Ok(()));
        assert_ne!(holds.folders.id(&south.store).unwrap(), before);
    }

    #[test]
    fn an_unchanged_store_causes_no_survey_and_no_write() {
        let north = home("north");
        let (_root, holds) = node_with(&north);
        survey(&holds, &north);
        fs::remove_file(&holds.path).unwrap();

        holds.verify_home(&north).unwrap();
        survey(&holds, &north);
        assert!(holds.survey_due().now_or_never().is_none() && !holds.path.exists());
    }

    #[test]
    fn a_lost_folder_or_database_is_missing_until_it_is_back() {
        for lost in ["shop", "shop/data/default", "shop/data/default/data.sqlite"] {
            let root = tempfile::tempdir().unwrap();
            let data_dir = DataDir::open(&root.path().join("node")).unwrap();
            let store: ComponentId = "shop/data".parse().unwrap();
            let database = data_dir.providers().join("shop/data/default");
            fs::create_dir_all(&database).unwrap();
            fs::write(database.join("data.sqlite"), [1]).unwrap();
            survey(&Holds::open(&data_dir).unwrap(), &home("north"));

            let lost = data_dir.providers().join(lost);
            fs::rename(&lost, root.path().join("away")).unwrap();
            let holds = Holds::open(&data_dir).unwrap();
            assert!(holds.may_hold() && missing_files(&data_dir).unwrap().contains_key(&store));
            assert_eq!(holds.verify_files(&store), Err(StoreHold::Missing));

            fs::rename(root.path().join("away"), &lost).unwrap();
            holds.review_files();
            assert!(!holds.may_hold() && missing_files(&data_dir).unwrap().is_empty());
        }
    }
}
