//! The handle through which requests reach a connection.

use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};

use super::error::{Error, Reason};
use super::packet::{Limits, Message, Receipt};

/// The maximum number of messages that wait to be published.
const MAX_QUEUED: usize = 64;

/// Takes the broker's response, or the error that ended the connection before it.
pub(super) type Reply = oneshot::Sender<Result<Reason, Arc<Error>>>;

/// A request that does not wait behind messages. Each kind is bounded by its sender.
pub(super) enum Request {
    Subscribe(String, Reply),
    Unsubscribe(String, Reply),
    Ping(Reply),
    Acknowledge(Receipt),
}

/// The receiving ends of a [`Client`].
pub(super) struct Requests {
    pub(super) control: mpsc::UnboundedReceiver<Request>,
    /// A message with a reply is published with QoS 1.
    pub(super) messages: mpsc::Receiver<(Message, Option<Reply>)>,
}

#[derive(Clone)]
pub(super) struct Client {
    /// The server's name in errors.
    pub(super) at: Arc<str>,
    pub(super) limits: Limits,
    pub(super) control: mpsc::UnboundedSender<Request>,
    messages: mpsc::Sender<(Message, Option<Reply>)>,
}

impl Client {
    pub(super) fn new(at: Arc<str>, limits: Limits) -> (Self, Requests) {
        let (control, control_receiver) = mpsc::unbounded_channel();
        let (messages, message_receiver) = mpsc::channel(MAX_QUEUED);
        let requests = Requests { control: control_receiver, messages: message_receiver };
        (Self { at, limits, control, messages }, requests)
    }

    /// Sends a request at once, so that several keep their order and share a round trip.
    pub(super) fn request(&self, request: impl FnOnce(Reply) -> Request) -> Response {
        let (reply, response) = oneshot::channel();
        _ = self.control.send(request(reply));
        Response(response)
    }

    /// Queues a message with QoS 0.
    pub(super) async fn publish_live(&self, message: Message) -> Result<(), Error> {
        self.messages.send((message, None)).await.map_err(|_| Error::Stopped)
    }

    /// Publishes a message with QoS 1.
    pub(super) async fn publish_durable(&self, message: Message) -> Result<Reason, Arc<Error>> {
        let (reply, response) = oneshot::channel();
        _ = self.messages.send((message, Some(reply))).await;
        Response(response).wait().await
    }
}

/// The pending response to a request.
pub(super) struct Response(oneshot::Receiver<Result<Reason, Arc<Error>>>);

impl Response {
    pub(super) async fn wait(self) -> Result<Reason, Arc<Error>> {
        self.0.await.unwrap_or_else(|_| Err(Arc::new(Error::Stopped)))
    }
}
