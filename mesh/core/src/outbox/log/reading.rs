//! Reads the unhandled rows of a log, chooses their queues, and gives them places there.
//!
//! A queue holds only the beginning of a long backlog. The other rows are *left out*, and read again when it has drained. So
//! memory stays flat, and a subscriber that is away holds up no other.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wattle_contracts::id::{CellName, ComponentId, LocalName, Subject};
use wattle_contracts::message::{Address, Group, MAX_BODY, Stamp};
use wattle_contracts::record::ProviderKind;

use super::entries::Published;
use super::jobs::may_inherit;
use super::links::{Link, LinkDetails};
use super::store::{Part, Progress, Request, Row, Scan, State};
use super::{
    Log, LogContext, LogOutput, PAGE, RECIPIENT_DELAY, RESULT_DELAY, RETRY_DELAY, SUBSCRIPTIONS,
    bereft_queue, lacks_subscription, unclaimed_queue, versions,
};
use crate::outbox::carried::is_parked_across_gap;
use crate::outbox::copies::partial_id;
use crate::outbox::transactional::{WRITER_DIGITS, outbox_of};
use crate::outbox::{
    MessageOrigin, Outbox, OutboxTime, PublishedFrom, PublishedThrough, QueueKey, SitePublishError,
    Subscriptions,
};
use crate::time::Time;

/// Number of messages that a queue holds in memory while none of its subjects fails.
const HELD_AHEAD: usize = 10_000;

/// The limit of a queue that holds all its messages.
const ALL: usize = usize::MAX;

/// Interval at which skipped rows are read again.
const SKIPPED_INTERVAL: Duration = Duration::from_secs(30);

/// A message that is also stored on the node's disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopiedMessage {
    /// Its sequence in the outbox.
    pub sequence: u64,
    /// Its subject.
    pub subject: Subject,
    /// Its stamped body.
    pub body: Vec<u8>,
    /// The time from which its age counts.
    pub taken: OutboxTime,
    /// Its provider, with its stable id.
    pub through: Option<PublishedThrough>,
    /// Its queues.
    pub groups: BTreeSet<Group>,
}

/// A row that can't be delivered. It stays in its table.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SkippedRow {
    /// The manifest does not allow it.
    #[error(
        "the row at position {0} of `wattle_outbox` is skipped: it is malformed, or no messaging \
         provider with this outbox allows its subject. Declare the provider again, or delete the row"
    )]
    NotAllowed(i64),
    /// It would miss a site.
    #[error("the row at position {0} of `wattle_outbox` is skipped: {1}")]
    Site(i64, SitePublishError),
}

/// The progress of a log's reads.
#[derive(Debug, Default)]
pub(super) struct Reading {
    /// The position of the last row that was read.
    pub(super) cursor: i64,
    /// The position up to which the rows that are left out are counted.
    counted: i64,
    /// Whether there may be rows after the cursor.
    pub(super) has_news: bool,
    /// Whether the rows after the cursor have committed since this node began to serve.
    pub(super) has_caught_up: bool,
    /// The position after which all rows are to be read again.
    wanted: Option<i64>,
    /// The position that a second reading has reached, and whether it is for all queues.
    again: Option<(i64, bool)>,
    /// Whether the changes are written that the second reading must see.
    is_prepared: bool,
    /// The position of the first skipped row, and the time at which it is read again.
    skipped: Option<(i64, Time)>,
    /// The positions of all skipped rows.
    pub(super) all_skipped: BTreeSet<i64>,
}

/// The rows that one queue lacks.
#[derive(Debug, Default)]
pub(super) struct Loading {
    /// Some of its rows after this position are left out.
    resume: Option<i64>,
    /// Their number.
    pub(super) left_out: usize,
    /// Whether the second reading takes them.
    is_refilling: bool,
    /// The time before which that is not tried, since the node's disk had no room.
    not_before: Option<Time>,
    /// The most messages that the queue may hold in memory.
    limit: usize,
    /// Whether its messages need copies, once that is decided.
    needs_copies: Option<bool>,
    /// Whether it may hold messages without copies.
    pub(super) has_uncopied: bool,
    /// The sequence of the last row that a reading has given a place.
    last_placed: u64,
    /// Whether this run has found a row that the queue lacks.
    has_lacked: bool,
    /// One of its messages, if they have lost their subscriber.
    sample: Option<(PublishedFrom, Subject)>,
}

/// A row that the manifest allows.
pub(super) struct Checked {
    pub(super) from: PublishedFrom,
    pub(super) subject: Subject,
    provider: ComponentId,
}

/// The queues that can share one message in the outbox have the same of this.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Kind {
    is_copied: bool,
    /// Whether the copy lacks a queue that needs the row.
    is_partial: bool,
    is_first: bool,
    formerly: Vec<Group>,
    since: u64,
}

impl Reading {
    /// Reads all rows again, since they may have changed.
    pub(super) fn start_again(&mut self) {
        self.has_caught_up = false;
        self.read_again_after(0);
    }

