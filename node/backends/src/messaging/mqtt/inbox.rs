//! Received messages, from their arrival until the node has taken them in.
//!
//! Brokers send bursts that no flow control limits: QoS 0 has none, and Mosquitto 2.0.11 exceeds the Receive Maximum when
//! it resumes a session. Responses to pings and publishes arrive behind such a burst, so it is buffered here.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::Instant;
use wattle_contracts::id::{BrokerName, Subject, SubjectPattern};
use wattle_contracts::message::MAX_BODY;
use wattle_node_providers::messaging::{DropReason, Incoming, SessionReporter};

use super::client::Request;
use super::decode::MAX_DURABLE_PACKET;
use super::history::History;
use super::packet::{Message, Receipt};

/// The size at which the inbox is full, in bytes. Durable messages may take as much again.
pub(super) const MAX_BUFFERED: usize = 32 * 1024 * 1024;
/// The memory that a waiting message needs beside its topic and body, in bytes.
const OVERHEAD: usize = 256;
/// Equal messages that follow each other within this time may be copies for two subscriptions.
const COPY_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Inbox {
    patterns: BTreeSet<SubjectPattern>,
    report: SessionReporter,
    /// Present on MQTT 3.1.1.
    history: Option<Arc<Mutex<History>>>,
    /// Takes topics that an unknown subscription may have brought.
    strays: mpsc::Sender<String>,
    /// Takes the node's acknowledgements.
    control: mpsc::UnboundedSender<Request>,
    waiting: VecDeque<Incoming>,
    buffered: usize,
    /// In the order of arrival, which is the order in which MQTT requires the acknowledgements.
    unacknowledged: VecDeque<Unacknowledged>,
    /// Whether a durable message found no room. To keep their order, all later ones are left at the broker too.
    has_left_backlog: bool,
    previous: Option<(Message, Instant)>,
}

struct Unacknowledged {
    receipt: Receipt,
    subject: Option<Subject>,
    /// The size of its body, in bytes.
    size: usize,
    /// Whether the node does not get the message, and so will not acknowledge it.
    is_skipped: bool,
}

fn cost(topic: &str, body: &[u8]) -> usize {
    3 * topic.len() + body.len() + OVERHEAD
}

impl Inbox {
    pub(super) fn new(
        patterns: BTreeSet<SubjectPattern>,
        report: SessionReporter,
        history: Option<Arc<Mutex<History>>>,
        strays: mpsc::Sender<String>,
        control: mpsc::UnboundedSender<Request>,
    ) -> Self {
        let inbox = Self {
            patterns,
            report,
            history,
            strays,
            control,
            waiting: VecDeque::new(),
            buffered: 0,
            unacknowledged: VecDeque::new(),
            has_left_backlog: false,
            previous: None,
        };
        if let Some(history) = &inbox.history {
            history.lock().retain_values(|subject| inbox.is_subscribed(subject));
        }
        inbox
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.buffered >= MAX_BUFFERED
    }

    /// Whether only a new connection brings further durable messages, and none would be lost or repeated by it.
    pub(super) fn needs_reconnect(&self) -> bool {
        self.has_left_backlog && self.waiting.is_empty() && self.unacknowledged.is_empty()
    }

    /// Notes a message that this node publishes.
    pub(super) fn note_published(&self, message: &Message) {
        if let (Some(history), Some(mark)) = (&self.history, &message.mark)
            && let subject = BrokerName::of_topic(&message.topic).subject
            && self.is_subscribed(&subject)
        {
            history.lock().expect_echo(Instant::now(), subject, &message.body, mark.clone());
        }
    }

