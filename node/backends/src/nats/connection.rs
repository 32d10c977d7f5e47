//! One connection to a NATS server.
//!
//! The server reports a denied operation as an error of the connection, and never responds to it. Here such a request
//! fails at once, as it does when the connection ends.

use std::collections::HashMap;
use std::future::pending;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_nats::jetstream::response::Response;
use async_nats::{HeaderMap, StatusCode};
use bytes::Bytes;
use futures::StreamExt as _;
use parking_lot::{Mutex, MutexGuard};
use serde::de::DeserializeOwned;
use tokio::sync::broadcast::{self, error::RecvError, error::TryRecvError};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::client::{Client, Subscriber};
use super::error::{Error, PermissionViolation};
use super::link::NatsLink;

/// Timeout of a request.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The header that marks the message of [`Connection::round_trip`], which a subscription to `>` also receives.
pub(crate) const PROBE: &str = "Wattle-Probe";

/// Time for which a subject counts as denied after the server's denial.
const DENIAL_MEMORY: Duration = Duration::from_secs(5);
/// Maximum number of denials that are remembered, and that wait for a listener.
const MAX_DENIALS: usize = 256;

/// The errors and the end of a connection.
pub(super) struct Events {
    /// The servers, for the log.
    at: String,
    ended: CancellationToken,
    reason: OnceLock<String>,
    denials: broadcast::Sender<PermissionViolation>,
    /// Subjects to which publishing was denied, and when.
    denied: Mutex<HashMap<String, Instant>>,
}

impl Events {
    fn new(at: String) -> Self {
        Self {
            at,
            ended: CancellationToken::new(),
            reason: OnceLock::new(),
            denials: broadcast::Sender::new(MAX_DENIALS),
            denied: Mutex::default(),
        }
    }

    /// Handles an `-ERR` of the server.
    pub(super) fn handle_error(&self, text: &str) {
        match PermissionViolation::parse(text) {
            Some(denial) => self.deny(denial),
            // Such as an expired JWT, or too many subscriptions.
            None => self.end(text),
        }
    }

    fn deny(&self, denial: PermissionViolation) {
        tracing::debug!(server = %self.at, %denial, "NATS denied an operation");
        if let PermissionViolation::Publish(subject) = &denial {
            let mut denied = self.denied();
            denied.retain(|_, at| at.elapsed() < DENIAL_MEMORY);
            if denied.len() < MAX_DENIALS {
                denied.insert(subject.clone(), Instant::now());
            }
        }
        let _ = self.denials.send(denial.clone());
        // The client subscribes to responses only once, so no later request would get one.
        if denies_responses(&denial) {
            self.end(&denial.to_string());
        }
    }

    pub(super) fn end(&self, reason: &str) {
        self.reason.get_or_init(|| reason.to_owned());
        self.ended.cancel();
    }

    fn denied(&self) -> MutexGuard<'_, HashMap<String, Instant>> {
        self.denied.lock()
    }
}

fn denies_responses(denial: &PermissionViolation) -> bool {
    matches!(denial, PermissionViolation::Subscribe(inbox) if inbox.starts_with("_INBOX.") && inbox.ends_with(".*"))
}

/// The denials of a connection since [`Connection::denials`] was called.
pub(crate) struct Denials(broadcast::Receiver<PermissionViolation>);

impl Denials {
    /// Waits for one that `is_relevant`.
    pub(crate) async fn next(
        &mut self,
        is_relevant: impl Fn(&PermissionViolation) -> bool,
    ) -> PermissionViolation {
        loop {
            match self.0.recv().await {
                Ok(denial) if is_relevant(&denial) => return denial,
                Ok(_) | Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return pending().await,
            }
        }
    }

    /// Returns one that `is_relevant` and has already arrived.
    pub(crate) fn try_next(
        &mut self,
        is_relevant: impl Fn(&PermissionViolation) -> bool,
    ) -> Option<PermissionViolation> {
        loop {
            match self.0.try_recv() {
                Ok(denial) if is_relevant(&denial) => return Some(denial),
                Ok(_) | Err(TryRecvError::Lagged(_)) => {}
                Err(TryRecvError::Empty | TryRecvError::Closed) => return None,
            }
        }
    }
}

/// A connection, which closes when its last clone and subscriber are dropped.
#[derive(Clone)]
pub(crate) struct Connection {
    client: Arc<Client>,
    events: Arc<Events>,
    /// The prefix of the JetStream domain's subjects, with its final dot.
    domain: Option<Arc<str>>,
}

impl Connection {
    /// `at` names the servers, for the log.
    pub(super) fn new(link: NatsLink, at: String, domain: Option<&str>) -> Self {
        let events = Arc::new(Events::new(at));
        let domain = domain.map(|domain| format!("$JS.{domain}.API.").into());
        Self { client: Client::start(link, Arc::clone(&events)), events, domain }
    }

    /// The prefix that routes a subject to the configured JetStream domain.
    pub(crate) fn domain_prefix(&self) -> Option<&str> {
        self.domain.as_deref()
    }

    /// The subject of an `operation` of JetStream's API, such as `STREAM.INFO.ORDERS`.
    pub(crate) fn api_subject(&self, operation: &str) -> String {
        format!("{}{operation}", self.domain_prefix().unwrap_or("$JS.API."))
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.events.ended.is_cancelled()
    }

    /// Waits for the end of the connection.
    pub(crate) async fn ended(&self) -> Error {
        self.events.ended.cancelled().await;
        self.lost()
    }

