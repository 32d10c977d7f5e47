//! The traits through which the node gives the messenger its storage and its components.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::oneshot;
use wattle_contracts::call::{CallError, TraceContext};
use wattle_contracts::id::{ComponentId, NodeId, Subject};
use wattle_contracts::message::{
    BatchOutcome, Group, MessageId, MessageRequestError, RequestFailure,
};
use wattle_contracts::provider::{SqlError, SqlErrorKind, SqlReply, SqlStatement};
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::outbox::{
    Arrival, ClockNote, LogName, NodeReply, NodeTask, Origin, OutboxTime, Provenance,
    PublishedThrough, Remembered, Settled, StoredGroup, StoredMessage, StreamRow,
};

use super::LogState;
use crate::StoreError;

/// A durable message as it is written to disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeptMessage {
    /// The subject.
    pub subject: Subject,
    /// The payload.
    pub body: Vec<u8>,
    /// The time at which it was accepted from its publisher.
    pub taken: OutboxTime,
    /// The provider whose limits apply to it.
    pub through: Option<PublishedThrough>,
    /// The recipient groups.
    pub groups: BTreeSet<Group>,
}

/// The state loaded from disk at startup.
#[derive(Debug, Default)]
pub struct StoredMessages {
    /// Greater than every sequence number assigned so far.
    pub next: u64,
    /// The encoded directory of sites, if one was saved.
    pub sites: Option<Vec<u8>>,
    /// The last checkpoint of the age clock.
    pub clock: Option<ClockNote>,
    /// The stored state of each group.
    pub groups: Vec<(Group, StoredGroup)>,
    /// The messages that local components have handled: for each group and publisher, the floor and
    /// the sequence numbers from there on.
    pub handled: BTreeMap<(Group, NodeId), (u64, BTreeSet<u64>)>,
    /// The floors of publishers that were restored from a backup, one per epoch.
    pub epoch_floors: Vec<(Group, NodeId, u64)>,
    /// The runs of settled messages, by group and publisher.
    pub handled_runs: Vec<(Group, NodeId, RangeInclusive<u64>)>,
    /// The values of the rows about streams that cross an air gap.
    pub streams: Vec<Vec<u8>>,
    /// The providers that have a log on this node. `None` if the storage keeps no logs.
    pub logs: Option<Vec<ComponentId>>,
}

/// Persistent storage for messages. A completed write survives a crash, and writes become durable
/// in the order in which they were requested.
pub trait MessageStore: Send + Sync + 'static {
    /// Loads everything except the unsettled messages.
    fn load(&self) -> Result<StoredMessages, StoreError>;

    /// Loads the next unsettled messages from the sequence `from` on, in order and without their
    /// bodies. Returns none after the last.
    fn messages(&self, from: u64) -> Result<Vec<StoredMessage>, StoreError>;

    /// Saves the encoded directory of sites.
    fn save_sites(&self, sites: Vec<u8>) -> BoxFuture<'_, Result<(), StoreError>>;

    /// Stores that all sequence numbers below this one may be in use.
    fn reserve(&self, below: u64) -> BoxFuture<'_, Result<(), StoreError>>;

    /// Stores a message under a new sequence number.
    fn keep(&self, sequence: u64, message: KeptMessage) -> BoxFuture<'_, Result<(), StoreError>> {
        self.keep_all(vec![(sequence, message)], None)
    }

    /// Stores messages under new sequence numbers, and a `row` of a log, in one write. A message without groups has only its body.
    fn keep_all(
        &self,
        messages: Vec<(u64, KeptMessage)>,
        row: Option<(String, Vec<u8>)>,
    ) -> BoxFuture<'_, Result<(), StoreError>>;

    /// Runs a task of a log on this node, and stores its changes. The default implementation has no logs.
    fn run_in_log(&self, _task: NodeTask) -> BoxFuture<'_, Result<NodeReply, StoreError>> {
        Box::pin(async { Err(StoreError("this node keeps no logs".into())) })
    }

    /// Whether the disk has no room for new messages.
    fn is_full(&self) -> bool {
        false
    }

    /// Stores messages from a bundle under new sequence numbers, and a row, in one write.
    fn keep_carried(
        &self,
        messages: Vec<(u64, Origin, KeptMessage)>,
        row: StreamRow,
    ) -> BoxFuture<'_, Result<(), StoreError>>;

    /// Loads the bodies of messages, with `None` for a missing one. Must not block the calling
    /// thread on a slow disk.
    fn bodies<'a>(
        &'a self,
        sequences: &'a [u64],
    ) -> BoxFuture<'a, Result<Vec<Option<Vec<u8>>>, StoreError>>;

    /// Saves a checkpoint of the age clock.
    fn note_clock(&self, note: ClockNote) -> BoxFuture<'_, Result<(), StoreError>>;

    /// Saves the outcome of each message for one group. A message that no group needs any more is deleted.
    fn settle(&self, settled: Vec<(Group, u64, Settled)>) -> BoxFuture<'_, Result<(), StoreError>>;

    /// Saves the node to which a group's messages are delivered.
    fn assign<'a>(
        &'a self,
        group: &'a Group,
        node: NodeId,
    ) -> BoxFuture<'a, Result<(), StoreError>>;

    /// Gives a group's parked messages new sequence numbers, and resets their age.
    fn unpark<'a>(
        &'a self,
        group: &'a Group,
        moved: Vec<(u64, u64)>,
        taken: OutboxTime,
    ) -> BoxFuture<'a, Result<(), StoreError>>;

    /// Removes messages that are parked for a group.
    fn drop_parked<'a>(
        &'a self,
        group: &'a Group,
        sequences: Vec<u64>,
    ) -> BoxFuture<'a, Result<(), StoreError>>;

    /// Records that a local component has handled a message for `group`.
    fn handled<'a>(
        &'a self,
        group: &'a Group,
        remembered: Remembered,
    ) -> BoxFuture<'a, Result<(), StoreError>>;
}