    /// Begins with a log that is known to have no rows.
    pub(super) fn begin_empty(&mut self) {
        *self = Self { has_caught_up: true, ..Self::default() };
    }

    /// Whether it has read all rows up to the cursor, and need not read any again.
    pub(super) fn is_idle(&self) -> bool {
        self.has_caught_up && self.wanted.is_none() && self.again.is_none()
    }

    pub(super) fn read_again_after(&mut self, position: i64) {
        self.wanted = Some(self.wanted.map_or(position, |before| before.min(position)));
    }

    pub(super) fn due(&self) -> Option<Time> {
        self.skipped.map(|(_, at)| at)
    }

    fn skip(&mut self, position: i64, why: SkippedRow, now: Time, out: &mut LogOutput) {
        self.all_skipped.insert(position);
        if self.skipped.is_none() {
            self.skipped = Some((position, now.plus(SKIPPED_INTERVAL)));
            out.skipped = Some(why);
        }
    }
}

impl Loading {
    pub(super) fn due(&self) -> Option<Time> {
        self.not_before.filter(|_| self.resume.is_some())
    }

    /// Leaves out the row at `position`, and so all later ones, which must not overtake it.
    pub(super) fn leave_out(&mut self, position: i64) {
        let before = position.saturating_sub(1);
        self.resume = Some(self.resume.map_or(before, |resume| resume.min(before)));
        self.is_refilling = false;
    }

    pub(super) fn lacks_rows(&self) -> bool {
        self.resume.is_some()
    }

    /// Whether the queue, whose `first` message has this sequence, has all its rows, and each with a copy.
    pub(super) fn has_only_copies_from(&self, first: Option<u64>) -> bool {
        let has_uncopied =
            self.has_uncopied && first.is_some_and(|first| first <= self.last_placed);
        !self.lacks_rows() && !has_uncopied
    }

    /// Whether the copy `sequence` would leave before older rows.
    pub(super) fn would_overtake(&self, sequence: u64) -> bool {
        self.lacks_rows() || self.last_placed > sequence
    }

    fn takes_rows(&self) -> bool {
        self.resume.is_none() || self.is_refilling
    }
}

impl Log {
    /// Decodes and checks a row, which the app may have written by itself.
    pub(super) fn check(&self, row: &Row, cx: LogContext<'_>) -> Option<Checked> {
        if let Some(Published { origin, site, subject, limits }) = row.published.clone() {
            let provider = self.name.store.clone();
            let limits = cx.routes.router().subscriptions.limits(&provider).unwrap_or(limits);
            let through = PublishedThrough { provider: provider.clone(), limits, relayed: None };
            let from = PublishedFrom { origin, site, to: None, through: Some(through) };
            return Some(Checked { from, subject, provider });
        }

        let ComponentId { app, name: store } = &self.name.store;
        let name: LocalName = row.provider.parse().ok()?;
        let subject: Subject = row.subject.parse().ok()?;
        let mut specs = versions(cx.desired, app).filter_map(|app| app.providers.get(&name));
        let spec = specs.find(|spec| {
            spec.outbox.as_ref() == Some(store)
                && row.size <= MAX_BODY as u64
                && match &spec.kind {
                    ProviderKind::Messaging { subjects } => {
                        subjects.iter().any(|pattern| pattern.matches(&subject))
                    }
                    kind => kind.is_broker(),
                }
        })?;

        let provider = ComponentId::new(app.clone(), name);
        let origin = if spec.kind.is_broker() {
            MessageOrigin::Component(provider.clone())
        } else {
            MessageOrigin::Mesh
        };
        let (site, to) = match row.site.as_str() {
            "" => (None, None),
            text if text.starts_with(Address::PREFIX) => (None, Some(text.parse().ok()?)),
            text => (Some(text.parse().ok()?), None),
        };
        let limits = cx.routes.router().subscriptions.limits(&provider).unwrap_or(spec.queue);
        let through = PublishedThrough { provider: provider.clone(), limits, relayed: None };
        let from = PublishedFrom { origin, site, to, through: Some(through) };
        Some(Checked { from, subject, provider })
    }

    /// The progress of a message that begins to wait now.
    pub(super) fn progress(&self, state: State, row: &Row, cx: LogContext<'_>) -> Progress {
        Progress {
            state,
            attempts: 0,
            note: String::new(),
            since: self.clock(cx.time),
            seen: row.seen().unwrap_or(cx.wall),
        }
    }

    /// The queues in which a new message for `recipients` waits for its former subscribers.
    pub(super) fn bereft_queues(
        &self,
        subject: &Subject,
        recipients: &BTreeSet<Group>,
        subscriptions: &Subscriptions,
    ) -> Vec<Group> {
        // A group that was removed beside others was removed on purpose. One that is still there may have a typing error.
        let waits = |group: &&Group| {
            (recipients.is_empty() || subscriptions.component(group).is_some())
                && !recipients.iter().any(|queue| group.includes(queue))
        };
        let is_declared = |group: &Group| subscriptions.component(group).is_some();
        self.history
            .bereft(subject, is_declared)
            .into_iter()
            .filter(waits)
            .map(bereft_queue)
            .collect()
    }

