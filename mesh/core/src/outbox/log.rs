//! The log of a provider's durable messages. Those that commit with a database's transactions are rows of that database, and
//! the node that serves it runs their log. All others are rows on the disk of their publisher's node ([`on_node`]).
//!
//! **Delivery.** A publisher inserts a row ([`OutboxWriter`](super::OutboxWriter)). The log reads new rows, and gives each a
//! place in the outbox's queues, in memory only. The results return to the database in batches, so a commit is the only sync
//! that a message waits for. A crash or a change of leader loses the last batch. Those messages are sent again under the same
//! ids, by which the receiver recognizes them.
//!
//! A node of 0.3 and a bundle know a message only by the sequence that its node has given it. So while either is involved, the
//! message is also *copied* to the node's disk, where that sequence survives a restart.
//!
//! **Retention.** A message that no queue needs any more stays for its provider's `retain`, with its result for each queue.
//!
//! **Catching up.** The log notices an inbox that has gone back in time ([`position`]), asks which of the retained messages it
//! lacks, and sends those again before any newer one. What it no longer retains, it reports.
//!
//! **Changed subscriptions.** A message that has lost its subscriber waits in a queue of its own, until the group takes the
//! subject again or has a successor ([`history`]).
//!
//! The driver calls [`Outbox::open_log`], runs each task of [`Outbox::next_log_task`], and reports its result. It asks again
//! after a commit, after any other change of the outbox, and at [`Outbox::log_wake_at`].

mod carried;
mod catch_up;
mod declared;
mod entries;
mod floor;
mod following;
mod former_stores;
mod history;
mod jobs;
mod links;
mod on_node;
mod position;
mod read_pace;
mod reading;
mod retention;
mod store;
mod stored_state;
mod tables;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use wattle_contracts::id::{AppName, ComponentId, Subject};
use wattle_contracts::message::{Group, GroupSite, InheritedIds, MessageId, OutboxTag};
use wattle_contracts::provider::{SqlError, SqlReply};
use wattle_contracts::record::App;
use wattle_contracts::trust::UnixMillis;

use self::carried::IdSet;
pub(super) use self::carried::answered_queue;
pub use self::carried::{
    Inquiry, fit_log_holdings, is_log_question, relayed_log_holdings, unanswered_groups,
};
use self::catch_up::Probe;
use self::declared::DeclaredInboxes;
pub use self::entries::{LogEntries, NodeReply, NodeTask, NodeWrite, has_row, logged_providers};
use self::former_stores::outbox_tag;
pub use self::former_stores::{mark_restored_outbox, store_name_query};
use self::history::History;
use self::jobs::{Job, Orders, Purpose};
pub use self::jobs::{LogSession, Order, OrderError, Remaining, Replay, Ticket};
use self::links::Links;
pub use self::links::{Bodies, BodyQuery};
use self::on_node::OnNode;
pub use self::on_node::{Accepted, NewMessage};
pub use self::position::LostMessages;
use self::position::Position;
pub use self::read_pace::ReadPace;
pub use self::reading::{CopiedMessage, SkippedRow};
use self::reading::{Loading, Reading};
use self::store::{Changes, Reply, Request, Usage};
pub use self::tables::{
    MessageOutcome, Statements, create_log_tables, outcome_query, read_outcome,
};
use super::{
    Action, Epoch, GroupStatus, MessageRouter, Outbox, OutboxTime, PublishedFrom, QueueKey, Reach,
    SitePublishError,
};
use crate::desired_state::DesiredState;
use crate::stores::EpochDirectory;
use crate::time::Time;

/// Delay before results are written, so that they share a transaction.
const RESULT_DELAY: Duration = Duration::from_millis(250);

/// Delay before the recipients and the age of waiting messages are written. Without them, the next leader chooses anew.
const RECIPIENT_DELAY: Duration = Duration::from_secs(600);

/// Number of changed messages at which they are written at once.
const MAX_UNWRITTEN: usize = 2000;

/// Delay after a failure of the database.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Minimum interval between two reviews of the subscribers.
const REVIEW_INTERVAL: Duration = Duration::from_millis(250);

/// Number of rows in one read, and in one with the largest bodies.
const PAGE: usize = 256;
const SMALL_PAGE: usize = 24;

/// Number of sequences that one write reserves. Half of them remain before each read.
const RESERVATION: u64 = 1_000_000;

/// The label in the name of a queue whose messages have no subscriber.
const SUBSCRIPTION: &str = "subscription";

/// The problem of the rows that a log skips.
const SKIPPED: &str = "these rows of `wattle_outbox` can't be delivered; the node's log says why";

