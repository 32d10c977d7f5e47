//! The messages of `wattle:messaging/producer`, between a publisher's node and the node of a
//! component that acts as the provider.

use serde::{Deserialize, Serialize};

use crate::id::Subject;
use crate::message::{MAX_BODY, MessageId};

/// A message to be published.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishRequest {
    /// The subject.
    pub subject: Subject,
    /// The body.
    pub body: Vec<u8>,
    /// Whether it is to be kept until it is handled.
    pub durable: bool,
}

/// The id of a durable message, or `None` for a live one.
pub type PublishReply = Result<Option<MessageId>, PublishError>;

/// An error from publishing a message, with a description. The component sees the
/// `wattle:messaging/types.error` of the same name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum PublishError {
    /// The subject is invalid.
    #[error("{0}")]
    BadSubject(String),
    /// A rule refuses it.
    #[error("{0}")]
    NotAllowed(String),
    /// It is too large.
    #[error("{0}")]
    TooLarge(String),
    /// The queue is full.
    #[error("{0}")]
    Full(String),
    /// Anything else.
    #[error("{0}")]
    Other(String),
}

impl PublishRequest {
    /// Checks the size limit of a message. Both sides check.
    pub fn check(&self) -> Result<(), PublishError> {
        match self.body.len() {
            size if size > MAX_BODY => Err(PublishError::TooLarge(format!(
                "the message has {size} bytes, where at most {MAX_BODY} are allowed"
            ))),
            _ => Ok(()),
        }
    }

    /// The contract function that the request corresponds to.
    pub fn function(&self) -> &'static str {
        if self.durable { "publish-durable" } else { "publish" }
    }
}
