//! One destination of this node's site, with this node's copy of its ledger.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::Result;
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;
use wattle_contracts::id::{CellName, Digest, LocalName, NodeId};
use wattle_contracts::record::{AlertDestination, SealedKey, Secret};
use wattle_mesh_core::alerts::{Formatter, Ledger, Revision};
use wattle_mesh_net::{Mesh, WallClock};
use wattle_node_api::WebhookUrl;
use wattle_node_local::data_dir::{make_private_folder, replace_file};
use wattle_node_local::timestamp::rfc3339;

use super::webhook::WebhookError;
use crate::secrets::Secrets;

/// One destination of this node's site.
pub(crate) struct Channel {
    pub(super) name: LocalName,
    pub(super) destination: AlertDestination,
    /// The digest of its sealed URL. It differs for a destination that is added again, which then starts afresh.
    pub(super) id: Digest,
    /// Cancelled when the destination is removed.
    pub(super) removed: CancellationToken,
    pub(super) file: PathBuf,
    copy: Mutex<LocalCopy>,
    /// The state on disk. It is locked during a save, so that an older state never overwrites a newer one.
    saved: tokio::sync::Mutex<Stamp>,
}

/// The revision of a [`LocalCopy`], and whether it has a key.
type Stamp = (Revision, bool);

/// This node's state for one destination.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct LocalCopy {
    pub(crate) ledger: Ledger,
    /// The key of the URL, if this node has come later than the destination, and has got it from a neighbour.
    pub(super) key: Option<SealedKey>,
    /// Whether this node is the sender. Only then does it add incidents and notifications to the ledger.
    #[serde(skip)]
    pub(super) is_sending: bool,
    /// Whether it can't open the URL, and no neighbour has handed over its key.
    #[serde(skip)]
    pub(super) lacks_url: bool,
    /// The reason why the last save has failed.
    #[serde(skip)]
    pub(super) save_error: Option<String>,
}

impl LocalCopy {
    fn stamp(&self) -> Stamp {
        (self.ledger.revision().clone(), self.key.is_some())
    }
}

impl Channel {
    /// Opens the channel, with the ledger that `folder` has for it.
    pub(super) fn open(folder: &Path, name: LocalName, destination: AlertDestination) -> Self {
        let id = Digest::of(&destination.url.sealed);
        let file = folder.join(id.to_string().replace(':', "-"));
        let copy = std::fs::read(&file).ok().and_then(|bytes| {
            let warn = |error: &serde_json::Error| tracing::warn!(%name, %error, "can't read the ledger of a webhook, so alerts may be repeated");
            serde_json::from_slice(&bytes).inspect_err(warn).ok()
        });
        let copy: LocalCopy = copy.unwrap_or_default();
        Self {
            name,
            destination,
            id,
            removed: CancellationToken::new(),
            file,
            saved: tokio::sync::Mutex::new(copy.stamp()),
            copy: Mutex::new(copy),
        }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, LocalCopy> {
        self.copy.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether `node` may have the URL and the ledger.
    ///
    /// Any node can claim a label. So one that has come later needs a signed one, as for the secrets of a site, unless
    /// the site is that of a mesh without sites.
    pub(super) fn admits(&self, mesh: &Mesh, node: NodeId) -> bool {
        let AlertDestination { site, url, .. } = &self.destination;
        let rights = mesh.rights();
        let is_here = mesh.view().node(node).is_some_and(|node| node.cell == *site);
        let is_vouched_for = rights.site_of(node).is_some()
            || site.as_str() == CellName::DEFAULT
            || url.keys.iter().any(|key| mesh.present(key.node) == node);
        is_here && rights.is_at(node, site) && is_vouched_for
    }

    /// The sealed URL, with the key that a neighbour has handed over.
    pub(super) fn sealed_url(&self) -> Secret {
        let mut secret = self.destination.url.clone();
        secret.keys.extend(self.lock().key.clone());
        secret
    }

    /// Opens the URL.
    pub(super) fn url(&self, keys: &Secrets) -> Result<WebhookUrl, WebhookError> {
        let about = AlertDestination::sealed_as(&self.name).map_err(|_| WebhookError::NoUrl)?;
        let bytes = keys.open(&about, &self.sealed_url()).map_err(|_| WebhookError::NoUrl)?;
        Ok(String::from_utf8_lossy(&bytes).parse()?)
    }

    /// Calls `build` with the formatter for this moment.
    pub(super) fn format_with<T>(&self, mesh: &Mesh, build: impl FnOnce(&Formatter<'_>) -> T) -> T {
        build(&Formatter {
            format: self.destination.format,
            mesh: &mesh.mesh_id().to_string(),
            wall: WallClock::default().now(),
            date: rfc3339,
        })
    }

    /// Writes the copy to disk, if that has another. A failure stops nothing, since the alert about a full disk must still
    /// be sent, and the next call tries again.
    pub(super) async fn save(&self) {
        let mut saved = self.saved.lock().await;
        let (stamp, bytes) = {
            let copy = self.lock();
            let stamp = copy.stamp();
            if stamp == *saved || self.removed.is_cancelled() {
                return;
            }
            (stamp, serde_json::to_vec(&*copy))
        };
        let file = self.file.clone();
        let write = move || -> Result<()> {
            file.parent().map(make_private_folder).transpose()?;
            replace_file(&file, &bytes?)
        };
        let written = spawn_blocking(write).await.unwrap_or_else(|error| Err(error.into()));

        let mut copy = self.lock();
        match &written {
            Ok(()) => *saved = stamp,
            Err(error) if copy.save_error.is_none() => {
                tracing::warn!(name = %self.name, "can't save the ledger of a webhook: {error:#}");
            }
            Err(_) => {}
        }
        copy.save_error = written.err().map(|error| error.root_cause().to_string());
    }

    /// Deletes the copy on disk.
    pub(super) async fn delete(&self) {
        let _one_by_one = self.saved.lock().await;
        // There is none if nothing was ever sent.
        _ = tokio::fs::remove_file(&self.file).await;
    }
}
