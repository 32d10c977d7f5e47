//! The limits on stored records and on messages.

/// The limits on a node's stored records and on its messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum number of records, including tombstones.
    pub records: usize,
    /// Maximum total encoded size of the records, in bytes.
    pub bytes: usize,
    /// The longest message, in bytes. A single record may be longer.
    pub message_bytes: usize,
    /// Maximum size of the response to one message, in bytes. The rest follows in the next round.
    pub answer_bytes: usize,
    /// Maximum number of superseded writes across all keys. The latest are kept.
    pub history: usize,
    /// Maximum number of superseded writes of one key.
    pub history_per_key: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            records: 200_000,
            bytes: 256 * 1024 * 1024,
            message_bytes: 256 * 1024,
            answer_bytes: 1024 * 1024,
            history: 2_048,
            history_per_key: 8,
        }
    }
}