/// The names of stored values. A position has the name of its queue.
const CLOCK: &str = "clock";
const SUBSCRIPTIONS: &str = "subscriptions";

/// A database with a log, or a provider with [one on this node](LogName::on_node).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogName {
    /// The SQL provider, or the messaging provider.
    pub store: ComponentId,
    /// The database.
    pub database: String,
}

/// An open log. The id is not used again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogId(u32);

impl LogId {
    /// No log has this id.
    const NONE: Self = Self(0);
}

/// The subscribers, and the ways to them.
pub trait Routes: Reach {
    /// The router.
    fn router(&self) -> MessageRouter<'_>;
    /// See [`MessageRouter::checked_recipients`].
    fn recipients(
        &self,
        from: &PublishedFrom,
        subject: &Subject,
    ) -> Result<BTreeSet<Group>, SitePublishError>;
}

/// The circumstances of a step of a log.
#[derive(Clone, Copy)]
pub struct LogContext<'a> {
    /// The node's clock.
    pub now: Time,
    /// The outbox's clock.
    pub time: OutboxTime,
    /// The wall clock.
    pub wall: UnixMillis,
    /// The declared apps.
    pub desired: &'a DesiredState,
    /// The recorded histories of stores.
    pub epochs: &'a EpochDirectory,
    /// The subscribers.
    pub routes: &'a dyn Routes,
}

/// A task for the driver of a log.
#[derive(Debug, Clone, PartialEq)]
pub enum LogTask {
    /// Run the statements, and pass their results to [`Outbox::log_task_done`].
    Run(Statements),
    /// Run the task on the node's disk, store its changes, and pass its reply to [`Outbox::node_task_done`].
    OnNode(NodeTask),
    /// Store on the node's disk that all sequences below this one may be in use, then call [`Outbox::reserved`].
    Reserve(u64),
}

/// The other results of a step of a log.
#[derive(Debug, Default)]
pub struct LogOutput {
    /// Actions of the outbox.
    pub actions: Vec<Action>,
    /// Messages to store on the node's disk before the next task, each followed by [`Outbox::written`]. If one fails, none
    /// of the later ones may be stored: they would overtake it.
    pub copies: Vec<CopiedMessage>,
    /// The new rows of a database, each with the queues of its subscribers.
    pub published: Vec<(MessageId, Vec<Group>)>,
    /// The first row that was skipped, for the node's log.
    pub skipped: Option<SkippedRow>,
    /// The gaps that were found.
    pub lost: Vec<(Group, LostMessages)>,
}

/// The open logs of a node.
#[derive(Debug, Default)]
pub(super) struct Logs {
    open: BTreeMap<LogId, Log>,
    opened: u32,
    /// Those on the node, by their providers. `None` if the driver keeps none.
    on_node: Option<BTreeMap<ComponentId, LogId>>,
    links: Links,
    orders: Orders,
    /// The node's disk knows that the sequences below may be in use. A receiver would discard one that is used twice.
    reserved: u64,
}

#[derive(Debug)]
struct Log {
    id: LogId,
    name: LogName,
    /// See [`FromLog::outbox`](wattle_contracts::message::FromLog::outbox).
    outbox: Option<OutboxTag>,
    /// Whether the database has that tag, or a write with it has begun.
    is_named: bool,
    inherited: InheritedIds,
    on_node: Option<OnNode>,
    /// Number of times that it has discarded all that it knew.
    resets: u64,
    load: Load,
    /// The stored clocks that the database may have if nobody else writes: that of the last write which has succeeded, and of
    /// those that have failed since. `None` before the first load.
    clocks: Option<Vec<Option<String>>>,
    /// Whether the database has the tables besides `wattle_outbox`.
    has_tables: bool,
    running: Option<Request>,
    /// Nothing runs before this time, after a failure.
    paused_until: Time,
    page: usize,
    reading: Reading,
    changes: Changes,
    /// The shortest delay that the newest changes have asked for, and the time that follows from the earlier ones.
    write_within: Option<Duration>,
    write_at: Time,
    /// The log's clock minus the outbox's, in milliseconds.
    offset: i64,
    /// The epoch of the outbox.
    epoch: Epoch,
    history: History,
    has_new_history: bool,
    /// Whether it has found stored subscriptions, and so was no table of 0.3.
    has_run_before: bool,
    inboxes: DeclaredInboxes,
    subscribers: BTreeMap<Group, Subscriber>,
    /// Whether a queue is new, or has another inbox, since [`Log::review_carried`].
    has_new_subscriber: bool,
    usage: Usage,
    /// The most messages, and bytes, that wait in one queue.
    backlog: (u64, u64),
    jobs: VecDeque<Job>,
    /// The rows with a deadline, by their sequences in the outbox.
    deadlines: BTreeSet<(UnixMillis, u64)>,
    needs_review: bool,
    reviewed: Option<Time>,
    /// The time at which the last pruning has ended.
    pruned_at: Option<Time>,
    /// Whether unclaimed messages, or those of a former group, wait for the upgrade of older nodes.
    awaits_upgrade: bool,
    /// The time for two trips to its furthest subscriber across an air gap.
    two_trips: Duration,
    /// Whether the last write has found the disk full.
    is_short_of_space: bool,
}

