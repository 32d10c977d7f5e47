//! The messages of `wattle:messaging/producer`, between the node of a publisher and that of a component in the place of
//! a provider.

use serde::{Deserialize, Serialize};

use crate::id::Subject;
use crate::message::{MAX_BODY, MessageId};

/// A message to be published.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishRequest {
    /// What it is about.
    pub subject: Subject,
    /// What it says.
    pub body: Vec<u8>,
    /// Whether it is to be kept until it is handled.
    pub durable: bool,
}

/// The name of a durable message; none for a live one.
pub type PublishReply = Result<Option<MessageId>, PublishError>;

/// Why a message was not published; the component sees the `wattle:messaging/types.error` of the
/// same name. With the reason in words.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum PublishError {
    /// What it was to be about is no subject.
    #[error("{0}")]
    BadSubject(String),
    /// A rule refuses it.
    #[error("{0}")]
    NotAllowed(String),
    /// It is too large.
    #[error("{0}")]
    TooLarge(String),
    /// Too much waits already.
    #[error("{0}")]
    Full(String),
    /// Anything else.
    #[error("{0}")]
    Other(String),
}

impl PublishRequest {
    /// Whether it keeps the bounds of every message. Asked on both sides.
    pub fn check(&self) -> Result<(), PublishError> {
        match self.body.len() {
            size if size > MAX_BODY => Err(PublishError::TooLarge(format!(
                "the message has {size} bytes, where {MAX_BODY} are allowed"
            ))),
            _ => Ok(()),
        }
    }

    /// The function of the contract that it is for.
    pub fn function(&self) -> &'static str {
        if self.durable { "publish-durable" } else { "publish" }
    }
}
