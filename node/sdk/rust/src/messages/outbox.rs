//! Messages to one site, and scheduled messages.

use std::time::{Duration, SystemTime};

use super::MessageId;
use crate::Result;
use crate::backend::outbox as backend;

/// A due time or a deadline. A `SystemTime` and a `Duration` convert to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Time {
    /// A time of the wall clock.
    At(SystemTime),
    /// A delay from now. The deadline of a scheduled message counts from its due time.
    After(Duration),
}

/// The only site to which a message travels. The site's name converts to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Destination {
    pub(crate) site: String,
    pub(crate) deadline: Option<Time>,
}

/// The state of a message to one site.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// The site has not confirmed it yet.
    Waiting,
    /// Every subscriber at the site has handled it.
    Handled,
    /// A handler has rejected it or failed too often, for this reason. An operator may still retry it.
    Parked(String),
    /// Its deadline or its provider's `keep` has passed.
    Expired,
    /// An operator has dropped it.
    Dropped,
    /// The outbox has no such message: it was not committed, or is no longer retained.
    Unknown,
}

impl Destination {
    /// The site with this name or id, or `LABEL=VALUE`.
    pub fn new(site: impl Into<String>) -> Self {
        Self { site: site.into(), deadline: None }
    }

    /// Sets the time after which no handler gets the message.
    #[must_use]
    pub fn deadline(self, time: impl Into<Time>) -> Self {
        Self { deadline: Some(time.into()), ..self }
    }
}

impl<T: AsRef<str>> From<T> for Destination {
    fn from(site: T) -> Self {
        Self::new(site.as_ref())
    }
}

impl From<SystemTime> for Time {
    fn from(time: SystemTime) -> Self {
        Self::At(time)
    }
}

impl From<Duration> for Time {
    fn from(delay: Duration) -> Self {
        Self::After(delay)
    }
}

/// Stores a message for the subscribers at one site. The provider needs an `outbox`, and the message commits with the
/// transaction that is open on it.
pub fn send(
    to: impl Into<Destination>,
    subject: &str,
    body: impl AsRef<[u8]>,
) -> Result<MessageId> {
    backend::send(to.into(), subject, body.as_ref())
}

/// The state of a message that [`send`] has stored, as far as its site has reported it.
pub fn outcome(id: &MessageId) -> Result<Outcome> {
    backend::outcome(id)
}

/// Stores a message that is published when it is `due`, and replaces a waiting one with the same `key`. The provider needs
/// an `outbox`, and the message commits with the transaction that is open on it.
pub fn schedule(
    key: &str,
    due: impl Into<Time>,
    subject: &str,
    body: impl AsRef<[u8]>,
) -> Result<()> {
    backend::schedule(key, due.into(), subject, body.as_ref(), None)
}

/// Like [`schedule`], for the subscribers at one site.
pub fn schedule_to(
    to: impl Into<Destination>,
    key: &str,
    due: impl Into<Time>,
    subject: &str,
    body: impl AsRef<[u8]>,
) -> Result<()> {
    backend::schedule(key, due.into(), subject, body.as_ref(), Some(to.into()))
}

/// Deletes the scheduled message with this key. Returns false if there is none, or if it is already published.
pub fn cancel(key: &str) -> Result<bool> {
    backend::cancel(key)
}
