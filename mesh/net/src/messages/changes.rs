//! An operator's changes to the outbox: skipping, retrying and deleting messages.

use std::time::Duration;

use tokio::time::Instant;
use wattle_contracts::id::SubjectPattern;
use wattle_contracts::message::Group;
use wattle_mesh_core::outbox::{
    HeldMessage, LogSession, MessageError, Outbox, OutboxTime, Remaining, Settled,
};

use super::Messenger;
use crate::StoreError;

/// Maximum number of dropped messages in one write, for which other writes have to wait.
pub(super) const DROP_BATCH: usize = 1024;

/// Maximum time that a caller waits for skipped or dropped messages to be stored as such.
const DROP_TIMEOUT: Duration = Duration::from_secs(60);

/// Maximum time that a change waits for the delivery of its message to end, and the interval at which it checks.
const IN_FLIGHT_TIMEOUT: Duration = Duration::from_secs(40);
const IN_FLIGHT_CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// A failure to read or change a single message.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    /// Nothing was changed.
    #[error(transparent)]
    Refused(#[from] MessageError),
    /// The node's disk or the message's database has failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Messenger {
    /// The queues of `group`: its own, and those of its sites.
    pub fn queues_of(&self, group: &Group) -> Vec<Group> {
        self.outbox().0.queues_of(group)
    }

    /// The sessions of the open logs.
    pub fn log_sessions(&self) -> Vec<LogSession> {
        self.outbox().0.log_sessions()
    }

    /// The session of the open log that has the message `sequence`.
    pub fn log_session_of(&self, sequence: u64) -> Option<LogSession> {
        self.outbox().0.log_session_of(sequence)
    }

    /// Counts the messages in the queues of `group`.
    pub fn remaining(&self, group: &Group) -> Remaining {
        self.outbox().0.remaining(group)
    }

    /// The first `limit` messages with these `subjects` that wait for `group`, and the number of the others.
    pub fn waiting(
        &self,
        group: &Group,
        subjects: Option<&SubjectPattern>,
        limit: usize,
    ) -> (Vec<HeldMessage>, usize) {
        let (now, time) = (self.now(), self.time());
        let outbox = &self.outbox().0;
        let all = outbox.waiting(now, time, group);
        let mut all = all.filter(|one| subjects.is_none_or(|it| it.matches(&one.subject)));
        (all.by_ref().take(limit).collect(), all.count() + outbox.remaining(group).unread)
    }

    /// The message `sequence` in each queue of `group` in which it waits or is parked.
    pub fn find(&self, group: &Group, sequence: u64) -> Vec<HeldMessage> {
        let (now, time) = (self.now(), self.time());
        self.outbox().0.find(now, time, group, sequence)
    }

    /// Parks one message of `queue`.
    pub async fn skip(&self, queue: &Group, sequence: u64) -> Result<(), ChangeError> {
        let how = self.between_attempts(|outbox| outbox.skip(queue, sequence)).await?;
        Ok(self.store_settled(queue, vec![sequence], how).await?)
    }

    /// Deletes one message of `queue`, waiting or parked.
    pub async fn drop_one(&self, queue: &Group, sequence: u64) -> Result<(), ChangeError> {
        let how = self.between_attempts(|outbox| outbox.drop_one(queue, sequence)).await?;
        Ok(self.store_settled(queue, vec![sequence], how).await?)
    }

    /// Ends the backoff of one message of `queue`. A parked one is requeued, and its new sequence is returned.
    pub async fn retry_one(
        &self,
        queue: &Group,
        sequence: u64,
    ) -> Result<Option<u64>, ChangeError> {
        let time = self.time();
        let reach = self.reach();
        let moved =
            self.between_attempts(|outbox| outbox.retry_one(time, queue, sequence, &reach)).await?;
        let new = moved.first().map(|(_, new)| *new);
        self.store_requeued(queue, moved, time).await?;
        Ok(new)
    }

    /// Moves the parked messages of `group` to the end of its queue, and returns their number.
    pub async fn retry_parked(&self, group: &Group) -> Result<usize, StoreError> {
        let time = self.time();
        let reach = self.reach();
        let moved = self.outbox().0.unpark(time, group, &reach);
        self.store_requeued(group, moved, time).await
    }

    /// See [`Outbox::copies_without_handler`].
    pub fn copies_without_handler(&self, group: &Group) -> usize {
        let reach = self.reach();
        self.outbox().0.copies_without_handler(group, &reach)
    }

    async fn store_requeued(
        &self,
        group: &Group,
        moved: Vec<(u64, u64)>,
        time: OutboxTime,
    ) -> Result<usize, StoreError> {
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
            let settled: Vec<_> =
                sequences.iter().map(|one| (group.clone(), *one, Settled::Handled)).collect();
            let written = match messenger.prepare_settling(&settled).await {
                Ok(()) => messenger.inner.store.drop_parked(&group, sequences.clone()).await,
                failed => failed,
            };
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
        let count = sequences.len();
        self.store_settled(group, sequences, Settled::Handled).await?;
        Ok(parked + count)
    }

    /// Applies `change` once its message is not in flight.
    async fn between_attempts<T>(
        &self,
        change: impl Fn(&mut Outbox) -> Result<T, MessageError>,
    ) -> Result<T, MessageError> {
        let until = Instant::now() + IN_FLIGHT_TIMEOUT;
        loop {
            let result = change(&mut self.outbox().0);
            if !matches!(result, Err(MessageError::InFlight)) || Instant::now() >= until {
                self.inner.wake.notify_one();
                return result;
            }
            tokio::time::sleep(IN_FLIGHT_CHECK_INTERVAL).await;
        }
    }

    /// Stores the result of messages whose delivery an operator has stopped.
    async fn store_settled(
        &self,
        group: &Group,
        sequences: Vec<u64>,
        how: Settled,
    ) -> Result<(), StoreError> {
        let (messenger, group) = (self.clone(), group.clone());
        // In a task of its own: the caller may go away, and these are no longer delivered.
        let write = tokio::spawn(async move {
            for batch in sequences.chunks(DROP_BATCH) {
                let one = |sequence: &u64| (group.clone(), *sequence, how.clone());
                messenger.settle(batch.iter().map(one).collect()).await;
            }
        });
        let late =
            "the change has not reached the disk yet, and the node keeps trying: see its log";
        let written = tokio::time::timeout(DROP_TIMEOUT, write).await;
        written.map_err(|_| StoreError(late.into()))?.map_err(|error| StoreError(error.to_string()))
    }
}
