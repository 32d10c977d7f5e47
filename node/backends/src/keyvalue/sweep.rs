//! The pace at which expired keys are deleted from a server that does not do so itself.
//!
//! Writes that set an expiry pay for it: every so many examine the next page of keys. An idle store therefore costs nothing,
//! and a busy one examines keys ten times as fast as it adds them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{Mutex, OwnedMutexGuard};
use wattle_contracts::provider::KeyValueRequest;

/// The number of writes for which one page is examined.
const WRITES_PER_PAGE: usize = KeyValueRequest::MAX_KEYS / 10;

/// The progress of a sweep, which is a cursor of type `C`.
#[derive(Default)]
pub(super) struct Sweep<C> {
    writes: AtomicUsize,
    cursor: Arc<Mutex<C>>,
}

impl<C> Sweep<C> {
    /// Counts a write that sets an expiry. Returns the cursor if a page is due, and no other is being examined.
    pub(super) fn turn(&self) -> Option<OwnedMutexGuard<C>> {
        let is_due = self.writes.fetch_add(1, Ordering::Relaxed).is_multiple_of(WRITES_PER_PAGE);
        is_due.then(|| Arc::clone(&self.cursor).try_lock_owned().ok()).flatten()
    }
}
