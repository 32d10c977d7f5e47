//! Pulls the messages of one consumer, no faster than the node takes them.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use async_nats::{HeaderMap, Message, StatusCode, Subject};
use bytes::Bytes;
use futures::StreamExt as _;
use parking_lot::{Mutex, MutexGuard};
use serde_json::json;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval, sleep_until};
use wattle_node_providers::messaging::{Incoming, MAX_INCOMING};

use super::consumer::Consumer;
use crate::messaging::nats::closer::Closer;
use crate::messaging::nats::incoming;
use crate::nats::client::Subscriber;
use crate::nats::connection::{Connection, Denials};
use crate::nats::error::{Error, PermissionViolation};
use crate::nats::jetstream::{DeliveryPosition, pull_error};

/// Maximum number of unacknowledged messages that one node holds of a consumer.
const WINDOW: usize = MAX_INCOMING / 2;
/// Time after which the server ends a pull that is not complete.
const PULL_EXPIRY: Duration = Duration::from_secs(5);
/// Timeout for the response to a pull. The server ignores a pull from a consumer that does not exist.
const PULL_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval at which the server is told not to redeliver the messages that wait on this node.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

const ACKNOWLEDGED: Bytes = Bytes::from_static(b"+ACK");
const IN_PROGRESS: Bytes = Bytes::from_static(b"+WPI");

/// The messages that this node has received and not acknowledged.
#[derive(Default)]
struct Held {
    /// Their reply subjects, by sequence number.
    replies: Mutex<BTreeMap<u64, Subject>>,
    released: Notify,
}

impl Held {
    fn replies(&self) -> MutexGuard<'_, BTreeMap<u64, Subject>> {
        self.replies.lock()
    }
}

/// The duty to acknowledge one message. Dropping it hands the message back to the server.
struct Receipt {
    held: Arc<Held>,
    closer: Arc<Closer>,
    sequence: u64,
    /// `None` once the message is acknowledged.
    reply: Option<Subject>,
}

impl Receipt {
    async fn acknowledge(mut self) {
        if let Some(reply) = &self.reply
            && let Err(error) =
                self.closer.connection().send(reply, HeaderMap::new(), ACKNOWLEDGED).await
        {
            tracing::debug!(%error, "failed to acknowledge a message, so NATS will redeliver it");
        }
        self.reply = None;
    }
}

impl Drop for Receipt {
    fn drop(&mut self) {
        self.held.replies().remove(&self.sequence);
        self.held.released.notify_one();
        if let Some(reply) = self.reply.take() {
            self.closer.hand_back(self.sequence, reply);
        }
    }
}

/// The subjects of a consumer that the user's permissions must allow.
struct Subjects {
    inbox: String,
    pull: String,
    /// The prefix of acknowledgements.
    acknowledge: String,
}

impl Subjects {
    fn include(&self, denial: &PermissionViolation) -> bool {
        let subject = denial.subject();
        subject == self.inbox || subject == self.pull || subject.starts_with(&self.acknowledge)
    }
}

pub(super) struct Puller {
    consumer: Consumer,
    connection: Connection,
    subjects: Subjects,
    responses: Subscriber,
    denials: Denials,
    /// The number of messages that the current pull may still bring.
    requested: usize,
    deadline: Instant,
    /// Messages that wait for room in `queue`.
    received: VecDeque<Incoming>,
    queue: mpsc::Sender<Incoming>,
    held: Arc<Held>,
    progress: Interval,
    closer: Arc<Closer>,
}

impl Puller {
    /// Sends the first pull. Fails if the user may not pull or acknowledge.
    pub(super) async fn start(
        consumer: Consumer,
        closer: Arc<Closer>,
        queue: mpsc::Sender<Incoming>,
    ) -> Result<Self, Error> {
        let connection = closer.connection().clone();
        let denials = connection.denials();
        let (inbox, responses) = connection.inbox()?;
        let path = format!("{}.{}", consumer.stream, consumer.name);
        let subjects = Subjects {
            inbox,
            pull: connection.api_subject(&format!("CONSUMER.MSG.NEXT.{path}")),
            acknowledge: format!("$JS.ACK.{path}."),
        };
        // No message has this sequence number, so this only tests the permission.
        let nothing = format!("{}0.0.0.0.0", subjects.acknowledge);
        connection.send(&nothing, HeaderMap::new(), IN_PROGRESS).await?;
        let mut progress = interval(PROGRESS_INTERVAL);
        progress.set_missed_tick_behavior(MissedTickBehavior::Delay);
        progress.reset();
        let mut puller = Self {
            consumer,
            connection,
            subjects,
            responses,
            denials,
            requested: 0,
            deadline: Instant::now(),
            received: VecDeque::new(),
            queue,
            held: Arc::default(),
            progress,
            closer,
        };
        puller.pull().await?;
        puller.connection.round_trip().await?;
        match puller.denials.try_next(|denial| puller.subjects.include(denial)) {
            Some(denial) => Err(Error::Denied(denial)),
            None => Ok(puller),
        }
    }