    /// Changes the progress of `row` in `queue`.
    pub(super) fn record(&mut self, row: &mut Row, queue: &Group, progress: Option<Progress>) {
        let is_waiting = progress.as_ref().is_some_and(|one| one.state == State::Waiting);
        let may_wait = is_waiting && self.has_stored_history();
        self.write_within(if may_wait { RECIPIENT_DELAY } else { RESULT_DELAY });
        match &progress {
            Some(progress) => row.progress.insert(queue.clone(), progress.clone()),
            None => row.progress.remove(queue),
        };
        self.changes.set(&row.key, queue.clone(), progress);
    }

    /// Whether the database has the present subscriptions.
    fn has_stored_history(&self) -> bool {
        !self.has_new_history && !self.changes.values.contains_key(SUBSCRIPTIONS)
    }

    /// The groups that may have handled `row` in the place of `queue`. Its progress does not name them all: the results of a
    /// former group may never have been written.
    fn stand_ins(&self, row: &Row, subject: &Subject, queue: &Group) -> Vec<Group> {
        let mut groups = row.progress.get(queue).map(formerly).unwrap_or_default();
        for former in self.history.predecessors(&queue.declared(), subject) {
            let former = Group { site: queue.site.clone(), ..former.clone() };
            // If it has a result of its own, and the two have once subscribed together, the message may be for both.
            let is_for_both = row.progress.contains_key(&former)
                && !self.history.never_beside(&queue.declared()).contains(&former.declared());
            if !is_for_both && !groups.contains(&former) {
                groups.push(former);
            }
        }
        groups.retain(|group| !lacks_subscription(group));
        groups
    }

    /// Hands a message that waits in `from` to the queues `to`.
    pub(super) fn hand_over(
        &mut self,
        row: &mut Row,
        from: &Group,
        to: &[&Group],
        cx: LogContext<'_>,
    ) {
        self.share(row, from, to, cx);
        self.record(row, from, None);
    }

    /// Lets a message that waits in `from` also wait in those of the queues `to` that have never had it.
    fn share(&mut self, row: &mut Row, from: &Group, to: &[&Group], cx: LogContext<'_>) {
        let Some(before) = row.progress.get(from).cloned() else { return };
        let mut formerly = formerly(&before);
        let former = if lacks_subscription(from) { from.declared() } else { from.clone() };
        if !formerly.contains(&former) {
            formerly.push(former);
        }
        for queue in to {
            if !row.progress.contains_key(queue) {
                let others = formerly.iter().filter(|group| group != queue);
                let note = others.map(ToString::to_string).collect::<Vec<_>>().join(" ");
                let state =
                    if before.state == State::Waiting { State::Waiting } else { State::Again };
                self.record(row, queue, Some(Progress { note, ..self.progress(state, row, cx) }));
            }
        }
    }
}

/// The groups for which a message has waited before.
fn formerly(progress: &Progress) -> Vec<Group> {
    let names = progress.note.split(' ').filter(|_| progress.state != State::Parked);
    names.filter_map(|name| name.parse().ok()).collect()
}

impl Checked {
    /// The queues that get the message now.
    pub(super) fn recipients(
        &self,
        cx: LogContext<'_>,
    ) -> Result<BTreeSet<Group>, SitePublishError> {
        match cx.routes.recipients(&self.from, &self.subject) {
            Err(SitePublishError::NoSubscriber { .. }) => Ok(BTreeSet::new()),
            other => other,
        }
    }
}

impl Outbox {
    /// The next read of unhandled rows, if one is due.
    pub(super) fn next_read(&mut self, log: &mut Log, cx: LogContext<'_>) -> Option<Request> {
        if let Some((position, _)) = log.reading.skipped.take_if(|(_, at)| *at <= cx.now) {
            log.reading.read_again_after(position.saturating_sub(1));
        }
        if log.reading.again.is_none() || log.reading.wanted.is_some() {
            self.plan_second_reading(log, cx.now);
        }

        let after = match log.reading.again {
            Some((after, _)) => {
                // A copy for some of a row's queues is safe only once the database lists all of them.
                if !std::mem::replace(&mut log.reading.is_prepared, true)
                    && let Some(write) = log.take_write(cx)
                {
                    return Some(write);
                }
                after
            }
            None => std::mem::take(&mut log.reading.has_news).then_some(log.reading.cursor)?,
        };
        Some(Request::Scan(Scan { part: Part::Unhandled, after, limit: log.page }))
    }

