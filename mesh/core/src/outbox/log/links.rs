//! Ties the messages in the outbox's queues to their rows, and records in the logs what happens to them.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::CellName;
use wattle_contracts::message::{DeliveryReply, DeliveryStop, FromLog, Group, MessageIds, Stamp};
use wattle_contracts::provider::{SqlError, SqlReply, SqlStatement};
use wattle_contracts::trust::UnixMillis;
use wattle_contracts::wire::reasons::Reason;

use super::position::Bookmarks;
use super::store::{Progress, RowKey, State};
use super::{Log, LogContext, LogId, LogName, LogOutput, RESULT_DELAY, tables};
use crate::outbox::carried::is_parked_across_gap;
use crate::outbox::{Action, Outbox, OutboxTime, QueueKey, Sending, SequenceMap, Settled};

/// Maximum total size of the bodies that stay in memory for their first delivery, in bytes.
const MAX_CACHED: usize = 1 << 20;

/// The size that counts for each of those bodies besides its own, in bytes.
const CACHE_OVERHEAD: usize = 64;

/// The messages of the outbox that are rows of open logs.
#[derive(Debug, Default)]
pub(super) struct Links {
    /// By the outbox's sequence.
    links: SequenceMap<Link>,
    by_row: BTreeSet<(LogId, i64, u64)>,
    /// The rows on the node that have another sequence than the one that they were published with: first that, then theirs.
    pub(super) displaced: BTreeSet<(u64, u64)>,
    /// The highest sequence that such a row has had.
    pub(super) last_displaced: u64,
    /// The queues that are settling a message, and whose logs need not hear of that.
    detached: BTreeSet<(u64, Group)>,
    bodies: BTreeMap<u64, Vec<u8>>,
    cached: usize,
    pub(super) bookmarks: Bookmarks,
}

/// The row of one message.
#[derive(Debug, Clone)]
pub(super) struct Link {
    pub(super) log: LogId,
    pub(super) key: RowKey,
    pub(super) floor: u64,
    pub(super) since: u64,
    pub(super) seen: UnixMillis,
    /// Whether its log is on the node.
    pub(super) is_on_node: bool,
    /// Whether the message is also on the node's disk.
    pub(super) is_copied: bool,
    /// See [`FromLog::is_first`].
    pub(super) is_first: bool,
    /// See [`Stamp::is_again`].
    pub(super) is_again: bool,
    /// Whether only this run of this node can have sent it, and no bundle has carried it.
    pub(super) is_unsent: bool,
    /// Whether this run has sent it.
    pub(super) was_sent: bool,
    /// Whether it is the copy that was stored with its row, and has had this link since then.
    pub(super) is_first_copy: bool,
    pub(super) details: Option<Box<LinkDetails>>,
}

/// What few messages have.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct LinkDetails {
    pub(super) deadline: Option<UnixMillis>,
    pub(super) site: Option<CellName>,
    pub(super) formerly: Vec<Group>,
}

/// The place of the bodies of a delivery's first messages. The others follow in a later one.
#[derive(Debug)]
pub enum Bodies {
    /// They are on the node's disk, under these sequences.
    OnDisk(Vec<u64>),
    /// They are at hand.
    Ready(Vec<Vec<u8>>),
    /// They are rows. The driver runs the query, and passes the result to [`Outbox::bodies_read`].
    InLog(BodyQuery),
}

/// The query for some bodies.
#[derive(Debug)]
pub struct BodyQuery {
    /// The database.
    pub log: LogName,
    /// The statement.
    pub statement: SqlStatement,
    stamps: Vec<(u64, Stamp)>,
}

impl Link {
    /// The link of a copy that was stored with its row. `since` and `seen` are those of its progress.
    pub(super) fn of_new_copy(
        log: LogId,
        key: RowKey,
        floor: u64,
        (since, seen): (u64, UnixMillis),
    ) -> Self {
        Self {
            log,
            key,
            floor,
            since,
            seen,
            is_on_node: true,
            is_copied: true,
            is_first: false,
            is_again: false,
            is_unsent: true,
            was_sent: false,
            is_first_copy: true,
            details: None,
        }
    }

