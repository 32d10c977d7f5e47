//! The log of a provider's messages that belong to no transaction. It is on the disk of the node that has published them.
//!
//! A row and its copy in the node's queues are stored in one write, and share their body. So the message is under way at once,
//! within the limits of its queue, and the log need not read it. While older rows have yet to take their places, a new one gets
//! no copy, which would overtake them. It is read like a row of a database.
//!
//! A copy is settled in the same write that records its result. Otherwise a crash in between would leave a row without its copy,
//! and that would be sent again under a sequence by which a subscriber without an inbox can't recognize it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use wattle_contracts::id::{ComponentId, Subject};
use wattle_contracts::message::{Group, Stamp};
use wattle_contracts::provider::SqlError;
use wattle_contracts::trust::UnixMillis;

use super::entries::{self, NodeReply, Published};
use super::jobs::Purpose;
use super::links::Link;
use super::store::{Progress, RowKey, State, Writer};
use super::{
    Load, Log, LogContext, LogId, LogName, LogOutput, RESULT_DELAY, Routes, unclaimed_queue,
};
use crate::outbox::{
    Full, MessageOrigin, Outbox, OutboxTime, PublishedFrom, PublishedThrough, QueueKey, Settled,
    cost,
};

/// Delay before handled copies are settled on disk. Otherwise each would add its pages to the sync of the next message.
const SETTLE_DELAY: Duration = Duration::from_millis(20);

/// A durable message outside any transaction.
#[derive(Debug)]
pub struct NewMessage<'a> {
    /// Its source, with the provider whose limits apply.
    pub from: &'a PublishedFrom,
    /// Its subject.
    pub subject: &'a Subject,
    /// Its body, as it was published.
    pub body: Vec<u8>,
    /// The queues that subscribe to it.
    pub groups: BTreeSet<Group>,
    /// The outbox's clock.
    pub time: OutboxTime,
    /// The wall clock.
    pub wall: UnixMillis,
}

/// What the driver stores for a [`NewMessage`] in one write, before it calls [`Outbox::written`].
#[derive(Debug)]
pub struct Accepted {
    /// Its sequence.
    pub sequence: u64,
    /// Its body as it is delivered.
    pub body: Vec<u8>,
    /// Its provider.
    pub through: Option<PublishedThrough>,
    /// The queues that hold it. With neither these nor a row, there is nothing to store.
    pub groups: BTreeSet<Group>,
    /// The key and the value of its row among the [`LogEntries`](super::LogEntries).
    pub row: Option<(String, Vec<u8>)>,
    /// Whether anything waits for it. If not, its publisher must not hear of a failure to store it.
    pub is_awaited: bool,
}

/// The state that only a log on the node has.
#[derive(Debug, Default)]
pub(super) struct OnNode {
    /// The writer of this run's rows.
    writer: Option<Arc<Writer>>,
    /// The rows whose write has not ended, or follows one that has not.
    appending: BTreeMap<u64, Append>,
    unread: Unread,
}

/// The rows without a copy that may not have been read yet. No queue counts them until then.
#[derive(Debug, Default)]
struct Unread {
    /// The space that each will take, by position.
    rows: BTreeMap<i64, u64>,
    bytes: u64,
}

/// A row on its way to the disk.
#[derive(Debug)]
struct Append {
    key: RowKey,
    /// `None` if the row has to be read.
    known: Option<Known>,
    /// Whether a reading has stopped before it, and would have had to see it.
    is_missed: bool,
    on_disk: Option<bool>,
}

/// What the log would learn by reading a row.
#[derive(Debug)]
struct Known {
    queues: BTreeSet<Group>,
    progress: Progress,
    /// The link of its copy, with the body. `None` if no queue holds it.
    copy: Option<(Link, Vec<u8>)>,
}

impl LogName {
    /// The log that `provider` has on each node.
    pub fn on_node(provider: ComponentId) -> Self {
        Self { store: provider, database: String::new() }
    }
}

