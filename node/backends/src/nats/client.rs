//! The task that reads and writes a connection, and the handles through which it is used.
//!
//! Reading never waits for a subscriber or for writing, so pings are answered and errors arrive while the node is behind.

use std::collections::{HashMap, VecDeque};
use std::convert::Infallible;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use async_nats::{HeaderMap, Message};
use bytes::{Bytes, BytesMut};
use futures::Stream;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::{Notify, mpsc};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use super::connection::Events;
use super::error::Error;
use super::link::NatsLink;
use super::protocol::{self, Operation, PING, PONG};

/// Interval of pings to a silent server, and the number of such intervals after which the connection ends.
const PING_INTERVAL: Duration = Duration::from_secs(4);
const MAX_SILENT_INTERVALS: u32 = 3;
/// Size of the unwritten operations at which further messages wait, in bytes.
const MAX_UNWRITTEN_BYTES: usize = 16 << 20;
/// Size of one read, and the size up to which operations are written together, in bytes.
const BUFFER_BYTES: usize = 64 << 10;
/// Maximum number of messages that wait for one subscriber. The server can't be paused, so further ones are lost.
const MAX_UNREAD_MESSAGES: usize = 65_536;
/// The id of the subscription that receives the replies to all requests.
const REPLIES: u64 = 0;

/// A connection, which closes when this and its subscribers are dropped. It never reconnects.
pub(super) struct Client {
    shared: Arc<Shared>,
    /// The start of all its inboxes.
    prefix: String,
    max_payload: usize,
    _task: AbortOnDropHandle<()>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    has_output: Notify,
    has_room: Notify,
}

#[derive(Default)]
struct State {
    output: VecDeque<Bytes>,
    output_bytes: usize,
    /// The subscribers, by the id of their subscription or request.
    subscribers: HashMap<u64, mpsc::Sender<Message>>,
    last_id: u64,
    receives_replies: bool,
}

/// The messages of a subscription, or the reply to a request.
pub(crate) struct Subscriber {
    client: Arc<Client>,
    id: u64,
    /// Whether the server knows `id` as a subscription.
    is_subscribed: bool,
    messages: mpsc::Receiver<Message>,
}

impl Client {
    pub(super) fn start(link: NatsLink, events: Arc<Events>) -> Arc<Self> {
        let NatsLink { stream, input, max_payload } = link;
        let shared = Arc::<Shared>::default();
        let driven = Arc::clone(&shared);
        let task = tokio::spawn(async move {
            let (reader, writer) = tokio::io::split(stream);
            let Err(error) = tokio::select! {
                failed = driven.read(reader, input, &events) => failed,
                failed = driven.write(writer) => failed,
            };
            events.end(&error.to_string());
        });

        let prefix = format!("_INBOX.{:032x}", rand::random::<u128>());
        Arc::new(Self { shared, prefix, max_payload, _task: AbortOnDropHandle::new(task) })
    }

    /// A subject to which nothing subscribes yet.
    pub(super) fn new_inbox(&self) -> String {
        format!("{}-{}", self.prefix, self.shared.state.lock().next_id())
    }

    /// Subscribes to `pattern`, optionally as a member of a queue group.
    pub(super) fn subscribe(
        self: &Arc<Self>,
        pattern: &str,
        group: Option<&str>,
    ) -> Result<Subscriber, Error> {
        let mut subscriber = self.subscriber(MAX_UNREAD_MESSAGES);
        self.shared.push(protocol::encode_subscribe(pattern, group, subscriber.id)?);
        subscriber.is_subscribed = true;
        Ok(subscriber)
    }

    /// A subject for one reply, and its receiver. All of them share one subscription.
    pub(super) fn expect_reply(self: &Arc<Self>) -> Result<(String, Subscriber), Error> {
        let subscriber = self.subscriber(1);
        let mut state = self.shared.state.lock();
        // Under one lock, so that no other request is written before the subscription.
        if !state.receives_replies {
            state.push(protocol::encode_subscribe(&format!("{}.*", self.prefix), None, REPLIES)?);
            state.receives_replies = true;
        }
        drop(state);
        Ok((format!("{}.{}", self.prefix, subscriber.id), subscriber))
    }

