//! Live messages from core NATS.
//!
//! All subscriptions of a provider are in one queue group, so the server sends each message once, however many nodes and
//! patterns match it. The server cannot be paused: a burst waits in a bounded buffer.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use async_nats::Message;
use futures::StreamExt as _;
use tokio::time::{Instant, sleep_until};
use wattle_node_providers::messaging::{DropReason, Incoming, Session, SessionReporter};

use super::{incoming, request};
use crate::nats::client::Subscriber;
use crate::nats::connection::{Connection, PROBE};
use crate::nats::endpoint::Endpoint;
use crate::nats::error::{Error, PermissionViolation};

/// Limits of the buffer. Messages beyond them are dropped and counted.
pub(super) const MAX_BUFFERED_MESSAGES: usize = 65_536;
pub(super) const MAX_BUFFERED_BYTES: usize = 32 << 20;
/// Interval between attempts at a denied subscription.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
struct Buffer {
    messages: VecDeque<Message>,
    bytes: usize,
}

impl Buffer {
    fn push(&mut self, message: Message, report: &SessionReporter) {
        if message.headers.as_ref().is_some_and(|headers| headers.get(PROBE).is_some()) {
            return;
        }
        if self.messages.len() >= MAX_BUFFERED_MESSAGES
            || self.bytes + message.length > MAX_BUFFERED_BYTES
        {
            return report.dropped(DropReason::Overflow, &message.subject);
        }
        self.bytes += message.length;
        self.messages.push_back(message);
    }

    fn pop(&mut self) -> Option<Message> {
        self.messages.pop_front().inspect(|message| self.bytes -= message.length)
    }
}

/// Passes on the session's messages until the connection fails.
pub(super) async fn receive(
    endpoint: &Endpoint,
    connection: &Arc<Connection>,
    session: Session,
) -> Result<Infallible, Error> {
    let Session { name, patterns, incoming: queue, connected, report, .. } = session;
    let mut connected = Some(connected);
    let mut denials = connection.denials();
    let is_ours = |denial: &PermissionViolation| matches!(denial, PermissionViolation::Subscribe(denied) if patterns.iter().any(|p| p.as_str() == denied));
    let mut subscribers = BTreeMap::<&str, Subscriber>::new();
    let mut buffer = Buffer::default();
    loop {
        for pattern in &patterns {
            if !subscribers.contains_key(pattern.as_str()) {
                subscribers.insert(pattern.as_str(), connection.join(pattern.as_str(), &name)?);
            }
        }
        if !patterns.is_empty() {
            connection.round_trip().await?;
        }
        let mut problems = Vec::new();
        while let Some(denial) = denials.try_next(is_ours) {
            subscribers.remove(denial.subject());
            problems.push(denial.to_string());
        }
        report.set_problem((!problems.is_empty()).then(|| endpoint.describe(problems.join("; "))));
        if let Some(connected) = connected.take() {
            connected();
        }

        let retry = Instant::now() + RETRY_INTERVAL;
        loop {
            let is_complete = subscribers.len() == patterns.len();
            tokio::select! {
                biased;
                // The server's configuration was reloaded.
                denial = denials.next(is_ours) => {
                    subscribers.remove(denial.subject());
                    report.set_problem(Some(endpoint.describe(denial)));
                }
                () = sleep_until(retry), if !is_complete => break,
                Ok(room) = queue.reserve(), if !buffer.messages.is_empty() => {
                    if let Some(message) = buffer.pop() {
                        let reply = message.reply.clone().map(|inbox| request::reply_to(connection, inbox));
                        room.send(Incoming { reply, ..incoming(message, None) });
                    }
                }
                () = fill(&mut buffer, &mut subscribers, &report) => {}
            }
        }
    }
}

/// Waits for messages, and moves all that have arrived into the buffer: the client's own has no limit in bytes.
async fn fill(
    buffer: &mut Buffer,
    subscribers: &mut BTreeMap<&str, Subscriber>,
    report: &SessionReporter,
) {
    let drain = poll_fn(|context| {
        let mut outcome = Poll::Pending;
        for subscriber in subscribers.values_mut() {
            while let Poll::Ready(Some(message)) = subscriber.poll_next_unpin(context) {
                buffer.push(message, report);
                outcome = Poll::Ready(());
            }
        }
        outcome
    });
    // Tokio's budget would stop this after 128 messages, while the client reads on.
    tokio::task::unconstrained(drain).await;
}