/// What a log has yet to read again: everything, or only its [`Usage`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Load {
    All,
    Usage,
    Nothing,
}

/// The state of one queue in one log.
#[derive(Debug, Default)]
struct Subscriber {
    position: Position,
    has_new_position: bool,
    loading: Loading,
    probe: Probe,
    /// The messages in the log that its inbox has recorded, once the queue has crossed an air gap.
    recorded: Option<IdSet>,
    /// Whether bundles carry questions to its own subscriber.
    is_asked: bool,
}

/// The SQL providers that are the outbox of a messaging provider, in any version that a node may run.
pub fn log_stores(desired: &DesiredState) -> impl Iterator<Item = ComponentId> {
    let apps = desired.apps().flat_map(move |app| versions(desired, &app.name));
    apps.flat_map(|app| {
        let outboxes = app.providers.values().filter_map(|spec| spec.outbox.clone());
        outboxes.map(move |name| ComponentId::new(app.name.clone(), name))
    })
}

/// The version of `app` that this node runs, then the declared and the previous one.
fn versions<'a>(
    desired: &'a DesiredState,
    app: &AppName,
) -> impl Iterator<Item = &'a App> + use<'a> {
    let declared = desired.update(app).map(|update| &update.declared);
    let previous = declared.and_then(|app| app.update.as_deref()).map(|update| &*update.previous);
    [desired.app(app), declared, previous].into_iter().flatten()
}

/// The queue for the messages that `group` no longer subscribes to.
pub(super) fn bereft_queue(group: &Group) -> Group {
    group.at(GroupSite::new(SUBSCRIPTION, "none"))
}

/// The queue for the messages of `provider` that have never had a subscriber.
fn unclaimed_queue(provider: &ComponentId) -> Group {
    Group::new(provider.app.clone(), provider.name.clone())
        .at(GroupSite::new(SUBSCRIPTION, "never"))
}

/// Whether the messages of `queue` have no subscriber.
pub(super) fn lacks_subscription(queue: &Group) -> bool {
    queue.site.as_ref().is_some_and(|site| {
        site.label() == SUBSCRIPTION && matches!(site.value(), "none" | "never")
    })
}

impl Outbox {
    /// Opens the log of a database that this node has begun to serve.
    pub fn open_log(&mut self, name: LogName) -> LogId {
        self.logs.opened += 1;
        let id = LogId(self.logs.opened);
        self.logs.open.insert(id, Log::new(id, name, Epoch::of(self.next)));
        id
    }

    /// Closes a log whose database this node no longer serves, or that was replaced. Only copies stay in the outbox.
    pub fn close_log(&mut self, id: LogId) {
        let Some(log) = self.logs.open.remove(&id) else { return };
        log.jobs.iter().for_each(|job| self.logs.orders.interrupted(job));
        self.unlink_all(&log);
    }

    /// Reports that a transaction may have committed.
    pub fn log_committed(&mut self, id: LogId) {
        self.logs.open.get_mut(&id).into_iter().for_each(|log| log.reading.has_news = true);
    }

    /// Reports that another node may have served the database in between.
    pub fn reload_log(&mut self, id: LogId) {
        self.logs.open.get_mut(&id).into_iter().for_each(|log| log.load = Load::All);
    }

    /// Reports that the records or the reachable nodes have changed.
    pub fn review_logs(&mut self) {
        self.logs.open.values_mut().for_each(|log| log.needs_review = true);
    }

    /// Reports that a [`LogTask::Reserve`] has reached the disk.
    pub fn reserved(&mut self, below: u64) {
        self.logs.reserved = self.logs.reserved.max(below);
    }