impl Unread {
    fn insert(&mut self, position: i64, size: u64) {
        self.bytes += size;
        *self.rows.entry(position).or_default() += size;
    }

    fn remove(&mut self, position: i64) {
        self.bytes -= self.rows.remove(&position).unwrap_or(0);
    }

    /// Forgets the rows that a reading has passed.
    fn remove_until(&mut self, cursor: i64) {
        while let Some(first) = self.rows.keys().next().copied().filter(|first| *first <= cursor) {
            self.remove(first);
        }
    }

    fn first_after(&self, cursor: i64) -> Option<i64> {
        self.rows.range(cursor.saturating_add(1)..).next().map(|(position, _)| *position)
    }
}

impl OnNode {
    /// The position before which a reading must stop, since writes end in any order. `next` is the outbox's next sequence.
    pub(super) fn readable_below(&self, next: u64) -> u64 {
        self.appending.keys().next().copied().unwrap_or(next)
    }

    /// Reports a reading, which does not cover the rows that are being written.
    pub(super) fn begin_reading(&mut self) {
        self.appending.values_mut().for_each(|append| append.is_missed = true);
    }
}

impl Log {
    /// Whether it has read all rows but the newest, and none is about to change its queues.
    fn is_calm(&self) -> bool {
        self.load != Load::All
            && self.reading.is_idle()
            && !self.jobs.iter().any(|job| matches!(job.purpose, Purpose::Reclaim))
    }

    /// Whether an older row may be in no queue, as while an order moves it, or while it is skipped.
    pub(super) fn has_unplaced_rows(&self) -> bool {
        !self.is_calm()
            || self.jobs.iter().any(|job| matches!(job.purpose, Purpose::Order(..)))
            || !self.reading.all_skipped.is_empty()
            || self.subscribers.values().any(|one| one.loading.lacks_rows())
    }

    /// The key of the message `sequence`. The node's sequences never repeat, so one writer serves for all its runs.
    fn key_of(&mut self, sequence: u64, routes: &dyn Routes) -> RowKey {
        let new = || {
            let publisher = Stamp::publisher_on_node(routes.router().me, &self.name.store);
            Arc::new(Writer { name: String::new(), publisher })
        };
        let writer = match &mut self.on_node {
            Some(node) => Arc::clone(node.writer.get_or_insert_with(new)),
            None => new(),
        };
        RowKey { position: sequence.cast_signed(), writer, sequence }
    }

    /// Adds the queues in which `message` waits for its former subscribers, and returns whether there are any.
    fn add_bereft(&mut self, message: &mut NewMessage<'_>, routes: &dyn Routes) -> bool {
        let NewMessage { from, subject, groups, .. } = message;
        if from.origin != MessageOrigin::Mesh || self.clocks.is_none() {
            return false;
        }

        // The log may not have been told of a change yet.
        let subscriptions = routes.router().subscriptions;
        let subscribed = subscriptions.recipients(&from.origin, subject);
        if !self.history.current(subject).into_iter().eq(&subscribed) {
            self.follow_declared(routes);
        }
        let bereft = self.bereft_queues(subject, groups, subscriptions);
        groups.extend(bereft.iter().cloned());
        !bereft.is_empty()
    }
}

impl Outbox {
    /// Opens the logs that the node's disk has for these `providers`. From now on, messages are added to such logs.
    pub fn open_node_logs(&mut self, providers: impl IntoIterator<Item = ComponentId>) {
        self.logs.on_node.get_or_insert_default();
        providers.into_iter().for_each(|provider| _ = self.open_node_log(provider));
    }

    /// The logs on this node. Their tasks are run like those of any other.
    pub fn node_logs(&self) -> Vec<LogId> {
        self.logs.on_node.iter().flat_map(|all| all.values().copied()).collect()
    }

