//! The keys of secrets that have come across an air gap. They are kept on disk, still sealed, since nobody can be asked
//! for them again before the next bundle.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Result, ensure};
use tokio::sync::{Mutex, watch};
use tokio::task::spawn_blocking;
use wattle_contracts::record::{ConfigKey, RecordKey, ResealedKey, Secret, Version};
use wattle_mesh_net::RecordSnapshot;
use wattle_node_local::data_dir::{make_private_folder, replace_file};

/// Maximum number of carried keys on one node.
const MAX_KEYS: usize = 10_000;

const FILE: &str = "keys.json";

/// The carried keys of this node, and of those of its cell that were away when a bundle arrived.
pub(crate) struct CarriedKeys {
    folder: PathBuf,
    keys: watch::Sender<Arc<Vec<ResealedKey>>>,
    writing: Mutex<()>,
}

impl CarriedKeys {
    /// Loads the keys in `folder`. The next bundle replaces those that can't be read.
    pub(crate) fn open(folder: PathBuf) -> Self {
        let keys = std::fs::read(folder.join(FILE)).map(|bytes| serde_json::from_slice(&bytes));
        let keys = keys.unwrap_or_else(|_| Ok(Vec::new())).unwrap_or_else(|error| {
            tracing::warn!(%error, "the keys of secrets from bundles are damaged; the next bundle has them again");
            Vec::new()
        });
        Self { folder, keys: watch::channel(Arc::new(keys)).0, writing: Mutex::default() }
    }

    /// `secret` with its carried keys instead of its own.
    pub(super) fn of(&self, about: &ConfigKey, secret: &Secret, version: Version) -> Secret {
        let all = Arc::clone(&self.keys.borrow());
        let keys = all.iter().filter(|one| one.version == version && one.about == *about);
        Secret { sealed: secret.sealed.clone(), keys: keys.map(|one| one.key.clone()).collect() }
    }

    /// Watches for new keys.
    pub(super) fn watch(&self) -> watch::Receiver<Arc<Vec<ResealedKey>>> {
        self.keys.subscribe()
    }

    /// Saves keys, drops those of superseded secrets, and returns the number of new ones. A key may precede its record.
    pub(crate) async fn keep(
        &self,
        new: Vec<ResealedKey>,
        records: &RecordSnapshot,
    ) -> Result<u64> {
        let _writing = self.writing.lock().await;
        let is_current = |one: &ResealedKey| {
            let record = records.get(&RecordKey::Secret(one.about.clone()));
            record.is_none_or(|record| record.version <= one.version)
        };
        let mut keys = Vec::clone(&self.keys.borrow());
        keys.retain(is_current);
        let mut added = 0;
        for key in new.into_iter().filter(is_current) {
            let is_same = |one: &&mut ResealedKey| {
                one.version == key.version && one.key.node == key.key.node && one.about == key.about
            };
            match keys.iter_mut().find(is_same) {
                Some(known) => *known = key,
                None => {
                    ensure!(
                        keys.len() < MAX_KEYS,
                        "a node keeps at most {MAX_KEYS} keys of secrets"
                    );
                    keys.push(key);
                    added += 1;
                }
            }
        }
        let (folder, bytes) = (self.folder.clone(), serde_json::to_vec(&keys)?);
        spawn_blocking(move || {
            make_private_folder(&folder)?;
            replace_file(&folder.join(FILE), &bytes)
        })
        .await??;
        self.keys.send_replace(Arc::new(keys));
        Ok(added)
    }
}