    /// Begins to read rows again: for the queues that have room for those that they lack, or for all.
    fn plan_second_reading(&self, log: &mut Log, now: Time) {
        let wanted = log.reading.wanted.take();
        let mut first = wanted;
        for (queue, subscriber) in &mut log.subscribers {
            let loading = &mut subscriber.loading;
            // Rows may have changed their queues without having been in memory, so they are counted anew.
            if wanted == Some(0) {
                loading.left_out = 0;
                log.reading.counted = 0;
            }
            let has_room =
                || loading.needs_copies == Some(true) || self.has_room(queue, loading, 2);
            if let Some(resume) = loading.resume
                && loading.not_before.is_none_or(|at| at <= now)
                && has_room()
            {
                loading.is_refilling = true;
                loading.not_before = None;
                first = Some(first.map_or(resume, |first| first.min(resume)));
            }
        }

        let Some(first) = first else { return };
        let (reached, was_for_all) = log.reading.again.unwrap_or((first, false));
        let after = first.min(reached).min(log.reading.cursor);
        log.reading.again = Some((after, was_for_all || wanted.is_some()));
        log.reading.is_prepared = false;
    }

    /// Whether `queue` holds less than the `part`th of what it may. Behind a failing subject, it looks further for others.
    fn has_room(&self, queue: &Group, loading: &Loading, part: usize) -> bool {
        self.queues.get(&QueueKey::own(queue.clone())).is_none_or(|queue| {
            let looks_further = queue.is_failing() || loading.limit == ALL;
            let limit = if looks_further { loading.limit } else { loading.limit.min(HELD_AHEAD) };
            queue.len() < limit.max(1).div_ceil(part)
        })
    }

    /// Handles a page of rows.
    pub(super) fn scanned(
        &mut self,
        log: &mut Log,
        scan: &Scan,
        mut rows: Vec<Result<Row, i64>>,
        cx: LogContext<'_>,
        out: &mut LogOutput,
    ) {
        let is_last = rows.len() < scan.limit;
        let position =
            |row: &Result<Row, i64>| row.as_ref().map_or_else(|at| *at, |it| it.key.position);
        let last = rows.last().map_or(scan.after, position);
        if is_last {
            log.page = PAGE;
        }
        if scan.part != Part::Unhandled {
            rows.iter_mut().flatten().for_each(|row| log.changes.apply_to(row));
            return self.visit(log, rows.into_iter().flatten(), (last, is_last), cx, out);
        }

        // The older rows go first, if the change gives them a subscriber.
        if log.follow_subscriptions(cx) {
            log.inboxes.update(cx);
        }
        // A new message on the node may have shown the change since this page was asked for.
        if log.reading.wanted.is_some_and(|wanted| wanted <= scan.after) {
            return;
        }
        let covered = scan.after.saturating_add(1)..=if is_last { i64::MAX } else { last };
        log.reading.all_skipped.extract_if(covered, |_| true).for_each(drop);
        for row in rows {
            let position = position(&row);
            let taken = row.map_err(SkippedRow::NotAllowed);
            if let Err(why) = taken.and_then(|row| self.take_row(log, row, cx, out)) {
                log.reading.skip(position, why, cx.now, out);
                self.subscriber(log, &log.skipped_queue());
            }
        }

        let is_second = log.reading.again.is_some();
        // A second reading that reaches the end has seen the last row, which is lower after a restore.
        log.reading.cursor = if is_second && is_last { last } else { log.reading.cursor.max(last) };
        log.reading.counted = log.reading.counted.max(last);
        log.reading.has_caught_up |= is_last;
        log.reading.has_news |= !is_last;
        if is_last && log.reading.again.is_some_and(|(_, is_for_all)| is_for_all) {
            self.withdraw_orphans(log, cx, out);
        }
        let mut loadings = log.subscribers.values_mut().map(|subscriber| &mut subscriber.loading);
        log.reading.again = match log.reading.again {
            Some(_) if is_last => {
                for loading in loadings.filter(|loading| loading.is_refilling) {
                    loading.resume = None;
                    loading.left_out = 0;
                    loading.is_refilling = false;
                }
                None
            }
            Some((_, is_for_all)) if is_for_all || loadings.any(|loading| loading.is_refilling) => {
                Some((last, is_for_all))
            }
            _ => None,
        };
    }

    fn take_row(
        &mut self,
        log: &mut Log,
        mut row: Row,
        cx: LogContext<'_>,
        out: &mut LogOutput,
    ) -> Result<(), SkippedRow> {
        let position = row.key.position;
        let checked = log.check(&row, cx).ok_or(SkippedRow::NotAllowed(position))?;
        let is_recorded = !row.progress.is_empty();
        log.changes.apply_to(&mut row);

        let is_new = row.progress.is_empty();
        let was_copied = self.link_copies(log, &mut row, &checked, cx, out);
        // The successor of a copy's group gets the message before it can be taken to have handled it.
        self.reroute(log, &mut row, &checked, cx, out);
        // On the node, a copy has all the queues of its row, unless it was settled before the row could be read.
        if is_new && !(was_copied && log.is_on_node() && !row.progress.is_empty()) {
            let routed = self.route(log, &mut row, &checked, was_copied, cx);
            routed.map_err(|why| SkippedRow::Site(position, why))?;
        }

        let is_unsent = is_new && log.reading.has_caught_up && position > log.reading.cursor;
        let sorted = self.sort_queues(log, &row, &checked, (is_recorded, is_unsent), cx);
        if is_new && !was_copied && !log.is_on_node() {
            let open = row.progress.iter().filter(|(_, progress)| progress.state.is_open());
            let queues = open.map(|(queue, _)| queue).filter(|queue| !lacks_subscription(queue));
            out.published.push((row.key.id(), queues.cloned().collect()));
        }
        for (kind, queues) in sorted {
            self.place(log, (&row, &checked), (kind, is_unsent), queues, cx, out);
        }
        Ok(())
    }

