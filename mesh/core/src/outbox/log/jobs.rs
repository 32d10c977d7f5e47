//! The work that walks a whole log: catching up, pruning, and an operator's orders.
//!
//! One job runs at a time, so none deletes a message that another has decided to send again. A job writes the pending changes,
//! visits the rows a page at a time, and ends once its own changes are written.

mod scope;

use std::collections::BTreeMap;

use wattle_contracts::id::SubjectPattern;
use wattle_contracts::message::Group;
use wattle_contracts::trust::UnixMillis;

pub use self::scope::{LogSession, Remaining};
use super::catch_up::CatchUp;
use super::retention::Pruning;
use super::store::{Part, Progress, Request, Row, Scan, State};
use super::{Load, Log, LogContext, LogOutput, RETRY_DELAY, bereft_queue, lacks_subscription};
use crate::outbox::{Outbox, QueueKey};

/// An operator's order for the logs of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Order {
    /// Write the results so far.
    Record,
    /// Send messages to a group again, or for the first time.
    Replay(Replay),
    /// Hand the messages that wait for one group to another that subscribes to them.
    Move {
        /// The group that has them.
        from: Group,
        /// The group that gets them.
        to: Group,
    },
    /// Delete the messages that wait for a group, and let no new ones wait for its former subscriptions.
    Drop(Group),
    /// Forget the gaps of a group.
    Dismiss(Group),
}

/// The messages to be sent again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Replay {
    /// The group that gets those to which it subscribes.
    pub group: Group,
    /// The earliest time of publishing.
    pub since: Option<UnixMillis>,
    /// The latest time of publishing.
    pub until: Option<UnixMillis>,
    /// Their subjects.
    pub subjects: Option<SubjectPattern>,
}

/// The name of an order that is under way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(u64);

/// An order that was not carried out in all logs.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OrderError {
    /// A log was closed.
    #[error("this node has stopped serving a database with such messages: run the command again")]
    Interrupted,
    /// An inbox on an older node would discard the messages.
    #[error(
        "a replay needs Wattle 0.4 on all nodes, since an older one would discard the messages as duplicates: \
         see `wattle node ls`"
    )]
    OlderNodes,
}

/// The orders that are under way, each with the number of logs that still work on it, and its result so far.
#[derive(Debug, Default)]
pub(super) struct Orders {
    open: BTreeMap<Ticket, (usize, Result<usize, OrderError>)>,
    issued: u64,
}

/// One walk through a log.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) purpose: Purpose,
    stage: Stage,
    /// Whether the running request is the write that ends its stage.
    is_writing: bool,
    /// The position of the last visited row.
    after: i64,
    /// Number of messages that it has changed.
    count: usize,
}

#[derive(Debug)]
pub(super) enum Purpose {
    CatchUp(Box<CatchUp>),
    Prune(Pruning),
    /// Gives unclaimed messages to the groups that subscribe to them now.
    Reclaim,
    /// Finds the messages that the inboxes across air gaps have recorded.
    Survey,
    Order(Ticket, Order),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Preparing,
    Walking,
    Walked,
    Recorded,
}

impl Orders {
    pub(super) fn interrupted(&mut self, job: &Job) {
        if let Purpose::Order(ticket, _) = job.purpose {
            self.end(ticket, Err(OrderError::Interrupted));
        }
    }

    fn end(&mut self, ticket: Ticket, result: Result<usize, OrderError>) {
        if let Some((left, total)) = self.open.get_mut(&ticket) {
            *left = left.saturating_sub(1);
            *total = total.clone().and_then(|before| Ok(before + result?));
        }
    }
}

impl Job {
    pub(super) fn new(purpose: Purpose) -> Self {
        Self { purpose, stage: Stage::Preparing, is_writing: false, after: 0, count: 0 }
    }

    /// Reports a write that has succeeded.
    pub(super) fn written(&mut self) {
        if std::mem::take(&mut self.is_writing) {
            self.advance();
        }
    }

    /// Reports a write that has failed.
    pub(super) fn unwritten(&mut self) {
        self.is_writing = false;
    }

    fn advance(&mut self) {
        self.stage = match self.stage {
            Stage::Preparing if self.part().is_some() => Stage::Walking,
            Stage::Preparing | Stage::Walking => Stage::Walked,
            Stage::Walked | Stage::Recorded => Stage::Recorded,
        };
    }

