//! Takes in a broker's messages. A durable one is acknowledged once it is on this node's disk, where it is parked if it
//! is [`Unfit`]. While the outbox or the queue of live messages is full, nothing is taken, and the backend stops
//! reading.

use std::collections::BTreeSet;
use std::future::pending;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use wattle_contracts::call::TraceContext;
use wattle_contracts::id::{BrokerName, ComponentId, Subject, SubjectPattern};
use wattle_contracts::message::{Group, LiveMessage, MAX_BODY};
use wattle_mesh_core::outbox::{Full, MessageOrigin, PublishedFrom, Unfit};
use wattle_mesh_net::{MeshPublishError, Messenger};
use wattle_node_providers::messaging::{DropReason, Incoming, MAX_INCOMING, SessionReporter};

use super::live::LiveQueue;
use crate::telemetry::{ClientTrace, Tracer, call_spans};

/// Interval between attempts to put a message into a full outbox.
const FULL_RETRY_DELAY: Duration = Duration::from_millis(500);

/// Takes in the messages of one provider.
pub(super) struct Intake {
    pub(super) messenger: Messenger,
    pub(super) tracer: Tracer,
    pub(super) provider: ComponentId,
    /// The patterns that its subscriptions and bridges ask for.
    pub(super) patterns: BTreeSet<SubjectPattern>,
    /// The source of its messages, with the site of a per-site broker.
    pub(super) from: PublishedFrom,
    /// The mark of the messages that this mesh's bridges have published.
    pub(super) mark: String,
    pub(super) live: LiveQueue,
    pub(super) report: SessionReporter,
}

/// A message with its recipients.
struct Routed {
    from: PublishedFrom,
    subject: Subject,
    groups: BTreeSet<Group>,
    trace: TraceContext,
}

/// A write to the outbox that is under way.
type Write = BoxFuture<'static, Result<(), MeshPublishError>>;

impl Intake {
    /// Takes in messages in their order until `stop`, and then finishes the acknowledgements. After an error, the broker
    /// has to resend what is not acknowledged.
    pub(super) async fn run(
        &self,
        incoming: &mut mpsc::Receiver<Incoming>,
        stop: &CancellationToken,
    ) -> Result<(), MeshPublishError> {
        let (begun, mut writes) = mpsc::channel(MAX_INCOMING);
        let take = async move {
            while let Ok(slot) = begun.reserve().await {
                self.live.room().await;
                // The backend reports why its connection has ended.
                let Some(mut message) = incoming.recv().await else { return pending().await };
                match message.acknowledge.take() {
                    Some(acknowledge) => slot.send((self.keep(message).await?, acknowledge)),
                    None => self.pass_live(message),
                }
            }
            Ok(())
        };
        let acknowledge = async {
            while let Some((write, acknowledge)) = writes.recv().await {
                let write: Option<Write> = write;
                if let Some(write) = write {
                    write.await?;
                }
                acknowledge.await;
            }
            Ok(())
        };
        let take = async { stop.run_until_cancelled(take).await.unwrap_or(Ok(())) };
        tokio::try_join!(take, acknowledge).map(drop)
    }

    /// Passes on the live messages that an ended session has left. The broker resends the others.
    pub(super) fn drain(&self, mut incoming: mpsc::Receiver<Incoming>) {
        while let Ok(message) = incoming.try_recv() {
            if message.acknowledge.is_none() {
                self.pass_live(message);
            }
        }
    }

    /// Puts a durable message into the outbox, once that has room. Returns no write if the message is dropped.
    /// One without a recipient goes into the log, where a later subscription may find it.
    async fn keep(&self, message: Incoming) -> Result<Option<Write>, MeshPublishError> {
        let Some(Routed { from, subject, trace, .. }) = self.route(&message) else {
            return Ok(None);
        };
        let mut is_reported = false;
        let write = loop {
            let unfit = message.is_shortened.then(|| Unfit::long_name(&message.name));
            match self.messenger.keep_or_park(&from, &subject, &message.body, unfit, trace) {
                Err(MeshPublishError::Full(full)) => is_reported |= self.report_parked(&full),
                write => break write,
            }
            sleep(FULL_RETRY_DELAY).await;
        };
        if is_reported {
            self.report.set_left_at_broker(None);
        }
        write.map(Some)
    }

    /// Reports if the space for unfit messages is `full`, which no subscriber empties. Returns whether that is so.
    fn report_parked(&self, full: &Full) -> bool {
        let is_parked = full.provider.as_deref() == Some(&Unfit::space_of(&self.provider));
        if is_parked {
            self.report.set_left_at_broker(Some(format!(
                "its messages wait at the broker, since {} parked ones ({} bytes) leave no room to park \
                 another: retry or drop those that `wattle message outbox parked` lists",
                full.messages, full.bytes
            )));
        }
        is_parked
    }

    fn pass_live(&self, message: Incoming) {
        if message.is_shortened {
            return self.report.dropped(DropReason::InvalidSubject, message.subject.as_str());
        }
        if message.body.len() > MAX_BODY {
            return self.report.dropped(DropReason::TooLarge, &message.name);
        }
        let routed = self.route(&message).filter(|routed| !routed.groups.is_empty());
        if let Some(Routed { subject, groups, trace, .. }) = routed {
            self.live.push(
                groups.into_iter().collect(),
                LiveMessage { subject, body: message.body.into() },
                message.reply,
                trace,
            );
        }
    }

    /// Finds the recipients of a message, and counts it as dropped if it has none. Left on the broker, it would hold up all others.
    fn route(&self, message: &Incoming) -> Option<Routed> {
        let subject = if message.is_shortened {
            BrokerName::fit(&message.subject, &self.patterns)
        } else {
            message.subject.clone()
        };
        let is_own = message.mark.as_ref() == Some(&self.mark);
        let origin = MessageOrigin::Broker { provider: self.provider.clone(), is_own };
        let from = PublishedFrom { origin, ..self.from.clone() };
        let groups = self.messenger.recipients(&from, &subject);
        if groups.is_empty() {
            // The echo of a bridge's own message is no loss.
            if is_own {
                return None;
            }
            self.report.dropped(DropReason::Unsubscribed, &message.name);
        }
        let start = || call_spans::receive_message(subject.as_str(), &self.provider);
        let (trace, span) = self.tracer.begin_trace(ClientTrace::default(), start);
        // The handling has spans of its own.
        if let Some(span) = span {
            span.end();
        }
        Some(Routed { from, subject, groups, trace })
    }
}