    pub(super) fn stamp(&self) -> Stamp {
        let deadline = self.details.as_ref().and_then(|details| details.deadline);
        Stamp { id: self.key.id(), floor: self.floor, deadline, is_again: self.is_again }
    }

    pub(super) fn formerly(&self) -> &[Group] {
        self.details.as_ref().map_or(&[], |details| &details.formerly)
    }

    pub(super) fn progress(&self, state: State, attempts: u32, note: String) -> Progress {
        Progress { state, attempts, note, since: self.since, seen: self.seen }
    }

    fn waiting(&self, attempts: u32) -> Progress {
        let note: Vec<String> = self.formerly().iter().map(ToString::to_string).collect();
        let is_first = self.is_first || self.is_first_copy;
        let state = if is_first { State::Waiting } else { State::Again };
        self.progress(state, attempts, note.join(" "))
    }
}

impl Links {
    pub(super) fn get(&self, sequence: u64) -> Option<&Link> {
        self.links.get(sequence)
    }

    pub(super) fn insert(&mut self, sequence: u64, link: Link, body: Option<&Vec<u8>>) {
        self.by_row.insert((link.log, link.key.position, sequence));
        if link.is_on_node && link.key.sequence != sequence {
            self.displaced.insert((link.key.sequence, sequence));
            self.last_displaced = self.last_displaced.max(sequence);
        }
        self.links.insert(sequence, link);
        if let Some(body) = body.filter(|body| self.cached + body.len() <= MAX_CACHED) {
            self.cached += body.len() + CACHE_OVERHEAD;
            self.bodies.insert(sequence, body.clone());
        }
    }

    /// The lowest position among the rows of `log`.
    pub(super) fn first_position(&self, log: LogId) -> Option<i64> {
        let first = self.by_row.range((log, i64::MIN, 0)..).next();
        first.filter(|(of, ..)| *of == log).map(|(_, position, _)| *position)
    }

    fn remove(&mut self, sequence: u64) -> Option<Link> {
        let link = self.links.remove(sequence)?;
        self.by_row.remove(&(link.log, link.key.position, sequence));
        self.displaced.remove(&(link.key.sequence, sequence));
        self.take_body(sequence);
        Some(link)
    }

    fn take_body(&mut self, sequence: u64) -> Option<Vec<u8>> {
        let body = self.bodies.remove(&sequence)?;
        self.cached = self.cached.saturating_sub(body.len() + CACHE_OVERHEAD);
        Some(body)
    }

    fn sequences_of(&self, log: LogId, key: &RowKey) -> Vec<u64> {
        let all = self.by_row.range((log, key.position, 0)..=(log, key.position, u64::MAX));
        let all = all.map(|(.., sequence)| *sequence);
        all.filter(|sequence| self.get(*sequence).is_some_and(|link| link.key == *key)).collect()
    }

    fn is_detached(&self, sequence: u64, queue: &Group) -> bool {
        !self.detached.is_empty() && self.detached.contains(&(sequence, queue.clone()))
    }
}

impl Outbox {
    /// Finds the bodies for `sending`.
    pub fn bodies(&mut self, sending: &Sending) -> Bodies {
        if sending.asks.is_some() {
            return Bodies::Ready(vec![Vec::new()]);
        }

        let links = &mut self.logs.links;
        let sequences = || sending.sequences.iter().copied();
        let ready = sequences().map_while(|sequence| {
            let body = links.take_body(sequence)?;
            Some(links.get(sequence)?.stamp().wrap(&body))
        });
        let ready: Vec<Vec<u8>> = ready.collect();
        if !ready.is_empty() {
            return Bodies::Ready(ready);
        }

        let row_of = |sequence| links.get(sequence).filter(|link| !link.is_copied);
        let log_of = |link: &Link| self.logs.open.get(&link.log).filter(|log| !log.is_on_node());
        let Some(log) = sequences().next().and_then(row_of).and_then(log_of) else {
            let on_disk = sequences().map_while(|sequence| match row_of(sequence) {
                Some(link) => log_of(link).is_none().then_some(link.key.sequence),
                None => Some(sequence),
            });
            return Bodies::OnDisk(on_disk.collect());
        };
        let rows =
            sequences().map_while(|one| Some((one, row_of(one).filter(|it| it.log == log.id)?)));
        let rows: Vec<(u64, &Link)> = rows.collect();
        Bodies::InLog(BodyQuery {
            log: log.name.clone(),
            statement: tables::bodies_query(rows.iter().map(|(_, link)| &link.key)),
            stamps: rows.iter().map(|(sequence, link)| (*sequence, link.stamp())).collect(),
        })
    }

