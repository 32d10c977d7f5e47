//! Messaging by subject: accepts messages from local publishers, persists the durable ones, and
//! delivers them to the subscribed groups on whichever node those run.
//!
//! This is the driver of [`wattle_mesh_core::outbox`]. Bodies stay on disk until they are sent.
//! Every queue is bounded, and a caller that finds one full gets an error.

mod age;
mod counts;
mod drain;
mod live;
mod reach;
mod receive;
mod send;
mod store;
mod traces;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::BoxFuture;
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use tokio::sync::Notify;
use wattle_contracts::call::{CallError, CallHeader, ErrorKind, TraceContext};
use wattle_contracts::id::{ComponentId, ContractId, NodeId, Subject};
use wattle_contracts::message::{Group, MAX_BODY, MessageId};
use wattle_mesh_core::outbox::{
    AgeClock, CONTRACT, Config, DELIVERY_FUNCTION, Full, GroupStatus, Inbox, MessageOrigin, Outbox,
    OutboxTime, ParkedMessage, Settled, Subscriptions, call_header,
};
use wattle_mesh_core::time::Time;

pub use self::counts::MessageCounts;
use self::counts::{Counters, one_more};
use self::drain::DeliveryTracker;
use self::live::LiveSlots;
pub use self::live::NotTaken;
pub use self::store::{
    DeliveredMessage, KeptMessage, MessageHandler, MessageStore, StoredMessages,
};
use self::traces::MessageTraces;
use super::config::WallClock;
use super::error::StoreError;
use super::mesh::Mesh;
use super::records::RecordSnapshot;

/// Maximum number of live messages in flight from this node.
const MAX_LIVE_MESSAGES: usize = 1024;

/// Maximum number of dropped messages in one write, for which other writes have to wait.
const DROP_BATCH: usize = 1024;

/// Maximum time that a caller waits for dropped messages to be deleted from disk.
const DROP_TIMEOUT: Duration = Duration::from_secs(60);

/// Publishes, delivers and handles messages on one node. Cheap to clone.
#[derive(Clone)]
pub struct Messenger {
    inner: Arc<Inner>,
}

struct Inner {
    mesh: Mesh,
    store: Arc<dyn MessageStore>,
    handler: Arc<dyn MessageHandler>,
    contract: ContractId,
    started: Instant,
    ages: AgeClock,
    /// The outbox time at the last checkpoint of the clock.
    noted: Mutex<OutboxTime>,
    outbox: Mutex<(Outbox, SmallRng)>,
    inbox: Mutex<Inbox>,
    /// The cached subscriptions, with the records they were built from. Weak, so that the records
    /// can be changed without a copy.
    subscriptions: RwLock<(Weak<RecordSnapshot>, Arc<Subscriptions>)>,
    wake: Notify,
    deliveries: DeliveryTracker,
    traces: MessageTraces,
    live: Arc<LiveSlots>,
    counters: Counters,
}

/// A failure to publish a message. Nothing is stored.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MeshPublishError {
    /// Its body is too large.
    #[error("the message has {size} bytes, but at most {MAX_BODY} are allowed")]
    TooLarge {
        /// Its size, in bytes.
        size: usize,
    },
    /// Too many durable messages are queued.
    #[error("{0}")]
    Full(Full),
    /// Too many live messages are in flight.
    #[error(
        "too many live messages for its subscribers are in flight from this node, which allows \
         {MAX_LIVE_MESSAGES} in total"
    )]
    Busy,
    /// The message could not be written to disk.
    #[error("failed to store the message: {0}")]
    Disk(StoreError),
}

