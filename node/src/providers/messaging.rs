//! Brokers of messages outside of the mesh, whatever protocol they speak.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::sync::mpsc;
use wattle_contracts::id::{Subject, SubjectPattern};
use wattle_contracts::message::MessageId;

/// The header or property by which a mesh knows again what its own bridges have brought to a broker.
#[cfg(any(feature = "amqp", feature = "mqtt", feature = "nats"))]
pub(crate) const MARK: &str = "Wattle-Mesh";

/// How many messages of a broker may wait to be taken in. Of those that it wants to have acknowledged, it must be asked
/// for no more than half as many at a time.
pub(crate) const MAX_INCOMING: usize = 256;

/// A broker, as one provider uses it.
pub(crate) trait Broker: Send + Sync {
    /// Whether no more than one node may be connected for a provider at a time.
    fn is_exclusive(&self) -> bool;

    /// Connects, and passes on what the broker has for this provider, as long as this is polled and the connection
    /// lasts. Returns why it ended.
    fn serve(&self, session: Session) -> BoxFuture<'_, String>;

    /// Gives the broker a message, over the connection of [`Broker::serve`]. One with an id is kept there when this
    /// returns.
    fn publish(&self, message: Outgoing) -> BoxFuture<'_, Result<(), NotPublished>>;

    /// Whether it answers and lets this node in; why not, for an operator.
    fn check(&self) -> BoxFuture<'_, Result<(), String>>;
}

/// What a connection is for.
pub(crate) struct Session {
    /// The name by which the broker knows this provider of this mesh, on whatever node: letters, digits, `-` and `_`.
    pub(crate) name: String,
    /// The messages that are asked for.
    pub(crate) patterns: BTreeSet<SubjectPattern>,
    /// Where they go. It has room for [`MAX_INCOMING`].
    pub(crate) incoming: mpsc::Sender<Incoming>,
    /// Called once the broker has let this node in, and knows what it asks for.
    pub(crate) connected: Box<dyn FnOnce() + Send>,
}

/// A message that a broker has brought.
pub(crate) struct Incoming {
    /// Its subject as the broker has it.
    pub(crate) name: String,
    /// The same in the mesh; none if it can't be said there.
    pub(crate) subject: Option<Subject>,
    pub(crate) body: Bytes,
    /// The mesh whose bridge had taken it to the broker.
    pub(crate) mark: Option<String>,
    /// Tells the broker that it need not keep the message; none where it does not.
    pub(crate) acknowledge: Option<BoxFuture<'static, ()>>,
}

/// A message for a broker.
#[derive(Debug, Clone)]
pub(crate) struct Outgoing {
    pub(crate) subject: Subject,
    pub(crate) body: Bytes,
    /// None for a live message.
    pub(crate) id: Option<MessageId>,
    /// This mesh, if a bridge takes it there.
    pub(crate) mark: Option<String>,
}

/// Why a broker does not have a message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NotPublished {
    /// It is away, or has no room. The same message may be taken later.
    #[error("{0}")]
    Away(String),
    /// It does not take this message.
    #[error("{0}")]
    Refused(String),
}