    /// The next task of a log, once the previous one is done.
    pub fn next_log_task(
        &mut self,
        id: LogId,
        cx: LogContext<'_>,
        out: &mut LogOutput,
    ) -> Option<LogTask> {
        self.with_log(id, out, |outbox, log, out| {
            if log.running.is_some() || cx.now < log.paused_until {
                return None;
            }
            if outbox.next.saturating_add(RESERVATION / 2) > outbox.logs.reserved {
                return Some(LogTask::Reserve(outbox.next.saturating_add(RESERVATION)));
            }

            let request = outbox.next_request(log, cx, out)?;
            let task = match &mut log.on_node {
                Some(node) => {
                    if matches!(&request, Request::Scan(scan) if scan.part.may_be_rerouted()) {
                        node.begin_reading();
                    }
                    let (provider, below) =
                        (log.name.store.clone(), node.readable_below(outbox.next));
                    LogTask::OnNode(NodeTask { provider, request: request.clone(), below })
                }
                None => LogTask::Run(tables::statements(&request, log.has_tables, log.outbox)),
            };
            log.running = Some(request);
            Some(task)
        })?
    }

    /// Handles the results of a [`LogTask::Run`]. After an error, the log tries again by itself.
    pub fn log_task_done(
        &mut self,
        id: LogId,
        result: Result<Vec<SqlReply>, SqlError>,
        cx: LogContext<'_>,
        out: &mut LogOutput,
    ) -> Result<(), SqlError> {
        self.request_done(id, |app, request| tables::reply(app, request, result?), cx, out)
    }

    /// Handles the end of the running request, whose reply `read` returns.
    fn request_done(
        &mut self,
        id: LogId,
        read: impl FnOnce(&AppName, &Request) -> Result<Reply, SqlError>,
        cx: LogContext<'_>,
        out: &mut LogOutput,
    ) -> Result<(), SqlError> {
        let done = self.with_log(id, out, |outbox, log, out| {
            let Some(request) = log.running.take() else { return Ok(()) };
            let reply = match read(&log.name.store.app, &request) {
                Ok(reply) => reply,
                Err(error) => match log.failed(&request, error, cx.now)? {
                    Some(empty) => empty,
                    None => return Ok(()),
                },
            };

            match (request, reply) {
                (_, Reply::Loaded(values, usage, last)) => {
                    outbox.loaded(log, &values, usage, cx, out);
                    log.inherit(&values, last);
                }
                (Request::Scan(scan), Reply::Rows(rows)) => {
                    outbox.scanned(log, &scan, rows, cx, out)
                }
                (Request::Write(changes), Reply::Written(completed)) => {
                    log.has_tables = true;
                    log.is_short_of_space = false;
                    log.clocks = Some(vec![changes.values.get(CLOCK).cloned()]);
                    log.usage.add(completed, changes.time);
                    log.jobs.front_mut().into_iter().for_each(Job::written);
                    for (key, queues) in changes.progress.values() {
                        log.track(key.id(), queues.iter().map(|(queue, it)| (queue, it.as_ref())));
                    }
                    for (group, sequence, how) in changes.settled {
                        outbox.settled(&group, sequence, how);
                    }
                }
                _ => {}
            }
            Ok(())
        });
        done.unwrap_or(Ok(()))
    }

    /// The time at which a log that has no task may have one, without any input.
    pub fn log_wake_at(&self, id: LogId, cx: LogContext<'_>) -> Time {
        let Some(log) = self.logs.open.get(&id) else { return Time::NEVER };
        if cx.now < log.paused_until {
            return log.paused_until;
        }

        let review = log.reviewed.filter(|_| log.needs_review).map(|at| at.plus(REVIEW_INTERVAL));
        let probes = log.subscribers.values().filter_map(|one| one.probe.due());
        let refills = log.subscribers.values().filter_map(|one| one.loading.due());
        let deadline = log.deadlines.first().map(|(deadline, _)| {
            cx.now.plus(Duration::from_millis(deadline.0.saturating_sub(cx.wall.0)))
        });
        let once =
            [Some(log.write_at), review, deadline, log.reading.due(), self.prune_at(log, cx)];
        let all = once.into_iter().flatten().chain(probes).chain(refills);
        all.filter(|at| *at > cx.now).min().unwrap_or(Time::NEVER)
    }

    /// Adds what the logs know of a queue.
    pub(super) fn add_log_status(&self, status: &mut GroupStatus) {
        for log in self.logs.open.values() {
            let Some(subscriber) = log.subscribers.get(&status.group) else { continue };
            status.waiting += subscriber.loading.left_out;
            status.expired += subscriber.position.given_up;
            status.lost.extend(&subscriber.position.lost);
            status.unclaimed += log.unclaimed(&status.group);
            if !log.reading.all_skipped.is_empty() && status.group == log.skipped_queue() {
                status.waiting += log.reading.all_skipped.len();
                status.problem = Some(SKIPPED.into());
            }
        }
    }