    /// Chooses the queues of a new row. If it `was_copied`, the groups that its copy lacks have handled it.
    fn route(
        &mut self,
        log: &mut Log,
        row: &mut Row,
        checked: &Checked,
        was_copied: bool,
        cx: LogContext<'_>,
    ) -> Result<(), SitePublishError> {
        let Checked { from, subject, provider } = checked;
        let subscriptions = cx.routes.router().subscriptions;
        let mut queues = checked.recipients(cx)?;
        if from.origin == MessageOrigin::Mesh {
            queues.extend(log.bereft_queues(subject, &queues, subscriptions));
        }
        // The site had a subscriber when the message was accepted, and may have one again.
        let is_awaited = |to: &Address| !cx.routes.router().is_closed(&to.site);
        if queues.is_empty() && !was_copied && from.to.as_ref().is_some_and(is_awaited) {
            let declared = subscriptions.recipients(&from.origin, subject);
            queues.extend(declared.iter().map(bereft_queue));
        }

        // If the copy waits for a group that is gone, another one may be its new name, and not have handled the message.
        let open = row.progress.iter().filter(|(_, progress)| progress.state.is_open());
        let strays = open.filter(|(queue, _)| was_copied && !subscriptions.takes(queue, subject));
        let strays: Vec<String> = strays.map(|(queue, _)| queue.to_string()).collect();
        for queue in queues {
            if row.progress.contains_key(&queue) {
                continue;
            }
            // An inbox skips the message, and only its acknowledgement lets the log notice a restore.
            let progress = if !was_copied || lacks_subscription(&queue) || log.knows_inbox(&queue) {
                Progress { note: strays.join(" "), ..log.progress(State::Waiting, row, cx) }
            } else if strays.is_empty() {
                log.progress(State::Handled, row, cx)
            } else {
                continue;
            };
            log.record(row, &queue, Some(progress));
        }
        if row.progress.is_empty() {
            // A site without an instance of the subscriber gets no messages from before it has one.
            let is_subscribed = !subscriptions.recipients(&from.origin, subject).is_empty();
            let state = if is_subscribed { State::Dropped } else { State::Unclaimed };
            let queue = unclaimed_queue(provider);
            if !is_subscribed {
                self.subscriber(log, &queue);
            }
            log.record(row, &queue, Some(log.progress(state, row, cx)));
        }
        Ok(())
    }

    /// Moves a row that has lost a subscriber to that group, if it has returned, or else to its successors, or else aside.
    fn reroute(
        &mut self,
        log: &mut Log,
        row: &mut Row,
        checked: &Checked,
        cx: LogContext<'_>,
        out: &mut LogOutput,
    ) {
        let (subscriptions, subject) = (cx.routes.router().subscriptions, &checked.subject);
        let open = row.progress.iter().filter(|(_, progress)| progress.state.is_open());
        let mut bereft: Vec<Group> = open.map(|(queue, _)| queue.clone()).collect();
        bereft.retain(|queue| lacks_subscription(queue) || !subscriptions.takes(queue, subject));
        if bereft.is_empty() {
            return;
        }

        let recipients = checked.recipients(cx).unwrap_or_default();
        for queue in bereft {
            let group = queue.declared();
            let mut to: Vec<&Group> = recipients.iter().filter(|it| group.includes(it)).collect();
            if to.is_empty() {
                let succeeds = |later: &&Group| {
                    may_inherit(later, &queue)
                        && log.history.succeeds(&later.declared(), &group, subject)
                };
                let former = (&group, subscriptions.component(&group).is_some());
                let replaces =
                    |later: &&Group| log.history.replaces(&later.declared(), former, subject);
                let newcomers: Vec<&Group>;
                (to, newcomers) = recipients.iter().filter(succeeds).partition(replaces);
                log.share(row, &queue, &newcomers, cx);
            } else if !lacks_subscription(&queue) {
                // Its nodes still run a version that subscribes.
                continue;
            }

            // Deliveries that are refused for good would use up the queue's window and memory, and so stop its other subjects.
            let aside = bereft_queue(&group);
            let is_parked = row.progress.get(&queue).is_some_and(|it| it.state == State::Parked);
            let is_refused = subscriptions.component(&group).is_some()
                && cx.routes.router().is_uniform(&group.app)
                && !is_carried(&queue, cx);
            if to.is_empty() && is_refused && !is_parked && !lacks_subscription(&queue) {
                to.push(&aside);
            }
            if !to.is_empty() {
                self.withdraw_row(log, &row.key, &queue, out);
                let parked = row.progress.get(&queue).filter(|it| is_parked_here(it)).cloned();
                to.retain(|heir| !row.progress.contains_key(heir));
                log.hand_over(row, &queue, &to, cx);
                // Only an operator retries it.
                for heir in to.into_iter().filter(|_| parked.is_some()) {
                    log.record(row, heir, parked.clone());
                }
            }
        }
    }

