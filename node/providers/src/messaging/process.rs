//! The message broker of a process provider, or one that the process connects to. The node pulls each message, so the
//! program only responds to requests, and holds no more than the node can take.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use wattle_contracts::id::Subject;
use wattle_provider::messages::{Received, Request as Messages};
use wattle_provider::protocol::Request;

use crate::backends::processes::client::{Client, Failure};
use crate::error::BackendError;
use crate::messaging::{Broker, DropReason, Incoming, NotPublished, Outgoing, Session};

/// Maximum time for which a program waits for a message before it responds that there is none. Draining waits for this
/// too.
const MAX_WAIT: Duration = Duration::from_secs(1);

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
        loop {
            let receive = Request::Messages(Messages::Receive { subscription, wait });
            let (answer, body) = session.ask(receive, Vec::new()).await?;
            let Some(Received { subject: name, mark, receipt }) = answer.message else { continue };
            let acknowledge = receipt.map(|receipt| {
                let (connection, time) = (Arc::clone(&connection), self.time());
                let request = Request::Messages(Messages::Acknowledge { subscription, receipt });
                // An unacknowledged message is redelivered.
                Box::pin(async move {
                    _ = tokio::time::timeout(time, connection.ask_at_once(request, &[])).await;
                }) as BoxFuture<'static, ()>
            });
            let subject: Option<Subject> = name.parse().ok();
            // A program need not implement subject patterns, so filter here.
            let is_other = |subject: &Subject| !patterns.iter().any(|one| one.matches(subject));
            if subject.as_ref().is_some_and(is_other) {
                // A provider that only publishes would count its own messages.
                if !patterns.is_empty() {
                    report.dropped(DropReason::Unsubscribed, &name);
                }
                if let Some(acknowledge) = acknowledge {
                    acknowledge.await;
                }
                continue;
            }
            let message =
                Incoming { name, subject, body: body.into(), mark, acknowledge, reply: None };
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