    /// The providers whose logs on this node have not been read since its start.
    pub fn opening_node_logs(&self) -> Vec<ComponentId> {
        let opening =
            self.logs.open.values().filter(|log| log.is_on_node() && !log.reading.has_caught_up);
        opening.map(|log| log.name.store.clone()).collect()
    }

    /// A provider whose log on this node may have messages that no queue lists yet.
    pub fn unread_node_log(&self) -> Option<&ComponentId> {
        let is_unread = |log: &&Log| {
            log.on_node.as_ref().is_some_and(|node| {
                !log.is_calm() || node.unread.first_after(log.reading.cursor).is_some()
            })
        };
        self.logs.open.values().find(is_unread).map(|log| &log.name.store)
    }

    /// Reports that the node's disk is full. Its retained messages give way.
    pub fn disk_is_full(&mut self) {
        let on_node = self.logs.open.values_mut().filter(|log| log.on_node.is_some());
        on_node.for_each(|log| log.is_short_of_space = !log.usage.classes.is_empty());
    }

    /// Accepts a message, as a row of its provider's log if it can have one.
    pub fn accept_new(
        &mut self,
        mut message: NewMessage<'_>,
        routes: &dyn Routes,
    ) -> Result<Accepted, Full> {
        let id = self.log_for(&message, routes);
        let Some(log) = id.and_then(|id| self.logs.open.get_mut(&id)) else {
            return self.accept_without_row(message);
        };
        log.on_node.iter_mut().for_each(|node| node.unread.remove_until(log.reading.cursor));
        let has_lost_subscriber = log.add_bereft(&mut message, routes);
        let key = log.key_of(self.next, routes);

        let Some(log) = id.and_then(|id| self.logs.open.get(&id)) else {
            return self.accept_without_row(message);
        };
        // An older node would show its handlers the row's id instead of the message's. That is better than losing it.
        let is_steady = self.is_steady(log, &message.groups);
        if is_steady && !has_lost_subscriber && !all_read_rows(routes) {
            return self.accept_without_row(message);
        }

        let NewMessage { from, subject, time, .. } = message;
        let groups = message.groups.clone();
        let unread = log.on_node.as_ref().map(|node| (node.unread.rows.len(), node.unread.bytes));
        let (id, (accepted, append)) =
            (log.id, self.new_row(log, key, (message, is_steady), routes));

        // The log stays open meanwhile, since it must hear of the messages that give way.
        let (through, size) = (from.through.as_ref(), cost(subject, accepted.body.len()));
        if append.known.is_none() {
            let account = self.space.account(through);
            self.make_room_beside(account, size, &groups, false, unread.unwrap_or_default())?;
        }
        self.publish(time, subject, accepted.body.len(), &accepted.groups, through)?;

        if let Some(node) = self.logs.open.get_mut(&id).and_then(|log| log.on_node.as_mut()) {
            if append.known.is_none() {
                node.unread.insert(append.key.position, size);
            }
            node.appending.insert(accepted.sequence, append);
        }
        Ok(accepted)
    }

    /// Takes those of `settled` that a log stores together with their results, and returns the names of those logs.
    pub fn settle_in_logs(&mut self, settled: &mut Vec<(Group, u64, Settled)>) -> Vec<LogName> {
        let mut names = Vec::new();
        for (group, sequence, how) in std::mem::take(settled) {
            let Some(id) = self.node_log_of(sequence) else {
                settled.push((group, sequence, how));
                continue;
            };

            self.log_settled(sequence, &group, &how);
            if !matches!(how, Settled::Parked(_)) {
                self.detach(sequence, &group);
            }
            let Some(log) = self.logs.open.get_mut(&id) else { continue };
            log.write_within(if how == Settled::Handled { SETTLE_DELAY } else { Duration::ZERO });
            log.changes.settled.push((group, sequence, how));
            if !names.contains(&log.name) {
                names.push(log.name.clone());
            }
        }
        names
    }

