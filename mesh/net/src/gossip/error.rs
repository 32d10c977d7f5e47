//! Refusals of gossip messages.

/// The reason why a gossip message is not passed to chitchat.
#[derive(Debug, thiserror::Error)]
pub enum GossipError {
    /// The message has this many bytes, which is too many.
    #[error("the message is too large ({0} bytes)")]
    TooLarge(usize),
    /// The delta has too many blocks.
    #[error("the delta has more than {} blocks", super::delta::MAX_BLOCKS)]
    TooManyBlocks,
    /// A block can't be decompressed.
    #[error("failed to decompress a block: {0}")]
    Decompress(std::io::Error),
    /// The message is truncated, or has a field that no honest peer sends.
    #[error("{0}")]
    Malformed(&'static str),
    /// Chitchat's decoder rejects a field.
    #[error("{0}")]
    Decode(anyhow::Error),
}
