//! What a log asks of its storage. [`tables`](super::tables) translates it into SQL, and [`entries`](super::entries)
//! runs it on the node's disk.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::NodeId;
use wattle_contracts::message::{Group, MessageId};
use wattle_contracts::trust::UnixMillis;

use super::entries::Published;
use crate::outbox::Settled;

/// A request to the storage of a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Request {
    /// Reads the named values, and the [`Usage`].
    Load,
    /// Reads the next rows.
    Scan(Scan),
    /// Writes in one transaction.
    Write(Changes),
}

/// The result of a [`Request`].
#[derive(Debug)]
pub(super) enum Reply {
    /// With the last id of each writer in the [former store](super::former_stores), if the database names one.
    Loaded(BTreeMap<String, String>, Usage, Vec<MessageId>),
    /// The rows in order, with the position in place of one that is malformed.
    Rows(Vec<Result<Row, i64>>),
    /// The class and the size of each message that the write has completed.
    Written(Vec<(Class, u64)>),
}

/// One page of rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Scan {
    pub(super) part: Part,
    /// The position of the previous row.
    pub(super) after: i64,
    pub(super) limit: usize,
}

/// A part of a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Part {
    /// The messages that wait, or are parked, for some queue. Only these come with their bodies.
    Unhandled,
    /// The retained messages of one class.
    Retained(Class),
    /// The retained messages to which nobody has subscribed.
    Unclaimed,
    All,
}

impl Part {
    /// Whether a reading of it follows a change of the subscriptions.
    pub(super) fn may_be_rerouted(&self) -> bool {
        matches!(self, Self::Unhandled | Self::Unclaimed)
    }
}

/// The retained messages that share their bounds.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Class {
    pub(super) provider: String,
    pub(super) is_unclaimed: bool,
}

/// The contents of a log.
#[derive(Debug, Default)]
pub(super) struct Usage {
    pub(super) classes: BTreeMap<Class, ClassUsage>,
    /// The lowest sequence of each writer, whether handled or not.
    pub(super) lowest: BTreeMap<NodeId, u64>,
}

/// The retained messages of one class.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ClassUsage {
    pub(super) messages: u64,
    pub(super) bytes: u64,
    /// The time at which the first of them was completed, by the log's clock.
    pub(super) first_completed: u64,
}

/// One run of a process that publishes into a log. It never repeats a sequence, whatever is restored.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Writer {
    pub(super) name: String,
    pub(super) publisher: NodeId,
}

/// The identity of a row. A position alone can name another row after a restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RowKey {
    pub(super) position: i64,
    pub(super) writer: Arc<Writer>,
    pub(super) sequence: u64,
}

impl RowKey {
    pub(super) fn id(&self) -> MessageId {
        MessageId { publisher: self.writer.publisher, sequence: self.sequence }
    }
}

/// A message in a log. An app can write any row, so its texts are not checked yet.
#[derive(Debug)]
pub(super) struct Row {
    pub(super) key: RowKey,
    pub(super) provider: String,
    pub(super) site: String,
    pub(super) subject: String,
    /// Set in a log on the node, in place of `site`.
    pub(super) published: Option<Published>,
    /// Empty if it was not read, or is missing.
    pub(super) body: Vec<u8>,
    pub(super) size: u64,
    /// The lowest unhandled sequence of its writer.
    pub(super) floor: u64,
    /// The time at which it was completed, by the log's clock.
    pub(super) completed: u64,
    /// Its recipients. Empty until they are recorded.
    pub(super) progress: BTreeMap<Group, Progress>,
}

impl Row {
    pub(super) fn has_body(&self) -> bool {
        self.body.len() as u64 == self.size
    }

    /// The time at which its log first saw it, by the wall clock.
    pub(super) fn seen(&self) -> Option<UnixMillis> {
        self.progress.values().map(|progress| progress.seen).min()
    }
}

/// How far a message has come in one queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    pub(super) state: State,
    /// Number of failures of its handler.
    pub(super) attempts: u32,
    /// Depends on the state.
    pub(super) note: String,
    /// The time from which `keep` counts, by the log's clock. Once the message is handled, its rank among the acknowledged ones.
    pub(super) since: u64,
    /// The time at which the log first saw the message. It is only shown, and selects messages for a replay.
    pub(super) seen: UnixMillis,
}

/// The state of a message in one queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum State {
    /// The note lists the groups for which it has waited before.
    Waiting,
    /// Like `Waiting`, but it had been settled, and is sent again on purpose.
    Again,
    /// The note is the last failure.
    Parked,
    /// The note names the inbox that has recorded it, if any.
    Handled,
    Expired,
    Dropped,
    /// Nobody has subscribed to it.
    Unclaimed,
}

impl State {
    /// Whether it keeps its message among the unhandled ones.
    pub(super) fn is_open(self) -> bool {
        matches!(self, Self::Waiting | Self::Again | Self::Parked)
    }
}

/// The changes of one transaction. A message whose progress changes is unhandled afterwards if any queue is open, and
/// otherwise retained.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Changes {
    /// By position. `None` takes the message out of a queue.
    pub(super) progress: BTreeMap<i64, (RowKey, BTreeMap<Group, Option<Progress>>)>,
    /// The positions of retained messages to delete.
    pub(super) pruned: Vec<i64>,
    pub(super) values: BTreeMap<String, String>,
    /// The results of copies, in a log on the node.
    pub(super) settled: Vec<(Group, u64, Settled)>,
    /// The log's clock.
    pub(super) time: u64,
}

impl Changes {
    pub(super) fn is_empty(&self) -> bool {
        self.progress.is_empty()
            && self.pruned.is_empty()
            && self.values.is_empty()
            && self.settled.is_empty()
    }

    pub(super) fn set(&mut self, key: &RowKey, queue: Group, progress: Option<Progress>) {
        let new = || (key.clone(), BTreeMap::new());
        let entry = self.progress.entry(key.position).or_insert_with(new);
        if entry.0 != *key {
            *entry = new();
        }
        entry.1.insert(queue, progress);
    }

    /// Brings a row that was read up to date.
    pub(super) fn apply_to(&self, row: &mut Row) {
        let own = self.progress.get(&row.key.position).filter(|(key, _)| *key == row.key);
        for (queue, progress) in own.into_iter().flat_map(|(_, queues)| queues) {
            match progress {
                Some(progress) => row.progress.insert(queue.clone(), progress.clone()),
                None => row.progress.remove(queue),
            };
        }
    }

    /// Adds the `later` changes.
    pub(super) fn extend(&mut self, later: Self) {
        for (key, queues) in later.progress.into_values() {
            queues.into_iter().for_each(|(queue, progress)| self.set(&key, queue, progress));
        }
        self.pruned.extend(later.pruned);
        self.values.extend(later.values);
        self.settled.extend(later.settled);
    }
}
