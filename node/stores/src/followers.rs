//! The histories and the read-only copies that this node keeps of stores.
//!
//! Each is a *follower* with an archive of [segments](wattle_mesh_core::following). A history restores from it on demand. A
//! copy restores the newest state when the node starts, and applies each further change, so only the archive is durable.

mod archive;
mod carried;
mod copy;
mod fetch;
mod follower;
mod news;
mod protocol;
mod questions;
mod restored;
mod snapshots;
mod taker;
mod tend;
mod upkeep;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use anyhow::Result;
use tokio::sync::{Notify, Semaphore};
use wattle_contracts::record::StoreInstance;
use wattle_mesh_core::following::Purpose;
use wattle_node_base::lock;
use wattle_node_base::state::NodeState;

pub use self::carried::{Holder, Packer};
pub use self::copy::LocalCopy;
use self::follower::{Follower, Identity};
pub(crate) use self::news::News;
pub use self::protocol::MAX_SEGMENT_BYTES;
pub(crate) use self::protocol::{Answer, Want};
pub(crate) use self::questions::Past;
pub(crate) use self::restored::Restored;
use self::snapshots::Snapshots;
pub use self::snapshots::snapshot_tag;
pub use self::taker::{MissingBase, Taker};
pub use self::tend::run;
use crate::ProviderAccess;
use crate::data_access::{DataAccess, Uploads};

/// The folder of all archives and journals, in the data folder. A node's backup omits it.
pub(crate) const FOLDER: &str = "followers";

/// Maximum number of pulls that this node answers at once. Each holds up its replica's other work for a moment.
const MAX_PULLS: usize = 8;

/// The followers on this node.
pub struct Followers {
    state: Arc<NodeState>,
    providers: Arc<dyn ProviderAccess>,
    uploads: Arc<Uploads>,
    folder: PathBuf,
    all: Mutex<BTreeMap<Identity, Arc<Follower>>>,
    /// Notified when one needs its task.
    added: Notify,
}

/// Runs the followers of this node, and feeds those of other nodes.
pub struct FollowerHost {
    data: DataAccess,
    followers: Arc<Followers>,
    snapshots: Snapshots,
    pulls: Semaphore,
    /// The one turn for a trial restore or a new base, each of which needs room for a whole store.
    upkeep: Semaphore,
}

impl Followers {
    /// Reads which followers the data folder `root` has.
    pub fn open(
        state: Arc<NodeState>,
        providers: Arc<dyn ProviderAccess>,
        uploads: Arc<Uploads>,
        root: &Path,
    ) -> Arc<Self> {
        let folder = root.join(FOLDER).join("archives");
        let entries = fs::read_dir(&folder).into_iter().flatten().flatten();
        let found = entries.filter_map(|entry| Follower::load(entry.path()));
        let all = Mutex::new(found.map(|one| (one.id.clone(), Arc::new(one))).collect());
        Arc::new(Self { state, providers, uploads, folder, all, added: Notify::new() })
    }

    fn all(&self) -> Vec<Arc<Follower>> {
        lock(&self.all).values().cloned().collect()
    }

    /// The follower that the apps ask this node to have, if any.
    fn wanted(&self, purpose: Purpose, instance: &StoreInstance) -> Option<Identity> {
        let desired = self.state.published();
        let spec = purpose.declaration(&desired, &instance.store)?;
        purpose.selects(spec, instance, desired.labels()).then(|| Identity {
            purpose,
            instance: instance.clone(),
            contract: spec.kind.contract().to_owned(),
            to: spec.history().filter(|_| purpose == Purpose::History).and_then(|it| it.to.clone()),
        })
    }

    /// That follower, if it exists.
    fn find(&self, purpose: Purpose, instance: &StoreInstance) -> Option<Arc<Follower>> {
        let id = self.wanted(purpose, instance)?;
        lock(&self.all).get(&id).cloned()
    }

    /// That follower, which is created if necessary.
    fn ensure(&self, purpose: Purpose, instance: &StoreInstance) -> Option<Arc<Follower>> {
        let id = self.wanted(purpose, instance)?;
        let mut all = lock(&self.all);
        let follower = all.entry(id).or_insert_with_key(|id| {
            self.added.notify_one();
            Arc::new(Follower::new(id.clone(), self.folder.join(id.key())))
        });
        Some(Arc::clone(follower))
    }

    /// Whether `follower` should get further changes.
    fn is_active(&self, follower: &Follower) -> bool {
        let Identity { purpose, instance, .. } = &follower.id;
        self.wanted(*purpose, instance).as_ref() == Some(&follower.id) && !self.has_ended(instance)
    }

    /// Whether the site of `instance` is closed, and has no machine left.
    fn has_ended(&self, instance: &StoreInstance) -> bool {
        self.state.published().closed_sites().owns(instance)
            && self.state.mesh().is_some_and(|mesh| mesh.roster().has_ended(instance))
    }

    /// The `keep` of a history, in milliseconds. Nothing expires while it is not declared.
    fn keep(&self, follower: &Follower) -> Option<u64> {
        let desired = self.state.published();
        let spec = Purpose::History.declaration(&desired, &follower.id.instance.store);
        let keep =
            spec.and_then(|spec| spec.history()).map_or(u64::MAX, |history| history.keep_millis);
        (follower.id.purpose == Purpose::History).then_some(keep)
    }

    /// Deletes `follower` with its archive.
    async fn remove(&self, follower: &Follower) -> Result<()> {
        let mut archive = self.archive(follower).await?;
        archive.delete_all().await?;
        tokio::fs::remove_dir_all(&follower.folder).await?;
        follower.removed.cancel();
        lock(&self.all).remove(&follower.id);
        Ok(())
    }
}

impl FollowerHost {
    /// The host of the followers in `data`. It does nothing before [`run`].
    pub fn new(data: DataAccess) -> Arc<Self> {
        Arc::new(Self {
            followers: Arc::clone(&data.followers),
            data,
            snapshots: Snapshots::default(),
            pulls: Semaphore::new(MAX_PULLS),
            upkeep: Semaphore::new(1),
        })
    }

    fn news(&self) -> &News {
        self.data.providers.replicas().news()
    }
}
