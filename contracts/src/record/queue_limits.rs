//! The retention and the size of a messaging provider's queue.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The limits of the durable messages that a node holds for one provider. The node's flags apply where one is unset.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct QueueLimits {
    /// The time for which a message is kept.
    pub keep: Option<Retention>,
    /// The maximum number of messages.
    pub max_messages: Option<u32>,
    /// The maximum total size, in bytes.
    pub max_bytes: Option<u64>,
}

/// The time for which an unhandled message is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Retention {
    /// It expires after this many milliseconds.
    Millis(u64),
    /// It never expires.
    UntilHandled,
}

impl QueueLimits {
    /// The upper bound of `max_messages`, since each message takes memory.
    pub const MAX_MESSAGES: u32 = 10_000_000;

    /// Whether no limit is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether the provider has space of its own, apart from the space that a node's apps share.
    pub fn has_own_space(&self) -> bool {
        self.max_messages.is_some() || self.max_bytes.is_some()
    }

    /// The age at which a message expires, on a node whose own limit is `default`.
    pub fn max_age(&self, default: Duration) -> Duration {
        match self.keep {
            None => default,
            Some(Retention::Millis(millis)) => Duration::from_millis(millis),
            Some(Retention::UntilHandled) => Duration::MAX,
        }
    }
}
