//! The homes of stores, including those of removed apps, so that an app that is declared again finds its data.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use wattle_contracts::id::{ComponentId, NodeId};
use wattle_mesh_core::desired_state::{DesiredState, Target};
use wattle_mesh_net::BackgroundFile;
use wattle_node_local::data_dir::{pairs, read_lines, replace_file, text_of_pairs};

/// Maximum number of remembered homes. Beyond it, only those of declared apps are kept.
const MAX_REMEMBERED: usize = 10_000;

/// The home of each store that this node has ever known to be declared, in a file with a line for each.
pub struct StoreHomes {
    file: BackgroundFile,
    known: Mutex<BTreeMap<ComponentId, NodeId>>,
}

impl StoreHomes {
    /// Reads the file at `path`. Lines that are invalid are skipped.
    pub fn open(path: PathBuf) -> Self {
        let text = read_lines(&path).unwrap_or_default();
        let known = pairs(&text)
            .filter_map(|(store, node)| Some((store.parse().ok()?, node.parse().ok()?)));
        Self {
            file: BackgroundFile::replaced_by(path, replace),
            known: Mutex::new(known.collect()),
        }
    }

    /// The home that a store had last.
    pub fn of(&self, store: &ComponentId) -> Option<NodeId> {
        self.locked().get(store).copied()
    }

    /// The stores whose last home was `node`.
    pub fn stores_on(&self, node: NodeId) -> Vec<ComponentId> {
        self.locked()
            .iter()
            .filter(|(_, home)| **home == node)
            .map(|(store, _)| store.clone())
            .collect()
    }

    /// Records the homes of the declared stores.
    pub fn note(&self, desired: &DesiredState) {
        let declared: BTreeMap<ComponentId, NodeId> = desired
            .apps()
            .flat_map(|app| {
                let homes =
                    app.providers.iter().filter_map(|(name, spec)| Some((name, spec.node?)));
                homes.map(|(name, node)| (ComponentId::new(app.name.clone(), name.clone()), node))
            })
            .collect();
        let mut known = self.locked();
        if declared.iter().all(|(store, node)| known.get(store) == Some(node)) {
            return;
        }
        known.extend(declared.clone());
        if known.len() > MAX_REMEMBERED {
            *known = declared;
        }
        // If a crash loses this write, the records still name these homes.
        self.file.save(text_of_pairs(known.iter()));
    }

    fn locked(&self) -> MutexGuard<'_, BTreeMap<ComponentId, NodeId>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    replace_file(path, content).map_err(|error| io::Error::other(format!("{error:#}")))
}

/// The home of a store, as it is declared.
pub fn home_in(desired: &DesiredState, store: &ComponentId) -> Option<NodeId> {
    match desired.target(store) {
        Ok(Target::Provider(spec)) if spec.kind.is_stateful() => spec.node,
        _ => None,
    }
}

#[cfg(test)]
mod tests {

    use wattle_contracts::key::SigningKey;
    use wattle_contracts::record::{
        App, Hlc, ProviderKind, ProviderSpec, Record, RecordBody, RecordKey,
    };

    use super::*;

    #[test]
    fn the_home_of_a_store_outlives_its_app_and_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("homes");
        let (store, node): (ComponentId, _) =
            ("shop/data".parse().unwrap(), NodeId::from_bytes([4; 32]));
        let mut app = App::new("shop".parse().unwrap());
        let spec = ProviderSpec {
            kind: ProviderKind::KeyValue,
            node: Some(node),
            on: Default::default(),
            per: None,
            migrations: None,
            queue: Default::default(),
            retain_millis: None,
            outbox: None,
            replication: None,
            writers: None,
            office_copy: false,
            followers: None,
        };
        app.providers.insert(store.name.clone(), spec);
        let key = RecordKey::App(app.name.clone());
        let record = |body| -> Record {
            Record::sign(
                &SigningKey::from_seed([9; 32]).unwrap(),
                key.clone(),
                Hlc { millis: 1, counter: 0 },
                body,
            )
            .unwrap()
        };
        let homes = StoreHomes::open(path.clone());
        homes.note(&DesiredState::new([&record(RecordBody::App(Box::new(app)))]));
        homes.note(&DesiredState::new([&record(RecordBody::Tombstone)]));
        assert_eq!(homes.of(&store), Some(node));
        drop(homes);
        assert_eq!(StoreHomes::open(path).of(&store), Some(node));
    }
}
