//! The keys of secrets that have come across an air gap. They are kept on disk, still sealed, since nobody can be asked
//! for them again before the next bundle.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Result, ensure};
use tokio::sync::{Mutex, watch};
use tokio::task::spawn_blocking;
use wattle_contracts::record::{ConfigKey, RecordKey, ResealedKey, SealedKey, Secret, Version};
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

/// The result of trying a key on its secret.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum KeyCheck {
    Opens,
    /// It is for another node, or its record has not arrived.
    Unknown,
    Forged,
}

/// The result of saving keys.
#[derive(Default)]
pub(crate) struct KeptKeys {
    /// The number of new keys.
    pub(crate) added: u64,
    /// A secret for which a forged key was refused.
    pub(crate) forged: Option<ConfigKey>,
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

    /// Saves keys, and drops those of superseded secrets. A key may precede its record, but one that is known to open its
    /// secret never gives way to one that is not.
    pub(super) async fn keep(
        &self,
        new: Vec<ResealedKey>,
        records: &RecordSnapshot,
        check: &(dyn Fn(&ResealedKey) -> KeyCheck + Sync),
    ) -> Result<KeptKeys> {
        let _writing = self.writing.lock().await;
        let is_current = |one: &ResealedKey| {
            let record = records.get(&RecordKey::Secret(one.about.clone()));
            record.is_none_or(|record| record.version <= one.version)
        };
        let place = |one: &ResealedKey| (one.about.clone(), one.version, one.key.node);
        let known = Vec::clone(&self.keys.borrow());
        let mut keys: BTreeMap<_, _> =
            known.into_iter().filter(is_current).map(|one| (place(&one), one)).collect();

        let mut kept = KeptKeys::default();
        for key in new.into_iter().filter(is_current) {
            if key.key.sealed.len() != SealedKey::BYTES || check(&key) == KeyCheck::Forged {
                kept.forged = Some(key.about);
            } else {
                kept.added += u64::from(keys.insert(place(&key), key).is_none());
            }
        }

        let mut keys: Vec<ResealedKey> = keys.into_values().collect();
        let mut all_fit = true;
        if keys.len() > MAX_KEYS {
            keys.sort_by_cached_key(check);
            all_fit = keys.get(MAX_KEYS).is_none_or(|next| check(next) != KeyCheck::Opens);
            keys.truncate(MAX_KEYS);
        }

        let (folder, bytes) = (self.folder.clone(), serde_json::to_vec(&keys)?);
        spawn_blocking(move || {
            make_private_folder(&folder)?;
            replace_file(&folder.join(FILE), &bytes)
        })
        .await??;
        self.keys.send_replace(Arc::new(keys));
        ensure!(all_fit, "a node keeps at most {MAX_KEYS} keys of secrets");
        Ok(kept)
    }
}
