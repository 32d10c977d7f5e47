//! Published messages, and those that wait for their subscribers.

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{NodeId, Subject};
use wattle_contracts::message::Group;

/// A message to be published.
#[derive(Debug, Serialize, Deserialize)]
pub struct PublishMessageRequest {
    /// The subject to publish on.
    pub subject: String,
    /// In base64 (RFC 4648, section 4).
    pub body: String,
    /// Whether the message is written to disk and kept until it is delivered.
    pub durable: bool,
}

/// The response to `POST /v1/messages`.
#[derive(Debug, Serialize, Deserialize)]
pub struct PublishMessageReply {
    /// The name of a durable message, which is on disk.
    pub id: Option<String>,
}

/// The contents of a node's outbox.
#[derive(Debug, Serialize, Deserialize)]
pub struct OutboxReply {
    /// One entry per group of subscribers.
    pub groups: Vec<OutboxGroup>,
}

/// The backlog of one group of subscribers.
#[derive(Debug, Serialize, Deserialize)]
pub struct OutboxGroup {
    /// The group.
    pub group: Group,
    /// The number of undelivered messages.
    pub waiting: u64,
    /// Their total size.
    pub bytes: u64,
    /// The age of the oldest message.
    pub oldest_millis: Option<u64>,
    /// The number of messages that wait for an operator, because their handler failed too often.
    pub parked: u64,
    /// The total number of messages that have expired.
    pub expired: u64,
    /// The node to which they go.
    pub node: Option<NodeId>,
    /// The last delivery failure.
    pub problem: Option<String>,
}

/// The messages that wait for an operator.
#[derive(Debug, Serialize, Deserialize)]
pub struct ParkedReply {
    /// The parked messages of all groups that the caller may see.
    pub messages: Vec<ParkedInfo>,
}

/// One parked message.
#[derive(Debug, Serialize, Deserialize)]
pub struct ParkedInfo {
    /// The group whose handler failed.
    pub group: Group,
    /// Its sequence number in the outbox.
    pub sequence: u64,
    /// The subject on which it was published.
    pub subject: Subject,
    /// The time since it was published.
    pub age_millis: u64,
    /// The last failure of its handler.
    pub why: String,
}

/// The result of retrying or dropping the parked messages of a group.
#[derive(Debug, Serialize, Deserialize)]
pub struct ParkedChange {
    /// The group.
    pub group: Group,
    /// The number of messages affected.
    pub messages: u64,
}
