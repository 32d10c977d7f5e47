//! The message broker of a process provider, or one that the process connects to. The node pulls each message, so the
//! program only responds to requests, and holds no more than the node can take.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::Instant;
use wattle_contracts::id::BrokerName;
use wattle_provider::messages::{Received, Request as Messages};
use wattle_provider::protocol::{MAX_DATA, Request};

use crate::backends::processes::client::{Client, Failure};
use crate::error::BackendError;
use crate::messaging::{Broker, DropReason, Incoming, NotPublished, Outgoing, Session};

/// Maximum time for which a program waits for a message before it responds that there is none. Draining waits for this
/// too.
const MAX_WAIT: Duration = Duration::from_secs(1);
/// Time for which a message that the program can't pass on is reported, unless its broker offers it again.
const LEFT_REPORT_TIME: Duration = Duration::from_secs(300);
/// Pause after such a message, which the broker may offer again at once.
const LEFT_PAUSE: Duration = Duration::from_millis(100);

impl Client {
    /// Subscribes, and forwards the program's messages until that fails.
    async fn receive(&self, wanted: Session) -> Result<BackendError, Failure> {
        let Session { name, patterns, incoming, connected, report, .. } = wanted;
        let subjects = patterns.iter().map(ToString::to_string).collect();
        let subscribe =
            |subscription| Request::Messages(Messages::Subscribe { subscription, name, subjects });
        let unsubscribe = |subscription| Request::Messages(Messages::Unsubscribe { subscription });
        // The last `receive` of the previous subscription could take a message, which would then come out of order.
        let previous = Arc::clone(&self.subscribed).lock_owned();
        let guard = tokio::time::timeout(self.time(), previous).await.ok();
        let mut session = self.begin(subscribe, unsubscribe).await?;
        session.guard = guard;
        connected();
        let (subscription, connection) = (session.number, session.connection());
        let wait = u64::try_from(MAX_WAIT.min(self.time() / 2).as_millis()).unwrap_or_default();
        let mut left_at = None;
        loop {
            if left_at.take_if(|at: &mut Instant| at.elapsed() > LEFT_REPORT_TIME).is_some() {
                report.set_left_at_broker(None);
            }

            let receive = Request::Messages(Messages::Receive { subscription, wait });
            let (answer, body) = match session.ask(receive, Vec::new()).await {
                // A new subscription would get the same message first.
                Err(Failure::Answered { kind: Some(kind), .. }) if kind == "too-large" => {
                    report.set_left_at_broker(Some(format!(
                        "a message exceeds the {MAX_DATA} bytes that a process can pass on, and is not \
                         acknowledged: remove it at the broker"
                    )));
                    left_at = Some(Instant::now());
                    tokio::time::sleep(LEFT_PAUSE).await;
                    continue;
                }
                answered => answered?,
            };
            let Some(Received { subject: name, mark, receipt }) = answer.message else { continue };
            let acknowledge = receipt.map(|receipt| {
                let (connection, time) = (Arc::clone(&connection), self.time());
                let request = Request::Messages(Messages::Acknowledge { subscription, receipt });
                // An unacknowledged message is redelivered.
                Box::pin(async move {
                    _ = tokio::time::timeout(time, connection.ask_at_once(request, &[])).await;
                }) as BoxFuture<'static, ()>
            });
            let BrokerName { subject, is_shortened } = BrokerName::of_dotted(&name);
            // A program need not implement subject patterns, so filter here. The node matches a shortened subject itself.
            if !patterns.iter().any(|pattern| is_shortened || pattern.matches(&subject)) {
                // A provider that only publishes would count its own messages.
                if !patterns.is_empty() {
                    report.dropped(DropReason::Unsubscribed, &name);
                }
                if let Some(acknowledge) = acknowledge {
                    acknowledge.await;
                }
                continue;
            }
            let body = body.into();
            let message =
                Incoming { name, subject, is_shortened, body, mark, acknowledge, reply: None };
            if incoming.send(message).await.is_err() {
                return Ok(BackendError::Other("this node accepts no more messages".into()));
            }
        }
    }
}

impl Broker for Client {
    fn is_exclusive(&self) -> bool {
        false
    }

    fn serve(&self, session: Session) -> BoxFuture<'_, BackendError> {
        Box::pin(async move { self.receive(session).await.unwrap_or_else(BackendError::from) })
    }

    fn publish(&self, message: Outgoing) -> BoxFuture<'_, Result<(), NotPublished>> {
        Box::pin(async move {
            let Outgoing { subject, body, id, mark } = message;
            let (subject, message_id) = (subject.to_string(), id.map(|id| id.to_string()));
            let request = Request::Messages(Messages::Publish { subject, message_id, mark });
            self.change(request, &[&body]).await.map(drop).map_err(|failure| match failure {
                Failure::Answered { why, kind: Some(kind) }
                    if ["bad-subject", "not-allowed", "too-large"].contains(&kind.as_str()) =>
                {
                    NotPublished::Refused(why)
                }
                failure => NotPublished::Away(failure.to_string()),
            })
        })
    }

    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(Client::check(self))
    }
}
