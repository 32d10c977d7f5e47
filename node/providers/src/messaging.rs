//! The interface between a node and an external message broker, whatever its protocol.

pub mod patterns;
mod process;
mod report;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::sync::mpsc;
use wattle_contracts::id::{Subject, SubjectPattern};
use wattle_contracts::message::{MessageId, MessageRequestError, RequestFailure};

pub use self::report::{DropReason, SessionReporter};
use crate::error::BackendError;

/// Capacity of [`Session::incoming`]. A backend asks its broker for at most half as many unacknowledged messages.
pub const MAX_INCOMING: usize = 256;

/// A broker, as one provider uses it.
pub trait Broker: Send + Sync {
    /// Whether at most one node may be connected for a provider at a time.
    fn is_exclusive(&self) -> bool;

    /// Connects, and passes on the provider's messages for as long as this is polled and the connection lasts. Returns
    /// the reason for its end. The node then shows the provider as failing, and calls this again within seconds.
    fn serve(&self, session: Session) -> BoxFuture<'_, BackendError>;

    /// Publishes a message over the connection of [`Broker::serve`], in bounded time. The broker has stored a message
    /// with an id when this succeeds.
    fn publish(&self, message: Outgoing) -> BoxFuture<'_, Result<(), NotPublished>>;

    /// Sends a live message as a request, and returns the first reply. The default implementation refuses it.
    fn request(
        &self,
        _message: Outgoing,
        _timeout: Duration,
    ) -> BoxFuture<'_, Result<Bytes, MessageRequestError>> {
        let why = "its broker does not carry requests: use the backend `nats`, or a provider without a backend";
        Box::pin(async move { Err(RequestFailure::Unsupported.because(why)) })
    }

    /// Checks that the broker responds and accepts the login, without disturbing a session.
    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>>;

    /// Receives the settings of an earlier manifest, before [`Broker::serve`]. A backend needs them if a change of its
    /// settings leaves subscriptions that still feed its session.
    fn note_former_settings(&self, _settings: &BTreeMap<String, String>) {}
}

/// The parameters of one connection. The node starts a new session whenever patterns, settings or secrets change.
pub struct Session {
    /// The provider's name on the broker, the same on all nodes of a mesh: letters, digits, `-` and `_`.
    pub name: String,
    /// The patterns to subscribe to. They may overlap, and the backend passes each message on once: see [`patterns`].
    /// It may pass on messages that match none of them; the node acknowledges, drops and counts those.
    pub patterns: BTreeSet<SubjectPattern>,
    /// All patterns that a session of this name may have subscribed to, on any node: those of earlier manifests and of
    /// the present one, both as written and as [`patterns::disjoint`] merges them.
    ///
    /// The backend first subscribes to what it needs now, and then removes the filters, consumers or bindings of the
    /// rest of these, most of which no longer exist. It removes no others: they may belong to a manifest that this
    /// node has not seen yet. If `patterns` is empty and this is not, the last subscriber or the provider was removed,
    /// and the backend also removes its queue or stored session.
    pub former: BTreeSet<SubjectPattern>,
    /// The queue of received messages, with room for [`MAX_INCOMING`].
    ///
    /// A full queue is backpressure, and may last for hours. The backend waits (`send().await`), keeps the connection
    /// alive, and lets publishing continue. If its protocol cannot pause the broker, it buffers a bounded amount. Beyond
    /// that, it drops only messages without an acknowledgement, and reports each as [`DropReason::Overflow`].
    pub incoming: mpsc::Sender<Incoming>,
    /// Called once the broker has accepted the login, and the subscriptions are in place or reported as refused.
    pub connected: Box<dyn FnOnce() + Send>,
    /// Takes dropped messages, and problems that do not end the session.
    pub report: SessionReporter,
}

/// A message received from a broker.
pub struct Incoming {
    /// Its subject or topic on the broker.
    pub name: String,
    /// Its subject in the mesh, as [`BrokerName`](wattle_contracts::id::BrokerName) derives it from the name.
    pub subject: Subject,
    /// Whether the subject lacks a part of the name. The node parks such a message, or drops a live one.
    pub is_shortened: bool,
    /// The payload as the broker delivered it. The node parks a durable message that is too large.
    pub body: Bytes,
    /// The mesh whose bridge published it.
    pub mark: Option<String>,
    /// Acknowledges the message; `None` for a live one. The node awaits these in the order of arrival.
    pub acknowledge: Option<BoxFuture<'static, ()>>,
    /// Sends a reply, if the message is a live request.
    pub reply: Option<SendReply>,
}

/// Sends a reply to a broker's client, in bounded time and without a confirmation.
pub type SendReply = Box<dyn Fn(Bytes) -> BoxFuture<'static, ()> + Send + Sync>;

/// A message for a broker.
#[derive(Debug, Clone)]
pub struct Outgoing {
    /// The subject in the mesh, which the backend maps to its own subject or topic.
    pub subject: Subject,
    /// The payload, published unchanged.
    pub body: Bytes,
    /// None for a live message.
    pub id: Option<MessageId>,
    /// This mesh, if a bridge takes it there.
    pub mark: Option<String>,
}

/// The reason why a message was not published.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotPublished {
    /// The broker is unreachable, or has no room for any message. No try is counted, and the message is sent again.
    #[error("{0}")]
    Away(String),
    /// The broker is reachable and does not accept this message: its size, its subject, a missing permission, or an
    /// error that the backend does not know. This counts as a try, and the message is parked after the last one.
    #[error("{0}")]
    Refused(String),
}
