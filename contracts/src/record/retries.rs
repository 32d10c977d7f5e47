//! The retry settings of a subscription.

use serde::{Deserialize, Serialize};

/// How often, and how soon, a failed durable message is delivered again. The node's defaults apply where one is unset.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Retries {
    /// The number of failures of the handler after which a message is parked.
    pub attempts: Option<u32>,
    /// The delay after the first failure, in milliseconds. It doubles with each further one.
    pub backoff_millis: Option<u64>,
    /// The longest delay between two attempts, in milliseconds.
    pub max_backoff_millis: Option<u64>,
}

impl Retries {
    /// The upper bound of `attempts`.
    pub const MAX_ATTEMPTS: u32 = 1_000_000;

    /// The longest delay between two attempts if `max_backoff` is unset, in milliseconds.
    pub const DEFAULT_MAX_BACKOFF_MILLIS: u64 = 60_000;

    /// Whether nothing is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
