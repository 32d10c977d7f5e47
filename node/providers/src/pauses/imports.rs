//! Keeps requests away from a store whose import was interrupted, until it is rolled back.
//!
//! The sign is the journal in the store's own data, so it also holds after a restart, on another leader, and after a move.

use std::path::Path;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{ComponentId, Digest};
use wattle_node_storage::state::{IMPORT_JOURNAL, KeyValueTables, PLAIN_FILES};

use super::{Pass, Pauses};

/// Maximum wait for a rollback, and the interval of the checks.
const ROLLBACK_TIMEOUT: Duration = Duration::from_secs(10);
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The place of a store's data on this node.
#[derive(Clone, Copy)]
pub enum LocalData<'a> {
    /// The tables of a key-value store.
    Keys(&'a KeyValueTables),
    /// The folder of a blob store.
    Blobs(&'a Path),
}

impl LocalData<'_> {
    /// Whether an import into `store` has begun and not ended.
    pub fn has_import_journal(self, store: &ComponentId) -> bool {
        match self {
            Self::Keys(tables) => tables.has_import_journal(store),
            Self::Blobs(folder) => {
                let container = folder.join(Digest::of(IMPORT_JOURNAL.as_bytes()).hex());
                // Not on another thread: if the request yielded here, a replica could take the files over meanwhile.
                container.join(PLAIN_FILES).exists()
            }
        }
    }
}

impl Pauses {
    /// Waits until `store` is neither paused nor half imported. If the request `may_write`, that lasts as long as the result.
    pub async fn admit(
        &self,
        store: &ComponentId,
        data: LocalData<'_>,
        may_write: bool,
    ) -> Result<Pass<'_>, CallError> {
        let mut since = None;
        loop {
            let pass = self.pass(store, may_write).await;
            if !data.has_import_journal(store) {
                return Ok(pass);
            }

            drop(pass);
            if since.get_or_insert_with(Instant::now).elapsed() > ROLLBACK_TIMEOUT {
                let why = format!(
                    "an interrupted import into `{store}` is not rolled back yet: see the node's log for the cause, or \
                     replace the data with: wattle store restore FILE {store} --replace"
                );
                return Err(CallError::new(ErrorKind::Overloaded, why));
            }
            self.rollback_wanted.notify_one();
            Box::pin(sleep(CHECK_INTERVAL)).await;
        }
    }

    /// Whether `store` is paused or half imported now. The latter asks for a rollback.
    pub fn is_unsettled(&self, store: &ComponentId, data: LocalData<'_>) -> bool {
        if self.lock_of(store).try_read().is_err() {
            return true;
        }

        let has_journal = data.has_import_journal(store);
        if has_journal {
            self.rollback_wanted.notify_one();
        }
        has_journal
    }

    /// Completes when a request waits for a rollback.
    pub async fn rollback_wanted(&self) {
        self.rollback_wanted.notified().await;
    }
}

/// Refuses the bucket of the journal, which only an import may use.
pub fn check_bucket(bucket: &str) -> Result<(), CallError> {
    if bucket == IMPORT_JOURNAL {
        let why = format!("the bucket `{bucket}` is reserved: choose another name");
        return Err(CallError::new(ErrorKind::NotAllowed, why));
    }
    Ok(())
}
