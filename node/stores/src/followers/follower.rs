//! One history or copy: its identity, its state, and the way to its archive.

use std::fs;
use std::ops::{Deref, DerefMut};
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use serde::{Deserialize, Serialize};
use tokio::sync::{MappedMutexGuard, MutexGuard, Notify, watch};
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;
use wattle_contracts::id::{ComponentId, Digest, LocalName, NodeId};
use wattle_contracts::record::StoreInstance;
use wattle_mesh_core::desired_state::Target;
use wattle_mesh_core::following::{Faults, Period, Point, Purpose, SegmentName};
use wattle_node_base::lock;
use wattle_node_local::data_dir::{make_private_folder, replace_file};
use wattle_node_providers::backends::Service;
use wattle_node_providers::blobstore::{self, Containers};

use super::archive::Archive;
use super::copy::CopyState;
use super::{Followers, Restored};

/// The file with a follower's [`Note`], in its folder.
const NOTE: &str = "about.json";

/// The facts that tell the followers of a node apart.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Identity {
    pub(super) purpose: Purpose,
    pub(super) instance: StoreInstance,
    pub(super) contract: String,
    /// The blob provider that has the archive.
    pub(super) to: Option<LocalName>,
}

#[derive(Serialize, Deserialize)]
struct Note {
    id: Identity,
    verified: Option<u64>,
    #[serde(default)]
    faults: Faults,
}

pub(super) struct Follower {
    pub(super) id: Identity,
    pub(super) folder: PathBuf,
    /// Notified when a source may have news.
    pub(super) wake: Notify,
    /// The number of operators' requests for the latest changes, and the number of those that were tried.
    pub(super) demands: watch::Sender<(u64, u64)>,
    /// The data of a copy. It is locked after the archive.
    pub(super) restored: tokio::sync::Mutex<Option<Restored>>,
    pub(super) copy: watch::Sender<CopyState>,
    pub(super) has_task: AtomicBool,
    pub(super) removed: CancellationToken,
    archive: tokio::sync::Mutex<Option<Archive>>,
    status: Mutex<Status>,
}

/// The facts that can be read while a restore holds the archive.
#[derive(Default, Clone)]
pub(super) struct Status {
    /// Whether the archive was read since the node has started.
    pub(super) is_listed: bool,
    pub(super) periods: Vec<Period>,
    /// The last segment of its newest whole run, and the state after that.
    pub(super) newest: Option<(SegmentName, Point)>,
    pub(super) bytes: u64,
    pub(super) faults: Faults,
    /// Whether its current run can't be continued, since its changes don't fit.
    pub(super) is_unfit: bool,
    /// The node whose news it waits for.
    pub(super) source: Option<NodeId>,
    /// Whether its last round has found no such node.
    pub(super) is_stalled: bool,
    pub(super) problem: Option<String>,
    /// The time of the last trial restore, if that succeeded.
    pub(super) verified: Option<u64>,
    pub(super) upkeep_problem: Option<String>,
}

/// The lock on a follower's archive. Releasing it updates the status.
pub(super) struct LockedArchive<'a> {
    archive: MappedMutexGuard<'a, Archive>,
    follower: &'a Follower,
}

impl Identity {
    /// A short name that no other follower of the node has.
    pub(super) fn key(&self) -> String {
        self.digest(self.to.as_ref().map_or("", LocalName::as_str))
    }

    fn digest(&self, scope: &str) -> String {
        let StoreInstance { store, site } = &self.instance;
        let site =
            site.as_ref().map(|site| format!("{}={}", site.label, site.value)).unwrap_or_default();
        let text = format!("{} {store} {site} {} {scope}", self.purpose.word(), self.contract);
        Digest::of(text.as_bytes()).hex().chars().take(24).collect()
    }
}

impl Follower {
    pub(super) fn new(id: Identity, folder: PathBuf) -> Self {
        Self {
            id,
            folder,
            wake: Notify::new(),
            demands: watch::Sender::default(),
            restored: tokio::sync::Mutex::default(),
            copy: watch::Sender::default(),
            has_task: AtomicBool::new(false),
            removed: CancellationToken::new(),
            archive: tokio::sync::Mutex::default(),
            status: Mutex::default(),
        }
    }

