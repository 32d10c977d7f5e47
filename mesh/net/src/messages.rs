//! Messaging by subject: accepts messages from local publishers, persists the durable ones, and
//! delivers them to the subscribed groups on whichever node those run.
//!
//! This is the driver of [`wattle_mesh_core::outbox`]. Bodies stay on disk until they are sent.
//! Every queue is bounded, and a caller that finds one full gets an error.

mod age;
mod carried;
mod changes;
mod counts;
mod drain;
mod live;
mod logs;
mod origins;
mod reach;
mod receive;
mod request;
mod send;
mod sites;
mod store;
mod traces;
mod unfit;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::BoxFuture;
use rand::rngs::SmallRng;
use tokio::sync::{Notify, oneshot, watch};
use wattle_contracts::call::{CallError, CallHeader, ErrorKind, TraceContext};
use wattle_contracts::id::{ComponentId, ContractId, NodeId, Subject};
use wattle_contracts::message::{Group, MAX_BODY, MessageId};
use wattle_mesh_core::outbox::{
    Accepted, AgeClock, CONTRACT, Config, Full, GroupStatus, Inbox, MessageCall, NewMessage,
    OriginRefusal, Outbox, OutboxTime, ParkedMessage, PublishedFrom, SitePublishError,
    StoredMessage, Subscriptions, Turns, call_header,
};
use wattle_mesh_core::time::Time;

pub use self::carried::{CarryError, TakenMessages};
pub use self::changes::ChangeError;
pub use self::counts::MessageCounts;
use self::counts::{Counters, one_more};
use self::drain::DeliveryTracker;
use self::live::LiveSlots;
pub use self::live::NotTaken;
pub use self::logs::{LogError, LogHost, LogState, LogStep, OpenLog};
use self::origins::PeerCache;
use self::sites::SiteTracker;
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