    /// Handles the result of a [`BodyQuery`], and returns the bodies. Without any, the reply is that of the delivery.
    pub fn bodies_read(
        &mut self,
        query: BodyQuery,
        result: Result<SqlReply, SqlError>,
    ) -> Result<Vec<Vec<u8>>, DeliveryReply> {
        let bodies = result.and_then(tables::read_bodies).map_err(|error| DeliveryReply {
            handled: 0,
            stopped: Some(DeliveryStop::Busy(format!("failed to read the outbox: {error}"))),
        })?;
        if let Some((gone, _)) = query.stamps.get(bodies.len()) {
            // The app has deleted the row, or another leader has completed it.
            self.evict(*gone);
        }

        let stamped = query.stamps.iter().zip(bodies).map(|((_, stamp), body)| stamp.wrap(&body));
        let stamped: Vec<Vec<u8>> = stamped.collect();
        if stamped.is_empty() {
            Err(DeliveryReply { handled: 0, stopped: None })
        } else {
            Ok(stamped)
        }
    }

    /// The log's part of the envelope for each message of `sending`.
    pub(in crate::outbox) fn log_envelopes(&mut self, sending: &Sending) -> Vec<Option<FromLog>> {
        let mut previous = BTreeMap::new();
        let mut envelope = |sequence: &u64| {
            let link = self.logs.links.links.get_mut(*sequence)?;
            let log = self.logs.open.get(&link.log)?;
            let position = &log.subscribers.get(&sending.group)?.position;

            // Until the log knows the inbox, a receiver with one refuses. A copy may have left without an envelope.
            let was_sent = link.was_sent;
            link.was_sent |= position.inbox.is_some();
            let is_new = link.is_unsent && !was_sent && (link.is_first || link.is_first_copy);
            let needs_bookmark = !is_new && position.inbox.is_some();
            let bookmark =
                needs_bookmark.then(|| self.logs.links.bookmarks.next(&sending.group)).flatten();

            // The inbox can go back in time between two messages of a delivery.
            let after: MessageIds =
                match previous.insert(link.log, bookmark.unwrap_or(link.key.id())) {
                    Some(previous) if position.inbox.is_some() => [previous].into_iter().collect(),
                    _ => position.heads().iter().copied().collect(),
                };
            // The inbox must not forget what it lacks of a gap: a restore of the log can take back the report, and bring the rows.
            let lowest = log.usage.lowest.get(&link.key.id().publisher).copied();
            let inherited = log.inherited.about(after.iter().chain([link.key.id()]));
            Some(FromLog {
                inbox: position.inbox.clone(),
                after,
                question: None,
                retained_from: lowest.filter(|_| !log.may_have_gap(position)).unwrap_or(0),
                is_first: link.is_first,
                is_again: link.is_again,
                formerly: link.formerly().to_vec(),
                site: link.details.as_ref().and_then(|details| details.site.clone()),
                bookmark,
                outbox: log.outbox,
                inherited,
            })
        };
        sending.sequences.iter().map(&mut envelope).collect()
    }