    /// The rows that it visits.
    fn part(&self) -> Option<Part> {
        match &self.purpose {
            Purpose::Prune(pruning) => Some(Part::Retained(pruning.class.clone())),
            Purpose::Reclaim => Some(Part::Unclaimed),
            Purpose::Order(_, Order::Record | Order::Dismiss(_)) => None,
            Purpose::CatchUp(_) | Purpose::Survey | Purpose::Order(..) => Some(Part::All),
        }
    }
}

impl Log {
    /// Plans to look for subscribers of the unclaimed messages, if there may be any.
    pub(super) fn plan_reclaim(&mut self) {
        let may_have_any = self.usage.classes.keys().any(|class| class.is_unclaimed)
            || self.subscribers.keys().any(lacks_subscription);
        let is_planned =
            |job: &Job| matches!(job.purpose, Purpose::Reclaim) && job.stage == Stage::Preparing;
        if may_have_any && !self.jobs.iter().any(is_planned) {
            self.jobs.push_back(Job::new(Purpose::Reclaim));
        }
    }

    /// Plans a job before all that have not begun.
    pub(super) fn plan_first(&mut self, purpose: Purpose) {
        let has_begun =
            self.jobs.front().is_some_and(|job| job.stage != Stage::Preparing || job.is_writing);
        self.jobs.insert(has_begun.into(), Job::new(purpose));
    }

    /// The queues of `group` that subscribe to `row`; of any group without one.
    fn takers(&self, row: &Row, group: Option<&Group>, cx: LogContext<'_>) -> Vec<Group> {
        let recipients = self.check(row, cx).and_then(|checked| checked.recipients(cx).ok());
        let recipients = recipients.into_iter().flatten();
        recipients.filter(|queue| group.is_none_or(|group| group.includes(queue))).collect()
    }

    /// Whether `group` refuses `row`, and no other group is about to get it from there.
    fn is_abandoned(&self, row: &Row, group: &Group, cx: LogContext<'_>) -> bool {
        let Ok(subject) = row.subject.parse() else { return false };
        let lacks_row = |other: &Group| !row.progress.keys().any(|queue| other.includes(queue));
        // The history may be behind the records.
        let may_get_row = |other: &Group| {
            other == group || (self.history.succeeds(other, group, &subject) && lacks_row(other))
        };
        cx.routes.router().refuses(group, &subject)
            && !self.history.current(&subject).into_iter().any(may_get_row)
    }

    /// Lets `row` wait for `queues`, and returns the number of those that it did not wait for.
    fn send_again(&mut self, row: &mut Row, mut queues: Vec<Group>, cx: LogContext<'_>) -> usize {
        queues.retain(|queue| row.progress.get(queue).is_none_or(|one| !one.state.is_open()));
        let unclaimed = row.progress.iter().find(|(_, one)| one.state == State::Unclaimed);
        let unclaimed = unclaimed.map(|(queue, _)| queue.clone());
        for queue in &queues {
            // Like any message from another queue, an unclaimed one names that.
            let note = unclaimed.iter().map(ToString::to_string).collect();
            self.record(
                row,
                queue,
                Some(Progress { note, ..self.progress(State::Again, row, cx) }),
            );
        }
        if let Some(queue) = unclaimed.filter(|_| !queues.is_empty()) {
            self.record(row, &queue, None);
        }
        queues.len()
    }
}

impl Outbox {
    /// Gives an order to all open logs.
    pub fn order(&mut self, order: &Order) -> Ticket {
        let orders = &mut self.logs.orders;
        orders.issued += 1;
        let ticket = Ticket(orders.issued);
        orders.open.insert(ticket, (self.logs.open.len(), Ok(0)));
        for log in self.logs.open.values_mut() {
            log.jobs.push_back(Job::new(Purpose::Order(ticket, order.clone())));
        }
        ticket
    }

    /// The number of messages or gaps that an order has changed, once that is written.
    pub fn order_result(&self, ticket: Ticket) -> Option<Result<usize, OrderError>> {
        self.logs.orders.open.get(&ticket).filter(|(left, _)| *left == 0).map(|(_, it)| it.clone())
    }

    /// Forgets the result of an order. If it is under way, it continues.
    pub fn forget_order(&mut self, ticket: Ticket) {
        self.logs.orders.open.remove(&ticket);
    }