    /// Passes on messages until the consumer fails. Returns it, with the position that this node reached.
    pub(super) async fn run(mut self) -> (Consumer, Error) {
        let Err(error) = self.receive().await;
        // The position includes the messages that were received.
        while let Some(message) = self.received.pop_front() {
            let _ = self.queue.send(message).await;
        }
        (self.consumer, error)
    }

    async fn receive(&mut self) -> Result<Infallible, Error> {
        loop {
            self.pull().await?;
            tokio::select! {
                biased;
                denial = self.denials.next(|denial| self.subjects.include(denial)) => {
                    return Err(Error::Denied(denial));
                }
                _ = self.progress.tick() => self.report_progress().await?,
                Ok(room) = self.queue.clone().reserve_owned(), if !self.received.is_empty() => {
                    if let Some(message) = self.received.pop_front() {
                        room.send(message);
                    }
                }
                Some(response) = self.responses.next() => self.handle(response).await?,
                () = self.held.released.notified(), if self.requested == 0 => {}
                () = sleep_until(self.deadline), if self.requested > 0 => self.handle_silence().await?,
            }
        }
    }

    /// Sends the next pull if the previous one has ended, and enough of the window is free.
    async fn pull(&mut self) -> Result<(), Error> {
        let room = WINDOW.saturating_sub(self.held.replies().len());
        if self.requested > 0 || room < WINDOW / 4 {
            return Ok(());
        }
        self.requested = room.min(self.consumer.max_batch.unwrap_or(room));
        self.deadline = Instant::now() + PULL_TIMEOUT;
        let request = json!({ "batch": self.requested, "expires": PULL_EXPIRY.as_nanos() });
        self.connection.pull(&self.subjects.pull, &self.subjects.inbox, request).await
    }

    async fn handle(&mut self, message: Message) -> Result<(), Error> {
        self.deadline = Instant::now() + PULL_TIMEOUT;
        let reply = match (message.status, &message.reply) {
            (None, Some(reply)) => reply.clone(),
            (Some(StatusCode::TIMEOUT | StatusCode::NOT_FOUND), _) => {
                self.requested = 0;
                return Ok(());
            }
            _ => return Err(pull_error(&message)),
        };
        self.requested = self.requested.saturating_sub(1);
        let sequence = DeliveryPosition::of(&message)?.stream_sequence;
        self.consumer.position = self.consumer.position.max(sequence);
        let inherited = self.consumer.inherited.as_ref();
        if inherited.is_some_and(|handled| handled.contains(&message.subject, sequence)) {
            return self.connection.send(&reply, HeaderMap::new(), ACKNOWLEDGED).await;
        }
        // A redelivery of a message that still waits here is acknowledged with the original.
        if self.held.replies().insert(sequence, reply.clone()).is_none() {
            let (held, closer) = (Arc::clone(&self.held), Arc::clone(&self.closer));
            let receipt = Receipt { held, closer, sequence, reply: Some(reply) };
            self.received.push_back(incoming(message, Some(Box::pin(receipt.acknowledge()))));
        }
        Ok(())
    }

    /// Finds out whether the consumer is gone, the pull was lost, or the line is busy with other messages.
    async fn handle_silence(&mut self) -> Result<(), Error> {
        let Consumer { stream, name, filter, .. } = &self.consumer;
        match Consumer::read(&self.connection, stream, name, filter).await {
            Ok(Some(_)) => self.requested = 0,
            Ok(None) => return Err(Error::Unexpected("the consumer was deleted".into())),
            Err(Error::Timeout(_)) => self.deadline = Instant::now() + PULL_TIMEOUT,
            Err(error) => return Err(error),
        }
        Ok(())
    }

    async fn report_progress(&mut self) -> Result<(), Error> {
        let replies: Vec<Subject> = self.held.replies().values().cloned().collect();
        for reply in replies {
            self.connection.send(&reply, HeaderMap::new(), IN_PROGRESS).await?;
        }
        Ok(())
    }
}
