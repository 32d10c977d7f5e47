//! Deletes the retained messages that are too old or too many.

use std::time::Duration;

use wattle_contracts::id::ComponentId;
use wattle_contracts::message::Group;

use super::jobs::{Job, Purpose};
use super::store::{Class, ClassUsage, Row, State, Usage};
use super::{Log, LogContext, unclaimed_queue, versions};
use crate::outbox::{Outbox, QueueKey};
use crate::time::Time;

/// The time for which a handled message stays, unless its provider sets `retain`.
const DEFAULT_RETAIN: Duration = Duration::from_secs(7 * 24 * 3600);

/// The most unclaimed messages of one provider, and their size in bytes.
const MAX_UNCLAIMED: u64 = 10_000;
const MAX_UNCLAIMED_BYTES: u64 = 16 << 20;

/// Pruning goes this fraction beyond a bound, and waits as long, so that it is rare.
const SLACK: u32 = 16;

/// The least and the most time by which it waits.
const MIN_DELAY: Duration = Duration::from_secs(1);
const MAX_DELAY: Duration = Duration::from_secs(3600);

/// The bounds of one class.
#[derive(Debug, Clone, Copy)]
struct Bounds {
    age: Duration,
    messages: u64,
    bytes: u64,
}

/// The state of the pruning of one class.
#[derive(Debug)]
pub(super) struct Pruning {
    pub(super) class: Class,
    /// Messages that were completed until this time are too old.
    completed_until: Option<u64>,
    /// What has yet to go because of the bounds on size.
    excess_messages: u64,
    excess_bytes: u64,
    is_over: bool,
}

impl Usage {
    /// Counts messages that were completed at `time`.
    pub(super) fn add(&mut self, completed: impl IntoIterator<Item = (Class, u64)>, time: u64) {
        for (class, size) in completed {
            let first = ClassUsage { first_completed: time, ..ClassUsage::default() };
            let usage = self.classes.entry(class).or_insert(first);
            usage.messages += 1;
            usage.bytes = usage.bytes.saturating_add(size);
        }
    }
}

impl Pruning {
    /// Deletes `row` if it must go. Returns false from the first that may stay.
    pub(super) fn visit(&mut self, row: &Row, log: &mut Log) -> bool {
        let is_old = self.completed_until.is_some_and(|until| row.completed <= until);
        self.is_over |= !is_old && self.excess_messages == 0 && self.excess_bytes == 0;
        if self.is_over {
            return false;
        }

        self.excess_messages = self.excess_messages.saturating_sub(1);
        self.excess_bytes = self.excess_bytes.saturating_sub(row.size);
        log.changes.pruned.push(row.key.position);
        for (queue, progress) in &row.progress {
            let Some(subscriber) = log.subscribers.get_mut(queue) else { continue };
            subscriber.track(row.key.id(), None);
            subscriber.has_new_position |= subscriber.position.earlier.remove(row.key.id());
            if progress.state == State::Unclaimed {
                subscriber.position.given_up += 1;
                subscriber.has_new_position = true;
            } else if progress.state == State::Handled && subscriber.position.is_of(&progress.note)
            {
                subscriber.position.pruned(row.key.id(), progress.since, progress.seen);
                subscriber.has_new_position = true;
            }
        }
        true
    }
}

impl Log {
    /// The queue under which the unclaimed messages of a class are listed.
    pub(super) fn queue_of(&self, class: &Class) -> Option<Group> {
        let provider = ComponentId::new(self.name.store.app.clone(), class.provider.parse().ok()?);
        Some(unclaimed_queue(&provider))
    }

    /// Number of unclaimed messages that are listed under `queue`.
    pub(super) fn unclaimed(&self, queue: &Group) -> usize {
        let unclaimed = self.usage.classes.iter().filter(|(class, _)| class.is_unclaimed);
        let own = unclaimed.filter(|(class, _)| self.queue_of(class).as_ref() == Some(queue));
        own.map(|(_, usage)| usize::try_from(usage.messages).unwrap_or(usize::MAX)).sum()
    }
}

impl Outbox {
    /// The time at which a class exceeds its bounds.
    pub(super) fn prune_at(&self, log: &Log, cx: LogContext<'_>) -> Option<Time> {
        let times =
            log.usage.classes.iter().map(|(class, usage)| self.time_left(log, class, usage, cx));
        times.min().map(|left| cx.now.plus(left))
    }

