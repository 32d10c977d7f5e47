//! The calls of `wattle:messaging/outbox`, and the statements that execute them. None of these types crosses the wire.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::MessageId;
use crate::id::{AppName, ContractId};
use crate::provider::{PublishError, SqlError, SqlErrorKind, SqlStatement};
use crate::record::App;
use crate::trust::UnixMillis;

/// A call of `wattle:messaging/outbox`, with its unchecked arguments.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OutboxRequest {
    /// Stores a message for one site.
    Send {
        /// The site.
        to: MessageDestination,
        /// The subject.
        subject: String,
        /// The body.
        body: Vec<u8>,
    },
    /// Reads the state of such a message.
    Outcome(MessageId),
    /// Stores a message that is due later.
    Schedule {
        /// The key by which it is replaced or cancelled.
        key: String,
        /// The time at which it is published.
        due: MessageTime,
        /// The subject.
        subject: String,
        /// The body.
        body: Vec<u8>,
        /// The only site that gets it.
        to: Option<MessageDestination>,
    },
    /// Deletes the scheduled message with this key.
    Cancel(String),
}

/// The site of a message, as a component names it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MessageDestination {
    /// The site's name or id, or `LABEL=VALUE`.
    pub site: String,
    /// The time after which no handler gets the message.
    pub deadline: Option<MessageTime>,
}

/// A due time or a deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MessageTime {
    /// A time of the wall clock.
    At(UnixMillis),
    /// A delay.
    After(Duration),
}

/// The work that executes an [`OutboxRequest`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum OutboxPlan {
    /// Begin a transaction on this database, and ask again. Only a message that is numbered under the write lock commits
    /// in the order of its id.
    Begin(String),
    /// Run statements, in each database that the call concerns.
    Run {
        /// The id of the message, if one is stored.
        id: Option<MessageId>,
        /// The statements.
        steps: Vec<OutboxStep>,
    },
}

/// The statements for one database. The reply to the last one is the result.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct OutboxStep {
    /// The name under which the component opens the database.
    pub database: String,
    /// The app that has the database. The ids of its messages depend on it.
    pub app: AppName,
    /// The index of the transaction that the call has open on it.
    pub transaction: Option<usize>,
    /// The statements, in order.
    pub statements: Vec<SqlStatement>,
}

/// The state of a message to one site, as its sender sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OutcomeReply {
    /// The site has not confirmed it yet.
    Waiting,
    /// It was handled.
    Handled,
    /// It is parked, for this reason.
    Parked(String),
    /// It has expired.
    Expired,
    /// An operator has dropped it.
    Dropped,
    /// The outbox has no such message.
    Unknown,
}

/// A failed [`OutboxRequest`]. The component sees the case of the same name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum OutboxError {
    /// An error that any durable message can have.
    #[error(transparent)]
    Publish(#[from] PublishError),
    /// A key, a time, an id or the name of a site is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The provider has no outbox, or the component can't reach it.
    #[error("{0}")]
    NoOutbox(String),
    /// The database is busy or unreachable.
    #[error("{0}")]
    Unavailable(String),
}

impl OutboxRequest {
    /// The function of a `wattle:messaging` link that grants [`Self::Send`], and the site of a scheduled message.
    pub const SEND: &str = "send";
    /// The function that grants [`Self::Outcome`].
    pub const OUTCOME: &str = "outcome";
    /// The function that grants [`Self::Schedule`].
    pub const SCHEDULE: &str = "schedule";
    /// The function that grants [`Self::Cancel`].
    pub const CANCEL: &str = "cancel";

    const FUNCTIONS: [&str; 4] = [Self::SEND, Self::OUTCOME, Self::SCHEDULE, Self::CANCEL];
}

impl MessageTime {
    /// The time of the wall clock, if a delay counts from `start`.
    pub fn counted_from(self, start: UnixMillis) -> UnixMillis {
        match self {
            Self::At(time) => time,
            Self::After(delay) => start.plus(delay),
        }
    }
}

impl From<SqlError> for OutboxError {
    fn from(error: SqlError) -> Self {
        let why = format!("the outbox's database failed: {error}");
        match error.kind {
            _ if error.is_temporary() => Self::Unavailable(why),
            SqlErrorKind::Refused => PublishError::NotAllowed(why).into(),
            _ => PublishError::Other(why).into(),
        }
    }
}

impl App {
    /// Whether a component imports `wattle:messaging@0.2.0`, or a link grants one of its functions. Its `outbox` is
    /// recorded as functions of `producer`.
    pub(crate) fn uses_messaging_0_2(&self) -> bool {
        let is_messaging =
            |id: &ContractId| (id.namespace(), id.package()) == ("wattle", "messaging");
        let has_new = |functions: &[String]| {
            functions.iter().any(|name| OutboxRequest::FUNCTIONS.contains(&name.as_str()))
        };
        let imports = self.components.values().flat_map(|spec| &spec.imports);
        let mut imports = imports.filter(|import| is_messaging(&import.contract));
        let mut links = self.links.iter().filter(|link| is_messaging(&link.contract));
        imports.any(|one| one.contract.interface() == Some("delivery") || has_new(&one.functions))
            || links.any(|link| has_new(&link.options.grant.functions))
    }
}