    /// Queues a message, once there is room. That may never be the case after the connection has ended.
    pub(super) async fn publish(
        &self,
        subject: &str,
        reply: Option<&str>,
        headers: &HeaderMap,
        body: &[u8],
    ) -> Result<(), Error> {
        let message = protocol::encode_message(subject, reply, headers, body, self.max_payload)?;
        loop {
            let mut room = pin!(self.shared.has_room.notified());
            room.as_mut().enable();
            if self.shared.state.lock().output_bytes < MAX_UNWRITTEN_BYTES {
                self.shared.push(message);
                return Ok(());
            }
            room.await;
        }
    }

    fn subscriber(self: &Arc<Self>, capacity: usize) -> Subscriber {
        let (sender, messages) = mpsc::channel(capacity);
        let mut state = self.shared.state.lock();
        let id = state.next_id();
        state.subscribers.insert(id, sender);
        Subscriber { client: Arc::clone(self), id, is_subscribed: false, messages }
    }
}

impl Stream for Subscriber {
    type Item = Message;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Message>> {
        self.messages.poll_recv(cx)
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        self.client.shared.state.lock().subscribers.remove(&self.id);
        if self.is_subscribed {
            self.client.shared.push(protocol::encode_unsubscribe(self.id));
        }
    }
}

impl Shared {
    fn push(&self, operation: Bytes) {
        self.state.lock().push(operation);
        self.has_output.notify_one();
    }

    /// Queues a ping or a pong, which must not wait behind a backlog.
    fn push_first(&self, operation: Bytes) {
        let mut state = self.state.lock();
        state.output_bytes += operation.len();
        state.output.push_front(operation);
        self.has_output.notify_one();
    }

    async fn read(
        &self,
        mut reader: impl AsyncRead + Unpin,
        mut input: BytesMut,
        events: &Events,
    ) -> Result<Infallible, Ended> {
        let mut silent_intervals = 0;
        loop {
            while let Some(operation) = protocol::decode(&mut input)? {
                match operation {
                    Operation::Message(subscription, message) => self.route(subscription, message),
                    Operation::Ping => self.push_first(PONG),
                    Operation::Error(text) => events.handle_error(&text),
                    Operation::Info(_) | Operation::Ok | Operation::Pong => {}
                }
            }

            // Waiting messages share the buffer, so a new one for each read would multiply their memory.
            if input.len() == input.capacity() {
                input.reserve(BUFFER_BYTES);
            }
            match timeout(PING_INTERVAL, reader.read_buf(&mut input)).await {
                Ok(Ok(0)) => return Err(Ended::Closed),
                Ok(Ok(_)) => silent_intervals = 0,
                Ok(Err(error)) => return Err(error.into()),
                Err(_) if silent_intervals + 1 == MAX_SILENT_INTERVALS => {
                    return Err(Ended::Silent);
                }
                Err(_) => {
                    silent_intervals += 1;
                    self.push_first(PING);
                }
            }
        }
    }

    fn route(&self, subscription: u64, message: Message) {
        let id = match subscription {
            REPLIES => message.subject.rsplit('.').next().and_then(|id| id.parse().ok()),
            id => Some(id),
        };
        let state = self.state.lock();
        if let Some(subscriber) = id.and_then(|id| state.subscribers.get(&id)) {
            _ = subscriber.try_send(message);
        }
    }

    async fn write(&self, mut writer: impl AsyncWrite + Unpin) -> Result<Infallible, Ended> {
        loop {
            let bytes = self.state.lock().take_output();
            if bytes.is_empty() {
                self.has_output.notified().await;
                continue;
            }
            self.has_room.notify_waiters();
            writer.write_all(&bytes).await?;
            writer.flush().await?;
        }
    }
}

impl State {
    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn push(&mut self, operation: Bytes) {
        self.output_bytes += operation.len();
        self.output.push_back(operation);
    }

    /// Takes the operations for one write.
    fn take_output(&mut self) -> Vec<u8> {
        let mut bytes = Vec::new();
        while bytes.len() < BUFFER_BYTES
            && let Some(operation) = self.output.pop_front()
        {
            bytes.extend_from_slice(&operation);
        }
        self.output_bytes -= bytes.len();
        bytes
    }
}

/// The reason why the task has ended.
#[derive(Debug, thiserror::Error)]
enum Ended {
    #[error("closed")]
    Closed,
    #[error("silent for too long")]
    Silent,
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Protocol(#[from] Error),
}