/// Maximum number of live messages in flight from this node to per-site subscribers. One message
/// counts once for each site.
const MAX_LIVE_SITE_MESSAGES: usize = 16 * 1024;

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
    config: Config,
    started: Instant,
    ages: AgeClock,
    /// The outbox time at the last checkpoint of the clock.
    noted: Mutex<OutboxTime>,
    outbox: Mutex<(Outbox, SmallRng)>,
    inbox: Mutex<Inbox>,
    turns: Mutex<Turns<oneshot::Sender<()>>>,
    /// Keeps an older list of the messages that were given up from overwriting a newer one.
    stream_writes: tokio::sync::Mutex<()>,
    /// The cached subscriptions, with the records they were built from. Weak, so that the records
    /// can be changed without a copy.
    subscriptions: RwLock<(Weak<RecordSnapshot>, Arc<Subscriptions>)>,
    sites: SiteTracker,
    peers: Arc<PeerCache>,
    wake: Notify,
    logs_changed: watch::Sender<()>,
    /// Whether a local subscriber has started or stopped since the last step.
    has_new_handlers: AtomicBool,
    deliveries: DeliveryTracker,
    traces: MessageTraces,
    live: Arc<LiveSlots>,
    live_at_sites: Arc<LiveSlots>,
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
    /// It would miss a site that it is meant for.
    #[error(transparent)]
    Site(#[from] SitePublishError),
    /// Its receivers would refuse it from this node.
    #[error(transparent)]
    Origin(#[from] OriginRefusal),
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
        let records = mesh.records();
        let subscriptions =
            Subscriptions::declared_for(Some((mesh.node_id(), &*mesh.rights())), || records.iter());
        let subscriptions =
            subscriptions.with_versions(&Subscriptions::default(), |key| records.get(key));
        let (mut newest, mut failure) = (OutboxTime::default(), None);
        let messages = read_pages(&*store, &mut failure).map(|mut message| {
            newest = newest.max(message.taken);
            let groups = message.groups.iter().map(|(group, _)| group);
            let through = message.through.take();
            message.through = subscriptions.limits_for(through, &message.subject, groups, &config);
            message
        });
        let mut outbox = Outbox::new(config.clone(), next, messages, stored.groups);
        outbox.load_streams(stored.streams);
        stored.logs.into_iter().for_each(|providers| outbox.open_node_logs(providers));
        failure.map_or(Ok(()), Err)?;
        let ages = AgeClock::resume(stored.clock.as_ref(), newest, age::machine_time());
        let mut inbox = Inbox::default();
        for ((group, publisher), (floor, handled)) in stored.handled {
            inbox.load(group, publisher, floor, handled);
        }
        for (group, publisher, floor) in stored.epoch_floors {
            inbox.load(group, publisher, floor, BTreeSet::new());
        }
        for (group, publisher, run) in stored.handled_runs {
            inbox.load_run(group, publisher, *run.start(), *run.end());
        }
        let contract = CONTRACT.parse().map_err(|error| StoreError(format!("{error}")))?;
        let inner = Inner {
            mesh,
            store,
            handler,
            contract,
            config,
            started: Instant::now(),
            ages,
            noted: Mutex::default(),
            outbox: Mutex::new((outbox, rand::make_rng::<SmallRng>())),
            inbox: Mutex::new(inbox),
            turns: Mutex::default(),
            stream_writes: tokio::sync::Mutex::default(),
            subscriptions: RwLock::new((Arc::downgrade(&records), Arc::new(subscriptions))),
            sites: SiteTracker::load(stored.sites.as_deref()),
            peers: Arc::default(),
            wake: Notify::new(),
            logs_changed: watch::Sender::default(),
            has_new_handlers: AtomicBool::new(false),
            deliveries: DeliveryTracker::default(),
            traces: MessageTraces::default(),
            live: LiveSlots::new(MAX_LIVE_MESSAGES),
            live_at_sites: LiveSlots::new(MAX_LIVE_SITE_MESSAGES),
            counters: Counters::default(),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Delivers queued messages for as long as the future is polled.
    pub async fn run(&self) {
        self.read_node_logs().await;
        tokio::select! {
            () = self.deliver_all() => {}
            () = self.run_node_logs() => {}
            () = self.keep_sites_saved() => {}
        }
    }

    async fn deliver_all(&self) {
        let (mut view, mut records) =
            (self.inner.mesh.watch_view(), self.inner.mesh.watch_records());
        self.note_clock().await;
        let mut has_new_reach = true;
        loop {
            has_new_reach |= view.borrow_and_update().has_changed();
            has_new_reach |= records.borrow_and_update().has_changed();
            has_new_reach |= self.inner.has_new_handlers.swap(false, Ordering::Relaxed);
            let pause = self.step(has_new_reach);
            self.inner.logs_changed.send_replace(());
            has_new_reach = tokio::select! {
                () = self.inner.wake.notified() => false,
                changed = view.changed() => if changed.is_ok() { true } else { return },
                changed = records.changed() => if changed.is_ok() { true } else { return },
                () = tokio::time::sleep(pause) => false,
            };
        }
    }

    /// Stores a message for every group that subscribes to its subject. It is on disk when this returns.
    pub async fn publish_durable(
        &self,
        subject: &Subject,
        body: Vec<u8>,
    ) -> Result<MessageId, MeshPublishError> {
        self.keep(&PublishedFrom::operator(None), subject, body, TraceContext::default())?.await
    }

    /// Accepts a durable message for all its recipient groups. Its position in the
    /// order is fixed when this returns, and it is on disk once the returned future succeeds. Its
    /// delivery belongs to `trace`, unless this node restarts first.
    pub fn keep(
        &self,
        from: &PublishedFrom,
        subject: &Subject,
        body: Vec<u8>,
        trace: TraceContext,
    ) -> Result<BoxFuture<'static, Result<MessageId, MeshPublishError>>, MeshPublishError> {
        check_size(&body)?;
        self.keep_any(from, subject, body, trace)
    }

    /// Like [`Messenger::keep`], for a body of any size.
    fn keep_any(
        &self,
        from: &PublishedFrom,
        subject: &Subject,
        body: Vec<u8>,
        trace: TraceContext,
    ) -> Result<BoxFuture<'static, Result<MessageId, MeshPublishError>>, MeshPublishError> {
        let reach = self.reach();
        let groups = reach.recipients(from, subject)?;
        let through = from.through.clone();
        let through = reach.subscriptions.limits_for(through, subject, &groups, &self.inner.config);
        let from = &PublishedFrom { through, ..from.clone() };
        let (time, wall) = (self.time(), WallClock::default().now());
        let message = NewMessage { from, subject, body, groups, time, wall };
        let accepted = self.outbox().0.accept_new(message, &reach);
        let Accepted { sequence, body, through, groups, row, is_awaited } =
            accepted.map_err(|full| {
                one_more(&self.inner.counters.refused_full);
                MeshPublishError::Full(full)
            })?;

        let id = MessageId { publisher: self.inner.mesh.first(self.me()), sequence };
        if groups.is_empty() && row.is_none() {
            one_more(&self.inner.counters.published);
            return Ok(Box::pin(async move { Ok(id) }));
        }
        if !groups.is_empty() {
            self.inner.traces.keep(sequence, trace);
        }
        let kept = KeptMessage { subject: subject.clone(), body, taken: time, through, groups };
        let write = self.store(vec![(sequence, kept)], row);
        let inner = Arc::clone(&self.inner);
        Ok(Box::pin(async move {
            write.await.or_else(|error| {
                if is_awaited { Err(MeshPublishError::Disk(error)) } else { Ok(()) }
            })?;
            one_more(&inner.counters.published);
            Ok(id)
        }))
    }

    /// Stores messages that the outbox has accepted, and a `row` of a log, in one write.
    fn store(
        &self,
        messages: Vec<(u64, KeptMessage)>,
        row: Option<(String, Vec<u8>)>,
    ) -> impl Future<Output = Result<(), StoreError>> + use<> {
        let messenger = self.clone();
        // Spawned, so that a cancelled publisher can't leave a message that is neither stored nor discarded.
        let write = tokio::spawn(async move {
            let sequences: Vec<u64> = messages.iter().map(|(sequence, _)| *sequence).collect();
            let written = messenger.inner.store.keep_all(messages, row).await;
            for sequence in sequences {
                messenger.outbox().0.written(sequence, written.is_ok());
            }
            if written.is_err() {
                messenger.check_room();
            }
            messenger.inner.wake.notify_one();
            written
        });
        async move { write.await.unwrap_or_else(|error| Err(StoreError(format!("{error}")))) }
    }

    /// Checks a message that is to become a row of a log.
    pub fn check(
        &self,
        from: &PublishedFrom,
        subject: &Subject,
        body: &[u8],
    ) -> Result<(), MeshPublishError> {
        check_size(body)?;
        self.reach().recipients(from, subject).map(drop)
    }

    /// Re-evaluates deliveries, after a local subscriber has started or stopped.
    pub fn wake(&self) {
        self.inner.has_new_handlers.store(true, Ordering::Relaxed);
        self.inner.wake.notify_one();
    }

    /// The queue status of each group.
    pub fn status(&self) -> Vec<GroupStatus> {
        self.outbox().0.status(self.time())
    }

    /// The first `limit` parked messages of the wanted queues, and the number of the others.
    pub fn parked(
        &self,
        is_wanted: impl Fn(&Group) -> bool,
        limit: usize,
    ) -> (Vec<ParkedMessage>, usize) {
        let outbox = &self.outbox().0;
        let mut all = outbox.parked(self.time()).filter(|message| is_wanted(&message.group));
        (all.by_ref().take(limit).collect(), all.count())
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
        let before = {
            let known = self.inner.subscriptions.read().unwrap_or_else(PoisonError::into_inner);
            if std::ptr::eq(known.0.as_ptr(), Arc::as_ptr(&current)) {
                return Arc::clone(&known.1);
            }
            Arc::clone(&known.1)
        };
        let mesh = &self.inner.mesh;
        let made =
            Subscriptions::declared_for(Some((mesh.node_id(), &*mesh.rights())), || current.iter());
        let made = made.with_versions(&before, |key| current.get(key));
        let made = if made == *before { before } else { Arc::new(made) };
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
        match MessageCall::of(&header.route.function) {
            Some(MessageCall::Delivery) => self.serve_delivery(from, header, &payload).await,
            Some(MessageCall::Live(function)) => {
                let message = self.accept_live(from, &function, header, &payload)?;
                if function.is_request {
                    return self.serve_request(header, message).await;
                }
                self.handle_live(&header.route.target, message).await.map(|()| Bytes::new())
            }
            None => {
                let message = format!("unknown messaging function `{}`", header.route.function);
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

/// The stored messages, read a page at a time to bound the memory. Ends at the first `failure`.
fn read_pages<'a>(
    store: &'a dyn MessageStore,
    failure: &'a mut Option<StoreError>,
) -> impl Iterator<Item = StoredMessage> + 'a {
    let mut from = Some(0);
    let pages = std::iter::from_fn(move || {
        let page = store.messages(from?).map_err(|error| *failure = Some(error)).ok()?;
        from = page.last()?.sequence.checked_add(1);
        Some(page)
    });
    pages.flatten()
}

fn check_size(body: &[u8]) -> Result<(), MeshPublishError> {
    if body.len() > MAX_BODY {
        Err(MeshPublishError::TooLarge { size: body.len() })
    } else {
        Ok(())
    }
}