    /// The next request of the running job, or of one that follows it.
    pub(super) fn step_jobs(
        &mut self,
        log: &mut Log,
        cx: LogContext<'_>,
        out: &mut LogOutput,
    ) -> Option<Request> {
        while let Some(mut job) = log.jobs.pop_front() {
            if job.stage == Stage::Preparing && !self.prepare(log, &mut job, cx) {
                continue;
            }
            if let (Purpose::CatchUp(catch_up), Stage::Walking | Stage::Walked) =
                (&mut job.purpose, job.stage)
            {
                let bookmarks = &mut self.logs.links.bookmarks;
                match catch_up.asks(log, job.stage == Stage::Walked, bookmarks, cx, out) {
                    Some(false) => {}
                    Some(true) => {
                        log.jobs.push_front(job);
                        return None;
                    }
                    None => {
                        let queue = catch_up.queue.clone();
                        log.jobs.push_front(job);
                        log.abandon_catch_up(&queue, cx.now.plus(RETRY_DELAY));
                        continue;
                    }
                }
            }

            let request = match (job.stage, job.part()) {
                (Stage::Recorded, _) => {
                    self.finish(log, job, cx, out);
                    // The rows that it has changed are read before the next job begins.
                    return self.next_request(log, cx, out);
                }
                (Stage::Walking, Some(part)) => {
                    Some(Request::Scan(Scan { part, after: job.after, limit: log.page }))
                }
                _ => log.take_write(cx),
            };
            job.is_writing = matches!(request, Some(Request::Write(_)));
            if request.is_none() {
                job.advance();
            }
            log.jobs.push_front(job);
            if request.is_some() {
                return request;
            }
        }
        self.next_read(log, cx)
    }

    /// Does the part of a job that needs no row. Returns whether the job can run.
    fn prepare(&mut self, log: &mut Log, job: &mut Job, cx: LogContext<'_>) -> bool {
        match &job.purpose {
            // The inbox of an older node takes a message below its floor for a duplicate.
            Purpose::Reclaim if !cx.routes.all_read_envelopes() => {
                log.awaits_upgrade = true;
                return false;
            }
            Purpose::Order(ticket, Order::Replay(_)) if !cx.routes.all_read_envelopes() => {
                self.logs.orders.end(*ticket, Err(OrderError::OlderNodes));
                return false;
            }
            Purpose::Order(_, Order::Dismiss(group)) => {
                for (_, one) in
                    log.subscribers.iter_mut().filter(|(queue, _)| group.includes(queue))
                {
                    let count = std::mem::take(&mut one.position.lost).len();
                    one.has_new_position |= count > 0;
                    job.count += count;
                }
            }
            Purpose::Order(_, Order::Drop(group)) if is_for_all_sites(group) => {
                log.has_new_history |= log.history.give_up(&group.declared(), None);
            }
            Purpose::Order(_, Order::Move { from, to }) if is_for_all_sites(from) => {
                log.has_new_history |= log.history.give_up(&from.declared(), Some(&to.declared()));
            }
            _ => {}
        }
        true
    }

    /// Passes a page of rows to the running job.
    pub(super) fn visit(
        &mut self,
        log: &mut Log,
        rows: impl Iterator<Item = Row>,
        (last, is_last): (i64, bool),
        cx: LogContext<'_>,
        out: &mut LogOutput,
    ) {
        let Some(mut job) = log.jobs.pop_front() else { return };
        let mut is_done = is_last;
        for mut row in rows {
            match &mut job.purpose {
                Purpose::CatchUp(catch_up) => catch_up.visit(&row, log, cx),
                Purpose::Prune(pruning) => is_done |= !pruning.visit(&row, log),
                Purpose::Reclaim => {
                    let takers = log.takers(&row, None, cx);
                    job.count += log.send_again(&mut row, takers, cx);
                }
                Purpose::Survey => {
                    log.track(
                        row.key.id(),
                        row.progress.iter().map(|(queue, it)| (queue, Some(it))),
                    );
                }
                Purpose::Order(_, order) => {
                    job.count += self.carry_out(log, order, &mut row, cx, out)
                }
            }
        }

        job.after = last;
        if is_done {
            job.advance();
        }
        log.jobs.push_front(job);
    }