    /// Handles the result of a [`LogTask::OnNode`](super::LogTask::OnNode). After an error, the log tries again by itself.
    pub fn node_task_done(
        &mut self,
        id: LogId,
        result: Result<NodeReply, SqlError>,
        cx: LogContext<'_>,
        out: &mut LogOutput,
    ) -> Result<(), SqlError> {
        self.request_done(id, |_, _| result?.0, cx, out)
    }

    /// The log on this node of which a message is a row.
    pub(in crate::outbox) fn node_log_of(&self, sequence: u64) -> Option<LogId> {
        let id = self.logs.links.get(sequence)?.log;
        self.logs.open.get(&id).is_some_and(Log::is_on_node).then_some(id)
    }

    /// Handles the end of the write of a row, and of the later ones that have ended before. Returns false if `sequence` is no row.
    pub(in crate::outbox) fn appended(&mut self, sequence: u64, on_disk: bool) -> bool {
        let found = self.logs.open.values_mut().find_map(|log| {
            log.on_node.as_mut()?.appending.get_mut(&sequence)?.on_disk = Some(on_disk);
            Some(log.id)
        });
        let Some(mut log) = found.and_then(|id| self.logs.open.remove(&id)) else { return false };

        while let Some(first) = log.on_node.as_mut().and_then(|it| it.appending.first_entry())
            && let Some(on_disk) = first.get().on_disk
        {
            let (sequence, append) = first.remove_entry();
            self.copy_written(sequence, on_disk);
            if on_disk {
                self.take_appended(&mut log, append);
            } else if let Some(node) = &mut log.on_node {
                node.unread.remove(append.key.position);
            }
        }
        self.logs.open.insert(log.id, log);
        true
    }

    fn open_node_log(&mut self, provider: ComponentId) -> LogId {
        let id = self.open_log(LogName::on_node(provider.clone()));
        self.logs
            .open
            .get_mut(&id)
            .into_iter()
            .for_each(|log| log.on_node = Some(OnNode::default()));
        self.logs.on_node.get_or_insert_default().insert(provider, id);
        id
    }

    /// The log of the provider of `message`. A new one is known to be empty.
    fn log_for(&mut self, message: &NewMessage<'_>, routes: &dyn Routes) -> Option<LogId> {
        let provider = &message.from.through.as_ref()?.provider;
        let open = self.logs.on_node.as_ref()?.get(provider).copied();
        if open.is_some() || !all_read_rows(routes) {
            return open;
        }

        let id = self.open_node_log(provider.clone());
        self.logs.links.bookmarks.begin(routes.router().me, self.next);
        let log = self.logs.open.get_mut(&id)?;
        log.follow_declared(routes);
        log.load = Load::Nothing;
        log.clocks = Some(vec![None]);
        log.needs_review = true;
        log.reading.begin_empty();
        Some(id)
    }

    fn accept_without_row(&mut self, message: NewMessage<'_>) -> Result<Accepted, Full> {
        let NewMessage { from, subject, body, groups, time, .. } = message;
        let (body, through) = (Stamp::escape(body), from.through.clone());
        let sequence = self.publish(time, subject, body.len(), &groups, through.as_ref())?;
        Ok(Accepted { sequence, body, through, is_awaited: !groups.is_empty(), groups, row: None })
    }

    /// Whether a copy can enter `queues` now without overtaking a row, also after a restart, when the copies are loaded first.
    fn is_steady(&self, log: &Log, queues: &BTreeSet<Group>) -> bool {
        let unread =
            log.on_node.as_ref().and_then(|node| node.unread.first_after(log.reading.cursor));
        let has_only_copies = |queue: &Group| {
            let held = self.queues.get(&QueueKey::own(queue.clone()));
            let first = held.and_then(|held| held.sequences().next());
            log.subscribers.get(queue).is_none_or(|one| one.loading.has_only_copies_from(first))
        };
        log.is_calm() && unread.is_none() && queues.iter().all(has_only_copies)
    }

