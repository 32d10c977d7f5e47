//! Makes the requests to a key-value or blob store wait while its data is replaced entry by entry.
//!
//! Without a pause, a read loads one counter, and a write raises it until it ends. A pause marks that counter, which sends
//! new requests to the store's lock, and waits for the counted writes. Stores may share a counter, but never a lock.

mod imports;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::{Notify, OwnedRwLockReadGuard, RwLock};
use tokio::time::{sleep, timeout};
use wattle_contracts::id::ComponentId;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

pub use self::imports::{LocalData, check_bucket};

/// Maximum wait for the writes in progress.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of locks above which the unused ones are dropped.
const MAX_IDLE_LOCKS: usize = 1024;

/// Interval between two checks for the end of the writes in progress.
const DRAIN_INTERVAL: Duration = Duration::from_millis(2);

/// The amounts that a write and a pause add to a counter.
const WRITE: u64 = 1;
const PAUSE: u64 = 1 << 32;

/// The pauses of all stores of a node.
pub struct Pauses {
    /// The writes and pauses in progress, by one byte of the hash of a store's name.
    counters: [AtomicU64; 256],
    locks: Mutex<BTreeMap<ComponentId, Arc<RwLock<()>>>>,
    rollback_wanted: Notify,
}

/// A request's permission to use a store.
#[derive(Default)]
pub struct Pass<'a> {
    _count: Option<Count<'a>>,
    _lock: Option<OwnedRwLockReadGuard<()>>,
}

/// An amount in a counter, which is subtracted on drop.
struct Count<'a>(&'a AtomicU64, u64);

impl Drop for Count<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Ordering::AcqRel);
    }
}

impl Default for Pauses {
    fn default() -> Self {
        Self {
            counters: [const { AtomicU64::new(0) }; 256],
            locks: Mutex::default(),
            rollback_wanted: Notify::new(),
        }
    }
}

impl Pauses {
    /// Waits for the end of any pause of `store`. If the request `may_write`, none begins until the result is dropped.
    async fn pass(&self, store: &ComponentId, may_write: bool) -> Pass<'_> {
        let counter = self.counter_of(store);
        if may_write {
            let before = counter.fetch_add(WRITE, Ordering::AcqRel);
            let count = Count(counter, WRITE);
            if before < PAUSE {
                return Pass { _count: Some(count), _lock: None };
            }
        } else if counter.load(Ordering::Acquire) < PAUSE {
            return Pass::default();
        }

        // Boxed, to keep the future of each request small.
        Pass { _count: None, _lock: Some(Box::pin(self.lock_of(store).read_owned()).await) }
    }

    /// Pauses `store` until the result is dropped; `None` if a write does not end in time.
    pub async fn pause<'a>(&'a self, store: &ComponentId) -> Option<impl Send + use<'a>> {
        let counter = self.counter_of(store);
        counter.fetch_add(PAUSE, Ordering::AcqRel);
        let count = Count(counter, PAUSE);

        let drain = async {
            let lock = self.lock_of(store).write_owned().await;
            while !counter.load(Ordering::Acquire).is_multiple_of(PAUSE) {
                sleep(DRAIN_INTERVAL).await;
            }
            lock
        };
        let lock = timeout(DRAIN_TIMEOUT, drain).await.ok()?;
        Some((lock, count))
    }

    #[expect(clippy::indexing_slicing, reason = "there is a counter for each value of a byte")]
    fn counter_of(&self, store: &ComponentId) -> &AtomicU64 {
        let app = xxh3_64(store.app.as_str().as_bytes());
        let [byte, ..] = xxh3_64_with_seed(store.name.as_str().as_bytes(), app).to_le_bytes();
        &self.counters[usize::from(byte)]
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

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_pause_waits_for_writes_and_stops_only_its_own_store() {
        let pauses = Pauses::default();
        let store: ComponentId = "shop/keys".parse().unwrap();
        let mut others =
            (0..).map(|number| format!("shop/k{number}").parse::<ComponentId>().unwrap());
        let neighbour = others
            .find(|other| std::ptr::eq(pauses.counter_of(other), pauses.counter_of(&store)))
            .unwrap();

        let write = pauses.pass(&store, true).await;
        let mut pausing = pin!(pauses.pause(&store));
        assert!(pausing.as_mut().now_or_never().is_none());
        drop(write);

        let pause = pausing.await.unwrap();
        assert!(pauses.pass(&store, false).now_or_never().is_none());
        assert!(pauses.pass(&store, true).now_or_never().is_none());
        assert!(pauses.pass(&neighbour, true).now_or_never().is_some());

        drop(pause);
        assert_eq!(pauses.counter_of(&store).load(Ordering::Acquire), 0);
    }
}
