//! Published messages, and those that wait for their subscribers.

use std::collections::BTreeMap;
use std::num::NonZeroU64;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{AppName, CellName, Labels, NodeId, Subject};
use wattle_contracts::message::{Group, GroupSite};
use wattle_mesh_core::outbox::LostMessages;
use wattle_mesh_core::statement::Backlog;

use crate::NodeInfo;

/// The question for a node's [`OutboxReply`].
pub const OUTBOX_QUESTION: &str = "outbox";

/// The question for a node's [`ParkedReply`], with a [`ParkedQuery`].
pub const PARKED_QUESTION: &str = "outbox-parked";

/// The question that applies an [`OutboxChangeRequest`], and returns a [`ParkedChange`].
pub const OUTBOX_CHANGE_QUESTION: &str = "outbox-change";

/// Maximum number of parked messages in the response to a question.
pub const MAX_LISTED_PARKED: usize = 200;

/// A message to be published.
#[derive(Debug, Serialize, Deserialize)]
pub struct PublishMessageRequest {
    /// The subject to publish on.
    pub subject: String,
    /// In base64 (RFC 4648, section 4).
    pub body: String,
    /// Whether the message is written to disk and kept until it is delivered.
    pub durable: bool,
    /// The only site whose per-site subscribers get it. Default: all sites.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<GroupSite>,
}

/// The response to `POST /v1/messages`.
#[derive(Debug, Serialize, Deserialize)]
pub struct PublishMessageReply {
    /// The name of a durable message, which is on disk.
    pub id: Option<String>,
}

/// The contents of a node's outbox.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct OutboxReply {
    /// One entry per group of subscribers, and per site if the group has an instance at each.
    pub groups: Vec<OutboxGroup>,
}

/// The backlog of one group of subscribers.
#[derive(Debug, Serialize, Deserialize)]
pub struct OutboxGroup {
    /// The group.
    pub group: Group,
    /// The site whose instance they wait for, if the subscriber has one for each.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<GroupSite>,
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
    /// The air gap, if they wait for a bundle.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bundle: Option<OutboxGap>,
    /// The number of messages that are kept although nobody has ever subscribed to them.
    #[serde(default)]
    pub unclaimed: u64,
    /// The gaps: the messages that the group's inbox has lost for good, until an operator dismisses them.
    #[serde(default)]
    pub lost: Vec<LostMessages>,
}

/// The progress of messages that cross an air gap.
#[derive(Debug, Serialize, Deserialize)]
pub struct OutboxGap {
    /// The cell that takes the bundles.
    pub cell: CellName,
    /// The number of waiting messages that it has taken, and not confirmed as handled.
    pub arrived: u64,
}

/// The messages that wait for an operator.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ParkedReply {
    /// The parked messages of all groups that the caller may see.
    pub messages: Vec<ParkedInfo>,
    /// The number of further ones, which the response to a question leaves out.
    #[serde(default)]
    pub omitted: u64,
}

/// One parked message.
#[derive(Debug, Serialize, Deserialize)]
pub struct ParkedInfo {
    /// The group whose handler failed.
    pub group: Group,
    /// The site whose instance failed, if the subscriber has one for each.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<GroupSite>,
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
    /// The number of messages from bundles that a retry has left parked, if any: the group no longer subscribes to them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub left_parked: Option<NonZeroU64>,
}

impl OutboxGroup {
    /// Whether its messages wait for a group that no longer subscribes to them.
    pub fn is_unsubscribed(&self) -> bool {
        self.site == Some(GroupSite::new("subscription", "none"))
    }

    /// Whether nobody has ever subscribed to its messages. `group` is then their provider.
    pub fn is_unclaimed(&self) -> bool {
        self.site == Some(GroupSite::new("subscription", "never"))
    }

    /// The group with its site.
    pub fn queue(&self) -> Group {
        Group { site: self.site.clone(), ..self.group.clone() }
    }
}

impl ParkedInfo {
    /// The group with its site.
    pub fn queue(&self) -> Group {
        Group { site: self.site.clone(), ..self.group.clone() }
    }
}

/// The arguments of [`PARKED_QUESTION`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ParkedQuery {
    /// The only site whose queues are listed.
    pub site: Option<GroupSite>,
}

/// The arguments of [`OUTBOX_CHANGE_QUESTION`].
#[derive(Debug, Serialize, Deserialize)]
pub struct OutboxChangeRequest {
    /// The group. Without a site, it includes the queues of all sites.
    pub group: Group,
    /// The operation.
    pub change: OutboxChange,
}

/// An operation on the messages of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OutboxChange {
    /// Requeues the parked messages.
    Retry,
    /// Deletes the parked messages.
    DropParked,
    /// Deletes the parked and the waiting messages.
    DropAll,
}

impl OutboxChange {
    /// The name, as in JSON and in the audit log.
    pub fn name(self) -> &'static str {
        match self {
            Self::Retry => "retry",
            Self::DropParked => "drop-parked",
            Self::DropAll => "drop-all",
        }
    }
}

/// A member of the mesh, reachable or not, in the response to `GET /v1/outbox/holders`.
#[derive(Debug, Serialize, Deserialize)]
pub struct OutboxHolder {
    /// The node.
    pub node: NodeId,
    /// Its name, if that is known.
    pub name: Option<String>,
    /// Its cell, if that is known.
    pub cell: Option<CellName>,
    /// Its last known labels.
    pub labels: Labels,
    /// Whether its cell is a leaf.
    pub in_leaf: bool,
    /// Whether an air gap lies between it and the connected node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub across_gap: bool,
    /// Its last reported backlog, by the receiving app; `None` if it has reported none.
    pub backlog: Option<BTreeMap<AppName, Backlog>>,
    /// The time of the last contact in milliseconds since the Unix epoch, if it is unreachable.
    pub last_contact_millis: Option<u64>,
}

/// A node of an earlier version lists its peers without their backlogs.
impl From<&NodeInfo> for OutboxHolder {
    fn from(node: &NodeInfo) -> Self {
        Self {
            node: node.id,
            name: node.name.clone(),
            cell: Some(node.cell.clone()),
            labels: node.labels.clone(),
            in_leaf: false,
            across_gap: false,
            backlog: None,
            last_contact_millis: None,
        }
    }
}
