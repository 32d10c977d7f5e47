//! The session of a provider: one connection that publishes, and one that consumes. A broker that is low on memory stops
//! reading from connections that publish, and would not get the acknowledgements that free its memory.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use lapin::message::Delivery;
use lapin::options::BasicAckOptions;
use lapin::types::{AMQPValue, ShortString};
use lapin::{Connection, Consumer, Event};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};
use wattle_contracts::id::{BrokerName, SubjectPattern};
use wattle_node_providers::messaging::{Incoming, Session};

use super::deliveries::ROUTING_KEY;
use super::error::AmqpError;
use super::problems::{Problem, Problems};
use super::publisher::{PERSISTENT, Publisher};
use super::topology::{Binding, Topology};
use super::transport::AmqpLink;
use super::{Amqp, DEFAULT_EXCHANGE, Server};
use crate::messaging::MARK;

/// Interval at which the bindings are declared again. This retries refused ones, and restores deleted ones.
const REBIND_INTERVAL: Duration = Duration::from_secs(5);
/// Interval between checks of a connection's state, since not every end is an event.
const STATE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Takes the connection away from publishers when the session ends.
struct Served<'a>(&'a Amqp);

impl Drop for Served<'_> {
    fn drop(&mut self) {
        *self.0.open.lock() = None;
    }
}

/// The bindings that a session needs, and those that earlier ones may have left.
struct Bindings {
    wanted: BTreeSet<Binding>,
    obsolete: BTreeSet<Binding>,
}

impl Amqp {
    /// Serves `session` over `link` to `server`, until that fails.
    pub(super) async fn run(
        &self,
        server: &Server,
        link: AmqpLink,
        session: Session,
    ) -> Result<Infallible, AmqpError> {
        let Session { name, patterns, former, incoming, connected, report } = session;
        let queue = ShortString::try_new(name).map_err(io::Error::other)?;
        let bindings = self.bindings(&patterns, &former);
        let problems = Arc::new(Problems::new(report, super::named(server)));
        let mut topology = Topology::new(&link.connection, queue.clone());
        topology.ensure_exchange(&self.exchange).await?;
        if patterns.is_empty() && !former.is_empty() {
            match topology.remove_queue(&bindings.obsolete).await {
                Err(error) if error.refusal().is_some() => {
                    tracing::warn!(%queue, %error, "failed to delete a queue that has no subscriber any more");
                }
                outcome => outcome?,
            }
        }
        drop(topology);
        let publisher =
            Arc::new(Publisher::new(link, self.exchange.clone(), Arc::clone(&problems)));
        let _served = Served(self);
        let ready = || {
            *self.open.lock() = Some(Arc::clone(&publisher));
            connected();
        };
        let receive = async {
            if patterns.is_empty() {
                ready();
                return pending().await;
            }
            let link = self.connect_to(server).await?;
            let topology = Topology::new(&link.connection, queue);
            let (consumer, consuming) = oneshot::channel();
            tokio::select! {
                error = watch(&link.connection, &problems) => Err(error),
                failed = keep_subscribed(topology, &bindings, &problems, consumer, ready) => failed,
                failed = pass_on(consuming, &incoming) => failed,
            }
        };
        tokio::select! {
            biased;
            error = watch(&publisher.link.connection, &problems) => Err(error),
            () = publisher.exchange_deleted.cancelled() => Err(AmqpError::ExchangeDeleted),
            failed = receive => failed,
        }
    }

    fn bindings(
        &self,
        patterns: &BTreeSet<SubjectPattern>,
        former: &BTreeSet<SubjectPattern>,
    ) -> Bindings {
        let on =
            |exchange: &ShortString, patterns: &BTreeSet<SubjectPattern>| -> BTreeSet<Binding> {
                patterns.iter().map(|pattern| (exchange.clone(), pattern.clone())).collect()
            };
        // A queue gets a message once, however many of its bindings match.
        let wanted = on(&self.exchange, patterns);
        let exchanges = self.exchanges.lock();
        let all = exchanges.iter().flat_map(|exchange| on(exchange, former));
        Bindings { obsolete: all.filter(|binding| !wanted.contains(binding)).collect(), wanted }
    }
}

/// Subscribes, calls `ready` after the first attempt, and from then on retries whatever the broker refuses.
async fn keep_subscribed(
    mut topology: Topology<'_>,
    bindings: &Bindings,
    problems: &Problems,
    consumer: oneshot::Sender<Consumer>,
    ready: impl FnOnce(),
) -> Result<Infallible, AmqpError> {
    let (mut consumer, mut ready) = (Some(consumer), Some(ready));
    let mut may_ignore_wildcards = true;
    loop {
        // Each check is an error in the broker's log, so it is only repeated while the problem lasts.
        if may_ignore_wildcards {
            let problem = ignored_wildcards(&mut topology, bindings).await?;
            may_ignore_wildcards = problem.is_some();
            problems.set(Problem::Wildcards, problem);
        }

        let refused = match subscribe(&mut topology, bindings, &mut consumer).await {
            Ok(refused) => refused,
            Err(error) if is_refusal(&error) => {
                bindings.wanted.iter().map(|(_, pattern)| (pattern, error.to_string())).collect()
            }
            Err(error) => return Err(error),
        };
        let problem = refused.first().map(|(_, why)| {
            let patterns: Vec<_> =
                refused.iter().map(|(pattern, _)| format!("`{pattern}`")).collect();
            format!(
                "it refuses the subscription to {}; check the user's permissions: {why}",
                patterns.join(", ")
            )
        });
        problems.set(Problem::Subscription, problem);
        if let Some(ready) = ready.take() {
            ready();
        }
        sleep(REBIND_INTERVAL).await;
    }
}

