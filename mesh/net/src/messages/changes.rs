//! An operator's changes to the outbox: retrying and deleting messages.

use std::time::Duration;

use wattle_contracts::message::Group;
use wattle_mesh_core::outbox::Settled;

use super::Messenger;
use crate::StoreError;

/// Maximum number of dropped messages in one write, for which other writes have to wait.
pub(super) const DROP_BATCH: usize = 1024;

/// Maximum time that a caller waits for dropped messages to be deleted from disk.
const DROP_TIMEOUT: Duration = Duration::from_secs(60);

impl Messenger {
    /// The queues of `group`: its own, and those of its sites.
    pub fn queues_of(&self, group: &Group) -> Vec<Group> {
        self.outbox().0.queues_of(group)
    }

    /// Moves the parked messages of `group` to the end of its queue, and returns their number.
    pub async fn retry_parked(&self, group: &Group) -> Result<usize, StoreError> {
        let time = self.time();
        let moved = self.outbox().0.unpark(time, group);
        if moved.is_empty() {
            return Ok(0);
        }
        let (count, messenger, group) = (moved.len(), self.clone(), group.clone());
        let write = async move {
            let written = messenger.inner.store.unpark(&group, moved.clone(), time).await;
            messenger.outbox().0.unparked(&group, &moved, written.is_ok());
            messenger.inner.wake.notify_one();
            written
        };
        tokio::spawn(write).await.unwrap_or_else(|error| Err(StoreError(format!("{error}"))))?;
        Ok(count)
    }

    /// Deletes the parked messages of `group`, and returns their number.
    pub async fn drop_parked(&self, group: &Group) -> Result<usize, StoreError> {
        let sequences = self.outbox().0.take_parked(group);
        if sequences.is_empty() {
            return Ok(0);
        }
        let (count, messenger, group) = (sequences.len(), self.clone(), group.clone());
        // Spawned, because the caller may be cancelled, and the removed messages must be restored or deleted.
        let write = async move {
            let written = messenger.inner.store.drop_parked(&group, sequences.clone()).await;
            messenger.outbox().0.dropped(&group, &sequences, written.is_ok());
            written
        };
        tokio::spawn(write).await.unwrap_or_else(|error| Err(StoreError(format!("{error}"))))?;
        Ok(count)
    }

    /// Deletes all messages for `group`, waiting or parked, and returns their number.
    pub async fn drop_all(&self, group: &Group) -> Result<usize, StoreError> {
        let parked = self.drop_parked(group).await?;
        let sequences = self.outbox().0.drop_waiting(group);
        let (count, messenger, group) = (sequences.len(), self.clone(), group.clone());
        // In a task of its own: the caller may go away, and these are no longer delivered.
        let write = tokio::spawn(async move {
            for batch in sequences.chunks(DROP_BATCH) {
                let one = |sequence: &u64| (group.clone(), *sequence, Settled::Handled);
                messenger.settle(batch.iter().map(one).collect()).await;
            }
        });
        let late =
            "the messages are not deleted from disk yet, and the node keeps trying: see its log";
        let written = tokio::time::timeout(DROP_TIMEOUT, write).await;
        written
            .map_err(|_| StoreError(late.into()))?
            .map_err(|error| StoreError(error.to_string()))?;
        Ok(parked + count)
    }
}