    /// Finds the open queues of a row that lack it and have room, and leaves it out of the others.
    fn sort_queues(
        &mut self,
        log: &mut Log,
        row: &Row,
        checked: &Checked,
        (is_recorded, is_unsent): (bool, bool),
        cx: LogContext<'_>,
    ) -> BTreeMap<Kind, Vec<Group>> {
        let limit = checked.from.through.as_ref().and_then(|through| through.limits.max_messages);
        let limit = limit.map_or(self.config.max_messages, |most| most as usize);
        // A log on the node is within the limits of its queues, which can count only the messages that they hold.
        let limit = if log.is_on_node() { ALL } else { limit };
        let position = row.key.position;
        let is_counted = position <= log.reading.counted;

        let (mut taking, mut is_whole) = (Vec::new(), true);
        for (queue, progress) in row.progress.iter().filter(|(_, one)| one.state.is_open()) {
            if self.holds_row(log.id, &row.key, queue) {
                is_whole = false;
                continue;
            }
            let loading = &mut self.subscriber(log, queue).loading;
            loading.limit = limit;
            loading.has_lacked = true;
            if lacks_subscription(queue) {
                loading.sample = Some((checked.from.clone(), checked.subject.clone()));
            }
            let needs_copy = *loading.needs_copies.get_or_insert_with(|| needs_copies(queue, cx));
            let is_parked = is_parked_here(progress);
            if is_parked
                || (loading.takes_rows() && (needs_copy || self.has_room(queue, loading, 1)))
            {
                is_whole &= !is_parked && !lacks_subscription(queue);
                taking.push((queue, progress, needs_copy && !is_parked));
            } else {
                is_whole = false;
                loading.leave_out(position);
                loading.left_out += usize::from(!is_counted);
            }
        }

        // Without recorded recipients, the next reader takes the queues that a copy lacks for handled.
        // It also needs the stored subscriptions, to find the successor of a group that the copy has.
        let copies_all = !is_recorded
            && is_whole
            && log.has_stored_history()
            && taking.iter().any(|(.., needs_copy)| *needs_copy);
        let mut sorted: BTreeMap<Kind, Vec<Group>> = BTreeMap::new();
        for (queue, progress, needs_copy) in taking {
            if needs_copy && !is_recorded && !copies_all {
                let loading = &mut self.subscriber(log, queue).loading;
                loading.leave_out(position);
                loading.left_out += usize::from(!is_counted);
                continue;
            }
            let is_copied = (needs_copy || copies_all) && row.has_body();
            // An app that writes rows by itself may use an id again.
            let writer = &row.key.writer.name;
            let is_of_node = log.is_on_node()
                || (writer.len() == WRITER_DIGITS
                    && writer.bytes().all(|byte| byte.is_ascii_hexdigit()));
            let kind = Kind {
                is_copied,
                is_partial: false,
                is_first: progress.state == State::Waiting && is_of_node && !is_copied,
                formerly: if is_unsent {
                    Vec::new()
                } else {
                    log.stand_ins(row, &checked.subject, queue)
                },
                since: if copies_all { 0 } else { progress.since },
            };
            sorted.entry(kind).or_default().push(queue.clone());
        }

        let open = row.progress.values().filter(|one| one.state.is_open()).count();
        let marked = |(kind, queues): (Kind, Vec<Group>)| {
            (Kind { is_partial: queues.len() < open, ..kind }, queues)
        };
        sorted.into_iter().map(marked).collect()
    }