    /// What is stored for the row `key`, and what its log keeps meanwhile. Unless its queues are steady, it gets no copy.
    fn new_row(
        &self,
        log: &Log,
        key: RowKey,
        (message, is_steady): (NewMessage<'_>, bool),
        routes: &dyn Routes,
    ) -> (Accepted, Append) {
        let NewMessage { from, subject, body, groups, time, wall } = message;
        let floor = self.lowest_unhandled(log).unwrap_or(key.sequence);
        let relayed = Some(key.id());
        let accepted = Accepted {
            sequence: key.sequence,
            body: Stamp { id: key.id(), floor, deadline: None, is_again: false }.wrap(&body),
            through: from.through.clone().map(|through| PublishedThrough { relayed, ..through }),
            groups: if is_steady { groups.clone() } else { BTreeSet::new() },
            row: entries::new_row(&log.name.store, &key, Published::of(from, subject), body.len()),
            // Before its first reading, the log can't tell whether a former subscriber waits.
            is_awaited: !groups.is_empty() || log.clocks.is_none(),
        };

        let (since, seen) = (log.clock(time), wall);
        let progress = |state| Progress { state, attempts: 0, note: String::new(), since, seen };
        let known = if groups.is_empty() {
            let subscribed = routes.router().subscriptions.recipients(&from.origin, subject);
            let state = if subscribed.is_empty() { State::Unclaimed } else { State::Dropped };
            let queues = [unclaimed_queue(&log.name.store)].into();
            Some(Known { queues, progress: progress(state), copy: None })
        } else {
            let copy = Some((Link::of_new_copy(log.id, key.clone(), floor, (since, seen)), body));
            is_steady.then(|| Known { queues: groups, progress: progress(State::Waiting), copy })
        };
        (accepted, Append { key, known, is_missed: !log.is_calm(), on_disk: None })
    }

    /// A sequence that no unhandled row is below. `None` if there is no such row.
    fn lowest_unhandled(&self, log: &Log) -> Option<u64> {
        let node = log.on_node.as_ref()?;
        if log.has_unplaced_rows() {
            return Some(0);
        }
        let unread = node.unread.first_after(log.reading.cursor);
        let rows = [self.logs.links.first_position(log.id), unread].into_iter().flatten();
        rows.map(i64::unsigned_abs).chain(node.appending.keys().next().copied()).min()
    }

    /// Does for a row that has reached the disk what a reading would do, or has it read.
    fn take_appended(&mut self, log: &mut Log, Append { key, known, is_missed, .. }: Append) {
        let is_current = |known: &Known| known.copy.is_some() || (!is_missed && log.is_calm());
        let Some(Known { queues, progress, copy }) = known.filter(is_current) else {
            log.on_node.iter_mut().for_each(|node| node.unread.insert(key.position, 0));
            log.reading.has_news = true;
            return;
        };

        for queue in &queues {
            log.changes.set(&key, queue.clone(), Some(progress.clone()));
        }
        let Some((link, body)) = copy else {
            if progress.state == State::Unclaimed {
                queues.iter().for_each(|queue| _ = self.subscriber(log, queue));
            }
            return log.write_within(RESULT_DELAY);
        };

        self.logs.links.insert(key.sequence, link, Some(&body));
        if is_missed {
            log.reading.read_again_after(key.position - 1);
        }
        for queue in &queues {
            let loading = &mut self.subscriber(log, queue).loading;
            // A catch-up has begun meanwhile, and its older rows go first.
            if loading.would_overtake(key.sequence) {
                loading.leave_out(key.position);
                let mut out = LogOutput::default();
                self.withdraw(key.sequence, queue, &mut out);
                log.changes.settled.push((queue.clone(), key.sequence, Settled::Handled));
                log.write_within(Duration::ZERO);
            }
        }
    }
}

/// Whether this node and all others run 0.4, and this one has completed its upgrade to it.
fn all_read_rows(routes: &dyn Routes) -> bool {
    routes.reads_envelopes(routes.router().me) && routes.all_read_envelopes()
}