impl Messenger {
    /// Loads the stored messages. [`Messenger::run`] then delivers them.
    pub fn new(
        mesh: Mesh,
        store: Arc<dyn MessageStore>,
        handler: Arc<dyn MessageHandler>,
        config: Config,
    ) -> Result<Self, StoreError> {
        let stored = store.load()?;
        let next = Outbox::next_sequence(stored.next, WallClock::default().now());
        let newest = stored.messages.iter().map(|message| message.taken).max().unwrap_or_default();
        let ages = AgeClock::resume(stored.clock.as_ref(), newest, age::machine_time());
        let outbox = Outbox::new(config, next, stored.messages, stored.groups);
        let mut inbox = Inbox::default();
        for ((group, publisher), (floor, handled)) in stored.handled {
            inbox.load(group, publisher, floor, handled);
        }
        for (group, publisher, floor) in stored.epoch_floors {
            inbox.load(group, publisher, floor, BTreeSet::new());
        }
        let contract = CONTRACT.parse().map_err(|error| StoreError(format!("{error}")))?;
        let records = mesh.records();
        let subscriptions = Arc::new(Subscriptions::declared(|| records.iter()));
        let inner = Inner {
            mesh,
            store,
            handler,
            contract,
            started: Instant::now(),
            ages,
            noted: Mutex::default(),
            outbox: Mutex::new((outbox, SmallRng::from_os_rng())),
            inbox: Mutex::new(inbox),
            subscriptions: RwLock::new((Arc::downgrade(&records), subscriptions)),
            wake: Notify::new(),
            deliveries: DeliveryTracker::default(),
            traces: MessageTraces::default(),
            live: Arc::default(),
            counters: Counters::default(),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Delivers queued messages for as long as the future is polled.
    pub async fn run(&self) {
        let (mut view, mut records) =
            (self.inner.mesh.watch_view(), self.inner.mesh.watch_records());
        self.note_clock().await;
        loop {
            view.mark_unchanged();
            records.mark_unchanged();
            let pause = self.step();
            tokio::select! {
                () = self.inner.wake.notified() => {}
                changed = view.changed() => if changed.is_err() { return },
                changed = records.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// Stores a message for every group that subscribes to its subject. It is on disk when this returns.
    pub async fn publish_durable(
        &self,
        subject: &Subject,
        body: Vec<u8>,
    ) -> Result<MessageId, MeshPublishError> {
        self.keep(&MessageOrigin::Mesh, subject, body, TraceContext::default())?.await
    }

    /// Accepts a durable message from `origin` for all its recipient groups. Its position in the
    /// order is fixed when this returns, and it is on disk once the returned future succeeds. Its
    /// delivery belongs to `trace`, unless this node restarts first.
    pub fn keep(
        &self,
        origin: &MessageOrigin,
        subject: &Subject,
        body: Vec<u8>,
        trace: TraceContext,
    ) -> Result<BoxFuture<'static, Result<MessageId, MeshPublishError>>, MeshPublishError> {
        check_size(&body)?;
        let groups = self.subscriptions().recipients(origin, subject);
        let groups: BTreeSet<Group> = groups.into_iter().collect();
        let time = self.time();
        let sequence = self.outbox().0.publish(time, subject, body.len(), &groups);
        let sequence = sequence.map_err(|full| {
            one_more(&self.inner.counters.refused_full);
            MeshPublishError::Full(full)
        })?;
        let id = MessageId { publisher: self.inner.mesh.first(self.me()), sequence };
        if groups.is_empty() {
            one_more(&self.inner.counters.published);
            return Ok(Box::pin(async move { Ok(id) }));
        }
        self.inner.traces.keep(sequence, trace);
        let kept = KeptMessage { subject: subject.clone(), body, taken: time, groups };
        let messenger = self.clone();
        // Spawned, so that a cancelled publisher can't leave a message that is neither stored nor discarded.
        let write = tokio::spawn(async move {
            let written = messenger.inner.store.keep(sequence, kept).await;
            messenger.outbox().0.written(sequence, written.is_ok());
            if written.is_ok() {
                one_more(&messenger.inner.counters.published);
            }
            messenger.inner.wake.notify_one();
            written
        });
        Ok(Box::pin(async move {
            let stopped = |error| Err(StoreError(format!("{error}")));
            write.await.unwrap_or_else(stopped).map_err(MeshPublishError::Disk)?;
            Ok(id)
        }))
    }

    /// Re-evaluates deliveries, after a local subscriber has started or stopped.
    pub fn wake(&self) {
        self.inner.wake.notify_one();
    }

    /// The queue status of each group.
    pub fn status(&self) -> Vec<GroupStatus> {
        self.outbox().0.status(self.time())
    }

    /// The parked messages.
    pub fn parked(&self) -> Vec<ParkedMessage> {
        self.outbox().0.parked(self.time())
    }

    /// Moves the parked messages of `group` to the end of its queue, and returns their number.
    pub async fn retry_parked(&self, group: &Group) -> Result<usize, StoreError> {
        let time = self.time();
        let moved = self.outbox().0.unpark(time, group);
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

    fn me(&self) -> NodeId {
        self.inner.mesh.node_id()
    }

    fn now(&self) -> Time {
        Time::since_start(self.inner.started.elapsed())
    }

    fn outbox(&self) -> MutexGuard<'_, (Outbox, SmallRng)> {
        self.inner.outbox.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The subscriptions according to the current records.
    pub fn subscriptions(&self) -> Arc<Subscriptions> {
        let current = self.inner.mesh.records();
        {
            let known = self.inner.subscriptions.read().unwrap_or_else(PoisonError::into_inner);
            if std::ptr::eq(known.0.as_ptr(), Arc::as_ptr(&current)) {
                return Arc::clone(&known.1);
            }
        }
        let made = Arc::new(Subscriptions::declared(|| current.iter()));
        let mut known = self.inner.subscriptions.write().unwrap_or_else(PoisonError::into_inner);
        *known = (Arc::downgrade(&current), Arc::clone(&made));
        made
    }

    fn header(
        &self,
        target: &ComponentId,
        function: &str,
        time_left: Duration,
        trace: TraceContext,
    ) -> CallHeader {
        let header = call_header(self.inner.contract.clone(), target, function, time_left);
        CallHeader { trace, ..header }
    }

    /// Handles a call from another node's messenger.
    pub async fn serve(
        &self,
        from: NodeId,
        header: &CallHeader,
        payload: Bytes,
    ) -> Result<Bytes, CallError> {
        match header.route.function.as_str() {
            DELIVERY_FUNCTION => self.serve_delivery(from, header, &payload).await,
            live::FUNCTION => self.serve_live(header, &payload).await,
            other => {
                let message = format!("unknown messaging function `{other}`");
                Err(CallError::new(ErrorKind::NotLinked, message))
            }
        }
    }
}

impl std::fmt::Debug for Messenger {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Messenger").finish_non_exhaustive()
    }
}

fn check_size(body: &[u8]) -> Result<(), MeshPublishError> {
    if body.len() > MAX_BODY {
        Err(MeshPublishError::TooLarge { size: body.len() })
    } else {
        Ok(())
    }
}