/// The problem of patterns with wildcards on a direct exchange, which accepts their bindings and routes nothing to them.
async fn ignored_wildcards(
    topology: &mut Topology<'_>,
    bindings: &Bindings,
) -> Result<Option<String>, AmqpError> {
    let has_wildcard = |(_, pattern): &&Binding| pattern.as_str().contains(['*', '>']);
    let wild: Vec<&Binding> = bindings.wanted.iter().filter(has_wildcard).collect();
    let Some((exchange, _)) = wild.first() else { return Ok(None) };
    if exchange.as_str() == DEFAULT_EXCHANGE || !topology.is_direct(exchange).await? {
        return Ok(None);
    }

    let patterns: Vec<_> = wild.iter().map(|(_, pattern)| format!("`{pattern}`")).collect();
    Ok(Some(format!(
        "`{exchange}` is a direct exchange, which has no wildcards, so nothing arrives for {}: list each \
         subject, or set `exchange` to a topic exchange",
        patterns.join(", ")
    )))
}

/// Binds the queue, and starts the `consumer` unless that is done. Returns the refused patterns, with the reason.
async fn subscribe<'a>(
    topology: &mut Topology<'_>,
    bindings: &'a Bindings,
    consumer: &mut Option<oneshot::Sender<Consumer>>,
) -> Result<Vec<(&'a SubjectPattern, String)>, AmqpError> {
    if consumer.is_some() {
        topology.ensure_queue().await?;
    }
    let mut refused = Vec::new();
    for binding in &bindings.wanted {
        match topology.bind(binding).await {
            Err(error) if is_refusal(&error) => refused.push((&binding.1, error.to_string())),
            outcome => outcome?,
        }
    }
    if consumer.is_some() {
        let started = topology.consume().await?;
        if let Some(consumer) = consumer.take() {
            _ = consumer.send(started);
        }
        topology.unbind(&bindings.obsolete).await?;
    }
    Ok(refused)
}

/// Whether a new session would meet the same error. It would create a missing queue or exchange.
fn is_refusal(error: &AmqpError) -> bool {
    error.refusal().is_some() && !error.is_not_found()
}

/// Reports when the broker blocks `connection`. Returns the reason for its end.
async fn watch(connection: &Connection, problems: &Problems) -> AmqpError {
    let mut events = pin!(connection.events_listener());
    loop {
        let event = timeout(STATE_CHECK_INTERVAL, events.next()).await;
        let is_connected = connection.status().connected();
        match event {
            // A refusal that closes only a channel is such an event, too.
            Ok(Some(Event::Error(error))) if !is_connected => return error.into(),
            Ok(Some(Event::ConnectionBlocked(why))) => {
                let why = format!("it blocks publishers ({why}); free memory or disk space on it");
                problems.set(Problem::Blocked, Some(why));
            }
            Ok(Some(Event::ConnectionUnblocked)) => problems.set(Problem::Blocked, None),
            Ok(Some(_)) | Err(_) if is_connected => {}
            _ => return AmqpError::Lost,
        }
    }
}

/// Passes messages on, once there is a consumer. While this waits for room, the broker's prefetch limit holds the rest.
async fn pass_on(
    consumer: oneshot::Receiver<Consumer>,
    to: &mpsc::Sender<Incoming>,
) -> Result<Infallible, AmqpError> {
    let Ok(mut messages) = consumer.await else { return pending().await };
    while let Some(message) = messages.next().await {
        let (message, room) = (message?, to.reserve().await.map_err(|_| AmqpError::Ended)?);
        room.send(incoming(message).await);
    }
    Err(AmqpError::Cancelled)
}

/// Converts a delivery. A live message is acknowledged first, so that it is handled at most once.
async fn incoming(message: Delivery) -> Incoming {
    let Delivery { properties, data, acker, .. } = message;
    let mut acknowledge: Option<BoxFuture<'static, ()>> = Some(Box::pin(async move {
        if let Err(error) = acker.ack(BasicAckOptions::default()).await {
            tracing::debug!(%error, "failed to acknowledge a message, which the broker will resend");
        }
    }));
    if let Some(now) = acknowledge.take_if(|_| *properties.delivery_mode() != Some(PERSISTENT)) {
        now.await;
    }

    let header = |name: &str| match properties.headers().as_ref()?.inner().get(name)? {
        AMQPValue::LongString(value) => Some(value.as_bytes()),
        _ => None,
    };
    let mark = header(MARK).map(|mark| String::from_utf8_lossy(mark).into_owned());
    let name = BrokerName::decode(header(ROUTING_KEY).unwrap_or_default(), b'.').into_owned();
    let BrokerName { subject, is_shortened } = BrokerName::of_dotted(&name);
    let body = Bytes::from(data);
    Incoming { name, subject, is_shortened, body, mark, acknowledge, reply: None }
}
