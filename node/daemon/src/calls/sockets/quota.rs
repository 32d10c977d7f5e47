//! Limits on sockets and name lookups, so that one app exhausts neither the node's file descriptors nor its threads.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use rustix::process::{Resource, getrlimit};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use wattle_contracts::id::AppName;

/// Maximum number of open sockets of one instance.
const MAX_INSTANCE_SOCKETS: usize = 64;
/// Maximum number of open sockets of all components on a node. They also get at most half of its file descriptors.
const MAX_NODE_SOCKETS: u64 = 4096;
/// One app gets this fraction of the node's sockets.
const APP_SHARE: usize = 4;
/// Maximum number of concurrent name lookups of one app. Each blocks a thread, and further ones wait.
const MAX_APP_LOOKUPS: usize = 16;

/// The limits of one node.
pub(crate) struct SocketQuotas {
    node: Pool,
    apps: Mutex<BTreeMap<AppName, (Pool, Arc<Semaphore>)>>,
}

/// The limits that apply to one instance.
pub(super) struct InstanceQuota {
    pools: [Pool; 3],
    lookups: Arc<Semaphore>,
}

/// A limit that is reached.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error(
    "{owner} has {max} open sockets, which is its limit: close some, or lower `limits.concurrency`"
)]
pub(super) struct SocketLimit {
    owner: &'static str,
    max: usize,
}

#[derive(Clone)]
struct Pool {
    free: Arc<Semaphore>,
    limit: SocketLimit,
}

impl Pool {
    fn new(owner: &'static str, max: usize) -> Self {
        Self { free: Arc::new(Semaphore::new(max)), limit: SocketLimit { owner, max } }
    }
}

impl SocketQuotas {
    pub(crate) fn new() -> Self {
        let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let max = usize::try_from(MAX_NODE_SOCKETS.min(files / 2)).unwrap_or_default();
        Self { node: Pool::new("this node", max), apps: Mutex::default() }
    }

    /// The quota of a new instance in `app`.
    pub(super) fn instance(&self, app: &AppName) -> InstanceQuota {
        let mut apps = self.apps.lock().unwrap_or_else(PoisonError::into_inner);
        // Instances and permits hold references.
        apps.retain(|_, (pool, lookups)| {
            Arc::strong_count(&pool.free) > 1 || Arc::strong_count(lookups) > 1
        });
        let (app, lookups) = apps.entry(app.clone()).or_insert_with(|| {
            let pool = Pool::new("its app", self.node.limit.max / APP_SHARE);
            (pool, Arc::new(Semaphore::new(MAX_APP_LOOKUPS)))
        });
        let own = Pool::new("its instance", MAX_INSTANCE_SOCKETS);
        InstanceQuota { pools: [own, app.clone(), self.node.clone()], lookups: Arc::clone(lookups) }
    }
}

impl InstanceQuota {
    /// Counts a socket until the result is dropped.
    pub(super) fn socket(&self) -> Result<Vec<OwnedSemaphorePermit>, SocketLimit> {
        let take = |pool: &Pool| Arc::clone(&pool.free).try_acquire_owned().map_err(|_| pool.limit);
        self.pools.iter().map(take).collect()
    }

    /// Waits for a turn to look up a name.
    pub(super) async fn lookup(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.lookups).acquire_owned().await.ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_app_at_its_socket_limit_leaves_room_for_others() {
        let quotas = SocketQuotas { node: Pool::new("this node", 400), apps: Mutex::default() };
        let fill = |app: &str| {
            let instance = quotas.instance(&app.parse().unwrap());
            std::iter::from_fn(|| instance.socket().ok()).collect::<Vec<_>>()
        };
        let held = ["a", "a", "a", "b"].map(fill);
        assert_eq!(held.each_ref().map(Vec::len), [64, 36, 0, 64]);
        drop(held);
        assert_eq!(fill("a").len(), 64);
        assert_eq!(quotas.apps.lock().unwrap().len(), 1);
    }
}