/// A message as it is delivered to a component.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeliveredMessage {
    /// The subject.
    pub subject: Subject,
    /// The payload.
    pub body: Vec<u8>,
    /// None for a live message.
    pub id: Option<MessageId>,
    /// Its site and its app.
    pub origin: Provenance,
    /// The group and the identity of a durable message.
    pub arrival: Option<Box<Arrival>>,
    /// The trace of the call that published it, or the default if none is recorded.
    pub trace: TraceContext,
}

/// The components of this node.
pub trait MessageHandler: Send + Sync + 'static {
    /// Whether `component` runs here.
    fn runs(&self, component: &ComponentId) -> bool;

    /// The declared apps, by which the origins of messages are verified.
    fn desired(&self) -> Arc<DesiredState> {
        Arc::default()
    }

    /// The node that serves `store`, if this one knows it.
    fn serving_node(&self, _store: &ComponentId) -> Option<NodeId> {
        None
    }

    /// Records a refusal of something that the node `from` has sent in a bundle. That of a call is recorded with the call.
    fn note_refused(&self, _from: NodeId, _target: &str, _error: &CallError) {}

    /// Delivers `message` to `component`. The error kind shows whether the handler started:
    /// [`wattle_contracts::call::ErrorKind::Unreachable`] if the component does not run here,
    /// `Overloaded` if it is busy, and any other kind if it failed.
    fn handle<'a>(
        &'a self,
        component: &'a ComponentId,
        message: DeliveredMessage,
    ) -> BoxFuture<'a, Result<(), CallError>>;

    /// Like [`Self::handle`], and may go on with `followers` in the same transaction of an inbox. The default
    /// implementation takes none.
    fn handle_batch<'a>(
        &'a self,
        component: &'a ComponentId,
        message: DeliveredMessage,
        _followers: Vec<DeliveredMessage>,
    ) -> BoxFuture<'a, BatchOutcome> {
        Box::pin(async move { self.handle(component, message).await.into() })
    }

    /// What the logs on this node need to know. `None` if the node is stopping, and in the default implementation.
    fn log_state(&self) -> Option<LogState> {
        None
    }

    /// Runs a query on the database of an open log. The default implementation has none.
    fn read_log<'a>(
        &'a self,
        log: &'a LogName,
        _query: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>> {
        let why = format!("this node does not serve `{}`", log.store);
        Box::pin(async { Err(SqlError::new(SqlErrorKind::Unavailable, why)) })
    }

    /// Delivers a request to `component`, and returns when its handler has ended. The handler may send the `reply`
    /// before that. The request's sender waits for `timeout`. The default implementation refuses it.
    fn handle_request<'a>(
        &'a self,
        component: &'a ComponentId,
        message: DeliveredMessage,
        timeout: Duration,
        reply: oneshot::Sender<Vec<u8>>,
    ) -> BoxFuture<'a, Result<(), MessageRequestError>> {
        let _ = (message, timeout, reply);
        Box::pin(async move {
            Err(RequestFailure::Unsupported.because(format!("`{component}` takes no requests")))
        })
    }
}
