//! The limits, expiry and retry settings of an outbox.

use std::time::Duration;

use wattle_contracts::record::Retries;

/// Interval of the check for expired messages.
pub const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Delay after a failure to store which messages are settled.
pub const DISK_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The settings of an [`Outbox`](super::Outbox).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// Maximum total size of the messages, in bytes.
    pub max_bytes: u64,
    /// Maximum number of messages. Each also takes about a hundred bytes of memory.
    pub max_messages: usize,
    /// Maximum age of a message, unless its provider sets `keep`.
    pub max_age: Duration,
    /// Number of handler failures after which a message is parked.
    pub tries: u32,
    /// Backoff after the first failure.
    pub first_retry: Duration,
    /// Maximum backoff between two tries.
    pub last_retry: Duration,
    /// Maximum number of a group's messages that a receiver must remember: those sent but not known
    /// to be settled, and without envelopes also those settled while an older one is not.
    pub window: usize,
    /// Maximum number of a group's subjects in flight at once.
    pub lanes: usize,
    /// Maximum number of messages in one delivery.
    pub batch: usize,
    /// Size in bytes above which no further message is added to a delivery.
    pub batch_bytes: usize,
    /// Time to wait for a node that may have handled messages before they go to another node. It
    /// applies while the node is unreachable, or keeps responding that the component does not run
    /// there.
    pub move_after: Duration,
}

impl Config {
    /// The settings for a subscription with these `retries`.
    pub(super) fn with(&self, retries: Retries) -> Self {
        let first_retry = retries.backoff_millis.map_or(self.first_retry, Duration::from_millis);
        let last_retry = retries.max_backoff_millis.map(Duration::from_millis);
        Self {
            tries: retries.attempts.unwrap_or(self.tries),
            first_retry,
            last_retry: last_retry.unwrap_or(self.last_retry.max(first_retry)),
            ..self.clone()
        }
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            max_bytes: 256 << 20,
            max_messages: 100_000,
            max_age: Duration::from_secs(7 * 24 * 3600),
            tries: 16,
            first_retry: Duration::from_millis(200),
            last_retry: Duration::from_secs(60),
            window: 256,
            lanes: 16,
            batch: 64,
            batch_bytes: 256 << 10,
            move_after: Duration::from_secs(30),
        }
    }
}
