//! The status of the outbox, for operators.

use std::time::Duration;

use wattle_contracts::id::{NodeId, Subject};
use wattle_contracts::message::Group;

use super::{Outbox, OutboxTime};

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
        let one = |(group, queue): (&Group, &super::Queue)| {
            let held = |sequence: u64| self.messages.get(sequence);
            let oldest = queue.sequences().next().and_then(held);
            GroupStatus {
                group: group.clone(),
                waiting: queue.len(),
                bytes: queue.bytes(),
                oldest: oldest.map(|held| time.since(held.taken)),
                parked: queue.parked_count(),
                expired: queue.expired(),
                node: queue.node(),
                problem: queue.problem().filter(|_| queue.len() > 0).map(Into::into),
            }
        };
        self.queues.iter().map(one).collect()
    }

    /// The parked messages, by group.
    pub fn parked(&self, time: OutboxTime) -> impl Iterator<Item = ParkedMessage> {
        self.queues.iter().flat_map(move |(group, queue)| {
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