    /// Gives a row one place in `queues`.
    fn place(
        &mut self,
        log: &mut Log,
        (row, checked): (&Row, &Checked),
        (kind, is_unsent): (Kind, bool),
        queues: Vec<Group>,
        cx: LogContext<'_>,
        out: &mut LogOutput,
    ) {
        let Some(first) = queues.first().and_then(|queue| row.progress.get(queue)) else { return };
        let age = log.clock(cx.time).saturating_sub(first.since);
        let taken = OutboxTime(cx.time.0.saturating_sub(age));
        let groups: BTreeSet<Group> = queues.iter().cloned().collect();
        let link = link_of(log, row, checked, first, cx);
        let mut link =
            Link { is_copied: kind.is_copied, is_first: kind.is_first, is_unsent, ..link };
        if !kind.formerly.is_empty() {
            link.details.get_or_insert_default().formerly = kind.formerly;
        }

        let (subject, through) = (&checked.subject, checked.from.through.as_ref());
        let sequence = if kind.is_copied {
            self.copy((&link.stamp(), kind.is_partial), (row, checked), taken, groups, out)
        } else {
            // Only a first delivery from the node's disk takes room from new messages.
            let account = if log.is_on_node() && first.state != State::Again {
                self.space.account(through)
            } else {
                self.space.carried_account(through)
            };
            let size = usize::try_from(row.size).unwrap_or(usize::MAX);
            Some(self.accept(taken, account, subject, size, groups))
        };

        let is_counted = row.key.position <= log.reading.counted;
        for queue in &queues {
            let loading = &mut self.subscriber(log, queue).loading;
            if sequence.is_none() {
                loading.leave_out(row.key.position);
                loading.left_out += usize::from(!is_counted);
                loading.not_before = Some(cx.now.plus(RETRY_DELAY));
            } else if loading.is_refilling {
                loading.resume = Some(row.key.position);
                loading.left_out = loading.left_out.saturating_sub(is_counted.into());
            }
            loading.has_uncopied |= !kind.is_copied;
            loading.last_placed = sequence.unwrap_or(loading.last_placed);
        }
        let Some(sequence) = sequence else { return };

        log.deadlines.extend(link.stamp().deadline.map(|deadline| (deadline, sequence)));
        let body = (!kind.is_copied && row.has_body()).then_some(&row.body);
        self.logs.links.insert(sequence, link, body);
        if !kind.is_copied {
            self.written(sequence, true);
        }
        for (group, progress) in queues.into_iter().filter_map(|it| row.progress.get_key_value(&it))
        {
            let Some(queue) = self.queues.get_mut(&QueueKey::own(group.clone())) else { continue };
            if is_parked_here(progress) {
                queue.forget(sequence, self.next);
                queue.park(sequence, subject.clone(), progress.note.clone());
            } else {
                // It may have been in flight when this node stopped.
                let doubt = if log.reading.has_caught_up { 0 } else { self.config.window };
                queue.resume(sequence, progress.attempts, doubt);
            }
        }
    }

    /// Accepts a copy, if the node's disk has room for it.
    fn copy(
        &mut self,
        (stamp, is_partial): (&Stamp, bool),
        (row, checked): (&Row, &Checked),
        taken: OutboxTime,
        groups: BTreeSet<Group>,
        out: &mut LogOutput,
    ) -> Option<u64> {
        let through = checked.from.through.clone();
        let relayed = Some(if is_partial { partial_id(stamp.id) } else { stamp.id });
        let through = through.map(|through| PublishedThrough { relayed, ..through });
        let (subject, body) = (checked.subject.clone(), stamp.wrap(&row.body));
        let sequence = self.publish(taken, &subject, body.len(), &groups, through.as_ref()).ok()?;
        out.copies.push(CopiedMessage { sequence, subject, body, taken, through, groups });
        Some(sequence)
    }

    /// Links the copies of a row that an earlier run has left on the node's disk. Returns whether it has had a whole one.
    fn link_copies(
        &mut self,
        log: &mut Log,
        row: &mut Row,
        checked: &Checked,
        cx: LogContext<'_>,
        out: &mut LogOutput,
    ) -> bool {
        let id = row.key.id();
        let was_copied = self.copies.is_whole(id);
        let is_new = row.progress.is_empty();
        self.copies.forget(id);
        for sequence in self.copies.sequences_of(id) {
            if self.logs.links.get(sequence).is_some() {
                continue;
            }
            let waiting = log.progress(State::Waiting, row, cx);
            let mut link = Link { is_copied: true, ..link_of(log, row, checked, &waiting, cx) };
            let holders = self.holders_of(sequence);
            // The envelope is the same for all of them.
            let mut each =
                holders.iter().map(|(queue, _)| log.stand_ins(row, &checked.subject, queue));
            let mut formerly = each.next().unwrap_or_default();
            each.for_each(|others| formerly.retain(|group| others.contains(group)));
            if !formerly.is_empty() {
                link.details.get_or_insert_default().formerly = formerly;
            }
            log.deadlines.extend(link.stamp().deadline.map(|deadline| (deadline, sequence)));
            self.logs.links.insert(sequence, link, None);

            for (queue, parked) in holders {
                // It would overtake an earlier row, or the log has missed its reply. An inbox recognizes it in its new place.
                let held = self.queues.get(&QueueKey::own(queue.clone()));
                let has_ended = held.is_some_and(|held| held.attempts(sequence).is_none());
                let is_replaced = (self.subscriber(log, &queue).loading.has_lacked || has_ended)
                    && parked.is_none()
                    && log.knows_inbox(&queue)
                    && !is_carried(&queue, cx);
                let known = row.progress.get(&queue).map(|progress| progress.state);
                let held = self.queues.get_mut(&QueueKey::own(queue.clone()));
                if let Some((held, progress)) = held.zip(row.progress.get(&queue)) {
                    held.resume(sequence, progress.attempts, 0);
                }
                let waits = matches!(known, Some(State::Waiting | State::Again));
                if is_new || (waits && parked.is_some()) {
                    let progress = match parked {
                        Some(note) => Progress { state: State::Parked, note, ..waiting.clone() },
                        None => waiting.clone(),
                    };
                    log.record(row, &queue, Some(progress));
                }
                // Another leader may have settled it meanwhile, or handed it over.
                if is_replaced || row.progress.get(&queue).is_none_or(|one| !one.state.is_open()) {
                    self.withdraw(sequence, &queue, out);
                }
            }
        }
        was_copied
    }

