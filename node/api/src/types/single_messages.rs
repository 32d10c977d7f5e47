//! Single messages in a node's outbox.

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{Subject, SubjectPattern};
use wattle_contracts::message::{Group, GroupSite};

/// The question for a node's [`WaitingReply`], with a [`WaitingQuery`].
pub const WAITING_QUESTION: &str = "outbox-waiting";

/// The question for a [`ShownMessage`], with a [`MessageRef`].
pub const SHOW_MESSAGE_QUESTION: &str = "outbox-show";

/// The question that applies a [`MessageChangeRequest`], and returns a [`MessageChanged`].
pub const MESSAGE_CHANGE_QUESTION: &str = "outbox-change-one";

/// Maximum number of messages in a [`WaitingReply`].
pub const MAX_LISTED_WAITING: usize = 200;

/// The arguments of [`WAITING_QUESTION`].
#[derive(Debug, Serialize, Deserialize)]
pub struct WaitingQuery {
    /// The group. Without a site, it includes the queues of all sites.
    pub group: Group,
    /// The only subjects that are listed.
    pub subjects: Option<SubjectPattern>,
    /// The only sequence that is listed. That message may also be parked.
    pub sequence: Option<u64>,
}

/// The messages that wait for a group on one node.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct WaitingReply {
    /// The first messages, by queue, with the oldest first.
    pub messages: Vec<MessageInfo>,
    /// The number of further ones. It includes the rows of any subject that the node has not read yet.
    pub omitted: u64,
}

/// A message in one queue.
#[derive(Debug, Serialize, Deserialize)]
pub struct MessageInfo {
    /// The group for which it waits.
    pub group: Group,
    /// The site of its queue, if the subscriber has an instance at each.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<GroupSite>,
    /// Its sequence number in the outbox.
    pub sequence: u64,
    /// The subject on which it was published.
    pub subject: Subject,
    /// The time since it was published.
    pub age_millis: u64,
    /// The number of failures of its handler, unless it is parked.
    pub attempts: Option<u32>,
    /// Its state.
    #[serde(flatten)]
    pub state: DeliveryState,
}

impl MessageInfo {
    /// The group with its site.
    pub fn queue(&self) -> Group {
        Group { site: self.site.clone(), ..self.group.clone() }
    }
}

/// The state of a message in one queue.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "kebab-case")]
pub enum DeliveryState {
    /// It waits for its turn, or for its subscriber.
    Waiting,
    /// It is being delivered.
    InFlight,
    /// It waits after a failure.
    Backoff {
        /// The time until the next attempt.
        retry_in_millis: u64,
    },
    /// It waits for an operator.
    Parked {
        /// The last failure of its handler.
        why: String,
    },
}

/// The name of a message on one node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MessageRef {
    /// Its queue: the group, with its site if it has one.
    pub queue: Group,
    /// Its sequence number in the outbox.
    pub sequence: u64,
}

/// A message with its body.
#[derive(Debug, Serialize, Deserialize)]
pub struct ShownMessage {
    /// The message.
    #[serde(flatten)]
    pub info: MessageInfo,
    /// The id that its publisher got, if it is from a database's outbox.
    pub id: Option<String>,
    /// The id of the site of the node that has published it.
    pub origin_site: Option<String>,
    /// The app through whose provider it was published.
    pub origin_app: Option<String>,
    /// In base64 (RFC 4648, section 4).
    pub body: String,
}

/// The arguments of [`MESSAGE_CHANGE_QUESTION`].
#[derive(Debug, Serialize, Deserialize)]
pub struct MessageChangeRequest {
    /// The message.
    pub message: MessageRef,
    /// The operation.
    pub change: MessageChange,
}

/// An operation on one message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MessageChange {
    /// Parks it.
    Skip,
    /// Ends its backoff, or requeues it if it is parked.
    Retry,
    /// Deletes it.
    Drop,
}

impl MessageChange {
    /// The name, as in JSON and in the audit log.
    pub fn name(self) -> &'static str {
        match self {
            Self::Skip => "skip",
            Self::Retry => "retry",
            Self::Drop => "drop",
        }
    }
}

/// The result of a [`MessageChange`].
#[derive(Debug, Serialize, Deserialize)]
pub struct MessageChanged {
    /// The new sequence number of a parked message that was requeued.
    pub new_sequence: Option<u64>,
}
