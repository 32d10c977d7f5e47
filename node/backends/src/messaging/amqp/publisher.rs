//! Publishes over the connection of a session.

use std::io;
use std::sync::Arc;

use lapin::options::{BasicPublishOptions, ConfirmSelectOptions};
use lapin::protocol::AMQPSoftError;
use lapin::types::{AMQPValue, FieldTable, ShortString};
use lapin::{BasicProperties, Channel, Confirmation};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use wattle_node_providers::messaging::{NotPublished, Outgoing};

use super::error::in_time;
use super::problems::{Problem, Problems};
use super::transport::AmqpLink;
use crate::messaging::MARK;

/// The delivery modes of messages that are lost in a restart of the broker, and of those that are not.
pub(super) const TRANSIENT: u8 = 1;
pub(super) const PERSISTENT: u8 = 2;

/// Maximum number of durable messages that await their confirmation.
const MAX_UNCONFIRMED: usize = 64;

/// A broker refuses a message by closing its channel, which fails all unconfirmed messages on it. So each durable
/// message has a channel to itself: no other uses up its tries.
pub(super) struct Publisher {
    pub(super) link: AmqpLink,
    exchange: ShortString,
    problems: Arc<Problems>,
    idle: Mutex<Vec<Channel>>,
    unconfirmed: Semaphore,
    /// The channel that all live messages share.
    live: tokio::sync::Mutex<Option<Channel>>,
    /// Cancelled when the exchange turns out to be missing. The next session creates it.
    pub(super) exchange_deleted: CancellationToken,
}

impl Publisher {
    pub(super) fn new(link: AmqpLink, exchange: ShortString, problems: Arc<Problems>) -> Self {
        Self {
            link,
            exchange,
            problems,
            idle: Mutex::default(),
            unconfirmed: Semaphore::new(MAX_UNCONFIRMED),
            live: tokio::sync::Mutex::default(),
            exchange_deleted: CancellationToken::new(),
        }
    }

    pub(super) async fn publish(&self, message: Outgoing) -> Result<(), NotPublished> {
        let at = &self.problems.at;
        let away = |why: &str| NotPublished::Away(format!("{at}: {why}"));
        let refused = |why: &str| NotPublished::Refused(format!("{at}: {why}"));
        // Each attempt would be buffered, and be delivered when the alarm ends.
        if self.link.connection.status().blocked() {
            return Err(away("it blocks publishers, since it is low on memory or disk space"));
        }
        let (subject, exchange) = (&message.subject, &self.exchange);
        let key =
            ShortString::try_new(subject.as_str()).map_err(|error| refused(&error.to_string()))?;
        let error = match in_time(self.send(key, &message)).await {
            Ok(confirmation) => {
                self.problems.set(Problem::Publishing, None);
                return match confirmation {
                    Confirmation::Ack(None) | Confirmation::NotRequested => Ok(()),
                    Confirmation::Ack(Some(_)) => Err(refused(&format!(
                        "no queue is bound to the exchange `{exchange}` for `{subject}`, so nothing keeps the \
                         message: bind one, or publish live messages"
                    ))),
                    // The other queues have it, and get a copy with each try.
                    Confirmation::Nack(_) => Err(refused(&format!(
                        "a queue for `{subject}` has rejected the message: it is full, or has failed"
                    ))),
                };
            }
            Err(error) => error,
        };
        let why = error.to_string();
        Err(match error.refusal() {
            None => away(&why),
            Some(AMQPSoftError::NOTFOUND) => {
                self.exchange_deleted.cancel();
                away(&why)
            }
            Some(AMQPSoftError::ACCESSREFUSED) => {
                let problem = format!("it refused the latest message: {why}");
                self.problems.set(Problem::Publishing, Some(problem));
                refused(&why)
            }
            Some(_) => refused(&why),
        })
    }

    async fn send(&self, key: ShortString, message: &Outgoing) -> lapin::Result<Confirmation> {
        let is_durable = message.id.is_some();
        let options =
            BasicPublishOptions { mandatory: is_durable, ..BasicPublishOptions::default() };
        let (exchange, properties) = (self.exchange.clone(), properties(message));
        if !is_durable {
            let channel = self.live_channel().await?;
            return channel
                .basic_publish(exchange, key, options, &message.body, properties)
                .await?
                .await;
        }
        let _permit = self.unconfirmed.acquire().await.map_err(io::Error::other)?;
        let idle = self.idle().pop().filter(|channel| channel.status().connected());
        let channel = match idle {
            Some(channel) => channel,
            None => self.open_channel().await?,
        };
        let sent = channel.basic_publish(exchange, key, options, &message.body, properties).await?;
        let confirmation = sent.await?;
        self.idle().push(channel);
        Ok(confirmation)
    }

    async fn live_channel(&self) -> lapin::Result<Channel> {
        let mut live = self.live.lock().await;
        match live.as_ref().filter(|channel| channel.status().connected()) {
            Some(channel) => Ok(channel.clone()),
            None => Ok(live.insert(self.open_channel().await?).clone()),
        }
    }

    async fn open_channel(&self) -> lapin::Result<Channel> {
        let channel = self.link.connection.create_channel().await?;
        channel.confirm_select(ConfirmSelectOptions::default()).await?;
        Ok(channel)
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Channel>> {
        self.idle.lock()
    }
}

fn properties(message: &Outgoing) -> BasicProperties {
    let mode = if message.id.is_some() { PERSISTENT } else { TRANSIENT };
    let mut properties = BasicProperties::default().with_delivery_mode(mode);
    // Consumers can recognise a repeated message by it.
    if let Some(Ok(id)) = message.id.map(|id| ShortString::try_new(id.to_string())) {
        properties = properties.with_message_id(id);
    }
    if let Some(mark) = message.mark.clone() {
        let mut headers = FieldTable::default();
        headers.insert(MARK.into(), AMQPValue::LongString(mark.into()));
        properties = properties.with_headers(headers);
    }
    properties
}
