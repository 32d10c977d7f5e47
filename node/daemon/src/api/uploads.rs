//! Limits concurrent artifact uploads over the network: each is held in memory until it is complete.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use wattle_contracts::id::OperatorKey;

/// Maximum number of concurrent uploads.
const MAX_UPLOADS: usize = 2;

/// Timeout of an upload: enough for the largest artifact at 75 kB/s.
pub(super) const UPLOAD_TIMEOUT: Duration = Duration::from_secs(3600);

/// Hands out upload slots, one per operator at a time, so that no operator can take all of them.
pub(super) struct Uploads {
    places: Arc<Semaphore>,
    operators: Mutex<BTreeMap<OperatorKey, Arc<Semaphore>>>,
}

/// An upload slot, released on drop.
pub(super) struct Upload {
    _of_all: OwnedSemaphorePermit,
    _of_one: OwnedSemaphorePermit,
}

impl Uploads {
    pub(super) fn new() -> Self {
        Self { places: Arc::new(Semaphore::new(MAX_UPLOADS)), operators: Mutex::default() }
    }

    /// Waits for a slot. Returns `None` only if the semaphore is closed, which never happens.
    pub(super) async fn place(&self, operator: OperatorKey) -> Option<Upload> {
        let own = {
            let mut operators = self.operators.lock().unwrap_or_else(PoisonError::into_inner);
            // Forget operators that neither hold a slot nor wait for one.
            operators.retain(|_, own| Arc::strong_count(own) > 1);
            Arc::clone(operators.entry(operator).or_insert_with(|| Arc::new(Semaphore::new(1))))
        };
        let of_one = own.acquire_owned().await.ok()?;
        let of_all = Arc::clone(&self.places).acquire_owned().await.ok()?;
        Some(Upload { _of_all: of_all, _of_one: of_one })
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn no_client_can_take_all_upload_slots() {
        let uploads = Uploads::new();
        let [ann, bob, eve] = [1, 2, 3].map(|who| OperatorKey::from_bytes([who; 32]));
        let first = uploads.place(ann).now_or_never().unwrap().unwrap();
        assert!(uploads.place(ann).now_or_never().is_none());
        let second = uploads.place(bob).now_or_never().unwrap().unwrap();
        assert!(uploads.place(eve).now_or_never().is_none());
        drop(first);
        drop(uploads.place(ann).now_or_never().unwrap().unwrap());
        drop(second);
        drop(uploads.place(eve).now_or_never().unwrap().unwrap());
        assert_eq!(uploads.operators.lock().unwrap().len(), 1);
    }
}
