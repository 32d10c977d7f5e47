//! The logs that an operator's order covers, and the messages that it leaves behind.

use wattle_contracts::message::Group;

use super::{Order, Ticket};
use crate::outbox::log::Log;
use crate::outbox::{LogId, LogName, Outbox};

/// The numbers of messages that wait or are parked for a group, by where they are stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Remaining {
    /// Those in the node's own queue, which no order reaches.
    pub on_node: usize,
    /// The rows of open logs that are in memory.
    pub in_logs: usize,
    /// The rows of open logs that are read once their queue has room.
    pub unread: usize,
}

/// A period in which a log keeps its unwritten changes. It ends when the log is closed, or finds that another node has written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogSession {
    /// The log.
    pub name: LogName,
    id: LogId,
    resets: u64,
}

impl Log {
    fn session(&self) -> LogSession {
        LogSession { name: self.name.clone(), id: self.id, resets: self.resets }
    }
}

impl Outbox {
    /// The sessions of the open logs.
    pub fn log_sessions(&self) -> Vec<LogSession> {
        self.logs.open.values().map(Log::session).collect()
    }

    /// The session of the open log that has the message `sequence`.
    pub fn log_session_of(&self, sequence: u64) -> Option<LogSession> {
        self.logs.open.get(&self.logs.links.get(sequence)?.log).map(Log::session)
    }

    /// The name of an open log.
    pub fn log_name(&self, id: LogId) -> Option<&LogName> {
        self.logs.open.get(&id).map(|log| &log.name)
    }

    /// Like [`Outbox::order`], for only these `logs`.
    pub fn order_in(&mut self, order: &Order, logs: &[LogName]) -> Ticket {
        let ticket = self.order(order);
        for log in self.logs.open.values_mut().filter(|log| !logs.contains(&log.name)) {
            log.jobs.pop_back();
            self.logs.orders.end(ticket, Ok(0));
        }
        ticket
    }

    /// Counts the messages in the queues of `group`.
    pub fn remaining(&self, group: &Group) -> Remaining {
        let mut remaining = Remaining::default();
        for (_, queue) in self.included_queues(group) {
            let waiting = queue.sequences().filter(|one| queue.attempts(*one).is_some());
            for sequence in waiting.chain(queue.set_aside()) {
                match self.logs.links.get(sequence) {
                    Some(_) => remaining.in_logs += 1,
                    None => remaining.on_node += 1,
                }
            }
        }

        let subscribers = self.logs.open.values().flat_map(|log| &log.subscribers);
        let own = subscribers.filter(|(queue, _)| group.includes(queue));
        remaining.unread = own.map(|(_, subscriber)| subscriber.loading.left_out).sum();
        remaining
    }
}
