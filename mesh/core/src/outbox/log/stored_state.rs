//! Loads the stored state of a log, writes its changes, and recovers from a request that has failed.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use wattle_contracts::id::NodeId;
use wattle_contracts::provider::{SqlError, SqlErrorKind};
use wattle_contracts::wire::reasons::Reason;

use super::jobs::{Job, Purpose};
use super::store::{Changes, Reply, Request, Usage};
use super::{
    CLOCK, Load, Log, LogContext, LogOutput, RESULT_DELAY, RETRY_DELAY, SMALL_PAGE, SUBSCRIPTIONS,
};
use crate::outbox::{Action, Epoch, Outbox, OutboxTime};
use crate::time::Time;

/// Number of failed writes that a log recognizes as its own. If an earlier one has committed, the log starts again.
const MAX_FAILED_WRITES: usize = 16;

/// The log's clock, with the outbox's clock of the node that has written it. That node can continue without a gap.
#[derive(Serialize, Deserialize)]
struct StoredClock {
    time: u64,
    node: NodeId,
    node_time: OutboxTime,
    /// The first sequence of that node's [`Epoch`], which changes when it is restored.
    #[serde(default)]
    epoch: u64,
}

impl Outbox {
    pub(super) fn loaded(
        &mut self,
        log: &mut Log,
        values: &BTreeMap<String, String>,
        usage: Usage,
        cx: LogContext<'_>,
        out: &mut LogOutput,
    ) {
        let clock = values.get(CLOCK).cloned();
        let is_known = log.clocks.as_ref().map(|clocks| clocks.contains(&clock));
        if is_known == Some(false) {
            // Another node has written meanwhile, or the history is another one. Nothing that this log knows is valid.
            log.jobs.iter().for_each(|job| self.logs.orders.interrupted(job));
            self.unlink_all(log);
            let Log { outbox, on_node, resets, changes, .. } =
                std::mem::replace(log, Log::new(log.id, log.name.clone(), log.epoch));
            log.outbox = outbox;
            log.on_node = on_node;
            log.resets = resets + 1;
            let settle = |(group, sequence, how)| Action::Settle { group, sequence, how };
            out.actions.extend(changes.settled.into_iter().map(settle));
        }

        log.has_tables = !values.is_empty();
        log.usage = usage;
        let unclaimed = log.usage.classes.keys().filter(|class| class.is_unclaimed);
        for queue in unclaimed.filter_map(|class| log.queue_of(class)).collect::<Vec<_>>() {
            self.subscriber(log, &queue);
        }
        if std::mem::replace(&mut log.load, Load::Nothing) == Load::All {
            log.reading.start_again();
        }
        if is_known == Some(true) {
            return;
        }

        log.clocks = Some(vec![clock]);
        let mut is_from_backup = false;
        if let Some(clock) = stored::<StoredClock>(values, CLOCK) {
            let is_own = clock.node == cx.routes.router().me;
            is_from_backup = is_own && Epoch::of(clock.epoch) != log.epoch;
            let passed = if is_own { cx.time.0.saturating_sub(clock.node_time.0) } else { 0 };
            log.offset = clock.time.saturating_add(passed).wrapping_sub(cx.time.0).cast_signed();
        }
        if let Some(history) = stored(values, SUBSCRIPTIONS) {
            log.history = history;
            log.has_run_before = true;
        }
        for (name, value) in values.iter().filter(|(name, _)| name.contains('/')) {
            if let (Ok(queue), Ok(position)) = (name.parse(), serde_json::from_str(value)) {
                let subscriber = self.subscriber(log, &queue);
                subscriber.position = position;
                subscriber.probe.request();
            }
        }

        if is_from_backup {
            log.was_restored();
        }
        log.plan_reclaim();
        self.review(log, cx, out);
    }
}

impl Log {
    /// The write of all changes, if there are any.
    pub(super) fn take_write(&mut self, cx: LogContext<'_>) -> Option<Request> {
        // On a full disk, the changes wait for the pages that pruning frees.
        let prunes = matches!(self.jobs.front(), Some(Job { purpose: Purpose::Prune(_), .. }));
        if self.is_short_of_space && prunes && self.changes.pruned.is_empty() {
            return None;
        }

        self.write_at = Time::NEVER;
        self.write_within = None;
        for (queue, subscriber) in &mut self.subscribers {
            if std::mem::take(&mut subscriber.has_new_position) {
                self.changes.values.insert(queue.to_string(), text(&subscriber.position));
            }
        }
        // A database gets no tables before its first message.
        if (self.has_tables || !self.changes.is_empty())
            && std::mem::take(&mut self.has_new_history)
        {
            self.changes.values.insert(SUBSCRIPTIONS.into(), text(&self.history));
        }
        if self.changes.is_empty() {
            return None;
        }

        self.name_store();
        let time = self.clock(cx.time);
        let epoch = *self.epoch.sequences().start();
        let clock = StoredClock { time, node: cx.routes.router().me, node_time: cx.time, epoch };
        let clock = text(&clock);
        if let Some(clocks) = &mut self.clocks {
            clocks.push(Some(clock.clone()));
            clocks.drain(1..clocks.len().saturating_sub(MAX_FAILED_WRITES).max(1));
        }
        self.changes.values.insert(CLOCK.into(), clock);
        Some(Request::Write(Changes { time, ..std::mem::take(&mut self.changes) }))
    }

    /// Handles a failed request. Returns a reply if it only found no table.
    pub(super) fn failed(
        &mut self,
        request: &Request,
        error: SqlError,
        now: Time,
    ) -> Result<Option<Reply>, SqlError> {
        match (request, error.kind) {
            (Request::Load, SqlErrorKind::NoSuchTable) => {
                return Ok(Some(Reply::Loaded(BTreeMap::new(), Usage::default(), Vec::new())));
            }
            // The first message creates `wattle_outbox`.
            (Request::Scan(_), SqlErrorKind::NoSuchTable) if !self.has_tables => {
                self.reading.cursor = 0;
                return Ok(Some(Reply::Rows(Vec::new())));
            }
            (Request::Scan(scan), SqlErrorKind::TooLarge) if scan.limit > 1 => {
                self.page = SMALL_PAGE.min(scan.limit / 2);
                self.reading.has_news = true;
                return Ok(None);
            }
            (Request::Write(unwritten), kind) => {
                let later = std::mem::replace(&mut self.changes, unwritten.clone());
                self.changes.extend(later);
                // Progress in a table that was dropped means nothing.
                if kind == SqlErrorKind::NoSuchTable && !self.has_tables {
                    self.changes = Changes::default();
                }
                self.write_at = now;
                self.is_short_of_space = Reason::DiskFull.matches(&error.why);
                self.jobs.front_mut().into_iter().for_each(Job::unwritten);
            }
            _ => {}
        }

        if error.kind == SqlErrorKind::NoSuchTable {
            self.has_tables = false;
            self.has_new_history = true;
        }
        self.reading.has_news = true;
        if error.kind == SqlErrorKind::Busy {
            self.paused_until = now.plus(RESULT_DELAY);
        } else {
            self.paused_until = now.plus(RETRY_DELAY);
            // The database may come back with other rows, and a write may have committed although it has failed.
            self.load = Load::All;
        }
        Err(error)
    }
}

pub(super) fn stored<T: DeserializeOwned>(
    values: &BTreeMap<String, String>,
    name: &str,
) -> Option<T> {
    serde_json::from_str(values.get(name)?).ok()
}

pub(super) fn text(value: &impl Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default()
}