    /// Records the reply to `sending`, which its queue has handled. Returns whether it only concerns the log.
    pub(in crate::outbox) fn log_reply(
        &mut self,
        sending: &Sending,
        reply: &DeliveryReply,
    ) -> bool {
        let group = &sending.group;
        let handled = usize::try_from(reply.handled).unwrap_or(usize::MAX);
        for (index, sequence) in sending.sequences.iter().enumerate().take(handled) {
            let sent = sending.envelopes.get(index).and_then(|envelope| envelope.log.as_ref());
            let Some((log, link)) = self.detach(*sequence, group) else { continue };
            // A node acknowledges a copy that it knows by its sequence without naming its inbox, or asking it.
            let may_be_known = link.is_copied && !link.is_first_copy;
            let sent = sent.filter(|sent| sent.inbox.is_some() || !may_be_known);
            let inbox = sent.map_or_else(|| log.declared_inbox(group), |sent| sent.inbox.clone());

            let mut handled = link.progress(State::Handled, 0, inbox.clone().unwrap_or_default());
            if let Some(subscriber) = log.subscribers.get_mut(group) {
                let position = &mut subscriber.position;
                handled.since = position.next_rank(link.since);
                match sent {
                    Some(sent) => position.acknowledged(link.key.id(), sent),
                    None => position.acknowledged_unchecked(inbox.as_deref()),
                };
                subscriber.has_new_position |= inbox.is_some();
            }
            log.set(link, group, handled);
        }

        let (Some(stop), Some(sequence)) = (&reply.stopped, sending.sequences.get(handled)) else {
            return false;
        };
        let queue = self.queues.get(&QueueKey::own(group.clone()));
        let attempts = queue.and_then(|queue| queue.attempts(*sequence));
        let Some((log, link)) = self.linked(*sequence, group) else { return false };
        match (stop, attempts) {
            (DeliveryStop::Failed(_), Some(attempts)) => {
                log.set(link, group, link.waiting(attempts))
            }
            (DeliveryStop::Busy(why), _) if Reason::InboxBehind.matches(why) => {
                log.subscribers.get_mut(group).into_iter().for_each(|one| one.probe.request());
            }
            (DeliveryStop::Busy(why), _) => {
                let Some(inbox) = Reason::OtherInbox.detail_in(why) else { return false };
                log.hear_inbox(group, inbox);
                return true;
            }
            _ => {}
        }
        false
    }

    /// Records that `group` has settled a message in any other way than by a reply.
    pub(in crate::outbox) fn log_settled(&mut self, sequence: u64, group: &Group, how: &Settled) {
        let Some((log, link)) = self.linked(sequence, group) else { return };
        let progress = match how {
            Settled::Handled => link.progress(State::Handled, 0, String::new()),
            Settled::Expired => link.progress(State::Expired, 0, String::new()),
            Settled::Parked(why) => {
                log.deadlines.extend(link.stamp().deadline.map(|deadline| (deadline, sequence)));
                link.progress(State::Parked, 0, why.clone())
            }
        };
        log.set(link, group, progress);
    }

    /// Records that an operator has deleted a message, or that it leaves without a confirmation.
    pub(in crate::outbox) fn log_dropped(&mut self, sequence: u64, group: &Group) {
        if let Some((log, link)) = self.detach(sequence, group) {
            log.set(link, group, link.progress(State::Dropped, 0, String::new()));
        }
    }

    /// Gives the parked message `old` the sequence `new`, and a full lifetime from `time` on.
    pub(in crate::outbox) fn relink(&mut self, old: u64, new: u64, time: OutboxTime) {
        let Some(link) = self.logs.links.get(old).cloned() else { return };
        let Some(log) = self.logs.open.get_mut(&link.log) else { return };
        log.deadlines.extend(link.stamp().deadline.map(|deadline| (deadline, new)));
        self.logs.links.insert(new, Link { since: log.clock(time), ..link }, None);
    }

    /// Records that a message waits again after [`Outbox::relink`].
    pub(in crate::outbox) fn log_unparked(&mut self, sequence: u64, group: &Group) {
        let Some((log, link)) = self.linked(sequence, group) else { return };
        log.set(link, group, link.waiting(0));
        // Its group may no longer subscribe to it.
        log.reading.read_again_after(0);
        if let Some(subscriber) = log.subscribers.get_mut(group).filter(|_| !link.is_copied) {
            subscriber.loading.has_uncopied = true;
            log.needs_review = true;
        }
    }

    /// Reads a row again whose copy has not reached the disk.
    pub(in crate::outbox) fn log_unwritten(&mut self, sequence: u64, group: &Group) {
        let Some((log, link)) = self.linked(sequence, group) else { return };
        if let Some(subscriber) = log.subscribers.get_mut(group) {
            subscriber.loading.leave_out(link.key.position);
            subscriber.loading.left_out += 1;
        }
    }

    /// Forgets that `group` holds a message, and the whole link if that was the last.
    pub(in crate::outbox) fn unlink(&mut self, sequence: u64, group: &Group, is_last: bool) {
        let links = &mut self.logs.links;
        if !links.detached.is_empty() {
            links.detached.remove(&(sequence, group.clone()));
        }
        if is_last && let Some(link) = links.remove(sequence) {
            self.copies.forget(link.key.id());
        }
    }