    /// Deletes the copies that have neither a row nor a subscriber, which would use up their queue's space for good. Another
    /// leader has settled such a row, or a restore has taken it back.
    fn withdraw_orphans(&mut self, log: &Log, cx: LogContext<'_>, out: &mut LogOutput) {
        // A copy does not name its log.
        if self.logs.open.values().any(|other| !other.reading.has_caught_up) {
            return;
        }

        let logs = self.logs.open.values().chain([log]);
        let stores: BTreeSet<&ComponentId> = logs.map(|log| &log.name.store).collect();
        let is_own = |sequence: &u64| {
            let held = self.messages.get(*sequence);
            let through = held.and_then(|held| self.space.through(held.account));
            let store = through.and_then(|through| outbox_of(cx.desired, &through.provider));
            store.is_some_and(|store| stores.contains(&store))
        };
        let unlinked = self.copies.sequences().filter(|it| self.logs.links.get(*it).is_none());
        let subscriptions = cx.routes.router().subscriptions;
        for sequence in unlinked.filter(is_own).collect::<Vec<_>>() {
            for (queue, _) in self.holders_of(sequence) {
                let held = self.queues.get(&QueueKey::own(queue.clone()));
                let subject = held.and_then(|held| held.subject(sequence));
                let is_refused = subject.is_some_and(|it| !subscriptions.takes(&queue, &it));
                if is_refused && !is_carried(&queue, cx) {
                    self.withdraw(sequence, &queue, out);
                }
            }
        }
    }

    /// Follows the queues that have begun to need copies, and those whose group may have returned.
    pub(super) fn review_loading(
        &mut self,
        log: &mut Log,
        cx: LogContext<'_>,
        out: &mut LogOutput,
    ) {
        self.logs.links.bookmarks.begin(cx.routes.router().me, self.next);

        let mut uncopied = Vec::new();
        for (queue, subscriber) in &mut log.subscribers {
            let loading = &mut subscriber.loading;
            let held = self.queues.get(&QueueKey::own(queue.clone()));
            let count = held.map_or(0, |held| held.len()) + loading.left_out;

            loading.needs_copies = (count > 0).then(|| needs_copies(queue, cx));
            // After a restart, later copies would leave before the rows without one are read.
            if loading.has_uncopied && loading.needs_copies == Some(true) {
                loading.has_uncopied = false;
                uncopied.push(queue.clone());
            }

            // A site that rolls back subscribes again without any change of the declaration.
            if let Some((from, subject)) = loading.sample.as_ref().filter(|_| count > 0) {
                let recipients = cx.routes.recipients(from, subject).unwrap_or_default();
                if recipients.iter().any(|recipient| queue.declared().includes(recipient)) {
                    loading.sample = None;
                    log.reading.read_again_after(0);
                }
            }
        }
        for queue in uncopied {
            self.withdraw_waiting(log, &queue, |link| !link.is_copied, out);
        }
    }
}

/// Whether a message waits for an operator at this log. Only the node that has packed it can follow it across an air gap.
fn is_parked_here(progress: &Progress) -> bool {
    progress.state == State::Parked && !is_parked_across_gap(&progress.note)
}

/// Whether a node of 0.3 or a bundle may be involved in the messages of `queue`.
fn needs_copies(queue: &Group, cx: LogContext<'_>) -> bool {
    (!lacks_subscription(queue) && !cx.routes.all_read_envelopes()) || is_carried(queue, cx)
}

/// Whether a bundle may carry the messages of `queue`.
fn is_carried(queue: &Group, cx: LogContext<'_>) -> bool {
    let mut online = cx.routes.router().subscriptions.online_sites().keys();
    cx.routes.gap(queue).is_some() || online.any(|site| cx.routes.needs_line_of(site, queue))
}

fn link_of(
    log: &Log,
    row: &Row,
    checked: &Checked,
    progress: &Progress,
    cx: LogContext<'_>,
) -> Link {
    let site = checked.from.site.as_ref().filter(|site| site.label() == CellName::LABEL);
    let site = site.filter(|site| !site.contains(cx.desired.labels()));
    let details = LinkDetails {
        deadline: checked.from.to.as_ref().and_then(|to| to.deadline),
        site: site.and_then(|site| site.value().parse().ok()),
        formerly: Vec::new(),
    };
    // An inbox of 0.3 takes all below the floor for handled, also after its upgrade. A retained message may yet go to it.
    let retained_from = log.usage.lowest.get(&row.key.id().publisher).copied().unwrap_or(0);
    let floor =
        if cx.routes.all_read_envelopes() { row.floor } else { row.floor.min(retained_from) };
    Link {
        log: log.id,
        key: row.key.clone(),
        floor,
        since: progress.since,
        seen: progress.seen,
        is_copied: false,
        is_first: false,
        is_unsent: false,
        was_sent: false,
        is_first_copy: false,
        details: (details != LinkDetails::default()).then(|| Box::new(details)),
    }
}
