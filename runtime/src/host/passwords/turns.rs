//! Shares the threads that hash passwords among the apps of a node.
//!
//! An app's calls queue for its own share first. The node's queue therefore holds only a few calls of each app, and a
//! flood of logins delays only the app that receives it.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::{Arc, LazyLock, Mutex, PoisonError, Weak};

use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};
use wattle_contracts::id::AppName;

static OF_PROCESS: LazyLock<Turns> =
    LazyLock::new(|| Turns::new(std::thread::available_parallelism().map_or(1, NonZeroUsize::get)));

/// The right to compute one hash, until it is dropped.
pub(super) struct Turn {
    _of_node: OwnedSemaphorePermit,
    _of_app: OwnedSemaphorePermit,
}

impl Turn {
    /// Waits until `app` may compute a hash.
    pub(super) async fn of(app: &AppName) -> Result<Self, AcquireError> {
        OF_PROCESS.take(app).await
    }
}

/// One turn for each core, of which an app gets half.
struct Turns {
    node: Arc<Semaphore>,
    per_app: usize,
    /// The shares of the apps that are hashing or waiting.
    apps: Mutex<BTreeMap<AppName, Weak<Semaphore>>>,
}

impl Turns {
    fn new(cores: usize) -> Self {
        let total = cores.max(2);
        Self { node: Arc::new(Semaphore::new(total)), per_app: total / 2, apps: Mutex::default() }
    }

    async fn take(&self, app: &AppName) -> Result<Turn, AcquireError> {
        let of_app = self.share_of(app).acquire_owned().await?;
        Ok(Turn { _of_node: Arc::clone(&self.node).acquire_owned().await?, _of_app: of_app })
    }

    fn share_of(&self, app: &AppName) -> Arc<Semaphore> {
        let mut apps = self.apps.lock().unwrap_or_else(PoisonError::into_inner);
        apps.get(app).and_then(Weak::upgrade).unwrap_or_else(|| {
            apps.retain(|_, share| share.strong_count() > 0);
            let share = Arc::new(Semaphore::new(self.per_app));
            apps.insert(app.clone(), Arc::downgrade(&share));
            share
        })
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn an_app_gets_half_of_the_turns_and_its_waiting_calls_delay_no_other_app() {
        let turns = Turns::new(4);
        let [flooded, second, third] = ["a", "b", "c"].map(|name| name.parse().unwrap());
        let take = |app| turns.take(app).now_or_never().map(Result::unwrap);

        let running = [take(&flooded).unwrap(), take(&flooded).unwrap()];
        let mut waiting: Vec<_> = (0..100).map(|_| turns.take(&flooded).boxed()).collect();
        assert!(waiting.iter_mut().all(|call| call.now_or_never().is_none()));
        let _others = [take(&second).unwrap(), take(&second).unwrap()];

        let mut late = turns.take(&third).boxed();
        assert!((&mut late).now_or_never().is_none());
        drop(running);
        assert!(late.now_or_never().is_some());
    }
}