    /// Applies an order to one row, and returns the number of its queues that have changed.
    fn carry_out(
        &mut self,
        log: &mut Log,
        order: &Order,
        row: &mut Row,
        cx: LogContext<'_>,
        out: &mut LogOutput,
    ) -> usize {
        let open_in = |group: &Group, row: &Row| -> Vec<(Group, Progress)> {
            let open = row
                .progress
                .iter()
                .filter(|(queue, one)| group.includes(queue) && one.state.is_open());
            open.map(|(queue, progress)| (queue.clone(), progress.clone())).collect()
        };
        match order {
            Order::Replay(Replay { group, since, until, subjects }) => {
                // A row without progress has not been read yet, and goes to the group anyway.
                let is_in_range = row.seen().is_some_and(|seen| {
                    since.is_none_or(|since| since <= seen)
                        && until.is_none_or(|until| seen <= until)
                });
                let is_selected = subjects.as_ref().is_none_or(|pattern| {
                    row.subject.parse().is_ok_and(|subject| pattern.matches(&subject))
                });
                if !is_in_range || !is_selected {
                    return 0;
                }
                let takers = log.takers(row, Some(group), cx);
                log.send_again(row, takers, cx)
            }
            Order::Move { from, to } => {
                let open = open_in(from, row);
                let takers =
                    if open.is_empty() { Vec::new() } else { log.takers(row, Some(to), cx) };
                let mut count = 0;
                for (queue, _) in open.iter().filter(|(queue, _)| !takers.contains(queue)) {
                    let heirs: Vec<&Group> =
                        takers.iter().filter(|it| may_inherit(it, queue)).collect();
                    if !heirs.is_empty() {
                        self.withdraw_row(log, &row.key, queue, out);
                        log.hand_over(row, queue, &heirs, cx);
                        let has_lost = |heir: &&Group| {
                            let state = row.progress.get(heir).map(|progress| progress.state);
                            matches!(state, Some(State::Dropped | State::Expired))
                        };
                        let again = heirs.into_iter().filter(has_lost).cloned().collect();
                        log.send_again(row, again, cx);
                        count += 1;
                    }
                }
                count
            }
            Order::Drop(group) => {
                let mut open = open_in(group, row);
                // A row that crosses an air gap is not set aside when it loses its subscriber.
                let declared = group.declared();
                if *group == bereft_queue(&declared) && log.is_abandoned(row, &declared, cx) {
                    open = open_in(&declared, row);
                    open.retain(|(queue, it)| queue == group || it.state != State::Parked);
                }
                for (queue, progress) in &open {
                    self.withdraw_row(log, &row.key, queue, out);
                    // A copy that has crossed is still delivered. It is recalled only if it would wait there for good.
                    if group.includes(queue) {
                        self.carried.spare_up_to(&QueueKey::own(queue.clone()), self.next);
                    }
                    let dropped =
                        Progress { state: State::Dropped, note: String::new(), ..progress.clone() };
                    log.record(row, queue, Some(dropped));
                }
                open.len()
            }
            Order::Record | Order::Dismiss(_) => 0,
        }
    }

    fn finish(&mut self, log: &mut Log, job: Job, cx: LogContext<'_>, out: &mut LogOutput) {
        let has_changed_rows = job.part().is_some() && job.count > 0;
        if has_changed_rows {
            log.reading.read_again_after(0);
        }
        let changes_usage =
            has_changed_rows || matches!(job.purpose, Purpose::CatchUp(_) | Purpose::Prune(_));
        if changes_usage && log.load == Load::Nothing {
            log.load = Load::Usage;
        }

        match job.purpose {
            Purpose::CatchUp(catch_up) => self.caught_up(log, *catch_up, cx, out),
            Purpose::Order(ticket, _) => self.logs.orders.end(ticket, Ok(job.count)),
            Purpose::Prune(_) => log.pruned_at = Some(cx.now),
            Purpose::Reclaim | Purpose::Survey => {}
        }
    }
}

fn is_for_all_sites(group: &Group) -> bool {
    group.site.is_none() || lacks_subscription(group)
}

/// Whether `later` may get a message that waits in `queue`. One for a site stays with that site.
pub(super) fn may_inherit(later: &Group, queue: &Group) -> bool {
    lacks_subscription(queue)
        || queue.site.is_none()
        || later.site.is_none()
        || later.site == queue.site
}
