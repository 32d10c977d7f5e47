//! Makes the requests to a key-value or blob store wait while its data is replaced entry by entry.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::{OwnedRwLockReadGuard, RwLock};
use tokio::time::timeout;
use wattle_contracts::id::ComponentId;

/// Maximum wait for the writes in progress.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of locks above which the unused ones are dropped.
const MAX_IDLE_LOCKS: usize = 1024;

/// A lock for each store that is in use.
#[derive(Default)]
pub struct Pauses {
    locks: Mutex<BTreeMap<ComponentId, Arc<RwLock<()>>>>,
    /// Each pause has a clone, so that reads need no lock while there is none.
    active: Arc<()>,
}

impl Pauses {
    /// Waits for the end of any pause of `store`. If the request `may_write`, none begins until the result is dropped.
    pub async fn pass(
        &self,
        store: &ComponentId,
        may_write: bool,
    ) -> Option<OwnedRwLockReadGuard<()>> {
        if !may_write && Arc::strong_count(&self.active) == 1 {
            return None;
        }
        Some(self.lock_of(store).read_owned().await)
    }

    /// Pauses `store` until the result is dropped; `None` if a write does not end in time.
    pub(super) async fn pause(&self, store: &ComponentId) -> Option<impl Send + use<>> {
        let active = Arc::clone(&self.active);
        let lock = timeout(DRAIN_TIMEOUT, self.lock_of(store).write_owned()).await.ok()?;
        Some((lock, active))
    }

    fn lock_of(&self, store: &ComponentId) -> Arc<RwLock<()>> {
        let mut locks = self.locks.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(lock) = locks.get(store) {
            return Arc::clone(lock);
        }
        if locks.len() >= MAX_IDLE_LOCKS {
            locks.retain(|_, lock| Arc::strong_count(lock) > 1);
        }
        Arc::clone(locks.entry(store.clone()).or_default())
    }
}
