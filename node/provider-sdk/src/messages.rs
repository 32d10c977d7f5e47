//! The requests and traits of a `wattle:messaging` provider.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Error;
use crate::protocol::{self, Answer};
use crate::serve::{ContractHandler, HandlerOutput, unknown};

/// A request for a broker. The node assigns subscription numbers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "kebab-case")]
#[expect(missing_docs, reason = "the fields are the arguments of the methods that are named")]
pub enum Request {
    /// [`Broker::publish`]. The body is the data.
    Publish { subject: String, message_id: Option<String>, mark: Option<String> },
    /// [`Broker::subscribe`].
    Subscribe { subscription: u64, name: String, subjects: Vec<String> },
    /// [`Subscription::receive`], waiting up to `wait` milliseconds. Answered with a `message` and
    /// its body as data, or with nothing.
    Receive { subscription: u64, wait: u64 },
    /// [`Subscription::acknowledge`].
    Acknowledge { subscription: u64, receipt: String },
    /// Drops the subscription. An unknown number is not an error.
    Unsubscribe { subscription: u64 },
}

/// A message for the broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Outgoing<'a> {
    /// The subject, with dots between its tokens.
    pub subject: &'a str,
    /// The body.
    pub body: &'a [u8],
    /// The id of a durable message, which may be published more than once; `None` for a live one.
    pub id: Option<&'a str>,
    /// Must be returned with the message. A mesh uses it to recognize messages that its own bridges sent out.
    pub mark: Option<&'a str>,
}

/// A message from the broker, without its body.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Received {
    /// The subject, with dots between its tokens.
    pub subject: String,
    /// The mark that it was published with.
    #[serde(default)]
    pub mark: Option<String>,
    /// The provider's opaque receipt for acknowledging a durable message; `None` for a live one.
    #[serde(default)]
    pub receipt: Option<String>,
}

/// A message broker. Methods are called from several threads.
pub trait Broker: Send + Sync {
    /// The type that [`Broker::subscribe`] returns.
    type Subscription: Subscription;

    /// Publishes a message, and returns once a durable one is stored. An error of the kind `bad-subject`,
    /// `not-allowed` or `too-large` rejects this message; after any other, the node retries indefinitely.
    fn publish(&self, message: Outgoing<'_>) -> Result<(), Error>;

    /// Starts a subscription. `name` is the same on all nodes and across restarts: subscriptions
    /// with the same name share their messages, and a new one receives those that the last did not
    /// acknowledge. The node skips messages that match none of `subjects`. If that is empty, the
    /// provider has no subscriber, and the state kept under `name` can be deleted.
    fn subscribe(&self, name: &str, subjects: &[String]) -> Result<Self::Subscription, Error>;

    /// Checks the provider's health; an error is shown to operators. Called every few seconds, and
    /// must return at once.
    fn health(&self) -> Result<(), String> {
        Ok(())
    }
}

/// One node's subscription. Messages may be acknowledged while `receive` is waiting.
pub trait Subscription: Send + Sync {
    /// Returns the next message with its body, or `None` after `wait`. After an error, the node subscribes again.
    fn receive(&self, wait: Duration) -> Result<Option<(Received, Vec<u8>)>, Error>;

    /// Acknowledges the message with this receipt, which is now on the node's disk.
    fn acknowledge(&self, receipt: &str) -> Result<(), Error>;
}

pub(crate) struct Served<B: Broker> {
    broker: B,
    subscriptions: Mutex<HashMap<u64, Arc<B::Subscription>>>,
}

impl<B: Broker> Served<B> {
    pub(crate) fn new(broker: B) -> Self {
        Self { broker, subscriptions: Mutex::default() }
    }

    fn all(&self) -> MutexGuard<'_, HashMap<u64, Arc<B::Subscription>>> {
        self.subscriptions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn one(&self, number: u64) -> Result<Arc<B::Subscription>, Error> {
        self.all()
            .get(&number)
            .cloned()
            .ok_or_else(|| "the subscription has ended".to_owned().into())
    }
}

impl<B: Broker> ContractHandler for Served<B> {
    fn perform(&self, request: protocol::Request, body: &[u8]) -> Result<HandlerOutput, Error> {
        let protocol::Request::Messages(request) = request else { return Err(unknown()) };
        match request {
            Request::Publish { subject, message_id, mark } => {
                let (id, mark) = (message_id.as_deref(), mark.as_deref());
                self.broker.publish(Outgoing { subject: &subject, body, id, mark })?;
            }
            Request::Subscribe { subscription, name, subjects } => {
                let begun = Arc::new(self.broker.subscribe(&name, &subjects)?);
                self.all().insert(subscription, begun);
            }
            Request::Receive { subscription, wait } => {
                let next = self.one(subscription)?.receive(Duration::from_millis(wait))?;
                let (message, body) = next.unzip();
                return Ok((Answer { message, ..Answer::default() }, vec![body]));
            }
            Request::Acknowledge { subscription, receipt } => {
                self.one(subscription)?.acknowledge(&receipt)?;
            }
            Request::Unsubscribe { subscription } => {
                // Drop it outside the lock, since it may wait for the broker.
                let ended = self.all().remove(&subscription);
                drop(ended);
            }
        }
        Ok(HandlerOutput::default())
    }

    fn health(&self) -> Result<(), String> {
        self.broker.health()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serve::tests::ask;

    type Kept = (Received, Vec<u8>);

    /// Returns its first message until that is acknowledged.
    #[derive(Clone, Default)]
    struct Queue(Arc<Mutex<Vec<Kept>>>);

    impl Broker for Queue {
        type Subscription = Self;

        fn publish(&self, message: Outgoing<'_>) -> Result<(), Error> {
            let (mark, receipt) = (message.mark.map(Into::into), message.id.map(Into::into));
            let head = Received { subject: message.subject.into(), mark, receipt };
            self.0.lock().unwrap().push((head, message.body.into()));
            Ok(())
        }

        fn subscribe(&self, _: &str, _: &[String]) -> Result<Self, Error> {
            Ok(self.clone())
        }
    }

    impl Subscription for Queue {
        fn receive(&self, _: Duration) -> Result<Option<(Received, Vec<u8>)>, Error> {
            Ok(self.0.lock().unwrap().first().cloned())
        }

        fn acknowledge(&self, receipt: &str) -> Result<(), Error> {
            self.0.lock().unwrap().retain(|(head, _)| head.receipt.as_deref() != Some(receipt));
            Ok(())
        }
    }

    #[test]
    fn a_message_is_redelivered_until_acknowledged_and_none_follows_unsubscribing() {
        let served = Served::new(Queue::default());
        let done = |fields, data: &[u8]| assert_eq!(ask(&served, fields, data).0, r#"{"id":1}"#);
        let receive = r#""do":"receive","subscription":4,"wait":0"#;
        done(r#""do":"subscribe","subscription":4,"name":"n","subjects":["a.>"]"#, b"");
        done(r#""do":"publish","subject":"a.b","message_id":"x/1","mark":"m""#, b"\0body");
        let message = r#"{"id":1,"message":{"subject":"a.b","mark":"m","receipt":"x/1"}}"#;
        assert_eq!(ask(&served, receive, b""), (message.into(), b"\0body".into()));
        done(r#""do":"acknowledge","subscription":4,"receipt":"x/1""#, b"");
        done(receive, b"");
        for _ in 0..2 {
            done(r#""do":"unsubscribe","subscription":4"#, b"");
        }
        assert!(ask(&served, receive, b"").0.contains("the subscription has ended"));
    }
}