    /// Runs `work` on a log, which is taken out so that it can use the rest of the outbox.
    fn with_log<T>(
        &mut self,
        id: LogId,
        out: &mut LogOutput,
        work: impl FnOnce(&mut Self, &mut Log, &mut LogOutput) -> T,
    ) -> Option<T> {
        let mut log = self.logs.open.remove(&id)?;
        let result = work(self, &mut log, out);
        self.logs.open.insert(id, log);
        self.settle_uncopied(&mut out.actions, 0);
        Some(result)
    }

    fn next_request(
        &mut self,
        log: &mut Log,
        cx: LogContext<'_>,
        out: &mut LogOutput,
    ) -> Option<Request> {
        if log.load != Load::Nothing {
            if !log.is_on_node() {
                log.outbox = outbox_tag(cx.desired, &log.name.store).or(log.outbox);
            }
            return Some(Request::Load);
        }

        if log.needs_review && log.reviewed.is_none_or(|at| cx.now.since(at) >= REVIEW_INTERVAL) {
            self.review(log, cx, out);
        }
        if log.has_new_subscriber {
            log.review_carried(self.next, cx);
        }
        self.send_probes(log, cx, out);
        self.expire_late(log, cx, out);
        self.plan_pruning(log, cx);

        if let Some(delay) = log.write_within.take() {
            log.write_at = log.write_at.min(cx.now.plus(delay));
        }
        let unwritten = log.changes.progress.len().max(log.changes.pruned.len());
        if (cx.now >= log.write_at || unwritten >= MAX_UNWRITTEN)
            && let Some(write) = log.take_write(cx)
        {
            return Some(write);
        }

        // A new subscriber gets the unclaimed messages before any newer one.
        let reclaims = log.jobs.iter().any(|job| matches!(job.purpose, Purpose::Reclaim));
        let read = if reclaims { None } else { self.next_read(log, cx) };
        read.or_else(|| self.step_jobs(log, cx, out))
    }

    /// Follows the subscriptions and the reachable nodes.
    fn review(&mut self, log: &mut Log, cx: LogContext<'_>, out: &mut LogOutput) {
        log.needs_review = false;
        log.reviewed = Some(cx.now);
        log.follow_subscriptions(cx);
        log.inboxes.update(cx);
        self.review_loading(log, cx, out);
        log.follow_formers();
        log.review_lineage(cx);
        log.review_probes(cx);
        log.review_carried(self.next, cx);
        if log.awaits_upgrade && cx.routes.all_read_envelopes() {
            log.awaits_upgrade = false;
            log.reading.read_again_after(0);
            log.plan_reclaim();
        }
    }

    /// The state of `queue` in `log`. The queue is listed from now on.
    fn subscriber<'a>(&mut self, log: &'a mut Log, queue: &Group) -> &'a mut Subscriber {
        log.subscribers.entry(queue.clone()).or_insert_with(|| {
            self.queues.entry(QueueKey::own(queue.clone())).or_default();
            log.has_new_subscriber = true;
            Subscriber::default()
        })
    }
}

impl Log {
    fn new(id: LogId, name: LogName, epoch: Epoch) -> Self {
        Self {
            id,
            name,
            outbox: None,
            is_named: false,
            inherited: InheritedIds::default(),
            on_node: None,
            resets: 0,
            load: Load::All,
            clocks: None,
            has_tables: false,
            running: None,
            paused_until: Time::ZERO,
            page: PAGE,
            reading: Reading::default(),
            changes: Changes::default(),
            write_within: None,
            write_at: Time::NEVER,
            offset: 0,
            epoch,
            history: History::default(),
            has_new_history: false,
            has_run_before: false,
            inboxes: DeclaredInboxes::default(),
            subscribers: BTreeMap::new(),
            has_new_subscriber: false,
            usage: Usage::default(),
            backlog: (0, 0),
            jobs: VecDeque::new(),
            deadlines: BTreeSet::new(),
            needs_review: false,
            reviewed: None,
            pruned_at: None,
            awaits_upgrade: false,
            two_trips: Duration::ZERO,
            is_short_of_space: false,
        }
    }

    /// The queue under which the skipped rows are listed. It has the name of their store.
    fn skipped_queue(&self) -> Group {
        Group::new(self.name.store.app.clone(), self.name.store.name.clone())
    }

    fn is_on_node(&self) -> bool {
        self.on_node.is_some()
    }

    /// The log's clock. Like the outbox's, it counts only the time for which a machine has served.
    fn clock(&self, time: OutboxTime) -> u64 {
        time.0.saturating_add_signed(self.offset)
    }

    fn write_within(&mut self, delay: Duration) {
        self.write_within = Some(self.write_within.map_or(delay, |before| before.min(delay)));
    }
}
