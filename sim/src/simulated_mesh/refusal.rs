//! The reasons why a step of a scenario is not made.

use wattle_contracts::id::{ComponentId, LocalName};

/// The reason why a step of a scenario is not made, or leads nowhere.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StepRefusal {
    /// None of its nodes is up.
    #[error("none of its nodes is up")]
    NodesDown,
    /// Its node is draining.
    #[error("its node is stopping")]
    Stopping,
    /// This caller runs on none of its nodes.
    #[error("{0} runs on none of its nodes")]
    NoCaller(ComponentId),
    /// None of its nodes has a session with the broker of this provider.
    #[error("none of its nodes is connected to the broker of {0}")]
    NoSession(ComponentId),
    /// The key of an edit is invalid.
    #[error("its key is invalid")]
    InvalidKey,
    /// The node refuses the message, with this explanation.
    #[error("{0}")]
    MessageRefused(String),
    /// The message has no subscriber.
    #[error("nothing subscribes to it in the mesh")]
    NoSubscriber,
    /// The message from the broker of this provider has no subscriber.
    #[error("nothing subscribes to it with `from = \"{0}\"`, or over a bridge")]
    NoBrokerSubscriber(LocalName),
}