    /// Queues a message. If there is no room, a live one is dropped, and a durable one stays at the broker.
    pub(super) fn push(&mut self, mut message: Message, receipt: Option<Receipt>) {
        if receipt.is_some() {
            self.has_left_backlog |= !self.has_room_for_durable(&message);
            if self.has_left_backlog {
                return;
            }
        } else if self.is_full() {
            return self.report.dropped(DropReason::Overflow, &message.topic);
        }
        let now = Instant::now();
        let BrokerName { subject, is_shortened } = BrokerName::of_topic(&message.topic);
        let subscribed = Some(&subject).filter(|subject| self.is_subscribed(subject));
        let is_copy =
            self.previous.replace((message.clone(), now)).is_some_and(|(previous, arrived)| {
                previous == message && now.duration_since(arrived) < COPY_INTERVAL
            });
        if is_copy || subscribed.is_none() {
            _ = self.strays.try_send(message.topic.clone());
        }
        if let (Some(history), Some(subject)) = (&self.history, subscribed) {
            let is_unchanged = history.lock().note_value(subject, &message.body);
            if is_unchanged && message.is_retained {
                return self.pass_over(receipt);
            }
            message.mark = history.lock().take_mark(now, subject, &message.body);
        }
        let acknowledge = receipt.map(|receipt| -> BoxFuture<'static, ()> {
            self.unacknowledged.push_back(Unacknowledged {
                receipt,
                subject: Some(subject.clone()),
                size: message.body.len(),
                is_skipped: false,
            });
            let control = self.control.clone();
            // If the connection has ended, the broker sends the message again.
            Box::pin(async move { _ = control.send(Request::Acknowledge(receipt)) })
        });
        let Message { topic: name, body, mark, .. } = message;
        self.buffered += cost(&name, &body);
        let incoming =
            Incoming { name, subject, is_shortened, body, mark, acknowledge, reply: None };
        self.waiting.push_back(incoming);
    }

    /// Handles a message that is too large to be read. A durable one is never acknowledged, so the broker keeps it.
    pub(super) fn skip(&self, topic: &str, receipt: Option<Receipt>) {
        if receipt.is_none() {
            return self.report.dropped(DropReason::TooLarge, topic);
        }
        self.report.set_left_at_broker(Some(format!(
            "a message about `{}` exceeds {MAX_DURABLE_PACKET} bytes, and stays in the session at the broker: \
             fetch it there with the provider's client id",
            BrokerName::of_topic(topic).subject
        )));
    }

    pub(super) fn pop(&mut self) -> Option<Incoming> {
        let message = self.waiting.pop_front()?;
        self.buffered -= cost(&message.name, &message.body);
        Some(message)
    }

    /// Notes that the node has acknowledged a message.
    pub(super) fn acknowledged(&mut self, receipt: Receipt) {
        if let Some(index) = self.unacknowledged.iter().position(|entry| entry.receipt == receipt) {
            self.unacknowledged.remove(index);
        }
    }

    /// The receipt of a skipped message whose turn has come.
    pub(super) fn next_skipped(&mut self) -> Option<Receipt> {
        self.unacknowledged.front().filter(|entry| entry.is_skipped)?;
        self.unacknowledged.pop_front().map(|entry| entry.receipt)
    }

    fn has_room_for_durable(&self, message: &Message) -> bool {
        // The node's own queue limits only their number, so oversized messages count until they are acknowledged.
        let held = if message.body.len() > MAX_BODY {
            self.unacknowledged.iter().map(|entry| entry.size).sum()
        } else {
            0
        };
        self.buffered.max(held) < 2 * MAX_BUFFERED
    }

    fn pass_over(&mut self, receipt: Option<Receipt>) {
        let entry = |receipt| Unacknowledged { receipt, subject: None, size: 0, is_skipped: true };
        self.unacknowledged.extend(receipt.map(entry));
    }

    fn is_subscribed(&self, subject: &Subject) -> bool {
        self.patterns.iter().any(|pattern| pattern.matches(subject))
    }
}

impl Drop for Inbox {
    fn drop(&mut self) {
        let live = || self.waiting.iter().filter(|message| message.acknowledge.is_none());
        live().for_each(|message| self.report.dropped(DropReason::Overflow, &message.name));
        if let Some(history) = &self.history {
            let durable = self.unacknowledged.iter().flat_map(|entry| &entry.subject);
            let subjects = live().map(|message| &message.subject).chain(durable);
            let mut history = history.lock();
            subjects.for_each(|subject| history.forget_value(subject));
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn inbox(report: &SessionReporter, history: Option<&Arc<Mutex<History>>>) -> Inbox {
        let (strays, control) = (mpsc::channel(1).0, mpsc::unbounded_channel().0);
        Inbox::new(
            [SubjectPattern::all()].into(),
            report.clone(),
            history.cloned(),
            strays,
            control,
        )
    }

    fn message(body: &Bytes) -> Message {
        Message { topic: "state".into(), body: body.clone(), is_retained: true, mark: None }
    }

    #[test]
    fn a_full_inbox_counts_live_messages_and_leaves_durable_ones_at_the_broker() {
        let (report, large) = (SessionReporter::default(), Bytes::from(vec![0; MAX_BUFFERED]));
        let mut inbox = inbox(&report, None);
        let [first, second, third] = [1, 2, 3].map(Receipt::AtLeastOnce);
        inbox.push(message(&large), None);
        inbox.push(message(&Bytes::new()), None);
        assert_eq!(report.count(DropReason::Overflow), 1);
        inbox.push(message(&large), Some(first));
        inbox.push(message(&Bytes::new()), Some(second));
        assert!(inbox.pop().is_some() && inbox.pop().is_some());
        // It would overtake the second.
        inbox.push(message(&Bytes::new()), Some(third));
        assert!(inbox.is_empty() && !inbox.needs_reconnect());
        inbox.acknowledged(first);
        assert!(inbox.needs_reconnect() && inbox.next_skipped().is_none());
        assert_eq!(report.count(DropReason::Overflow), 1);
    }

    #[test]
    fn a_retained_value_is_left_out_only_if_the_node_has_taken_it_in() {
        let (report, history, on) = (SessionReporter::default(), Arc::default(), Bytes::from("on"));
        let receipt = Receipt::AtLeastOnce(1);
        for (is_passed_on, is_acknowledged) in [(true, false), (true, true), (false, false)] {
            let mut inbox = inbox(&report, Some(&history));
            inbox.push(message(&on), Some(receipt));
            assert_eq!(inbox.pop().is_some(), is_passed_on);
            assert_eq!(inbox.next_skipped(), (!is_passed_on).then_some(receipt));
            if is_acknowledged {
                inbox.acknowledged(receipt);
            }
        }
    }
}