    /// Begins to prune a class that exceeds its bounds, unless another job runs.
    pub(super) fn plan_pruning(&self, log: &mut Log, cx: LogContext<'_>) {
        if !log.usage.classes.is_empty() {
            log.backlog = self.backlog_of(log);
        }

        // On a full disk it goes first, since the other jobs can't write. A catch-up needs what it would delete.
        let is_exclusive =
            |job: &Job| matches!(job.purpose, Purpose::Prune(_) | Purpose::CatchUp(_));
        let may_prune =
            log.jobs.is_empty() || (log.is_short_of_space && !log.jobs.iter().any(is_exclusive));
        let mut classes = log.usage.classes.iter().filter(|_| may_prune);
        let due = classes.find(|(class, usage)| self.time_left(log, class, usage, cx).is_zero());
        let Some((class, usage)) = due else { return };

        let bounds = self.bounds(log, class, cx);
        let excess = |used: u64, most: u64| {
            if used > most { used - most + most / u64::from(SLACK) } else { 0 }
        };
        let age = u64::try_from(bounds.age.as_millis()).unwrap_or(u64::MAX);
        log.jobs.push_front(Job::new(Purpose::Prune(Pruning {
            class: class.clone(),
            completed_until: log.clock(cx.time).checked_sub(age),
            excess_messages: excess(usage.messages, bounds.messages),
            excess_bytes: excess(usage.bytes, bounds.bytes),
            is_over: false,
        })));
    }

    /// The most messages, and bytes, that wait in one queue of `log`.
    fn backlog_of(&self, log: &Log) -> (u64, u64) {
        log.subscribers.iter().fold((0, 0), |(messages, bytes), (queue, subscriber)| {
            let held = self.queues.get(&QueueKey::own(queue.clone()));
            let (count, size) = held.map_or((0, 0), |held| (held.len(), held.bytes()));
            (messages.max((count + subscriber.loading.left_out) as u64), bytes.max(size))
        })
    }

    fn time_left(
        &self,
        log: &Log,
        class: &Class,
        usage: &ClassUsage,
        cx: LogContext<'_>,
    ) -> Duration {
        let bounds = self.bounds(log, class, cx);
        let age = Duration::from_millis(log.clock(cx.time).saturating_sub(usage.first_completed));
        let is_large = usage.messages > bounds.messages || usage.bytes > bounds.bytes;
        let delay = (bounds.age / SLACK).clamp(MIN_DELAY, MAX_DELAY);
        let by_age = bounds.age.saturating_add(delay).saturating_sub(age);
        // This also keeps a row that can't be pruned from being tried without a pause.
        let pause = log.pruned_at.map(|at| MIN_DELAY.saturating_sub(cx.now.since(at)));
        if is_large { Duration::ZERO } else { by_age }.max(pause.unwrap_or_default())
    }

    fn bounds(&self, log: &Log, class: &Class, cx: LogContext<'_>) -> Bounds {
        let name = class.provider.parse().ok();
        let specs = || {
            let apps = versions(cx.desired, &log.name.store.app);
            apps.filter_map(|app| app.providers.get(name.as_ref()?))
        };
        let limits = specs().next().map(|spec| spec.queue).unwrap_or_default();
        if class.is_unclaimed {
            let age = limits.max_age(self.config.max_age);
            return Bounds { age, messages: MAX_UNCLAIMED, bytes: MAX_UNCLAIMED_BYTES };
        }

        let retain = specs().next().and_then(|spec| spec.retain_millis);
        // The messages that wait have their part of the space first.
        let (waiting, waiting_bytes) = log.backlog;
        let messages = limits.max_messages.map_or(self.config.max_messages as u64, u64::from);
        let retained = log.usage.classes.get(class).filter(|_| log.is_short_of_space);
        Bounds {
            age: retain.map_or(DEFAULT_RETAIN.max(log.two_trips), Duration::from_millis),
            messages: retained
                .map_or(u64::MAX, |it| it.messages / 2)
                .min(messages.saturating_sub(waiting)),
            bytes: limits.max_bytes.unwrap_or(self.config.max_bytes).saturating_sub(waiting_bytes),
        }
    }
}
