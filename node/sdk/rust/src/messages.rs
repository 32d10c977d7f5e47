//! Publishing and handling messages, and request and reply.

mod outbox;

use std::fmt::Display;
use std::time::Duration;

pub use outbox::{Destination, Outcome, Time, cancel, outcome, schedule, schedule_to, send};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::backend::messages as backend;
#[doc(inline)]
pub use crate::message_handler as handler;
use crate::{Error, Result};

/// A message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// The subject, such as `orders.eu.placed`.
    pub subject: String,
    /// The body.
    pub body: Vec<u8>,
    /// The id of a durable message; `None` for a live one.
    pub id: Option<MessageId>,
}

/// The id of a durable message, which stays the same across redeliveries.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct MessageId {
    /// The node or outbox that accepted the message.
    pub publisher: String,
    /// A number that increases with each message of that publisher.
    pub sequence: u64,
}

impl Message {
    /// A live message, for a test.
    pub fn new(subject: &str, body: impl Into<Vec<u8>>) -> Self {
        Self { subject: subject.into(), body: body.into(), id: None }
    }

    /// The body as text.
    pub fn text(&self) -> Result<&str> {
        str::from_utf8(&self.body)
            .map_err(|_| Error::invalid(format!("the message on `{}` is not UTF-8", self.subject)))
    }

    /// Parses the body as JSON.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T> {
        serde_json::from_slice(&self.body).map_err(|why| {
            Error::invalid(format!(
                "the message on `{}` is not the expected JSON: {why}",
                self.subject
            ))
        })
    }
}

/// Encodes a body as JSON.
pub fn json(value: &impl Serialize) -> Result<Vec<u8>> {
    Ok(serde_json::to_vec(value)?)
}

/// Sends a message to the subscribers that are reachable now, at most once.
pub fn publish(subject: &str, body: impl AsRef<[u8]>) -> Result<()> {
    backend::publish(subject, body.as_ref())
}

/// Stores a message until every group has handled it. In a transaction on the provider's `outbox`, it commits with that
/// transaction.
pub fn publish_durable(subject: &str, body: impl AsRef<[u8]>) -> Result<MessageId> {
    backend::publish_durable(subject, body.as_ref())
}

/// Sends a live message, and returns the first reply.
pub fn request(subject: &str, body: impl AsRef<[u8]>, timeout: Duration) -> Result<Vec<u8>> {
    backend::request(subject, body.as_ref(), timeout)
}

/// Whether the sender of the message that is being handled waits for a [`reply`].
pub fn is_request() -> bool {
    backend::is_request()
}

/// Replies to the request that is being handled.
pub fn reply(body: impl AsRef<[u8]>) -> Result<()> {
    backend::reply(body.as_ref())
}

/// The site at which the message that is being handled was published, as [`send`] accepts it, if that is known.
pub fn origin() -> Option<String> {
    crate::backend::outbox::origin()
}

/// The app through whose provider the message that is being handled was published, if that is known.
pub fn origin_app() -> Option<String> {
    crate::backend::outbox::origin_app()
}

/// Fails the message that is being handled for good, whatever the handler returns. A durable message is parked at once.
///
/// It always returns an error, as in `message.json().or_else(messages::reject)?`.
pub fn reject<T>(reason: impl Display) -> Result<T> {
    let reason = reason.to_string();
    crate::backend::outbox::reject(&reason)?;
    Err(Error::other(reason))
}

pub(crate) const NO_MESSAGE: &str = "can't reject a message outside of its handler";
pub(crate) const NO_REQUEST: &str =
    "can't reply, since the message is not a request: check `is_request` first";
pub(crate) const ALREADY_REPLIED: &str = "can't reply to a request twice";

/// Exports a `fn(Message) -> Result<(), impl Display>` as the message handler. After an error, a durable message is
/// redelivered.
#[macro_export]
macro_rules! message_handler {
    ($handler:expr) => {
        $crate::export_handler!(messages, Message, $handler);
    };
}
