//! The status of the outbox, for operators.

use std::time::Duration;

use wattle_contracts::id::{CellName, NodeId, Subject};
use wattle_contracts::message::Group;
use wattle_contracts::quantity::format_millis;

use super::log::lacks_subscription;
use super::{Gap, LostMessages, Outbox, OutboxTime, Queue, QueueKey};

/// The assumed time between two bundles, if a site declares none.
pub(super) const DEFAULT_TRIP: Duration = Duration::from_secs(30 * 24 * 3600);

/// The status of one group's queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupStatus {
    /// The group.
    pub group: Group,
    /// Number of waiting messages.
    pub waiting: usize,
    /// Their total size, in bytes.
    pub bytes: u64,
    /// The age of the oldest; `None` if nothing is waiting.
    pub oldest: Option<Duration>,
    /// Number of parked messages.
    pub parked: usize,
    /// Total number of expired messages.
    pub expired: u64,
    /// The node to which they go.
    pub node: Option<NodeId>,
    /// The latest error, while it persists.
    pub problem: Option<String>,
    /// The air gap, if they wait for a bundle.
    pub gap: Option<GapStatus>,
    /// Number of messages that are kept although nobody has ever subscribed to them.
    pub unclaimed: usize,
    /// The messages that its inbox has lost for good, until an operator dismisses them.
    pub lost: Vec<LostMessages>,
}

/// The progress of messages that cross an air gap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GapStatus {
    /// The cell that takes the bundles.
    pub cell: CellName,
    /// Number of waiting messages that it has taken, and not confirmed as handled.
    pub arrived: usize,
}

impl GroupStatus {
    /// Adds the queue of another publisher.
    fn add(&mut self, other: Self) {
        if self.waiting == 0 {
            self.node = other.node.or(self.node);
        }
        self.waiting += other.waiting;
        self.bytes += other.bytes;
        self.oldest = self.oldest.max(other.oldest);
        self.parked += other.parked;
        self.expired += other.expired;
        self.problem = self.problem.take().or(other.problem);
        match (&mut self.gap, other.gap) {
            (Some(own), Some(other)) => own.arrived += other.arrived,
            (own @ None, other) => *own = other,
            (Some(_), None) => {}
        }
    }
}

/// A message whose handler failed too often.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ParkedMessage {
    /// The receiving group.
    pub group: Group,
    /// Its sequence.
    pub sequence: u64,
    /// Its subject.
    pub subject: Subject,
    /// Its age.
    pub age: Duration,
    /// The last failure of its handler.
    pub why: String,
}

impl Outbox {
    /// The status of each group. Groups that never had a waiting message are left out.
    pub fn status(&self, time: OutboxTime) -> Vec<GroupStatus> {
        let mut all: Vec<GroupStatus> = Vec::new();
        for (key, queue) in &self.queues {
            let mut status = self.queue_status(key, queue, time);
            if key.origin.is_none() {
                self.add_log_status(&mut status);
            }
            match all.last_mut().filter(|last| last.group == key.group) {
                Some(last) => last.add(status),
                None => all.push(status),
            }
        }
        all
    }

    fn queue_status(&self, key: &QueueKey, queue: &Queue, time: OutboxTime) -> GroupStatus {
        let oldest = queue.sequences().next().and_then(|sequence| self.messages.get(sequence));
        let gap = self.carried.gaps.get(key);
        let arrived = self.carried.crossings.get(key).map_or(0, |crossing| crossing.arrived);
        let problem = match gap {
            _ if lacks_subscription(&key.group) => Some(format!(
                "`{0}` no longer subscribes to their subjects: subscribe again, hand them over with `wattle message \
                 outbox move {0} GROUP`, or end the wait with `wattle message outbox drop {1} --waiting --everywhere`",
                key.group.declared(),
                key.group
            )),
            Some(gap) if !queue.is_vacated() => self.short_keep(queue, gap),
            _ => queue.problem().map(Into::into),
        };
        GroupStatus {
            group: key.group.clone(),
            waiting: queue.len(),
            bytes: queue.bytes(),
            oldest: oldest.map(|held| time.since(held.taken)),
            parked: queue.parked_count(),
            expired: queue.expired(),
            node: queue.node().filter(|_| gap.is_none()),
            problem: self.with_space_problem(&key.group, problem).filter(|_| queue.len() > 0),
            gap: gap.map(|gap| GapStatus {
                cell: gap.peer.clone(),
                arrived: queue.sequences().take_while(|sequence| *sequence <= arrived).count(),
            }),
            unclaimed: 0,
            lost: Vec::new(),
        }
    }

    /// The warning about a `keep` that may end before the next bundle.
    fn short_keep(&self, queue: &Queue, gap: &Gap) -> Option<String> {
        let providers = queue.accounts().filter_map(|account| self.space.through(account));
        let kept = providers.map(|one| (one.limits.max_age(Duration::MAX), one.provider));
        let (keep, provider) = kept.min()?;
        let millis = u64::try_from(keep.as_millis()).ok()?;
        (keep < gap.expect.unwrap_or(DEFAULT_TRIP)).then(|| {
            format!(
                "they expire after {}, which may be before the next bundle: raise or remove `keep` \
                 of `{provider}`",
                format_millis(millis)
            )
        })
    }

    /// The parked messages, by group.
    pub fn parked(&self, time: OutboxTime) -> impl Iterator<Item = ParkedMessage> {
        self.queues.iter().flat_map(move |(QueueKey { group, .. }, queue)| {
            queue.parked().filter_map(move |(sequence, subject, why)| {
                Some(ParkedMessage {
                    group: group.clone(),
                    sequence,
                    subject: subject.clone(),
                    age: time.since(self.messages.get(sequence)?.taken),
                    why: why.into(),
                })
            })
        })
    }
}
