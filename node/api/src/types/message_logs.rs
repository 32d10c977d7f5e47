//! The message logs of a node: an operator's orders, and the gaps that they report.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{AppName, ComponentId, SubjectPattern};
use wattle_contracts::message::Group;
use wattle_mesh_core::outbox::LostMessages;
use wattle_node_local::timestamp::rfc3339;

/// The question that applies a [`LogOrderRequest`], and returns a [`LogOrderReply`].
pub const LOG_ORDER_QUESTION: &str = "outbox-order";

/// A node's response about its messages, with those that it could not cover.
#[derive(Debug, Serialize, Deserialize)]
pub struct Covered<T> {
    /// The response.
    #[serde(flatten)]
    pub answer: T,
    /// The stores with an outbox that the node serves but has not read, or of which it has a replica without a leader.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unread_stores: BTreeSet<ComponentId>,
}

/// The arguments of [`LOG_ORDER_QUESTION`].
#[derive(Debug, Serialize, Deserialize)]
pub struct LogOrderRequest {
    /// The group. Without a site, it includes the queues of all sites.
    pub group: Group,
    /// The operation.
    pub order: LogOrder,
}

/// An operation on the logs.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LogOrder {
    /// Sends retained messages to the group.
    Replay {
        /// The earliest time of publishing, in milliseconds since the Unix epoch.
        since_millis: Option<u64>,
        /// The latest time of publishing.
        until_millis: Option<u64>,
        /// Their subjects.
        subjects: Option<SubjectPattern>,
    },
    /// Hands the group's waiting and parked messages to another.
    Move {
        /// The group that gets them.
        to: Group,
    },
    /// Forgets the group's gaps.
    Dismiss,
}

/// The result of a [`LogOrder`] on one node.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct LogOrderReply {
    /// The number of messages that were replayed or moved, or of gaps that were dismissed.
    pub count: u64,
    /// Whether the node knows no subscription of the group that was to get the messages. It has then changed nothing.
    pub not_subscribed: bool,
    /// The number of databases that a replay has searched, and whose apps publish subjects of the group.
    pub databases: u64,
    /// The apps whose logs a replay has left out, since the operator does not deploy them.
    pub withheld: Vec<AppName>,
    /// The number of messages that a move has left in the node's own queue.
    pub left_on_node: u64,
    /// The number of messages that a move has left in logs, since the other group does not take them.
    pub left_in_logs: u64,
}

/// The period of a gap, in words.
pub fn published_text(LostMessages { after, until }: LostMessages) -> String {
    match after {
        Some(after) => format!("published from {} to {}", rfc3339(after.0), rfc3339(until.0)),
        None => format!("published until {}", rfc3339(until.0)),
    }
}
