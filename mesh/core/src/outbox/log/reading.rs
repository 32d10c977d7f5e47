//! Reads the unhandled rows of a log, and has them [routed](routing) and [placed](placing).
//!
//! A queue holds only the beginning of a long backlog. The other rows are *left out*, and read again when it has drained. So
//! memory stays flat, and a subscriber that is away holds up no other.

mod placing;
mod routing;

use std::collections::BTreeSet;
use std::time::Duration;

use wattle_contracts::id::Subject;
use wattle_contracts::message::Group;

pub use self::placing::CopiedMessage;
pub(super) use self::placing::is_carried;
use super::store::{Part, Request, Row, Scan};
use super::{Log, LogContext, LogOutput, PAGE, lacks_subscription};
use crate::outbox::{Outbox, PublishedFrom, QueueKey, SitePublishError};
use crate::time::Time;

/// Number of messages that a queue holds in memory while none of its subjects fails.
const HELD_AHEAD: usize = 10_000;

/// The limit of a queue that holds all its messages.
const ALL: usize = usize::MAX;

/// Interval at which skipped rows are read again.
const SKIPPED_INTERVAL: Duration = Duration::from_secs(30);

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
        // The routes may have changed since then too, as when the last node of 0.3 was upgraded.
        if log.needs_review {
            log.subscribers.values_mut().for_each(|one| one.loading.needs_copies = None);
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
}