    /// The stamp of a message that is a row of an open log.
    pub fn stamp_of(&self, sequence: u64) -> Option<Stamp> {
        self.logs.links.get(sequence).map(Link::stamp)
    }

    /// Whether the log has taken a message out of `group`, or has its last result there.
    pub(in crate::outbox) fn is_withdrawn(&self, sequence: u64, group: &Group) -> bool {
        self.logs.links.is_detached(sequence, group)
    }

    /// Whether a message exists only as a row, so that no bundle can carry it.
    pub(in crate::outbox) fn is_uncopied(&self, sequence: u64) -> bool {
        self.logs.links.get(sequence).is_some_and(|link| !link.is_copied)
    }

    /// Records that a message may reach a handler without any reply to this node.
    pub(in crate::outbox) fn log_packed(&mut self, sequence: u64) {
        self.logs.links.links.get_mut(sequence).into_iter().for_each(|link| link.is_unsent = false);
    }

    /// Completes those of the actions from `from` on that settle a message of which the node's disk knows nothing.
    pub(in crate::outbox) fn settle_uncopied(&mut self, actions: &mut Vec<Action>, from: usize) {
        let is_done = |action: &mut Action| matches!(action, Action::Settle { sequence, how: Settled::Handled, .. } if self.is_uncopied(*sequence));
        for action in actions.extract_if(from.., is_done).collect::<Vec<_>>() {
            if let Action::Settle { group, sequence, how } = action {
                self.settled(&group, sequence, how);
            }
        }
    }

    /// Expires the messages whose deadline has passed, and which no handler can have had. The receiver decides for the others.
    pub(super) fn expire_late(&mut self, log: &mut Log, cx: LogContext<'_>, out: &mut LogOutput) {
        while log.deadlines.first().is_some_and(|(deadline, _)| *deadline <= cx.wall) {
            let Some((_, sequence)) = log.deadlines.pop_first() else { return };
            let Some(is_unsent) = self.logs.links.get(sequence).map(|link| link.is_unsent) else {
                continue;
            };
            for (group, parked) in self.holders_of(sequence) {
                let Some(queue) = self.queues.get_mut(&QueueKey::own(group.clone())) else {
                    continue;
                };
                // One that is parked across an air gap may have been retried there.
                let is_parked_here = parked.is_some_and(|why| !is_parked_across_gap(&why));
                if is_parked_here || (is_unsent && !queue.is_in_doubt(sequence)) {
                    queue.settle_any(&group, sequence, Settled::Expired, &mut out.actions);
                }
            }
        }
    }

    /// Whether `queue` has the row `key`.
    pub(super) fn holds_row(&self, log: LogId, key: &RowKey, queue: &Group) -> bool {
        let held = self.queues.get(&QueueKey::own(queue.clone()));
        self.logs.links.sequences_of(log, key).into_iter().any(|sequence| {
            held.is_some_and(|held| held.holds(sequence))
                && !self.logs.links.is_detached(sequence, queue)
        })
    }

    /// The queues that have a message, each with the last failure if it is parked there.
    pub(super) fn holders_of(&self, sequence: u64) -> Vec<(Group, Option<String>)> {
        let holders = self.queues.iter().filter(|(_, queue)| queue.holds(sequence));
        holders.map(|(key, queue)| (key.group.clone(), queue.why_parked(sequence))).collect()
    }

    /// Takes the row `key` out of `queue`, without a change of its progress.
    pub(super) fn withdraw_row(
        &mut self,
        log: &Log,
        key: &RowKey,
        queue: &Group,
        out: &mut LogOutput,
    ) {
        for sequence in self.logs.links.sequences_of(log.id, key) {
            self.withdraw(sequence, queue, out);
        }
    }