    fn lost(&self) -> Error {
        Error::Lost(self.events.reason.get().cloned().unwrap_or_else(|| "closed".into()))
    }

    pub(crate) fn denials(&self) -> Denials {
        Denials(self.events.denials.subscribe())
    }

    /// Whether the server denied publishing to `subject` within the last seconds.
    pub(crate) fn was_denied(&self, subject: &str) -> bool {
        self.events.denied().get(subject).is_some_and(|at| at.elapsed() < DENIAL_MEMORY)
    }

    /// Subscribes to `pattern` as a member of a queue group.
    pub(crate) fn join(&self, pattern: &str, group: &str) -> Result<Subscriber, Error> {
        self.client.subscribe(pattern, Some(group))
    }

    /// Subscribes to a new inbox.
    pub(crate) fn inbox(&self) -> Result<(String, Subscriber), Error> {
        let inbox = self.client.new_inbox();
        let subscriber = self.client.subscribe(&inbox, None)?;
        Ok((inbox, subscriber))
    }

    /// Queues a message, without a confirmation from the server.
    pub(crate) async fn send(
        &self,
        subject: &str,
        headers: HeaderMap,
        body: Bytes,
    ) -> Result<(), Error> {
        self.queue(subject, None, &headers, &body).await
    }

    async fn queue(
        &self,
        subject: &str,
        reply: Option<&str>,
        headers: &HeaderMap,
        body: &[u8],
    ) -> Result<(), Error> {
        tokio::select! {
            biased;
            error = self.ended() => Err(error),
            queued = self.client.publish(subject, reply, headers, body) => queued,
            () = sleep(REQUEST_TIMEOUT) => Err(Error::Timeout(REQUEST_TIMEOUT)),
        }
    }

    /// Requests messages of a consumer, to be sent to `inbox`. `subject` is the consumer's `CONSUMER.MSG.NEXT`
    /// subject.
    pub(crate) async fn pull(
        &self,
        subject: &str,
        inbox: &str,
        request: serde_json::Value,
    ) -> Result<(), Error> {
        self.queue(subject, Some(inbox), &HeaderMap::new(), request.to_string().as_bytes()).await
    }

    /// Sends a request to JetStream, and decodes the response.
    pub(crate) async fn request<T: DeserializeOwned>(
        &self,
        subject: &str,
        headers: HeaderMap,
        body: Bytes,
        timeout: Duration,
    ) -> Result<T, Error> {
        let response =
            self.exchange(subject, |this| this.client.expect_reply(), headers, body, timeout);
        match serde_json::from_slice(&response.await?) {
            Ok(Response::Ok(value)) => Ok(value),
            Ok(Response::Err { error }) => Err(Error::JetStream(error)),
            Err(_) => Err(Error::Unexpected(format!(
                "a program other than JetStream responds to `{subject}`"
            ))),
        }
    }

    /// Sends a request to other clients, and returns the body of the first reply. It has an inbox of its own, whose
    /// denial does not end the connection.
    pub(crate) async fn request_bytes(
        &self,
        subject: &str,
        headers: HeaderMap,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, Error> {
        self.exchange(subject, Self::inbox, headers, body, timeout).await
    }

    /// Sends a request, and returns the first reply to the subject that `inbox` opens.
    async fn exchange(
        &self,
        subject: &str,
        inbox: fn(&Self) -> Result<(String, Subscriber), Error>,
        headers: HeaderMap,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, Error> {
        if self.has_ended() {
            return Err(self.lost());
        }
        let mut denials = self.denials();
        let (inbox, mut replies) = inbox(self)?;
        let is_denied = |denial: &PermissionViolation| match denial {
            PermissionViolation::Publish(denied) => denied == subject,
            PermissionViolation::Subscribe(denied) => denies_responses(denial) || *denied == inbox,
        };
        let response = async {
            self.client.publish(subject, Some(&inbox), &headers, &body).await?;
            replies.next().await.ok_or_else(|| self.lost())
        };
        let response = tokio::select! {
            biased;
            response = response => response?,
            denial = denials.next(is_denied) => return Err(Error::Denied(denial)),
            error = self.ended() => return Err(error),
            () = sleep(timeout) => return Err(Error::Timeout(timeout)),
        };
        match response.status {
            Some(StatusCode::NO_RESPONDERS) => Err(Error::NoResponders),
            _ => Ok(response.payload),
        }
    }

    /// Calls an `operation` of JetStream's API.
    pub(crate) async fn api<T: DeserializeOwned>(
        &self,
        operation: &str,
        request: serde_json::Value,
    ) -> Result<T, Error> {
        let body = if request.is_null() { Bytes::new() } else { request.to_string().into() };
        self.request(&self.api_subject(operation), HeaderMap::new(), body, REQUEST_TIMEOUT).await
    }

    /// Waits, for a bounded time, until the server has processed everything sent so far, and its denials have arrived.
    ///
    /// This sends a message to itself. A denial of that is as good.
    pub(crate) async fn round_trip(&self) -> Result<(), Error> {
        let mut denials = self.denials();
        let (inbox, mut echo) = self.inbox()?;
        let mut headers = HeaderMap::new();
        headers.insert(PROBE, "1");
        self.send(&inbox, headers, Bytes::new()).await?;
        tokio::select! {
            _ = echo.next() => {}
            _ = denials.next(|denial| denial.subject() == inbox) => {}
            error = self.ended() => return Err(error),
            // A backlog on a slow line delays the echo. Pings detect a dead connection.
            () = sleep(REQUEST_TIMEOUT) => {}
        }
        Ok(())
    }
}
