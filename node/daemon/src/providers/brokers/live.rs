//! Delivers a broker's live messages to their subscribers, with backpressure.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};
use wattle_contracts::call::TraceContext;
use wattle_contracts::message::{Group, LiveMessage};
use wattle_mesh_net::{Messenger, NotTaken};
use wattle_node_api::Status;
use wattle_node_providers::messaging::{DropReason, SendReply, SessionReporter};

use super::lane::Lane;
use crate::providers::ProviderHost;

/// Size of the live messages of one provider at which the node stops reading from the broker, in bytes.
const MAX_QUEUED_BYTES: usize = 16 << 20;
/// The least size that a message counts as, in bytes. This limits their number to 1,024.
const MIN_MESSAGE_BYTES: usize = 16 << 10;

/// The queue of a provider's live messages. Those that are in it when this is dropped are still delivered.
pub(super) struct LiveQueue {
    /// Bounded by [`LiveQueue::room`].
    messages: mpsc::UnboundedSender<(Vec<Group>, Queued)>,
    bytes: Arc<watch::Sender<usize>>,
}

/// A message that counts against the limit until all its groups are done with it.
struct Queued {
    message: LiveMessage,
    reply: Option<SendReply>,
    trace: TraceContext,
    bytes: Arc<watch::Sender<usize>>,
}

fn size(message: &LiveMessage) -> usize {
    message.body.len().max(MIN_MESSAGE_BYTES)
}

impl Drop for Queued {
    fn drop(&mut self) {
        self.bytes.send_modify(|bytes| *bytes -= size(&self.message));
    }
}

impl LiveQueue {
    pub(super) fn start(
        providers: Arc<ProviderHost>,
        messenger: Messenger,
        report: SessionReporter,
    ) -> Self {
        let (messages, received) = mpsc::unbounded_channel();
        tokio::spawn(deliver(providers, messenger, report, received));
        Self { messages, bytes: Arc::default() }
    }

    /// Waits until the queue is below its limit.
    pub(super) async fn room(&self) {
        _ = self.bytes.subscribe().wait_for(|bytes| *bytes < MAX_QUEUED_BYTES).await;
    }

    pub(super) fn push(
        &self,
        groups: Vec<Group>,
        message: LiveMessage,
        reply: Option<SendReply>,
        trace: TraceContext,
    ) {
        self.bytes.send_modify(|bytes| *bytes += size(&message));
        let queued = Queued { message, reply, trace, bytes: Arc::clone(&self.bytes) };
        // This fails only while the node stops.
        _ = self.messages.send((groups, queued));
    }
}

async fn deliver(
    providers: Arc<ProviderHost>,
    messenger: Messenger,
    report: SessionReporter,
    mut received: mpsc::UnboundedReceiver<(Vec<Group>, Queued)>,
) {
    let mut lanes: BTreeMap<Group, Lane<Arc<Queued>>> = BTreeMap::new();
    let mut offers = FuturesUnordered::new();
    let (messenger, mut arrived, mut is_open) = (&messenger, 0, true);
    while is_open || !lanes.values().all(Lane::is_idle) {
        for (group, lane) in &mut lanes {
            while let Some((number, queued)) = lane.start(Instant::now()) {
                let (group, providers) = (group.clone(), &providers);
                offers.push(async move {
                    let outcome = offer(providers, messenger, &group, &queued).await;
                    (group, (number, queued), outcome)
                });
            }
        }
        let retry_at = lanes.values().filter_map(Lane::retry_at).min();
        tokio::select! {
            Some((group, offered, outcome)) = offers.next() => {
                let Some(lane) = lanes.get_mut(&group) else { continue };
                let Err(NotTaken) = outcome else {
                    lane.finished(Instant::now());
                    continue;
                };
                let status = messenger.subscriptions().component(&group).and_then(|id| providers.running.status(id));
                for queued in lane.refused(Instant::now(), offered, matches!(status, Some(Status::Starting))) {
                    messenger.count_live_lost();
                    report.dropped(DropReason::SubscriberUnavailable, queued.message.subject.as_str());
                }
            }
            next = received.recv(), if is_open => {
                let Some((groups, queued)) = next else {
                    is_open = false;
                    continue;
                };
                messenger.count_live_published();
                let queued = Arc::new(queued);
                arrived += 1;
                for group in groups {
                    lanes.entry(group).or_default().push(arrived, Arc::clone(&queued));
                }
            }
            () = sleep_until(retry_at.unwrap_or_else(Instant::now)), if retry_at.is_some() => {}
            () = providers.state.stopping().cancelled() => break,
        }
    }
    // Handlers that have begun may finish.
    while offers.next().await.is_some() {}
}

/// Offers a message to one group. A request that a bridge takes on to another broker becomes a plain message: waiting
/// for clients that never reply would stall the queue.
async fn offer(
    providers: &ProviderHost,
    messenger: &Messenger,
    group: &Group,
    queued: &Queued,
) -> Result<(), NotTaken> {
    let is_component =
        || messenger.subscriptions().component(group).is_some_and(|id| !providers.is_outlet(id));
    let Some(reply) = queued.reply.as_ref().filter(|_| is_component()) else {
        return messenger.offer_live(group, queued.message.clone(), queued.trace).await;
    };
    if let Some(body) = messenger.offer_request(group, queued.message.clone(), queued.trace).await?
    {
        reply(body.into()).await;
    }
    Ok(())
}
