//! The exchange, the queue and the bindings of a provider on the broker.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use lapin::options::{
    BasicConsumeOptions, BasicQosOptions, ExchangeDeclareOptions, QueueBindOptions,
    QueueDeclareOptions, QueueDeleteOptions, QueuePurgeOptions,
};
use lapin::types::{AMQPValue, FieldTable, ShortString};
use lapin::{Channel, Connection, Consumer, ExchangeKind, Queue};
use tokio::time::sleep;
use wattle_contracts::id::SubjectPattern;
use wattle_node_providers::messaging::MAX_INCOMING;

use super::binding;
use super::error::{AmqpError, in_time};

/// Maximum number of messages that the broker sends before one is acknowledged.
const MAX_UNACKNOWLEDGED: u16 = 64;
const _: () = assert!(MAX_UNACKNOWLEDGED as usize * 2 <= MAX_INCOMING);
/// Time for which the broker keeps a queue without consumers, and the argument that sets it.
const MAX_ABSENCE_MILLISECONDS: i32 = 7 * 24 * 3600 * 1000;
const MAX_ABSENCE: &str = "x-expires";
/// Number of checks, and their interval, whether the other nodes have left a queue that is to be deleted.
const UNUSED_CHECKS: usize = 10;
const UNUSED_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// A binding of the provider's queue: an exchange and a pattern.
pub(super) type Binding = (ShortString, SubjectPattern);

/// Sends declarations over one connection.
pub(super) struct Topology<'a> {
    connection: &'a Connection,
    /// The broker closes it with each refusal.
    channel: Option<Channel>,
    queue: ShortString,
}

impl<'a> Topology<'a> {
    pub(super) fn new(connection: &'a Connection, queue: ShortString) -> Self {
        Self { connection, channel: None, queue }
    }

    async fn channel(&mut self) -> Result<Channel, AmqpError> {
        match self.channel.as_ref().filter(|channel| channel.status().connected()) {
            Some(channel) => Ok(channel.clone()),
            None => {
                Ok(self.channel.insert(in_time(self.connection.create_channel()).await?).clone())
            }
        }
    }

    /// Creates the exchange if it is missing. Using one that exists needs no permission to configure it.
    pub(super) async fn ensure_exchange(&mut self, name: &ShortString) -> Result<(), AmqpError> {
        match self.declare_exchange(name, true).await {
            Err(error) if error.is_not_found() => self.declare_exchange(name, false).await,
            found => found,
        }
    }

    /// Whether an exchange is known to compare binding keys literally. AMQP can't query an exchange's type, but RabbitMQ
    /// names it when it refuses another one, to a user who may configure the exchange.
    pub(super) async fn is_direct(&mut self, name: &ShortString) -> Result<bool, AmqpError> {
        match self.declare_exchange(name, false).await {
            Err(error) if error.refusal().is_some() => {
                Ok(error.to_string().contains("but current is 'direct'"))
            }
            declared => declared.map(|()| false),
        }
    }

    async fn declare_exchange(
        &mut self,
        name: &ShortString,
        passive: bool,
    ) -> Result<(), AmqpError> {
        let options = ExchangeDeclareOptions { durable: true, passive, ..Default::default() };
        let (channel, kind) = (self.channel().await?, ExchangeKind::Topic);
        in_time(channel.exchange_declare(name.clone(), kind, options, FieldTable::default())).await
    }

    /// Creates the queue if it is missing. An operator may have created it, with other arguments.
    pub(super) async fn ensure_queue(&mut self) -> Result<(), AmqpError> {
        match self.declare_queue(true).await {
            Err(error) if error.is_not_found() => self.declare_queue(false).await.map(drop),
            found => found.map(drop),
        }
    }

    async fn declare_queue(&mut self, passive: bool) -> Result<Queue, AmqpError> {
        let options = QueueDeclareOptions { durable: true, passive, ..Default::default() };
        let mut arguments = FieldTable::default();
        arguments.insert(MAX_ABSENCE.into(), AMQPValue::LongInt(MAX_ABSENCE_MILLISECONDS));
        let channel = self.channel().await?;
        in_time(channel.queue_declare(self.queue.clone(), options, arguments)).await
    }

    pub(super) async fn bind(&mut self, (exchange, pattern): &Binding) -> Result<(), AmqpError> {
        let (channel, queue) = (self.channel().await?, self.queue.clone());
        let (options, arguments) = (QueueBindOptions::default(), FieldTable::default());
        in_time(channel.queue_bind(queue, exchange.clone(), key(pattern)?, options, arguments))
            .await
    }

    /// Removes those of `bindings` that exist.
    pub(super) async fn unbind(&mut self, bindings: &BTreeSet<Binding>) -> Result<(), AmqpError> {
        for (exchange, pattern) in bindings {
            let (channel, queue) = (self.channel().await?, self.queue.clone());
            let request =
                channel.queue_unbind(queue, exchange.clone(), key(pattern)?, FieldTable::default());
            match in_time(request).await {
                Err(error) if error.is_not_found() => {}
                // A user who may not remove a binding could usually not create it either.
                Err(error) if error.refusal().is_some() => {
                    tracing::warn!(queue = %self.queue, %pattern, %error, "failed to remove an old binding, if it exists");
                }
                outcome => outcome?,
            }
        }
        Ok(())
    }

    /// Starts consuming, on a channel that no refusal of another request can close.
    pub(super) async fn consume(&self) -> Result<Consumer, AmqpError> {
        let channel = in_time(self.connection.create_channel()).await?;
        in_time(channel.basic_qos(MAX_UNACKNOWLEDGED, BasicQosOptions::default())).await?;
        let (tag, options) = (ShortString::default(), BasicConsumeOptions::default());
        in_time(channel.basic_consume(self.queue.clone(), tag, options, FieldTable::default()))
            .await
    }

    /// Deletes the queue, unless another node still consumes: that node either does this later, or has a newer manifest.
    /// A queue that an operator has created is only unbound and emptied.
    pub(super) async fn remove_queue(
        &mut self,
        bindings: &BTreeSet<Binding>,
    ) -> Result<(), AmqpError> {
        // Quorum queues don't support `if-unused`.
        if !self.becomes_unused().await? {
            return Ok(());
        }
        let queue = self.queue.clone();
        match self.declare_queue(false).await {
            Ok(_) => {
                let channel = self.channel().await?;
                in_time(channel.queue_delete(queue, QueueDeleteOptions::default())).await.map(drop)
            }
            Err(error) if error.refusal().is_some() => {
                self.unbind(bindings).await?;
                let channel = self.channel().await?;
                in_time(channel.queue_purge(queue, QueuePurgeOptions::default())).await.map(drop)
            }
            Err(error) => Err(error),
        }
    }

    /// Whether the queue exists, and soon has no consumer.
    async fn becomes_unused(&mut self) -> Result<bool, AmqpError> {
        for _ in 0..UNUSED_CHECKS {
            match self.declare_queue(true).await {
                Ok(queue) if queue.consumer_count() == 0 => return Ok(true),
                Ok(_) => sleep(UNUSED_CHECK_INTERVAL).await,
                Err(error) if error.is_not_found() => break,
                Err(error) => return Err(error),
            }
        }
        Ok(false)
    }
}

fn key(pattern: &SubjectPattern) -> io::Result<ShortString> {
    ShortString::try_new(binding::key(pattern)).map_err(io::Error::other)
}