    /// The follower in `folder`. One with a damaged note is found again when its store is declared.
    pub(super) fn load(folder: PathBuf) -> Option<Self> {
        let Note { id, verified, faults } =
            serde_json::from_slice(&fs::read(folder.join(NOTE)).ok()?).ok()?;
        let follower = Self::new(id, folder);
        follower.with(|status| {
            status.verified = verified;
            status.faults = faults;
        });
        Some(follower)
    }

    pub(super) fn with<T>(&self, use_it: impl FnOnce(&mut Status) -> T) -> T {
        use_it(&mut lock(&self.status))
    }

    /// Writes its note, if that has changed.
    pub(super) async fn save(&self) -> Result<()> {
        let note = serde_json::to_vec(&Note {
            id: self.id.clone(),
            verified: self.with(|it| it.verified),
            faults: self.with(|it| it.faults.clone()),
        })?;
        let folder = self.folder.clone();
        let write = move || {
            if fs::read(folder.join(NOTE)).is_ok_and(|saved| saved == note) {
                return Ok(());
            }
            make_private_folder(&folder)?;
            replace_file(&folder.join(NOTE), &note)
        };
        spawn_blocking(write).await?
    }
}

impl Followers {
    /// Locks the archive of `follower`, and opens it if necessary.
    pub(super) async fn archive<'a>(&self, follower: &'a Follower) -> Result<LockedArchive<'a>> {
        let mut slot = follower.archive.lock().await;
        ensure!(!follower.removed.is_cancelled(), "it was deleted");
        match &mut *slot {
            // The provider's settings may have changed.
            Some(archive) if follower.id.to.is_some() => {
                archive.use_containers(self.containers(follower).await?)
            }
            Some(_) => {}
            None => {
                follower.save().await?;
                let mesh = self.state.mesh_started()?;
                let me = mesh.first(self.state.id());
                let writer =
                    u64::from_be_bytes(me.as_bytes().first_chunk().copied().unwrap_or_default());
                // Several meshes may share a bucket, and several nodes of one mesh an archive.
                let (scope, writer) = match follower.id.to {
                    Some(_) => (mesh.mesh_id().to_string(), writer),
                    None => (String::new(), 0),
                };
                let container = format!("wattle-{}", follower.id.digest(&scope));
                let faults = follower.with(|status| status.faults.clone());
                *slot =
                    Some(Archive::new(self.containers(follower).await?, container, writer, faults));
            }
        }

        let mut archive =
            MutexGuard::try_map(slot, Option::as_mut).ok().context("it is not open")?;
        archive.is_sealing =
            follower.id.purpose == Purpose::History && self.state.published().hardening().is_some();
        archive.load().await?;
        Ok(LockedArchive { archive, follower })
    }

    /// Writes the note of `follower`, unless that was deleted.
    pub(super) async fn save(&self, follower: &Follower) -> Result<()> {
        let _archive = self.archive(follower).await?;
        follower.save().await
    }

    async fn containers(&self, follower: &Follower) -> Result<Arc<dyn Containers>> {
        let Some(name) = &follower.id.to else {
            return Ok(blobstore::embedded(&follower.folder.join("segments"))?);
        };
        let provider = ComponentId::new(follower.id.instance.store.app.clone(), name.clone());
        let desired = self.state.published();
        let Ok(Target::Provider(spec)) = desired.target(&provider) else {
            bail!("it is in `{provider}`, which is not declared: declare that provider again")
        };
        let backend = self.providers.served_backend(&provider, spec).map_err(|_| {
            anyhow!("this node does not reach `{provider}`: give that an `on` which selects it")
        })?;
        match self.providers.open(&provider, backend).await? {
            Service::Blobs(containers) => Ok(containers),
            _ => bail!("`{provider}` keeps no blobs"),
        }
    }
}

impl Deref for LockedArchive<'_> {
    type Target = Archive;

    fn deref(&self) -> &Archive {
        &self.archive
    }
}

impl DerefMut for LockedArchive<'_> {
    fn deref_mut(&mut self) -> &mut Archive {
        &mut self.archive
    }
}

impl Drop for LockedArchive<'_> {
    fn drop(&mut self) {
        let catalog = self.archive.catalog();
        self.follower.with(|status| {
            status.periods = catalog.periods();
            status.newest = self.archive.latest();
            status.is_listed = true;
            status.faults.clone_from(self.archive.faults());
            status.is_unfit = catalog.current().is_some_and(|run| status.faults.is_unfit(run));
            status.bytes = catalog.names().map(|name| name.bytes).sum();
        });
    }
}