    /// Takes the waiting rows that `is_meant` selects out of `queue`. They are read again, in the order of the log.
    pub(super) fn withdraw_waiting(
        &mut self,
        log: &mut Log,
        queue: &Group,
        mut is_meant: impl FnMut(&Link) -> bool,
        out: &mut LogOutput,
    ) {
        let held = self.queues.get(&QueueKey::own(queue.clone()));
        let mut sequences: Vec<u64> = held.into_iter().flat_map(|held| held.sequences()).collect();
        let link = |sequence: &u64| self.logs.links.get(*sequence);
        sequences.retain(|one| link(one).is_some_and(|link| link.log == log.id && is_meant(link)));
        let first = sequences.iter().filter_map(link).map(|link| link.key.position).min();

        if let Some((subscriber, first)) = log.subscribers.get_mut(queue).zip(first) {
            subscriber.loading.leave_out(first);
            log.reading.read_again_after(0);
        }
        sequences.into_iter().for_each(|sequence| self.withdraw(sequence, queue, out));
    }

    pub(super) fn withdraw(&mut self, sequence: u64, group: &Group, out: &mut LogOutput) {
        let key = QueueKey::own(group.clone());
        if let Some(queue) = self.queues.get_mut(&key).filter(|queue| queue.holds(sequence)) {
            if let Some(link) = self.logs.links.get(sequence) {
                self.copies.make_partial(sequence, link.key.id());
                if link.is_copied && !link.is_unsent {
                    self.carried.note_withdrawn(&key, sequence);
                }
            }
            let is_new = self.logs.links.detached.insert((sequence, group.clone()));
            let count = out.actions.len();
            queue.settle_any(group, sequence, Settled::Handled, &mut out.actions);
            // It may be on its way to being parked, which would keep it.
            if is_new && out.actions.len() == count {
                let (group, how) = (group.clone(), Settled::Handled);
                out.actions.push(Action::Settle { group, sequence, how });
            }
            self.changed.insert(key);
        }
    }

    /// Ends the links of a log that is closed.
    pub(super) fn unlink_all(&mut self, log: &Log) {
        for group in log.subscribers.keys() {
            let key = QueueKey::own(group.clone());
            let held = self
                .queues
                .get(&key)
                .into_iter()
                .flat_map(|it| it.sequences().chain(it.set_aside()));
            let is_own =
                |one: &u64| self.logs.links.get(*one).is_some_and(|link| link.log == log.id);
            for sequence in
                held.filter(is_own).filter(|one| self.is_uncopied(*one)).collect::<Vec<_>>()
            {
                self.evict_from(sequence, group);
            }
        }

        let rest =
            self.logs.links.by_row.range((log.id, i64::MIN, 0)..=(log.id, i64::MAX, u64::MAX));
        for sequence in rest.map(|(.., sequence)| *sequence).collect::<Vec<_>>() {
            self.logs.links.remove(sequence);
        }
    }

    /// Forgets a message that exists only as a row. Its sequence never comes back, so the floor may pass it at once.
    fn evict(&mut self, sequence: u64) {
        for (group, _) in self.holders_of(sequence) {
            self.evict_from(sequence, &group);
        }
    }

    fn evict_from(&mut self, sequence: u64, group: &Group) {
        let key = QueueKey::own(group.clone());
        if let Some(queue) = self.queues.get_mut(&key) {
            queue.settle_any(group, sequence, Settled::Handled, &mut Vec::new());
            queue.settled(sequence, Settled::Handled, self.next);
            self.release(sequence, group);
            self.changed.insert(key);
        }
    }

    /// The log and the link of a message, unless its log has the result for `group` already.
    fn linked(&mut self, sequence: u64, group: &Group) -> Option<(&mut Log, &Link)> {
        let links = &self.logs.links;
        let link = links.get(sequence).filter(|_| !links.is_detached(sequence, group))?;
        let queue = self.queues.get(&QueueKey::own(group.clone()))?;
        queue.holds(sequence).then_some((self.logs.open.get_mut(&link.log)?, link))
    }

    /// Like [`Outbox::linked`], for the last result of the message in `group`.
    pub(super) fn detach(&mut self, sequence: u64, group: &Group) -> Option<(&mut Log, &Link)> {
        self.linked(sequence, group)?;
        self.logs.links.detached.insert((sequence, group.clone()));
        let link = self.logs.links.get(sequence)?;
        Some((self.logs.open.get_mut(&link.log)?, link))
    }
}

impl Log {
    fn set(&mut self, link: &Link, queue: &Group, progress: Progress) {
        self.changes.set(&link.key, queue.clone(), Some(progress));
        self.write_within(RESULT_DELAY);
    }
}
